// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Released paths of items that live in `image` and `permission`.
//!
//! A module here replaces the engine's module of the same name in the crate's root, and re-exports all of it.

/// Conditions of rules: staging, phases and expiry.
pub mod condition {
    pub use crate::engine::condition::*;

    #[doc(hidden)]
    pub use crate::engine::image::ConditionEntry;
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
