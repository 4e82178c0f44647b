// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Look-ups of the permissions of broad rules, by binary search.

use super::super::bytes::u8_at;
use super::super::ids::{ScId, SnId};
use super::super::image::{filter_bit, Anchor, BroadEntry, Lane, SetId, Span};
use super::super::outside::{Address, Remote};
use super::super::permission::Tuple;
use super::{Finding, Policy};

/// What a look-up compares with the entries.
struct Sought {
    tuple: Tuple,
    /// The target's port.
    port: u16,
    bits: u16,
}

impl<'a> Policy<'a> {
    /// The entries of broad rules, in the image's order.
    pub fn broad_entries(&self) -> impl Iterator<Item = BroadEntry> + use<'a> {
        let section = self.meta.broad.entries.within(self.bytes, 0);
        (0..section.len() / BroadEntry::LEN).map(move |n| BroadEntry::read(section, n))
    }

    /// The entry that an anchor leads to.
    pub fn anchored(&self, anchor: &Anchor) -> BroadEntry {
        let section = self.meta.broad.entries.within(self.bytes, 0);
        BroadEntry::read(section, anchor.entry as usize)
    }

    /// All anchors, in ascending order.
    pub fn anchors(&self) -> impl Iterator<Item = Anchor> + use<'a> {
        let section = self.meta.broad.anchors.within(self.bytes, 0);
        (0..section.len() / Anchor::LEN).map(move |n| Anchor::read(section, n))
    }

    /// The members of a set in ascending order; none for [`SetId::ANY`].
    pub fn spans(&self, set: SetId) -> impl Iterator<Item = Span> + use<'a> {
        let records = self.set(set);
        (0..records.len() / Span::LEN).map(move |n| Span::read(records, n))
    }

    /// The records of a set; none if no set starts at that position.
    #[inline]
    pub(in super::super) fn set(&self, set: SetId) -> &'a [u8] {
        let section = self.meta.broad.sets.within(self.bytes, 0);
        let records = || {
            let first = set.0 as usize;
            let len = Span::read(section, first.checked_sub(1)?).len_of_set()?;
            let rest = section.get(first.wrapping_mul(Span::LEN)..)?;
            rest.get(..len.wrapping_mul(Span::LEN))
        };
        records().unwrap_or_default()
    }

    /// The span of a set that contains a member.
    fn span_with(&self, set: SetId, member: Address) -> Option<Span> {
        let records = self.set(set);
        let count = records.len() / Span::LEN;
        let n = partition_point(count, |n| Span::read(records, n).last < member);
        let span = Span::read(records, n);
        (n < count && span.first <= member).then_some(span)
    }

    /// Whether a set contains a ScID, SnID or port.
    #[inline]
    fn admits(&self, set: SetId, number: u32) -> bool {
        set == SetId::ANY || self.span_with(set, Address(0, number.into())).is_some()
    }

    /// False for most addresses that no broad rule lists, so that a long list costs them no search.
    #[inline(always)]
    pub(in super::super) fn may_be_listed(&self, address: Address) -> bool {
        let filter = self.meta.broad.filter;
        let bit = filter_bit(address, filter.len as usize);
        // An empty filter lies at the end of the image, where this reads 0.
        let byte = u8_at(self.bytes, (filter.offset as usize).wrapping_add(bit / 8));
        byte >> (bit % 8) & 1 != 0
    }

    /// Adds what broad rules say of traffic between two zones, at a port of the target.
    #[inline(always)]
    pub(super) fn find_broad(&self, tuple: &Tuple, port: u16, bits: u16, finding: &mut Finding) {
        if self.meta.broad.between_zones & bits != 0 {
            let tuple = *tuple;
            let lanes = [Lane::FROM_ZONES, Lane::TO_ZONES];
            self.probe_zones(lanes, &Sought { tuple, port, bits }, finding);
        }
    }

    /// Adds what broad rules say of two zones' processes on a node.
    #[inline(always)]
    pub(super) fn find_broad_process(
        &self,
        [source, target]: [ScId; 2],
        node: SnId,
        bits: u16,
        finding: &mut Finding,
    ) {
        if self.meta.broad.between_processes & bits != 0 {
            let tuple = Tuple {
                source,
                source_node: node,
                target,
                target_node: node,
            };
            let lanes = [Lane::FROM_PROCESSES, Lane::TO_PROCESSES];
            let port = 0;
            self.probe_zones(lanes, &Sought { tuple, port, bits }, finding);
        }
    }

    /// Whether a broad rule can say anything about these permissions for an address outside.
    #[inline(always)]
    pub(super) fn may_be_broad(&self, address: Address, bits: u16) -> bool {
        let broad = &self.meta.broad;
        broad.with_outside & bits != 0
            && (broad.with_any_address & bits != 0 || self.may_be_listed(address))
    }

    /// Adds what broad rules say of a tuple with one end outside. Only networks whose prefix has at least the length
    /// `shortest` count. A rule without networks counts as one for the address's whole family.
    #[inline(never)]
    pub(super) fn find_broad_outside(
        &self,
        shortest: u8,
        tuple: &Tuple,
        remote: &Remote,
        bits: u16,
        finding: &mut Finding,
    ) {
        let (lane, port) = if tuple.source == ScId::OUTSIDE {
            (Lane::INBOUND, remote.own_port)
        } else {
            (Lane::OUTBOUND, remote.port)
        };
        let address = remote.address;
        let has_address = |networks| match networks {
            SetId::ANY => shortest <= address.family_prefix(),
            _ if !self.may_be_listed(address) => false,
            _ => (self.span_with(networks, address)).is_some_and(|span| span.prefix() >= shortest),
        };
        let tuple = *tuple;
        self.probe_lane(lane, &Sought { tuple, port, bits }, has_address, finding);
    }

    #[inline(never)]
    fn probe_zones(&self, lanes: [Lane; 2], sought: &Sought, finding: &mut Finding) {
        for (lane, far) in lanes
            .into_iter()
            .zip([sought.tuple.target, sought.tuple.source])
        {
            self.probe_lane(lane, sought, |zones| self.admits(zones, far.0), finding);
        }
    }

    /// Notes each entry of a lane that covers what is sought. `has_far_end` checks the entry's far set.
    #[inline(always)]
    fn probe_lane(
        &self,
        lane: Lane,
        Sought { tuple, port, bits }: &Sought,
        has_far_end: impl Fn(SetId) -> bool,
        finding: &mut Finding,
    ) {
        let near = if lane.is_of_source() {
            tuple.source
        } else {
            tuple.target
        };
        let section = self.meta.broad.anchors.within(self.bytes, 0);
        let count = section.len() / Anchor::LEN;
        let start = partition_point(count, |n| {
            let anchor = Anchor::read(section, n);
            (anchor.lane, anchor.last) < (lane, near)
        });
        for n in (start..count).take(Anchor::MAX_COUNT) {
            let anchor = Anchor::read(section, n);
            if anchor.lane != lane || anchor.first > near {
                break;
            }
            let entry = self.anchored(&anchor);
            if (entry.allow | entry.deny) & bits != 0
                && self.admits(entry.ports, (*port).into())
                && self.admits(entry.source_nodes, tuple.source_node.get())
                && self.admits(entry.target_nodes, tuple.target_node.get())
                && has_far_end(entry.far)
            {
                finding.note(self, *bits, entry.allow, entry.deny, entry.rule);
            }
        }
    }
}

/// The first of `count` positions that is not before what is sought. A section has fewer than 2^22 records, so this takes
/// at most 22 steps.
#[inline(always)]
fn partition_point(count: usize, is_before: impl Fn(usize) -> bool) -> usize {
    let mut low = 0_usize;
    let mut high = count;
    while low < high {
        let middle = low.wrapping_add(high) / 2;
        if is_before(middle) {
            low = middle.wrapping_add(1);
        } else {
            high = middle;
        }
    }
    low
}
