// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The same for SCTP associations, under rules that mix `sctp`, `protocols` and `create_unmediated`.

use super::{ADDRESSES, Case, MOMENTS, NETWORKS, Rule, ZONES, document};
use crate::support::documents::{NAME, places};
use dsi_engine::outside::Address;
use dsi_engine::protocols::{Far, Opener, SCTP};
use dsi_engine::{Moment, Peer, Reason, Remote, ScId, SnId};
use dsp_schema::Policy;
use dsp_schema::analysis::{
    ChangeKind, Compiled, End, Operation, Outcome, Point, PolicyChange, PolicyDifference, Question,
    When, Within,
};
use fastrand::Rng;
use std::collections::BTreeSet;

/// The first is also among the TCP ports of a rule.
const PORTS: [u16; 3] = [132, 2905, 3868];

struct Model {
    rules: Vec<Rule>,
    default_allow: bool,
    /// The zone whose `create_unmediated` differs from the default.
    exception: &'static str,
    /// The node to which that rule is limited.
    node: Option<u16>,
}

/// A zone, or `outside` with an index into [`ADDRESSES`].
type Side = ((&'static str, u32), Option<usize>);

#[derive(Debug)]
struct Association {
    ends: [Side; 2],
    port: u16,
    moment: Moment,
}

/// The node of the client, and that of the server.
const NODES: [u16; 2] = [1, 2];

impl Association {
    fn all() -> Vec<Self> {
        let outside = (0..ADDRESSES.len()).map(|n| (("outside", u32::MAX), Some(n)));
        let sides = Vec::from_iter(ZONES.map(|it| (it, None)).into_iter().chain(outside));
        let mut all = Vec::new();
        for ends in sides
            .iter()
            .flat_map(|a| sides.iter().map(move |b| [*a, *b]))
        {
            for port in PORTS
                .into_iter()
                .filter(|_| ends.iter().any(|it| it.1.is_none()))
            {
                all.extend(MOMENTS.map(|(phase, time)| Self {
                    ends,
                    port,
                    moment: Moment { phase, time },
                }));
            }
        }
        all
    }

    fn address(&self) -> Option<usize> {
        self.ends[0].1.or(self.ends[1].1)
    }

    fn peers(&self) -> [Peer; 2] {
        [0, 1].map(|n| match self.ends[n] {
            (_, Some(_)) => Peer::OUTSIDE,
            ((_, scid), None) => Peer {
                scid: ScId(scid),
                snid: SnId::from_u16(NODES[n]),
            },
        })
    }

    fn point(&self) -> Point {
        let [client, server] = self.peers();
        let leaves = u16::from(server == Peer::OUTSIDE);
        let address = self
            .address()
            .map(|n| Address::of(ADDRESSES[n].parse().unwrap()));
        Point {
            source_node: client.snid,
            target_node: server.snid,
            address: address.unwrap_or(Address(0, 0)),
            remote_port: leaves * self.port,
            own_port: (1 - leaves) * self.port,
            moment: self.moment,
        }
    }

    fn is_between(&self, rule: &Rule) -> bool {
        let has = |listed: &[&str], ((zone, _), address): Side| match address {
            Some(n) => NETWORKS
                .iter()
                .any(|it| listed.contains(&it.0) && it.1.contains(&n)),
            None => listed.contains(&zone),
        };
        rule.holds(self.moment) && (0..2).all(|n| has(&rule.ends[n], self.ends[n]))
    }

    fn is_listed(&self, rule: &Rule) -> bool {
        let has_port = |(first, last)| (first..=last).contains(&self.port);
        self.is_between(rule) && rule.sctp.is_some_and(has_port)
    }
}

impl Model {
    fn random(rng: &mut Rng) -> (Self, Compiled) {
        loop {
            let rules = (0..rng.usize(1..9)).map(|_| {
                let ports = [(132, 2905), (2905, 2905), (3868, 3868), (1, 65535)];
                Rule {
                    sctp: ports.get(rng.usize(..7)).copied(),
                    ..Rule::random(rng)
                }
            });
            let model = Self {
                rules: rules.collect(),
                default_allow: rng.u8(..6) == 0,
                exception: ZONES[rng.usize(..3)].0,
                node: rng.choice([None, Some(1), Some(2), Some(3)]).unwrap(),
            };
            match Policy::parse(NAME, model.text().as_bytes()) {
                Ok(policy) => return (model, Compiled::of(policy).unwrap()),
                Err(errors) => assert!(places(Some(errors)).starts_with("grant-and-deny")),
            }
        }
    }

    fn text(&self) -> String {
        let (attributes, list) = match self.default_allow {
            true => (" default='allow'", "deny"),
            false => ("", "grant"),
        };
        let (zone, rules) = (
            self.exception,
            String::from_iter(self.rules.iter().map(Rule::xml)),
        );
        let node = String::from_iter(
            self.node
                .map(|it| format!("<source_SnID>{it}</source_SnID>")),
        );
        let exception = format!(
            "<rules><socket_permission><source_ScID>{zone}</source_ScID>{node}<target_ScID>{zone}</target_ScID>\
             <{list}>create_unmediated</{list}></socket_permission></rules>"
        );
        document(attributes, &(rules + &exception))
    }

    /// Whether it is allowed, under the staged denies if `is_strict`, and otherwise under the staged grants.
    fn allows(&self, it: &Association, is_strict: bool) -> bool {
        let any = |allow: bool, test: &dyn Fn(&Rule) -> bool| {
            let counts = |rule: &Rule| !rule.condition.starts_with("stage") || allow != is_strict;
            (self.rules.iter()).any(|rule| rule.allow == allow && counts(rule) && test(rule))
        };
        let (mut is_denied, mut by_protocols) = (any(false, &|rule| it.is_listed(rule)), true);
        for (n, opener) in [Opener::Zone, Opener::Far].into_iter().enumerate() {
            let zone = it.ends[n].0;
            let is_exception =
                zone.0 == self.exception && self.node.is_none_or(|node| node == NODES[n]);
            if ["default", "outside"].contains(&zone.0) || is_exception != self.default_allow {
                continue;
            }
            let case = Case {
                zone,
                protocol: SCTP,
                far: Far::Node,
                address: it.address(),
                opener,
                moment: it.moment,
            };
            // A deny without ports applies in both directions only to a zone that gets SCTP from `protocols`.
            let has_protocol = self.rules.iter().any(|rule| {
                let has_peer = |end: &Vec<&str>| end.contains(&zone.0);
                rule.allow && rule.protocols.contains(&SCTP) && rule.ends.iter().any(has_peer)
            });
            is_denied |= any(false, &|rule| {
                rule.matches(&case) && (has_protocol || !rule.is_bare_deny())
                    || rule.cuts_off(&case, &self.rules)
            });
            by_protocols &= any(true, &|rule| rule.matches(&case));
        }
        let by_port = any(true, &|rule| it.is_listed(rule))
            && !any(false, &|rule| rule.is_bare_deny() && it.is_between(rule));
        !is_denied && (by_port || by_protocols)
    }

    fn outcome(&self, it: &Association) -> Outcome {
        match [false, true].map(|is_strict| self.allows(it, is_strict)) {
            [false, _] => Outcome::Denied,
            [true, false] => Outcome::Told,
            [true, true] => Outcome::Allowed,
        }
    }
}

#[test]
fn the_engine_and_the_answers_agree_with_a_naive_model() {
    let (all, mut reasons) = (Association::all(), BTreeSet::new());
    for seed in 0..400 {
        let (model, policy) = Model::random(&mut Rng::with_seed(seed));
        for (name, scid) in ZONES {
            let mut grants = model
                .rules
                .iter()
                .filter(|it| it.allow && it.sctp.is_some());
            let is_named = grants.any(|it| it.ends.concat().contains(&name));
            assert_eq!(
                policy.policy().has_sctp_grant(ScId(scid)),
                is_named,
                "seed {seed}: {name}"
            );
        }
        for same in all.chunk_by(|a, b| a.ends == b.ends) {
            let [client, server] = same[0].peers();
            let question = Question::Permission {
                deed: Operation::Connection,
                receive: false,
                source: End::of(client.scid, SnId::NONE),
                target: End::of(server.scid, SnId::NONE),
            };
            let answer = policy.answer_association(&question, &When::default(), &Within::default());
            for it in same {
                let at = it.point();
                let remote = Remote {
                    address: at.address,
                    port: at.remote_port,
                    own_port: at.own_port,
                };
                let decision =
                    (policy.policy().at(it.moment)).sctp_association(client, server, &remote);
                let expected = model.outcome(it);
                assert_eq!(
                    (Outcome::of(&decision), decision.permit),
                    (expected, expected.is_allowed()),
                    "seed {seed}: {it:?}: {decision:?}\n{}",
                    model.text()
                );
                let cases = answer.cases.iter().filter(|case| case.space.contains(&at));
                let found = cases.map(|case| case.findings.last().map(|it| (it.reason, it.rule)));
                assert_eq!(
                    Vec::from_iter(found),
                    [Some((decision.reason, decision.rule))],
                    "seed {seed}: {it:?}"
                );
                reasons.insert(decision.reason);
            }
        }
    }
    assert!(
        reasons.len() == 5 && reasons.contains(&Reason::StagedDeny),
        "{reasons:?}"
    );
}

#[test]
fn a_comparison_lists_exactly_the_changed_outcomes_that_a_rule_with_sctp_covers() {
    let (all, mut changed) = (Association::all(), 0);
    for seed in 0..200 {
        let rng = &mut Rng::with_seed(seed);
        let ((new, after), (mut old, mut before)) = (Model::random(rng), Model::random(rng));
        if rng.bool() {
            old = Model {
                rules: new.rules[1..].to_vec(),
                ..new
            };
            before = Compiled::of(Policy::parse(NAME, old.text().as_bytes()).unwrap()).unwrap();
        }
        let found = PolicyDifference::between(&before, &after);
        assert!(!found.incomplete);
        for it in &all {
            let [client, server] = it.peers().map(|it| it.scid);
            let listed = found.changes.iter().filter_map(|change| {
                let PolicyChange::Association(change) = change else {
                    return None;
                };
                let ChangeKind::Permission {
                    space,
                    before,
                    after,
                    ..
                } = change.what.first()
                else {
                    panic!("{change:?}");
                };
                let is_about = match change.what.pairs() {
                    Some(pairs) => pairs.contains(client, server),
                    None => change.what.ends() == Some((client, server)),
                };
                (is_about && before != after && space.contains(&it.point()))
                    .then_some([*before, *after])
            });
            let outcomes = [old.outcome(it), new.outcome(it)];
            let is_covered = old
                .rules
                .iter()
                .chain(&new.rules)
                .any(|rule| it.is_listed(rule));
            let expected =
                Vec::from_iter((is_covered && outcomes[0] != outcomes[1]).then_some(outcomes));
            assert_eq!(Vec::from_iter(listed), expected, "seed {seed}: {it:?}");
            changed += expected.len();
        }
    }
    assert!(changed > 1000, "{changed}");
}
