//! Module paths and type names of earlier releases, kept for the crates that use them. This crate does not use them
//! itself.

#[doc(hidden)]
pub mod arbiter {
    pub use crate::app::arbiter::*;
}

#[doc(hidden)]
pub mod backup {
    pub use crate::ops::backup::*;
}

#[doc(hidden)]
pub mod bootstrap {
    pub use crate::ops::bootstrap::*;
}

#[doc(hidden)]
pub mod ca {
    pub use crate::identity::ca::*;
}

#[doc(hidden)]
pub mod credentials {
    pub use crate::identity::credentials::*;
    pub use crate::ops::renew_administrator::{RenewError, renew_administrator};
}

#[doc(hidden)]
pub mod hub {
    pub use crate::distribution::registry::*;
    pub use crate::distribution::registry::{ManagerRegistry as Hub, ManagerReport as Report};
}

#[doc(hidden)]
pub mod join {
    pub use crate::ops::join::*;
}

#[doc(hidden)]
pub mod journal {
    pub use crate::state::journal::JournalError as Fault;
    pub use crate::state::journal::*;
}

#[doc(hidden)]
pub mod keys {
    pub use crate::distribution::label_keys::*;
}

#[doc(hidden)]
pub mod policies {
    pub use crate::distribution::policy_check::*;
    pub use crate::distribution::policy_check::{
        PolicyChecker as Checker, PolicyError as Refusal, SubmittedPolicy as Offer,
    };
}

#[doc(hidden)]
pub mod recover {
    pub use crate::ops::recover::Recovered as Alone;
    pub use crate::ops::recover::*;
}

#[doc(hidden)]
pub mod roles {
    pub use crate::state::roles::*;
}

#[doc(hidden)]
pub mod server {
    pub use crate::app::server::*;
    pub use crate::error::{RunError, StartError};
}

#[doc(hidden)]
pub mod turns {
    pub use crate::distribution::limits::ConcurrencyLimits as Turns;
    pub use crate::distribution::limits::*;
}
