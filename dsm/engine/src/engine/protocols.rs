// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! IP protocols such as VRRP, which a rule names with `protocols`. Such a rule needs no ports and no labels.
//!
//! Their entries are [`OutsideEntry`](super::image::OutsideEntry)s with the bits below and the protocol as the port. The
//! zone is the source if the rule has it in `from`, and the target if in `to`.

use super::decide::Decision;
use super::ids::{ScId, SnId};
use super::outside::{Address, Remote};
use super::permission::Tuple;
use super::policy::{Finding, Policy};
use super::reason::Reason;

/// The Virtual Router Redundancy Protocol.
pub const VRRP: u8 = 112;
/// The Stream Control Transmission Protocol.
pub const SCTP: u8 = 132;

/// The protocols that have a name in the policy language.
pub const NAMED: &[(&str, u8)] = &[
    ("igmp", 2),
    ("ipip", 4),
    ("gre", 47),
    ("esp", 50),
    ("ah", 51),
    ("ospf", 89),
    ("pim", 103),
    ("vrrp", VRRP),
    ("l2tp", 115),
    ("sctp", SCTP),
];

/// The bit of an entry for the protocol's packets to and from its addresses.
pub const WITH_OUTSIDE: u16 = 1 << 5;
/// The bit of an entry for the protocol's packets to and from nodes. Its network is `::/0`.
pub const WITH_NODES: u16 = 1 << 6;
/// The bit of an entry for the protocol's sockets, and its packets to groups. Each grant has one, from the zone to `::/0`.
pub const GRANTED: u16 = 1 << 7;
/// All three bits, which image version 10 adds.
pub const MASK: u16 = WITH_OUTSIDE | WITH_NODES | GRANTED;

/// Whether a rule can name a protocol. ICMP, TCP and UDP have their own attributes. An IPv6 extension header could be
/// followed by any protocol, and with 255 a process writes the IP header itself.
pub const fn is_nameable(protocol: u8) -> bool {
    !matches!(
        protocol,
        0 | 1 | 6 | 17 | 43 | 44 | 58..=60 | 135 | 139 | 140 | 253..=255
    )
}

/// The name of a protocol in the policy language.
pub fn name_of(protocol: u8) -> Option<&'static str> {
    let named = NAMED.iter().find(|(_, number)| *number == protocol);
    named.map(|(name, _)| *name)
}

/// The protocol that has a name, in any case.
pub fn from_name(name: &str) -> Option<u8> {
    let named = NAMED.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
    named.map(|(_, number)| *number)
}

/// The other end of a zone's packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Far {
    /// An address outside the cluster.
    Outside(Address),
    /// A multicast group that the zone sends to.
    Group,
    /// A node. Without a label, the zone on it is unknown.
    Node,
}

/// Which end opens an association with a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Opener {
    /// The zone, which must be in a rule's `from`.
    Zone,
    /// The far end, so the zone must be in a rule's `to`.
    Far,
    /// Neither, so a rule of either direction suffices.
    Unknown,
}

/// The address under which the entries for no particular address are found.
const NO_ADDRESS: Address = Address(0, 0);

impl Policy<'_> {
    /// Whether any rule grants the zone this protocol: it may then create raw IP sockets of that protocol, or SCTP sockets.
    pub fn protocol_socket(&self, zone: ScId, own_node: SnId, protocol: u8) -> Decision {
        self.protocol_packet(zone, own_node, protocol, Far::Group, Opener::Unknown)
    }

    /// May a zone exchange a packet of this protocol with the far end? A deny of either direction applies to every
    /// packet, because an association cannot work without the packets that follow its first.
    pub fn protocol_packet(
        &self,
        zone: ScId,
        own_node: SnId,
        protocol: u8,
        far: Far,
        opener: Opener,
    ) -> Decision {
        if zone.is_exempt() {
            return Decision::PERMIT;
        }
        if self.is_quarantined(zone, own_node) {
            return super::quarantine::REFUSAL;
        }
        self.settle_protocol(self.find_protocol(zone, own_node, protocol, far, opener))
    }

    /// What the rules say of such a packet.
    pub(super) fn find_protocol(
        &self,
        zone: ScId,
        own_node: SnId,
        protocol: u8,
        far: Far,
        opener: Opener,
    ) -> Finding {
        let (address, bit, opener) = match far {
            Far::Outside(address) => (address, WITH_OUTSIDE, opener),
            Far::Node => (NO_ADDRESS, WITH_NODES, opener),
            Far::Group => (NO_ADDRESS, GRANTED, Opener::Unknown),
        };
        let remote = Remote {
            address,
            port: protocol.into(),
            own_port: protocol.into(),
        };
        let find = |(source, source_node), (target, target_node), ignores_grants: bool| {
            let tuple = Tuple {
                source,
                source_node,
                target,
                target_node,
            };
            let mut finding = Finding::default();
            self.between(source_node, target_node)
                .find_outside(&tuple, &remote, bit, &mut finding);
            if ignores_grants {
                finding.grant = 0;
            }
            finding
        };
        let (near, outside) = ((self.class_of(zone), own_node), (ScId::OUTSIDE, SnId::NONE));
        let as_client = find(near, outside, opener == Opener::Far);
        let as_server = find(outside, near, opener == Opener::Zone);
        as_client.with(as_server)
    }

    /// `default="allow"` grants no protocol. It grants `create_unmediated`, and a zone that is denied that permission
    /// must not get raw sockets here.
    pub(super) fn settle_protocol(&self, finding: Finding) -> Decision {
        match self.settle(finding, false) {
            denied if denied.reason == Reason::DeniedByRule => denied,
            _ if finding.grant == 0 => self.refuse(Reason::NoPermission),
            decision if decision.is_by_right() && !finding.is_granted() => {
                Decision::staged(Reason::StagedGrant, finding.grant)
            }
            decision => decision,
        }
    }
}
