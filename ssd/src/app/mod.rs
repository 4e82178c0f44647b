//! The server and the arbiter, assembled from the other modules.

pub mod arbiter;
mod components;
mod listener;
mod monitor;
pub mod server;
mod tasks;
