// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of what image version 7 adds: required encryption and the perimeter.

use crate::support::documents::{decide_alike, former};
use dsi_engine::image::{flags, header};
use dsi_engine::{Image, Moment, ScId};
use dsp_schema::analysis::{ChangeKind, Compiled, PolicyChange, PolicyDifference, Set};
use dsp_schema::input::files::{File, pack};
use dsp_schema::{Defaults, IncrementalPolicy, NAMESPACE, Policy};
use sha2::{Digest, Sha256};

const PLAIN: &str = "<allow from='web' to='db' tcp='5432'/>";
const ENCRYPTED: &str = "<allow from='web' to='db' tcp='5432' encryption='required'/>";

fn document(settings: &str, rules: &str) -> String {
    format!(
        "<DSP xmlns='{NAMESPACE}' mode='enforcing' {settings}><zone name='web' ScID='10'/><zone name='db' ScID='11'/>\
         <zone name='log' ScID='12'/>{rules}</DSP>"
    )
}

fn long_form(attributes: &str, target: &str, effect: &str) -> String {
    format!(
        "<network_permission {attributes}><source_ScID>web</source_ScID><target_ScID>{target}</target_ScID>\
         <{effect}>connect</{effect}></network_permission>"
    )
}

/// Under the former defaults, a policy requires no encryption unless it says so.
fn compiled(settings: &str, rules: &str) -> Compiled {
    former(document(settings, rules))
}

/// Whether web, db, log and default must use the tunnel, after every rule has expired.
fn must_encrypt(compiled: &Compiled) -> [bool; 4] {
    let moment = Moment {
        time: u64::MAX - 1,
        ..Moment::FIRST
    };
    [10, 11, 12, 2].map(|zone| compiled.policy().at(moment).must_encrypt(ScId(zone)))
}

#[test]
fn only_the_new_settings_need_version_7() {
    let format = |settings, rules| compiled(settings, rules).policy().meta().format();
    assert_eq!(format("encryption='optional' perimeter='open'", PLAIN), 6);
    assert_eq!(format("encryption='required'", PLAIN), 7);
    assert_eq!(format("perimeter='closed'", PLAIN), 7);
    assert_eq!(format("", ENCRYPTED), 7);
    let closed = compiled("perimeter='closed'", "");
    assert!(closed.policy().meta().has_perimeter() && !closed.policy().meta().encrypts());
}

#[test]
fn a_rule_requires_the_tunnel_for_its_zones_whatever_its_conditions() {
    let conditional = "encryption='required' stage='audit' until='2030-01-01T00:00:00Z'";
    for rules in [
        ENCRYPTED.to_owned(),
        format!("{PLAIN}{ENCRYPTED}{ENCRYPTED}"),
        format!("<allow from='web' to='db' {conditional}/>"),
        format!("<rules>{}</rules>", long_form(conditional, "db", "grant")),
    ] {
        assert_eq!(
            must_encrypt(&compiled("", &rules)),
            [true, true, false, false],
            "{rules}"
        );
    }
    assert_eq!(must_encrypt(&compiled("", PLAIN)), [false; 4]);
    assert_eq!(
        must_encrypt(&compiled("encryption='required'", "")),
        [true; 4]
    );
}

#[test]
fn a_rule_that_adds_only_encryption_is_not_a_repetition() {
    let repeats = |second| {
        let text = document("", &format!("{PLAIN}{second}"));
        let dsp = Policy::parse("policy.xml", text.as_bytes()).unwrap();
        dsp.warnings("policy.xml", text.as_bytes(), 0).is_some()
    };
    assert_eq!([repeats(PLAIN), repeats(ENCRYPTED)], [true, false]);
}

