// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of signed and pinned programs: the language, image version 8 and its validation.

use dsi_engine::image::{DESCRIPTOR_LEN, HEADER_LEN, ProgramEntry, header};
use dsi_engine::{Image, ProgramRule, ScId};
use dsp_schema::analysis::Compiled;
use dsp_schema::compile::image::Draft;
use dsp_schema::input::files::{File, pack};
use dsp_schema::policy::ProgramDigest;
use dsp_schema::{Defaults, IncrementalPolicy, NAMESPACE, Policy};
use sha2::{Digest, Sha256};

/// Digests that differ only in their last bytes.
fn digest(n: u32) -> [u8; 32] {
    let mut digest = [0xAB; 32];
    digest[28..].copy_from_slice(&n.to_be_bytes());
    digest
}

fn pin(n: u32) -> String {
    format!("<program sha256='{}'/>", ProgramDigest(digest(n)))
}

fn document(children: &str) -> String {
    format!("<DSP xmlns='{NAMESPACE}' mode='enforcing'>{children}</DSP>")
}

fn zone(children: &str) -> String {
    format!("<zone name='web' ScID='10'>{children}</zone>")
}

fn compiled(children: &str) -> Compiled {
    Compiled::of(Policy::parse("policy.xml", document(children).as_bytes()).unwrap()).unwrap()
}

#[test]
fn each_zone_has_its_own_restriction_and_pins() {
    let (one, two) = (pin(1), pin(2).replace("ab", "AB"));
    let compiled = compiled(&format!(
        "<zone name='a' ScID='10'/>\
         <zone name='b' ScID='11' programs='signed'>{one}</zone>\
         <zone name='c' ScID='12'>{one}<workload user='1'/>{two}</zone>\
         <zone name='d' ScID='13' programs='signed'/>"
    ));
    let policy = compiled.policy();
    let rule = |signed, rule| Some(ProgramRule { signed, rule });
    assert_eq!(
        [2, 10, 11, 12, 13].map(|zone| policy.programs(ScId(zone))),
        [None, None, rule(true, 2), rule(false, 4), rule(true, 8)]
    );
    let pinned_in = |sha256| [10, 11, 12, 13].map(|zone| policy.is_pinned(ScId(zone), &sha256));
    assert_eq!(pinned_in(digest(1)), [false, true, true, false]);
    assert_eq!(pinned_in(digest(2)), [false, false, true, false]);
    assert_eq!(pinned_in(digest(3)), [false; 4]);
    // A restriction's entry has the zero digest, which must not count as a pin.
    assert_eq!(pinned_in([0; 32]), [false; 4]);
}

#[test]
fn only_a_policy_that_restricts_programs_has_version_8() {
    let meta = |children: &str| {
        *crate::support::documents::former(document(children))
            .policy()
            .meta()
    };
    let encrypted = "<allow from='web' to='web' encryption='required'/>";
    assert_eq!(meta(&zone("")).format(), 6);
    assert_eq!(meta(&(zone("") + encrypted)).format(), 7);
    assert_eq!(meta(&zone(&pin(1))).format(), 8);
    let both = meta(&(zone(&pin(1)) + encrypted));
    assert!(both.format() == 8 && both.encrypts());
}

#[test]
fn a_zone_can_pin_thousands_of_similar_digests() {
    let compiled = compiled(&zone(&(0..5000).map(pin).collect::<String>()));
    for n in 0..6000 {
        assert_eq!(compiled.policy().is_pinned(ScId(10), &digest(n)), n < 5000);
    }
}

