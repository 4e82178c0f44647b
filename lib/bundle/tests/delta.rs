//! A delta applied to the policy that it was made from gives the other policy, byte for byte, whatever the two are.

#[allow(dead_code, reason = "it serves other tests, too")]
#[path = "../../../dsp-schema/tests/integration/support/generate.rs"]
mod generate;

use dsi_api::v1::{PolicyBundle, PolicyDelta};
use dsi_bundle::delta::{DeltaError, Parts, apply, make};
use dsi_engine::image::{
    DESCRIPTOR_LEN, Entry as _, HEADER_LEN, Image, MAGIC, MAGIC_CONDITIONS, NetworkEntry, header,
};
use dsp_schema::{CompileInput, Defaults, Policy};
use generate::{document, rule};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message as _;

/// With the former defaults, whose images have the most different formats.
fn policy(version: u64, source: &str) -> PolicyBundle {
    policy_with(version, source, Defaults::Former)
}

fn policy_with(version: u64, source: &str, defaults: Defaults) -> PolicyBundle {
    let input = CompileInput {
        cluster_uuid: [7; 16],
        version,
    };
    let document = Policy::parse_with("policy.xml", source.as_bytes(), defaults).unwrap();
    PolicyBundle {
        version,
        image: document.compile(&input).unwrap(),
        source: source.into(),
        signature: version.to_le_bytes().to_vec(),
    }
}

/// Makes the delta from `base` to `new`, and checks that applying it gives `new`.
fn delta(base: &PolicyBundle, new: &PolicyBundle) -> PolicyDelta {
    let delta = make(base.into(), new.into()).expect("there is always one");
    assert_eq!(
        (delta.base_version, delta.version),
        (base.version, new.version)
    );
    // Encode and decode the delta, as on the wire.
    let delta = PolicyDelta::decode(delta.encode_to_vec().as_slice()).unwrap();
    assert_eq!(apply(base.into(), &delta).as_ref(), Ok(new));
    delta
}

fn pair(source: u32, target: u32) -> String {
    format!(
        "<network_permission><source_ScID>{source}</source_ScID><target_ScID>{target}</target_ScID><grant>send</grant>\
         </network_permission>"
    )
}

/// `number` rules, each for a different pair of zones.
fn pairs(number: u32) -> Vec<String> {
    (0..number)
        .map(|n| pair(100 + n % 100, 100 + n / 100))
        .collect()
}

fn with_zones(rules: &[String]) -> String {
    document(rules).replacen(
        "<group",
        "<context ScID=\"100-999\" name=\"zones\"/><group",
        1,
    )
}

proptest! {
    #![proptest_config(generate::cases(500))]

    #[test]
    fn delta_gives_the_new_policy_byte_for_byte(
        rules in any::<bool>().prop_flat_map(|odd| vec((rule(odd), 0_u8..8), 0..60)),
        moved in 0_usize..60,
        permissive: bool,
    ) {
        // Most of the generated rules are in both the old and the new policy.
        let of = |without: u8| -> Vec<String> {
            let of = rules.iter().filter(|(_, place)| *place != without);
            of.map(|(rule, _)| rule.clone()).collect()
        };
        let (one, mut other) = (of(0), of(1));
        if let Some(moved) = moved.checked_sub(30).filter(|moved| *moved < other.len()) {
            let rule = other.remove(moved);
            other.insert(0, rule);
        }
        let mut text = document(&other);
        if permissive {
            text = text.replacen("enforcing", "permissive", 1);
        }
        let (one, other) = (policy(8, &document(&one)), policy(9, &text));
        delta(&one, &other);
        delta(&other, &one);
    }

    #[test]
    fn transitions_of_units_cgroups_and_users_are_in_it(
        jobs in vec((generate::jobs(), 0_u8..4), 0..20),
    ) {
        let of = |without: u8| -> String {
            let of = jobs.iter().filter(|(_, place)| *place != without);
            document(&of.map(|(rule, _)| rule.clone()).collect::<Vec<_>>())
        };
        let (one, other) = (policy(8, &of(0)), policy(9, &of(1)));
        delta(&one, &other);
        delta(&other, &one);
    }
}

