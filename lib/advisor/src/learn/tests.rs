// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of learning, from events to the report.

use std::net::IpAddr;

use dsi_engine::Reason;
use dsp_schema::analysis::{Compiled, End, Question, Verdict};
use proptest::prelude::*;

use super::{
    file_tests::named,
    learner::{Learner, MAX_STRANGE_RULES, Options},
    report::{LearnReport, LearnedRules, remarks},
    widening::Widening,
};
use crate::event::{
    denial::Denial,
    query::{asked, is_for_the_rules},
};
use crate::policy::NamedPolicy;

/// Three zones: `till` may not connect to `shop`, and only node 1 may host `vault`.
const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive">
  <contexts>
    <context ScID="10" name="shop"/>
    <context ScID="20" name="till"/>
    <context ScID="30" name="vault"/>
  </contexts>
  <rules>
    <!-- what is there stays -->
    <hosting><SnID>1</SnID><ScID>vault</ScID></hosting>
    <network_permission id="banned"><source_ScID>outside</source_ScID><target_ScID>shop</target_ScID><address>198.51.100.0/24</address><deny>connect send</deny></network_permission>
    <network_permission id="apart"><source_ScID>till</source_ScID><target_ScID>shop</target_ScID><deny>connect</deny></network_permission>
    <socket_permission id="own"><source_ScID>shop</source_ScID><target_ScID>shop</target_ScID><grant>create</grant><deny>bind</deny></socket_permission>
  </rules>
</DSP>
"#;

fn policy() -> NamedPolicy {
    named("shop.xml", POLICY.as_bytes())
}

fn learned(refusals: &[Denial], wider: Widening) -> LearnedRules {
    let policy = policy();
    let mut learner = Learner::new(
        &policy,
        Options {
            wider,
            dangerous: true,
            ..Options::default()
        },
    );
    refusals.iter().for_each(|refusal| learner.take(refusal));
    learner.make().unwrap()
}

fn socket(permission: &str, comm: &str, at: i64) -> Denial {
    Denial {
        time_unix_ns: at * 1_000_000_000,
        reason: "no-permission".into(),
        class: "socket".into(),
        permission: permission.into(),
        sscid: 10,
        ssnid: 1,
        tscid: 10,
        tsnid: 1,
        pid: 42,
        comm: comm.into(),
        hook: "socket_sendmsg".into(),
        ..Denial::default()
    }
}

fn fetch(address: &str, port: u32) -> Denial {
    Denial {
        reason: "no-permission".into(),
        class: "network".into(),
        permission: "connect".into(),
        sscid: 10,
        ssnid: 1,
        tscid: u32::MAX,
        protocol: "tcp".into(),
        source_address: "10.0.0.1".into(),
        source_port: 40000,
        target_address: address.into(),
        target_port: port,
        comm: "curl".into(),
        pid: 42,
        hook: "socket_connect".into(),
        ..Denial::default()
    }
}

#[test]
fn permissions_of_one_pair_become_one_rule_with_count_time_and_programs() {
    let made = learned(
        &[
            socket("send", "curl", 1_700_000_000),
            socket("connect", "we<b", 1_700_000_001),
            socket("send", "curl", 1_699_999_999),
        ],
        Widening::default(),
    );
    assert_eq!(
        made.proposal.rules,
        [
            "<socket_permission comment=\"learned: seen 3 times, last 2023-11-14T22:13:21.000Z, by curl, we&lt;b\">\
              <source_ScID>shop</source_ScID><source_SnID>1</source_SnID><target_ScID>shop</target_ScID>\
              <grant>connect send</grant></socket_permission>"
        ]
    );
    // The policy document is unchanged except for the added rule.
    let text = String::from_utf8(made.proposal.source).unwrap();
    let line = format!("    {}\n", made.proposal.rules[0]);
    assert_eq!(text.replacen(&line, "", 1), POLICY);
}

