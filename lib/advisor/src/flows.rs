// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The flows that nodes have recorded: the policy queries behind each, and those that a policy change would cut off.

pub mod cut_off;
pub(crate) mod evaluate;
pub mod gaps;
pub mod live;