#[test]
fn few_changes_of_many_rules_take_few_bytes() {
    let rules = pairs(5000);
    let base = policy(1, &with_zones(&rules));
    let len = |rules: &[String]| {
        let new = policy(2, &with_zones(rules));
        let delta = delta(&base, &new).encoded_len();
        assert!(delta * 100 < new.image.len() + new.source.len(), "{delta}");
        delta
    };
    assert!(len(&rules) < 350, "a new version of the same");
    let mut changed = rules.clone();
    for n in 0..10 {
        changed[n * 400] = pair(500, 100 + n as u32);
    }
    assert!(len(&changed) < 900, "ten changed rules");
    let mut inserted = rules.clone();
    inserted.insert(1, pair(500, 501));
    assert!(
        len(&inserted) < 600,
        "all rules behind it have another number"
    );
    inserted.remove(3000);
    assert!(len(&inserted) < 600, "and one is gone");
    // The whole document is on one line.
    let lines = |text: &str| text.replace('\n', "");
    let (one, other) = (lines(&with_zones(&rules)), lines(&with_zones(&inserted)));
    let delta = delta(&policy(1, &one), &policy(2, &other));
    assert!(delta.encoded_len() < 900, "{}", delta.encoded_len());
}

#[test]
fn changing_every_second_rule_sends_only_the_changed_rules() {
    let rules = pairs(20_000);
    let changed: Vec<_> = (0..20_000)
        .map(|n| match n % 2 {
            0 => rules[n].clone(),
            _ => pair(500 + n as u32 / 200, 100 + n as u32 % 200),
        })
        .collect();
    let (base, new) = (
        policy(1, &with_zones(&rules)),
        policy(2, &with_zones(&changed)),
    );
    let delta = delta(&base, &new);
    assert_eq!(delta.rules.len(), 3 * 10_000);
    let added: usize = delta
        .sections
        .iter()
        .map(|section| section.added.len())
        .sum();
    assert_eq!(added, 10_000 * NetworkEntry::LEN);
    let whole = new.image.len() + new.source.len();
    assert!(delta.encoded_len() * 2 < whole, "{}", delta.encoded_len());
}

#[test]
fn tables_grow_and_shrink_with_the_number_of_their_buckets() {
    // A table of 1024 entries has twice as many hash buckets as one of 1023.
    let rules = pairs(1030);
    let (fewer, more) = (
        policy(1, &with_zones(&rules[..1020])),
        policy(2, &with_zones(&rules)),
    );
    assert!(more.image.len() > fewer.image.len() + 2000);
    for (base, new) in [(&fewer, &more), (&more, &fewer)] {
        assert!(delta(base, new).encoded_len() < 2500);
    }
}

#[test]
fn sections_come_and_go_with_the_format() {
    let rules = pairs(100);
    let mut timed = rules.clone();
    timed[50] = timed[50].replacen(
        "<network_permission",
        "<network_permission stage=\"audit\"",
        1,
    );
    let (plain, conditional) = (
        policy(1, &with_zones(&rules)),
        policy(2, &with_zones(&timed)),
    );
    assert!(plain.image.starts_with(&MAGIC) && conditional.image.starts_with(&MAGIC_CONDITIONS));
    for (base, new) in [(&plain, &conditional), (&conditional, &plain)] {
        assert!(delta(base, new).encoded_len() < 700);
    }
}

#[test]
fn the_safe_defaults_come_stay_and_go_in_few_bytes() {
    let source = with_zones(&pairs(5000));
    let defaults = [
        Defaults::Former,
        Defaults::Safe,
        Defaults::Safe,
        Defaults::Former,
    ];
    let versions = Vec::from_iter(
        (1..)
            .zip(defaults)
            .map(|(version, defaults)| policy_with(version, &source, defaults)),
    );
    for pair in versions.windows(2) {
        assert!(delta(&pair[0], &pair[1]).encoded_len() < 1000);
    }
}

#[test]
fn container_selectors_come_change_and_go() {
    let with = |version, names: &[&str]| {
        let selectors = names
            .iter()
            .map(|it| format!("<workload container='{it}'/>"));
        let zone = format!(
            "<zone name='z' ScID='5000'>{}</zone><rules>",
            selectors.collect::<String>()
        );
        policy(
            version,
            &with_zones(&pairs(100)).replacen("<rules>", &zone, 1),
        )
    };
    let versions = [
        with(1, &[]),
        with(2, &["a"]),
        with(3, &["b", "a"]),
        with(4, &[]),
    ];
    assert_eq!(versions.each_ref().map(|it| it.image[7]), [6, 9, 9, 6]);
    for pair in versions.windows(2) {
        assert!(delta(&pair[0], &pair[1]).encoded_len() < pair[1].image.len());
    }
}

