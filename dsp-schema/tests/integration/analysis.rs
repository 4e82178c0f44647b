// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Shows that policy analysis is exact. Two policies differ exactly as `difference` lists, checked against every
//! combination in a small world. An answer equals the engine's in every case that it distinguishes. The image decides
//! as a naive reading of the rules does.

use crate::support::documents::{access, answer, decide_alike};
use crate::support::generate::{document, rule};
use crate::support::{generate, naive};
use dsi_engine::image::{Image, SystemEntry};
use dsi_engine::outside::Address;
use dsi_engine::{Moment, Phase, ScId, SnId, SystemPermission};
use dsp_schema::analysis::{
    AccessRequest, Addition, Change, ChangeKind, Compiled, End, Obstacle, Operation, Outcome,
    Point, PolicyChange, PolicyDifference, ProposalError, Question, Verdict, with_rules,
};
use dsp_schema::{CompileInput, NAMESPACE, Policy, policy::Body};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::IpAddr;

/// The zones that the policy generator names, both zones of its ScID range, a zone that no rule names, and `outside`.
const ZONES: [ScId; 7] = [
    ScId(2),
    ScId(10),
    ScId(20),
    ScId(30),
    ScId(31),
    ScId(50),
    ScId::OUTSIDE,
];
/// The generator's nodes, and one that no rule names.
const NODES: [u32; 5] = [1, 2, 9, 11, 77];
/// One address from each class that the generator's rules distinguish.
const ADDRESSES: [&str; 5] = [
    "192.0.2.7",
    "192.0.2.8",
    "10.0.0.1",
    "2001:db8::1",
    "2002::1",
];
/// One port from each of the generator's ranges, and port 0 for packets without one.
const PORTS: [u16; 7] = [0, 1, 53, 60, 100, 443, 444];

fn compiled(text: &str) -> Compiled {
    Compiled::of(
        Policy::parse("policy.xml", text.as_bytes())
            .unwrap_or_else(|faults| panic!("{faults}\n{text}")),
    )
    .unwrap()
}

/// A document's rules and attributes.
type Written = (Vec<String>, bool, bool);

fn written((rules, allow, permissive): &Written) -> Compiled {
    let mut text = document(rules);
    if *allow {
        text = text.replacen("mode=", "default=\"allow\" mode=", 1);
    }
    if *permissive {
        text = text.replacen("\"enforcing\"", "\"permissive\"", 1);
    }
    compiled(&text)
}

/// Processes in cgroups of up to three levels, as deep as conditions go, of users with and without a rule.
fn every_job() -> Vec<naive::Job> {
    let mut paths: Vec<Vec<String>> = vec![Vec::new()];
    let mut deepest = 0;
    for _ in 0..3 {
        let from = std::mem::replace(&mut deepest, paths.len());
        let last = paths[from..].to_vec();
        for path in &last {
            let longer = |level: &&str| [path.as_slice(), &[(*level).to_owned()]].concat();
            paths.extend(generate::LEVELS.iter().map(longer));
        }
    }
    let users = |levels: &Vec<String>| {
        let levels = levels.clone();
        [7, 8, 9].map(move |user| naive::Job {
            levels: levels.clone(),
            user,
        })
    };
    paths.iter().flat_map(users).collect()
}

/// Two documents: unrelated ones, or one that is the other with a few rules removed and added.
fn pair() -> impl Strategy<Value = (Written, Written)> {
    let attributes = || (prop::bool::weighted(0.3), prop::bool::weighted(0.2));
    let rules = |odd: bool| proptest::collection::vec(rule(odd), 0..14);
    let strangers = (any::<bool>(), any::<bool>(), attributes(), attributes()).prop_flat_map(
        move |(a, b, of_a, of_b)| {
            (rules(a), rules(b)).prop_map(move |(a, b)| ((a, of_a.0, of_a.1), (b, of_b.0, of_b.1)))
        },
    );
    let kin = (any::<bool>(), attributes()).prop_flat_map(|(odd, of)| {
        (
            proptest::collection::vec((rule(odd), prop::bool::weighted(0.9)), 0..24),
            proptest::collection::vec(rule(odd), 0..3),
        )
            .prop_map(move |(rules, more)| {
                let before = rules.iter().map(|(rule, _)| rule.clone()).collect();
                let kept = rules
                    .iter()
                    .filter(|(_, kept)| *kept)
                    .map(|(rule, _)| rule.clone());
                (
                    (before, of.0, of.1),
                    (kept.chain(more).collect(), of.0, of.1),
                )
            })
    });
    prop_oneof![strangers, kin]
}

/// Every operation between any two zones.
fn accesses() -> Vec<AccessRequest> {
    let mut operations = vec![
        Operation::Datagram,
        Operation::Connection,
        Operation::Multicast,
    ];
    operations.extend(
        dsi_engine::SocketPermission::ALL
            .iter()
            .map(|p| Operation::Socket(*p)),
    );
    operations.extend(
        dsi_engine::ProcessPermission::ALL
            .iter()
            .map(|p| Operation::Process(*p)),
    );
    let systems = dsi_engine::SystemPermission::ALL
        .iter()
        .map(|p| Operation::System(*p));
    let mut accesses = Vec::new();
    for source in ZONES {
        for deed in &operations {
            accesses.extend(ZONES.iter().map(|target| AccessRequest {
                deed: *deed,
                source,
                target: *target,
            }));
        }
        accesses.extend(systems.clone().map(|deed| AccessRequest {
            deed,
            source,
            target: ScId::KERNEL,
        }));
    }
    accesses.retain(|access| {
        let network = matches!(
            access.deed,
            Operation::Datagram | Operation::Connection | Operation::Multicast
        );
        access.is_asked()
            && (network || (access.source != ScId::OUTSIDE && access.target != ScId::OUTSIDE))
    });
    accesses
}

