// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of learning from many events and zones at once. `make bench-commands` measures the same shapes.

use std::net::Ipv4Addr;

use dsi_engine::ScId;
use dsp_schema::{
    analysis::{Addition, ProposalError},
    input::files::{self, File},
};

use super::{
    LearnReport, Learner, Options, Widening,
    file_tests::{event, named, remarks_have, rules},
};
use crate::event::{denial::Denial, query::asked};

const ZONES: u32 = 120;

fn zone(number: u32) -> String {
    format!("<zone name=\"z{number}\" ScID=\"{}\"/>\n", 100 + number)
}

fn policy(zones: u32, more: &str) -> String {
    let zones = String::from_iter((0..zones).map(zone));
    format!("<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\">\n{zones}{more}</DSP>\n")
}

fn learned(source: &[u8], events: impl Iterator<Item = Denial>) -> LearnReport {
    let base = named("p.xml", source);
    let options = Options {
        root: "/nonexistent".into(),
        ..Options::default()
    };
    let mut learner = Learner::new(&base, options);
    events.for_each(|event| learner.take(&event));
    LearnReport::new("p.xml", learner.make().unwrap(), Widening::default(), true)
}

/// A connection of `z0` to an address and a port of its own.
fn connection(number: u32) -> Denial {
    Denial {
        reason: "no-permission".into(),
        class: "network".into(),
        permission: "connect".into(),
        hook: "socket_connect".into(),
        protocol: "tcp".into(),
        sscid: 100,
        tscid: ScId::OUTSIDE.0,
        source_port: 40_000,
        target_address: Ipv4Addr::from_bits(0x1700_0000 + number).to_string(),
        target_port: 1000 + number % 50,
        ..Denial::default()
    }
}

fn bpf(number: u32) -> Denial {
    Denial {
        reason: "no-permission".into(),
        class: "system".into(),
        permission: "bpf".into(),
        sscid: 100 + number,
        ..Denial::default()
    }
}

#[test]
fn each_of_many_addresses_gets_its_rule_unless_it_is_denied() {
    let source = policy(1, "<deny from=\"z0\" to=\"23.0.1.0/24\"/>\n");
    let report = learned(source.as_bytes(), (0..1000).map(connection));
    let mut expected = Vec::from_iter((0..256).chain(512..1000).map(connection).map(|event| {
        let (address, port) = (event.target_address, event.target_port);
        format!("<allow from=\"z0\" to=\"{address}\" tcp=\"{port}\"")
    }));
    expected.sort();
    assert_eq!(rules(&report), expected);
    remarks_have(
        &report,
        "seen 256 times: z0 network:connect outside: explicitly denied",
    );
}

#[test]
fn one_wrong_rule_among_many_addresses_fails_the_test() {
    let base = named("p.xml", policy(1, "").as_bytes());
    let questions = (0..200).map(|number| asked(&connection(number), None).unwrap().question);
    let questions = Vec::from_iter(questions);
    let mut additions = Vec::from_iter(questions.iter().map(|question| Addition {
        grant: base.policy.grant(question).unwrap(),
        comment: None,
        about: vec![*question],
    }));
    let try_out = |additions: &[Addition]| {
        let tried = base.policy.try_out(&base.source, additions, &questions);
        tried.map(|proposal| proposal.rules.len())
    };
    assert_eq!(try_out(&additions).unwrap(), 200);

    additions[77].about.clear();
    let undeclared = try_out(&additions);
    assert!(
        matches!(undeclared, Err(ProposalError::Beyond(1))),
        "{undeclared:?}"
    );

    additions.remove(77);
    let missing = try_out(&additions);
    assert!(
        matches!(missing, Err(ProposalError::Refused)),
        "{missing:?}"
    );
}

