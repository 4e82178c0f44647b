// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Errors and warnings about a document. Each has a stable code for scripts, a message, a location and a suggested fix.
//!
//! Each is a [`Report`]. [`DiagnosticKind`] has the words of many, but is released and cannot grow.

mod code;
mod container;
mod help;
mod json;
mod kind;
mod message;
mod report;
mod source;
mod suggest;
mod terminal;

pub use container::ContainerError;
pub(crate) use kind::NAMESPACES;
pub use kind::{DiagnosticKind, Id};
pub(crate) use report::Collector;
pub use report::{Diagnostics, MAX_ERRORS, Related, Report};
pub use source::{Position, Source};
pub(crate) use suggest::{bad_word, nearest, shown};
pub use terminal::render;