/// One moment for each period and phase that the generator's rules distinguish.
fn moments() -> impl Iterator<Item = Moment> {
    let phases = [Phase::Installation, Phase::Activation, Phase::Configuration].into_iter();
    phases.flat_map(|phase| {
        let [before, between, _, after] = generate::TIMES;
        [before, between, after]
            .into_iter()
            .map(move |time| Moment {
                phase,
                time: time as u64,
            })
    })
}

/// Every combination of the test's nodes, addresses, ports and moments on which the decision about a request could
/// depend.
fn points(access: &AccessRequest) -> Vec<Point> {
    let whole = access.domain();
    let nodes = || {
        NODES
            .iter()
            .map(|n| SnId::node(*n).unwrap())
            .chain([SnId::NONE])
    };
    let addresses = || {
        let somewhere = ADDRESSES
            .iter()
            .map(|a| Address::of(a.parse::<IpAddr>().unwrap()));
        somewhere.chain([Address(0, 0)]).filter(|address| {
            let number = u128::from(address.0) << 64 | u128::from(address.1);
            whole.addresses().contains(number)
                && (whole.addresses().only().is_some() || number != 0)
        })
    };
    let of = |set: &dsp_schema::analysis::Set| -> Vec<u16> {
        // The generator names no ports between zones.
        let is_inside = access.source != ScId::OUTSIDE && access.target != ScId::OUTSIDE;
        if is_inside {
            return vec![u16::from(set.only().is_none())];
        }
        PORTS
            .iter()
            .copied()
            .filter(|port| set.contains(u128::from(*port)))
            .collect()
    };
    let mut points = Vec::new();
    for source_node in nodes().filter(|n| whole.source_nodes().contains(u128::from(n.get()))) {
        for target_node in nodes().filter(|n| whole.target_nodes().contains(u128::from(n.get()))) {
            for address in addresses() {
                for remote_port in of(whole.remote_ports()) {
                    for own_port in of(whole.own_ports()) {
                        points.extend(moments().map(|moment| Point {
                            source_node,
                            target_node,
                            address,
                            remote_port,
                            own_port,
                            moment,
                        }));
                    }
                }
            }
        }
    }
    assert!(points.iter().all(|point| whole.contains(point)));
    points
}

/// The changed decisions between two policies, with each grouped change split into one change for each pair of zones.
fn one_by_one(list: &PolicyDifference) -> Vec<Change> {
    let each = |change: &Change| match change.what.pairs() {
        None => vec![change.clone()],
        Some(pairs) => Vec::from_iter(pairs.iter().map(|(source, target)| Change {
            what: change.what.between(source, target),
            ..change.clone()
        })),
    };
    list.decisions().iter().flat_map(each).collect()
}

/// Checks every decision of the small world against the list of changes. Each change must match at least one decision.
fn check_exhaustively(
    a: &Compiled,
    b: &Compiled,
    list: &PolicyDifference,
) -> Result<(), TestCaseError> {
    let has_setting = |name| {
        list.changes
            .iter()
            .any(|change| matches!(change, PolicyChange::Setting(setting) if setting.name == name))
    };
    let default = a.model().default_allow != b.model().default_allow;
    prop_assert_eq!(has_setting("default"), default);
    let mode = a.model().mode != b.model().mode;
    prop_assert_eq!(has_setting("mode"), mode);
    let list = &one_by_one(list);
    let mut met = vec![false; list.len()];
    let mut differs = mode || default;
    for asked in accesses() {
        let listed: Vec<(usize, &Change)> = list
            .iter()
            .enumerate()
            .filter(|(_, change)| matches!(&change.what, ChangeKind::Permission { access, .. } if *access == asked))
            .collect();
        for at in points(&asked) {
            let (was, is) = (asked.ask(&a.policy(), &at), asked.ask(&b.policy(), &at));
            let outcomes = (Outcome::of(&was), Outcome::of(&is));
            prop_assert_eq!(
                outcomes.0,
                naive::outcome(a.model(), &asked, &at),
                "{:?} {:?}",
                asked,
                at
            );
            let mut matching = 0;
            for (n, change) in &listed {
                if let ChangeKind::Permission {
                    space,
                    before,
                    after,
                    ..
                } = &change.what
                    && space.contains(&at)
                {
                    matching += 1;
                    met[*n] = true;
                    prop_assert_eq!((*before, *after), outcomes);
                    prop_assert!(was.rule == 0 || change.before.contains(&was.rule));
                    prop_assert!(is.rule == 0 || change.after.contains(&is.rule));
                }
            }
            let differ = outcomes.0 != outcomes.1;
            differs |= differ;
            let by_rule = was.rule != 0 || is.rule != 0;
            prop_assert_eq!(
                matching,
                usize::from(differ && by_rule),
                "{:?} {:?}",
                asked,
                at
            );
            prop_assert!(!differ || by_rule || default);
        }
    }
    for parent in ZONES {
        for binary in ZONES {
            let (was, is) = (
                a.policy().transition(parent, binary),
                b.policy().transition(parent, binary),
            );
            let became = |t: dsi_engine::Transition| (!t.decision.is_refusal()).then_some(t.scid);
            prop_assert_eq!(became(was), naive::becomes(a.model(), parent, binary));
            let differ = became(was) != became(is);
            differs |= differ;
            let by_rule = was.decision.rule != 0 || is.decision.rule != 0;
            let matching: Vec<usize> = (0..list.len())
                .filter(|n| matches!(&list[*n].what, ChangeKind::Transition { parent: p, binary: q, before, after, .. }
                    if (*p, *q, *before, *after) == (parent, binary, became(was), became(is))))
                .collect();
            prop_assert_eq!(matching.len(), usize::from(differ && by_rule));
            prop_assert!(!differ || by_rule || default);
            matching.into_iter().for_each(|n| met[n] = true);
        }
    }
    for zone in ZONES {
        for node in NODES {
            let id = SnId::node(node).unwrap();
            let (was, is) = (a.policy().hosting(id, zone), b.policy().hosting(id, zone));
            prop_assert_eq!(!was.is_refusal(), naive::hosts(a.model(), id, zone));
            let differ = was.is_refusal() != is.is_refusal();
            differs |= differ;
            let matching: Vec<usize> = (0..list.len())
                .filter(|n| matches!(&list[*n].what, ChangeKind::Hosting { scid, nodes, allowed }
                    if *scid == zone && nodes.contains(u128::from(node)) && *allowed != is.is_refusal()))
                .collect();
            prop_assert_eq!(matching.len(), usize::from(differ));
            matching.into_iter().for_each(|n| met[n] = true);
        }
    }
    // Socket labels change only at the bounds of the rules' port ranges, so testing both sides of each bound covers all
    // ports.
    let bounds: BTreeSet<u16> = a
        .model()
        .rules
        .iter()
        .chain(&b.model().rules)
        .filter_map(|rule| match &rule.body {
            Body::SocketLabel { ports, .. } => Some(&**ports),
            _ => None,
        })
        .flatten()
        .flat_map(|&(first, last)| [first, last])
        .flat_map(|port| [port.saturating_sub(1).max(1), port, port.saturating_add(1)])
        .chain([1, u16::MAX])
        .collect();
    for protocol in [6, 17] {
        for port in bounds.iter().copied() {
            let scid = |policy: &Compiled| {
                policy
                    .policy()
                    .socket_label(protocol, port)
                    .map(|(scid, _)| scid)
            };
            let (was, is) = (scid(a), scid(b));
            prop_assert_eq!(was, naive::socket(a.model(), protocol, port));
            let mut matching = 0;
            for (n, change) in list.iter().enumerate() {
                if let ChangeKind::SocketLabel {
                    protocol: p,
                    ports,
                    before,
                    after,
                } = &change.what
                    && *p == protocol
                    && ports.contains(u128::from(port))
                {
                    matching += 1;
                    met[n] = true;
                    prop_assert_eq!((*before, *after), (was, is));
                }
            }
            differs |= was != is;
            prop_assert_eq!(matching, usize::from(was != is));
        }
    }
    prop_assert!(
        met.into_iter().all(|met| met),
        "what is listed differs: {:?}",
        list
    );
    // The module may be unloaded while the policy is permissive: a setting that follows from the mode.
    prop_assert_eq!(list.is_empty(), !differs);
    Ok(())
}

