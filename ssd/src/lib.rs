//! The security server of DSI. It stores the cluster's policies, nodes and keys, and distributes them to the managers.
//!
//! ```text
//! api (gRPC) ──Command──▶ Store ──State::decide──▶ Change ──fsync──▶ State
//!      ▲                                                              │ revision
//!      └───────── distribution: what does this manager lack? ◀────────┘
//! ```
//!
//! Each module imports only those after it: `app`, `api`, `controllers`, `detection`, `export`, `ops`, `session`, `context`,
//! `distribution`, `store`, `vitals`, `identity`, `config`, `audit`, `history`, `metrics`, `clock`, `error`, `state`. What is
//! public serves the program `ssd`, the benchmarks and the tests of other crates.
//!
//! The server accepts no policy that the policy signers have not signed, and holds no key that could sign one.

#![forbid(unsafe_code)]

mod api;
pub mod app;
mod audit;
pub mod clock;
pub mod config;
mod context;
mod controllers;
mod detection;
pub mod distribution;
pub mod error;
mod export;
pub mod history;
pub mod identity;
mod metrics;
pub mod ops;
mod scope;
mod session;
pub mod state;
pub mod store;
pub mod vitals;
