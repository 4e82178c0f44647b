// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Keeps closed what an existing policy does not allow. A rule that was never written looks like one that was deleted on
//! purpose, so both are left to the administrator.

use dsi_engine::ScId;

use super::{
    document::allow,
    existing::Existing,
    propose::{Allow, Zone},
};

/// Takes the rules out of a proposal that would open something, and returns a note for each.
pub(crate) fn keep_closed(zones: &mut [Zone], existing: &Existing<'_>) -> Vec<String> {
    let mut notes = Vec::new();
    for zone in zones {
        let withheld = if zone.known {
            std::mem::take(&mut zone.allows)
        } else {
            close_to_outside(&mut zone.allows, existing)
        };
        for rule in &withheld {
            let xml = allow(rule);
            notes.push(format!(
                "{}: left out {}, which the existing policy does not allow; add it if you need it",
                zone.name,
                xml.trim()
            ));
        }
    }
    notes
}

/// Takes the ports out of a new zone's rules that `outside` cannot reach now, while the service runs in `default`.
fn close_to_outside(rules: &mut Vec<Allow>, existing: &Existing<'_>) -> Vec<Allow> {
    let mut withheld = Vec::new();
    for mut rule in std::mem::take(rules) {
        let others: Vec<&str> = rule
            .from
            .split(' ')
            .filter(|name| *name != "outside")
            .collect();
        let others = others.join(" ");
        let is_from_outside = others != rule.from;
        let closed: Vec<_> = rule
            .ports
            .extract_if(.., |port| {
                is_from_outside && !existing.allows(ScId::OUTSIDE, ScId::DEFAULT, *port)
            })
            .collect();
        if closed.is_empty() {
            rules.push(rule);
            continue;
        }
        let to = rule.to.clone();
        let closed_from = |from: &str| Allow {
            from: from.to_owned(),
            to: to.clone(),
            ports: closed.clone(),
            unix: Vec::new(),
        };
        // A rule without ports and sockets would allow everything.
        if !rule.ports.is_empty() || !rule.unix.is_empty() {
            rules.push(rule);
        }
        if !others.is_empty() {
            rules.push(closed_from(&others));
        }
        withheld.push(closed_from("outside"));
    }
    withheld
}