proptest! {
    #![proptest_config(generate::cases(24))]

    #[test]
    fn a_difference_lists_exactly_what_differs((a, b) in pair()) {
        let (a, b) = (written(&a), written(&b));
        check_exhaustively(&a, &b, &PolicyDifference::between(&a, &b))?;
        prop_assert!(decide_alike(&a, &a));
    }

    #[test]
    fn answers_and_differences_distinguish_processes_as_the_rules_do(
        a in proptest::collection::vec(generate::jobs(), 0..12),
        b in proptest::collection::vec(generate::jobs(), 0..12),
        related: bool,
    ) {
        let b = if related { [a.as_slice(), &b[..b.len().min(1)]].concat() } else { b };
        let (a, b) = (compiled(&document(&a)), compiled(&document(&b)));
        let list = PolicyDifference::between(&a, &b).decisions();
        for parent in [2, 10, 20].map(ScId) {
            for binary in [10, 20].map(ScId) {
                let (mut outcomes, mut differ) = (BTreeSet::new(), BTreeSet::new());
                for job in every_job() {
                    let became = |policy: &Compiled| naive::becomes_of(policy.model(), &job, parent, binary);
                    let (was, is) = (became(&a), became(&b));
                    outcomes.insert(was);
                    if was != is {
                        differ.insert((was, is));
                    }
                }
                let matching: BTreeSet<_> = list.iter().filter_map(|change| match &change.what {
                    ChangeKind::Transition { parent: p, binary: q, before, after, .. } if (*p, *q) == (parent, binary) =>
                        Some((*before, *after)),
                    _ => None,
                }).collect();
                prop_assert_eq!(matching, differ, "{:?} executes {:?}", parent, binary);
                let answer = a.answer(&Question::Execute { parent, binary, becomes: None });
                let answered: BTreeSet<_> = answer.cases.iter().map(|case| case.findings[0].becomes).collect();
                prop_assert_eq!(answered, outcomes, "{:?} executes {:?}", parent, binary);
            }
        }
    }

    #[test]
    fn the_reverse_difference_mirrors_the_forward_one((a, b) in pair()) {
        let (a, b) = (written(&a), written(&b));
        let (forth, back) = (one_by_one(&PolicyDifference::between(&a, &b)), one_by_one(&PolicyDifference::between(&b, &a)));
        prop_assert_eq!(forth.len(), back.len());
        for change in forth {
            let what = match change.what {
                ChangeKind::Permission { access, space, before, after } =>
                    ChangeKind::Permission { access, space, before: after, after: before },
                ChangeKind::Hosting { scid, nodes, allowed } => ChangeKind::Hosting { scid, nodes, allowed: !allowed },
                ChangeKind::Transition { parent, binary, before, after, jobs } =>
                    ChangeKind::Transition { parent, binary, before: after, after: before, jobs },
                ChangeKind::SocketLabel { protocol, ports, before, after } =>
                    ChangeKind::SocketLabel { protocol, ports, before: after, after: before },
                other => return Err(TestCaseError::fail(format!("{other:?}"))),
            };
            let turned = Change { what, before: change.after, after: change.before };
            prop_assert!(back.contains(&turned), "{:?}\n{:?}", turned, back);
        }
    }

    #[test]
    fn adding_a_grant_never_removes_a_permission(
        (rules, more) in any::<bool>().prop_flat_map(|odd| (
            proptest::collection::vec(rule(odd), 0..20),
            rule(odd).prop_filter("a grant", |rule| rule.contains("<grant>") && !rule.contains("<deny>")),
        )),
        allow: bool,
    ) {
        let before = written(&(rules.clone(), allow, false));
        let after = written(&([rules, vec![more]].concat(), allow, false));
        for change in one_by_one(&PolicyDifference::between(&before, &after)) {
            prop_assert!(matches!(change.what, ChangeKind::Permission { before, after, .. } if before < after), "{:?}", change);
        }
    }

    #[test]
    fn the_order_of_rules_makes_no_difference(rules in proptest::collection::vec(rule(false), 0..20)) {
        let mut turned = rules.clone();
        turned.reverse();
        let (a, b) = (written(&(rules, false, false)), written(&(turned, false, false)));
        prop_assert!(decide_alike(&a, &b));
    }

    #[test]
    fn any_expectations_give_errors_or_answers(
        lines in proptest::collection::vec(
            proptest::collection::vec(
                prop_oneof![
                    8 => prop::sample::select(vec![
                        "allow", "deny", "10", "twenty", "10@munster", "20@9", "outside", "outside:192.0.2.0/24", "munster",
                        "outside:", "@", ":", "network:", "network:send", "send", "receive", "connect", "host", "execute",
                        "becomes", "port", "from", "443", "1-99", "net_admin", "socket:bind", "multicast", "#", "0", "hots",
                        "phase", "configuration", "at", "2027-01-01T00:00:00Z",
                    ]).prop_map(str::to_owned),
                    1 => "[@:a-z0-9#/\u{e9}\u{20ac}.-]{0,9}",
                ],
                0..9,
            ),
            1..6,
        ),
    ) {
        let policy = compiled(&document(&[]));
        let text = lines.iter().map(|words| words.join(" ")).collect::<Vec<_>>().join("\n");
        match policy.expected_answers("some.expect", text.as_bytes()) {
            Ok(expectations) => {
                prop_assert!(!expectations.is_empty());
                for expectation in expectations {
                    prop_assert!(!answer(&policy, &expectation.query).cases.is_empty());
                }
            }
            Err(faults) => {
                prop_assert!(faults.reports().count() > 0);
                prop_assert!(dsp_schema::diagnostics::render(&faults, false).contains("some.expect"));
            }
        }
        if let Ok(questions) = policy.queries("question", &text) {
            prop_assert!(!questions.is_empty());
        }
    }

    #[test]
    fn an_answer_is_the_engines_in_each_of_its_cases(
        policy in any::<bool>().prop_flat_map(|odd| proptest::collection::vec(rule(odd), 0..20)),
        allow: bool,
        nth: prop::sample::Index,
    ) {
        let policy = written(&(policy, allow, false));
        let accesses = accesses();
        let access = accesses[nth.index(accesses.len())];
        let end = |scid| End::of(scid, SnId::NONE);
        let question = Question::Permission {
            deed: access.deed,
            receive: false,
            source: end(access.source),
            target: end(access.target),
        };
        let answer = policy.answer(&question);
        let mut seen = (false, false);
        for at in points(&access) {
            let cases: Vec<_> = answer.cases.iter().filter(|case| case.space.contains(&at)).collect();
            prop_assert_eq!(cases.len(), 1, "the cases are all there is, and apart");
            let decision = access.ask(&policy.policy(), &at);
            let last = cases[0].findings.last().unwrap();
            prop_assert_eq!((last.reason, last.rule), (decision.reason, decision.rule));
            let inside = access.source != ScId::OUTSIDE && access.target != ScId::OUTSIDE;
            let hosts = |node, scid| !policy.policy().hosting(node, scid).is_refusal();
            let hosted = match access.deed {
                Operation::Datagram if inside => hosts(at.source_node, access.source),
                Operation::Connection if inside => {
                    hosts(at.source_node, access.source) && hosts(at.target_node, access.target)
                }
                _ => true,
            };
            let allowed = hosted && !decision.is_refusal();
            prop_assert_eq!(cases[0].is_allowed(), allowed);
            seen = (seen.0 || allowed, seen.1 || !allowed);
        }
        let expected = match seen {
            (true, true) => Verdict::Depends,
            (true, false) => Verdict::Allowed,
            _ => Verdict::Denied,
        };
        prop_assert_eq!(answer.verdict(), expected);
    }
}

