// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Addresses and ports of peers outside the cluster. IPv4 addresses are stored as `::ffff:a.b.c.d` (RFC 4291, 2.5.5.2), so
//! that one table serves both families.

use super::host::DNS_PORT;
use super::label::Flow;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Bits of an address, and so of the longest prefix.
pub const MAX_PREFIX: u8 = 128;
/// Bits of the prefix that says that an address is one of IPv4.
pub const IPV4_PREFIX: u8 = 96;

/// An address as two words, the first bytes in the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(pub u64, pub u64);

impl Address {
    /// The words of an address.
    #[inline]
    pub const fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(v4) => Self(0, 0xFFFF_0000_0000 | v4.to_bits() as u64),
            IpAddr::V6(v6) => Self((v6.to_bits() >> 64) as u64, v6.to_bits() as u64),
        }
    }

    /// An address of a [`super::packet::Tuple`].
    #[inline(always)]
    pub const fn of_words(ipv4: bool, [high, low]: [u64; 2]) -> Self {
        Self(high, if ipv4 { 0xFFFF_0000_0000 | low } else { low })
    }

    /// As an address of its family.
    #[inline(always)]
    pub fn to_ip(self) -> IpAddr {
        super::packet::address(self.is_ipv4(), [self.0, self.1])
    }

    /// Only the first bits of it.
    #[inline]
    pub const fn first(self, bits: u8) -> Self {
        const fn top(bits: u8) -> u64 {
            match bits {
                0 => 0,
                1..=63 => u64::MAX << (64 - bits),
                _ => u64::MAX,
            }
        }
        Self(self.0 & top(bits), self.1 & top(bits.saturating_sub(64)))
    }

    /// Whether it is one of [`METADATA_ADDRESSES`].
    #[inline]
    pub fn is_metadata(self) -> bool {
        METADATA_ADDRESSES.contains(&self)
    }

    /// Whether it stands for an IPv4 address.
    #[inline]
    pub const fn is_ipv4(self) -> bool {
        self.0 == 0 && self.1 >> 32 == 0xFFFF
    }

    /// The length of the prefix that covers its whole family. A shorter prefix does not match it.
    #[inline]
    pub const fn family_prefix(self) -> u8 {
        if self.is_ipv4() {
            IPV4_PREFIX
        } else {
            0
        }
    }
}

/// The addresses at which clouds give a machine its credentials and user data.
pub const METADATA_ADDRESSES: [Address; 16] = [
    // Nearly every cloud.
    ipv4([169, 254, 169, 254]),
    // Azure's WireServer, AWS and Google Cloud.
    ipv4([168, 63, 129, 16]),
    ipv6([0xFD00, 0xEC2, 0, 0, 0, 0, 0, 0x254]),
    ipv6([0xFD20, 0xCE, 0, 0, 0, 0, 0, 0x254]),
    // Alibaba Cloud.
    ipv4([100, 100, 100, 200]),
    ipv6([0xFD00, 0x100, 0, 0, 0, 0, 0x100, 0x200]),
    // Oracle Cloud.
    ipv4([192, 0, 0, 192]),
    ipv6([0xFD00, 0xC1, 0, 0, 0, 0, 0xA9FE, 0xA9FE]),
    // Scaleway.
    ipv4([169, 254, 42, 42]),
    ipv6([0xFD00, 0x42, 0, 0, 0, 0, 0, 0x42]),
    // Tencent Cloud, Akamai and OpenStack.
    ipv4([169, 254, 0, 23]),
    ipv6([0xFD00, 0xA9FE, 0xA9FE, 0, 0, 0, 0, 1]),
    ipv6([0xFE80, 0, 0, 0, 0, 0, 0xA9FE, 0xA9FE]),
    // 169.254.169.254, 168.63.129.16 and 100.100.100.200 through NAT64.
    ipv6([0x64, 0xFF9B, 0, 0, 0, 0, 0xA9FE, 0xA9FE]),
    ipv6([0x64, 0xFF9B, 0, 0, 0, 0, 0xA83F, 0x8110]),
    ipv6([0x64, 0xFF9B, 0, 0, 0, 0, 0x6464, 0x64C8]),
];

/// How many of those, from the first, a cloud's member guards under a policy with the former defaults.
pub(super) const FORMER_METADATA_ADDRESSES: usize = 4;

const fn ipv4([a, b, c, d]: [u8; 4]) -> Address {
    Address::of(IpAddr::V4(Ipv4Addr::new(a, b, c, d)))
}

const fn ipv6([a, b, c, d, e, f, g, h]: [u16; 8]) -> Address {
    Address::of(IpAddr::V6(Ipv6Addr::new(a, b, c, d, e, f, g, h)))
}

/// Lengths of prefixes, as a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Prefixes([u64; 3]);

impl Prefixes {
    pub(super) const NONE: Self = Self([0; 3]);

    pub(super) fn add(&mut self, bits: u8) {
        if let Some(word) = self.0.get_mut(usize::from(bits / 64)) {
            *word |= 1 << (bits % 64);
        }
    }

    /// The shortest length in the set that has at least `bits`.
    #[inline]
    pub(super) fn shortest_from(&self, mut bits: u8) -> Option<u8> {
        // The set has three words, so this takes at most three steps.
        loop {
            match self.0.get(usize::from(bits / 64))? >> (bits % 64) {
                0 => bits = (bits | 63).wrapping_add(1),
                rest => return Some(bits.wrapping_add(rest.trailing_zeros() as u8)),
            }
        }
    }
}

/// The other end of a flow, and the own port. In a question about two zones the target is the own end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remote {
    /// Address of the other end.
    pub address: Address,
    /// Its port; 0 of what has none.
    pub port: u16,
    /// Port of the end that is a zone.
    pub own_port: u16,
}

impl Remote {
    /// Whether this is a cloud's metadata service, if it is reached by TCP. The same addresses also serve DNS.
    #[inline]
    pub fn is_metadata_service(&self) -> bool {
        self.port != DNS_PORT && self.address.is_metadata()
    }

    /// The same flow between two zones, as seen from its other end.
    #[inline]
    #[must_use]
    pub const fn reversed(self) -> Self {
        Self {
            port: self.own_port,
            own_port: self.port,
            ..self
        }
    }

    /// Of a packet on its way in: its sender.
    #[inline]
    pub const fn sender_of(flow: &Flow) -> Self {
        Self {
            address: Address::of(flow.saddr),
            port: flow.sport,
            own_port: flow.dport,
        }
    }

    /// Of a packet on its way out: its receiver.
    #[inline]
    pub const fn receiver_of(flow: &Flow) -> Self {
        Self {
            address: Address::of(flow.daddr),
            port: flow.dport,
            own_port: flow.sport,
        }
    }
}
