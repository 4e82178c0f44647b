// SPDX-License-Identifier: GPL-2.0

//! The addresses of this node's interfaces, as they come and go.

guard! {
    /// Tells the node map of the addresses that there are, and of every change while it lives.
    Watch: dsm_addrs_watch, dsm_addrs_unwatch
}
