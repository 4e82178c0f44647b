// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Incremental parsing of `<allow>` and `<deny>`, among zones with file rules and sets.

use super::{BETWEEN, BRACKETS, Chain, NAME, Read, packed};
use crate::support::generate::cases;
use dsp_schema::{MAX_GROUPED, NAMESPACE};
use fastrand::Rng;
use proptest::prelude::*;

const DECLARATIONS: [&str; 8] = [
    "<zone name='web' ScID='10' files='audit'><files private='/srv/web' id='own'/><workload unit='web.service' nodes='rack'/></zone>",
    "<zone name='db' ScID='20' mode='permissive'>\n <files write='/a /b:/c'/>\n <files read='/d' stage='audit'/></zone>",
    "<zone name='jobs' ScID='30' nodes='1-5'/>",
    "<addresses name='offices'>192.0.2.0/24 2001:db8::/32</addresses>",
    "<ports name='http'>80 443 alternative</ports>",
    "<ports name='alternative'>8080</ports>",
    "<nodes><node SnID='1' name='a'/><group name='rack'>a 3</group></nodes>",
    "<contexts><group name='all'>web db jobs</group></contexts>",
];

fn document(elements: &[impl AsRef<str>]) -> String {
    let body: String = elements.iter().map(AsRef::as_ref).collect();
    format!("<DSP xmlns='{NAMESPACE}' mode='enforcing' files='confined'>{body}</DSP>")
}

/// A document with `rule` in the middle of other rules, and with `last` and the declarations behind them.
fn around(rule: &str, last: &str) -> String {
    let others = |from: u16| {
        String::from_iter(
            (from..from + 6).map(|port| format!("<allow from='jobs' to='10' udp='{port}'/>\n")),
        )
    };
    document(&[&others(1), rule, &others(11), last, &DECLARATIONS.concat()])
}

/// A rule with any of the attributes. An `<allow>` and a `<deny>` never have the same lists.
fn rule(random: &mut Rng) -> String {
    let from = random.choice(["web", "db", "all", "jobs default"]).unwrap();
    let rule = random.choice([
        "allow to='db' tcp='http'",
        "allow to='all' udp='53 alternative' from_nodes='rack'",
        "allow to='offices' tcp='22' protocols='gre'",
        "allow to='web' protocols='vrrp' until='2030-01-01T00:00:00Z'",
        "allow to='outside 10.0.0.0/8' names='*.example.com' tcp='http'",
        "allow to='db' unix='/run/db'",
        "deny to='offices'",
        "deny to='db' tcp='80' to_nodes='a'",
    ]);
    let id = match random.u8(..3) {
        0 => format!(" id='r{}'", random.u64(..)),
        _ => String::new(),
    };
    format!(
        "<{} from='{from}'{id}/>{}",
        rule.unwrap(),
        random.choice(BETWEEN).unwrap()
    )
}

/// Rules, with the declarations and a rule of the long form anywhere among them.
fn elements(random: &mut Rng) -> Vec<String> {
    let mut elements = Vec::from_iter((0..60).map(|_| rule(random)));
    let long = "<rules><network_permission><source_ScID>web</source_ScID><target_ScID>outside</target_ScID>\
                <address>offices</address><port>http</port><grant>connect</grant></network_permission></rules>";
    for other in DECLARATIONS.into_iter().chain([long]) {
        elements.insert(random.usize(..=elements.len()), other.to_owned());
    }
    elements
}

proptest! {
    #![proptest_config(cases(100))]

    #[test]
    fn changes_among_declarations_are_parsed_incrementally(seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let mut elements = elements(random);
        let mut chain = Chain::new(document(&elements));
        for _ in 0..10 {
            let at = random.usize(..elements.len());
            let is_rule = elements[at].contains(" from=");
            match random.u8(..3) {
                0 if is_rule => drop(elements.remove(at)),
                1 => {
                    let moved = elements.remove(at);
                    elements.insert(random.usize(..elements.len()), moved);
                }
                _ => elements.insert(at, rule(random)),
            }
            prop_assert_eq!(chain.to(document(&elements)), Read::Partly);
        }
    }

    #[test]
    fn no_edit_hides_a_rule_or_shows_one(seed: u64) {
        let random = &mut Rng::with_seed(seed);
        let sound = document(&elements(random));
        let tags = Vec::from_iter(sound.match_indices('<').map(|(at, _)| at));
        let own = [("<zone name='x' ScID='7'>", "</zone>"), ("<allow from='web' to='db'>", "</allow>")];
        for (open, close) in BRACKETS.into_iter().chain(own) {
            let mut places = [(); 2].map(|()| *random.choice(&tags).unwrap());
            places.sort_unstable();
            let [from, to] = places;
            let text = [&sound[..from], open, &sound[from..to], close, &sound[to..]].concat();
            let edits = [[from, 0, open.len()], [to - from, 0, close.len()]];
            Chain::new(&sound).by(text.as_bytes(), &edits.map(|edit| edit.map(|count| count as u32)));
        }
    }
}

