// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Builds the report from the changes that policy analysis finds.

use std::collections::{BTreeMap, BTreeSet};

use dsi_advisor::policy::NamedPolicy;
use dsi_engine::{Mode, ScId};
use dsp_schema::analysis::{
    Change, ChangeKind, Describer, Outcome, Pairing, Pairs, PolicyChange, PolicyDifference, Set,
    container_changes,
};

use super::{
    accounts, files, hosts, protocols,
    report::{About, ChangeReport, DiffReport, End, Group, Line, Summary, Zones},
    sentences::{Sentence, other, paths, protocol_name, verb, verdict},
};
use crate::commands::policy::answer::Where;

/// The nodes on which each change of a container selector applies.
type Nodes = BTreeMap<Change, Set>;

/// The two policies that are compared.
pub struct Pair<'p> {
    pub(super) before: &'p NamedPolicy,
    pub(super) after: &'p NamedPolicy,
    /// The number of recorded flows that each changed decision affects, if flows were counted.
    pub(super) hits: Vec<u64>,
}

impl Pair<'_> {
    fn words(&self) -> Describer<'_> {
        Describer::of_both(self.before.policy.names(), self.after.policy.names())
    }

    pub(super) fn end(&self, scid: ScId) -> End {
        let name = |asked: &NamedPolicy| asked.policy.names().zone(scid.0);
        End {
            scid: scid.0,
            name: name(self.after).or_else(|| name(self.before)),
        }
    }

    pub(super) fn zones(&self, zones: &Set) -> Zones {
        let name = |asked: &NamedPolicy| asked.policy.group_of(zones).map(str::to_owned);
        Zones {
            ranges: zones.ranges().to_vec(),
            name: name(self.after).or_else(|| name(self.before)),
        }
    }

    /// Describes the sources and the targets of a changed decision. A zone group's name is followed by its members,
    /// because they may differ between the policies.
    pub(super) fn called(&self, words: &Describer<'_>, what: &ChangeKind) -> [String; 2] {
        let Some(pairs) = what.pairs() else {
            // A rule with a class at both ends is about one account and itself.
            if let Some((source, target)) = what.ends()
                && source == target
                && [self.before, self.after]
                    .iter()
                    .any(|it| it.policy.is_of_accounts(source))
            {
                return [words.zone(source), "the same account".to_owned()];
            }
            let ends = what.ends().map(|(source, target)| [source, target]);
            return ends.map_or_else(Default::default, |ends| ends.map(|scid| words.zone(scid)));
        };
        let called = |zones: &Set| match (zones.only(), self.zones(zones).name) {
            (Some(_), _) => words.zones(zones).to_string(),
            (None, Some(name)) => format!("{name} ({})", words.zones(zones)),
            (None, None) => format!("({})", words.zones(zones)),
        };
        let (sources, targets) = (called(&pairs.sources), called(&pairs.targets));
        match pairs.pairing {
            Pairing::All => [sources, targets],
            Pairing::Others => [sources, format!("other zones of {targets}")],
            Pairing::Own => [sources, "the same zone".to_owned()],
        }
    }

    /// Builds the JSON form of a changed decision.
    pub(super) fn report(
        &self,
        words: &Describer<'_>,
        change: &Change,
        flows: Option<u64>,
        nodes: &Nodes,
    ) -> ChangeReport {
        let rules = |asked: &NamedPolicy, ids: &BTreeSet<u32>| {
            ids.iter().filter_map(|id| asked.rule(*id)).collect()
        };
        let group = change.what.pairs().map(|pairs| Group {
            sources: self.zones(&pairs.sources),
            targets: (!pairs.targets.contains(ScId::KERNEL.0.into()))
                .then(|| self.zones(&pairs.targets)),
            pairing: pairs.pairing,
            pairs: pairs.count(),
        });
        ChangeReport {
            about: self.about(words, &change.what, nodes.get(change)),
            group,
            before: rules(self.before, &change.before),
            after: rules(self.after, &change.after),
            flows,
        }
    }

    fn about(&self, words: &Describer<'_>, what: &ChangeKind, nodes: Option<&Set>) -> About {
        match what {
            ChangeKind::Group { what, .. } => self.about(words, what, nodes),
            ChangeKind::Encryption { zones, required } => About::Encryption {
                zones: self.zones(zones),
                now: if *required { "required" } else { "optional" },
            },
            ChangeKind::Programs {
                zone,
                before,
                after,
            } => About::Programs {
                zone: self.end(*zone),
                was: *before,
                now: *after,
            },
            ChangeKind::Pin {
                zone,
                sha256,
                pinned,
            } => About::Program {
                zone: self.end(*zone),
                sha256: sha256.to_string(),
                now: if *pinned { "pinned" } else { "unpinned" },
            },
            ChangeKind::Container {
                selector,
                before,
                after,
            } => About::Container {
                selector: selector.clone(),
                nodes: nodes.and_then(|it| words.all_nodes(it)),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
            },
            ChangeKind::Workload {
                path,
                jobs,
                before,
                after,
            } => About::Workload {
                path: path.clone(),
                jobs: jobs.clone(),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
            },
            ChangeKind::Permission {
                access,
                space,
                before,
                after,
                ..
            }
            | ChangeKind::Unix {
                access,
                space,
                before,
                after,
                ..
            } => About::Permission {
                class: access.deed.class(),
                permission: access.deed.permission(),
                source: self.end(access.source),
                target: (!access.deed.is_system()).then(|| self.end(access.target)),
                place: Box::new(Where::of(words, space, &access.domain())),
                paths: paths(what).to_vec(),
                was: before.name(),
                now: after.name(),
            },
            ChangeKind::Transition {
                parent,
                binary,
                before,
                after,
                jobs,
            } => About::Transition {
                parent: self.end(*parent),
                binary: self.end(*binary),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
                jobs: jobs.clone(),
            },
            ChangeKind::SocketLabel {
                protocol,
                ports,
                before,
                after,
            } => About::SocketLabel {
                protocol: protocol_name(*protocol),
                ports: words.port_list(ports),
                was: before.map(|scid| self.end(scid)),
                now: after.map(|scid| self.end(scid)),
            },
            ChangeKind::Hosting {
                scid,
                nodes,
                allowed,
            } => About::Hosting {
                zone: self.end(*scid),
                nodes: words.all_nodes(nodes),
                now: verdict(*allowed),
            },
        }
    }

    /// Builds the text form of the changed decisions. Permissions with the same source, target and outcome share a
    /// line.
    fn lines(&self, words: &Describer<'_>, changes: &[Change], nodes: &Nodes) -> Vec<Line> {
        type Rules = (BTreeSet<u32>, BTreeSet<u32>, Option<u64>);
        let mut lines: Vec<(Sentence, Rules)> = Vec::new();
        type Alike<'c> = (&'static str, [Outcome; 2], [String; 3], Option<&'c Pairs>);
        let mut known: BTreeMap<Alike<'_>, usize> = BTreeMap::new();
        for (n, change) in changes.iter().enumerate() {
            let flows = self.hits.get(n).copied();
            let rules = (change.before.clone(), change.after.clone(), flows);
            let called = self.called(words, &change.what);
            let (ChangeKind::Permission {
                access,
                space,
                before,
                after,
                ..
            }
            | ChangeKind::Unix {
                access,
                space,
                before,
                after,
                ..
            }) = change.what.first()
            else {
                lines.push((
                    Sentence::Whole(other(words, &change.what, called, nodes.get(change))),
                    rules,
                ));
                continue;
            };
            let (source, mut target) = words.ends_called(called, access, space, &access.domain());
            // Lists every AF_UNIX socket path, because an omitted one could be the socket that controls systemd.
            if let paths @ [_, ..] = paths(change.what.first()) {
                target += &format!(" at {}", paths.join(", "));
            }
            let when = words.when(space, &access.domain());
            let key = (
                access.deed.class(),
                [*before, *after],
                [source.clone(), target.clone(), when.clone()],
                change.what.pairs(),
            );
            let verb = verb(access.deed);
            match known.get(&key).and_then(|n| lines.get_mut(*n)) {
                Some((Sentence::May { verbs, .. }, all)) => {
                    verbs.push(verb);
                    all.0.extend(rules.0);
                    all.1.extend(rules.1);
                    all.2 = all.2.zip(rules.2).map(|(flows, more)| flows + more);
                }
                _ => {
                    known.insert(key, lines.len());
                    lines.push((
                        Sentence::May {
                            outcomes: [*before, *after],
                            class: access.deed.class(),
                            source,
                            verbs: vec![verb],
                            target,
                            when,
                        },
                        rules,
                    ));
                }
            }
        }
        let rule_reports = |asked: &NamedPolicy, rules: BTreeSet<u32>| {
            rules
                .into_iter()
                .map(|id| asked.policy.rule_in_words(id, &asked.name))
                .collect()
        };
        lines
            .into_iter()
            .map(|(sentence, (before, after, flows))| Line {
                text: sentence.text(),
                before: rule_reports(self.before, before),
                after: rule_reports(self.after, after),
                flows,
            })
            .collect()
    }
}

