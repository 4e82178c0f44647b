//! Generates the numbers of the netlink family from `proto/netlink/dsi.yaml`, for this crate and for the module, and checks
//! the module's table of commands against it.
//!
//! The result is checked in, so that building the module needs no generator.

use std::fs;

use dsi_engine::netlink::commands::Command;
use dsi_engine::netlink::numbers::operation;
use dsi_netlink::spec::{
    FAMILY, GROUP_AUDIT, GROUP_CONTAINERS, GROUP_HOSTS, GROUP_KEYS, GROUP_RECORDS,
};
use serde::Deserialize;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const LICENSE: &str = "// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0";
const NOTICE: &str = "Generated from proto/netlink/dsi.yaml by `make reference`. Do not edit.";

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Spec {
    name: String,
    attribute_sets: Vec<AttributeSet>,
    operations: Operations,
    mcast_groups: Groups,
}

#[derive(Deserialize)]
struct AttributeSet {
    name: String,
    attributes: Vec<Item>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Operations {
    enum_model: String,
    list: Vec<Item>,
}

#[derive(Deserialize)]
struct Groups {
    list: Vec<Item>,
}

/// An attribute, an operation or a group.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Item {
    name: String,
    value: Option<u16>,
    r#type: Option<String>,
    attribute_set: Option<String>,
    r#do: Option<Exchange>,
    dump: Option<Exchange>,
}

#[derive(Deserialize)]
struct Exchange {
    request: Option<Request>,
}

#[derive(Deserialize)]
struct Request {
    attributes: Vec<String>,
}

fn spec() -> Spec {
    serde_saphyr::from_str(include_str!("../../../proto/netlink/dsi.yaml"))
        .expect("dsi.yaml is a netlink specification")
}

fn constant(name: &str) -> String {
    name.to_uppercase().replace('-', "_")
}

/// Pairs each item with its number. Counting starts at 1, and continues from any explicit value.
fn numbered(items: &[Item]) -> impl Iterator<Item = (&Item, u16)> {
    items.iter().scan(0, |number, item| {
        *number = item.value.unwrap_or(*number + 1);
        Some((item, *number))
    })
}

fn lines(items: &[Item], line: impl Fn(&str, u16) -> String) -> String {
    numbered(items)
        .map(|(item, number)| line(&item.name, number) + "\n")
        .collect()
}

fn rust(spec: &Spec) -> String {
    let constants = |items: &[Item], kind: &str| {
        lines(items, |name, number| {
            format!("    pub const {}: {kind} = {number};", constant(name))
        })
    };
    let operations = &spec.operations.list;
    let mut text = format!(
        "{LICENSE}\n// {NOTICE}\n\npub mod operation {{\n{}\n    pub const NAMES: &[(&str, u8)] = &[\n{}    ];\n}}\n",
        constants(operations, "u8"),
        lines(operations, |name, number| format!(
            "        ({name:?}, {number}),"
        )),
    );
    for set in &spec.attribute_sets {
        let (module, body) = (
            set.name.replace('-', "_"),
            constants(&set.attributes, "u16"),
        );
        text += &format!("\npub mod {module} {{\n{body}}}\n");
    }
    text
}

#[test]
fn generated_numbers_are_current() {
    let spec = spec();
    // Requests and events share one numbering.
    assert_eq!(spec.operations.enum_model, "unified");
    let (file, text) = ("dsm/engine/src/engine/netlink/numbers.rs", rust(&spec));
    let path = format!("{REPOSITORY}/{file}");
    let is_current = || fs::read_to_string(&path).is_ok_and(|stored| stored == text);
    if !is_current() && std::env::var_os("DSP_REFERENCE").is_some() {
        fs::write(&path, &text).expect("the file is writable");
    }
    assert!(is_current(), "{file} is outdated: run `make reference`");
}

#[test]
fn module_accepts_the_specified_requests_with_the_specified_types() {
    let spec = spec();
    for (item, (name, number)) in spec.operations.list.iter().zip(operation::NAMES) {
        let mut sets = spec.attribute_sets.iter();
        let set = sets
            .find(|set| Some(&set.name) == item.attribute_set.as_ref())
            .expect("the set exists");
        for (exchange, command) in [
            (&item.r#do, Command::of_request(*number)),
            (&item.dump, Command::of_dump(*number)),
        ] {
            assert_eq!(exchange.is_some(), command.is_some(), "{name}");
            let request = exchange.as_ref().and_then(|it| it.request.as_ref());
            let schema = command.map_or(&[][..], |it| it.schema);
            for (attribute, number) in numbered(&set.attributes) {
                let Some((_, format)) = schema.iter().find(|(it, _)| *it == number) else {
                    let is_specified =
                        request.is_some_and(|it| it.attributes.contains(&attribute.name));
                    assert!(!is_specified, "{name} refuses {}", attribute.name);
                    continue;
                };
                let kind = match format.width {
                    0 => "binary".to_owned(),
                    width => format!("u{}", 8 * width),
                };
                assert_eq!(attribute.r#type, Some(kind), "{name}: {}", attribute.name);
            }
        }
    }
}

#[test]
fn family_and_groups_are_those_of_the_specification() {
    let spec = spec();
    assert_eq!(spec.name, FAMILY);
    let groups = Vec::from_iter(spec.mcast_groups.list.iter().map(|group| &group.name));
    assert_eq!(
        groups,
        [
            GROUP_AUDIT,
            GROUP_CONTAINERS,
            GROUP_KEYS,
            GROUP_HOSTS,
            GROUP_RECORDS
        ]
    );
}
