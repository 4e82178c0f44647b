// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Rules with many combinations, which the image stores as sets. They must decide as their expansions do.

use crate::support::documents::{
    INPUT, NAME, decide_alike, document, errors, read, verdict, warnings,
};
use crate::support::generate::scaled;
use dsi_engine::image::{Image, MAX_LEN};
use dsi_engine::outside::{Address, Remote};
use dsi_engine::protocols::{Far, Opener};
use dsi_engine::{Decision, Moment, Peer, Phase, ProcessPermission, ScId, SnId};
use dsp_schema::analysis::{Compiled, PolicyDifference};
use dsp_schema::input::files::{File, pack};
use dsp_schema::policy::Body;
use dsp_schema::{NAMESPACE, Policy};
use fastrand::Rng;
use std::net::Ipv4Addr;

const ZONES: [&str; 5] = ["a", "b", "c", "default", "11"];
/// Networks within each other, of both families, and a metadata service with a network around it.
const NETWORKS: [&str; 11] = [
    "outside",
    "0.0.0.0/0",
    "::/0",
    "192.0.2.0/24",
    "192.0.2.0/25",
    "192.0.2.7",
    "192.0.3.0/24",
    "169.254.0.0/16",
    "169.254.169.254",
    "2001:db8::/32",
    "2001:db8::7",
];
const ADDRESSES: [&str; 9] = [
    "192.0.2.7",
    "192.0.2.127",
    "192.0.2.128",
    "192.0.3.255",
    "192.0.4.0",
    "169.254.169.254",
    "2001:db8::7",
    "2001:db8::8",
    "2001:db9::",
];

fn some(random: &mut Rng, words: &[&str], counts: std::ops::Range<usize>) -> String {
    let count = random.usize(counts);
    random
        .choose_multiple(words.iter().copied(), count)
        .join(" ")
}

fn one<'w>(random: &mut Rng, words: &[&'w str]) -> &'w str {
    words[random.usize(..words.len())]
}

fn short_rule(random: &mut Rng) -> String {
    let mut ends = [(); 2].map(|()| some(random, &ZONES, 1..4));
    if random.bool() {
        let end = &mut ends[random.usize(..2)];
        *end = format!("{end} {}", some(random, &NETWORKS, 1..5));
    }
    let [from, to] = ends;
    let element = one(random, &["allow", "allow", "deny"]);
    let traffic = [
        "tcp='1 3-4'",
        "udp='2-3'",
        "icmp='echo'",
        "sctp='3'",
        "protocols='gre sctp'",
    ];
    let traffic = some(random, &traffic, 0..3);
    let limits = [
        "",
        "",
        "",
        "stage='audit'",
        "phase='installation'",
        "from_nodes='1'",
        "to_nodes='2'",
    ];
    format!(
        "<{element} from='{from}' to='{to}' {traffic} {}/>",
        one(random, &limits)
    )
}

fn long_rule(random: &mut Rng) -> String {
    let source = one(random, &["a", "pair", "outside"]);
    let target = one(random, &["b", "pair", "outside"]);
    let nodes = one(
        random,
        &[
            "",
            "<source_SnID>1</source_SnID>",
            "<target_SnID>2</target_SnID>",
        ],
    );
    let place = one(
        random,
        &[
            "",
            "<address>listed</address>",
            "<port>3</port>",
            "<address>listed</address><port>2</port>",
        ],
    );
    let element = one(random, &["grant", "grant", "deny"]);
    let permissions = some(random, &["send", "receive", "connect"], 1..3);
    format!(
        "<rules><network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID>{nodes}{place}\
         <{element}>{permissions}</{element}></network_permission></rules>"
    )
}

/// A valid policy with a few random rules, none of them broad.
fn small_policy(random: &mut Rng) -> Policy {
    let declarations = "<contexts><context ScID='11' name='next'/><group name='pair'>a 11 b</group></contexts>\
                        <addresses name='listed'>192.0.2.0/24 192.0.2.7 ::/0 169.254.169.254</addresses>";
    let parse = |rules: &str| Policy::parse(NAME, document("", rules).as_bytes());
    let mut rules = declarations.to_owned();
    for n in 0..6 {
        let rule = if n == 5 {
            long_rule(random)
        } else {
            short_rule(random)
        };
        if parse(&format!("{rules}{rule}")).is_ok() {
            rules += &rule;
        }
    }
    parse(&rules).unwrap()
}

