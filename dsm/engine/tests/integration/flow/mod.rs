//! The state machines of flows. Each test drives them as the module does, and compares the verdicts with a naive model that
//! keeps a flow's whole history and applies the manual's rules to it.

mod load;
mod tcp;
mod udp;

use std::cell::RefCell;
use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

/// How often the generated cases have reached each situation.
#[derive(Default)]
struct Reached(RefCell<BTreeMap<&'static str, u32>>);

impl Reached {
    fn add(&self, situation: &'static str) {
        *self.0.borrow_mut().entry(situation).or_default() += 1;
    }

    fn add_if(&self, is_reached: bool, situation: &'static str) {
        if is_reached {
            self.add(situation);
        }
    }
}

/// Runs `test` on generated cases, which must reach each of the situations 20 times.
fn check<S: Strategy>(cases: S, situations: &[&str], test: impl Fn(S::Value, &Reached)) {
    let config = ProptestConfig {
        rng_seed: RngSeed::Fixed(56),
        failure_persistence: None,
        cases: 1500,
        ..ProptestConfig::default()
    };
    let reached = Reached::default();
    let result = TestRunner::new(config).run(&cases, |case| {
        test(case, &reached);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));
    let counts = reached.0.into_inner();
    println!("{counts:#?}");
    for situation in situations {
        let count = counts.get(situation).copied().unwrap_or(0);
        assert!(count >= 20, "reached {count} times: {situation}");
    }
}