/// Counts the differences between two policies.
pub fn summary(before: &NamedPolicy, after: &NamedPolicy) -> Summary {
    Summary::of(&differs(before, after))
}

/// Lists the differences between two policies.
pub fn differs(before: &NamedPolicy, after: &NamedPolicy) -> DiffReport {
    let found = PolicyDifference::between(&before.policy, &after.policy);
    let hits = Vec::new();
    let pair = Pair {
        before,
        after,
        hits,
    };
    compare(&pair, &found)
}

pub fn compare(pair: &Pair<'_>, found: &PolicyDifference) -> DiffReport {
    let (words, decisions) = (&pair.words(), found.decisions());
    let nodes = Nodes::from_iter(container_changes(&pair.before.policy, &pair.after.policy));
    let changes = decisions.iter().enumerate();
    let mut report = DiffReport {
        before: pair.before.name.clone(),
        after: pair.after.name.clone(),
        changes: changes
            .map(|(n, change)| pair.report(words, change, pair.hits.get(n).copied(), &nodes))
            .collect(),
        lines: pair.lines(words, &decisions, &nodes),
        settings: Vec::new(),
        incomplete: found.incomplete,
        recorded: None,
        live_flows: None,
        new_chains: Vec::new(),
    };
    for change in &found.changes {
        let report = &mut report;
        match change {
            // These are listed above, because several can share a line.
            PolicyChange::Decision(_) => {}
            PolicyChange::Setting(setting) => report.settings.push(*setting),
            PolicyChange::ZoneMode(zone, mode) => add_zone_mode(pair, words, report, *zone, *mode),
            PolicyChange::Accounts(change) => accounts::add(pair, report, change),
            PolicyChange::Host(change) => hosts::add(pair, words, report, change),
            PolicyChange::Resolvers(both) => hosts::add_resolvers(pair, report, both.clone()),
            PolicyChange::Protocol(change) => protocols::add(pair, words, report, change),
            PolicyChange::Association(change) => {
                protocols::add_association(pair, words, report, change)
            }
            PolicyChange::FileMode(mode) => files::add_mode(pair, words, report, mode),
            PolicyChange::File(change) => files::add(pair, words, report, change),
        }
    }
    report
}

fn add_zone_mode(
    pair: &Pair<'_>,
    words: &Describer<'_>,
    report: &mut DiffReport,
    zone: ScId,
    mode: Mode,
) {
    let (sign, was, now, fate) = match mode == Mode::Permissive {
        true => ('+', "enforcing", "permissive", "only logged"),
        false => ('-', "permissive", "enforcing", "denied"),
    };
    let text = format!(
        "{sign} {} is now {now}: its traffic with outside and with permissive zones is {fate} if no rule covers it (mode)",
        words.zone(zone)
    );
    let zone = pair.end(zone);
    let about = About::ZoneMode { zone, was, now };
    files::push(pair, report, (about, text), &Default::default());
}
