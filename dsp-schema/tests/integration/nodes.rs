// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of `nodes` on a `<workload>`, and of `from_nodes` and `to_nodes`.

use crate::support::documents::{
    INPUT, NAME, can, decide_alike, document, errors, read, verdict, warnings, with_parts,
};
use crate::support::xmllint;
use dsi_engine::container::{Container, Placement};
use dsi_engine::{Image, ScId, SnId};
use dsp_schema::analysis::{ChangeKind, Compiled, PolicyChange, PolicyDifference, identities};
use dsp_schema::{Defaults, IncrementalPolicy};
use fastrand::Rng;
use sha2::{Digest, Sha256};

const GROUPS: &str =
    "<nodes><node name='alpha' SnID='1'/><group name='test'>50-59 70</group></nodes>";

fn compiled(rules: &str) -> Compiled {
    Compiled::of(read(document("", &format!("{GROUPS}{rules}")))).unwrap()
}

fn image(rules: &str) -> Vec<u8> {
    read(document("", rules)).compile(&INPUT).unwrap()
}

/// The same random rules twice: with lists of nodes, and in the long form for each pair of nodes.
fn short_and_long(rng: &mut Rng) -> [String; 2] {
    let (mut short, mut long) = (String::new(), String::new());
    // Each rule has its own expiry, so that no two contradict each other.
    for n in 0..rng.usize(1..6) {
        let [from, to] =
            [["a", "b"], ["b", "a"], ["a", "outside"], ["outside", "a"]][rng.usize(..4)];
        let (element, verdict) = [("allow", "grant"), ("deny", "deny")][rng.usize(..3) / 2];
        let (port, until) = (rng.u16(80..83), format!("until='209{n}-01-01T00:00:00Z'"));
        let [sources, targets] = [from, to].map(|end| {
            let is_limited = end != "outside" && rng.u8(..4) > 0;
            Vec::from_iter(
                [1, 2, 3, 5, 65535]
                    .into_iter()
                    .filter(|_| is_limited && rng.bool()),
            )
        });
        let attribute = |name: &str, nodes: &[u32]| match nodes {
            [] => String::new(),
            _ => format!(
                "{name}='{}'",
                Vec::from_iter(nodes.iter().map(u32::to_string)).join(" ")
            ),
        };
        short += &format!(
            "<{element} from='{from}' to='{to}' tcp='{port}' {until} {} {}/>",
            attribute("from_nodes", &sources),
            attribute("to_nodes", &targets)
        );
        let elements = |name: &str, nodes: &[u32]| match nodes {
            [] => vec![String::new()],
            _ => Vec::from_iter(nodes.iter().map(|it| format!("<{name}>{it}</{name}>"))),
        };
        for source in elements("source_SnID", &sources) {
            for target in elements("target_SnID", &targets) {
                long += &format!(
                    "<network_permission {until}><source_ScID>{from}</source_ScID>{source}<target_ScID>{to}</target_ScID>\
                     {target}<port>{port}</port><{verdict}>connect</{verdict}></network_permission>"
                );
            }
        }
    }
    [short, format!("<rules>{long}</rules>")]
}

#[test]
fn lists_of_nodes_decide_as_the_long_form_does() {
    let mut rng = Rng::with_seed(57);
    for _ in 0..150 {
        let rules = short_and_long(&mut rng);
        let [short, long] = rules.each_ref().map(|it| compiled(it));
        assert!(decide_alike(&short, &long), "{rules:?}");
        // A comparison skips equal claims, so ask the engine too.
        for _ in 0..20 {
            let [from, to] = [0; 2].map(|_| [1, 2, 3, 4, 5, 6, 65535][rng.usize(..7)]);
            let ends = [
                format!("a@{from} network:connect b@{to}"),
                format!("a@{from} network:connect outside"),
                format!("outside network:connect a@{to}"),
            ];
            let text = format!(
                "{} port {} at 2030-01-01T00:00:00Z",
                ends[rng.usize(..3)],
                rng.u16(80..83)
            );
            let [is, should] = [&short, &long].map(|policy| verdict(policy, &text));
            assert_eq!(is, should, "{text} {rules:?}");
        }
    }
}

