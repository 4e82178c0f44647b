// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Turns the samples of the enforcement record into the periods of each node.

use std::collections::BTreeMap;

use dsi_advisor::time::moment_ms;
use dsi_api::v1::{self, Enforcement, Presence};
use serde::Serialize;

use super::policy::Version;

/// The leader samples this often at least, so its last sample holds for the moment of the report.
const FRESH_MS: i64 = 15_000;

/// How long a node may take to load a new policy, and to search for processes outside their zones.
const GRACE_MS: i64 = 60_000;

/// What is known of a node in a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    Enforcing,
    Permissive,
    /// The module refuses all traffic until it has a policy.
    Closed,
    NoPolicy,
    NoModule,
    /// Its manager did not report. The kernel normally goes on enforcing, but nothing shows that.
    Offline,
    Quarantined,
    /// No server kept the record.
    NotRecorded,
}

impl State {
    /// `None` if the node is not a member.
    fn of(state: &Enforcement) -> Option<Self> {
        Some(match (state.presence(), state.mode.as_str()) {
            (Presence::Removed, _) => return None,
            (Presence::Reporting, "enforcing") => Self::Enforcing,
            (Presence::Reporting, "permissive") => Self::Permissive,
            (Presence::Reporting, "closed") => Self::Closed,
            (Presence::Reporting, "no-policy") => Self::NoPolicy,
            (Presence::NoModule, _) => Self::NoModule,
            (Presence::Quarantined, _) => Self::Quarantined,
            (Presence::Offline, _) => Self::Offline,
            (Presence::Reporting | Presence::Unspecified, _) => Self::NotRecorded,
        })
    }

    pub fn is_known(self) -> bool {
        !matches!(self, Self::Offline | Self::Quarantined | Self::NotRecorded)
    }

    pub fn words(self) -> &'static str {
        match self {
            Self::Enforcing => "enforcing",
            Self::Permissive => "permissive",
            Self::Closed => "closed, without a policy",
            Self::NoPolicy => "no policy",
            Self::NoModule => "module not loaded",
            Self::Offline => "not known: the manager did not report",
            Self::Quarantined => "not known: the node was in quarantine",
            Self::NotRecorded => "not known: no server kept a record",
        }
    }
}

/// A time in which nothing changed on a node.
#[derive(Debug, Serialize)]
pub struct Period {
    pub from: String,
    pub until: String,
    #[serde(skip)]
    pub span_ms: (i64, i64),
    pub state: State,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_version: Option<u64>,
    /// The units and programs that ran outside their zones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfined: Vec<String>,
    /// Whether the manager had no result of a search for those.
    pub unscanned: bool,
    /// Whether the node kept its policy long after a newer one was applied.
    pub outdated: bool,
    /// How many zones of its policy were permissive.
    pub permissive_zones: usize,
}

impl Period {
    /// What weakens the period's state.
    pub fn remarks(&self) -> impl Iterator<Item = &'static str> {
        let is_long = self.span_ms.1 - self.span_ms.0 > GRACE_MS;
        let remarks = [
            (self.outdated, "outdated policy"),
            (self.permissive_zones > 0, "permissive zones"),
            (!self.unconfined.is_empty(), "unconfined services"),
            (self.unscanned && is_long, "unconfined services not known"),
        ];
        remarks
            .into_iter()
            .filter_map(|(applies, words)| applies.then_some(words))
    }

    pub fn is_clean(&self) -> bool {
        self.state == State::Enforcing && self.remarks().next().is_none()
    }
}

/// What one node enforced when.
#[derive(Debug, Default, Serialize)]
pub struct Timeline {
    pub name: String,
    pub snid: u32,
    /// Without the times in which it is known not to have been a member.
    pub periods: Vec<Period>,
    /// When it first reported after each reboot.
    pub reboots: Vec<String>,
    /// False if its manager never said which boot it ran in.
    pub reboots_known: bool,
    #[serde(skip)]
    boot_id: String,
    /// The state since the last sample, and when it began.
    #[serde(skip)]
    current: Option<(Enforcement, i64)>,
}

impl Timeline {
    pub fn has_findings(&self) -> bool {
        !self.reboots.is_empty()
            || !self.reboots_known
            || !self.periods.iter().all(Period::is_clean)
    }

    /// Compares each period's policy with the versions that were applied, which are given newest first.
    pub fn compare(&mut self, versions: &[Version]) {
        for period in &mut self.periods {
            let Some(enforced) = period.policy_version else {
                continue;
            };
            let newer = versions.partition_point(|version| version.stored.version > enforced);
            let own = versions
                .get(newer)
                .filter(|version| version.stored.version == enforced);
            period.permissive_zones = own.map_or(0, |version| version.permissive_zones);
            period.outdated = versions[..newer]
                .last()
                .is_some_and(|next| period.span_ms.1 > next.applied_unix_ms + GRACE_MS);
        }
    }

