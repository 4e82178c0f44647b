// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Audit events: their parsing, their meaning, and the policy query behind each.

pub(crate) mod account;
pub(crate) mod coverage;
pub mod denial;
pub mod file;
pub mod process;
pub mod protocol;
pub mod query;
pub mod reasons;
