//! Suites for policies, keys and certificates on their way from `dsictl` through `ssd` and `smd` to the kernel.

pub mod addresses;
pub mod administration;
pub mod audit;
pub mod failover;
pub mod full_disk;
pub mod identity;
pub mod join_burst;
pub mod large_map;
pub mod leaving;
pub mod mesh;
pub mod names;
pub mod new_defaults;
pub mod perimeter;
pub mod pod_networks;
pub mod pod_starts;
pub mod policy_load;
pub mod rotation;
pub mod trust;
pub mod two_operators;
pub mod year;
