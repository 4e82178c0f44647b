// SPDX-License-Identifier: GPL-2.0

//! Checks of the system calls on sockets, and the life cycle of their entries.

pub(crate) mod calls;
pub(crate) mod create;
pub(crate) mod identity;
pub(crate) mod known_calls;
pub(crate) mod lifecycle;
pub(crate) mod option;
pub(crate) mod revoke;
mod room;
pub(crate) mod unix;
