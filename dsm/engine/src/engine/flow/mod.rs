// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The state machines of TCP connections and UDP flows. Several processors may drive one at once, and nothing here takes a
//! lock. The caller verifies labels, asks the policy and counts the time.

mod stamped;
pub mod tcp;
pub mod udp;
