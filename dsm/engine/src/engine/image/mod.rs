// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy image, versions 3 to 12: its layout and validation. Normative together with `docs/internals/policy-image.md`.
//!
//! An image is a header, the section descriptors and the sections, all little-endian. Most sections are hash tables.
//!
//! | version | sections | adds |
//! |---|---|---|
//! | 3 | 8 | |
//! | 4 | 9 | conditions on permissions |
//! | 5 | 11 | conditions on transitions |
//! | 6 | 15 | workloads, ports between zones, socket paths |
//! | 7 | 15 | required encryption, the perimeter |
//! | 8 | 16 | signed and pinned programs |
//! | 9 | 17 | container selectors |
//! | 10 | 18, 19 or 21 | file rules, protocols, permissive zones, node limits, host names |
//! | 11 | the same | strict zones, SCTP |
//! | 12 | the same, 23 or 27 | the safe defaults, accounts, kernel interfaces, broad rules |
//!
//! Validation accepts only the canonical encoding of a policy: padding is zero, sections are contiguous, entries are
//! sorted, and the flags match the rules. Look-ups therefore need no further checks. They cannot read beyond the end,
//! and such a read would be harmless.

mod entries;
mod error;
pub mod header;
mod layout;
mod meta;
mod table;
mod validate;
mod validated;

pub use entries::*;
pub use error::ImageError;
pub use header::flags;
pub use layout::*;
pub use meta::PolicyMeta;
pub(super) use meta::REFUSE_ALL;
pub use table::hash;
pub(super) use table::Table;
pub use validated::Image;
