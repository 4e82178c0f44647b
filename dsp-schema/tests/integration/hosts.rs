// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of `names` on `<allow>`, and of `resolvers` on `<DSP>`.

use crate::support::documents::{
    INPUT, NAME, access, can, document, errors, read, warnings, with_parts,
};
use crate::support::xmllint;
use dsi_engine::host::covers;
use dsi_engine::outside::Address;
use dsi_engine::{Image, Peer, Remote, ScId, SnId};
use dsp_schema::analysis::{Compiled, PolicyChange, PolicyDifference};
use dsp_schema::{Defaults, IncrementalPolicy, Policy};
use fastrand::Rng;
use sha2::{Digest, Sha256};

const DNS: &str = "<allow from='a b c' to='default' udp='53' tcp='53'/>";

fn rule(names: &str) -> String {
    format!("<allow from='a' to='outside' names='{names}' tcp='443'/>")
}

/// The patterns in the image of a document, with their ids.
fn patterns(rules: &str) -> Vec<(String, u32)> {
    let bytes = read(document("", rules)).compile(&INPUT).unwrap();
    let image = Image::validate(&bytes).unwrap();
    let policy = image.policy();
    let text = |it| String::from_utf8_lossy(policy.host_pattern(&it)).into_owned();
    let mut all = Vec::from_iter(policy.host_grants().map(|it| (text(it), it.host.get())));
    all.sort();
    all
}

#[test]
fn a_rule_allows_its_names_at_its_ports_for_its_zones() {
    let rules = rule("api.example.com *.example.net")
        + "<allow from='b' to='10.1.0.0/16' names='db.corp.test' udp='5000'/>\
           <allow from='b' to='outside' names='db.corp.test' tcp='22'/>\
           <deny from='a' to='203.0.113.0/24'/>";
    let source = document("", &rules);
    for (question, verdict) in [
        ("a connect API.example.com. port 443", "depends"),
        ("a connect outside:x.y.example.net port 443", "depends"),
        ("a connect api.example.com port 80", "denied"),
        ("a connect example.net port 443", "denied"),
        ("a connect www.api.example.com port 443", "denied"),
        ("a connect outside:198.51.100.1 port 443", "denied"),
        ("b connect api.example.com port 443", "denied"),
        ("b send db.corp.test port 5000", "allowed"),
        ("b connect db.corp.test port 22", "allowed"),
        ("b connect db.corp.test port 5000", "denied"),
    ] {
        assert_eq!(can(&source, question), verdict, "{question}");
    }
    let undenied = document("", &rule("api.example.com"));
    assert_eq!(
        can(undenied, "a connect api.example.com port 443"),
        "allowed"
    );
}

#[test]
fn names_are_stored_as_dns_spells_them() {
    let found = patterns(&rule(
        "Bücher.Example. *.例え.jp _sip.example.com xn--bcher-kva.example",
    ));
    let names = Vec::from_iter(found.iter().map(|it| &it.0));
    assert_eq!(
        names,
        [
            "*.xn--r8jz45g.jp",
            "_sip.example.com",
            "xn--bcher-kva.example"
        ]
    );
}

#[test]
fn a_pattern_keeps_its_id_when_other_rules_change() {
    let alone = patterns(&rule("m.test"));
    let among = patterns(&(rule("a.test") + &rule("z.test m.test")));
    assert_eq!(alone[0], among[1]);
}

#[test]
fn an_invalid_name_gets_the_fix() {
    let long = format!("{}.test", "a".repeat(64));
    for (name, fix) in [
        (
            "https://api.example.com/v1",
            "only the name, api.example.com;",
        ),
        ("api.example.com:443", "ports belong in tcp or udp"),
        (".example.com", "did you mean *.example.com?"),
        ("*example.com", "did you mean *.example.com?"),
        ("api.*.com", "whole first label"),
        ("*", "remove names"),
        ("192.0.2.1", "list addresses in to"),
        ("2001:db8::1", "list addresses in to"),
        ("a.test;b.test", "labels of 1 to 63"),
        (&long, "labels of 1 to 63"),
    ] {
        let source = document("", &rule(name));
        assert_eq!(errors(&source), "bad-name@2", "{name}");
        let text = Policy::parse(NAME, source.as_bytes()).unwrap_err();
        assert!(text.to_string().contains(fix), "{text}");
    }
}

