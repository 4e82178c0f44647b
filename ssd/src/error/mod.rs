//! Errors that several layers share. They are defined below all of those layers, so that imports run one way.

mod server;
mod store;

pub use server::{RunError, StartError};
pub use store::StoreError;
