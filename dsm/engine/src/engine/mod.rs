// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy engine: what a label says, what a policy image says, and what follows from both.
//!
//! One source serves two crates: `dsi-engine` on the host and dsm.ko in the kernel. Hence it uses `core` only, never
//! allocates, knows no socket, task, clock or errno, and must never panic, whatever bytes it is handed.
#![forbid(unsafe_code)]
#![allow(
    dead_code,
    unreachable_pub,
    unused_imports,
    reason = "dsm.ko includes this module privately and uses a part of it; the host crate exports all of it"
)]

pub mod accounts;
pub mod assumptions;
mod bytes;
pub mod condition;
pub mod counting;
pub mod decide;
pub mod files;
pub mod flow;
pub mod header6;
pub mod host;
pub mod identity;
pub mod ids;
pub mod image;
pub mod instance;
pub mod interface;
pub mod label;
pub mod machine;
pub mod netlink;
pub mod network;
pub mod outside;
pub mod packet;
pub mod permission;
pub mod policy;
pub mod protocols;
pub mod quarantine;
pub mod reason;
pub mod records;
pub mod release;
mod sctp;
pub mod seal;
pub mod signers;
pub mod spool;
pub mod system_call;
pub mod tag;
pub mod told;
pub mod unix;
pub mod userdb;
pub mod workload;
pub mod xattr;

pub use accounts::Accounts;
pub use condition::{Condition, Moment};
pub use decide::{Decision, Peer, Transition};
pub use ids::{ScId, SnId};
pub use image::{Image, ImageError, PolicyMeta};
pub use instance::Instance;
pub use interface::Interface;
pub use label::{Flow, Label, LabelError, Prf, Start};
pub use outside::Remote;
pub use permission::{NetworkPermission, ProcessPermission, SocketPermission, SystemPermission};
pub use policy::{Policy, ProgramRule};
pub use quarantine::Quarantine;
pub use reason::{AuditClass, Class, Mode, Phase, Reason};
pub use signers::SignerSet;
pub use told::Told;
pub use xattr::XattrError;