#[test]
fn many_dangerous_rules_become_comments_and_stay_rejected() {
    let source = policy(ZONES, "").replace('\n', "\r\n");
    let events = || (0..ZONES).map(bpf).chain([connection(0)]);
    let document = learned(source.as_bytes(), events()).document.unwrap();
    assert_eq!(
        document.matches("<!-- <allow from=").count(),
        ZONES as usize
    );
    assert_eq!(document.matches("/> -->\r\n").count(), ZONES as usize);
    assert!(
        document.contains("\n<allow from=\"z0\" to=\"23.0.0.0\""),
        "{document}"
    );

    // The comment for a zone that has been removed does not hide the others.
    let source = document.replace(zone(7).trim(), "");
    let again = learned(
        source.as_bytes(),
        events().filter(|event| event.sscid != 107),
    );
    assert!(again.rules.is_empty() && again.withheld.is_empty());
    assert_eq!(again.left_out.len(), ZONES as usize - 1);
    remarks_have(&again, "the policy has its rule as a comment");
}

#[test]
fn directory_is_proposed_unless_another_of_many_zones_uses_it() {
    let write = |zone: u32, path: String| event(&format!("{} write file_open {path}", 100 + zone));
    let own = (0..ZONES).map(|number| write(number, format!("/var/lib/app{number}/db")));
    // The names of app10 to app19 begin like this one.
    let intruder = write(0, "/var/lib/app1/lock".to_owned());
    let report = learned(policy(ZONES, "").as_bytes(), own.chain([intruder]));
    let expected = (0..ZONES).map(|number| match number {
        0 => "write=\"/var/lib/app0 /var/lib/app1/lock\"".to_owned(),
        1 => "write=\"/var/lib/app1/db\"".to_owned(),
        _ => format!("write=\"/var/lib/app{number}\""),
    });
    assert_eq!(rules(&report), Vec::from_iter(expected));
    let document = report.document.unwrap();
    let last = "\"z119\" ScID=\"219\">\n  <files write=\"/var/lib/app119\" comment=";
    assert!(document.contains(last), "{document}");
}

#[test]
fn many_zones_of_an_included_file_learn_only_delegated_paths() {
    let delegated = (0..ZONES)
        .step_by(2)
        .map(|number| format!(" /var/lib/app{number}"));
    let delegated = String::from_iter(delegated);
    // A private path of the main document is not delegated, which only the parser checks.
    let main = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
        <zone name="db" ScID="10"><files private="/var/lib/app4/db"/></zone>
        <includes><include href="part.xml" contexts="100-999" paths="{delegated}"/></includes></DSP>"#
    );
    let zones = String::from_iter((0..ZONES).map(zone));
    let part = format!("<part xmlns=\"urn:dsi:dsp:1\">{zones}</part>");
    let source = files::pack(
        &[("p.xml", main), ("part.xml", part)].map(|(name, text)| File {
            name: name.to_owned(),
            bytes: text.into(),
        }),
    );
    let base = named("p.xml", &source);
    let options = Options {
        dangerous: true,
        root: "/nonexistent".into(),
        ..Options::default()
    };
    let mut learner = Learner::new(&base, options);
    for number in 0..ZONES {
        learner.take(&event(&format!(
            "{} write file_open /var/lib/app{number}/db",
            100 + number
        )));
    }
    let report = LearnReport::new("p.xml", learner.make().unwrap(), Widening::default(), true);
    let accepted = (0..ZONES).step_by(2).filter(|number| *number != 4);
    let accepted = accepted.map(|number| format!("write=\"/var/lib/app{number}\""));
    assert_eq!(rules(&report), Vec::from_iter(accepted));
    assert_eq!(report.left_out.len(), ZONES as usize / 2 + 1);
    // The learner and the parser give the same advice.
    for path in ["/var/lib/app3", "/var/lib/app4/db"] {
        let why = format!(
            "{path} is not delegated to part.xml; have the main document add it to the part's delegation: \
             <include paths=\"{path}\" ...>"
        );
        assert!(report.left_out.iter().any(|left| left.why == why), "{why}");
    }
}
