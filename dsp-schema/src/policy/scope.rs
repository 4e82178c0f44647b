// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What an administrator who is limited to some zones sees of a policy (docs/internals/scopes.md).

use super::members::Zones;
use super::names::{Names, RuleName};
use super::rule::Rule;
use super::whole::Policy;
use dsi_engine::ScId;
use std::collections::{BTreeMap, BTreeSet};

/// The ScID that a limited administrator sees in place of each hidden zone.
pub const FOREIGN: ScId = ScId(u32::MAX - 1);

/// The name of [`FOREIGN`].
pub(super) const FOREIGN_NAME: &str = "another zone";

/// The zones of a limited administrator under one policy. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Their own zones.
    pub(super) own: Zones,
    /// The other zones whose names they see: those in `reach` of their own `<include>`.
    pub(super) named: Zones,
    /// The classes of their accounts.
    classes: Zones,
    /// The groups whose names they see.
    pub(super) groups: BTreeSet<String>,
    /// The numbers of the included files that are wholly theirs.
    parts: BTreeSet<usize>,
}

/// The names and rules of a policy that a scope may see.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct View {
    /// The names, with the rules' numbers as in the whole policy.
    pub names: Names,
    /// A summary of each rule that applies to the scope's zones, by its number.
    pub rules: BTreeMap<u32, String>,
}

impl Scope {
    /// Whether a zone is one of the scope's own.
    pub fn owns(&self, scid: u32) -> bool {
        self.own.contains(ScId(scid))
    }

    /// Whether a zone is the scope's own, or is the class of one of its accounts.
    pub fn owns_part_of(&self, scid: u32) -> bool {
        self.owns(scid) || self.classes.contains(ScId(scid))
    }

    /// Whether all of these zones are the scope's own.
    pub fn owns_all(&self, zones: &Zones) -> bool {
        self.own.covers(zones)
    }

    /// The ScID that the scope sees for a zone.
    pub fn shown(&self, scid: u32) -> u32 {
        let zone = ScId(scid);
        let is_reserved = !zone.is_zone() || zone == ScId::DEFAULT;
        if is_reserved || self.own.contains(zone) || self.named.contains(zone) {
            scid
        } else {
            FOREIGN.0
        }
    }

    /// Those of these zones that the scope may name.
    pub(super) fn visible(&self, zones: &Zones) -> Zones {
        let reserved = Zones::from_iter([ScId::KERNEL, ScId::DEFAULT, ScId::OUTSIDE]);
        zones.intersection(&reserved.union(&self.own).union(&self.named))
    }

    /// Whether a rule is in an included file that is wholly the scope's.
    pub(super) fn has_written(&self, rule: &Rule) -> bool {
        self.parts.contains(&rule.part)
    }
}

impl Policy {
    /// The scope that consists of these zones, groups, accounts and includes. A name that the policy lacks adds nothing.
    pub fn scope(&self, given: &[String]) -> Scope {
        let names = self.names();
        let mut scope = Scope::default();
        for text in given {
            let mut zones = names.select(text).unwrap_or_default();
            if let Some(group) = self.groups.iter().find(|group| group.name == *text)
                && let Some(part) = group.part.checked_sub(1)
            {
                // The operator who writes a group must not gain other zones by listing them.
                zones = zones.intersection(&names.with_accounts(&self.parts[part].zones));
            }
            scope.own = scope.own.union(&zones);
        }
        let accounts = names.accounts();
        let classes = accounts.ranges().map(|range| range.class());
        let has_own = |class: &ScId| {
            !scope
                .own
                .intersection(&names.with_accounts(&Zones::one(*class)))
                .is_empty()
        };
        scope.classes = classes.filter(has_own).collect();
        let declared = names.declared();
        for (number, part) in (1..).zip(&self.parts) {
            let zones = part.zones.intersection(&declared);
            if !zones.is_empty() && scope.own.covers(&zones) {
                scope.parts.insert(number);
                scope.named = scope.named.union(&part.reach.clone().unwrap_or_default());
            }
        }
        let own_groups = self
            .groups
            .iter()
            .filter(|group| scope.parts.contains(&group.part));
        scope.groups = own_groups
            .map(|group| &group.name)
            .chain(given)
            .cloned()
            .collect();
        scope
    }

    /// What a scope may see of the policy.
    pub fn view(&self, scope: &Scope) -> View {
        let names = self.names();
        let summaries = self
            .rules
            .iter()
            .filter_map(|rule| Some((rule.id, self.summary_within(rule, &names, scope)?)));
        let summaries: BTreeMap<_, _> = summaries.collect();
        let names = names.within(scope, |id, name| match summaries.get(&id) {
            Some(summary) if summary.is_whole => name,
            Some(_) => RuleName {
                kind: name.kind,
                line: name.line,
                ..RuleName::default()
            },
            None => RuleName {
                kind: "a rule of other zones".to_owned(),
                ..RuleName::default()
            },
        });
        let rules = summaries
            .into_iter()
            .map(|(id, summary)| (id, summary.text));
        View {
            names,
            rules: rules.collect(),
        }
    }
}
