// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! File rules: which zone may read or change a file (docs/internals/files.md).
//!
//! A policy lists paths as PID 1 sees them, and a [`Tree`] holds them. The kernel knows a file by its *position*: its
//! device, and its names from the root of its file system. No mount, namespace or chroot changes a position. [`Places`]
//! turns a position into each path that PID 1 has for it, and [`Tree::decide`] combines what the rules say about them.

mod aliases;
mod areas;
mod changes;
mod decide;
mod layers;
mod links;
mod mountinfo;
mod open;
mod operation;
mod path;
mod places;
mod quarantine;
mod resolve;
mod strict;
mod tree;
mod trie;

pub use aliases::{records, with_move, Note, Record};
pub use areas::{is_system, Area, AREAS};
pub use changes::{Call, Changes, Included};
pub use decide::{Access, Closure, Creator, FileDecision, NewFile, Object, Owner, Request};
pub use links::{leads_within, levels_up, stays_below};
pub use mountinfo::{container_mounts, mounts, Mount, NFS};
pub use open::{Open, OpenChecks, OpenDetails};
pub use operation::{may_redirect, Change, InodeMode, NewAttributes};
pub use path::{components, is_canonical, is_within, PathBuf, Words, MAX_LEVELS, MAX_PATH};
pub use places::{Places, Position};
pub use resolve::{Component, Resolver, ACCOUNTS, SCRATCH};
pub use tree::{FileMode, Listed, Location, Name, Tree, Writers};
pub use trie::Memory;
