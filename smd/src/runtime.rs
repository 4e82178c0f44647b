//! What the manager's services run on: their supervisor, their link to the state machine, metrics and clocks.

pub(crate) mod metrics;
pub(crate) mod recent;
pub(crate) mod service_link;
pub(crate) mod supervisor;
pub mod time;
