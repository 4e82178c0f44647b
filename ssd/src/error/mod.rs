//! Errors that several layers share. They are defined below all of those layers, so that imports run one way.

mod export;
mod server;
mod store;

pub(crate) use export::ExportSettingError;
pub use server::{RunError, StartError};
pub use store::StoreError;
