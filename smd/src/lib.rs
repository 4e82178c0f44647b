//! The security manager of DSI. It configures its node's kernel as the servers decide, and reports the kernel's denials to them.
//!
//! ```text
//!  servers ──stream──▶ connection ──Event──▶ Machine ──Action──▶ kernel thread ──netlink──▶ dsm.ko
//!     ▲                                        │  ▲                                            │
//!     └──State, AuditBatch─────────────────────┘  └──────────────── audit thread ◀──multicast──┘
//! ```
//!
//! [`machine`] makes the decisions and does no I/O; [`driver`] executes them. The manager never parses a policy's XML, and passes
//! nothing to the kernel that it has not verified. When it stops, the kernel keeps enforcing.

#![forbid(unsafe_code)]

pub mod audit;
pub mod autojoin;
pub mod boot;
pub mod boot_guard;
pub mod cluster;
pub mod containers;
mod distribution;
pub mod driver;
mod file_label;
mod hosts;
pub mod identity;
pub mod inspection;
mod interfaces;
pub mod kernel;
pub mod leave;
pub mod machine;
mod mesh;
pub mod metrics;
mod nft;
pub mod peers;
mod perimeter;
mod pods;
pub mod preflight;
mod recent;
pub mod scan;
pub mod service_link;
pub mod store;
pub mod supervisor;
mod systemctl;
pub mod time;
mod units;
pub mod workload;

// Using `dsi-testing` would link the server into the unit tests.
#[cfg(test)]
#[expect(dead_code, reason = "the integration tests use the rest")]
#[path = "../../lib/testing/src/wait.rs"]
mod wait;
