// SPDX-License-Identifier: GPL-2.0

//! Shared ownership and locks.

mod arc;
mod lock;

pub use crate::global_lock;
pub use arc::Arc;
pub use lock::{GlobalGuard, GlobalLock, GlobalLockBackend};
