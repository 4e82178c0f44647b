//! The security manager of DSI. It configures its node's kernel as the servers decide, and reports the kernel's denials to them.
//!
//! ```text
//!  servers ──stream──▶ connection ──Event──▶ Machine ──Action──▶ kernel thread ──netlink──▶ dsm.ko
//!     ▲                                        │  ▲                                            │
//!     └──State, AuditBatch─────────────────────┘  └──────────────── audit thread ◀──multicast──┘
//! ```
//!
//! `machine` makes the decisions and does no I/O; [`driver`] executes them. The manager never parses a policy's XML, and passes
//! nothing to the kernel that it has not verified. When it stops, the kernel keeps enforcing.

#![forbid(unsafe_code)]
// The unit tests include files of other crates.
#![cfg_attr(not(test), warn(unreachable_pub))]

pub mod driver;
pub mod kernel;
mod machine;
pub mod membership;
mod network;
mod observe;
pub mod peers;
pub mod preflight;
mod quarantine;
pub mod runtime;
pub mod store;
mod system;
mod zone_identity;
pub mod zones;

// Using `dsi-testing` would link the server into the unit tests.
#[cfg(test)]
#[expect(dead_code, reason = "the integration tests use the rest")]
#[path = "../../lib/testing/src/wait.rs"]
mod wait;
