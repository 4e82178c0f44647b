// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the programs that the zones of two policies may execute.

use super::change::{Change, ChangeKind};
use super::compiled::Compiled;
use crate::policy::ProgramDigest;
use dsi_engine::image::ProgramEntry;
use dsi_engine::{Image, ProgramRule, ScId};
use std::collections::{BTreeMap, BTreeSet};

/// The programs that a zone may execute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Programs {
    /// Any program.
    Any,
    /// Signed programs, and those that the zone pins.
    Signed,
    /// Only the programs that the zone pins.
    Pinned,
}

impl Programs {
    /// What a zone's restriction allows.
    pub const fn of(rule: Option<ProgramRule>) -> Self {
        match rule {
            None => Self::Any,
            Some(ProgramRule { signed: true, .. }) => Self::Signed,
            Some(_) => Self::Pinned,
        }
    }

    /// Describes the programs, as the object of the verb "executes".
    pub const fn in_words(self) -> &'static str {
        match self {
            Self::Any => "any program",
            Self::Signed => "only signed or pinned programs",
            Self::Pinned => "only pinned programs",
        }
    }
}

/// The number of the rule behind each zone's restriction of programs, which has no digest, and behind each pinned
/// program.
fn rules(policy: &Compiled) -> BTreeMap<(ScId, Option<ProgramDigest>), u32> {
    let image = Image::from_validated(&policy.image, policy.meta);
    let entries = image.entries::<ProgramEntry>();
    entries
        .map(|e| ((e.zone, e.pin().copied().map(ProgramDigest)), e.rule))
        .collect()
}

/// The restrictions and pins that differ, by zone.
pub(super) fn changes(before: &Compiled, after: &Compiled) -> Vec<Change> {
    let (old, new) = (rules(before), rules(after));
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let change = |key @ &(zone, pin): &(ScId, Option<ProgramDigest>)| {
        let (was, is) = (old.get(key).copied(), new.get(key).copied());
        let what = match pin {
            Some(sha256) => (was.is_some() != is.is_some()).then_some(ChangeKind::Pin {
                zone,
                sha256,
                pinned: is.is_some(),
            }),
            None => {
                let [before, after] =
                    [before, after].map(|it| Programs::of(it.policy().programs(zone)));
                (before != after).then_some(ChangeKind::Programs {
                    zone,
                    before,
                    after,
                })
            }
        };
        Some(Change {
            what: what?,
            before: BTreeSet::from_iter(was),
            after: BTreeSet::from_iter(is),
        })
    };
    keys.into_iter().filter_map(change).collect()
}
