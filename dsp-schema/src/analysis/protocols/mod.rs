// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Questions about IP protocols, and the differences between two policies' rules for them.

mod answer;
mod difference;

pub(super) use answer::ProtocolList;
pub use answer::{ProtocolAnalysis, ProtocolQuestion};
pub(crate) use difference::compare;
pub use difference::{ProtocolChange, ProtocolPeer};
