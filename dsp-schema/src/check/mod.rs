// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of a policy's rules against each other, after each rule has been parsed.

mod accounts;
mod conflicts;
mod consent;
mod containers;
mod delegation;
pub(crate) mod files;
mod hazards;
pub(crate) mod hosts;
mod lists;
mod nodes;
mod policy;
pub(crate) mod protocols;
mod size;
mod strict;
mod warnings;
mod workloads;

pub(crate) use conflicts::topics;
pub(crate) use consent::Sides;
pub(crate) use containers::{MAX_SELECTORS, exclude_each_other};
pub(crate) use policy::{errors, expanded};
pub(crate) use size::{MAX_OPENINGS, MAX_PORT_RANGES, Size};
