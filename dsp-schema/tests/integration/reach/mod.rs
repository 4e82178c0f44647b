// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The chains between zones equal those of a brute-force search, and a comparison finds the new ones between operators.

mod generate;
mod oracle;

use crate::support::documents::{document, read};
use crate::support::generate::scaled;
use dsi_engine::ScId;
use dsp_schema::Zones;
use dsp_schema::analysis::{Chain, Compiled, Reach, ReachQuestion, Topic};
use fastrand::Rng;
use generate::Draft;
use oracle::{Links, distance};
use std::collections::BTreeSet;

/// A time in 2027.
const NOW: u64 = 1_800_000_000;

fn pairs(chain: &Chain) -> Vec<(ScId, ScId)> {
    chain.iter().map(|link| (link.from, link.to)).collect()
}

/// Whether each link exists, has a way, and begins where the last one ended.
fn is_chain(chain: &Chain, links: &Links) -> bool {
    chain.array_windows().all(|[a, b]| a.to == b.from)
        && (chain.iter()).all(|it| links.contains(&(it.from, it.to)) && !it.ways.is_empty())
}

#[test]
fn chains_equal_a_brute_force_search() {
    let mut lengths = BTreeSet::new();
    for seed in 0..scaled(400) {
        let random = &mut Rng::with_seed(seed.into());
        let draft = Draft::random(random);
        let (policy, text) = (draft.compile(), draft.text());
        let (zones, all_links) = (oracle::zones(&policy), oracle::links(&policy));
        let reach = Reach::new(&policy, NOW);
        for (from, to) in zones.iter().flat_map(|a| zones.iter().map(|b| (*a, *b))) {
            if from == to && !policy.is_of_accounts(from) {
                continue;
            }
            // Most chains would otherwise pass through `default`.
            let is_excepted =
                |it: &ScId| random.u8(..if *it == ScId::DEFAULT { 2 } else { 8 }) == 0;
            let mut closed = Vec::from_iter(zones.iter().copied().filter(is_excepted));
            let question = ReachQuestion {
                from: Zones::one(from),
                to: Zones::one(to),
                except: closed.iter().copied().collect(),
            };
            let chains = reach.chains(&question, usize::MAX);
            let context = || format!("seed {seed}, {question:?}\n{chains:?}\n{text}");
            // Each chain is a shortest one among those that avoid the earlier ones, and none is left at the end.
            let mut links = all_links.clone();
            for chain in &chains {
                let pairs = pairs(chain);
                let bridges = Vec::from_iter(pairs[1..].iter().map(|it| it.0));
                let expected = distance(&links, from, to, &closed);
                assert_eq!(Some(chain.len()), expected, "{}", context());
                assert!(
                    is_chain(chain, &links)
                        && (pairs[0].0, pairs[pairs.len() - 1].1) == (from, to)
                        && !bridges.iter().any(|it| closed.contains(it)),
                    "{}",
                    context()
                );
                lengths.insert(chain.len());
                closed.extend(bridges);
                links.remove(&(from, to));
            }
            assert_eq!(distance(&links, from, to, &closed), None, "{}", context());
        }
    }
    assert!(lengths.is_superset(&BTreeSet::from([1, 2, 3, 4])));
}

/// Whether a link lies on a chain between two operators, with no other zone of an operator as a bridge.
fn joins_operators(policy: &Compiled, links: &Links, (from, to): (ScId, ScId)) -> bool {
    let operators = oracle::operators(policy);
    let leads = |start: ScId, end: ScId, other_end: ScId| {
        let closed = Vec::from_iter(operators.keys().copied().chain([other_end]));
        start == end || distance(links, start, end, &closed).is_some()
    };
    let all = || operators.iter();
    let may_end = |zone: ScId, end: ScId| zone == end || !operators.contains_key(&end);
    let mut heads = all().filter(|(it, _)| may_end(**it, from) && leads(**it, from, to));
    ![from, to].contains(&ScId::OUTSIDE)
        && heads.any(|(head, own)| {
            let mut tails = all().filter(|(it, _)| may_end(**it, to) && leads(to, **it, from));
            tails.any(|(_, other)| other != own || policy.is_of_accounts(*head))
        })
}

