//! What `ssd` and `smd` share as services: configuration, logs, metrics, readiness, shutdown, their ScID and the boot clock.

pub mod boot;
pub mod config;
pub mod label;
pub mod logs;
pub mod metrics;
pub mod service;
pub mod watchdog;
