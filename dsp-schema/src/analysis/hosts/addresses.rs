// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The addresses that a name can open, as sets.

use crate::analysis::set::Set;
use crate::analysis::space::{IPV4, address_of, network};
use dsi_engine::host::required_prefix;
use dsi_engine::outside::Address;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The addresses by the engine's [`required_prefix`], which reads only the first 16 bits of either family.
static CLASSES: LazyLock<BTreeMap<u8, Set>> = LazyLock::new(|| {
    let ipv4 = (0..=0xFFFF).map(|n| (IPV4.0 | n << 16, 0xFFFF));
    let ipv6 = (0..=0xFFFF).map(|n| (n << 112, u128::MAX >> 16));
    let mut classes: BTreeMap<u8, Vec<(u128, u128)>> = BTreeMap::new();
    for (first, rest) in ipv4.chain(ipv6) {
        if let Some(bits) = required_prefix(address_of(first)) {
            classes.entry(bits).or_default().push((first, first | rest));
        }
    }
    let sets = classes.into_iter();
    sets.map(|(bits, ranges)| (bits, Set::of(ranges))).collect()
});

/// The addresses that a grant opens. Without a network, those are the public ones.
pub(in crate::analysis) fn opened(within: Option<(Address, u8)>) -> Set {
    let classes = CLASSES.range(..=within.map_or(0, |(_, bits)| bits));
    let all: Set = classes.map(|(_, set)| set.clone()).collect();
    match within {
        Some((first, bits)) => all.intersection(&network(first, bits)),
        None => all,
    }
}
