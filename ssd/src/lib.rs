//! The security server of DSI: it keeps what the cluster has decided, and tells everybody concerned.
//!
//! ```text
//! services (gRPC) ──Command──▶ Store ──State::decide──▶ Change ──fsync──▶ State
//!      ▲                                                                   │ revision
//!      └──────────── sessions: what is due to this manager? ◀──────────────┘
//! ```
//!
//! The server believes no policy that the policy signers have not signed, and holds no key that could sign one.

#![forbid(unsafe_code)]

pub mod arbiter;
pub mod audit;
pub mod backup;
pub mod bootstrap;
pub mod ca;
mod changes;
pub mod clock;
pub mod config;
pub mod credentials;
mod delivery;
mod formats;
mod heartbeats;
pub mod hub;
pub mod join;
pub mod journal;
pub mod keys;
mod leadership;
pub mod metrics;
mod notices;
mod outgoing;
pub mod policies;
pub mod recover;
pub mod roles;
mod rotation;
pub mod server;
mod services;
mod session;
pub mod state;
pub mod store;
mod trial;
pub mod turns;
