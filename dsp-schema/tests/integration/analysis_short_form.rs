// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Policy analysis of the short form and of large groups: a difference is exact, and its size follows the rules.

use crate::support::documents::{access, decide_alike};
use dsi_engine::instance::Instance;
use dsi_engine::outside::Address;
use dsi_engine::workload::file_name;
use dsi_engine::{Moment, Phase, ProcessPermission, ScId, SnId, SystemPermission};
use dsp_schema::analysis::{
    AccessRequest, Change, ChangeKind, Compiled, Operation, Outcome, Pairing, Point,
    PolicyDifference, Verdict,
};
use dsp_schema::{NAMESPACE, Policy};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use std::collections::BTreeSet;

fn document(body: &str) -> String {
    format!("<DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\">\n{body}\n</DSP>\n")
}

fn compiled(body: &str) -> Compiled {
    let text = document(body);
    let dsp = Policy::parse("policy.xml", text.as_bytes());
    Compiled::of(dsp.unwrap_or_else(|faults| panic!("{faults}\n{text}"))).unwrap()
}

fn seeded(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        rng_seed: RngSeed::Fixed(23),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Two zones, and a range that is large enough to be reported as a group.
const DECLARED: &str = r#"<zone name="web" ScID="10"/><zone name="db" ScID="11"/>
    <contexts><context ScID="20-25" name="range"/><group name="all">web db range default</group></contexts>"#;

/// A rule in the short form, or one in the long form that bears on the same decisions.
fn rule() -> impl Strategy<Value = (bool, String)> {
    let zones = || select(vec!["web", "db", "default", "range", "all", "21"]);
    let when = || select(vec!["", "", "", " stage=\"audit\""]);
    let verb = || select(vec!["allow", "allow", "deny"]);
    let traffic = || {
        let all = ["", "tcp=\"53\"", "udp=\"53\"", "udp=\"53-54\" tcp=\"54\""];
        select(all.to_vec())
    };
    let unix =
        select(vec!["/run/a", "/run/*", "/run/b/* @c"]).prop_map(|p| format!("unix=\"{p}\""));
    let peers = prop_oneof![
        3 => (zones(), zones()),
        1 => (zones(), select(vec!["outside", "192.0.2.7 web"])),
        1 => (select(vec!["outside", "192.0.2.7"]), zones()),
    ];
    let short = prop_oneof![
        3 => (peers, traffic().prop_map(str::to_owned)),
        1 => ((zones(), zones()), unix),
    ];
    let short = (verb(), when(), short).prop_map(|(verb, when, ((from, to), traffic))| {
        (
            true,
            format!("<{verb}{when} from=\"{from}\" to=\"{to}\" {traffic}/>"),
        )
    });
    let said = select(vec![
        ("network", "<port>53</port>", "send"),
        ("network", "<port>54</port>", "receive"),
        ("network", "", "send"),
        ("process", "", "unix_connect"),
        ("process", "", "signal"),
        ("system", "", "sys_admin"),
    ]);
    let verb = select(vec!["grant", "grant", "deny"]);
    let long = (said, verb, zones(), zones()).prop_map(|((class, port, what), verb, from, to)| {
        let target = (class != "system").then(|| format!("<target_ScID>{to}</target_ScID>"));
        let rule = format!(
            "<{class}_permission><source_ScID>{from}</source_ScID>{}{port}<{verb}>{what}</{verb}></{class}_permission>",
            target.unwrap_or_default()
        );
        (false, rule)
    });
    prop_oneof![2 => short, 1 => long]
}

/// A policy of the given rules, leaving out each rule that contradicts an earlier rule.
fn policy(rules: &[(bool, String)]) -> Compiled {
    let body = |[long, short]: &[String; 2]| format!("{DECLARED}{short}<rules>{long}</rules>");
    let mut kept: [String; 2] = Default::default();
    for (is_short, rule) in rules {
        let mut more = kept.clone();
        more[usize::from(*is_short)] += rule;
        if Policy::parse("policy.xml", document(&body(&more)).as_bytes()).is_ok() {
            kept = more;
        }
    }
    compiled(&body(&kept))
}

/// Every decision that the rules of [`rule`] can distinguish, with the name of a socket where there is one.
fn decisions() -> Vec<(AccessRequest, Point, &'static str)> {
    let zones = [2, 10, 11, 20, 21, 25, u32::MAX].map(ScId);
    let unix = Operation::Process(ProcessPermission::UnixConnect);
    let operations = [
        Operation::Datagram,
        Operation::Reply,
        Operation::Connection,
        Operation::Multicast,
        unix,
        Operation::Process(ProcessPermission::Signal),
        Operation::System(SystemPermission::SysAdmin),
        Operation::Chroot,
    ];
    let addresses = ["::", "192.0.2.7"].map(|text| Address::of(text.parse().unwrap()));
    let mut all = Vec::new();
    for (source, target) in zones.iter().flat_map(|s| zones.map(|t| (*s, t))) {
        let is_outside = source == ScId::OUTSIDE || target == ScId::OUTSIDE;
        for deed in operations
            .into_iter()
            .filter(|d| d.is_network() || !is_outside)
        {
            let target = if deed.is_system() {
                ScId::KERNEL
            } else {
                target
            };
            let access = AccessRequest {
                deed,
                source,
                target,
            };
            let whole = access.domain();
            let node = |nodes: &dsp_schema::analysis::Set| SnId::from_u16(nodes.contains(1).into());
            let paths = match deed == unix {
                true => &["", "/run/a", "/run/x", "/run/b/x", "@c", "/dev/log"][..],
                false => &[""],
            };
            let ports = [0, 53, 54, 40000];
            for (remote_port, own_port) in ports.iter().flat_map(|a| ports.map(|b| (*a, b))) {
                let points = addresses.map(|address| Point {
                    source_node: node(whole.source_nodes()),
                    target_node: node(whole.target_nodes()),
                    address,
                    remote_port,
                    own_port,
                    moment: Moment {
                        phase: Phase::Execution,
                        time: 0,
                    },
                });
                for at in points
                    .iter()
                    .filter(|at| access.is_asked() && whole.contains(at))
                {
                    all.extend(paths.iter().map(|path| (access, *at, *path)));
                }
            }
        }
    }
    all
}

/// The old and new outcomes that the changes list for one decision, each with the socket paths that it is listed under.
fn listed<'c>(
    changes: &'c [Change],
    asked: &AccessRequest,
    at: &Point,
) -> Vec<([Outcome; 2], &'c [String])> {
    let ends = (asked.source, asked.target);
    let of = |change: &'c Change| {
        let (access, space, outcomes, paths) = match change.what.first() {
            ChangeKind::Permission {
                access,
                space,
                before,
                after,
                ..
            } => (access, space, [*before, *after], &[][..]),
            ChangeKind::Unix {
                access,
                space,
                before,
                after,
                paths,
                ..
            } => (access, space, [*before, *after], &paths[..]),
            _ => return None,
        };
        let is_pair = match change.what.pairs() {
            Some(pairs) => pairs.contains(ends.0, ends.1),
            None => change.what.ends() == Some(ends),
        };
        (access.deed == asked.deed && is_pair && space.contains(at)).then_some((outcomes, paths))
    };
    changes.iter().filter_map(of).collect()
}