    /// Ends the current period at a time, and begins another. Nothing before `since_ms` is kept.
    fn change(&mut self, next: Option<Enforcement>, unix_ms: i64, since_ms: i64) {
        let ended = std::mem::replace(&mut self.current, next.map(|next| (next, unix_ms)));
        let Some((ended, from_ms)) = ended.filter(|(_, from_ms)| unix_ms > since_ms.max(*from_ms))
        else {
            return;
        };
        let Some(state) = State::of(&ended) else {
            return;
        };
        let from_ms = from_ms.max(since_ms);
        let policy_version = Some(ended.policy_version).filter(|version| *version > 0);
        let continued = self.periods.pop_if(|last| {
            (last.span_ms.1, last.state, last.policy_version) == (from_ms, state, policy_version)
                && (&last.unconfined, last.unscanned) == (&ended.unconfined, ended.unscanned)
        });
        let from_ms = continued.map_or(from_ms, |last| last.span_ms.0);
        self.periods.push(Period {
            from: moment_ms(from_ms),
            until: moment_ms(unix_ms),
            span_ms: (from_ms, unix_ms),
            state,
            policy_version,
            unconfined: ended.unconfined,
            unscanned: ended.unscanned,
            outdated: false,
            permissive_zones: 0,
        });
    }
}

/// The nodes while the record is replayed.
struct Replay {
    since_ms: i64,
    /// By SnID and name, because a pool gives an SnID to one machine after another.
    nodes: BTreeMap<(u32, String), Timeline>,
    /// The present members.
    names: BTreeMap<u32, String>,
    /// Since when nothing has been recorded, if that is so.
    unrecorded_since: Option<i64>,
}

impl Replay {
    fn set(&mut self, snid: u32, state: Option<Enforcement>, unix_ms: i64) {
        let since_ms = self.since_ms;
        if let Some(node) = self.node(snid) {
            node.change(state, unix_ms, since_ms);
        }
    }

    fn node(&mut self, snid: u32) -> Option<&mut Timeline> {
        self.nodes.get_mut(&(snid, self.names.get(&snid)?.clone()))
    }

    /// Notes which machine has an SnID. One that is first seen after a gap in the record may have joined during it.
    fn name(&mut self, snid: u32, name: &str, unix_ms: i64) {
        if self.names.get(&snid).is_some_and(|known| known == name) {
            return;
        }
        self.set(snid, None, unix_ms);
        self.names.insert(snid, name.to_owned());
        let node = self.nodes.entry((snid, name.to_owned())).or_default();
        node.snid = snid;
        name.clone_into(&mut node.name);
        node.current = self
            .unrecorded_since
            .map(|from_ms| (Enforcement::default(), from_ms));
    }

    fn set_all(&mut self, state: Option<&Enforcement>, unix_ms: i64) {
        for snid in Vec::from_iter(self.names.keys().copied()) {
            self.set(snid, state.cloned(), unix_ms);
        }
    }

    fn end_watch(&mut self, unix_ms: i64) {
        self.set_all(Some(&Enforcement::default()), unix_ms);
        self.unrecorded_since = Some(unix_ms);
    }

    fn take(&mut self, sample: &v1::EnforcementSample) {
        let unix_ms = sample.unix_ms;
        for (snid, name) in &sample.names {
            self.name(*snid, name, unix_ms);
        }
        self.unrecorded_since = None;
        if sample.complete {
            self.set_all(None, unix_ms);
            self.names.retain(|snid, _| sample.names.contains_key(snid));
        }
        for group in &sample.states {
            for snid in &group.snids {
                self.set(*snid, group.state.clone(), unix_ms);
                if group
                    .state
                    .as_ref()
                    .is_some_and(|state| state.presence() == Presence::Removed)
                {
                    self.names.remove(snid);
                }
            }
        }
        let is_in_period = unix_ms >= self.since_ms;
        for (snid, boot_id) in &sample.boot_ids {
            let Some(node) = self.node(*snid) else {
                continue;
            };
            node.reboots_known = true;
            let former = std::mem::replace(&mut node.boot_id, boot_id.clone());
            if is_in_period && !former.is_empty() && former != *boot_id {
                node.reboots.push(moment_ms(unix_ms));
            }
        }
    }
}

