// SPDX-License-Identifier: GPL-2.0

//! The features that the module refuses, because the running kernel breaks one of their
//! [assumptions](crate::engine::assumptions). A successor checks again, so none of this is passed on.

use crate::engine::assumptions::Mismatch;
use core::sync::atomic::{AtomicBool, Ordering};
use kernel::prelude::*;

/// A feature that changes the state of another part of the kernel.
pub(crate) struct Feature {
    name: &'static str,
    is_refused: AtomicBool,
}

/// Labelling and revoking SCTP associations.
pub(crate) static SCTP: Feature = Feature::new("new SCTP associations");
/// Reporting a confined zone's root as `nobody` in a datagram.
pub(crate) static DEMOTION: Feature =
    Feature::new("confined root's AF_UNIX datagrams to system services");

impl Feature {
    const fn new(name: &'static str) -> Self {
        Self {
            name,
            is_refused: AtomicBool::new(false),
        }
    }

    /// Whether a check has failed.
    #[inline(always)]
    pub(crate) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Records the result of a check, and logs the first failure. Any context.
    pub(crate) fn require<T>(&self, checked: Result<T, Mismatch>) -> Option<T> {
        checked.inspect_err(|mismatch| self.refuse(*mismatch)).ok()
    }

    #[cold]
    fn refuse(&self, mismatch: Mismatch) {
        if !self.is_refused.swap(true, Ordering::Relaxed) {
            pr_err!(
                "refusing {} on this kernel, because {}: upgrade DSI, or boot the previous kernel\n",
                self.name,
                mismatch.text()
            );
        }
    }
}
