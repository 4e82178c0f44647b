//! Takes the audit events and flow reports of all nodes, and stores them in the [history](crate::history). The newest
//! events are also kept in memory, clients can follow them live, and `audit.jsonl` gets a copy for other programs.
//!
//! Everything is bounded. A slow subscriber loses its own events, never another's, and gets their count. The history and
//! the file lose none: while either cannot be written, managers get no acknowledgement and keep their events. A manager
//! reports for its own node only, and cannot speak for another node or for a server.

mod buffer;
#[cfg(test)]
mod context_tests;
mod file;
mod import;
#[cfg(test)]
mod import_tests;
pub(crate) mod lines;
mod log;
mod owners;
mod report;
mod sanitize;
#[cfg(test)]
mod tests;

pub(crate) use log::Received;
pub(crate) use log::{Audit, AuditLimits, HistoryError, TooManyReaders};