/// The timeline of each node that was a member at some time since `since_ms`.
pub fn of_nodes(
    record: &v1::EnforcementRecord,
    since_ms: i64,
    members: &[v1::Node],
) -> Vec<Timeline> {
    let mut replay = Replay {
        since_ms,
        nodes: BTreeMap::new(),
        names: BTreeMap::new(),
        unrecorded_since: Some(since_ms),
    };
    let now_ms = record.now_unix_ms;
    let mut samples = record.samples.iter().peekable();
    for (number, watch) in record.watches.iter().enumerate() {
        // A leader that has been replaced may not have noticed at once.
        let next = record.watches.get(number + 1);
        let until_ms = match next {
            Some(next) => watch.until_unix_ms.min(next.from_unix_ms - 1),
            None if now_ms - watch.until_unix_ms < FRESH_MS => now_ms.max(watch.until_unix_ms),
            None => watch.until_unix_ms,
        };
        while let Some(sample) = samples.next_if(|sample| sample.unix_ms <= until_ms) {
            let is_of_watch = sample.watch_unix_ms == watch.from_unix_ms;
            if is_of_watch && (sample.complete || replay.unrecorded_since.is_none()) {
                replay.take(sample);
            }
        }
        if replay.unrecorded_since.is_none() {
            replay.end_watch(until_ms);
        }
    }
    for member in members {
        replay.name(member.snid, &member.name, now_ms);
    }
    replay.set_all(None, now_ms);
    let is_member = |node: &Timeline| replay.names.get(&node.snid) == Some(&node.name);
    let nodes = replay.nodes.into_values();
    nodes
        .filter(|node| !node.periods.is_empty() || is_member(node))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn sample(
        hour: i64,
        complete: bool,
        presence: Presence,
        mode: &str,
        boot: &str,
    ) -> v1::EnforcementSample {
        let state = Enforcement {
            presence: presence.into(),
            mode: mode.to_owned(),
            ..Enforcement::default()
        };
        v1::EnforcementSample {
            unix_ms: hour * HOUR,
            watch_unix_ms: if hour < 8 { 2 * HOUR } else { 8 * HOUR },
            complete,
            states: vec![v1::NodesInState {
                state: Some(state),
                snids: vec![7],
            }],
            names: complete
                .then(|| (7, "munster".to_owned()))
                .into_iter()
                .collect(),
            boot_ids: (!boot.is_empty())
                .then(|| (7, boot.to_owned()))
                .into_iter()
                .collect(),
        }
    }

    #[test]
    fn permissive_hour_reboot_and_time_without_a_server_are_periods() {
        let watch = |from: i64, until: i64| v1::Watch {
            from_unix_ms: from * HOUR,
            until_unix_ms: until * HOUR,
        };
        let record = v1::EnforcementRecord {
            samples: vec![
                sample(2, true, Presence::Reporting, "enforcing", "a"),
                sample(3, false, Presence::Reporting, "permissive", ""),
                sample(4, false, Presence::Reporting, "enforcing", ""),
                sample(5, true, Presence::Reporting, "enforcing", "a"),
                sample(8, true, Presence::Offline, "", ""),
                sample(9, false, Presence::Reporting, "enforcing", "b"),
                // The former leader has not noticed that it was replaced.
                v1::EnforcementSample {
                    watch_unix_ms: 2 * HOUR,
                    ..sample(9, false, Presence::Offline, "", "")
                },
            ],
            watches: vec![watch(2, 6), watch(8, 10)],
            now_unix_ms: 10 * HOUR,
        };
        let periods = |since: i64| {
            let nodes = of_nodes(&record, since * HOUR, &[]);
            assert_eq!(nodes[0].reboots, [moment_ms(9 * HOUR)]);
            Vec::from_iter(nodes[0].periods.iter().map(|period| {
                (
                    period.span_ms.0 / HOUR,
                    period.span_ms.1 / HOUR,
                    period.state,
                )
            }))
        };
        let all = [
            (1, 2, State::NotRecorded),
            (2, 3, State::Enforcing),
            (3, 4, State::Permissive),
            (4, 6, State::Enforcing),
            (6, 8, State::NotRecorded),
            (8, 9, State::Offline),
            (9, 10, State::Enforcing),
        ];
        assert_eq!(periods(1), all);
        assert_eq!(periods(7), [(7, 8, State::NotRecorded), all[5], all[6]]);
    }

    #[test]
    fn member_without_any_record_is_not_known_for_the_whole_period() {
        let record = v1::EnforcementRecord {
            now_unix_ms: 5 * HOUR,
            ..Default::default()
        };
        let member = v1::Node {
            snid: 1,
            name: "colby".to_owned(),
            ..Default::default()
        };
        let nodes = of_nodes(&record, HOUR, &[member]);
        let [period] = &nodes[0].periods[..] else {
            panic!("{nodes:?}")
        };
        assert_eq!(
            (period.span_ms, period.state),
            ((HOUR, 5 * HOUR), State::NotRecorded)
        );
    }
}
