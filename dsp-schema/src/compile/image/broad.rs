// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Lays out the four sections of broad rules: entries, anchors, sets and the address filter.

use super::draft::Broad;
use super::encode::{anchor, broad_entry, span};
use super::write::WriteError;
use crate::policy::expand::stored_network;
use crate::policy::{Network, Zones};
use dsi_engine::ScId;
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{Anchor, BroadEntry, Lane, MAX_LEN, SetId, Span, filter_bit};
use std::cmp::Reverse;
use std::collections::HashMap;

/// The address filter's bits for each network. About one in so many addresses that no rule lists still costs a search.
const FILTER_BITS_EACH: usize = 16;

/// The bytes of the sections, in their order.
pub(super) fn sections(all: &[Broad<'_>]) -> Result<[Vec<u8>; 4], WriteError> {
    let mut sets = Sets::default();
    let mut entries = Vec::new();
    let mut near_ends = Vec::new();
    for broad in all {
        let ends = &broad.ends;
        let (lane, near, far) = broad.lane();
        let far_sets = if lane.has_outside() {
            sets.of_networks(broad.networks)
        } else {
            vec![sets.of_numbers(far.runs())]
        };
        // An end that is outside has no node.
        let [source_nodes, target_nodes] = [
            (&ends.source, &ends.source_nodes),
            (&ends.target, &ends.target_nodes),
        ]
        .map(|(zones, nodes)| {
            sets.of_numbers(if zones.is_outside() {
                &[]
            } else {
                nodes.runs()
            })
        });
        let ports = sets.of_numbers(&broad.ports);
        for far in far_sets {
            near_ends.push(near);
            entries.push(BroadEntry {
                lane,
                allow: broad.permissions.grant,
                deny: broad.permissions.deny,
                far,
                ports,
                source_nodes,
                target_nodes,
                rule: broad.rule,
            });
        }
    }
    let anchors = anchors(&entries, &near_ends)?;
    Ok([
        entries.iter().flat_map(broad_entry).collect(),
        anchors.iter().flat_map(anchor).collect(),
        sets.records.iter().flat_map(span).collect(),
        filter(sets.networks),
    ])
}

impl Broad<'_> {
    /// The lane, the near end and the far end. The end with fewer zones is near, so that each zone has few anchors.
    fn lane(&self) -> (Lane, &Zones, &Zones) {
        let (source, target) = (&self.ends.source, &self.ends.target);
        let [by_source, by_target] = if self.is_of_processes {
            [Lane::FROM_PROCESSES, Lane::TO_PROCESSES]
        } else {
            [Lane::FROM_ZONES, Lane::TO_ZONES]
        };
        if target.is_outside() {
            (Lane::OUTBOUND, source, target)
        } else if source.is_outside() {
            (Lane::INBOUND, target, source)
        } else if source.count() <= target.count() {
            (by_source, source, target)
        } else {
            (by_target, target, source)
        }
    }
}

/// The section of sets, which holds each once.
#[derive(Default)]
struct Sets<'p> {
    records: Vec<Span>,
    numbers: HashMap<&'p [(u32, u32)], SetId>,
    lists: HashMap<&'p [Network], Vec<SetId>>,
    /// The members of all sets of networks.
    networks: Vec<Span>,
}

impl<'p> Sets<'p> {
    /// The set of some ascending ranges, or no limit if there are none.
    fn of_numbers(&mut self, ranges: &'p [(u32, u32)]) -> SetId {
        if ranges.is_empty() {
            return SetId::ANY;
        }
        *self.numbers.entry(ranges).or_insert_with(|| {
            let spans = ranges
                .iter()
                .map(|&(first, last)| Span::of_numbers(first, last));
            append(&mut self.records, &Vec::from_iter(spans))
        })
    }