#[test]
fn a_comparison_finds_a_chain_exactly_if_a_new_link_joins_operators() {
    let mut outcomes = BTreeSet::new();
    for seed in 0..scaled(240) {
        let random = &mut Rng::with_seed(u64::from(seed) + (1 << 32));
        let draft = Draft::random(random);
        let versions = [draft.changed(random), draft].map(|draft| {
            let policy = draft.compile();
            (oracle::links(&policy), policy, draft.text())
        });
        for [(old_links, old, old_text), (links, new, text)] in
            [[0, 1], [1, 0]].map(|order| order.map(|it| &versions[it]))
        {
            let chains = Reach::new(new, NOW).new_chains(old, usize::MAX);
            let context = || format!("seed {seed}\n{chains:?}\n{old_text}\n{text}");
            let found = BTreeSet::from_iter(chains.iter().flat_map(pairs));
            for link in links.difference(old_links) {
                let is_missed = joins_operators(new, links, *link) && !found.contains(link);
                assert!(!is_missed, "{link:?}, {}", context());
            }
            let operators = oracle::operators(new);
            for chain in &chains {
                let (from, to) = (chain[0].from, chain[chain.len() - 1].to);
                assert!(
                    is_chain(chain, links)
                        && pairs(chain).iter().any(|it| !old_links.contains(it))
                        && (operators[&from] != operators[&to] || new.is_of_accounts(from)),
                    "{}",
                    context()
                );
            }
            outcomes.insert(chains.is_empty());
        }
    }
    assert_eq!(outcomes.len(), 2);
}

/// The chains for a question about the zones a, b and c, each as the kinds of its links' first ways.
fn kinds(rules: &str, question: &str) -> Vec<String> {
    let policy = Compiled::of(read(document("", rules))).unwrap();
    let Topic::Reach(question) = policy
        .queries("question", question)
        .unwrap()
        .remove(0)
        .topic
    else {
        panic!("{question}");
    };
    let chains = Reach::new(&policy, NOW).chains(&question, 10);
    let kinds = |chain: &Chain| Vec::from_iter(chain.iter().map(|it| it.ways[0].kind)).join(" ");
    chains.iter().map(kinds).collect()
}

#[test]
fn a_broadcast_links_two_zones_but_outside_is_no_bridge() {
    let rules = |to, traffic| {
        format!("<allow from='a' to='{to}' {traffic}/><allow from='outside' to='b' {traffic}/>")
    };
    assert_eq!(
        kinds(&rules("10.0.0.0/24", "udp='53'"), "a reach b"),
        ["network"]
    );
    assert_eq!(kinds(&rules("9.9.9.9", "udp='53'"), "a reach b"), [""; 0]);
    assert_eq!(kinds(&rules("outside", "tcp='53'"), "a reach b"), [""; 0]);
}

#[test]
fn a_grant_by_host_name_is_a_link_until_it_expires() {
    for (until, expected) in [("2040", &["network"][..]), ("2020", &[])] {
        let rule = format!(
            "<allow from='a' to='outside' names='example.org' tcp='443' until='{until}-01-01T00:00:00Z'/>"
        );
        assert_eq!(kinds(&rule, "a reach outside"), expected);
    }
}

#[test]
fn a_rule_for_some_nodes_is_a_link_only_if_they_may_host_its_zones() {
    for (node, expected) in [(1, &["network"][..]), (2, &[])] {
        let rules = format!(
            "<zone name='h' ScID='40' nodes='1'/><allow from='h' to='b' from_nodes='{node}' tcp='1'/>"
        );
        assert_eq!(kinds(&rules, "h reach b"), expected);
    }
}

#[test]
fn excepting_one_account_leaves_the_others_as_bridges() {
    let rules = "<accounts name='u' users='2000-2009' ScID='102000'/>\
                 <allow from='a' to='u' tcp='1'/><allow from='u' to='b' tcp='1'/>";
    assert_eq!(kinds(rules, "a reach b except u/2001"), ["network network"]);
    assert_eq!(kinds(rules, "a reach b except u"), [""; 0]);
    assert_eq!(
        kinds(rules, "u/2001 reach u/2002 except a"),
        ["network answer"]
    );
}

#[test]
fn a_long_chain_is_found_although_each_zone_seems_to_have_a_shortcut() {
    // A grant of another protocol makes `default` a candidate, but this one has a peer outside.
    let zones = (0..30).map(|n| {
        format!(
            "<zone name='z{n}' ScID='{}'/><allow from='z{n}' to='192.0.2.1' protocols='gre'/>",
            100 + n
        )
    });
    let steps = (1..30).map(|n| format!("<allow from='z{}' to='z{n}' tcp='80'/>", n - 1));
    let rules = String::from_iter(zones.chain(steps));
    assert_eq!(kinds(&rules, "z0 reach z29"), [["network"; 29].join(" ")]);
    assert_eq!(kinds(&rules, "z0 reach a"), [""; 0]);
}
