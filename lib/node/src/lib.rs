//! What `smd` and `dsictl` both read on a node: the manager's configuration and files, and the machine's processes,
//! containers and routes.

pub mod config;
pub mod containers;
pub mod files;
pub mod inspection;
pub mod preflight;
pub mod processes;
pub mod routes;

// Using `dsi-testing` would link the server into the unit tests.
#[cfg(test)]
#[expect(dead_code, reason = "other crates' tests use the rest")]
#[path = "../../testing/src/wait.rs"]
mod wait;
