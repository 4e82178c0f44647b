// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Tests of image version 9 and its validation.

use super::{HEX, compiled, document, named, zone_of, zones};
use crate::support::documents::former;
use dsi_engine::image::{ContainerEntry, DESCRIPTOR_LEN, Entry, HEADER_LEN, header};
use dsi_engine::{Image, Instance, ScId};
use dsp_schema::Policy;
use dsp_schema::compile::image::{ContainerRule, Draft};
use dsp_schema::policy::ContainerSelector;

#[test]
fn only_a_policy_with_container_selectors_has_version_9() {
    let plain = former(document(&zones(&["unit='a.service'"])));
    let meta = plain.policy().meta();
    assert!(meta.format() == 6 && !meta.has_containers());
    assert!(!plain.policy().is_container_zone(ScId(10)));

    let pinned = format!("user='7'/><program sha256='{HEX}'");
    let all = former(document(&zones(&[
        "unit='a.service'",
        "image='a'",
        &pinned,
    ])));
    let policy = all.policy();
    assert!(policy.meta().format() == 9 && policy.meta().has_containers());
    assert_eq!(
        [2, 10, 11, 12].map(|zone| policy.is_container_zone(ScId(zone))),
        [false, false, true, false]
    );
    assert!(policy.programs(ScId(12)).is_some());
    for (cgroup, zone, has_cgroup) in [("/a.service", 10, true), ("/b.service", 12, false)] {
        let who = Instance {
            cgroup: cgroup.as_bytes(),
            user: 7,
        };
        let selected = policy.workload(&who, &[], |_| false).unwrap();
        assert_eq!((selected.zone.0, selected.has_cgroup), (zone, has_cgroup));
    }
}

#[test]
fn one_zone_can_have_all_selectors_and_no_more() {
    let zone = |count: u32| {
        let all: String = (0..count)
            .map(|n| format!("<workload container='c{n}'/>\n"))
            .collect();
        format!("<zone name='a' ScID='10'>{all}</zone>")
    };
    let full = compiled(&zone(ContainerEntry::MAX_COUNT));
    assert!(full.policy().is_container_zone(ScId(10)));
    assert_eq!(zone_of(&full, &named("c65535", "")), Some(10));
    assert_eq!(zone_of(&full, &named("c65536", "")), None);
    let text = document(&zone(ContainerEntry::MAX_COUNT + 1));
    let error = Policy::parse("policy.xml", text.as_bytes())
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("more than 65536 container selectors"),
        "{error}"
    );
}

fn selector(zone: u32, rule: u32, [name, image, namespace, labels]: [&str; 4]) -> ContainerRule {
    let selector = dsi_engine::container::Selector {
        name,
        image,
        namespace,
        labels,
    };
    ContainerRule {
        zone: ScId(zone),
        selector: ContainerSelector::from(selector),
        rule,
    }
}

fn image(containers: &[ContainerRule]) -> Vec<u8> {
    let contents = Draft {
        version: 1,
        rules: 3,

        containers: containers.to_vec(),
        ..Draft::default()
    };
    contents.write().unwrap()
}

fn is_refused(image: &[u8], expected: &str) {
    let error = Image::validate(image).expect_err(expected);
    assert!(error.expected.contains(expected), "{expected}: {error}");
}

fn put(image: &mut [u8], at: usize, value: usize) {
    image[at..at + 4].copy_from_slice(&u32::try_from(value).unwrap().to_le_bytes());
}

const NAMED: [&str; 4] = ["a", "", "", ""];

#[test]
fn only_canonical_entries_are_valid() {
    let first = selector(10, 2, NAMED);
    let long = "a".repeat(4097);
    let longest = [255, 512, 255, 4096].map(|len| &long[..len]);
    Image::validate(&image(&[first.clone(), selector(10, 3, longest)])).unwrap();
    for (other, expected) in [
        (selector(10, 1, NAMED), "in the order of their rules"),
        (selector(10, 2, NAMED), "in the order of their rules"),
        (selector(11, 4, NAMED), "the ID of a rule"),
        (selector(2, 3, NAMED), "other than default"),
        (selector(1, 3, NAMED), "a ScID from 2"),
        (selector(11, 3, [""; 4]), "a name, an image or a namespace"),
        (selector(11, 3, ["a", "", "", "b"]), "without a namespace"),
        (selector(11, 3, ["é", "", "", ""]), "printable ASCII"),
        (selector(11, 3, ["", "", "a", "b\n"]), "printable ASCII"),
        (
            selector(11, 3, [&long[..256], "", "", ""]),
            "name of at most",
        ),
        (
            selector(11, 3, ["", &long[..513], "", ""]),
            "image of at most",
        ),
        (
            selector(11, 3, ["", "", &long[..256], ""]),
            "namespace of at most",
        ),
        (selector(11, 3, ["", "", "a", &long]), "labels of at most"),
    ] {
        is_refused(&image(&[first.clone(), other]), expected);
    }

    let valid = image(&[first]);
    let entry = valid.len() - ContainerEntry::LEN.next_multiple_of(8);
    for (field, value, expected) in [
        (4, 1, "numbered from 0"),
        (8, 1, "within its section"),
        (8, u32::MAX as usize, "within its section"),
        (16, 1, "offset 0"),
    ] {
        let mut image = valid.clone();
        put(&mut image, entry + field, value);
        is_refused(&image, expected);
    }
}

#[test]
fn the_version_must_match_the_section() {
    let valid = image(&[selector(10, 1, NAMED)]);
    for (format, expected) in [(8, "16 sections"), (10, "18, 19 or 21 sections")] {
        let mut image = valid.clone();
        image[header::MAGIC + 7] = format;
        is_refused(&image, expected);
    }
    // Without its one entry and the padding, the image's container section is only an index of two zeros.
    let mut empty = valid[..valid.len() - 48].to_vec();
    let len = empty.len();
    let count = HEADER_LEN + 16 * DESCRIPTOR_LEN + 8;
    for (at, value) in [(header::TOTAL_LEN, len), (count, 0), (len - 4, 0)] {
        put(&mut empty, at, value);
    }
    is_refused(&empty, "version 3 to 8");
}