#[test]
fn pins_come_change_and_go() {
    let with = |version, pins: &[u8]| {
        let pins = pins.iter().map(|n| format!("<program sha256='{n:064x}'/>"));
        let zone = format!(
            "<zone name='z' ScID='5000'>{}</zone><rules>",
            pins.collect::<String>()
        );
        policy(
            version,
            &with_zones(&pairs(100)).replacen("<rules>", &zone, 1),
        )
    };
    let versions = [with(1, &[]), with(2, &[1]), with(3, &[2, 1]), with(4, &[])];
    assert_eq!(versions.each_ref().map(|it| it.image[7]), [6, 8, 8, 6]);
    for pair in versions.windows(2) {
        assert!(delta(&pair[0], &pair[1]).encoded_len() < pair[1].image.len());
    }
}

/// The policy with an additional section of an unknown kind.
fn with_unknown_section(policy: &PolicyBundle, section: &[u8]) -> PolicyBundle {
    let mut image = policy.image.clone();
    let number =
        |image: &[u8], at: usize| u32::from_le_bytes(image[at..at + 4].try_into().unwrap());
    let sections = number(&image, header::SECTIONS) as usize;
    let behind = HEADER_LEN + sections * DESCRIPTOR_LEN;
    let end = image.len() + DESCRIPTOR_LEN;
    let descriptor = [77, end as u32, 3, 0].map(u32::to_le_bytes).concat();
    image.splice(behind..behind, descriptor);
    image.extend_from_slice(section);
    let mut put = |at: usize, value: usize| {
        image[at..at + 4].copy_from_slice(&(value as u32).to_le_bytes());
    };
    put(header::SECTIONS, sections + 1);
    put(header::TOTAL_LEN, end + section.len());
    for n in 0..sections {
        let at = HEADER_LEN + n * DESCRIPTOR_LEN + 4;
        put(at, number(&policy.image, at) as usize + DESCRIPTOR_LEN);
    }
    PolicyBundle {
        image,
        ..policy.clone()
    }
}

#[test]
fn sections_of_unknown_kinds_travel_whole() {
    let rules = pairs(100);
    let (old, new) = (
        policy(1, &with_zones(&rules)),
        policy(2, &with_zones(&rules[1..])),
    );
    let (one, other) = (
        with_unknown_section(&old, &[1; 24]),
        with_unknown_section(&new, &[2; 48]),
    );
    for (base, new, len) in [
        (&old, &other, Some(48)),
        (&one, &other, Some(48)),
        (&one, &new, None),
    ] {
        let delta = delta(base, new);
        let mut whole = delta.sections.iter().map(|section| section.whole.len());
        assert_eq!(whole.find(|len| *len > 0), len);
    }
}

#[test]
fn ten_changes_to_a_long_list_of_networks_take_few_bytes() {
    let address = |n: u32| std::net::Ipv4Addr::from_bits(0x0B00_0000 + 1024 * n).to_string();
    let zones =
        String::from_iter((100..600).map(|scid| format!("<zone name='z{scid}' ScID='{scid}'/>\n")));
    for separator in ["\n", " "] {
        let with = |version, numbers: &mut dyn Iterator<Item = u32>| {
            let list = Vec::from_iter(numbers.map(address)).join(separator);
            let source = format!(
                "<DSP xmlns='urn:dsi:dsp:1' mode='enforcing'>{zones}<addresses name='blocked'>{list}</addresses>\
                 <deny from='100-599' to='blocked'/><deny from='blocked' to='100-599'/>\
                 <allow from='100-599' to='100-599' tcp='80'/></DSP>"
            );
            policy_with(version, &source, Defaults::Safe)
        };
        let base = with(1, &mut (0..20_000));
        let kept = (0..20_000).filter(|n| n % 3000 != 7);
        let new = with(2, &mut kept.chain([30_000, 40_000, 50_000]));
        let mut delta = delta(&base, &new);
        assert!(delta.encoded_len() < 2000, "{}", delta.encoded_len());

        let sets = &mut delta.sections[25];
        sets.edits[0] = u32::MAX;
        assert!(matches!(
            apply((&base).into(), &delta),
            Err(DeltaError::Malformed(_))
        ));
    }
}

