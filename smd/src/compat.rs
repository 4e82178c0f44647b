//! The module paths and type names of earlier releases. New code must not use them.
//!
//! The one alias that cannot be here is `machine::Timing`, because its module still exists.

#![allow(
    missing_docs,
    reason = "the items are documented where they are defined"
)]

pub use crate::cluster::relay;
pub use crate::identity::{secondary, tpm};
pub use crate::store::directory as persist;

pub mod addresses {
    pub use crate::identity::addresses::LocalAddress as Own;
    pub use crate::identity::addresses::*;

    pub fn warning(
        node: &crate::store::directory::NodeDescription,
        _directory: &std::path::Path,
        left_out: &[std::net::IpAddr],
    ) -> Option<String> {
        let (name, address) = (&node.name, left_out.first()?);
        Some(format!(
            "this node joined without its address {address}; add it with `dsictl node address add {name} {address}`"
        ))
    }
}

pub mod guard {
    pub use crate::boot_guard::*;
    pub use crate::store::selectors::Selector;
}

pub mod join {
    pub use crate::identity::join::JoinOptions as Applicant;
    pub use crate::identity::join::*;
}

pub mod operations {
    pub use crate::kernel::operations::*;
    pub use crate::kernel::operations::{Executor as Operator, OperationError as Fault};
}

pub mod renewal {
    pub use crate::identity::renewal::*;
    pub use crate::time::Clock;
}

pub mod services {
    pub use crate::metrics::ServiceLabel as Name;
    pub use crate::supervisor::ServiceHandle as Running;
    pub use crate::supervisor::*;
}

pub mod storage {
    pub use crate::store::pending::*;
    pub use crate::store::pending::{PendingWrites as Storage, StateFile as Kept};
}

pub mod trial {
    pub use crate::store::rollback::*;
    pub use crate::store::rollback::{PendingRollback as Trial, StoredRollback as StoredTrial};
    pub use crate::time::Now;
}
