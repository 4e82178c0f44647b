// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Conditions of rules: whether what a rule alone decides is only told, in which phases of a node's life it holds, and
//! until when. An entry's rule number has the bit [`CONDITIONAL`] if its rule has any, so that all others cost nothing.
//! They are held against a [`Moment`] that the asker gives, never against a clock: equal questions get equal answers.

use super::reason::Phase;

/// Beside the number of a rule in an entry: it has conditions. In a finding: it is staged.
pub const CONDITIONAL: u32 = 1 << 31;

/// When a question is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The phase of the node's life.
    pub phase: Phase,
    /// Seconds since 1970, UTC.
    pub time: u64,
}

impl Moment {
    /// Before anything has expired, in the phase that nodes are in by default.
    pub const FIRST: Self = Self {
        phase: Phase::Execution,
        time: 0,
    };
}

/// When a rule holds, and whether it is enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Condition {
    /// What it alone decides goes ahead, and is told.
    pub staged: bool,
    /// The phases in which it holds, by the bits of their numbers.
    pub phases: u8,
    /// The first second in which it holds no longer; [`Condition::FOREVER`] if there is none.
    pub until: u64,
}

impl Condition {
    /// No end.
    pub const FOREVER: u64 = u64::MAX;
    /// All phases.
    pub const ANY_PHASE: u8 = (1 << Phase::ALL.len()) - 1;
    /// That of a rule without conditions.
    pub const NONE: Self = Self {
        staged: false,
        phases: Self::ANY_PHASE,
        until: Self::FOREVER,
    };

    /// Whether the rule is enforced, always.
    #[inline]
    pub const fn is_none(&self) -> bool {
        !self.staged && self.phases == Self::ANY_PHASE && self.until == Self::FOREVER
    }

    /// Whether the rule holds.
    #[inline]
    pub const fn holds(&self, moment: &Moment) -> bool {
        self.phases >> moment.phase.number() & 1 != 0 && moment.time < self.until
    }

    /// Whether a rule under this condition decides wherever one under the other does.
    pub const fn covers(&self, other: &Self) -> bool {
        (!self.staged || other.staged)
            && other.phases & !self.phases == 0
            && other.until <= self.until
    }
}

impl Default for Condition {
    fn default() -> Self {
        Self::NONE
    }
}