/// Stores some of a policy's rules as sets, whatever their size.
fn broadened(mut policy: Policy, random: &mut Rng) -> Policy {
    for rule in &mut policy.rules {
        match &mut rule.body {
            Body::Access(access) => access.is_broad = random.u8(..4) != 0,
            // A rule from outside to outside has no lists.
            Body::Permission(permission) => {
                let ends = [&permission.ends.source, &permission.ends.target];
                permission.is_broad = ends.iter().any(|end| !end.contains(ScId::OUTSIDE));
            }
            _ => {}
        }
    }
    policy
}

/// The engine's decisions at many points. The rule is left out, because either of two that say the same may be named.
fn decisions(compiled: &Compiled) -> Vec<Decision> {
    let mut all = Vec::new();
    let on = |scid, node| Peer {
        scid: ScId(scid),
        snid: SnId::from_u16(node),
    };
    let zones = [
        on(2, 1),
        on(10, 1),
        on(10, 2),
        on(11, 2),
        on(12, 1),
        on(20, 1),
        on(20, 2),
        on(30, 2),
    ];
    let addresses = ADDRESSES.map(|text| Address::of(text.parse().unwrap()));
    for phase in [Phase::Installation, Phase::Execution] {
        let policy = compiled.policy().at(Moment { phase, time: 0 });
        for zone in zones {
            let inside = zones.map(|other| (other, Address(0, 0)));
            for (other, address) in inside
                .into_iter()
                .chain(addresses.map(|address| (Peer::OUTSIDE, address)))
            {
                for [port, own_port] in [[0, 0], [1, 2], [2, 3], [3, 5], [4, 1]] {
                    let remote = Remote {
                        address,
                        port,
                        own_port,
                    };
                    for [source, target] in [[zone, other], [other, zone]] {
                        all.extend([
                            policy.network_connect(source, target, &remote),
                            policy.network_datagram(source, target, &remote),
                            policy.network_reply(source, target, &remote),
                            policy.network_multicast(source, target, &remote),
                            policy.sctp_association(source, target, &remote),
                        ]);
                    }
                }
                all.push(policy.process(
                    zone.scid,
                    zone.snid,
                    other.scid,
                    ProcessPermission::Signal,
                ));
                all.push(policy.protocol_packet(
                    zone.scid,
                    zone.snid,
                    47,
                    Far::Outside(address),
                    Opener::Unknown,
                ));
            }
        }
    }
    all.into_iter()
        .map(|decision| Decision {
            rule: 0,
            ..decision
        })
        .collect()
}

#[test]
fn broad_rules_decide_as_their_expansions_do() {
    let mut random = Rng::with_seed(1);
    for _ in 0..scaled(150) {
        let model = small_policy(&mut random);
        let broad = Compiled::of(broadened(model.clone(), &mut random)).unwrap();
        let expanded = Compiled::of(model).unwrap();
        let rules = &broad.model().rules;
        assert!(decisions(&expanded) == decisions(&broad), "{rules:#?}");
        assert!(decide_alike(&expanded, &broad), "{rules:#?}");

        // The module relies on these to cache verdicts and to relay packets.
        let summary = |compiled: &Compiled| {
            let policy = compiled.policy();
            let meta = policy.meta();
            let mut told_apart = [ScId::KERNEL; 8];
            let len = policy.zones_told_apart_by_node(&mut told_apart).unwrap();
            let flags = [
                meta.has_port_rules(),
                meta.has_requests(),
                meta.names_client_ports(),
                meta.has_zone_denies(),
                meta.has_sctp(),
                meta.has_sctp_zone_denies(),
                meta.has_protocols(),
                meta.has_node_rules() && len != 0,
            ];
            (flags, told_apart[..len].to_vec())
        };
        // Expansion drops what earlier rules have said, so it can need less.
        let (needed, needed_zones) = summary(&expanded);
        let (flags, zones) = summary(&broad);
        assert!(
            needed
                .iter()
                .zip(flags)
                .all(|(needed, flag)| flag || !needed),
            "{rules:#?}"
        );
        assert!(
            needed_zones.iter().all(|zone| zones.contains(zone)),
            "{rules:#?}"
        );
    }
}

