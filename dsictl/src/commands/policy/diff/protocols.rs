// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Adds the differences between two policies' rules for IP protocols to the report.

use dsi_engine::protocols::Opener;
use dsp_schema::{
    analysis::{Describer, ProtocolChange, ProtocolPeer},
    policy::spell_protocol,
};

use super::{
    compare::Pair,
    files::push,
    report::{About, DiffReport},
    sentences::may,
};
use crate::commands::policy::answer::Where;

pub fn add(
    pair: &Pair<'_>,
    words: &Describer<'_>,
    report: &mut DiffReport,
    change: &ProtocolChange,
) {
    let (protocol, space, whole) = (
        spell_protocol(change.protocol),
        &change.space,
        &change.whole,
    );
    let peer = match words.named_addresses(space.addresses(), whole.addresses()) {
        _ if change.peer == ProtocolPeer::Nodes => "nodes".to_owned(),
        Some(addresses) => format!("outside ({addresses})"),
        None => "outside".to_owned(),
    };
    let (opener, access) = match change.opener {
        _ if change.peer == ProtocolPeer::Groups => (
            None,
            format!("create {protocol} sockets and send to groups"),
        ),
        Opener::Zone => (
            Some("zone"),
            format!("open {protocol} associations to {peer}"),
        ),
        Opener::Far => (
            Some("peer"),
            format!("accept {protocol} associations from {peer}"),
        ),
        _ => (None, format!("exchange {protocol} with {peer}")),
    };
    let (sign, may, note) = may(change.outcomes);
    let (who, when) = (words.zones(&change.zones), words.when(space, whole));
    let nodes = words.on_nodes(space.source_nodes());
    let text = format!("{sign} {who}{nodes} {may} {access}{when}{note} (protocol)");
    let about = About::Protocol {
        zones: pair.zones(&change.zones),
        protocol,
        peer: change.peer,
        opener,
        place: Box::new(Where::of(words, space, whole)),
        was: change.outcomes[0].name(),
        now: change.outcomes[1].name(),
    };
    push(pair, report, (about, text), &change.rules);
}
