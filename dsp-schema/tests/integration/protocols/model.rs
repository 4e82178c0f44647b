// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine and the comparison of policies with a naive reading of generated rules.

mod associations;

use super::{document, read};
use dsi_engine::outside::Address;
use dsi_engine::protocols::{Far, Opener, SCTP, VRRP};
use dsi_engine::{Moment, Phase, Reason, ScId, SnId};
use dsp_schema::analysis::{
    Compiled, Outcome, Point, PolicyChange, PolicyDifference, ProtocolPeer,
};
use fastrand::Rng;
use std::collections::BTreeSet;

const ZONES: [(&str, u32); 4] = [("a", 10), ("b", 20), ("c", 30), ("default", 2)];
/// Each spelling of an end outside, with the addresses of [`ADDRESSES`] that it covers.
const NETWORKS: [(&str, &[usize]); 5] = [
    ("outside", &[0, 1, 2, 3, 4]),
    ("192.0.2.9", &[0]),
    ("192.0.2.0/24", &[0, 1]),
    ("2001:db8::/32", &[3]),
    ("::/0", &[3, 4]),
];
const ADDRESSES: [&str; 5] = [
    "192.0.2.9",
    "192.0.2.1",
    "198.51.100.1",
    "2001:db8::9",
    "::",
];
const PROTOCOLS: [u8; 4] = [50, 51, VRRP, SCTP];
/// The `until` of [`CONDITIONS`].
const EXPIRY: u64 = 1_893_456_000;
const MOMENTS: [(Phase, u64); 2] = [
    (Phase::Execution, EXPIRY - 1),
    (Phase::Installation, EXPIRY),
];
const CONDITIONS: [&str; 3] = [
    "stage='audit'",
    "phase='installation'",
    "until='2030-01-01T00:00:00Z'",
];

#[derive(Clone)]
struct Rule {
    allow: bool,
    ends: [Vec<&'static str>; 2],
    protocols: Vec<u8>,
    has_ports: bool,
    /// The first and last port of the attribute `sctp`.
    sctp: Option<(u16, u16)>,
    condition: &'static str,
}

impl Rule {
    fn random(rng: &mut Rng) -> Self {
        let mut ends = [Vec::new(), Vec::new()];
        ends[rng.usize(..2)].push(ZONES[rng.usize(..4)].0);
        for end in &mut ends {
            while end.is_empty() || rng.u8(..3) == 0 {
                end.push(match rng.bool() {
                    true => ZONES[rng.usize(..4)].0,
                    false => NETWORKS[rng.usize(..5)].0,
                });
            }
        }
        Self {
            allow: rng.u8(..3) != 0,
            ends,
            protocols: PROTOCOLS.into_iter().filter(|_| rng.u8(..3) == 0).collect(),
            has_ports: rng.u8(..4) == 0,
            sctp: None,
            condition: CONDITIONS.get(rng.usize(..8)).unwrap_or(&""),
        }
    }

    fn xml(&self) -> String {
        let element = if self.allow { "allow" } else { "deny" };
        let [from, to] = self.ends.each_ref().map(|end| end.join(" "));
        let mut xml = format!("<{element} from='{from}' to='{to}' {}", self.condition);
        if self.has_ports {
            xml += " tcp='50-132' udp='112'";
        }
        if let Some((first, last)) = self.sctp {
            xml += &format!(" sctp='{first}-{last}'");
        }
        if !self.protocols.is_empty() {
            let numbers = Vec::from_iter(self.protocols.iter().map(u8::to_string));
            xml += &format!(" protocols='{}'", numbers.join(" "));
        }
        xml + "/>\n"
    }

    fn is_bare_deny(&self) -> bool {
        !self.allow && !self.has_ports && self.protocols.is_empty() && self.sctp.is_none()
    }

    fn holds(&self, moment: Moment) -> bool {
        match self.condition.split('=').next() {
            Some("phase") => moment.phase == Phase::Installation,
            Some("until") => moment.time < EXPIRY,
            _ => true,
        }
    }

