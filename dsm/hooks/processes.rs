// SPDX-License-Identifier: GPL-2.0

//! Checks of processes: which zone they run in, and what they may do to each other and to the
//! machine.

pub(crate) mod containers;
pub(super) mod contexts;
pub(crate) mod cred;
pub(crate) mod exec;
pub(crate) mod interfaces;
pub(crate) mod machine;
pub(crate) mod process;
pub(crate) mod programs;
pub(crate) mod user;
pub(crate) mod workload;
