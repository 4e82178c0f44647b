// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Counts the recorded flows that each difference between two policies would have affected.
//!
//! This module reads denials, including those of permissive mode. [`crate::flows`] covers allowed traffic.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    io::{self, Write},
};

use dsi_engine::ScId;
use dsp_schema::analysis::{
    Change, ChangeKind, Compiled, Operation, ProtocolAnalysis, Question, Verdict, When,
};
use serde::Serialize;

use crate::{
    event::{
        coverage::Coverage,
        denial::Denial,
        protocol,
        query::{answer, asked, is_for_the_rules},
    },
    time::now,
};

/// The maximum number of distinct flows that are counted.
const MAX_FLOWS: usize = 1_000_000;
/// The maximum number of cached query results.
const MAX_KNOWN: usize = 100_000;

/// The effect of a policy change on all recorded flows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Impact {
    /// The number of distinct recorded flows whose verdict depends on the policy's rules.
    pub flows: u64,
    /// Flows that the old policy denies and the new policy allows.
    pub now_allowed: u64,
    /// Flows that the old policy allows and the new policy denies. They were recorded as denials under a third policy.
    pub now_denied: u64,
    /// Whether there were more distinct flows than the limit for counting them.
    pub more: bool,
    #[serde(flatten)]
    events: Coverage,
}

impl Impact {
    /// Writes the summary as text.
    pub fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let more = if self.more { " or more" } else { "" };
        write!(out, "recorded denials: {}{more} flows", self.flows)?;
        if let Some(period) = self.events.period() {
            write!(out, " {period}")?;
        }
        writeln!(
            out,
            ": {} now allowed, {} now denied, {} unchanged",
            self.now_allowed,
            self.now_denied,
            self.flows - self.now_allowed - self.now_denied
        )?;
        if let missing @ 1.. = self.events.missing {
            writeln!(out, "denials without an event: {missing}")?;
        }
        writeln!(
            out,
            "allowed traffic is not recorded as events; --flows shows how much of it a change would cut off"
        )
    }
}

/// How the two policies decide a query, and which changes affect that query.
#[derive(Clone)]
struct Met {
    changes: Vec<usize>,
    now_allowed: bool,
    now_denied: bool,
}

impl Met {
    fn of(changes: Vec<usize>, [was, is]: [Verdict; 2]) -> Self {
        Self {
            changes,
            // A verdict that depends on the node's phase counts as neither allowed nor denied.
            now_allowed: is == Verdict::Allowed && was != Verdict::Allowed,
            now_denied: is == Verdict::Denied && was == Verdict::Allowed,
        }
    }
}

/// Evaluates recorded events against the changes between two policies.
pub struct ImpactCounter<'p> {
    before: &'p Compiled,
    after: &'p Compiled,
    protocols: [ProtocolAnalysis<'p>; 2],
    changes: &'p [Change],
    /// The positions of the changes that can concern only one pair of zones.
    by_pair: HashMap<(ScId, ScId), Vec<usize>>,
    /// Those of the changes for groups and of hosting, which can concern many.
    wide: Vec<usize>,
    /// Those of the changes of socket labels.
    labels: Vec<usize>,
    /// The time at which queries are evaluated. A rule with an expiry time may still apply then.
    now: When,
    /// The number of flows that each change affects.
    hits: Vec<u64>,
    recorded: Impact,
    seen: HashSet<u64>,
    hasher: RandomState,
    known: HashMap<(Question, Option<String>), Met>,
}

impl<'p> ImpactCounter<'p> {
    /// Creates a counter of the flows that the changes between two policies affect. It has seen no events yet.
    pub fn between(before: &'p Compiled, after: &'p Compiled, changes: &'p [Change]) -> Self {
        let mut by_pair: HashMap<_, Vec<usize>> = HashMap::new();
        let mut wide = Vec::new();
        let mut labels = Vec::new();
        for (n, change) in changes.iter().enumerate() {
            match (&change.what, change.what.ends()) {
                (ChangeKind::SocketLabel { .. }, _) => labels.push(n),
                (ChangeKind::Group { .. } | ChangeKind::Hosting { .. }, _) => wide.push(n),
                (_, Some(pair)) => by_pair.entry(pair).or_default().push(n),
                (_, None) => {}
            }
        }
        Self {
            before,
            after,
            protocols: [before, after].map(ProtocolAnalysis::new),
            changes,
            by_pair,
            wide,
            labels,
            now: When {
                phase: None,
                time: Some(now()),
                ..When::default()
            },
            hits: vec![0; changes.len()],
            recorded: Impact::default(),
            seen: HashSet::new(),
            hasher: RandomState::new(),
            known: HashMap::new(),
        }
    }

