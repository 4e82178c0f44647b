// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Rewrites a document that the parser accepts in the spelling of the schema. It changes only what docs/policy/long-form.md lists under
//! "Accepted spellings".

use dsp_schema::{Policy, input::encoding};
use roxmltree::Document;
use std::net::Ipv4Addr;
use std::time::{Duration, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

const NO_BREAK_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];

/// The document in UTF-8, without a declaration.
pub fn spelling(bytes: &[u8]) -> String {
    let mut text = encoding::decode("policy.xml", bytes).unwrap().into_owned();
    let mut edits = Vec::new();
    for node in Document::parse(&text).unwrap().descendants() {
        for attribute in node.attributes() {
            edits.push((
                attribute.range_value(),
                value(attribute.name(), attribute.value()),
            ));
        }
        if node.is_text() {
            let element = node.parent().unwrap().tag_name().name();
            edits.push((node.range(), value(element, node.text().unwrap())));
        }
    }
    for (range, new) in edits.into_iter().rev() {
        if let Some(new) = new {
            text.replace_range(range, &new);
        }
    }
    match text.trim_start_matches('\u{feff}').strip_prefix("<?xml") {
        Some(rest) => rest.split_once("?>").unwrap().1.to_owned(),
        None => text,
    }
}

/// The canonical text of an attribute or element, if it differs from the given text.
fn value(name: &str, text: &str) -> Option<String> {
    let spaced = text.replace(NO_BREAK_SPACES, " ");
    let new = match name {
        "comment" | "version_label" => return None,
        "cgroup" | "path" | "container" | "image" | "k8s_namespace" | "k8s_labels" => spaced,
        "mode" | "default" | "refusal" | "unload" | "tcp_labels" | "copied_key"
        | "kernel_sockets" | "encryption" | "perimeter" | "stage" | "phase" | "icmp"
        | "programs" | "sha256" | "protocol" | "grant" | "deny" => {
            spaced.replace(',', " ").to_ascii_lowercase()
        }
        "until" => {
            let seconds = OffsetDateTime::parse(spaced.trim(), &Rfc3339)
                .unwrap()
                .unix_timestamp();
            let time = UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap());
            humantime::format_rfc3339_seconds(time).to_string()
        }
        _ => spaced
            .split([',', ' '])
            .map(prefixed)
            .collect::<Vec<_>>()
            .join(" "),
    };
    (new != text).then_some(new)
}

/// A word with the length of a prefix in place of a netmask.
fn prefixed(word: &str) -> String {
    let masked = word.split_once('/').and_then(|(address, mask)| {
        Some(format!(
            "{address}/{}",
            mask.parse::<Ipv4Addr>().ok()?.to_bits().count_ones()
        ))
    });
    masked.unwrap_or_else(|| word.to_owned())
}

/// Whether two documents have the same settings and rules, wherever these stand.
pub fn same_meaning(a: &Policy, b: &Policy) -> bool {
    let settings = |d: &Policy| {
        (
            d.mode,
            d.default_allow,
            d.reject,
            d.unload,
            d.every_packet,
            d.quarantine,
            d.kernel_as_default,
        )
    };
    let rules = |d: &Policy| {
        d.rules
            .iter()
            .map(|rule| (rule.condition, rule.body.clone()))
            .collect::<Vec<_>>()
    };
    settings(a) == settings(b) && rules(a) == rules(b)
}
