// SPDX-License-Identifier: GPL-2.0

//! The addresses of this node's interfaces, as they come and go.

use super::bindings;
use kernel::{error::to_result, prelude::*};

/// While it lives, the node map hears of every change.
pub(crate) struct Watch(());

impl Watch {
    /// Tells the node map of the addresses that there are, and of changes from now on.
    pub(crate) fn new() -> Result<Self> {
        // SAFETY: process context without locks; the callback's locks have been set up before.
        to_result(unsafe { bindings::dsm_addrs_watch() })?;
        Ok(Self(()))
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // SAFETY: `new` registered it.
        unsafe { bindings::dsm_addrs_unwatch() };
    }
}
