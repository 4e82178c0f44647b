// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The distributed security policy (DSP): its XML schema, a parser that reports every error with a location and a fix,
//! the compiler to the image that the kernel reads, and policy analysis.
//!
//! ```text
//! bytes ──parse──▶ Policy (model, checked) ──compile──▶ image ──dsi_engine::Image::validate──▶ view
//!                                                                 view ──analysis──▶ answers, differences
//! ```
//!
//! An [`IncrementalPolicy`] gives the same model of a changed document as [`Policy::parse_stored`] does, and parses only the changes.
//!
//! All functions are pure: nothing here reads a file, a clock or the network, and equal input gives equal bytes.

pub mod analysis;
mod bloom;
mod check;
pub mod compile;
pub mod diagnostics;
pub mod input;
mod language;
mod parse;
pub mod policy;
mod text;

pub use compile::{CompileError, CompileInput};
pub use diagnostics::{Diagnostics, Position, Source};
pub use language::{MAX_GROUPED, MAX_NAME, MAX_SOURCE_LEN, NAMESPACE, UNSELECTED, XSD};
pub use parse::IncrementalPolicy;
pub use policy::{Defaults, Names, Nodes, Policy, Zones};

/// Limits on a policy beyond those of the XML schema: what is counted, and its maximum.
pub const LIMITS: &[(&str, usize)] = &[
    ("total bytes of all files", MAX_SOURCE_LEN),
    (
        "elements, texts and comments",
        input::xml::MAX_NODES as usize,
    ),
    ("namespace prefixes", input::xml::MAX_PREFIXES),
    (
        "ranges in all groups, including nested groups",
        language::MAX_GROUPED,
    ),
    ("container selectors", check::MAX_SELECTORS),
    (
        "paths in file rules",
        dsi_engine::image::FileEntry::MAX_COUNT,
    ),
    ("bytes in those paths", check::files::MAX_PATH_BYTES),
    (
        "combinations of a name, a network and a range of ports for one zone",
        dsi_engine::image::HostGrant::MAX_COUNT,
    ),
    ("zones and networks in `resolvers`", parse::MAX_RESOLVERS),
    (
        "ranges of ports between two zones, or a zone and a network",
        check::MAX_PORT_RANGES,
    ),
    (
        "combinations of a network and a range of ports that broad rules give `default` or a closed perimeter",
        check::MAX_OPENINGS,
    ),
    ("bytes of the compiled image", dsi_engine::image::MAX_LEN),
];
