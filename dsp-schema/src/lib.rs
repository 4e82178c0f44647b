// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The distributed security policy (DSP): its XML schema, a parser that tells every fault with its place and its cure,
//! and the compiler to the image that the kernel reads.
//!
//! ```text
//! bytes ──parse──▶ Dsp (model, checked) ──compile──▶ image ──dsi_engine::Image::validate──▶ view
//!                                                              view ──foresight──▶ answers, differences
//! ```
//!
//! A [`Reading`] gives the same model of a changed document as [`parse()`] does, and reads only what has changed.
//!
//! Pure functions: nothing here reads a file, a clock or the network, and equal input gives equal bytes.

mod check;
pub mod compile;
mod delegation;
pub mod encoding;
pub mod fault;
pub mod files;
pub mod foresight;
pub mod image;
mod lower;
pub mod members;
mod merged;
pub mod model;
pub mod names;
mod parse;
pub mod report;
pub mod short;
mod sieve;
mod source;
pub mod text;
mod warnings;
mod workloads;

pub use compile::{CompileError, CompileInput, compile};
pub use fault::{Fault, FaultKind, Faults};
pub use members::{Nodes, Zones};
pub use model::{Dsp, Rule, RuleBody};
pub use names::Names;
pub use parse::{Reading, parse};
pub use source::{Position, Source};
pub use warnings::warnings;

/// The XML schema, normative for the shape of a document.
pub const XSD: &str = include_str!("../dsp.xsd");
/// The namespace of every element of a DSP.
pub const NAMESPACE: &str = "urn:dsi:dsp:1";
/// Bytes of the largest document that is read.
pub const MAX_SOURCE_LEN: usize = 64 << 20;
/// Characters of the longest name of a zone or node, and of the longest id of a rule.
pub const MAX_NAME: usize = 64;

/// What a policy may have at most, beside what the schema says: of what, and how much.
pub const LIMITS: &[(&str, usize)] = &[
    ("bytes of all its files", MAX_SOURCE_LEN),
    (
        "elements, texts and comments",
        parse::document::MAX_NODES as usize,
    ),
    ("prefixes of namespaces", parse::document::MAX_PREFIXES),
    (
        "ranges in all groups, with those of the groups in them",
        fault::MAX_GROUPED,
    ),
    (
        "bytes of the image that the kernel gets",
        dsi_engine::image::MAX_LEN,
    ),
];
