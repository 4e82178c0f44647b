//! The path of a denial from the kernel to a server: received, converted and queued.

mod event;
mod listener;
mod queue;

pub use self::event::message;
pub use self::listener::Listener;
pub use self::queue::{ALARMS, QUEUE, Queue};