#[test]
fn rules_that_stay_follow_their_sets() {
    let text = around("<allow from='web' to='db' tcp='http'/>", "");
    for (from, to, expected) in [
        ("80 443", "80", Read::Wholly),
        (">8080<", ">8081<", Read::Wholly),
        ("name='http'", "name='https'", Read::Refused),
        // No rule names this set.
        ("192.0.2.0/24", "192.0.2.0/25", Read::Partly),
        ("/srv/web", "/srv/www", Read::Partly),
        ("/srv/web", "/etc", Read::Refused),
    ] {
        assert_eq!(
            Chain::new(&text).to(text.replace(from, to)),
            expected,
            "{to}"
        );
    }
}

#[test]
fn a_new_rule_is_checked_against_unchanged_rules() {
    let ports = |count| String::from_iter((1..=count).map(|n| format!("{} ", 2 * n)));
    let names = |prefix| {
        String::from_iter(
            (0..dsi_engine::image::HostGrant::MAX_COUNT / 2 + 1)
                .map(|n| format!("{prefix}{n}.example ")),
        )
    };
    for [stays, comes] in [
        ["allow", "deny"].map(|it| format!("<{it} from='all' to='offices' protocols='gre'/>")),
        [
            format!("<allow from='all' to='db' tcp='{}'/>", ports(1024)),
            "<allow from='jobs' to='all' tcp='9999'/>".to_owned(),
        ],
        ["a", "b"].map(|it| format!("<allow from='web' to='outside' names='{}'/>", names(it))),
        [
            "<allow from='web' to='db' id='x'/>".to_owned(),
            "<zone name='x' ScID='7'><files read='/x' id='x'/></zone>".to_owned(),
        ],
    ] {
        let mut chain = Chain::new(around(&stays, ""));
        assert_eq!(
            chain.to(around(&stays, &comes)),
            Read::Refused,
            "{comes:.80}"
        );
        assert_eq!(chain.to(around("", &comes)), Read::Partly, "{comes:.80}");
    }
}

#[test]
fn rules_that_a_removed_rule_made_redundant_count_again() {
    let ports = String::from_iter((1..=600).map(|n| format!("{} ", 2 * n)));
    let both = format!("<allow from='web' to='db' tcp='{ports}' udp='{ports}'/>");
    let each = ["tcp", "udp"].map(|it| format!("<allow from='web' to='db' {it}='{ports}'/>"));
    let without = around(&each.concat(), "");
    let with = without.replacen("<allow", &format!("{both}<allow"), 1);
    assert_eq!(Chain::new(with).to(without), Read::Refused);
}

#[test]
fn rules_that_stay_count_towards_the_members_of_sets() {
    let members = String::from_iter((1..=20_000).map(|n| format!("{} ", 2 * n)));
    let label = "<socket_label><protocol>tcp</protocol><port>many</port><new_ScID>web</new_ScID></socket_label>";
    let text = |count: usize| {
        around(
            "",
            &format!(
                "<ports name='many'>{members}</ports><rules>{}</rules>",
                label.repeat(count)
            ),
        )
    };
    let most = MAX_GROUPED / 20_000;
    assert_eq!(Chain::new(text(most - 1)).to(text(most + 1)), Read::Refused);
}

#[test]
fn a_part_cannot_keep_a_set_that_has_moved_to_another_part() {
    let main = document(&[
        "<includes><include href='a.xml' contexts='10'/><include href='b.xml' contexts='20'/></includes>",
    ]);
    let part = |body: &str| format!("<part xmlns='{NAMESPACE}'>{body}</part>");
    let rule = |port| format!("<allow from='web' to='web' tcp='{port}'/>");
    let rules = format!(
        "<zone name='web' ScID='10'/>{}",
        ["1", "2", "http", "3", "4"].map(rule).concat()
    );
    let set = "<ports name='http'>80</ports>";
    let [here, there] = [(set, ""), ("", set)].map(|(a, b)| {
        packed([
            (NAME, main.clone()),
            ("a.xml", part(&(rules.clone() + a))),
            ("b.xml", part(b)),
        ])
    });
    assert_eq!(Chain::new(here).to(there), Read::Refused);
}
