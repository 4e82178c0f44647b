// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The warning about rules that reach a cloud's metadata service. That gives any client the machine's user data, with a
//! pool's token, and the machine's credentials for the cloud.

use crate::diagnostics::{Collector, Report};
use crate::policy::{Body, Class, Piece, Policy, Rule, Zones, expand::stored_network};
use dsi_engine::{NetworkPermission, ScId};
use std::net::{IpAddr, Ipv4Addr};

/// Its address and port in nearly every cloud.
const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254));
const PORT: u16 = 80;

/// Warns of each rule that lets a zone other than `default` connect to the service, and does not name its address.
pub(super) fn warnings(policy: &Policy, found: &mut Collector) {
    let connect = NetworkPermission::Connect.bit();
    let mut settled = vec![(ScId::DEFAULT.0, ScId::DEFAULT.0)];
    let mut open = Vec::new();
    for rule in policy.rules.iter().filter(|it| is_by_address(it)) {
        let mut zones = Vec::new();
        rule.body.pieces(|piece| {
            let Some(is_named) = reaches(&piece) else {
                return;
            };
            let is_granted = piece.permissions.grant & connect != 0;
            let is_always = rule.condition.is_none() && piece.ends.source_nodes.is_any();
            if is_granted && is_named || piece.permissions.deny & connect != 0 && is_always {
                settled.extend_from_slice(piece.ends.source.runs());
            } else if is_granted {
                zones.extend_from_slice(piece.ends.source.runs());
            }
        });
        open.extend((!zones.is_empty()).then_some((rule, zones)));
    }
    let (settled, names) = (Zones::of(settled), policy.names());
    for (rule, zones) in open {
        let Some(zone) = Zones::of(zones).minus(&settled).first() else {
            continue;
        };
        let zone = names.spell_context(zone.0);
        found.push(Report::new(
            "metadata-service",
            format!("this rule lets {zone} reach a cloud's metadata service, which holds the machine's secrets"),
            format!("add <deny from=\"{zone}\" to=\"{ADDRESS}\"/>, or allow that address by itself if the zone needs it"),
            rule.span.clone(),
        ));
    }
}

/// No host name opens a link-local address.
fn is_by_address(rule: &Rule) -> bool {
    match &rule.body {
        Body::Access(it) => it.to.has_outside() && !it.has_names(),
        Body::Permission(it) => it.ends.target.is_outside(),
        _ => false,
    }
}

/// Whether a piece that covers the service covers no other address; `None` if it does not cover the service.
fn reaches(piece: &Piece<'_>) -> Option<bool> {
    let (service, whole) = stored_network((ADDRESS, 32));
    let network = piece.place.and_then(|it| it.network).map(stored_network);
    let has_address = network
        .is_none_or(|(first, bits)| first.is_ipv4() && first.first(bits) == service.first(bits));
    let has_port = piece
        .ports()
        .is_none_or(|(first, last)| (first..=last).contains(&PORT));
    (piece.class == Class::Network && piece.ends.target.is_outside() && has_address && has_port)
        .then_some(network == Some((service, whole)))
}