    /// Whether a deny with two ends takes a protocol from a zone, because its other end may exchange it with nodes too.
    fn cuts_off(&self, case: &Case, rules: &[Self]) -> bool {
        let is_zone = |end: &&str| ZONES.iter().any(|zone| zone.0 == *end);
        let is_granted = |zone: &str| {
            let grants = rules
                .iter()
                .filter(|rule| rule.allow && rule.protocols.contains(&case.protocol));
            let mut ends = grants.flat_map(|rule| {
                [
                    (&rule.ends[0], &rule.ends[1]),
                    (&rule.ends[1], &rule.ends[0]),
                ]
            });
            zone != "default"
                && is_zone(&zone)
                && ends.any(|(near, far)| near.contains(&zone) && far.iter().any(is_zone))
        };
        let [from, to] = &self.ends;
        let zone = case.zone.0;
        let is_client =
            from.contains(&zone) && to.iter().any(|end| *end == "default" || is_granted(end));
        let is_server = to.contains(&zone) && from.contains(&"default");
        let applies = self.is_bare_deny()
            && self.holds(case.moment)
            && case.far == Far::Node
            && case.address.is_none();
        applies && is_granted(zone) && (is_client || is_server)
    }

    fn matches(&self, case: &Case) -> bool {
        let is_named = self.protocols.contains(&case.protocol)
            || (self.is_bare_deny() && case.address.is_some());
        let is_far = |end: &&str| match (case.far, case.address) {
            (Far::Group, _) => self.allow,
            (_, Some(address)) => NETWORKS
                .iter()
                .any(|it| it.0 == *end && it.1.contains(&address)),
            _ => ZONES.iter().any(|it| it.0 == *end),
        };
        let has_role = |(near, excluded): (usize, Opener)| {
            let is_directed = self.allow && case.far != Far::Group;
            self.ends[near].contains(&case.zone.0)
                && self.ends[1 - near].iter().any(is_far)
                && !(is_directed && case.opener == excluded)
        };
        let holds = self.holds(case.moment);
        let roles = [(0, Opener::Far), (1, Opener::Zone)];
        case.zone.0 != "default" && is_named && holds && roles.into_iter().any(has_role)
    }
}

#[derive(Debug)]
struct Case {
    zone: (&'static str, u32),
    protocol: u8,
    far: Far,
    address: Option<usize>,
    opener: Opener,
    moment: Moment,
}

fn cases() -> Vec<Case> {
    let outside = ADDRESSES.iter().enumerate();
    let outside = outside.map(|(n, it)| (Far::Outside(Address::of(it.parse().unwrap())), Some(n)));
    let mut all = Vec::new();
    for (far, address) in outside.chain([(Far::Node, None), (Far::Group, None)]) {
        for (zone, protocol) in ZONES
            .into_iter()
            .flat_map(|it| PROTOCOLS.map(|protocol| (it, protocol)))
        {
            for opener in [Opener::Zone, Opener::Far, Opener::Unknown] {
                all.extend(MOMENTS.map(|(phase, time)| Case {
                    zone,
                    protocol,
                    far,
                    address,
                    opener,
                    moment: Moment { phase, time },
                }));
            }
        }
    }
    all
}

fn expected(rules: &[Rule], case: &Case) -> (Reason, Outcome) {
    let any = |allow, staged| {
        let mut rules = rules
            .iter()
            .filter(|it| it.matches(case) || it.cuts_off(case, rules));
        rules.any(|it| it.allow == allow && it.condition.starts_with("stage") == staged)
    };
    let is_granted = any(true, false) || any(true, true);
    match () {
        () if any(false, false) => (Reason::DeniedByRule, Outcome::Denied),
        () if !is_granted => (Reason::NoPermission, Outcome::Denied),
        () if any(false, true) => (Reason::StagedDeny, Outcome::Told),
        () if !any(true, false) => (Reason::StagedGrant, Outcome::Told),
        () => (Reason::None, Outcome::Allowed),
    }
}

fn compiled(rules: &[Rule], attributes: &str) -> Compiled {
    let text = document(attributes, &String::from_iter(rules.iter().map(Rule::xml)));
    Compiled::of(read(text)).unwrap()
}

/// Rules of which no `<allow>` and `<deny>` have the same lists, which would be an error.
fn random_rules(rng: &mut Rng) -> Vec<Rule> {
    loop {
        let rules = Vec::from_iter((0..rng.usize(1..8)).map(|_| Rule::random(rng)));
        let text = document("", &String::from_iter(rules.iter().map(Rule::xml)));
        match super::errors(&text) {
            errors if errors.is_empty() => return rules,
            errors => assert!(
                errors.split(' ').all(|it| it.starts_with("grant-and-deny")),
                "{errors}\n{text}"
            ),
        }
    }
}

#[test]
fn the_engine_agrees_with_a_naive_model() {
    let (cases, mut reasons) = (cases(), BTreeSet::new());
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let rules = random_rules(&mut rng);
        let policy = compiled(&rules, if rng.bool() { " default='allow'" } else { "" });
        for case in &cases {
            let (engine, zone, node) = (
                policy.policy().at(case.moment),
                ScId(case.zone.1),
                SnId::from_u16(1),
            );
            let decision = engine.protocol_packet(zone, node, case.protocol, case.far, case.opener);
            let (reason, outcome) = expected(&rules, case);
            assert_eq!(
                decision.permit,
                outcome.is_allowed(),
                "seed {seed}: {case:?}"
            );
            // A zone that no rule grants any protocol has no entries for a bare deny.
            let is_either = (reason, decision.reason)
                == (Reason::DeniedByRule, Reason::NoPermission)
                && !engine.protocol_socket(zone, node, case.protocol).permit;
            assert!(
                decision.reason == reason || is_either,
                "seed {seed}: {case:?}: {decision:?}"
            );
            if let Some(index) = decision.rule.checked_sub(4) {
                let rule = &rules[index as usize];
                assert!(
                    rule.matches(case) || rule.cuts_off(case, &rules),
                    "seed {seed}: {case:?}: {decision:?}"
                );
            }
            if case.far == Far::Group {
                assert_eq!(engine.protocol_socket(zone, node, case.protocol), decision);
            }
            reasons.insert(decision.reason);
        }
    }
    assert_eq!(reasons.len(), 5, "{reasons:?}");
}

#[test]
fn a_comparison_lists_exactly_the_changed_outcomes() {
    let is_compared =
        |it: &Case| (it.opener == Opener::Unknown) == (it.protocol != SCTP || it.far == Far::Group);
    let cases = Vec::from_iter(cases().into_iter().filter(is_compared));
    for seed in 0..100 {
        let mut rng = Rng::with_seed(seed);
        let new = random_rules(&mut rng);
        let old = match rng.bool() {
            true => new[1..].to_vec(),
            false => random_rules(&mut rng),
        };
        let found = PolicyDifference::between(&compiled(&old, ""), &compiled(&new, ""));
        assert!(!found.incomplete);
        for case in &cases {
            let (peer, address) = match case.far {
                Far::Outside(address) => (ProtocolPeer::Outside, address),
                Far::Node => (ProtocolPeer::Nodes, Address(0, 0)),
                _ => (ProtocolPeer::Groups, Address(0, 0)),
            };
            let at = Point {
                source_node: SnId::from_u16(1),
                target_node: SnId::NONE,
                address,
                remote_port: 0,
                own_port: 0,
                moment: case.moment,
            };
            let listed = found.changes.iter().filter_map(|change| match change {
                PolicyChange::Protocol(change) => Some(change),
                _ => None,
            });
            let listed = listed.filter(|it| {
                (it.protocol, it.peer, it.opener) == (case.protocol, peer, case.opener)
                    && it.zones.contains(case.zone.1.into())
                    && it.space.contains(&at)
            });
            let outcomes = [&old, &new].map(|rules| expected(rules, case).1);
            let changed = Vec::from_iter((outcomes[0] != outcomes[1]).then_some(outcomes));
            assert_eq!(
                Vec::from_iter(listed.map(|it| it.outcomes)),
                changed,
                "seed {seed}: {case:?}"
            );
        }
    }
}
