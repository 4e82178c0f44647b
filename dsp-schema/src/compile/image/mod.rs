// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes policy images. The engine defines the format (`dsi_engine::image`, `docs/internals/policy-image.md`). Every image that
//! this module writes is valid.

mod broad;
mod draft;
mod encode;
mod write;

pub use draft::{Broad, ContainerRule, Draft, Named, UnixRule, Workload};
pub use write::WriteError;