#[test]
fn addresses_and_ports_are_united_only_where_that_is_asked_for() {
    let seen = [fetch("192.0.2.7", 443), fetch("192.0.2.8", 80)];
    let rules = |wider| learned(&seen, wider).proposal.rules;
    let narrow = rules(Widening::default());
    assert_eq!(narrow.len(), 2);
    assert!(
        narrow[0].contains("<address>192.0.2.7</address><port>443</port>"),
        "{narrow:?}"
    );
    let any_port = rules(Widening {
        any_port: true,
        ..Widening::default()
    });
    assert!(
        any_port.len() == 2 && !any_port[0].contains("<port>"),
        "{any_port:?}"
    );
    let networks = rules(Widening {
        ipv4: Some(24),
        any_port: true,
        ..Widening::default()
    });
    assert_eq!(networks.len(), 1);
    assert!(
        networks[0].contains("seen 2 times")
            && networks[0].contains("<address>192.0.2.0/24</address><grant>"),
        "{networks:?}"
    );
    let anywhere = rules(Widening {
        any_node: true,
        ..Widening::default()
    });
    assert!(!anywhere[0].contains("SnID"), "{anywhere:?}");
}

#[test]
fn the_report_says_when_a_rule_covers_nodes_on_which_nothing_was_seen() {
    let short = "<DSP xmlns='urn:dsi:dsp:1' mode='permissive'><zone name='shop' ScID='10'/></DSP>";
    for (text, is_wider) in [(short, true), (POLICY, false)] {
        let policy = named("shop.xml", text.as_bytes());
        let mut learner = Learner::new(&policy, Options::default());
        learner.take(&fetch("192.0.2.7", 443));
        let made = learner.make().unwrap();
        let report = LearnReport::new("shop.xml", made, Widening::default(), false);
        let remarks = remarks(&report).join("\n");
        assert_eq!(remarks.contains("allowed on all"), is_wider, "{remarks}");
    }
}

#[test]
fn access_under_a_staged_grant_gets_a_narrower_rule() {
    let staged = "<socket_permission stage=\"audit\"><source_ScID>shop</source_ScID>\
                      <target_ScID>shop</target_ScID><grant>connect send receive</grant></socket_permission></rules>";
    let text = POLICY.replacen("</rules>", staged, 1);
    let policy = named("shop.xml", text.as_bytes());
    let mut learner = Learner::new(&policy, Options::default());
    let mut seen = socket("send", "curl", 1);
    seen.reason = "staged-grant".into();
    learner.take(&seen);
    let made = learner.make().unwrap();
    assert_eq!(made.proposal.rules.len(), 1);
    let rule = &made.proposal.rules[0];
    assert!(
        rule.contains("<source_SnID>1</source_SnID>") && rule.contains("<grant>send</grant>"),
        "{rule}"
    );
}

#[test]
fn denied_and_unauthenticated_accesses_are_listed_and_not_proposed() {
    let mut banned = Denial {
        sscid: u32::MAX,
        ssnid: 0,
        tscid: 10,
        tsnid: 1,
        source_address: "198.51.100.7".into(),
        target_address: "10.0.0.1".into(),
        target_port: 443,
        reason: "denied-by-rule".into(),
        hook: "socket_sock_rcv_skb".into(),
        ..fetch("", 443)
    };
    banned.target_address = "10.0.0.1".into();
    let bind = socket("bind", "x", 1);
    let mut hosted = socket("send", "x", 1);
    (hosted.reason, hosted.class) = ("not-hosted".into(), "network".into());
    let mut all = vec![banned, bind, hosted];
    for reason in Reason::ALL {
        let mut refusal = socket("send", "x", 1);
        refusal.reason = reason.name().to_owned();
        if !is_for_the_rules(&refusal) {
            all.push(refusal);
        }
    }
    let technical = all.len() - 3;
    assert!(technical >= 10, "{technical}");
    let made = learned(&all, Widening::default());
    assert_eq!(made.proposal.rules, [""; 0]);
    assert_eq!(made.proposal.source, POLICY.as_bytes());
    assert_eq!(made.left_out.len(), all.len());
    let why = |text: &str| {
        made.left_out
            .iter()
            .filter(|left| left.why.contains(text))
            .count()
    };
    assert_eq!(
        why("explicitly denied by network_permission \"banned\" (shop.xml:"),
        1
    );
    assert_eq!(
        why("explicitly denied by socket_permission \"own\" (shop.xml:"),
        1
    );
    assert_eq!(why("`<hosting>` explicitly excludes"), 1);
    assert_eq!(why("neither signed nor pinned"), 1);
    assert_eq!(why("not caused by a missing rule"), technical - 1);
}

