//! The test harness: boots nodes in QEMU on a stock Debian kernel, connects them, runs commands on them, and keeps a failed
//! test ([`Failure`]) apart from a failed harness ([`Fault`]).
//!
//! A [`Cluster`] is a set of [`Node`]s on one [`switch`]. A [`Suite`] boots a cluster and runs its tests on it. Nothing here
//! touches the host's network: frames travel between QEMU and the switch over Unix sockets in the run's directory. Only
//! a suite that runs a program on the host gives its nodes a second interface, which reaches the host's loopback address.

pub mod agent;
pub mod clock;
pub mod cluster;
pub mod console;
pub mod fault;
pub mod firmware;
pub mod images;
pub mod leaks;
pub mod monitor;
pub mod netlink;
pub mod node;
pub mod pcap;
pub mod protocol;
pub mod runner;
pub mod shell;
mod snapshot;
pub mod suite;
pub mod switch;
mod tpm;
pub mod vm;

pub use cluster::{Cluster, NodeSpec};
pub use fault::{Failure, Fault};
pub use node::{Node, Output, Process};
pub use suite::{Need, Suite, Test, TestResult};
