// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of `<addresses>` and `<ports>`.

use crate::support::documents::{
    INPUT, NAME, can, decide_alike, document, errors, read, warnings, with_parts,
};
use crate::support::xmllint;
use dsp_schema::analysis::{Compiled, PolicyDifference};
use dsp_schema::{Defaults, IncrementalPolicy, Policy};
use fastrand::Rng;
use sha2::{Digest, Sha256};

const SETS: &str = "<addresses name='office'>198.51.100.0/24 2001:db8:5::/48</addresses>\
                    <ports name='web'>80 443</ports>";

fn long(source: &str, target: &str, place: &str, permission: &str) -> String {
    format!(
        "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>\
         {place}{permission}</network_permission>"
    )
}

fn label(port: &str, zone: &str) -> String {
    format!(
        "<socket_label><protocol>tcp</protocol><port>{port}</port><new_ScID>{zone}</new_ScID></socket_label>"
    )
}

fn some<'a>(rng: &mut Rng, all: &[&'a str]) -> Vec<&'a str> {
    Vec::from_iter((0..rng.usize(1..4)).map(|_| all[rng.usize(..all.len())]))
}

/// The same random rules twice: with nested sets, and with every member written out.
fn with_and_without_sets(rng: &mut Rng) -> [String; 2] {
    let networks = [
        "192.0.2.7",
        "192.0.2.0/28",
        "198.51.100.0/24",
        "2001:db8::/32",
        "2001:db8::1",
    ];
    let ranges = ["22", "80", "81", "79-90", "443", "8000-8099"];
    let (mut short, mut rules) = (
        [String::new(), String::new()],
        [String::new(), String::new()],
    );
    // Each rule has its own expiry, so that no two contradict each other.
    for n in 0..rng.usize(1..5) {
        let (addresses, ports) = (some(rng, &networks), some(rng, &ranges));
        for (element, members) in [("addresses", &addresses), ("ports", &ports)] {
            let (first, rest) = (members[0], members[1..].join(" "));
            short[0] += &format!(
                "<{element} name='set{n}'>inner{n} {rest}</{element}><{element} name='inner{n}'>{first}</{element}>"
            );
        }
        let (set, until) = (format!("set{n}"), format!("until='209{n}-01-01T00:00:00Z'"));
        let is_inbound = rng.bool();
        if rng.bool() {
            let element = ["allow", "allow", "deny"][rng.usize(..3)];
            let protocol = ["tcp", "udp"][rng.usize(..2)];
            let [near, far] = if is_inbound {
                ["to", "from"]
            } else {
                ["from", "to"]
            };
            let rule = |peers: &str, ports: &str| {
                format!("<{element} {near}='a' {far}='b {peers}' {protocol}='{ports}' {until}/>")
            };
            short[0] += &rule(&set, &set);
            short[1] += &rule(&addresses.join(" "), &ports.join(" "));
            continue;
        }
        let permission = ["<grant>connect send</grant>", "<deny>connect</deny>"][rng.usize(..2)];
        let [source, target] = if is_inbound {
            ["outside", "a"]
        } else {
            ["a", "outside"]
        };
        let rule = |address: &str, port: &str| {
            let place = format!("<address>{address}</address><port>{port}</port>");
            long(source, target, &place, permission).replacen('>', &format!(" {until}>"), 1)
        };
        rules[0] += &rule(&set, &set);
        for address in &addresses {
            rules[1].extend(ports.iter().map(|port| rule(address, port)));
        }
        if n == 0 {
            rules[0] += &label(&set, "c");
            rules[1].extend(ports.iter().map(|port| label(port, "c")));
        }
    }
    [0, 1].map(|n| document("", &format!("{}<rules>{}</rules>", short[n], rules[n])))
}

