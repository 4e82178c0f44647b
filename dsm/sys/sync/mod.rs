// SPDX-License-Identifier: GPL-2.0

//! Synchronization: containers whose readers take no lock, and the mutexes of commands.

pub(crate) mod lock;
pub(crate) mod ptrmap;
pub(crate) mod rcu;
pub(crate) mod seqcell;
pub(crate) mod size;
