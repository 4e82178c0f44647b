//! The `Enrolment` gRPC service, by which nodes, servers and administrators join.
//!
//! It is the only service that unauthenticated peers reach. It does nothing for a caller before it has verified the
//! caller's token.

mod administrators;
mod nodes;
mod pools;
mod rpc;
mod servers;
pub mod service;