#[test]
fn a_transition_is_learned_only_where_none_tells_processes_apart() {
    let executed = |binary| Denial {
        reason: "no-transition".into(),
        class: "transition".into(),
        permission: "execute".into(),
        sscid: 2,
        tscid: binary,
        ..socket("", "sh", 1)
    };
    let of = |unit: &str, new: u32| {
        format!(
            "<transition{unit}><parent_ScID>default</parent_ScID><binary_ScID>shop</binary_ScID><new_ScID>{new}</new_ScID>\
                 </transition>"
        )
    };
    let some = of(" unit=\"shop.service\"", 10);
    for (rules, why) in [
        (some.clone(), "unit, cgroup or user"),
        // With a transition from every zone, any process may execute the program, although the new zone depends on the
        // unit.
        (some + &of("", 20), ""),
    ] {
        let text = POLICY.replacen("</rules>", &format!("{rules}</rules>"), 1);
        let policy = named("shop.xml", text.as_bytes());
        let mut learner = Learner::new(&policy, Options::default());
        [executed(10), executed(20)]
            .iter()
            .for_each(|refusal| learner.take(refusal));
        let made = learner.make().unwrap();
        // The control event, which executes another program, is the only one that gets a rule.
        assert_eq!(made.proposal.rules.len(), 1, "{:?}", made.proposal.rules);
        assert!(made.proposal.rules[0].contains("<binary_ScID>till</binary_ScID>"));
        let left_out: Vec<&str> = made.left_out.iter().map(|left| left.why.as_str()).collect();
        match why {
            "" => assert_eq!((left_out.len(), made.account.allowed), (0, 1)),
            why => assert!(left_out[0].contains(why), "{left_out:?}"),
        }
    }
}

#[test]
fn fake_reply_from_outside_gives_a_zone_no_outbound_rule() {
    let inbound = |permission: &str, from: u32, to: u32| Denial {
        permission: permission.into(),
        sscid: u32::MAX,
        ssnid: 0,
        tscid: 10,
        tsnid: 1,
        source_address: "192.0.2.66".into(),
        source_port: from,
        target_address: "10.0.0.1".into(),
        target_port: to,
        reason: "no-label".into(),
        hook: "socket_sock_rcv_skb".into(),
        comm: String::new(),
        ..fetch("", 0)
    };
    let answers = [inbound("connect", 443, 40000), inbound("send", 53, 40000)];
    let made = learned(&answers, Widening::default());
    assert_eq!(made.proposal.rules, [""; 0]);
    assert_eq!(made.proposal.source, POLICY.as_bytes());
    assert_eq!(made.left_out.len(), 2);
    for left in &made.left_out {
        assert!(left.why.contains("send unsolicited"), "{}", left.why);
    }
    // An apparent reply from outside adds nothing to the rule that is proposed for the zone's own request.
    let own = fetch("192.0.2.66", 443);
    let made = learned(&[own, answers[0].clone()], Widening::default());
    assert_eq!(made.proposal.rules.len(), 1);
    assert!(
        made.proposal.rules[0].contains("seen once"),
        "{:?}",
        made.proposal.rules
    );
    // An inbound connection from outside is proposed as usual, because it gives the zone no outbound access.
    let made = learned(&[inbound("connect", 40000, 443)], Widening::default());
    assert!(
        made.proposal.rules[0].contains("<source_ScID>outside</source_ScID>"),
        "{:?}",
        made.proposal.rules
    );
}