#[test]
fn names_groups_and_ranges_limit_every_kind_of_traffic() {
    let rules = "<allow from='a' to='b' udp='53' unix='/run/b' from_nodes='alpha test' to_nodes='test 100-999'/>\
                 <allow from='c' to='outside' protocols='gre'/><deny from='c' to='192.0.2.9' from_nodes='test'/>";
    let source = document("", &format!("{GROUPS}{rules}"));
    assert_eq!(xmllint::verdicts(&[source.as_bytes()]), [true]);

    for (question, verdict) in [
        ("a@alpha network:send b@500 port 53", "allowed"),
        ("b@500 reply a@alpha from port 53", "allowed"),
        ("b@alpha reply a@500 from port 53", "denied"),
        ("a@500 network:send b@500 port 53", "denied"),
        ("a@70 network:send b port 53", "depends"),
        ("a@70 unix_connect b path /run/b", "allowed"),
        ("a@alpha unix_connect b path /run/b", "denied"),
        ("a unix_connect b path /run/b", "depends"),
        ("c@70 gre outside:192.0.2.9", "denied"),
        ("c@71 gre outside:192.0.2.9", "allowed"),
        ("c gre outside:192.0.2.9", "depends"),
    ] {
        assert_eq!(can(&source, question), verdict, "{question}");
    }
    let other = compiled(&rules.replace("from_nodes='test'", "from_nodes='alpha'"));
    let changes = PolicyDifference::between(&compiled(rules), &other).changes;
    let of_protocols = changes
        .iter()
        .filter(|change| matches!(change, PolicyChange::Protocol(_)));
    assert_eq!(of_protocols.count(), 2);
}

#[test]
fn the_image_does_not_grow_with_the_number_of_nodes() {
    let rule = |nodes| {
        format!("<allow from='a' to='b' tcp='80' from_nodes='{nodes}' to_nodes='{nodes}'/>")
    };
    assert_eq!(image(&rule("1-65535")).len(), image(&rule("1")).len());
    let has_node_rules = |rules: &str| {
        Image::validate(&image(rules))
            .unwrap()
            .meta()
            .has_node_rules()
    };
    assert!(has_node_rules(&rule("1")));
    assert!(!has_node_rules(
        "<allow from='a' to='outside' from_nodes='1'/>"
    ));
}

#[test]
fn only_the_zone_whose_nodes_a_rule_names_is_told_apart() {
    let zones = |rules: &str, room: usize| {
        let (bytes, mut room) = (image(rules), vec![ScId::DEFAULT; room]);
        let image = Image::validate(&bytes).unwrap();
        let len = image.policy().zones_told_apart_by_node(&mut room)?;
        Some(Vec::from_iter(room[..len].iter().map(|it| it.0)))
    };
    let [a, b] = ["from", "to"].map(|end| {
        let found = zones(&format!("<allow from='a' to='b' {end}_nodes='1'/>"), 1);
        found.unwrap()[0]
    });
    assert!(a < b);
    let both =
        "<allow from='b' to='a' tcp='80' from_nodes='2'/><deny from='b' to='a' to_nodes='3'/>";
    assert_eq!(zones(both, 2), Some(vec![a, b]));
    assert_eq!(zones(both, 1), None);
    let others = "<allow from='a' to='b'/><allow from='a' to='outside' from_nodes='1'/>";
    assert_eq!(zones(others, 0), Some(Vec::new()));
}

#[test]
fn a_policy_for_pods_is_warned_of_rules_that_stop_node_ports() {
    let pods = "<zone name='pods' ScID='77'><workload k8s_namespace='shop'/></zone>";
    for (zones, rule, expected) in [
        (pods, "to='b' to_nodes='1'", "stops-node-ports@2"),
        (pods, "to='outside' tcp='443' from_nodes='1'", ""),
        (pods, "to='b'", ""),
        ("", "to='b' to_nodes='1'", ""),
    ] {
        let rules = format!("{zones}<allow from='a' {rule}/>");
        assert_eq!(warnings(document("", &rules)), expected, "{rules}");
    }
}

