// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The byte layout of each kind of table entry.

use dsi_engine::ScId;
use dsi_engine::image::ConditionEntry;
use dsi_engine::image::InstanceEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::UnixEntry;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::image::{
    AccessEntry, AccountRange, Anchor, BroadEntry, ContainerEntry, Entry, HostGrant, HostingEntry,
    NetworkEntry, NodeLimit, ProgramEntry, ReservedPorts, Resolver, SocketLabelEntry, Span,
    SystemEntry, TransitionEntry,
};
use dsi_engine::outside::Address;

/// The bytes of an image entry that have not been written yet.
pub(super) struct Place<'i>(pub(super) &'i mut [u8]);

impl Place<'_> {
    #[inline]
    fn put<const N: usize>(&mut self, field: [u8; N]) {
        let (place, rest) = std::mem::take(&mut self.0).split_at_mut(N);
        place.copy_from_slice(&field);
        self.0 = rest;
    }
}

/// Writes the fields of an entry, in the layout that [`Entry::read`] reads.
pub(super) trait Write: Entry {
    fn write(&self, out: &mut Place<'_>);
}

impl Write for SocketLabelEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put([self.protocol, self.prefix]);
        out.put(self.port.to_le_bytes());
        out.put(self.scid.0.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl<const PROCESS: bool> Write for AccessEntry<PROCESS> {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for NetworkEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.source_node));
        out.put(node16(self.target_node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for TransitionEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        for ScId(scid) in [self.parent, self.binary, self.new] {
            out.put(scid.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for HostingEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.scid.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for SystemEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.page.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for OutsideEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.node));
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put([self.prefix, self.reserved]);
        out.put(self.address.0.to_be_bytes());
        out.put(self.address.1.to_be_bytes());
        out.put(self.first.to_le_bytes());
        out.put(self.last.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for ConditionEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.until.to_le_bytes());
        out.put([self.staged, self.phases]);
        out.put(self.reserved.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for InstanceEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        for ScId(scid) in [self.parent, self.binary, self.new] {
            out.put(scid.to_le_bytes());
        }
        out.put(self.user.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        out.put(self.name.to_le_bytes());
        out.put(self.len.to_le_bytes());
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for PortEntry {
    #[inline]
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.source.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(node16(self.source_node));
        out.put(node16(self.target_node));
        for field in [self.allow, self.deny, self.first, self.last] {
            out.put(field.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for WorkloadEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.zone.0.to_le_bytes());
        out.put(self.user.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        for text in [self.name, self.path] {
            out.put(text.offset.to_le_bytes());
            out.put(text.len.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for UnixEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.subject.0.to_le_bytes());
        out.put(self.target.0.to_le_bytes());
        out.put(self.allow.to_le_bytes());
        out.put(self.deny.to_le_bytes());
        out.put(self.hash.to_le_bytes());
        for field in [self.path.offset, self.path.len, self.rule] {
            out.put(field.to_le_bytes());
        }
    }
}

impl Write for ProgramEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.zone.0.to_le_bytes());
        out.put(self.role.to_le_bytes());
        out.put(self.sha256);
        out.put(self.rule.to_le_bytes());
    }
}

impl Write for ContainerEntry {
    fn write(&self, out: &mut Place<'_>) {
        out.put(self.zone.0.to_le_bytes());
        out.put(self.position.to_le_bytes());
        for text in [self.name, self.image, self.namespace, self.labels] {
            out.put(text.offset.to_le_bytes());
            out.put(text.len.to_le_bytes());
        }
        out.put(self.rule.to_le_bytes());
    }
}

/// The bytes of a record in the section of node limits.
pub(super) fn node_limit(limit: &NodeLimit) -> [u8; NodeLimit::LEN] {
    let mut bytes = [0; NodeLimit::LEN];
    let mut out = Place(&mut bytes);
    out.put(limit.rule.to_le_bytes());
    out.put(limit.end.to_le_bytes());
    out.put(limit.first.to_le_bytes());
    out.put(limit.last.to_le_bytes());
    bytes
}

/// The bytes of a record in the section of accounts.
pub(super) fn account_range(range: &AccountRange) -> impl Iterator<Item = u8> + use<> {
    let fields = [
        range.first_user,
        range.first_zone.0,
        range.count,
        range.rule,
    ];
    fields.into_iter().flat_map(u32::to_le_bytes)
}

/// The bytes of a record in the section of reserved ports.
pub(super) fn reserved_ports(ports: &ReservedPorts) -> [u8; ReservedPorts::LEN] {
    let mut bytes = [0; ReservedPorts::LEN];
    let mut out = Place(&mut bytes);
    out.put(ports.class.0.to_le_bytes());
    out.put(ports.protocol.to_le_bytes());
    out.put(ports.first.to_le_bytes());
    out.put(ports.last.to_le_bytes());
    out.put(ports.rule.to_le_bytes());
    bytes
}

/// The bytes of a record in the section of grants by host name.
pub(super) fn host_grant(grant: &HostGrant) -> [u8; HostGrant::LEN] {
    let mut bytes = [0; HostGrant::LEN];
    let mut out = Place(&mut bytes);
    let (address, bits) = (grant.network).unwrap_or((Address(0, 0), HostGrant::ANYWHERE));
    out.put(grant.zone.0.to_le_bytes());
    out.put(grant.host.get().to_le_bytes());
    out.put(address.0.to_be_bytes());
    out.put(address.1.to_be_bytes());
    for field in [grant.ports.0, grant.ports.1, grant.allow] {
        out.put(field.to_le_bytes());
    }
    // A pattern has at most 253 bytes.
    out.put([bits, grant.pattern.len as u8]);
    out.put(grant.pattern.offset.to_le_bytes());
    out.put(grant.rule.to_le_bytes());
    bytes
}

/// The bytes of a record in the section of resolvers.
pub(super) fn resolver(resolver: &Resolver) -> [u8; Resolver::LEN] {
    let mut bytes = [0; Resolver::LEN];
    let mut out = Place(&mut bytes);
    let (address, bits) = resolver.network;
    out.put(resolver.zone.0.to_le_bytes());
    out.put(u32::from(bits).to_le_bytes());
    out.put(address.0.to_be_bytes());
    out.put(address.1.to_be_bytes());
    bytes
}

/// The bytes of a record in the section of broad entries.
pub(super) fn broad_entry(entry: &BroadEntry) -> [u8; BroadEntry::LEN] {
    let mut bytes = [0; BroadEntry::LEN];
    let mut out = Place(&mut bytes);
    out.put(entry.lane.0.to_le_bytes());
    out.put(entry.allow.to_le_bytes());
    out.put(entry.deny.to_le_bytes());
    for set in [
        entry.far,
        entry.ports,
        entry.source_nodes,
        entry.target_nodes,
    ] {
        out.put(set.0.to_le_bytes());
    }
    out.put(entry.rule.to_le_bytes());
    bytes
}

/// The bytes of a record in the section of anchors.
pub(super) fn anchor(anchor: &Anchor) -> impl Iterator<Item = u8> + use<> {
    let fields = [anchor.lane.0, anchor.first.0, anchor.last.0, anchor.entry];
    fields.into_iter().flat_map(u32::to_le_bytes)
}

/// The bytes of a record in the section of sets.
pub(super) fn span(span: &Span) -> [u8; Span::LEN] {
    let mut bytes = [0; Span::LEN];
    let mut out = Place(&mut bytes);
    for word in [span.first.0, span.first.1, span.last.0, span.last.1] {
        out.put(word.to_le_bytes());
    }
    bytes
}

/// A SnID in an entry; it never has more than 16 bits.
fn node16(node: dsi_engine::SnId) -> [u8; 2] {
    let [low, high, ..] = node.get().to_le_bytes();
    [low, high]
}
