// SPDX-License-Identifier: GPL-2.0

//! The functions that the kernel calls, one file per family of hooks. Each decodes its pointers,
//! calls safe code in `hooks`, `netlink` or `state`, and converts the answer. Nothing here decides,
//! and no Rust outside this folder calls into it.

mod cred;
mod define;
mod errno;
mod file;
mod handover;
mod hosts;
mod inode;
mod interface;
mod ipc;
mod machine;
mod netlink;
mod notifier;
mod packet;
mod process;
mod records;
mod sctp;
mod socket_call;
mod socket_life;
mod tag;
mod task;
mod transit;
mod unix;