#[test]
fn a_comparison_finds_the_same_changes_in_broad_rules() {
    let mut random = Rng::with_seed(2);
    for _ in 0..scaled(100) {
        let model = small_policy(&mut random);
        let mut without_last = model.clone();
        without_last.rules.pop();
        let differs = |before: Policy, after: Policy| {
            let [before, after] = [before, after].map(|model| Compiled::of(model).unwrap());
            let permits = |policy| {
                decisions(policy)
                    .into_iter()
                    .map(|decision| decision.permit)
            };
            (
                permits(&before).ne(permits(&after)),
                !decide_alike(&before, &after),
            )
        };
        let (is_seen_at_points, is_found) = differs(without_last.clone(), model.clone());
        assert!(is_found || !is_seen_at_points, "{:#?}", model.rules);
        let (_, is_found_in_sets) = differs(
            broadened(without_last, &mut random),
            broadened(model.clone(), &mut random),
        );
        assert_eq!(is_found_in_sets, is_found, "{:#?}", model.rules);
    }
}

/// So many zones from ScID 100, which the group `all` has, and some rules.
fn with_zones(count: u32, rules: &str) -> String {
    let zones = (100..100 + count).map(|scid| format!("<zone name='z{scid}' ScID='{scid}'/>"));
    let group = format!(
        "<contexts><group name='all'>100-{}</group></contexts>",
        99 + count
    );
    document("", &format!("{}{group}\n{rules}", String::from_iter(zones)))
}

/// Every second address from 11.0.0.0 on.
fn block_list(count: u32) -> String {
    let addresses = (0..count).map(|n| format!("{}\n", Ipv4Addr::from_bits(0x0B00_0000 + 2 * n)));
    format!(
        "<addresses name='blocked'>{}</addresses>",
        String::from_iter(addresses)
    )
}

fn image_len(source: &str) -> usize {
    read(source).compile(&INPUT).unwrap().len()
}

#[test]
fn a_block_list_is_stored_once_for_all_zones_and_directions() {
    let grants = "<allow from='all' to='outside' tcp='443'/><allow from='z100' to='outside' protocols='gre'/>";
    let denies = "<deny from='all' to='blocked'/><deny from='blocked' to='all'/>";
    let source = with_zones(500, &format!("{}{grants}{denies}", block_list(100_000)));
    let policy = Compiled::of(read(&source)).unwrap();
    let added = policy.image().len() - image_len(&with_zones(500, grants));
    assert!(added < 36 * 100_000, "{added}");
    for (question, expected) in [
        ("z599 connect outside:11.0.0.2 port 443", "denied"),
        ("z599 connect outside:11.0.0.3 port 443", "allowed"),
        ("z100 connect outside:11.3.13.62 port 443", "denied"),
        ("z100 connect outside:11.3.13.64 port 443", "allowed"),
        ("z100 gre outside:11.0.0.2", "denied"),
        ("z100 gre outside:11.0.0.3", "allowed"),
    ] {
        assert_eq!(verdict(&policy, question).name(), expected, "{question}");
    }
}

#[test]
fn a_changed_list_is_compared_whole_although_each_zone_has_rules_of_its_own() {
    let own = (100..600).map(|zone| format!("<allow from='z{zone}' to='outside' tcp='{zone}'/>"));
    let rules = format!(
        "{}{}<deny from='all' to='blocked'/>",
        block_list(20_000),
        String::from_iter(own)
    );
    let before = with_zones(500, &rules);
    let after = before.replace("\n11.0.0.2\n", "\n");
    let [before, after] = [before, after].map(|source| Compiled::of(read(source)).unwrap());
    let found = PolicyDifference::between(&before, &after);
    assert!(!found.incomplete);
    assert_eq!(found.changes.len(), 500);
}

#[test]
fn a_group_that_reaches_itself_takes_a_few_bytes() {
    let rules = "<allow from='all' to='all' tcp='80 443'/><deny from='100-2599' to='2600-5099'/>";
    let policy = Compiled::of(read(with_zones(5000, rules))).unwrap();
    let added = policy.image().len() - image_len(&with_zones(5000, ""));
    assert!(added < 1000, "{added}");
    for (question, expected) in [
        ("z5099 connect z100 port 443", "allowed"),
        ("z5099 connect z100 port 444", "denied"),
        ("z100 connect z2599 port 80", "allowed"),
        ("z100 connect z2600 port 80", "denied"),
        ("z100 connect a port 80", "denied"),
    ] {
        assert_eq!(verdict(&policy, question).name(), expected, "{question}");
    }
}