#[test]
fn rules_for_traffic_from_outside_are_limited() {
    let inbound = |n: usize| Denial {
        sscid: u32::MAX,
        ssnid: 0,
        tscid: 10,
        tsnid: 1,
        source_address: format!("192.0.{}.{}", n / 250, n % 250),
        source_port: 40000,
        target_address: "10.0.0.1".into(),
        target_port: 443,
        reason: "no-label".into(),
        hook: "socket_sock_rcv_skb".into(),
        ..fetch("", 0)
    };
    let many: Vec<Denial> = (0..MAX_STRANGE_RULES + 50).map(inbound).collect();
    let made = learned(&many, Widening::default());
    assert_eq!(made.proposal.rules.len(), MAX_STRANGE_RULES);
    assert_eq!(made.left_out.iter().map(|left| left.times).sum::<u64>(), 50);
    assert!(made.left_out[0].why.contains("--ipv4-networks"));
    // Control case: with wider networks, one rule covers all the senders.
    let wider = Widening {
        ipv4: Some(16),
        ..Widening::default()
    };
    let made = learned(&many, wider);
    assert_eq!((made.proposal.rules.len(), made.left_out.len()), (1, 0));
}

#[test]
fn gaps_and_enforced_denials_are_counted_and_reported() {
    let mut carried_out = socket("send", "x", 1);
    carried_out.enforced = true;
    let lost = Denial {
        reason: "lost".into(),
        suppressed: 5,
        ..Denial::default()
    };
    let mut noted = socket("connect", "x", 2);
    noted.suppressed = 2;
    let all = [carried_out, lost, noted, socket("create", "x", 3)];
    let made = learned(&all, Widening::default());
    let account = &made.account;
    assert_eq!(
        (
            account.events,
            account.told.missing,
            account.enforced,
            account.allowed
        ),
        (3, 7, 1, 1)
    );
    assert_eq!(made.proposal.rules.len(), 1);
    let report = LearnReport {
        policy: "shop.xml".into(),
        rules: vec![],
        withheld: vec![],
        checks: vec![],
        wider: vec![],
        left_out: vec![],
        seen: made.account,
        document: None,
    };
    let printed = remarks(&report).join("\n");
    for text in [
        "denials without an event: 7",
        "--enforced",
        "from 1970-01-01T00:00:01.000Z to",
    ] {
        assert!(printed.contains(text), "{printed}");
    }
    let policy = policy();
    let mut learner = Learner::new(
        &policy,
        Options {
            enforced: true,
            ..Options::default()
        },
    );
    all.iter().for_each(|refusal| learner.take(refusal));
    let made = learner.make().unwrap();
    assert!(
        made.proposal.rules[0].contains("connect send"),
        "{:?}",
        made.proposal.rules
    );
}

/// Random denials, drawn from a few zones, permissions and ports.
fn noted() -> impl Strategy<Value = Denial> {
    let zone = || prop::sample::select(vec![2_u32, 10, 20, 30, u32::MAX]);
    let permissions = vec![
        ("socket", "bind"),
        ("socket", "send"),
        ("process", "signal"),
        ("system", "bpf"),
        ("transition", "execute"),
        ("network", "send"),
        ("network", "connect"),
        ("network", "multicast"),
    ];
    let address = || {
        prop::sample::select(vec![
            "192.0.2.7",
            "192.0.2.200",
            "198.51.100.7",
            "2001:db8::1",
            "2001:db8:0:1::1",
        ])
    };
    // The source and target ports are chosen so that no event looks like the reply to another.
    let from = prop::sample::select(vec![0_u32, 53, 40000]);
    let to = prop::sample::select(vec![0_u32, 443, 50000]);
    (
        (zone(), 1_u32..4, zone(), 1_u32..4),
        prop::sample::select(permissions),
        (address(), address(), from, to),
        any::<bool>(),
    )
        .prop_map(
            |((sscid, ssnid, tscid, tsnid), (class, permission), packet, arrives)| {
                let node = |scid, snid| if scid == u32::MAX { 0 } else { snid };
                let network = class == "network";
                let ports =
                    network && !(permission == "connect" && (packet.2 == 0 || packet.3 == 0));
                Denial {
                    reason: match class {
                        "transition" => "no-transition",
                        _ if sscid == u32::MAX => "no-label",
                        _ => "no-permission",
                    }
                    .to_owned(),
                    class: class.to_owned(),
                    permission: permission.to_owned(),
                    sscid,
                    ssnid: node(sscid, ssnid),
                    tscid: if class == "system" { 0 } else { tscid },
                    tsnid: node(tscid, if network { tsnid } else { ssnid }),
                    source_address: if network { packet.0 } else { "" }.to_owned(),
                    target_address: if network { packet.1 } else { "" }.to_owned(),
                    source_port: if ports { packet.2 } else { 1 },
                    target_port: if ports { packet.3 } else { 2 },
                    hook: if arrives {
                        "socket_sock_rcv_skb"
                    } else {
                        "socket_sendmsg"
                    }
                    .to_owned(),
                    comm: "x".to_owned(),
                    ..Denial::default()
                }
            },
        )
        .prop_filter("nobody asks", |refusal| {
            let outside = [refusal.sscid, refusal.tscid].map(|scid| scid == u32::MAX);
            match refusal.class.as_str() {
                "network" => outside != [true, true],
                _ => outside == [false, false],
            }
        })
}

