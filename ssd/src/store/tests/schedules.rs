//! Many runs of [`super::faults`] on simulated time, where the same seed gives the same run, message by message.
//!
//! The default seeds are fixed. `DSI_SCHEDULES` runs that many from a random start. A failing run prints its seed, and
//! `DSI_FAULT_SEED` repeats it.

use std::sync::atomic::{AtomicU64, Ordering};

use dsi_testing::effort;

use super::faults::{self, Shape};
use super::runtime::simulate;
use crate::state::State;
use crate::store::log::types::LogId;

fn variable(name: &str) -> Option<u64> {
    let value = std::env::var(name).ok()?;
    Some(
        value
            .parse()
            .unwrap_or_else(|_| panic!("{name}: `{value}` is no number")),
    )
}

/// Runs one whole simulation on this thread.
fn run(seed: u64) -> (State, Option<LogId>) {
    simulate(faults::run(seed, SHAPES[seed as usize % SHAPES.len()]))
}

/// The group shapes, which successive seeds take in turn.
const SHAPES: [Shape; 3] = [Shape::Three, Shape::Arbiter, Shape::Five];

#[test]
fn nothing_acknowledged_is_lost_in_any_schedule() {
    let (first, count) = match (variable("DSI_FAULT_SEED"), variable("DSI_SCHEDULES")) {
        (Some(seed), _) => (seed, 1),
        (None, Some(count)) => (fastrand::u64(..1 << 48), count),
        (None, None) => (0, effort(8, 40)),
    };
    let next = AtomicU64::new(first);
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= first + count {
                return;
            }
            let done = std::panic::catch_unwind(|| run(seed));
            assert!(done.is_ok(), "repeat this with DSI_FAULT_SEED={seed}");
            let done = seed - first + 1;
            if done.is_multiple_of(1_000) {
                eprintln!("{done} of {count} schedules are done");
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..effort(1, 3) {
        assert!(run(seed) == run(seed), "seed {seed} gave two runs");
    }
}
