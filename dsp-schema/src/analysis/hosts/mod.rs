// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The analysis of rules with `names`.

mod addresses;
mod answer;
mod difference;

pub(super) use addresses::opened;
pub(super) use answer::Matches;
pub use difference::HostChange;
pub(crate) use difference::compare;