    /// The sets for a list of networks, each of which needs an entry. The members of a set do not overlap, so a network is in
    /// the set after that of the next wider one. It cannot be dropped: only its own address names a metadata service, and a
    /// short IPv6 prefix does not match the IPv4 networks within it.
    fn of_networks(&mut self, networks: &'p [Network]) -> Vec<SetId> {
        if networks.is_empty() {
            return vec![SetId::ANY];
        }
        let sets = self.lists.entry(networks).or_insert_with(|| {
            let stored = networks.iter().copied().map(stored_network);
            let mut spans =
                Vec::from_iter(stored.map(|(address, prefix)| Span::of_network(address, prefix)));
            spans.sort_unstable_by_key(|span| (span.first, Reverse(span.last)));
            let mut layers: Vec<Vec<Span>> = Vec::new();
            for span in &spans {
                let has_room = |layer: &&mut Vec<Span>| {
                    layer.last().is_some_and(|before| before.last < span.first)
                };
                match layers.iter_mut().find(has_room) {
                    Some(layer) => layer.push(*span),
                    None => layers.push(vec![*span]),
                }
            }
            self.networks.extend(spans);
            Vec::from_iter(layers.iter().map(|layer| append(&mut self.records, layer)))
        });
        sets.clone()
    }
}

fn append(records: &mut Vec<Span>, spans: &[Span]) -> SetId {
    // A length that does not fit in 32 bits is refused later, by the check of the image's total size.
    records.push(Span::head(spans.len() as u32));
    let set = SetId(records.len() as u32);
    records.extend(spans);
    set
}

/// The anchors of entries with these near ends, in ascending order. The zones of a lane are cut wherever a range of an entry
/// begins or ends, so that two anchors have the same zones or none in common.
fn anchors(entries: &[BroadEntry], near_ends: &[&Zones]) -> Result<Vec<Anchor>, WriteError> {
    // `outside` has the highest ScID and is never near, so the ScID after a range exists.
    let ranges = (0_u32..)
        .zip(entries)
        .zip(near_ends)
        .flat_map(|((n, entry), zones)| {
            let runs = zones.runs().iter();
            runs.map(move |&(first, last)| (n, [(entry.lane, first), (entry.lane, last + 1)]))
        });
    let mut cuts = Vec::from_iter(ranges.clone().flat_map(|(_, bounds)| bounds));
    cuts.sort_unstable();
    cuts.dedup();
    let pieces = ranges.map(|(entry, bounds)| {
        let [start, end] = bounds.map(|bound| cuts.partition_point(|cut| *cut < bound));
        (entry, cuts[start..=end].windows(2))
    });
    let len = Anchor::LEN
        * pieces
            .clone()
            .map(|(_, pieces)| pieces.len())
            .sum::<usize>();
    if len > MAX_LEN {
        return Err(WriteError::TooLarge { len });
    }
    let mut anchors = Vec::from_iter(pieces.flat_map(|(entry, pieces)| {
        pieces.map(move |bounds| Anchor {
            lane: bounds[0].0,
            first: ScId(bounds[0].1),
            last: ScId(bounds[1].1 - 1),
            entry,
        })
    }));
    anchors.sort_unstable();
    for alike in anchors.chunk_by(|a, b| (a.lane, a.first) == (b.lane, b.first)) {
        if let Some(excess) = alike.get(Anchor::MAX_COUNT) {
            return Err(WriteError::Crowded {
                len: alike.len() as u32,
                limit: Anchor::MAX_COUNT as u32,
                rule: entries[excess.entry as usize].rule & !CONDITIONAL,
            });
        }
    }
    Ok(anchors)
}

/// The address filter of some networks; empty for none. Its size is a power of two, so that it rarely changes.
fn filter(networks: Vec<Span>) -> Vec<u8> {
    if networks.is_empty() {
        return Vec::new();
    }
    let len = (networks.len() * FILTER_BITS_EACH).next_power_of_two() / 8;
    let bits = |span: Span| [span.first, span.last].map(|address| filter_bit(address, len));
    let mut ranges = Vec::from_iter(networks.into_iter().map(bits));
    ranges.sort_unstable();
    let mut filter = vec![0; len];
    let mut next = 0;
    for [first, last] in ranges {
        for bit in first.max(next)..=last {
            filter[bit / 8] |= 1 << (bit % 8);
        }
        next = next.max(last + 1);
    }
    filter
}
