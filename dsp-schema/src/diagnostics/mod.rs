// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Errors and warnings about a document. Each has a stable code for scripts, a message, a location and a suggested fix.
//!
//! [`DiagnosticKind`] is released and cannot grow. A new diagnostic is a [`Report`].

mod code;
mod container;
mod diagnostic;
mod help;
mod json;
mod kind;
mod message;
mod source;
mod suggest;
mod terminal;

pub use container::ContainerError;
pub(crate) use diagnostic::Collector;
#[doc(hidden)]
pub use diagnostic::MAX_ERRORS as MAX_FAULTS;
pub use diagnostic::{Diagnostic, Diagnostics, MAX_ERRORS, Related, Report};
pub(crate) use kind::NAMESPACES;
pub use kind::{DiagnosticKind, Id};
pub use source::{Position, Source};
pub(crate) use suggest::{bad_word, nearest, shown};
pub use terminal::render;
