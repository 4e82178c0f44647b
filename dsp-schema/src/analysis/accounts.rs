// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Relates questions about single accounts to the rules, which name only their class, and compares ranges of accounts.

use super::comparison::{PolicyChange, PolicyDifference};
use super::compiled::Compiled;
use super::question::Question;
use dsi_engine::image::{AccountRange, SystemEntry};
use dsi_engine::permission::BY_USER;
use dsi_engine::{Image, ScId};
use std::collections::{BTreeMap, BTreeSet};

/// An `<accounts>` that is added, removed, or has other uids or ScIDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountsChange {
    /// Its name.
    pub name: String,
    /// Its range in the old and in the new policy.
    pub ranges: [Option<AccountRange>; 2],
}

impl Compiled {
    /// Whether a zone is an account or a class of accounts.
    pub fn is_of_accounts(&self, zone: ScId) -> bool {
        self.meta.accounts().class_or_range_of(zone).is_some()
    }

    /// Whether this is the number of an `<accounts>`. The only access that it denies is that of one account to another.
    pub(super) fn is_accounts_rule(&self, rule: u32) -> bool {
        self.meta.accounts().ranges().any(|it| it.rule == rule)
    }

    /// The zones and classes that a process enters when it takes a uid.
    pub fn zones_of_users(&self) -> BTreeSet<ScId> {
        let image = Image::from_validated(&self.image, self.meta);
        let marks = image
            .entries::<SystemEntry>()
            .filter(|it| it.marks(BY_USER));
        marks.map(|it| it.subject).collect()
    }

    /// The same question about the classes of its accounts. One about two different accounts stays as it is, because a
    /// class at both ends stands for one account.
    pub fn about_classes(&self, mut question: Question) -> Question {
        let (source, target) = match &mut question {
            Question::Permission { source, target, .. } => (&mut source.scid, &mut target.scid),
            Question::Unix { source, target, .. } => (&mut source.scid, target),
            Question::Execute { parent: zone, .. } | Question::Host { scid: zone, .. } => {
                *zone = self.policy().class_of(*zone);
                return question;
            }
            Question::Start { .. } => return question,
        };
        if let Ok(classes) = self.meta.accounts().classes(*source, *target) {
            (*source, *target) = classes;
        }
        question
    }
}

/// Adds the ranges that differ between two policies. A new name alone changes nothing.
pub(super) fn compare(before: &Compiled, after: &Compiled, found: &mut PolicyDifference) {
    let numbers = |it: &AccountRange| (it.first_user, it.first_zone, it.count);
    let mut changed: BTreeMap<String, [Option<AccountRange>; 2]> = BTreeMap::new();
    for (side, (policy, other)) in [(before, after), (after, before)].into_iter().enumerate() {
        for range in policy.meta.accounts().ranges() {
            if !other
                .meta
                .accounts()
                .ranges()
                .any(|it| numbers(it) == numbers(range))
            {
                let name = policy.names.spell_context(range.class().0);
                changed.entry(name).or_default()[side] = Some(*range);
            }
        }
    }
    let changes = changed
        .into_iter()
        .map(|(name, ranges)| AccountsChange { name, ranges });
    found.extend(changes.map(PolicyChange::Accounts));
}