fn wider() -> impl Strategy<Value = Widening> {
    let bits = |of: Vec<u8>| prop::option::of(prop::sample::select(of));
    (
        any::<bool>(),
        any::<bool>(),
        bits(vec![0, 16, 24]),
        bits(vec![0, 32, 64]),
    )
        .prop_map(|(any_node, any_port, ipv4, ipv6)| Widening {
            any_node,
            any_port,
            ipv4,
            ipv6,
        })
}

/// Whether two queries differ only in what `wider` may generalize. This does not use the analysis code's `Space`.
fn is_within(question: &Question, seen: &Question, wider: Widening) -> bool {
    let (
        Question::Permission {
            deed,
            source,
            target,
            ..
        },
        Question::Permission {
            deed: d,
            receive,
            source: s,
            target: t,
        },
    ) = (question, seen)
    else {
        return question == seen;
    };
    let turned = *receive;
    let same_network = |a: &End, b: &End| match (a.network, b.network) {
        (Some((IpAddr::V4(a), _)), Some((IpAddr::V4(b), _))) => {
            let differ = a.to_bits() ^ b.to_bits();
            differ.leading_zeros() >= u32::from(wider.ipv4.unwrap_or(32))
        }
        (Some((IpAddr::V6(a), _)), Some((IpAddr::V6(b), _))) => {
            let differ = a.to_bits() ^ b.to_bits();
            differ.leading_zeros() >= u32::from(wider.ipv6.unwrap_or(128))
        }
        (None, None) => true,
        _ => false,
    };
    let end = |a: &End, b: &End, named: bool| {
        a.scid == b.scid
                && (a.node == b.node || wider.any_node)
                && same_network(a, b)
                // A rule names the port of its target, if there is one.
                && (!named || wider.any_port || b.ports == Some((0, 0)) || a.ports == b.ports)
    };
    deed == d && end(source, s, turned) && end(target, t, !turned)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn what_was_seen_is_allowed_and_nothing_beyond_what_was_asked_for(
        seen in proptest::collection::vec(noted(), 1..12),
        others in proptest::collection::vec(noted(), 40),
        wider in wider(),
    ) {
        let before = policy().policy;
        let made = learned(&seen, wider);
        let after = &made.proposal.policy;
        let mut learned_of = Vec::new();
        for refusal in &seen {
            let Some(asked) = asked(refusal, Some(&before)) else { continue };
            // Skip an apparent reply from outside: it gets no rule unless another event has the same query.
            if refusal.sscid == u32::MAX && asked.taken.is_some() {
                continue;
            }
            let obstacle = match before.missing(&asked.question) {
                Err(_) => true,
                Ok(rules) => rules.iter().any(|(_, about)| matches!(about, Question::Host { .. })),
            };
            let allowed = after.answer(&asked.question).verdict() == Verdict::Allowed;
            prop_assert_eq!(allowed, !obstacle, "{:?}", refusal);
            if !obstacle {
                learned_of.push(before.in_its_terms(&asked.question));
            }
        }
        for refusal in seen.iter().chain(&others) {
            let Some(asked) = asked(refusal, Some(&before)) else { continue };
            let verdict = |policy: &Compiled| policy.answer(&asked.question).verdict();
            if verdict(&before) != verdict(after) {
                prop_assert_eq!(verdict(after), Verdict::Allowed);
                prop_assert!(
                    learned_of.iter().any(|seen| is_within(&before.in_its_terms(&asked.question), seen, wider)),
                    "{:?} is allowed by {:?}",
                    asked.question,
                    made.proposal.rules
                );
            }
        }
    }
}

