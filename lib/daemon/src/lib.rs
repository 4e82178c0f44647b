//! What makes `ssd` and `smd` good services: logs, metrics, readiness and shutdown, their own ScID, and a clock that nobody sets.
//!
//! Nothing in here knows what a daemon is for.

pub mod boot;
pub mod label;
pub mod logs;
pub mod metrics;
pub mod service;