#[test]
fn each_part_of_a_rule_makes_a_difference() {
    let network = |ends: &str, place: &str, said: &str| {
        format!("<network_permission>{ends}{place}{said}</network_permission>")
    };
    let (leaving, arriving, inside) = (
        "<source_ScID>10</source_ScID><target_ScID>outside</target_ScID>",
        "<source_ScID>outside</source_ScID><target_ScID>10</target_ScID>",
        "<source_ScID>10</source_ScID><target_ScID>20</target_ScID>",
    );
    let (grant, deny) = (
        "<grant>send receive connect multicast</grant>",
        "<deny>send receive connect multicast</deny>",
    );
    let mut kinds: Vec<Vec<String>> = Vec::new();
    for ends in [leaving, arriving] {
        let node = if ends == leaving {
            "source_SnID"
        } else {
            "target_SnID"
        };
        kinds.push(vec![
            network(ends, "", grant),
            network(ends, "<port>53</port>", grant),
            network(ends, "<port>1-99</port>", grant),
            network(ends, "<address>192.0.2.7</address>", grant),
            network(ends, "<address>192.0.2.7</address><port>53</port>", grant),
            network(ends, "<address>192.0.2.0/24</address>", grant),
            network(ends, "<address>2001:db8::/32</address>", grant),
            network(ends, "<address>::/0</address>", grant),
            network(ends, "<address>0.0.0.0/0</address>", grant),
            network(ends, &format!("<{node}>1</{node}>"), grant),
            network(ends, &format!("<{node}>2</{node}>"), grant),
            network(ends, &format!("<{node}>2</{node}><port>53</port>"), grant),
            network(ends, "", "<grant>send</grant>"),
            network(ends, "", "<grant>receive</grant>"),
            network(ends, "", "<grant>connect</grant>"),
        ]);
    }
    kinds.push(vec![
        network(inside, "", "<grant>send connect</grant>"),
        network(inside, "", "<grant>receive</grant>"),
        network(
            inside,
            "<target_SnID>1</target_SnID>",
            "<grant>connect</grant>",
        ),
        network(
            inside,
            "<target_SnID>2</target_SnID>",
            "<grant>connect</grant>",
        ),
        network(inside, "<source_SnID>1</source_SnID>", grant),
        network(inside, "<target_SnID>1</target_SnID>", grant),
        network(
            inside,
            "<source_SnID>1</source_SnID><target_SnID>2</target_SnID>",
            grant,
        ),
        network(
            inside,
            "<source_SnID>1</source_SnID><target_SnID>9</target_SnID>",
            grant,
        ),
        network(
            inside,
            "<source_SnID>2</source_SnID><target_SnID>9</target_SnID>",
            grant,
        ),
    ]);
    for (element, ends, permission) in [
        ("socket_permission", inside, "bind"),
        ("process_permission", inside, "signal"),
        ("system_permission", "<source_ScID>10</source_ScID>", "bpf"),
    ] {
        let rule =
            |node: &str| format!("<{element}>{ends}{node}<grant>{permission}</grant></{element}>");
        kinds.push(vec![
            rule(""),
            rule("<source_SnID>1</source_SnID>"),
            rule("<source_SnID>2</source_SnID>"),
        ]);
    }
    for rules in kinds {
        for before in &rules {
            for after in &rules {
                let (a, b) = (
                    compiled(&document(std::slice::from_ref(before))),
                    compiled(&document(std::slice::from_ref(after))),
                );
                assert_eq!(decide_alike(&a, &b), before == after, "{before}\n{after}");
            }
        }
    }
    // An access is granted and then denied in the same place, or granted beside another rule that covers all of it.
    for (ends, all) in [
        (leaving, "<port>53</port>"),
        (arriving, "<address>192.0.2.0/24</address>"),
        (inside, ""),
    ] {
        let granted = [network(ends, all, grant)];
        let denied = [network(ends, all, deny)];
        let (a, b) = (compiled(&document(&granted)), compiled(&document(&denied)));
        assert!(!decide_alike(&a, &b), "{ends}");
        check_exhaustively(&a, &b, &PolicyDifference::between(&a, &b)).unwrap();
    }
}