#[test]
fn a_set_decides_as_its_members_do() {
    let nothing = Compiled::of(read(document("", ""))).unwrap();
    let (mut texts, mut with_effect) = (Vec::new(), 0);
    for seed in 0..150 {
        let [named, plain] = with_and_without_sets(&mut Rng::with_seed(seed));
        let [a, b] = [&named, &plain].map(|text| Compiled::of(read(text)).unwrap());
        let found = PolicyDifference::between(&a, &b);
        assert!(
            found == PolicyDifference::default(),
            "seed {seed}: {found:?}\n{named}"
        );
        with_effect += usize::from(!decide_alike(&nothing, &a));
        texts.push(named);
    }
    assert!(with_effect > 100, "{with_effect}");
    let texts = Vec::from_iter(texts.iter().map(String::as_bytes));
    assert!(!xmllint::verdicts(&texts).contains(&false));
}

#[test]
fn sets_need_no_newer_image() {
    let image = |rules: &str| read(document("", rules)).compile(&INPUT).unwrap();
    let named = image(&format!("{SETS}<allow from='office' to='a' tcp='web'/>"));
    let plain = image("<allow from='198.51.100.0/24 2001:db8:5::/48' to='a' tcp='80 443'/>");
    // Bytes 40 to 72 are the hash of the document.
    assert_eq!((&named[..40], &named[72..]), (&plain[..40], &plain[72..]));
}

#[test]
fn questions_take_the_names() {
    let rules = "<allow from='office' to='a' tcp='web' protocols='sctp'/><allow from='a' to='office' udp='web'/>\
                 <allow from='b' to='198.51.100.0/24' tcp='80'/>";
    let source = document("", &format!("{SETS}{rules}"));
    for (question, verdict) in [
        ("outside:office network:connect a port web", "allowed"),
        ("outside network:connect a port web", "depends"),
        ("outside:office network:connect a", "depends"),
        ("outside:office network:connect b port web", "denied"),
        ("b network:connect outside:office port 80", "depends"),
        ("b network:connect outside:198.51.100.1 port web", "depends"),
        ("a network:send outside:office port web", "allowed"),
        ("a network:send outside:office from port web", "depends"),
        ("outside:office reply a from port web", "allowed"),
        ("outside:office sctp a", "allowed"),
        ("outside sctp a", "depends"),
    ] {
        assert_eq!(can(&source, question), verdict, "{question}");
    }
    let policy = Compiled::of(read(&source)).unwrap();
    let file = b"allow a network:send b\nallow outside:office network:connect a port web";
    let found = policy.expected_answers("", file).unwrap();
    let narrowed = found
        .iter()
        .filter(|expected| !expected.query.within.is_any());
    assert_eq!(Vec::from_iter(narrowed.map(|expected| expected.line)), [2]);
}

#[test]
fn mistakes_get_one_error_with_a_fix() {
    let group = "<contexts><group name='g'>office</group></contexts>";
    let labels = format!("<rules>{}{}</rules>", label("web", "a"), label("443", "b"));
    for (rules, code, help) in [
        (
            "<allow from='a' to='b' tcp='wb'/>",
            "unknown-set",
            "did you mean web?",
        ),
        (
            "<allow from='a' to='b' tcp='office'/>",
            "unknown-set",
            "<ports name=\"office\">",
        ),
        (
            "<allow from='ofice' to='b'/>",
            "unknown-name",
            "did you mean office?",
        ),
        ("<allow from='office' to='office'/>", "wrong-ends", ""),
        (group, "set-as-zone", "in from or to"),
        ("<ports name='web'>1</ports>", "redeclared", "rename"),
        (
            "<addresses name='a'>192.0.2.1</addresses>",
            "redeclared",
            "rename",
        ),
        (
            "<addresses name='outside'>192.0.2.1</addresses>",
            "reserved-name",
            "",
        ),
        (
            "<addresses name='x'>192.0.2.1/24</addresses><allow from='x' to='a'/>",
            "host-bits",
            "192.0.2.0/24",
        ),
        (
            "<ports name='x'/><allow from='a' to='b' tcp='x'/>",
            "empty",
            "",
        ),
        (
            "<ports name='x'>x</ports><allow from='a' to='b' tcp='x'/>",
            "set-cycle",
            "remove",
        ),
        (
            "<addresses name='x'>vpn</addresses>",
            "unknown-set",
            "<addresses name=\"vpn\">",
        ),
        (&labels, "two-labels", ""),
    ] {
        let source = document("", &format!("{SETS}\n{rules}"));
        assert_eq!(errors(&source), format!("{code}@3"), "{rules}");
        let faults = Policy::parse(NAME, source.as_bytes()).unwrap_err();
        assert!(
            faults.reports().all(|it| it.help.contains(help)),
            "{faults}"
        );
    }
    assert_eq!(
        errors(document("", "<allow from='a' to='b' tcp='http'/>")),
        "bad-port@2"
    );
}