#[test]
fn errors_name_the_mistake() {
    let valid = document(&zone(&(pin(1) + &pin(2))));
    let dsp = Policy::parse("policy.xml", valid.as_bytes()).unwrap();
    assert!(dsp.warnings("policy.xml", valid.as_bytes(), 0).is_none());
    for (children, expected) in [
        (zone("<program sha256='abc'/>"), "this one has 3"),
        (zone("<program sha256=''/>"), "this one has 0"),
        (zone(&pin(1).replace("='", "='00")), "this one has 66"),
        (zone(&pin(1).replace("='", "='sha256:")), "contains 's'"),
        (zone(&pin(1).replace("='a", "='+")), "contains '+'"),
        (zone(&pin(1).replace("='a", "='é")), "contains 'é'"),
        (zone("<program/>"), "sha256"),
        (zone(&pin(1).replace("/>", " stage='audit'/>")), "stage"),
        (
            zone(&(pin(1) + &pin(1).replace("ab", "AB"))),
            "is declared twice",
        ),
        (zone("") + &pin(1), "<program>"),
        (zone("").replace("ScID", "programs='singed' ScID"), "signed"),
    ] {
        let error = Policy::parse("policy.xml", document(&children).as_bytes()).unwrap_err();
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_part_restricts_its_own_zones() {
    let main = document(
        "<includes><include href='a.xml' contexts='10'/></includes><zone name='db' ScID='11'/>",
    );
    let part = format!("<part xmlns='{NAMESPACE}'>{}</part>", zone(&pin(1)));
    let files = [("main.xml", main), ("a.xml", part)].map(|(name, text)| File {
        name: name.into(),
        bytes: text.into(),
    });
    let compiled = Compiled::of(Policy::parse("main.xml", &pack(&files)).unwrap()).unwrap();
    let policy = compiled.policy();
    assert!(policy.is_pinned(ScId(10), &digest(1)));
    assert_eq!(policy.programs(ScId(10)).map(|it| it.rule), Some(2));
    assert_eq!(policy.programs(ScId(11)), None);
}

#[test]
fn incremental_parsing_follows_a_new_pin() {
    let rules = "<hosting><SnID>1</SnID><ScID>web</ScID></hosting>".repeat(3);
    let old = document(&format!("{}<rules>{rules}</rules>", zone(&pin(1))));
    let at = old.find("</zone>").unwrap();
    for (added, is_valid) in [(pin(2), true), (pin(1), false)] {
        let new = format!("{}{added}{}", &old[..at], &old[at..]);
        let edits = [[at, 0, added.len()].map(|len| len.try_into().unwrap())];
        let hash = Sha256::digest(&new).into();
        let parser =
            IncrementalPolicy::parse("policy.xml", old.as_bytes(), Defaults::Safe).unwrap();
        let changed = parser.change("policy.xml", old.as_bytes(), new.as_bytes(), &edits, hash);
        assert_eq!(changed.is_ok(), is_valid);
        if let Ok(parser) = changed {
            assert!(parser.was_partial());
            assert_eq!(
                *parser.policy(),
                Policy::parse("policy.xml", new.as_bytes()).unwrap()
            );
        }
    }
}

fn entry(zone: u32, role: u32, sha256: [u8; 32], rule: u32) -> ProgramEntry {
    ProgramEntry {
        zone: ScId(zone),
        role,
        sha256,
        rule,
    }
}

fn image(programs: &[ProgramEntry]) -> Vec<u8> {
    let contents = Draft {
        version: 1,
        rules: 3,

        programs: programs.to_vec(),
        ..Draft::default()
    };
    contents.write().unwrap()
}

#[test]
fn only_canonical_entries_are_valid() {
    let signed = entry(10, ProgramEntry::SIGNED, [0; 32], 1);
    let pinned = entry(10, ProgramEntry::PIN, digest(1), 2);
    Image::validate(&image(&[signed, pinned])).unwrap();
    for (other, expected) in [
        (signed, "without duplicate keys"),
        (
            entry(10, ProgramEntry::ONLY_PINNED, [0; 32], 3),
            "only once",
        ),
        (ProgramEntry { rule: 3, ..pinned }, "only once"),
        (
            entry(11, ProgramEntry::PIN, digest(1), 3),
            "a restriction for each zone",
        ),
        (entry(11, ProgramEntry::SIGNED, digest(1), 3), "no digest"),
        (entry(11, 3, [0; 32], 3), "a role"),
        (
            entry(11, ProgramEntry::SIGNED, [0; 32], 4),
            "the ID of a rule",
        ),
        (
            entry(2, ProgramEntry::SIGNED, [0; 32], 3),
            "other than default",
        ),
        (entry(1, ProgramEntry::SIGNED, [0; 32], 3), "a ScID from 2"),
    ] {
        let error = Image::validate(&image(&[signed, pinned, other])).unwrap_err();
        assert!(error.expected.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn the_version_must_match_the_section() {
    let valid = image(&[entry(10, ProgramEntry::SIGNED, [0; 32], 1)]);
    for format in [6, 7, 9] {
        let mut image = valid.clone();
        image[header::MAGIC + 7] = format;
        assert!(Image::validate(&image).is_err(), "{format}");
    }
    // Without its one entry and the padding, the image's program section is only an index of two zeros.
    let mut empty = valid[..valid.len() - 48].to_vec();
    let len = empty.len();
    let count = HEADER_LEN + 15 * DESCRIPTOR_LEN + 8;
    for (at, value) in [(header::TOTAL_LEN, len), (count, 0), (len - 4, 0)] {
        empty[at..at + 4].copy_from_slice(&u32::try_from(value).unwrap().to_le_bytes());
    }
    let error = Image::validate(&empty).unwrap_err();
    assert!(error.expected.starts_with("version 3 to 7"), "{error}");
}
