//! Suites for whole machines: packages, real services, loading the module, endurance and cost.

pub mod docker;
pub mod harness;
pub mod installed;
pub mod module;
pub mod programs;
pub mod selftests;
pub mod services;
pub mod soak;
pub mod tutorial;
pub mod wire;