#[test]
fn an_unused_set_gets_a_warning() {
    assert_eq!(warnings(document("", SETS)), "unused-set@2 unused-set@2");
    let used =
        format!("{SETS}<ports name='all'>web 22</ports><allow from='office' to='a' tcp='all'/>");
    assert_eq!(warnings(document("", &used)), "");
}

#[test]
fn a_file_uses_its_own_sets_and_the_main_documents() {
    let own = "<ports name='ours'>web 8443</ports><allow from='office' to='p' tcp='ours'/>";
    let source = with_parts("reach='outside'", [SETS, own, ""]);
    assert_eq!(
        can(&source, "outside:office network:connect p port ours"),
        "allowed"
    );
    assert_eq!(
        can(&source, "outside:office network:connect p port 22"),
        "denied"
    );
    assert_eq!(errors(with_parts("", [SETS, own, ""])), "out-of-reach@2");

    let borrowed = |zone| format!("<deny from='office' to='{zone}' tcp='ours'/>");
    let main = format!("{SETS}{}", borrowed("m"));
    for files in [[&main, own, ""], [SETS, own, &borrowed("q")]] {
        assert_eq!(
            errors(with_parts("reach='outside'", files)),
            "foreign-set@2"
        );
    }
}

#[test]
fn sets_do_not_multiply_but_their_uses_are_limited() {
    let addresses = (0..60_000).map(|n| format!("10.0.{}.{} ", n / 250, n % 250));
    let ports = (1..60).map(|n| format!("{} ", 2 * n));
    let sets = format!(
        "<addresses name='many'>{}</addresses><ports name='all'>{}</ports>",
        String::from_iter(addresses),
        String::from_iter(ports)
    );
    let with = |rules: String| errors(document("", &format!("{sets}{rules}")));
    let rule = |place| {
        format!(
            "<rules>{}</rules>",
            long("a", "outside", place, "<grant>send</grant>")
        )
    };
    assert_eq!(with(rule("<address>many</address>")), "");
    assert_eq!(with(rule("<address>many</address><port>all</port>")), "");
    let copies = with("<allow from='many' to='a'/>".repeat(70));
    assert!(copies.contains("groups-too-large@2"), "{copies}");
}

#[test]
fn a_changed_set_changes_the_unchanged_rules() {
    let rules =
        ["a", "b", "c"].map(|zone| long(zone, "c", "<port>web</port>", "<grant>connect</grant>"));
    let old = document("", &format!("{SETS}<rules>{}</rules>", rules.concat()));
    let new = old.replace("80 443", "81 443");
    let edit = [old.find("80 443").unwrap() as u32, 2, 2];
    let parser = IncrementalPolicy::parse(NAME, old.as_bytes(), Defaults::Safe).unwrap();
    let hash = Sha256::digest(&new).into();
    let parser = parser.change(NAME, old.as_bytes(), new.as_bytes(), &[edit], hash);
    assert_eq!(*parser.unwrap().policy(), read(&new));
}
