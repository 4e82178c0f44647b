// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The conditions of a rule: staging, phases and expiry.

use super::super::super::bytes::{array_at, u16_at, u32_at, u64_at, u8_at};
use super::super::super::condition::Condition;
use super::super::layout::Kind;
use super::entry::Entry;

/// The conditions of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConditionEntry {
    /// The first second in which it holds no longer; 2^64 − 1: none.
    pub until: u64,
    /// 1 if it is staged, else 0.
    pub staged: u8,
    /// The phases in which it holds, by the bits of their numbers.
    pub phases: u8,
    /// Zero.
    pub reserved: u16,
    /// Rule id.
    pub rule: u32,
}

impl ConditionEntry {
    /// The entry of a rule.
    pub const fn of(rule: u32, condition: &Condition) -> Self {
        Self {
            until: condition.until,
            staged: condition.staged as u8,
            phases: condition.phases,
            reserved: 0,
            rule,
        }
    }

    /// What it says.
    #[inline]
    pub const fn condition(&self) -> Condition {
        Condition {
            staged: self.staged != 0,
            phases: self.phases,
            until: self.until,
        }
    }

    /// The words of a key.
    #[inline]
    pub const fn words(rule: u32) -> (u64, u64) {
        (rule as u64, Kind::Condition as u64)
    }
}

impl Entry for ConditionEntry {
    const LEN: usize = 16;
    const KIND: Kind = Kind::Condition;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 16] = array_at(bytes, at);
        Self {
            until: u64_at(&e, 0),
            staged: u8_at(&e, 8),
            phases: u8_at(&e, 9),
            reserved: u16_at(&e, 10),
            rule: u32_at(&e, 12),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.rule)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.until == 0 {
            return Some((0, "an expiry after 1970", 0));
        }
        if self.staged > 1 {
            return Some((8, "0 or 1 for staged", self.staged as u64));
        }
        if self.phases == 0 || self.phases & !Condition::ANY_PHASE != 0 {
            return Some((9, "one or more known phases", self.phases as u64));
        }
        if self.reserved != 0 {
            return Some((10, "zero in reserved bytes", self.reserved as u64));
        }
        self.condition()
            .is_none()
            .then_some((0, "staging, a phase limit or an expiry", self.until))
    }
}