    /// Counts one event.
    pub fn take(&mut self, refusal: &Denial) {
        self.recorded.events.note(refusal);
        let asked = match is_for_the_rules(refusal) {
            true => asked(refusal, Some(self.before)),
            false => None,
        };
        let Some(asked) = asked else { return };
        if self.seen.len() >= MAX_FLOWS {
            self.recorded.more = true;
            return;
        }
        if !self.seen.insert(self.flow(refusal)) {
            return;
        }
        self.recorded.flows += 1;
        let met = match protocol::question(refusal, self.before) {
            Some(question) => Met::of(
                Vec::new(),
                (self.protocols.each_ref())
                    .map(|analysis| analysis.answer(&question, &self.now).verdict()),
            ),
            None if refusal.is_association() => Met::of(
                Vec::new(),
                [self.before, self.after]
                    .map(|policy| answer(policy, refusal, &asked.question, &self.now).verdict()),
            ),
            None => self.met(&asked.question, refusal),
        };
        self.recorded.now_allowed += u64::from(met.now_allowed);
        self.recorded.now_denied += u64::from(met.now_denied);
        for change in met.changes {
            self.hits[change] += 1;
        }
        for &n in &self.labels {
            self.hits[n] += u64::from(is_labelled(&self.changes[n], refusal));
        }
    }

    /// A hash that identifies an event's flow: the subject, permission, target, addresses and ports.
    fn flow(&self, refusal: &Denial) -> u64 {
        let comm = match refusal.source_address.as_str() {
            "" => refusal.comm.as_str(),
            _ => "",
        };
        self.hasher.hash_one((
            (&refusal.class, &refusal.permission, comm, &refusal.path),
            (refusal.sscid, refusal.ssnid, refusal.tscid, refusal.tsnid),
            (
                &refusal.protocol,
                &refusal.source_address,
                refusal.source_port,
            ),
            (&refusal.target_address, refusal.target_port),
        ))
    }

    fn met(&mut self, question: &Question, refusal: &Denial) -> Met {
        let key = (*question, refusal.host().map(str::to_owned));
        if let Some(met) = self.known.get(&key) {
            return met.clone();
        }
        let verdict = |policy: &Compiled| {
            let question = policy.in_its_terms(question);
            policy
                .answer_within(&question, &self.now, &refusal.within())
                .verdict()
        };
        let as_reply = [self.before, self.after].map(|policy| policy.in_its_terms(question));
        let is_reply = |question: &&Question| {
            matches!(
                question,
                Question::Permission {
                    deed: Operation::Reply,
                    ..
                }
            )
        };
        let asked = *as_reply.iter().find(is_reply).unwrap_or(question);
        let asked = self.after.about_classes(asked);
        let pair = match asked {
            Question::Execute { parent, binary, .. } => Some((parent, binary)),
            _ => asked
                .scope()
                .map(|(access, _)| (access.source, access.target)),
        };
        let of_pair = pair.and_then(|pair| self.by_pair.get(&pair));
        let changes = of_pair.into_iter().flatten().chain(&self.wide).copied();
        let changes = changes.filter(|n| self.changes[*n].concerns(&asked));
        let met = Met::of(changes.collect(), [self.before, self.after].map(verdict));
        if self.known.len() >= MAX_KNOWN {
            self.known.clear();
        }
        self.known.insert(key, met.clone());
        met
    }

    /// The number of flows that each change affects, and the totals.
    pub fn counted(self) -> (Vec<u64>, Impact) {
        (self.hits, self.recorded)
    }
}

/// Whether a change affects the label of a socket that sent or received the denied packet.
fn is_labelled(change: &Change, refusal: &Denial) -> bool {
    let ChangeKind::SocketLabel {
        protocol, ports, ..
    } = &change.what
    else {
        return false;
    };
    let name = if *protocol == 6 { "tcp" } else { "udp" };
    let outside = |scid: u32| scid == ScId::OUTSIDE.0;
    let is_of = |scid: u32, port: u32| !outside(scid) && ports.contains(port.into());
    refusal.protocol == name
        && (is_of(refusal.sscid, refusal.source_port) || is_of(refusal.tscid, refusal.target_port))
}

#[cfg(test)]
mod tests {
    use super::*;
    use dsp_schema::analysis::PolicyDifference;

    fn policy(rules: &str) -> Compiled {
        let text = format!(
            r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing"><contexts><context ScID="10" name="shop"/></contexts>
            <rules>{rules}</rules></DSP>"#
        );
        Compiled::of(dsp_schema::Policy::parse("policy", text.as_bytes()).unwrap()).unwrap()
    }

