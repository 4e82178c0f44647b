// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Errors and warnings about a document. Each has a stable code for scripts, a message, a location and a suggested fix.
//!
//! A `Problem` holds the code and the texts, and becomes a [`Report`] when it gets a location. Scripts match on codes, so
//! they never change.

mod json;
mod problems;
mod report;
mod source;
mod suggest;
mod terminal;

pub(crate) use problems::{Id, namespace_help, zone_in_words};
pub(crate) use report::MAX_ERRORS;
pub(crate) use report::{Collector, Problem};
pub use report::{Diagnostics, Related, Report};
pub use source::{Position, Source};
pub(crate) use suggest::{nearest, shown};
pub use terminal::render;
