// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Rules by host name: their patterns, the addresses that they can open, and the limits of the module's table.
//!
//! The module never sees a name. The manager matches DNS answers against the patterns, and gives the module each address
//! with the [`HostId`]s of those that match.

use super::outside::{Address, IPV4_PREFIX};

/// The port of DNS.
pub const DNS_PORT: u16 = 53;
/// Bytes of the longest name or pattern, without a final dot.
pub const MAX_NAME: usize = 253;
/// The most patterns that the table holds for one address of one zone.
pub const MAX_PATTERNS: usize = 16;
/// The most entries of the table. Each is one address of one zone.
pub const MAX_ADDRESSES: usize = 1 << 18;

/// Stands for one pattern of one zone. It stays the same from policy to policy, so that known addresses and open
/// connections keep their meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(u32);

impl HostId {
    /// No pattern.
    pub const NONE: Self = Self(0);
    /// Whichever pattern helps, to ask whether a name could allow something.
    pub const ANY: Self = Self(u32::MAX);

    /// The id with this number.
    #[inline(always)]
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Its number.
    #[inline(always)]
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Whether it stands for a pattern.
    #[inline(always)]
    pub const fn is_pattern(self) -> bool {
        self.0 != Self::NONE.0 && self.0 != Self::ANY.0
    }
}

/// Whether a text is a name in lower case, of labels with letters, digits, `-` and `_`.
pub fn is_name(text: &[u8]) -> bool {
    let is_plain = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &[u8]| matches!(label.len(), 1..=63) && label.iter().all(is_plain);
    text.len() <= MAX_NAME && text.split(|byte| *byte == b'.').all(is_label)
}

/// Whether a text is a name, or `*.` and a name.
pub fn is_pattern(text: &[u8]) -> bool {
    text.len() <= MAX_NAME && is_name(text.strip_prefix(b"*.").unwrap_or(text))
}

/// Whether a pattern matches a name, or every name of another pattern. `*` stands for one or more labels.
pub fn covers(pattern: &[u8], name: &[u8]) -> bool {
    match pattern.strip_prefix(b"*") {
        Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
        None => pattern == name,
    }
}

/// The length of the prefix that a rule's `to` needs at least, so that a name opens this address: 0 for a public one, and
/// that of its range for a private one. `None`: no name opens it.
///
/// Whoever controls a name could otherwise point it at a metadata service, or at a machine of the local network.
#[inline]
pub const fn required_prefix(address: Address) -> Option<u8> {
    if !address.is_ipv4() {
        return match (address.0 >> 48) as u16 {
            // Loopback, link-local, site-local and multicast.
            0 | 0xFE80.. => None,
            0xFC00..=0xFDFF => Some(7),
            _ => Some(0),
        };
    }
    let bits = match (address.1 as u32).to_be_bytes() {
        [0 | 127 | 224..=255, ..] | [169, 254, ..] => return None,
        [10, ..] => 8,
        [100, 64..=127, ..] => 10,
        [172, 16..=31, ..] => 12,
        [192, 168, ..] => 16,
        _ => return Some(0),
    };
    Some(IPV4_PREFIX.wrapping_add(bits))
}

/// An entry of the module's table, as `hosts-set` and `hosts-get` pass it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownHost {
    /// The ScID of the zone that may use the address.
    pub zone: u32,
    /// The address.
    pub address: Address,
    /// The zone's patterns that it has matched, followed by [`HostId::NONE`]. An entry without any is removed.
    pub patterns: [HostId; MAX_PATTERNS],
}

impl KnownHost {
    /// Its length in words.
    pub const WORDS: usize = 3 + MAX_PATTERNS / 2;

    /// One with the first [`MAX_PATTERNS`] of these.
    pub fn new(zone: u32, address: Address, patterns: impl IntoIterator<Item = HostId>) -> Self {
        let mut patterns = patterns.into_iter().filter(|it| it.is_pattern());
        Self {
            zone,
            address,
            patterns: core::array::from_fn(|_| patterns.next().unwrap_or(HostId::NONE)),
        }
    }

    /// Its words: the ScID, the address, and two patterns each, the first in the lower half.
    pub fn encode(&self) -> [u64; Self::WORDS] {
        let pair = |ids: &[HostId]| ids.iter().rfold(0, |word, id| word << 32 | u64::from(id.0));
        let head = [self.zone.into(), self.address.0, self.address.1];
        let mut words = head.into_iter().chain(self.patterns.chunks(2).map(pair));
        core::array::from_fn(|_| words.next().unwrap_or(0))
    }

    /// The entry of these words.
    pub fn decode([zone, high, low, pairs @ ..]: [u64; Self::WORDS]) -> Self {
        let halves = |word: u64| [HostId(word as u32), HostId((word >> 32) as u32)];
        let patterns = pairs.into_iter().flat_map(halves);
        Self::new(zone as u32, Address(high, low), patterns)
    }
}