    fn customer(address: &str, from: u32, to: u32) -> Denial {
        Denial {
            time_unix_ns: 1_700_000_000_000_000_000,
            reason: "no-label".into(),
            class: "network".into(),
            permission: "connect".into(),
            sscid: u32::MAX,
            tscid: 10,
            tsnid: 1,
            protocol: "tcp".into(),
            source_address: address.into(),
            source_port: from,
            target_address: "10.0.0.1".into(),
            target_port: to,
            hook: "socket_sock_rcv_skb".into(),
            ..Denial::default()
        }
    }

    #[test]
    fn grant_with_an_expiry_or_a_phase_does_not_count_as_a_denial() {
        let door = |condition: &str| {
            policy(&format!(
                "<network_permission{condition}><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID>\
                 <port>80</port><grant>connect</grant></network_permission>"
            ))
        };
        let denied = |after: &Compiled| {
            let before = door("");
            let mut traffic = ImpactCounter::between(&before, after, &[]);
            traffic.take(&customer("192.0.2.7", 40000, 80));
            traffic.counted().1.now_denied
        };
        assert_eq!(denied(&door(" until=\"2200-01-01T00:00:00Z\"")), 0);
        assert_eq!(denied(&door(" phase=\"installation\"")), 0);
        assert_eq!(denied(&door(" until=\"2001-01-01T00:00:00Z\"")), 1);
        assert_eq!(denied(&policy("")), 1);
    }

    #[test]
    fn changes_for_pairs_groups_and_labels_count_only_their_own_flows() {
        let compiled = |rules: &str| {
            let text = format!(
                r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
                <contexts><context ScID="100-199" name="all"/></contexts>{rules}</DSP>"#
            );
            Compiled::of(dsp_schema::Policy::parse("policy", text.as_bytes()).unwrap()).unwrap()
        };
        let own =
            (100..150).map(|zone| format!(r#"<allow from="outside" to="{zone}" tcp="{zone}"/>"#));
        let own = String::from_iter(own);
        let before = compiled("");
        let after = compiled(&format!(
            r#"{own}<allow from="outside" to="all" tcp="80"/><rules><socket_label><protocol>tcp</protocol>
            <port>90</port><new_ScID>100</new_ScID></socket_label></rules>"#
        ));
        let found = PolicyDifference::between(&before, &after).decisions();
        let mut traffic = ImpactCounter::between(&before, &after, &found);
        let mut expected = vec![0; found.len()];
        for (zone, port) in (100..200).flat_map(|zone| [80, 90, zone].map(|port| (zone, port))) {
            let event = Denial {
                tscid: zone,
                ..customer("192.0.2.7", 40000, port)
            };
            traffic.take(&event);
            let question = asked(&event, None).unwrap().question;
            for (change, hits) in found.iter().zip(&mut expected) {
                *hits += u64::from(change.concerns(&question) || is_labelled(change, &event));
            }
        }
        assert_eq!(expected.iter().sum::<u64>(), 100 + 100 + 50);
        assert_eq!(traffic.counted().0, expected);
    }

    #[test]
    fn each_change_counts_the_flows_that_it_affects_once() {
        let door = |port: u16| {
            format!(
                "<network_permission><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID>\
                 <port>{port}</port><grant>connect</grant></network_permission>"
            )
        };
        let (before, after) = (policy(&door(80)), policy(&door(443)));
        let found = PolicyDifference::between(&before, &after).decisions();
        let mut traffic = ImpactCounter::between(&before, &after, &found);
        let bad_code = Denial {
            reason: "bad-mac".into(),
            ..customer("192.0.2.9", 40000, 443)
        };
        let recorded = [
            customer("192.0.2.7", 40000, 443),
            // A retransmission belongs to the same flow.
            customer("192.0.2.7", 40000, 443),
            customer("192.0.2.7", 40001, 443),
            customer("192.0.2.8", 40000, 22),
            // An even older policy denied this flow, and the policy before the change allows it.
            customer("192.0.2.8", 40000, 80),
            bad_code,
        ];
        recorded.iter().for_each(|refusal| traffic.take(refusal));
        let (hits, all) = traffic.counted();
        let of = |allowed: bool| {
            let changes = found.iter().zip(&hits);
            let these = changes.filter(|(change, _)| {
                matches!(change.what, ChangeKind::Permission { after, .. } if after.is_allowed() == allowed)
            });
            these.map(|(_, hits)| hits).sum::<u64>()
        };
        assert_eq!((of(true), of(false)), (2, 1));
        assert_eq!((all.flows, all.now_allowed, all.now_denied), (4, 2, 1));
        let mut text = Vec::new();
        all.text(&mut text).unwrap();
        let text = String::from_utf8(text).unwrap();
        assert!(
            text.contains("4 flows from 2023-11-14T22:13:20.000Z"),
            "{text}"
        );
        assert!(
            text.contains("1 unchanged") && text.contains("is not recorded"),
            "{text}"
        );
    }
}
