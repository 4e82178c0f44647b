// SPDX-License-Identifier: GPL-2.0

//! Checks system calls on sockets, and creates the state that the module keeps for each socket.

pub(crate) mod calls;
pub(crate) mod create;
pub(crate) mod identity;
pub(crate) mod known_calls;
pub(crate) mod lifecycle;
pub(crate) mod option;
pub(crate) mod revoke;
mod room;
pub(crate) mod unix;