#[test]
fn denies_rules_for_outside_and_parts_cannot_require_encryption() {
    let long = |target, effect| {
        format!(
            "<rules>{}</rules>",
            long_form("encryption='required'", target, effect)
        )
    };
    for (rule, message) in [
        (
            "<deny from='web' to='db' encryption='required'/>",
            "allows nothing",
        ),
        (&long("db", "deny"), "allows nothing"),
        (
            "<allow from='web' to='db 192.0.2.1' encryption='required'/>",
            "outside the cluster",
        ),
        (
            "<allow from='outside' to='db' encryption='required'/>",
            "outside the cluster",
        ),
        (&long("outside", "grant"), "outside the cluster"),
    ] {
        let error = Policy::parse("policy.xml", document("", rule).as_bytes())
            .unwrap_err()
            .to_string();
        assert!(error.contains(message), "{rule}: {error}");
    }
    let with_part = |attribute| {
        let main = document(
            "",
            "<includes><include href='a.xml' contexts='20'/></includes>",
        );
        let part = format!(
            "<part xmlns='{NAMESPACE}'><zone name='a' ScID='20'/><allow from='a' to='a' {attribute}/></part>"
        );
        let files = [("main.xml", main), ("a.xml", part)].map(|(name, text)| File {
            name: name.into(),
            bytes: text.into(),
        });
        Policy::parse("main.xml", &pack(&files))
    };
    with_part("").unwrap();
    let error = with_part("encryption='required'").unwrap_err().to_string();
    assert!(error.contains("only in the main document"), "{error}");
}

#[test]
fn an_image_whose_version_or_flags_do_not_match_is_refused() {
    let is_valid = |compiled: &Compiled, format: u8, toggled: u32| {
        let mut image = compiled.image().to_vec();
        image[7] = format;
        for (byte, bits) in image[header::FLAGS..].iter_mut().zip(toggled.to_le_bytes()) {
            *byte ^= bits;
        }
        Image::validate(&image).is_ok()
    };
    let (plain, encrypted) = (compiled("", PLAIN), compiled("", ENCRYPTED));
    assert!(is_valid(&plain, 7, flags::PERIMETER) && is_valid(&encrypted, 7, 0));
    assert!(!is_valid(&plain, 7, 0));
    assert!(!is_valid(&plain, 6, flags::PERIMETER));
    assert!(!is_valid(&plain, 6, flags::ENCRYPT_ALL));
    assert!(!is_valid(&plain, 7, flags::ENCRYPT_ZONES));
    assert!(!is_valid(&encrypted, 6, flags::ENCRYPT_ZONES));
    assert!(!is_valid(
        &encrypted,
        7,
        flags::ENCRYPT_ZONES | flags::PERIMETER
    ));
}

#[test]
fn a_difference_lists_the_settings_and_the_zones() {
    let (plain, encrypted) = (compiled("", PLAIN), compiled("", ENCRYPTED));
    let found = PolicyDifference::between(
        &plain,
        &compiled("encryption='required' perimeter='closed'", PLAIN),
    );
    let settings: Vec<_> = found
        .changes
        .iter()
        .filter_map(|change| match change {
            PolicyChange::Setting(setting) => Some((setting.name, setting.after)),
            _ => None,
        })
        .collect();
    assert_eq!(
        settings,
        [("encryption", "required"), ("perimeter", "closed")]
    );
    for (before, after, required) in [(&plain, &encrypted, true), (&encrypted, &plain, false)] {
        let changes = PolicyDifference::between(before, after)
            .decisions()
            .into_iter()
            .map(|it| it.what);
        let zones = Set::range(10, 11);
        assert_eq!(
            changes.collect::<Vec<_>>(),
            [ChangeKind::Encryption { zones, required }]
        );
    }
    assert!(decide_alike(&encrypted, &encrypted));
}

#[test]
fn incremental_parsing_keeps_a_rules_encryption() {
    let rules = [
        long_form("encryption='required'", "db", "grant"),
        long_form("", "log", "grant"),
    ]
    .concat();
    let old = document("", &format!("<rules>{rules}</rules>"));
    let new = format!("{old}\n");
    let parser = IncrementalPolicy::parse("policy.xml", old.as_bytes(), Defaults::Safe).unwrap();
    let edits = [[old.len().try_into().unwrap(), 0, 1]];
    let hash = Sha256::digest(&new).into();
    let parser = parser
        .change("policy.xml", old.as_bytes(), new.as_bytes(), &edits, hash)
        .unwrap();
    assert!(parser.was_partial());
    assert_eq!(
        *parser.policy(),
        Policy::parse("policy.xml", new.as_bytes()).unwrap()
    );
}