/// Workload selectors. A test policy gives each selector at most one zone, so that there are no ties.
const SELECTORS: [&str; 8] = [
    "unit=\"a@x.service\"",
    "unit=\"a@*.service\"",
    "unit=\"a@*.service\" user=\"7\"",
    "cgroup=\"/s.slice\"",
    "user=\"7\"",
    "path=\"/bin/p\"",
    "path=\"/bin/p\" unit=\"a@*.service\"",
    "path=\"/opt/p\" user=\"7\"",
];

/// A policy that puts each selector in one of two zones, or in neither.
fn selecting(zones: &[u32]) -> Compiled {
    let zone = |n: u32| {
        let selectors = SELECTORS.iter().zip(zones).filter(|(_, zone)| **zone == n);
        let workloads: Vec<String> = selectors.map(|(s, _)| format!("<workload {s}/>")).collect();
        format!(
            "<zone name=\"z{n}\" ScID=\"1{n}\">{}</zone>",
            workloads.concat()
        )
    };
    compiled(&(zone(1) + &zone(2)))
}

proptest! {
    #![proptest_config(seeded(48))]

    #[test]
    fn a_difference_of_short_policies_lists_exactly_what_differs(
        shared in prop::collection::vec(rule(), 0..5),
        old in prop::collection::vec(rule(), 0..3),
        new in prop::collection::vec(rule(), 0..3),
    ) {
        let policies = [old, new].map(|own| policy(&[shared.clone(), own].concat()));
        let found = PolicyDifference::between(&policies[0], &policies[1]);
        let changes = found.decisions();
let mut differs = false;
        for (access, at, path) in decisions() {
            let outcomes = policies.each_ref().map(|p| Outcome::of(&access.ask_of_path(&p.policy(), &at, path)));
            let here = listed(&changes, &access, &at);
            let general = here.iter().filter(|(_, paths)| paths.is_empty()).map(|(o, _)| *o);
            if path.is_empty() {
                // Each listed change is correct, and is listed once.
                prop_assert!(general.clone().count() <= 1 && general.clone().all(|o| o == outcomes), "{:?} {:?}", access, at);
            }
            if outcomes[0] == outcomes[1] {
                prop_assert!(!here.iter().any(|(_, paths)| paths.iter().any(|name| name == path)));
                continue;
            }
            differs = true;
            let covers = |name: &String| name == path || name.strip_suffix('*').is_some_and(|dir| path.starts_with(dir));
            let by_path = here.iter().filter(|(_, paths)| paths.iter().any(covers)).map(|(o, _)| *o);
            let followed = match access.deed {
                Operation::Reply => listed(&changes, &AccessRequest { deed: Operation::Datagram, ..access }, &at),
                Operation::Chroot => listed(&changes, &AccessRequest { deed: Operation::System(SystemPermission::SysAdmin), ..access }, &at),
                _ => Vec::new(),
            };
            let mut all = general.chain(by_path).chain(followed.iter().map(|(o, _)| *o));
            prop_assert!(all.any(|o| o == outcomes), "{:?} {:?} {}: {:?}", access, at, path, found);
        }
        prop_assert_eq!(found == PolicyDifference::default(), !differs, "{:?}", found);
    }

    #[test]
    fn a_difference_lists_each_move_of_a_workload(
        old in prop::collection::vec(0..3_u32, 8),
        (at, zone) in (0..8_usize, 0..3_u32),
    ) {
        let mut new = old.clone();
        new[at] = zone;
        let policies = [selecting(&old), selecting(&new)];
        let mut moves = BTreeSet::new();
        for slice in ["/s.slice", "/t.slice"] {
            for unit in ["a@x.service", "a@y.service", "b.service"] {
                let cgroup = format!("{slice}/{unit}");
                for (user, path) in [7, 8].into_iter().flat_map(|u| ["/bin/p", "/opt/p", "/bin/q"].map(|p| (u, p.as_bytes()))) {
                    let who = Instance { cgroup: cgroup.as_bytes(), user };
                    let zone = |p: &Compiled| p.policy().workload(&who, &[file_name(path)], |named| named == path).map(|s| s.zone);
                    moves.insert((zone(&policies[0]), zone(&policies[1])));
                }
            }
        }
        moves.retain(|(before, after)| before != after);
        let changes = PolicyDifference::between(&policies[0], &policies[1]).decisions();
        let listed: BTreeSet<_> = changes.iter().filter_map(|change| match change.what {
            ChangeKind::Workload { before, after, .. } => Some((before, after)),
            _ => None,
        }).collect();
        prop_assert_eq!(listed, moves);
    }
}

