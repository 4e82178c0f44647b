//! Fixtures and polling helpers for the host tests. They panic where a test should fail.

mod cluster;
mod member;
mod net;
mod process;
mod wait;

pub use cluster::{Cluster, is_ready};
pub use member::Member;
pub use net::{figure, get, metric, metrics, reserve};
pub use process::{Killed, Running};
pub use wait::{DEADLINE, block_until, block_until_ok, retry, until, until_ok, until_true, within};

/// Chooses a number of cases or a size: `thorough` if `DSI_THOROUGH=1` is set, and otherwise `quick`.
pub fn effort<T>(quick: T, thorough: T) -> T {
    match std::env::var_os("DSI_THOROUGH") {
        Some(value) if value == "1" => thorough,
        _ => quick,
    }
}
