// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Released paths of items that live in `image` and `permission`, and released functions that the module no longer uses.
//!
//! A module here replaces the engine's module of the same name in the crate's root, and re-exports all of it.

/// Conditions of rules: staging, phases and expiry.
pub mod condition {
    pub use crate::engine::condition::*;

    #[doc(hidden)]
    pub use crate::engine::image::ConditionEntry;
}

/// File rules: which zone may read or change a file.
pub mod files {
    pub use crate::engine::files::*;

    /// Finds the listed and built-in paths that lead through symbolic links. For each, it passes the path, a zero byte,
    /// the path without links and another zero byte to `emit`. [`Resolver`] also reports the links that it does not trust.
    pub fn resolve_links<'p, M: Memory, E>(
        tree: &Tree<M>,
        listed: impl Iterator<Item = &'p [u8]>,
        inspect: impl FnMut(&PathBuf, &mut [u8]) -> Component,
        mut emit: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let pairs = |record: Record<'_>| match (record.note(), record.texts()) {
            (Note::Link, [path, target, _]) => [path, b"\0", target, b"\0"]
                .into_iter()
                .try_for_each(&mut emit),
            _ => Ok(()),
        };
        Resolver::new(tree, &mut [PathBuf::ROOT; SCRATCH], inspect, pairs).listed(listed, &[])
    }

    impl<M: Memory> Places<M> {
        /// As [`Self::of`], with the output of [`resolve_links`]. `find_root` gives the position of an NFS mount's root on
        /// its real device.
        pub fn new(
            tree: &Tree<M>,
            table: &[u8],
            links: &[u8],
            find_root: impl Fn(&Mount<'_>) -> Option<Words>,
        ) -> Option<Self> {
            let texts = links.split(|byte| *byte == 0);
            let pairs = texts.clone().zip(texts.skip(1)).step_by(2);
            let found = pairs.map(|(path, target)| Record::new(Note::Link, [path, target, b""]));
            Self::with_roots(tree, table, found, |mount, words| {
                let root = mount.is_nfs().then(|| find_root(mount)).flatten();
                *words = root.unwrap_or_else(|| Words::of(mount.root().as_bytes()));
                mount.device
            })
        }
    }
}

/// A process's unit, cgroup and user.
pub mod instance {
    pub use crate::engine::instance::*;

    #[doc(hidden)]
    pub use crate::engine::image::InstanceEntry;
}

/// Addresses and ports of peers outside the cluster.
pub mod outside {
    pub use crate::engine::outside::*;

    #[doc(hidden)]
    pub use crate::engine::image::OutsideEntry;
}

/// Look-ups in a validated image.
pub mod policy {
    pub use crate::engine::policy::*;

    #[doc(hidden)]
    pub use crate::engine::permission::*;
}

/// Names of AF_UNIX sockets.
pub mod unix {
    pub use crate::engine::unix::*;

    #[doc(hidden)]
    pub use crate::engine::image::UnixEntry;
}

/// Workloads, which assign a zone by unit, cgroup, user or program path.
pub mod workload {
    pub use crate::engine::workload::*;

    #[doc(hidden)]
    pub use crate::engine::image::WorkloadEntry;
}

#[doc(hidden)]
pub mod ports {
    pub use crate::engine::image::PortEntry;
}