#[test]
fn names_belong_on_an_allow_from_zones_to_outside() {
    for rule in [
        "<deny from='a' to='outside' names='a.test'/>",
        "<allow from='outside' to='a' names='a.test' tcp='1'/>",
        "<allow from='a' to='b outside' names='a.test' tcp='1'/>",
        "<allow from='a' to='outside' names='a.test' protocols='gre'/>",
    ] {
        assert_eq!(errors(document("", rule)), "misplaced-names@2", "{rule}");
    }
    let with = |list: &str| errors(document(&format!(" resolvers='{list}'"), ""));
    assert_eq!(with("b default 192.0.2.53"), "");
    assert_eq!(with("b outside"), "bad-resolvers@1");
    assert_eq!(with("0.0.0.0/0"), "bad-resolvers@1");
}

#[test]
fn a_zone_has_room_for_4096_grants() {
    let with = |count| {
        let names = Vec::from_iter((0..count).map(|n| format!("h{n}.test")));
        rule(&names.join(" ")).replace("'443'", "'1 3 5 7'")
    };
    assert_eq!(patterns(&with(1024)).len(), 4096);
    assert_eq!(errors(document("", &with(1025))), "too-many-names@2");
}

#[test]
fn rules_that_open_too_much_or_nothing_get_a_warning() {
    let found = |settings: &str, rules: &str| warnings(document(settings, rules));
    for (names, expected) in [
        ("*.example.com *.corp.internal github.io", ""),
        ("*.com", "public-suffix@2"),
        ("*.co.uk", "public-suffix@2"),
        ("*.github.io", "public-suffix@2"),
    ] {
        assert_eq!(found("", &(rule(names) + DNS)), expected, "{names}");
    }
    let metadata = rule("a.test").replace("outside", "169.254.0.0/16") + DNS;
    assert_eq!(found("", &metadata), "idle-names@2");
    assert_eq!(found("", &rule("a.test")), "no-resolver@2");
    let in_zone = rule("a.test") + "<allow from='a' to='b' udp='53'/>";
    assert_eq!(found("", &in_zone), "no-resolver@2");
    assert_eq!(found(" resolvers='b'", &in_zone), "");
    let upstream = in_zone.replace("'b'", "'192.0.2.53'");
    assert_eq!(found(" resolvers='192.0.2.0/24'", &upstream), "");
    assert_eq!(found(" resolvers='192.0.2.54'", &upstream), "no-resolver@2");
}

#[test]
fn only_a_rule_for_its_address_opens_a_metadata_service() {
    let wide = "<allow from='a default' to='outside'/><allow from='a' to='169.254.0.0/16 168.63.129.16/28 fd00::/8'/>";
    let named = "<allow from='a' to='169.254.169.254' tcp='80'/>";
    for (settings, rules) in [("", wide), (" default='allow'", "")] {
        let source = document(settings, rules);
        for (question, verdict) in [
            ("a connect outside:169.254.169.254 port 80", "denied"),
            ("a connect outside:168.63.129.16 port 32526", "denied"),
            ("a connect outside:100.100.100.200 port 80", "denied"),
            ("a connect outside:fd00:ec2::254 port 80", "denied"),
            ("a connect outside:64:ff9b::a9fe:a9fe port 80", "denied"),
            ("a connect outside:169.254.169.254", "depends"),
            ("a connect outside:169.254.169.254 port 53", "allowed"),
            ("a send outside:169.254.169.254 port 53", "allowed"),
            ("a connect outside:169.254.169.253 port 80", "allowed"),
            ("a connect outside:168.63.129.16/28 port 80", "allowed"),
            ("a connect outside port 80", "allowed"),
            ("default connect outside:169.254.169.254 port 80", "allowed"),
        ] {
            assert_eq!(can(&source, question), verdict, "{settings}: {question}");
        }
        let source = document(settings, &format!("{rules}{named}"));
        for (question, verdict) in [
            ("a connect outside:169.254.169.254 port 80", "allowed"),
            ("a connect outside:169.254.169.254 port 81", "denied"),
            ("a connect outside:fd00:ec2::254 port 80", "denied"),
        ] {
            assert_eq!(can(&source, question), verdict, "{settings}: {question}");
        }
    }
}

#[test]
fn a_policy_with_the_former_defaults_keeps_the_metadata_service_open() {
    let source = document("", "<allow from='a' to='outside'/>");
    let former = Policy::parse_with(NAME, source.as_ref(), Defaults::Former).unwrap();
    let policy = Compiled::of(former).unwrap();
    let question = "a connect outside:169.254.169.254 port 80";

    assert!(policy.answer(&access(&policy, question)).goes_ahead());

    // A cloud's member asks this too, about the addresses that it has always guarded.
    let image = Image::validate(policy.image()).unwrap();
    let is_open_on_a_member = |address: [u8; 4]| {
        let client = Peer {
            scid: ScId(10),
            snid: SnId::from_u16(1),
        };
        let remote = Remote {
            address: Address::of(address.into()),
            port: 80,
            own_port: 0,
        };
        image.policy().metadata_service(client, &remote).permit
    };
    assert!(!is_open_on_a_member([169, 254, 169, 254]));
    assert!(is_open_on_a_member([100, 100, 100, 200]));
}