const RANGE: &str = "<contexts><context ScID=\"1000-1199\" name=\"t\"/></contexts>\
                     <nodes><group name=\"rack\">1-200</group></nodes>";

/// For each change between two policies, how its source and target zones are paired, and the number of pairs.
fn groups(before: &str, after: &str) -> Vec<(Pairing, u128)> {
    let [before, after] = [before, after].map(|body| compiled(&format!("{RANGE}{body}")));
    let found = PolicyDifference::between(&before, &after);
    assert!(!found.incomplete);
    let group = |change: &Change| {
        let pairs = change.what.pairs().unwrap_or_else(|| panic!("{change:?}"));
        (pairs.pairing, pairs.count())
    };
    found.decisions().iter().map(group).collect()
}

#[test]
fn a_rule_about_a_range_is_one_change() {
    let process = |said: &str| {
        format!(
            "<rules><process_permission><source_ScID>t</source_ScID><target_ScID>t</target_ScID>{said}\
             </process_permission></rules>"
        )
    };
    let transition = "<rules><transition><parent_ScID>t</parent_ScID><binary_ScID>t</binary_ScID>\
                      <new_ScID>default</new_ScID></transition></rules>";
    let hosting = "<rules><hosting><SnID>rack</SnID><ScID>t</ScID></hosting></rules>";
    let addresses: Vec<String> = (0..100).map(|n| format!("192.0.2.{}", 2 * n)).collect();
    let lists = format!(
        "<allow from=\"t\" to=\"{}\" tcp=\"1 3 5\"/>",
        addresses.join(" ")
    );
    for (rules, expected) in [
        (
            "<allow from=\"t\" to=\"t\" tcp=\"80 443\"/>",
            (Pairing::All, 40_000),
        ),
        (&lists, (Pairing::All, 200)),
        // A zone may signal itself without a rule, and its own binaries keep a process in the zone.
        (&process("<grant>signal</grant>"), (Pairing::Others, 39_800)),
        (&process("<deny>signal</deny>"), (Pairing::Own, 200)),
        (transition, (Pairing::Others, 39_800)),
        (hosting, (Pairing::All, 200)),
    ] {
        assert_eq!(groups("", rules), [expected], "{rules}");
        assert_eq!(groups(rules, rules), []);
    }
}

