// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! From stored bytes to XML trees: packed files, character encodings, and the XML parser with its resource limits.

pub mod encoding;
pub mod files;
pub mod stored;
pub(crate) mod xml;