#[test]
fn a_part_has_names_only_within_its_reach() {
    let own = rule("a.test").replace("'a'", "'p'");
    let source = with_parts("reach='outside'", ["", &own, ""]);
    assert_eq!(can(source, "p connect a.test port 443"), "allowed");
    assert_eq!(errors(with_parts("", ["", &own, ""])), "out-of-reach@2");
}

#[test]
fn an_edit_of_a_name_gives_the_same_document_as_a_new_reading() {
    let old = document("", &(rule("old.test") + DNS));
    let new = old.replace("old.test", "new.test");
    let edit = [old.find("old.test").unwrap() as u32, 3, 3];
    let parser = IncrementalPolicy::parse(NAME, old.as_bytes(), Defaults::Safe).unwrap();
    let hash = Sha256::digest(&new).into();
    let parser = parser.change(NAME, old.as_bytes(), new.as_bytes(), &[edit], hash);
    assert_eq!(*parser.unwrap().policy(), read(&new));
}

#[test]
fn damage_to_the_new_sections_is_refused_or_harmless() {
    let rules = rule("a.test *.b.test") + &rule("c.test").replace("outside", "10.0.0.0/8");
    let source = document(" resolvers='b 192.0.2.53'", &rules);
    let bytes = read(source).compile(&INPUT).unwrap();
    let mut refused = 0;
    // Three grants and two resolvers end the image.
    for bit in 8 * (bytes.len() - 3 * 40 - 2 * 24)..8 * bytes.len() {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let Ok(image) = Image::validate(&damaged) else {
            refused += 1;
            continue;
        };
        let policy = image.policy();
        for grant in policy.host_grants() {
            let mut found = policy.host_grants_of(grant.zone, grant.host);
            assert!(found.any(|it| it == grant), "bit {bit}");
            assert!(dsi_engine::host::is_pattern(policy.host_pattern(&grant)));
        }
    }
    assert!(refused > 500, "{refused}");
}

/// The engine, the analysis and the difference agree with a plain reading of random rules.
#[test]
fn answers_and_differences_follow_the_rules() {
    const PATTERNS: [&str; 5] = ["a.test", "x.a.test", "*.a.test", "*.x.a.test", "b.test"];
    const NAMES: [&str; 5] = ["a.test", "x.a.test", "y.a.test", "y.x.a.test", "b.test"];
    let mut rng = Rng::with_seed(57);
    let (mut texts, mut changed) = (Vec::new(), 0);
    for _ in 0..40 {
        let policies = [(); 2].map(|()| {
            let each = (0..rng.usize(..3)).map(|_| (PATTERNS[rng.usize(..5)], rng.u16(80..82)));
            let rules = Vec::from_iter(each);
            let text = rules
                .iter()
                .map(|(name, port)| rule(name).replace("443", &port.to_string()));
            (document("", &String::from_iter(text)), rules)
        });
        let allowed = policies.each_ref().map(|(source, rules)| {
            let asked = NAMES.iter().flat_map(|name| [(name, 80), (name, 81)]);
            Vec::from_iter(asked.map(|(name, port)| {
                let matches =
                    |it: &(&str, u16)| it.1 == port && covers(it.0.as_bytes(), name.as_bytes());
                let verdict = can(source, &format!("a connect {name} port {port}"));
                assert_eq!(verdict == "allowed", rules.iter().any(matches), "{source}");
                verdict
            }))
        });
        let [old, new] = policies
            .each_ref()
            .map(|it| Compiled::of(read(&it.0)).unwrap());
        let differs = PolicyDifference::between(&old, &new)
            .changes
            .iter()
            .any(|change| matches!(change, PolicyChange::Host(_)));
        assert_eq!(differs, allowed[0] != allowed[1], "{policies:?}");
        changed += usize::from(differs);
        texts.extend(policies.map(|it| it.0));
    }
    assert!(changed > 20, "{changed}");
    texts.push(document(
        " resolvers='b 192.0.2.53'",
        &rule("bücher.example"),
    ));
    let texts = Vec::from_iter(texts.iter().map(String::as_bytes));
    assert!(!xmllint::verdicts(&texts).contains(&false));
}
