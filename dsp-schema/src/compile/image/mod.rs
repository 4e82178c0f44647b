// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes policy images. The engine defines the format (`dsi_engine::image`, `docs/internals/policy-image.md`). Every image that
//! this module writes is valid.

mod contents;
mod encode;
mod write;

pub(super) use contents::Later;
pub use contents::{
    ContainerRule, Contents, Extensions, Named, NetworkSettings, UnixRule, Workload,
};
pub use write::WriteError;