#[test]
fn the_remedy_is_a_rule_that_allows_what_was_denied() {
    let empty = compiled(&document(&[]));
    for text in [
        "10@munster network:send 20@2",
        "10 network:receive 20@2",
        "10 connect outside:192.0.2.0/24 port 443",
        "outside:2001:db8::7 connect 10 port 8800-8899",
        "outside:192.0.2.7 network:send 10 from port 53",
        "10 network:receive outside:192.0.2.7 port 53",
        "10 network:send outside port 53",
        "10 network:multicast outside:224.0.0.1 port 5353",
        "outside network:multicast 10 port 5353",
        "10@1 socket:create 20",
        "10 signal twenty",
        "10@2 net_admin",
        "2 execute 10",
        "2 execute 10 becomes 20",
    ] {
        let question = |policy: &Compiled| access(policy, text);
        assert_eq!(
            empty.answer(&question(&empty)).verdict(),
            Verdict::Denied,
            "{text}"
        );
        let remedy = empty.remedy(&question(&empty)).unwrap();
        let fixed = compiled(&document(std::slice::from_ref(&remedy)));
        let verdict = fixed.answer(&question(&fixed)).verdict();
        assert_eq!(verdict, Verdict::Allowed, "{text}: {remedy}");
        // The remedy changes nothing but the decision that the question is about.
        assert!(
            PolicyDifference::between(&empty, &fixed).decisions().len() <= 1,
            "{text}: {remedy}"
        );
    }
}

