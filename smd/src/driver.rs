//! The I/O around the state machine: waits for events, passes them in, and executes the resulting actions. It decides nothing.

mod actions;
mod event_loop;
mod lease_notice;
mod manager;
mod services;

pub use self::manager::{Manager, StartError};
