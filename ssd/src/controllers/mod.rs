//! Background tasks that act on changes of the state and on the passing of time.

pub(crate) mod announcements;
pub(crate) mod concerns;
pub(crate) mod enforcement;
pub mod history_copies;
pub mod identities;
pub(crate) mod key_renewal;
mod key_reports;
pub mod key_rotation;
pub mod leadership;
pub mod network;
pub(crate) mod pods;
pub mod pools;
pub mod rollback;
pub mod server_certificate;
pub(crate) mod snapshots;
pub(crate) mod tunnel;
