// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The generic netlink family of `proto/netlink/dsi.yaml`: its numbers, the format of its requests, and who may send them.

pub mod attributes;
pub mod commands;
/// The numbers of the operations, and of the attributes of each set.
#[rustfmt::skip]
#[allow(missing_docs, reason = "the specification documents them")]
pub mod numbers;
