// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Grants by host name, and the resolvers whose answers count for them.

use super::super::super::bytes::{array_at, u16_at, u32_at, u64_at, u8_at};
use super::super::super::host::{required_prefix, HostId};
use super::super::super::ids::ScId;
use super::super::super::outside::{Address, IPV4_PREFIX};
use super::entry::Text;

/// A range of addresses: the first, and how many of its bits count.
type Network = (Address, u8);

/// Whether a network contains an address. As in section 8, a short prefix contains no IPv4 address.
#[inline]
fn contains((first, bits): Network, address: Address) -> bool {
    address.first(bits) == first && (bits >= IPV4_PREFIX || !address.is_ipv4())
}

fn address_at(bytes: &[u8], at: usize) -> Address {
    let word = |at| u64_at(bytes, at).swap_bytes();
    Address(word(at), word(at.wrapping_add(8)))
}

/// What a zone may do with the addresses of one pattern, at one range of ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostGrant {
    /// The client's zone.
    pub zone: ScId,
    /// The pattern's id.
    pub host: HostId,
    /// The pattern.
    pub pattern: Text,
    /// The network that the rule's `to` names; `None` for `outside`.
    pub network: Option<Network>,
    /// The first and the last port of the server.
    pub ports: (u16, u16),
    /// Permissions granted.
    pub allow: u16,
    /// Rule id.
    pub rule: u32,
}

impl HostGrant {
    /// Bytes of a record.
    pub const LEN: usize = 40;
    /// The most records of one zone.
    pub const MAX_COUNT: usize = 4096;
    /// The prefix length in a record without a network.
    pub const ANYWHERE: u8 = 0xFF;

    /// The zone and the pattern of the `n`th record of the section.
    #[inline(always)]
    pub(crate) fn key_at(section: &[u8], n: usize) -> u64 {
        u64_at(section, n.wrapping_mul(Self::LEN)).rotate_left(32)
    }

    /// The `n`th record of the section.
    #[inline(always)]
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let e: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        let (bits, len, offset) = (u8_at(&e, 30), u8_at(&e, 31).into(), u32_at(&e, 32));
        Self {
            zone: ScId(u32_at(&e, 0)),
            host: HostId::new(u32_at(&e, 4)),
            pattern: Text { offset, len },
            network: (bits != Self::ANYWHERE).then(|| (address_at(&e, 8), bits)),
            ports: (u16_at(&e, 24), u16_at(&e, 26)),
            allow: u16_at(&e, 28),
            rule: u32_at(&e, 36),
        }
    }

    /// Its place in the section, where records rise strictly.
    pub const fn order(&self) -> impl Ord + Copy + use<> {
        let Self {
            zone, host, rule, ..
        } = *self;
        (zone.0, host, rule, self.network, self.ports, self.allow)
    }

    /// Whether its name can open this address.
    #[inline(always)]
    pub fn opens(&self, address: Address) -> bool {
        match (required_prefix(address), self.network) {
            (Some(required), Some(network)) => network.1 >= required && contains(network, address),
            (required, _) => required == Some(0),
        }
    }
}

/// A zone or a network in the policy's `resolvers`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resolver {
    /// The zone, or outside for a network.
    pub zone: ScId,
    /// The network; zeros for a zone.
    pub network: Network,
}

impl Resolver {
    /// Bytes of a record.
    pub const LEN: usize = 24;

    /// A zone, on any node.
    pub const fn of_zone(zone: ScId) -> Self {
        let network = (Address(0, 0), 0);
        Self { zone, network }
    }

    /// A network.
    pub const fn of_network(network: Network) -> Self {
        let zone = ScId::OUTSIDE;
        Self { zone, network }
    }

    /// The `n`th record of the section.
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let e: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        let bits = u8::try_from(u32_at(&e, 4)).unwrap_or(u8::MAX);
        Self {
            zone: ScId(u32_at(&e, 0)),
            network: (address_at(&e, 8), bits),
        }
    }

    /// Whether it is a network that contains this address.
    pub fn contains(&self, address: Address) -> bool {
        self.zone == ScId::OUTSIDE && contains(self.network, address)
    }
}
