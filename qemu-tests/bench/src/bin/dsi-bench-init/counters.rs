//! The module's counters, as proof of what happened during a workload.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;

use dsi_netlink::Status;

use crate::policy::is_permissive;
use crate::twin::{Failure, expect};

/// The counter of packets that no rule allows.
pub const REFUSAL: &str = "refused-no-permission";
/// The same under a permissive policy.
pub const WOULD_REFUSE: &str = "would-refuse-no-permission";

/// How much each counter has risen.
pub struct Risen(BTreeMap<String, u64>);

impl Risen {
    /// Compares two states of one module.
    pub fn between(before: &Status, after: &Status) -> Self {
        let pairs = before.counters.iter().zip(&after.counters);
        Self(
            pairs
                .map(|(old, new)| (new.name.clone(), new.value - old.value))
                .collect(),
        )
    }

    /// The rise of one counter.
    pub fn of(&self, name: &str) -> Result<u64, Failure> {
        let risen = self.0.get(name).copied();
        risen.ok_or_else(|| format!("the module has no counter '{name}'").into())
    }

    /// Checks that a counter has risen by `least` or more.
    pub fn expect_at_least(&self, name: &str, least: u64) -> Result<(), Failure> {
        let risen = self.of(name)?;
        expect(risen >= least, || {
            format!("{name} rose by {risen}, expected at least {least}")
        })
    }

    /// Checks that none of these counters has risen.
    pub fn expect_none(&self, names: &[&str]) -> Result<(), Failure> {
        names.iter().try_for_each(|name| {
            let risen = self.of(name)?;
            expect(risen == 0, || format!("{name} rose by {risen}, expected 0"))
        })
    }

    /// Checks that nothing was refused, and that only the permissive policy had would-denies. With `has_flows`, it must
    /// have had some.
    pub fn prove_verdicts(
        &self,
        answer: &mut File,
        prefix: &str,
        has_flows: bool,
    ) -> Result<(), Failure> {
        let is_forbidden = |name: &&str| {
            name.starts_with("refused-") || name.starts_with("would-refuse-") && !is_permissive()
        };
        let forbidden: Vec<_> = self
            .0
            .keys()
            .map(String::as_str)
            .filter(is_forbidden)
            .collect();
        self.expect_none(&forbidden)?;
        if is_permissive() && has_flows {
            writeln!(
                answer,
                "fact {prefix}{WOULD_REFUSE} {}",
                self.of(WOULD_REFUSE)?
            )?;
            self.expect_at_least(WOULD_REFUSE, 1)?;
        }
        Ok(())
    }
}
