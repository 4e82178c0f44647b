// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Chooses the paths of file rules, for `infer`, `learn` and `explain` alike.
//!
//! | module | job |
//! |---|---|
//! | `access` | reads a file access from an event |
//! | `directories` | tells the directories that the system shares from those of one service |
//! | `idioms`, `varying` | know what programs do with files, and which names change |
//! | `machine` | finds the code that is installed |
//! | `places` | lists the directories that could stand for a file |
//! | `proposer` | picks one for each access, given the policy and the other accesses |
//! | `code` | keeps programs running below a path that becomes writable |

pub(crate) mod access;
mod claimed;
pub(crate) mod code;
pub(crate) mod directories;
pub(crate) mod idioms;
pub(crate) mod machine;
pub(crate) mod places;
pub(crate) mod proposer;
pub(crate) mod varying;
