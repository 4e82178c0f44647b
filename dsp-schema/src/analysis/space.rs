// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The seven dimensions on which a decision between two zones depends: the two nodes, the two ports, the address of an
//! endpoint outside, the node's phase, and the time.

use super::set::Set;
use dsi_engine::host::DNS_PORT;
use dsi_engine::image::SetId;
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::{Moment, Phase, Policy, SnId};

pub(super) const SOURCE_NODE: usize = 0;
pub(super) const TARGET_NODE: usize = 1;
pub(super) const ADDRESS: usize = 2;
pub(super) const REMOTE_PORT: usize = 3;
pub(super) const OWN_PORT: usize = 4;
pub(super) const PHASE: usize = 5;
pub(super) const TIME: usize = 6;
pub(super) const DIMENSIONS: usize = 7;

/// A box in the decision space: all combinations of a set each of nodes, addresses, ports, phases and times.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Space(pub(super) [Set; DIMENSIONS]);

impl Space {
    /// Nodes of the source.
    pub fn source_nodes(&self) -> &Set {
        &self.0[SOURCE_NODE]
    }

    /// Nodes of the target.
    pub fn target_nodes(&self) -> &Set {
        &self.0[TARGET_NODE]
    }

    /// Addresses of the end that is outside, IPv4's as `::ffff:a.b.c.d`.
    pub fn addresses(&self) -> &Set {
        &self.0[ADDRESS]
    }

    /// Ports of the end that is outside; between zones, of the source.
    pub fn remote_ports(&self) -> &Set {
        &self.0[REMOTE_PORT]
    }

    /// Ports of the end that is a zone; between zones, of the target.
    pub fn own_ports(&self) -> &Set {
        &self.0[OWN_PORT]
    }

    /// The node's lifecycle phases, by their numbers.
    pub fn phases(&self) -> &Set {
        &self.0[PHASE]
    }

    /// Times, as seconds since 1970.
    pub fn times(&self) -> &Set {
        &self.0[TIME]
    }

    /// Whether the box contains a point.
    pub fn contains(&self, at: &Point) -> bool {
        let place = [
            u128::from(at.source_node.get()),
            u128::from(at.target_node.get()),
            number_of(at.address),
            u128::from(at.remote_port),
            u128::from(at.own_port),
            u128::from(at.moment.phase.number()),
            u128::from(at.moment.time),
        ];
        self.0.iter().zip(place).all(|(set, n)| set.contains(n))
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|dimension| {
            self.0[dimension].intersection(&other.0[dimension])
        }))
    }

    /// Whether the box has no address but those of metadata services.
    pub(super) fn is_at_metadata_addresses(&self) -> bool {
        !self.addresses().is_empty() && self.ordinary_address().is_none()
    }

    /// The first address that is not a metadata service's.
    fn ordinary_address(&self) -> Option<u128> {
        let mut numbers = self
            .addresses()
            .ranges()
            .iter()
            .flat_map(|(first, last)| *first..=*last);
        numbers.find(|number| !address_of(*number).is_metadata())
    }

    /// Some point in the box; `None` if the box is empty.
    ///
    /// A wider network stands for its ordinary addresses, as it does in a rule. Metadata addresses alone stand for their
    /// service, and not for DNS.
    pub(super) fn point(&self) -> Option<Point> {
        let first = |dimension: usize| self.0[dimension].first();
        // The numbers of real nodes, ports and phases fit these integer types. A number that did not would only select
        // another point.
        let node = |n: u128| SnId::from_u16(u16::try_from(n).unwrap_or(0));
        let port = |n: u128| u16::try_from(n).unwrap_or(0);
        let phase = u32::try_from(first(PHASE)?)
            .ok()
            .and_then(Phase::from_number);
        let (address, remote_port) = match self.ordinary_address() {
            Some(address) => (address, first(REMOTE_PORT)?),
            None => {
                let service = self.remote_ports().minus(&Set::one(DNS_PORT.into()));
                (first(ADDRESS)?, service.first().or(first(REMOTE_PORT))?)
            }
        };
        Some(Point {
            source_node: node(first(SOURCE_NODE)?),
            target_node: node(first(TARGET_NODE)?),
            address: address_of(address),
            remote_port: port(remote_port),
            own_port: port(first(OWN_PORT)?),
            moment: Moment {
                phase: phase.unwrap_or(Phase::Execution),
                time: u64::try_from(first(TIME)?).unwrap_or(0),
            },
        })
    }
}

/// One point of the decision space, at which the engine is queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The source's node; none if the source is outside.
    pub source_node: SnId,
    /// The target's node; none if the target is outside.
    pub target_node: SnId,
    /// Address of the end that is outside.
    pub address: Address,
    /// Port of the end that is outside; between zones, the source's.
    pub remote_port: u16,
    /// Port of the end that is a zone; between zones, the target's.
    pub own_port: u16,
    /// The node's phase and the time.
    pub moment: Moment,
}

/// An address as a number.
pub(super) fn number_of(address: Address) -> u128 {
    u128::from(address.0) << 64 | u128::from(address.1)
}

pub(super) fn address_of(number: u128) -> Address {
    // An address is stored as the upper and the lower 64 bits of its number.
    Address((number >> 64) as u64, number as u64)
}

/// The range of the IPv4 addresses among all address numbers.
pub(super) const IPV4: (u128, u128) = (0xFFFF_0000_0000, 0xFFFF_FFFF_FFFF);

/// The ScIDs, SnIDs or ports of a broad entry's set; `None` for any.
pub(super) fn numbers_of(policy: &Policy<'_>, set: SetId) -> Option<Set> {
    (set != SetId::ANY).then(|| Set::of_runs(policy.spans(set).map(|span| span.numbers())))
}

/// The addresses of a prefix, as the engine matches them: a prefix that is shorter than the IPv4-mapped one does not
/// cover IPv4.
pub(super) fn network(address: Address, prefix: u8) -> Set {
    let first = number_of(address.first(prefix));
    let last = first | u128::MAX.checked_shr(u32::from(prefix)).unwrap_or(0);
    let whole = Set::range(first, last);
    if prefix < IPV4_PREFIX {
        whole.minus(&Set::range(IPV4.0, IPV4.1))
    } else {
        whole
    }
}