#[test]
fn a_mesh_of_zones_that_could_talk_to_themselves_is_one_change() {
    let zones: Vec<String> = (10..30)
        .map(|n| format!("<zone name=\"z{n}\" ScID=\"{n}\"/>"))
        .collect();
    let all: Vec<String> = (10..30).map(|n| format!("z{n}")).collect();
    let (zones, all) = (zones.concat(), all.join(" "));
    let mesh = format!("{zones}<allow from=\"{all}\" to=\"{all}\" tcp=\"80\"/>");
    assert_eq!(groups(&zones, &mesh), [(Pairing::Others, 380)]);
}

#[test]
fn rules_that_cross_into_too_many_changes_are_reported_as_incomplete() {
    let crossing = |zones: u32| {
        let rule = |n: u32| {
            let (zone, row, column) = (1000 + n, 1 + 2 * n, 1001 + 2 * n);
            format!(
                "<allow from=\"{zone}\" to=\"t\" tcp=\"{row}\"/><allow from=\"t\" to=\"{zone}\" tcp=\"{column}\"/>"
            )
        };
        let rules: Vec<String> = (0..zones).map(rule).collect();
        PolicyDifference::between(
            &compiled(RANGE),
            &compiled(&format!("{RANGE}{}", rules.concat())),
        )
    };
    let found = crossing(200);
    assert!(found.incomplete && found.changes.len() < 40_000);
    assert!(!crossing(20).incomplete);
}

