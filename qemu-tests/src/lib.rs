//! The QEMU [`suites`], and the [`scenarios`] of the demo. `dsi_harness` boots their nodes.

pub mod attack;
pub mod scenarios;
pub mod suites;
pub mod support;
