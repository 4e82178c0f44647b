//! The cluster's audit log: the events of all nodes are appended to a file, the newest are kept in memory, and clients
//! can follow them live. Events and flow reports are passed on to the [history](crate::history).
//!
//! Everything is bounded. A slow subscriber loses its own events, never another's, and is told how many. The file loses
//! none: while it cannot be written, managers get no acknowledgement and keep their events. An acknowledgement means
//! that the events are on the disk. A manager reports for its own node only, and cannot speak for another node or for a
//! server.

mod buffer;
#[cfg(test)]
mod context_tests;
mod file;
mod log;
mod owners;
mod record;
mod report;
mod sanitize;
#[cfg(test)]
mod tests;

pub(crate) use log::Received;
pub use log::{Audit, AuditLimits, Ended, HistoryError, TooManyReaders};
