// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! All that differs between two policies, in one list.

use super::accounts::{self, AccountsChange};
use super::change::{Change, Setting};
use super::compiled::Compiled;
use super::decisions;
use super::files::{self, FileChange, ModeChange};
use super::hosts::{self, HostChange};
use super::protocols::{self, ProtocolChange};
use dsi_engine::{Mode, ScId};

/// One difference between two policies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyChange {
    /// An attribute of the document. If it is `default`, every decision that no rule of either policy makes differs too.
    Setting(Setting),
    /// A decision that a rule of either policy makes, unless it is of one of the kinds below.
    Decision(Change),
    /// A zone of the new policy that gets this mode, and had the other.
    ZoneMode(ScId, Mode),
    /// The uids or ScIDs of an `<accounts>`.
    Accounts(AccountsChange),
    /// What zones may do with the addresses of some names.
    Host(HostChange),
    /// The old and the new `resolvers`; empty for a policy without them.
    Resolvers([Vec<String>; 2]),
    /// What zones may do with an IP protocol.
    Protocol(ProtocolChange),
    /// The SCTP associations that a rule with `sctp` of either policy covers, spelled as a change of connections. Its
    /// outcomes are equal where only such a rule keeps what `protocols` or `create_unmediated` allowed.
    Association(Change),
    /// A value of `files`. It stands for the decisions on files that no rule of either policy makes.
    FileMode(ModeChange),
    /// The access to some listed paths.
    File(FileChange),
}

/// All that differs between two policies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyDifference {
    /// The differences, in the order of their kinds.
    pub changes: Vec<PolicyChange>,
    /// Whether the comparison has stopped early, so that more may differ than is listed. Rules that cross each other make
    /// a number of cases that is quadratic in the size of the documents.
    pub incomplete: bool,
}

impl PolicyDifference {
    /// Compares two policies by their decisions, not their text.
    pub fn between(before: &Compiled, after: &Compiled) -> Self {
        let kinds = [
            decisions::compare,
            accounts::compare,
            zone_modes,
            hosts::compare,
            resolvers,
            protocols::compare,
            decisions::compare_associations,
            files::compare,
        ];

        let mut found = Self::default();
        for compare in kinds {
            compare(before, after, &mut found);
        }
        found
    }

    pub(super) fn extend(&mut self, changes: impl IntoIterator<Item = PolicyChange>) {
        self.changes.extend(changes);
    }

    /// Those that are a [`PolicyChange::Decision`].
    pub fn decisions(&self) -> Vec<Change> {
        let decisions = self.changes.iter().filter_map(|it| match it {
            PolicyChange::Decision(change) => Some(change.clone()),
            _ => None,
        });
        decisions.collect()
    }
}

/// Adds the zones that become permissive, and those that remain and cease to be.
fn zone_modes(before: &Compiled, after: &Compiled, found: &mut PolicyDifference) {
    let [old, new] = [before, after].map(Compiled::permissive_zones);
    let changed = old.symmetric_difference(&new);
    let remaining = changed.filter(|zone| after.names.declares(zone.0));
    found.extend(remaining.map(|zone| match new.contains(zone) {
        true => PolicyChange::ZoneMode(*zone, Mode::Permissive),
        false => PolicyChange::ZoneMode(*zone, Mode::Enforcing),
    }));
}

fn resolvers(before: &Compiled, after: &Compiled, found: &mut PolicyDifference) {
    let both = [before, after].map(Compiled::resolvers);
    found.extend((both[0] != both[1]).then_some(PolicyChange::Resolvers(both)));
}