#[test]
fn damaged_node_limits_are_refused() {
    let good = image("<allow from='a' to='b' from_nodes='2-3 7'/>");
    let first = good.len() - 24;
    assert!(Image::validate(&good).is_ok());
    // Each changes a field of a record: the rule, the end, the range, or the gap after the range.
    for (at, value) in [(0, 0), (0, 9), (12, 3), (16, 2), (8, 0), (8, 4), (10, 6)] {
        let mut bad = good.clone();
        bad[first + at] = value;
        assert!(Image::validate(&bad).is_err(), "{at} {value}");
    }
}

const SELECTORS: &str = "<zone name='shop' ScID='40'><workload unit='shop.service'/><workload container='shop'/></zone>\
    <zone name='staging' ScID='41'><workload unit='shop.service' nodes='test'/><workload container='shop' nodes='test'/></zone>\
    <zone name='lab' ScID='42'><workload unit='shop.service' nodes='9'/><workload unit='lab.service' nodes='9'/></zone>";

#[test]
fn a_selector_with_nodes_applies_only_there_and_overrides_its_twin() {
    let source = document("", &format!("{GROUPS}{SELECTORS}"));
    assert_eq!(warnings(&source), "");
    assert_eq!(xmllint::verdicts(&[source.as_bytes()]), [true]);
    for (question, verdict) in [
        (
            "default@alpha start unit shop.service becomes shop",
            "allowed",
        ),
        (
            "default@55 start unit shop.service becomes staging",
            "allowed",
        ),
        ("default@9 start unit shop.service becomes lab", "allowed"),
        ("default start unit shop.service becomes shop", "depends"),
        ("default@9 start unit lab.service", "allowed"),
        ("default@10 start unit lab.service", "denied"),
    ] {
        assert_eq!(can(&source, question), verdict, "{question}");
    }
    let policy = compiled(SELECTORS);
    for (node, expected) in [(1, 40), (70, 41)] {
        let image = policy.image_on(SnId::from_u16(node));
        let shop = Container {
            name: "shop",
            ..Container::default()
        };
        assert!(matches!(image.place(&shop), Placement::Zone { zone, .. } if zone.0 == expected));
        let of_socket = image
            .policy()
            .socket_unit_zone(b"/system.slice/shop.socket");
        assert_eq!(of_socket, Some(ScId(expected)));
    }
}

#[test]
fn a_comparison_names_the_nodes_on_which_processes_move() {
    let after = SELECTORS.replacen("nodes='test'", "nodes='test alpha'", 1);
    let changes = PolicyDifference::between(&compiled(SELECTORS), &compiled(&after)).decisions();
    let expected = ChangeKind::Workload {
        path: None,
        jobs: vec!["unit shop.service, on node alpha".to_owned()],
        before: Some(ScId(40)),
        after: Some(ScId(41)),
    };
    assert_eq!(
        Vec::from_iter(changes.into_iter().map(|it| it.what)),
        [expected]
    );
}

#[test]
fn a_context_may_get_its_identity_on_some_nodes() {
    let policy = compiled(
        "<contexts><context name='x' ScID='60'/></contexts>\
         <allow from='x' to='default' unix='/run/dsi/workload.sock' from_nodes='test'/>",
    );
    let named = || Ok::<_, ()>(vec![(60, "x".to_owned())]);
    let eligible = identities::eligible(&policy.image_on(SnId::NONE), 0, named);
    assert_eq!(eligible, named());
    let hosted = |node| identities::hosted(&policy.policy(), [60].into_iter(), node).len();
    assert_eq!([70, 71].map(hosted), [1, 0]);
}

#[test]
fn two_files_grant_only_the_nodes_that_both_name() {
    let rule = |nodes| format!("<allow from='p' to='q' tcp='80' {nodes}/>");
    let [p, q] = ["from_nodes='1-5'", "from_nodes='4-9' to_nodes='7'"].map(rule);
    let source = with_parts("", ["", &p, &q]);
    for (from, to, verdict) in [
        (4, 7, "allowed"),
        (3, 7, "denied"),
        (6, 7, "denied"),
        (4, 8, "denied"),
    ] {
        let question = format!("p@{from} network:connect q@{to} port 80");
        assert_eq!(can(&source, &question), verdict, "{question}");
    }
    let large = rule("from_nodes='1-60000' to_nodes='1-60000'");
    for other in [&large, &rule("")] {
        let source = with_parts("", ["", &large, other]);
        let to = |node| can(&source, &format!("p@9 network:connect q@{node} port 80"));
        assert_eq!([60000, 60001].map(to), ["allowed", "denied"]);
    }

    let unix = |nodes| format!("<allow from='p' to='q' unix='/run/q' {nodes}/>");
    let source = with_parts("", ["", &unix(""), &unix("to_nodes='7'")]);
    let on = |node| can(&source, &format!("p@{node} unix_connect q path /run/q"));
    assert_eq!([7, 8].map(on), ["allowed", "denied"]);
    assert_eq!(warnings(&source), "");
}