#[test]
fn rules_that_cross_by_node_stop_the_comparison_and_count_as_a_difference() {
    let crossing = |nodes: u32| {
        let rule = |source: &str, target: &str| {
            format!(
                "<network_permission><source_ScID>1000</source_ScID>{source}<target_ScID>1001</target_ScID>{target}\
                 <grant>send receive connect</grant></network_permission>"
            )
        };
        let rules = (1..=nodes).map(|n| {
            rule(&format!("<source_SnID>{n}</source_SnID>"), "")
                + &rule("", &format!("<target_SnID>{n}</target_SnID>"))
        });
        let rules: String = rules.collect();
        compiled(&format!("{RANGE}<rules>{rules}</rules>"))
    };
    let (none, many) = (compiled(RANGE), crossing(4000));
    let found = PolicyDifference::between(&none, &many);
    assert!(found.incomplete);
    assert!(decide_alike(&many, &many));
    assert!(!PolicyDifference::between(&none, &crossing(50)).incomplete);
}

#[test]
fn a_remedy_for_a_short_policy_is_an_allow_wherever_that_can_say_it() {
    let text = document(DECLARED);
    let before = compiled(DECLARED);
    for (asked, rule) in [
        (
            "web@1 network:connect db@2 port 5432",
            r#"<allow from="web" to="db" tcp="5432"/>"#,
        ),
        (
            "web network:connect db",
            r#"<allow from="web" to="db" tcp="1-65535"/>"#,
        ),
        (
            "web network:send db port 53 from port 40000",
            r#"<allow from="web" to="db" udp="53"/>"#,
        ),
        (
            "db reply web from port 53",
            r#"<allow from="web" to="db" udp="53"/>"#,
        ),
        (
            "web send outside:192.0.2.7",
            r#"<allow from="web" to="192.0.2.7" udp="1-65535" icmp="echo"/>"#,
        ),
        (
            "outside:2001:db8::/32 connect web port 80",
            r#"<allow from="2001:db8::/32" to="web" tcp="80"/>"#,
        ),
        (
            "web multicast outside:224.0.0.251 port 5353",
            r#"<allow from="web" to="224.0.0.251" udp="5353"/>"#,
        ),
        (
            "web@1 unix_send db path /var/run/a&b",
            r#"<allow from="web" to="db" unix="/run/a&amp;b"/>"#,
        ),
        ("web network:receive db port 53", "<network_permission>"),
        ("web signal db", "<process_permission>"),
        ("20 chroot", r#"<allow from="20" kernel="sys_admin"/>"#),
    ] {
        let question = access(&before, asked);
        assert_eq!(
            before.answer(&question).verdict(),
            Verdict::Denied,
            "{asked}"
        );
        let proposal = before
            .propose(text.as_bytes(), &[question])
            .unwrap_or_else(|error| panic!("{asked}: {error}"));
        assert!(proposal.rules[0].starts_with(rule), "{:?}", proposal.rules);
        assert_eq!(before.remedy(&question).as_ref(), proposal.rules.first());
        let verdict = proposal.policy.answer(&question).verdict();
        assert_eq!(verdict, Verdict::Allowed, "{asked}");
    }
}

#[test]
fn a_zone_with_a_rule_for_each_address_gets_the_answers_of_wider_rules_too() {
    let each = (0..100).map(|n| format!(r#"<allow from="web" to="23.0.0.{}" tcp="443"/>"#, 2 * n));
    let policy = compiled(&format!(
        r#"{DECLARED}{}<allow from="web" to="outside" tcp="80"/><deny from="web" to="23.0.0.64/28"/>
        <allow from="all" to="23.0.0.128/26" tcp="8080"/>"#,
        String::from_iter(each)
    ));
    let verdict = |peer: &str, port: u16| {
        let question = access(&policy, &format!("web connect outside:{peer} port {port}"));
        policy.answer(&question).verdict()
    };
    for n in 0..256 {
        let is_listed = n < 200 && n % 2 == 0;
        for (port, is_granted) in [
            (443, is_listed),
            (80, true),
            (8080, (128..192).contains(&n)),
        ] {
            let is_allowed = verdict(&format!("23.0.0.{n}"), port) == Verdict::Allowed;
            assert_eq!(
                is_allowed,
                is_granted && !(64..80).contains(&n),
                "{n} {port}"
            );
        }
    }
    for port in [80, 443, 8080] {
        assert_eq!(verdict("23.0.0.0/24", port), Verdict::Depends, "{port}");
    }
}