#[test]
fn wrong_base_gives_no_valid_policy() {
    let rules = pairs(100);
    let base = policy(1, &with_zones(&rules));
    let other = policy(1, &with_zones(&rules[10..]));
    let new = policy(2, &with_zones(&rules[..90]));
    let made = apply(Parts::from(&other), &delta(&base, &new));
    assert!(made.is_err() || made.is_ok_and(|made| made.image != new.image));
}

/// Modifies a copy of the delta's header, whose buffer is shared.
fn in_header(delta: &mut PolicyDelta, change: impl FnOnce(&mut Vec<u8>)) {
    let mut header = delta.header.to_vec();
    change(&mut header);
    delta.header = header.into();
}

type Change = fn(&mut PolicyDelta);

#[test]
fn oversized_or_malformed_delta_is_refused() {
    let base = policy(1, &with_zones(&pairs(100)));
    let good = delta(&base, &policy(2, &with_zones(&pairs(99))));
    let refused = |change: Change| {
        let mut bad = good.clone();
        change(&mut bad);
        apply(Parts::from(&base), &bad).expect_err("it is refused")
    };
    let cases: [(Change, bool); 8] = [
        (|delta| delta.header.truncate(250), false),
        (|delta| drop(delta.sections.pop()), false),
        (|delta| delta.rules.push(1), false),
        (|delta| delta.rules = vec![u32::MAX, 1, 1], false),
        (|delta| delta.source = vec![u32::MAX, 0, 0], false),
        // Corrupt headers: an image of 4 GB, hash buckets that do not fit, and a section that is longer than the image.
        (
            |delta| in_header(delta, |header| header[header::TOTAL_LEN..][..4].fill(0xFF)),
            true,
        ),
        (
            |delta| in_header(delta, |header| header[HEADER_LEN + 12] = 22),
            true,
        ),
        (
            |delta| delta.sections[0].whole = vec![0; 1 << 20].into(),
            true,
        ),
    ];
    for (change, too_large) in cases {
        assert_eq!(refused(change) == DeltaError::TooLarge, too_large);
    }
    assert!(Image::validate(&apply(Parts::from(&base), &good).unwrap().image).is_ok());
}

/// A repeated section in a delta would cause the base policy's entries to be read again.
#[test]
fn repeated_or_out_of_order_section_is_refused() {
    let base = policy(1, &with_zones(&pairs(100)));
    let good = delta(&base, &policy(2, &with_zones(&pairs(99))));
    let kinds = |third: u8, fourth: u8| {
        let mut bad = good.clone();
        in_header(&mut bad, |header| {
            header[HEADER_LEN + 2 * DESCRIPTOR_LEN] = third;
            header[HEADER_LEN + 3 * DESCRIPTOR_LEN] = fourth;
        });
        apply(Parts::from(&base), &bad).map(|_| ())
    };
    let refused = |found, before| Err(DeltaError::SectionOrder { found, before });
    assert_eq!(kinds(3, 3), refused(3, 3));
    assert_eq!(kinds(4, 3), refused(3, 4));
    assert_eq!(kinds(3, 4), Ok(()));
}

#[test]
fn file_rules_are_added_changed_renumbered_and_removed() {
    let rules = pairs(500);
    let with = |rules: &[String], files: &str| {
        let zone = format!("<zone name='web' ScID='5000' files='confined'>{files}</zone></DSP>");
        with_zones(rules).replacen("</DSP>", &zone, 1)
    };
    let staged = "<files private='/srv/a'/><files write='/srv/b' stage='audit'/>";
    let sources = [
        with_zones(&rules),
        with(&rules, ""),
        with(&rules, staged),
        with(&rules[1..], staged),
        with(&rules, "<files read='/srv/b' phase='installation'/>"),
    ];
    for one in &sources {
        for other in &sources {
            let new = policy(2, other);
            let len = delta(&policy(1, one), &new).encoded_len();
            assert!(len * 10 < new.image.len() + new.source.len(), "{len}");
        }
    }
}