#[test]
fn rule_for_a_metadata_service_names_its_address_whatever_the_options() {
    let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive"><zone name="shop" ScID="10"/>
  <allow from="shop" to="outside" tcp="80"/></DSP>"#;
    let policy = named("shop.xml", source.as_bytes());
    let wider = Widening {
        ipv4: Some(24),
        ..Widening::default()
    };
    let mut learner = Learner::new(
        &policy,
        Options {
            wider,
            ..Options::default()
        },
    );
    learner.take(&Denial {
        path: "wire.test".into(),
        ..fetch("168.63.129.16", 80)
    });
    let rules = learner.make().unwrap().proposal.rules;
    let [rule] = rules.as_slice() else {
        panic!("{rules:?}")
    };
    assert!(
        rule.starts_with(r#"<allow from="shop" to="168.63.129.16" tcp="80""#),
        "{rule}"
    );
}

#[test]
fn addresses_that_were_looked_up_become_rules_with_names() {
    let source = r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive"><zone name="shop" ScID="10"/>
  <allow from="shop" to="outside" names="*.known.test" tcp="443"/></DSP>"#;
    let policy = named("shop.xml", source.as_bytes());
    let mut learner = Learner::new(&policy, Options::default());
    for (name, address, port) in [
        ("a.test", "192.0.2.1", 443),
        ("a.test", "2001:db8::1", 443),
        ("b.test", "192.0.2.2", 443),
        ("db.test", "10.9.9.9", 5432),
        ("new.known.test", "192.0.2.3", 443),
        ("metadata.test", "169.254.169.254", 80),
        ("\"/><allow", "192.0.2.4", 22),
    ] {
        learner.take(&Denial {
            path: name.into(),
            ..fetch(address, port)
        });
    }
    let rules = learner.make().unwrap().proposal.rules;
    let mut rules = Vec::from_iter(rules.iter().filter_map(|it| it.split(" comment=").next()));
    rules.sort_unstable();
    assert_eq!(
        rules,
        [
            r#"<allow from="shop" to="10.0.0.0/8" names="db.test" tcp="5432""#,
            r#"<allow from="shop" to="169.254.169.254" tcp="80""#,
            r#"<allow from="shop" to="192.0.2.4" tcp="22""#,
            r#"<allow from="shop" to="outside" names="a.test b.test" tcp="443""#,
        ]
    );
}

#[test]
fn interfaces_become_one_line_that_says_what_it_opens() {
    let event = |permission: &str, path: &str| Denial {
        class: "system".into(),
        tscid: 0,
        path: path.into(),
        ..socket(permission, "podman", 1)
    };
    let events = [
        event("user_namespaces", ""),
        event("keyrings", ""),
        event("autoload", "char-major-10-200"),
    ];
    let rules = learned(&events, Widening::default()).proposal.rules;
    let [rule] = &rules[..] else {
        panic!("{rules:?}");
    };
    let start =
        r#"<allow from="shop" kernel="user_namespaces keyrings autoload" comment="WARNING: "#;
    assert!(rule.starts_with(start), "{rule}");
    assert!(rule.contains("; and in the kernel's keyrings"), "{rule}");
}
