//! What the manager's services run on: their supervisor, their link to the state machine, metrics and clocks.

pub mod metrics;
pub(crate) mod recent;
pub mod service_link;
pub mod supervisor;
pub mod time;