#[test]
fn a_comparison_shows_a_metadata_service_that_is_named_within_a_wider_grant() {
    let wide = "<allow from='a' to='outside' tcp='80'/>";
    let named = format!("{wide}<allow from='a' to='169.254.169.254' tcp='80'/>");
    let other = format!("{wide}<allow from='a' to='169.254.169.253' tcp='80'/>");
    let [wide, named, other] =
        [wide, &named, &other].map(|rules| Compiled::of(read(document("", rules))).unwrap());
    assert!(!decide_alike(&wide, &named));
    assert!(decide_alike(&wide, &other));
}

#[test]
fn many_pairs_may_have_many_ports() {
    let ports = String::from_iter((0..33).map(|n| format!("{} ", 9100 + 3 * n)));
    let list = format!("<allow from='z100' to='101-299' tcp='{ports}'/>");
    let overlapping =
        (0..70).map(|n| format!("<allow from='a' to='b' tcp='{}-{}'/>", 1000 + n, 1100 + n));
    let policy = Compiled::of(read(with_zones(
        200,
        &(list + &String::from_iter(overlapping)),
    )))
    .unwrap();
    for (question, expected) in [
        ("z100 connect z299 port 9196", "allowed"),
        ("z100 connect z299 port 9195", "denied"),
        ("a connect b port 1000-1169", "allowed"),
        ("a connect b port 1170", "denied"),
    ] {
        assert_eq!(verdict(&policy, question).name(), expected, "{question}");
    }
}

#[test]
fn each_limit_of_the_image_names_a_line() {
    let refusal = |source: &str| read(source).compile(&INPUT).unwrap_err().to_string();
    let hosted = "<contexts><context ScID='100-1300000' name='many'/></contexts>\n\
                  <rules><hosting><SnID>1</SnID><ScID>many</ScID></hosting></rules>";
    let message = refusal(&document("", hosted));
    assert!(
        message.starts_with("line 3: the compiled policy would have "),
        "{message}"
    );
    assert!(
        message.contains(&format!("the limit is {MAX_LEN};")),
        "{message}"
    );

    let rules = |count| {
        String::from_iter(
            (1..=count).map(|port| format!("<allow from='a' to='all' tcp='{port}'/>\n")),
        )
    };
    assert!(image_len(&with_zones(300, &rules(4096))) < MAX_LEN);
    let message = refusal(&with_zones(300, &rules(4097)));
    assert!(message.starts_with("line 4099: "), "{message}");
    assert!(message.contains("the limit is 4096;"), "{message}");
}

#[test]
fn a_packet_filter_limits_the_lists_that_it_would_hold() {
    let ports = String::from_iter((1..=101).map(|n| format!("{} ", 2 * n)));
    let with = |attributes, ends| {
        errors(document(
            attributes,
            &format!("{}\n<allow {ends} tcp='{ports}'/>", block_list(10_000)),
        ))
    };
    assert_eq!(
        with(" perimeter='closed'", "from='blocked' to='a'"),
        "too-many-entries@10003"
    );
    assert_eq!(with(" perimeter='closed'", "from='a' to='blocked'"), "");
    assert_eq!(with("", "from='blocked' to='a'"), "");
    assert_eq!(
        with("", "from='blocked' to='default'"),
        "too-many-entries@10003"
    );
}

#[test]
fn a_part_needs_consent_for_a_broad_grant_and_none_within_itself() {
    let files = |p: &str, q: &str| {
        let main = format!(
            "<DSP xmlns='{NAMESPACE}' mode='enforcing'><includes><include href='p.xml' contexts='1000-5999'/>\
             <include href='q.xml' contexts='6000-9999'/></includes></DSP>"
        );
        let part = |name, range, rules| {
            let context = format!("<contexts><context name='{name}' ScID='{range}'/></contexts>");
            (
                format!("{name}.xml"),
                format!("<part xmlns='{NAMESPACE}'>{context}\n{rules}</part>"),
            )
        };
        let files = [
            (NAME.to_owned(), main),
            part("p", "1000-5999", p),
            part("q", "6000-9999", q),
        ];
        pack(&files.map(|(name, text)| File {
            name,
            bytes: text.into(),
        }))
    };
    let p = "<allow from='p' to='p'/><allow from='1000-1099' to='6000-6099' tcp='80 82'/>";
    let policy = Compiled::of(read(files(
        p,
        "<allow from='1000-1049' to='6000-6199' tcp='80'/>",
    )))
    .unwrap();
    for (question, expected) in [
        ("5999 connect 1000 port 1", "allowed"),
        ("1049 connect 6099 port 80", "allowed"),
        ("1050 connect 6099 port 80", "denied"),
        ("1049 connect 6100 port 80", "denied"),
        ("1049 connect 6099 port 82", "denied"),
    ] {
        assert_eq!(verdict(&policy, question).name(), expected, "{question}");
    }
    assert_eq!(
        errors(files("<allow from='p' to='q'/>", "")),
        "too-many-entries@2"
    );
}

