// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The released types and functions that the crate no longer uses itself, as converters. Other modules only re-export
//! them at their released paths, and no program imports them (`scripts/layers.py`).

pub(crate) mod aliases;
mod analysis;
pub(crate) mod diagnostic;
pub(crate) mod differences;
pub(crate) mod document;
mod dsp;
mod editions;
mod export;
pub(crate) mod functions;
pub(crate) mod image;
mod import;
pub mod model;
pub(crate) mod questions;
