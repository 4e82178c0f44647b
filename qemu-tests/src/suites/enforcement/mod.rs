//! Suites that check the verdicts of the module: each denial has an allowed twin.

pub mod calls;
pub mod conditions;
pub mod contained;
pub mod devices;
pub mod files;
pub mod flows;
pub mod handshake;
pub mod interfaces;
pub mod ipv6;
pub mod label;
pub mod nat;
pub mod ordinary;
pub mod outside;
pub mod revoke;
pub mod routes;
pub mod sctp;
pub mod sockets;
pub mod twins;
pub mod unix;
pub mod verified;
pub mod workloads;
