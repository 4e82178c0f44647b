//! The path of denials and flows from the kernel to a server.
//!
//! `listener` receives the module's events. `collector` runs `recorder`, which takes the module's records and has `owners`
//! name the events' processes. `queue` and `backlog` hold the results until a server has them.

mod backlog;
mod collector;
mod event;
mod limits;
mod listener;
mod owners;
mod ports;
mod queue;
mod recorder;

pub(crate) use self::collector::Collector;
pub use self::event::message;
pub(crate) use self::limits::Limits;
pub use self::listener::Listener;
pub use self::owners::Ends;
pub use self::queue::{ALARMS, QUEUE, Queue};
pub use self::recorder::Collected;