#[test]
fn mistakes_get_one_error() {
    let zones = |kind: &str, first: &str, second: &str| {
        format!(
            "<zone name='x' ScID='40'><workload {kind} nodes='{first}'/></zone>\
             <zone name='y' ScID='41'><workload {kind} nodes='{second}'/></zone>"
        )
    };
    let many =
        String::from_iter((1..=49).map(|n| format!("<allow from='a' to='b' from_nodes='{n}'/>")));
    let alike = String::from_iter((1..=49).map(|n| format!("<workload user='7' nodes='{n}'/>")));
    let alike = format!("<zone name='x' ScID='40'>{alike}</zone>");
    for (rules, expected) in [
        (
            "<allow from='a outside' to='b' from_nodes='1'/>",
            "bad-nodes@2",
        ),
        (
            "<allow from='a' to='192.0.2.1' to_nodes='1'/>",
            "bad-nodes@2",
        ),
        (
            "<allow from='a' to='b' protocols='vrrp' to_nodes='1'/>",
            "bad-nodes@2",
        ),
        (
            "<allow from='a' to='b' unix='/x' from_nodes='1' to_nodes='2'/>",
            "bad-nodes@2",
        ),
        ("<allow from='a' to='b' from_nodes=''/>", "empty@2"),
        (
            "<allow from='a' to='b' to_nodes='1'/><deny from='a' to='b' to_nodes='1'/>",
            "grant-and-deny@2",
        ),
        (
            "<allow from='a' to='b'/><deny from='a' to='b' to_nodes='1'/>",
            "",
        ),
        (
            "<zone name='x' ScID='40'><workload nodes='1'/></zone>",
            "empty-workload@2",
        ),
        (&zones("unit='x.service'", "1-5 9", "6-9"), "workload-tie@2"),
        (&zones("image='nginx'", "1-5", "3"), "workload-tie@2"),
        (&zones("unit='x.service'", "1-5 9", "6-8"), ""),
        (&many, "too-many-node-rules@2"),
        (&alike, "too-many-node-rules@2"),
    ] {
        assert_eq!(errors(document("", rules)), expected, "{rules}");
    }
    assert_ne!(
        errors(document("", "<allow from='a' to='b' to_nodes='prod'/>")),
        ""
    );
}

#[test]
fn rules_without_effect_get_warnings() {
    for (rules, expected) in [
        (
            "<allow from='a' to='b'/><allow from='a' to='b' to_nodes='1'/>",
            "repeated-rule@2",
        ),
        (
            "<allow from='a' to='b' to_nodes='1'/><allow from='a' to='b' to_nodes='2'/>",
            "",
        ),
        (
            "<zone name='x' ScID='40' nodes='1'/><allow from='a' to='x' to_nodes='2'/>",
            "unhosted@2",
        ),
    ] {
        assert_eq!(warnings(document("", rules)), expected, "{rules}");
    }
}

#[test]
fn the_incremental_parser_keeps_the_nodes() {
    let source = |port| {
        let long = format!(
            "<rules><network_permission><source_ScID>a</source_ScID><target_ScID>c</target_ScID><port>{port}</port>\
             <grant>connect</grant></network_permission></rules>"
        );
        document("", &format!("<allow from='a' to='b' to_nodes='7'/>{long}"))
    };
    let [old, new] = [80, 81].map(source);
    let at = old.find("80<").unwrap();
    let parser = IncrementalPolicy::parse(NAME, old.as_bytes(), Defaults::Safe).unwrap();
    let hash = Sha256::digest(&new).into();
    let parser = parser.change(
        NAME,
        old.as_bytes(),
        new.as_bytes(),
        &[[at as u32, 2, 2]],
        hash,
    );
    assert_eq!(*parser.unwrap().policy(), read(&new));
}