#[test]
fn a_damaged_section_of_sets_is_refused_or_harmless() {
    let mut random = Rng::with_seed(3);
    let rules = "<allow from='a 192.0.2.0/24' to='b c 2001:db8::/32' tcp='1 3'/><deny from='b c' to='a' to_nodes='1'/>";
    let mut model = read(document("", rules));
    for rule in &mut model.rules {
        if let Body::Access(access) = &mut rule.body {
            access.is_broad = true;
        }
    }
    let image = model.compile(&INPUT).unwrap();
    let descriptor = dsi_engine::image::body(23);
    let start = u32::from_le_bytes(image[descriptor + 4..][..4].try_into().unwrap()) as usize;
    let mut refused = 0;
    for at in start..image.len() {
        let mut damaged = image.clone();
        damaged[at] ^= 1 << random.u8(..8);
        match Image::validate(&damaged) {
            Err(_) => refused += 1,
            Ok(_) if at % 8 != 0 => {}
            Ok(_) => assert!(
                !decisions(&Compiled::of_signed(model.clone(), damaged).unwrap()).is_empty()
            ),
        }
    }
    assert!(refused > (image.len() - start) / 2, "{refused}");
}

#[test]
fn a_host_name_in_place_of_a_zone_suggests_names() {
    let refusal = |rules| {
        Policy::parse(NAME, document("", rules).as_bytes())
            .unwrap_err()
            .to_string()
    };
    let message = refusal("<allow from='a' to='api.example.com' tcp='443'/>");
    assert!(
        message.contains("to=\"outside\" names=\"api.example.com\""),
        "{message}"
    );
    let message = refusal("<zone name='shop.app' ScID='40'/><allow from='a' to='shopp.app'/>");
    assert!(message.contains("did you mean shop.app?"), "{message}");
}

#[test]
fn a_pasted_list_gets_one_error_at_its_place() {
    let with = |lines: &str| {
        let rules = format!("<addresses name='drop'>{lines}</addresses><deny from='a' to='drop'/>");
        errors(document("", &rules))
    };
    assert_eq!(
        with("\r\n192.0.2.0/24\r\n<!-- more -->\r\n198.51.100.0/24\r\n"),
        ""
    );
    assert_eq!(
        with("\r\n192.0.2.0/24\r\n<!-- more -->\r\n198.51.100.1/24\r\n"),
        "host-bits@5"
    );
    assert_eq!(
        with("\n192.0.2.0/24 ; SBL1\n198.51.100.0/24 ; SBL2\n"),
        "bad-address@3"
    );
    assert_eq!(
        with("# Some list\n# of today\n192.0.2.0/24\n"),
        "bad-address@2"
    );
}

#[test]
fn a_long_deny_list_with_a_private_network_causes_a_warning() {
    let with = |count, to| {
        let rules = format!("<deny from='a' to='{to}'/>{}", block_list(count));
        warnings(document("", &rules))
    };
    assert_eq!(with(200, "blocked 10.0.0.0/8"), "private-in-list@2");
    assert_eq!(with(200, "blocked"), "");
    assert_eq!(with(2, "blocked 10.0.0.0/8"), "");
}

#[test]
fn listing_the_zones_whose_nodes_matter_is_bounded() {
    let told_apart = |count: u32| {
        let rules =
            (0..count).map(|n| format!("<allow from='{}' to='100-4099' to_nodes='5'/>", 5000 + n));
        let contexts = "<contexts><context ScID='100-9999' name='many'/></contexts>";
        let policy = Compiled::of(read(document(
            "",
            &format!("{contexts}{}", String::from_iter(rules)),
        )))
        .unwrap();
        policy
            .policy()
            .zones_told_apart_by_node(&mut [ScId::KERNEL; 4096])
    };
    assert_eq!(told_apart(3), Some(4000));
    assert_eq!(told_apart(2100), None);
}