#[test]
fn ten_thousand_rules_are_compared_one_by_one() {
    let text = |ports: &str, last: &str| {
        let mut text = format!("<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"><contexts>");
        for zone in 10..210 {
            write!(text, "<context ScID=\"{zone}\" name=\"zone{zone}\"/>").unwrap();
        }
        text += "</contexts><rules>";
        for n in 0..7_000 {
            let (source, target, node) = (10 + n % 200, 10 + n / 200, 1 + n % 7);
            write!(
                text,
                "<network_permission><source_ScID>{source}</source_ScID><source_SnID>{node}</source_SnID>\
                 <target_ScID>{target}</target_ScID><grant>send connect</grant></network_permission>"
            )
            .unwrap();
        }
        for n in 0..3_000 {
            let (b, c) = (n / 250, n % 250);
            let ban = if n == 2_999 { last } else { "connect" };
            write!(
                text,
                "<network_permission><source_ScID>outside</source_ScID><target_ScID>10</target_ScID>\
                 <address>198.{b}.{c}.0/24</address><deny>{ban}</deny></network_permission>"
            )
            .unwrap();
        }
        write!(
            text,
            "<network_permission><source_ScID>outside</source_ScID><target_ScID>10</target_ScID><port>{ports}</port>\
             <grant>connect</grant></network_permission></rules></DSP>"
        )
        .unwrap();
        compiled(&text)
    };
    let before = text("443", "connect");
    assert!(decide_alike(&before, &text("443", "connect")));
    // Allowing one more port gives one change, which covers all addresses except the denied ones.
    let found = PolicyDifference::between(&before, &text("443-444", "connect")).decisions();
    let [
        Change {
            what:
                ChangeKind::Permission {
                    space,
                    after: Outcome::Allowed,
                    ..
                },
            ..
        },
    ] = found.as_slice()
    else {
        panic!("{:?}", found.len());
    };
    assert_eq!(space.own_ports().only(), Some(444));
    let address = |text: &str| {
        let Address(high, low) = Address::of(text.parse().unwrap());
        u128::from(high) << 64 | u128::from(low)
    };
    assert!(space.addresses().contains(address("192.0.2.7")));
    assert!(!space.addresses().contains(address("198.3.4.7")));
    // Lifting the deny of a network gives exactly one change.
    let found = PolicyDifference::between(&before, &text("443", "send")).decisions();
    assert_eq!(found.len(), 1, "{:?}", found);
}

/// The question that a denial of a request at a point would raise. For a datagram it leaves nothing open.
fn question_at(access: &AccessRequest, at: &Point, receive: bool) -> Question {
    let whole = access.domain();
    let address = match at.address {
        Address(0, low) if at.address.is_ipv4() => IpAddr::V4((low as u32).into()),
        Address(high, low) => IpAddr::V6((u128::from(high) << 64 | u128::from(low)).into()),
    };
    let end = |scid: ScId, node| match scid {
        ScId::OUTSIDE => End {
            network: Some((address, if address.is_ipv4() { 32 } else { 128 })),
            ports: (whole.remote_ports().only().is_none())
                .then_some((at.remote_port, at.remote_port)),
            ..End::of(scid, SnId::NONE)
        },
        scid => End {
            ports: (whole.own_ports().only().is_none()).then_some((at.own_port, at.own_port)),
            ..End::of(scid, node)
        },
    };
    Question::Permission {
        deed: access.deed,
        receive,
        source: end(access.source, at.source_node),
        target: end(access.target, at.target_node),
    }
}

/// Whether the rule for a question, which names its nodes, its address and its target's port, covers a point.
fn is_about(question: &Question, asked: &AccessRequest, at: &Point) -> bool {
    let Question::Permission {
        deed,
        receive,
        source,
        target,
    } = question
    else {
        return false;
    };
    let fits = |end: &End, node: SnId| end.node.is_none() || end.node == node;
    let placed = |end: &End| {
        end.network
            .is_none_or(|(address, _)| Address::of(address) == at.address)
    };
    let to = if *receive && *deed == Operation::Datagram {
        source
    } else {
        target
    };
    let port = match to.scid {
        ScId::OUTSIDE => at.remote_port,
        _ => at.own_port,
    };
    // If no rule names `set_time`, `sys_admin` also allows setting the clock.
    let brings = *deed == Operation::System(SystemPermission::SysAdmin)
        && asked.deed == Operation::System(SystemPermission::SetTime);
    (*deed == asked.deed || brings)
        && (source.scid, target.scid) == (asked.source, asked.target)
        && fits(source, at.source_node)
        && fits(target, at.target_node)
        && placed(source)
        && placed(target)
        // A rule cannot name port 0, which stands for a packet without ports, so the rule for such a packet covers all
        // ports.
        && to.ports.is_none_or(|(named, _)| named == 0 || named == port)
}

/// Some decisions of the small world that a policy denies.
fn refusals(
    policy: &Compiled,
    picks: &[(u16, u32, bool)],
) -> Vec<(Question, AccessRequest, Point)> {
    let accesses = accesses();
    picks
        .iter()
        .filter_map(|(access, point, receive)| {
            let access = accesses[usize::from(*access) % accesses.len()];
            // A zone's packet always has a node, so points without one cause no denial.
            let points: Vec<Point> = points(&access)
                .into_iter()
                .filter(|at| {
                    (access.source == ScId::OUTSIDE || !at.source_node.is_none())
                        && access
                            .domain()
                            .target_nodes()
                            .contains(u128::from(at.target_node.get()))
                })
                .collect();
            let at = points[*point as usize % points.len()];
            let question = policy.in_its_terms(&question_at(&access, &at, *receive));
            (policy.answer(&question).verdict() == Verdict::Denied)
                .then_some((question, access, at))
        })
        .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn a_proposal_allows_the_denied_access_and_nothing_beyond_its_rules(
        (of, _) in pair(),
        picks in proptest::collection::vec((any::<u16>(), any::<u32>(), any::<bool>()), 1..8),
    ) {
        let mut text = document(&of.0);
        if of.1 {
            text = text.replacen("mode=", "default=\"allow\" mode=", 1);
        }
        let before = compiled(&text);
        let mut wanted = Vec::new();
        for (question, access, at) in refusals(&before, &picks) {
            match before.missing(&question) {
                Ok(rules) => {
                    prop_assert!(!rules.is_empty(), "{:?}", question);
                    wanted.push((question, access, at));
                }
                // Blaming a deny rule is correct only if the naive evaluator denies the access at some time even with
                // everything else granted.
                Err(Obstacle::Denied { rule }) => {
                    let mut granted = before.model().clone();
                    granted.default_allow = true;
                    let denied = |moment| !naive::outcome(&granted, &access, &Point { moment, ..at }).is_allowed();
                    prop_assert!(moments().any(denied), "{:?}", question);
                    prop_assert!(before.model().rule(rule).is_some());
                }
                Err(Obstacle::Undeclared { scid }) => prop_assert_eq!(scid, ScId(50)),
                Err(other) => prop_assert!(false, "{:?}: {}", question, other),
            }
        }
        let questions: Vec<Question> = wanted.iter().map(|(question, ..)| *question).collect();
        let proposal = match before.propose(text.as_bytes(), &questions) {
            Ok(proposal) => proposal,
            Err(error) => return Err(TestCaseError::fail(format!("{error}\n{questions:?}\n{text}"))),
        };
        prop_assert_eq!(proposal.rules.is_empty(), questions.is_empty());
        let after = &proposal.policy;
        for (question, access, at) in &wanted {
            prop_assert_eq!(after.answer(question).verdict(), Verdict::Allowed);
            prop_assert!(naive::outcome(after.model(), access, at).is_allowed());
        }
        for asked in accesses() {
            for at in points(&asked) {
                let (was, is) = (asked.ask(&before.policy(), &at), asked.ask(&after.policy(), &at));
                if Outcome::of(&was) != Outcome::of(&is) {
                    prop_assert!(Outcome::of(&was) < Outcome::of(&is));
                    prop_assert!(questions.iter().any(|q| is_about(q, &asked, &at)), "{:?} {:?}", asked, at);
                }
            }
        }
        for zone in ZONES {
            for node in NODES {
                let id = SnId::node(node).unwrap();
                if before.policy().hosting(id, zone).is_refusal() != after.policy().hosting(id, zone).is_refusal() {
                    let hosts = |end: &End| (end.scid, end.node) == (zone, id);
                    let named = questions.iter().any(|question| matches!(question,
                        Question::Permission { source, target, .. } if hosts(source) || hosts(target)));
                    prop_assert!(named, "{:?} on {}", zone, node);
                }
            }
        }
        // The document is unchanged except for the new rules.
        let with = String::from_utf8(proposal.source.clone()).unwrap();
        let mut rest = with.clone();
        for rule in &proposal.rules {
            rest = rest.replacen(&format!("{rule}\n"), "", 1);
        }
        let bare = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        prop_assert_eq!(bare(&rest), bare(&text));
    }
}

#[test]
fn a_proposed_transition_never_contradicts_an_existing_one() {
    let text = document(&[
        "<transition><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>20</new_ScID></transition>"
            .to_owned(),
    ]);
    let policy = compiled(&text);
    let execute = |becomes| Question::Execute {
        parent: ScId(2),
        binary: ScId(20),
        becomes,
    };
    let proposal = policy.propose(text.as_bytes(), &[execute(None)]).unwrap();
    assert_eq!(
        proposal.rules,
        [
            "<transition><parent_ScID>default</parent_ScID><binary_ScID>twenty</binary_ScID><new_ScID>twenty</new_ScID>\
          </transition>"
        ]
    );
    let other = Question::Execute {
        parent: ScId(2),
        binary: ScId(10),
        becomes: Some(ScId(10)),
    };
    assert_eq!(policy.missing(&other), Err(Obstacle::Denied { rule: 1 }));
}

#[test]
fn rules_that_would_change_more_than_they_are_about_are_not_proposed() {
    let text = document(&[]);
    let policy = compiled(&text);
    let signal = |node| Question::Permission {
        deed: Operation::Process(dsi_engine::ProcessPermission::Signal),
        receive: false,
        source: End::of(ScId(10), node),
        target: End::of(ScId(20), SnId::NONE),
    };
    let (everywhere, on_one) = (signal(SnId::NONE), signal(SnId::node(1).unwrap()));
    let addition = |about| Addition {
        grant: policy.grant(&everywhere).unwrap(),
        comment: None,
        about: vec![about],
    };
    let tried = policy.try_out(text.as_bytes(), &[addition(on_one)], &[on_one]);
    assert!(matches!(tried, Err(ProposalError::Beyond(1))), "{tried:?}");
    // For contrast, the proposed rule is accepted if it declares all decisions that it changes.
    let tried = policy.try_out(text.as_bytes(), &[addition(everywhere)], &[on_one]);
    assert!(tried.is_ok(), "{tried:?}");
    // A rule that is too narrow is refused too.
    let narrow = Addition {
        grant: policy.grant(&on_one).unwrap(),
        comment: None,
        about: vec![on_one],
    };
    let tried = policy.try_out(text.as_bytes(), &[narrow], &[everywhere]);
    assert!(matches!(tried, Err(ProposalError::Refused)), "{tried:?}");
}

#[test]
fn rules_are_inserted_and_all_other_bytes_stay() {
    let policy = compiled(&document(&[]));
    let bpf = Question::Permission {
        deed: Operation::System(dsi_engine::SystemPermission::Bpf),
        receive: false,
        source: End::of(ScId(10), SnId::NONE),
        target: End::of(ScId::KERNEL, SnId::NONE),
    };
    let grant = policy.grant(&bpf).unwrap();
    let addition = Addition {
        comment: Some("3 times, by <a \"b\"> & \u{1b}c".to_owned()),
        grant,
        about: vec![bpf],
    };
    let rule = |prefix: &str| {
        format!(
            "<{prefix}system_permission comment=\"3 times, by &lt;a &quot;b&quot;&gt; &amp; ?c\">\
             <{prefix}source_ScID>ten</{prefix}source_ScID><{prefix}grant>bpf</{prefix}grant></{prefix}system_permission>"
        )
    };
    let head = format!(
        "<?xml version=\"1.0\"?>\n<!-- </rules> --><DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"><contexts><context \
         ScID=\"10\" name=\"ten\"/></contexts>"
    );
    let old =
        "<system_permission><source_ScID>10</source_ScID><grant>boot</grant></system_permission>";
    let r = rule("");
    for (before, after) in [
        (
            "<rules/>".to_owned(),
            format!("<rules>\n    {r}\n  </rules>"),
        ),
        (
            "<rules></rules>".to_owned(),
            format!("<rules>\n    {r}\n  </rules>"),
        ),
        (
            format!("\n\t<rules>\n\t\t{old}\n\t\t<!-- </rules> -->\n\t</rules>\n"),
            format!("\n\t<rules>\n\t\t{old}\n\t\t<!-- </rules> -->\n\t\t{r}\n\t</rules>\n"),
        ),
        (
            format!("\r\n  <rules>\r\n    {old}\r\n  </rules >\r\n"),
            format!("\r\n  <rules>\r\n    {old}\r\n    {r}\r\n  </rules >\r\n"),
        ),
        (
            format!("<rules>{old}</rules>"),
            format!("<rules>{old}\n    {r}\n  </rules>"),
        ),
    ] {
        let text = format!("{head}{before}</DSP>\n<!-- end -->\n");
        let (made, rules) = with_rules(&text, std::slice::from_ref(&addition)).unwrap();
        assert_eq!(made, format!("{head}{after}</DSP>\n<!-- end -->\n"));
        assert_eq!(rules, [r.as_str()]);
        let read = Policy::parse("policy.xml", made.as_bytes()).unwrap();
        assert_eq!(
            read.rules.last().unwrap().comment.as_deref(),
            Some("3 times, by <a \"b\"> & ?c")
        );
        assert_eq!(with_rules(&text, &[]).unwrap().0, text);
    }
    let prefixed = format!("<d:DSP xmlns:d=\"{NAMESPACE}\" mode=\"enforcing\"><d:rules/></d:DSP>");
    let (made, _) = with_rules(&prefixed, &[addition]).unwrap();
    assert!(made.contains(&rule("d:")), "{made}");
    assert!(with_rules("<DSP", &[]).is_none());
}

/// A transition from the default zone by a binary of zone 10.
fn transition(whose: &str, new: u32) -> String {
    format!(
        "<transition {whose}><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>{new}</new_ScID></transition>"
    )
}

const INPUT: CompileInput = CompileInput {
    cluster_uuid: [0; 16],
    version: 1,
};

const EXECUTE: Question = Question::Execute {
    parent: ScId(2),
    binary: ScId(10),
    becomes: None,
};

#[test]
fn a_transition_is_proposed_only_for_the_requested_processes() {
    let rule = transition("unit=\"a.service\"", 10);
    let text = document(std::slice::from_ref(&rule));
    let policy = compiled(&text);
    assert_eq!(policy.missing(&EXECUTE), Err(Obstacle::OfSome));
    let refused = policy.propose(text.as_bytes(), &[EXECUTE]);
    assert!(matches!(
        refused,
        Err(ProposalError::Obstacle(Obstacle::OfSome))
    ));
    // The proposal is a valid rule and is sufficient. For the init process there is no proposal.
    for (whose, named) in [
        ("unit b.service", true),
        ("unit a@*.service user 7", true),
        ("cgroup /a.slice", true),
        ("unit init.scope", false),
        ("cgroup /init.scope/a user 0", false),
    ] {
        let asked = format!("2 execute 10 {whose}");
        let when = policy.queries("question", &asked).unwrap().remove(0).when;
        let Some(remedy) = policy.remedy_of(&EXECUTE, &when.whose) else {
            assert!(!named, "{whose}");
            continue;
        };
        assert!(named, "{whose}: {remedy}");
        let fixed = compiled(&document(&[rule.clone(), remedy]));
        assert!(fixed.answer_at(&EXECUTE, &when).goes_ahead(), "{whose}");
    }
}

/// A policy in which each of 1,000 services has a unit, a slice and a user. Combined, they give a billion classes of
/// processes.
#[test]
fn conditions_that_multiply_are_analysed_within_bounds() {
    const MANY: u32 = 1000;
    let mut rules = Vec::new();
    for n in 0..MANY {
        rules.push(transition(
            &format!("unit=\"u{n}.service\" user=\"{n}\""),
            10,
        ));
        rules.push(transition(&format!("cgroup=\"/s{n}.slice\""), 20));
        rules.push(transition(&format!("user=\"{}\"", MANY + n), 30));
    }
    let before = compiled(&document(&rules));
    let outcomes: BTreeSet<_> = before
        .answer(&EXECUTE)
        .cases
        .iter()
        .map(|case| case.findings[0].becomes)
        .collect();
    assert_eq!(
        outcomes,
        [None, Some(ScId(10)), Some(ScId(20)), Some(ScId(30))].into()
    );
    assert!(decide_alike(&before, &before));
    rules[0] = transition("unit=\"u0.service\" user=\"0\"", 31);
    let changes = PolicyDifference::between(&before, &compiled(&document(&rules))).decisions();
    let [
        Change {
            what:
                ChangeKind::Transition {
                    before,
                    after,
                    jobs,
                    ..
                },
            ..
        },
    ] = changes.as_slice()
    else {
        panic!("{changes:?}");
    };
    assert_eq!((*before, *after), (Some(ScId(10)), Some(ScId(31))));
    assert_eq!(jobs.as_slice(), ["unit u0.service, user 0"]);
}

#[test]
fn denying_everything_denies_the_clock_and_sets_its_bit_only_if_a_rule_grants_it() {
    let deny = "<system_permission><source_ScID>10</source_ScID></system_permission>".to_owned();
    let grant = |zone: u32| {
        format!(
            "<system_permission><source_ScID>{zone}</source_ScID><grant>set_time sys_admin</grant></system_permission>"
        )
    };
    let clock = |zone| Question::Permission {
        deed: Operation::System(SystemPermission::SetTime),
        receive: false,
        source: End::of(ScId(zone), SnId::NONE),
        target: End::of(ScId::KERNEL, SnId::NONE),
    };
    for (rules, named) in [(vec![deny.clone()], false), (vec![deny, grant(20)], true)] {
        let policy = compiled(&document(&rules));
        assert_eq!(policy.answer(&clock(10)).verdict(), Verdict::Denied);
        let allowed = policy.answer(&clock(20)).verdict() == Verdict::Allowed;
        assert_eq!(allowed, named);
        let image = policy.model().compile(&INPUT).unwrap();
        let image = Image::validate(&image).unwrap();
        let names = |e: SystemEntry| (e.allow | e.deny) & SystemPermission::SetTime.bit() != 0;
        assert_eq!(image.entries().any(names), named);
    }
}
