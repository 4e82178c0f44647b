// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Where decisions can differ. A decision between two zones depends on their nodes, on two ports, on an address if one
//! end is outside, and on the moment: the phase of the node's life, and the time. That is a space of seven dimensions, and
//! each claim of an image is about a box in it. Cut along the sides of these boxes, the space falls into few parts within
//! which nothing makes a difference: one question to the engine answers for a whole part.
//!
//! This module says which questions are worth asking. It never says what the answer is.

use super::claims::{Claim, DATAGRAMS, reverse};
use super::set::{Ranges, Set};
use dsi_engine::outside::{Address, IPV4_PREFIX};
use dsi_engine::policy::{CHROOT, REQUEST};
use dsi_engine::{
    Condition, Decision, Moment, NetworkPermission, Peer, Phase, Policy, ProcessPermission, Remote,
    ScId, SnId, SocketPermission, SystemPermission,
};
use std::collections::{BTreeMap, BTreeSet};

/// What a permission is about: one kind of question of the engine's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Deed {
    /// A process on a socket.
    Socket(SocketPermission),
    /// A process on a process.
    Process(ProcessPermission),
    /// A process on the machine.
    System(SystemPermission),
    /// A datagram from a zone to another: `send` of the one, or `receive` of the other.
    Datagram,
    /// A TCP connection that a zone opens to another.
    Connection,
    /// A datagram to a group: one end is outside.
    Multicast,
    /// A datagram that reverses the addresses and ports of one that its target has sent.
    Reply,
    /// A process changes its root directory. `sys_admin` and `<zone>` allow it.
    Chroot,
}

impl Deed {
    /// The bits in the masks of a claim on which it depends.
    pub(super) fn bits(self) -> u16 {
        match self {
            Self::Socket(permission) => permission.bit(),
            Self::Process(permission) => permission.bit(),
            // Where no rule says who may set the clock, those who administer may.
            Self::System(SystemPermission::SetTime) => {
                SystemPermission::SetTime.bit() | SystemPermission::SysAdmin.bit()
            }
            Self::System(permission) => permission.bit(),
            Self::Chroot => SystemPermission::SysAdmin.bit() | CHROOT,
            Self::Datagram => {
                NetworkPermission::Send.bit() | REQUEST | reverse(NetworkPermission::Receive.bit())
            }
            Self::Reply => DATAGRAMS | reverse(DATAGRAMS),
            Self::Connection => NetworkPermission::Connect.bit(),
            Self::Multicast => NetworkPermission::Multicast.bit(),
        }
    }

    /// The deed that decides this one too, unless a rule has one of these bits.
    pub(super) fn follows(self) -> Option<(Self, u16)> {
        match self {
            Self::Reply => Some((Self::Datagram, REQUEST | reverse(REQUEST))),
            Self::Chroot => Some((Self::System(SystemPermission::SysAdmin), CHROOT)),
            _ => None,
        }
    }

    /// Whether it is done to the machine, and so has no target.
    pub fn is_system(self) -> bool {
        self.family() == Family::System
    }

    /// Whether it is about packets.
    pub fn is_network(self) -> bool {
        self.family() == Family::Network
    }

    /// Whether it is about an AF_UNIX socket, which may have a path.
    pub fn is_unix(self) -> bool {
        use ProcessPermission::{UnixConnect, UnixSend};
        matches!(self, Self::Process(UnixConnect | UnixSend))
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Socket(_) => Family::Socket,
            Self::Process(_) => Family::Process,
            Self::System(_) | Self::Chroot => Family::System,
            Self::Datagram | Self::Connection | Self::Multicast | Self::Reply => Family::Network,
        }
    }

    /// The class of its permission, as the audit names it.
    pub fn class(self) -> &'static str {
        match self.family() {
            Family::Socket => "socket",
            Family::Process => "process",
            Family::System => "system",
            Family::Network => "network",
            Family::Transition => "transition",
            Family::Hosting => "hosting",
        }
    }

    /// The permission's name in the policy language; of a datagram the sender's.
    pub fn permission(self) -> &'static str {
        match self {
            Self::Socket(permission) => permission.name(),
            Self::Process(permission) => permission.name(),
            Self::System(permission) => permission.name(),
            Self::Datagram => NetworkPermission::Send.name(),
            Self::Connection => NetworkPermission::Connect.name(),
            Self::Multicast => NetworkPermission::Multicast.name(),
            Self::Reply => "reply",
            Self::Chroot => "chroot",
        }
    }
}

/// Decisions whose entries lie in the same sections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Family {
    Socket,
    Process,
    System,
    Network,
    Transition,
    Hosting,
}

impl Family {
    pub(super) fn deeds(self) -> Vec<Deed> {
        match self {
            Self::Socket => SocketPermission::ALL
                .iter()
                .copied()
                .map(Deed::Socket)
                .collect(),
            Self::Process => ProcessPermission::ALL
                .iter()
                .copied()
                .map(Deed::Process)
                .collect(),
            Self::System => SystemPermission::ALL
                .iter()
                .copied()
                .map(Deed::System)
                .chain([Deed::Chroot])
                .collect(),
            Self::Network => vec![
                Deed::Datagram,
                Deed::Connection,
                Deed::Multicast,
                Deed::Reply,
            ],
            Self::Transition | Self::Hosting => Vec::new(),
        }
    }
}

/// What becomes of a deed, were the policy enforced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// It is refused.
    Denied,
    /// It goes ahead, and the audit is told, because a staged rule alone decides.
    Told,
    /// It goes ahead.
    Allowed,
}

impl Outcome {
    /// Of a decision.
    pub fn of(decision: &Decision) -> Self {
        match decision {
            decision if decision.is_refusal() => Self::Denied,
            decision if decision.is_staged() => Self::Told,
            _ => Self::Allowed,
        }
    }

    /// Whether it goes ahead.
    pub const fn is_allowed(self) -> bool {
        !matches!(self, Self::Denied)
    }

    /// In a word.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Denied => "denied",
            Self::Told => "told",
            Self::Allowed => "allowed",
        }
    }
}

/// Who does a deed to whom. The machine, to which system permissions are, has ScID 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Matter {
    /// What is done.
    pub deed: Deed,
    /// Who does it.
    pub source: ScId,
    /// To whom.
    pub target: ScId,
}

impl Matter {
    /// Whether anybody asks. A kernel asks of packets that a zone of its own sends or gets, and of a group only if the
    /// other end is outside.
    pub fn is_asked(&self) -> bool {
        let outside = [self.source, self.target].map(|end| end == ScId::OUTSIDE);
        match self.deed {
            Deed::Datagram | Deed::Connection | Deed::Reply => outside != [true, true],
            Deed::Multicast => outside == [true, false] || outside == [false, true],
            _ => true,
        }
    }

    /// Asks the engine.
    pub fn ask(&self, policy: &Policy<'_>, at: &Point) -> Decision {
        self.ask_of_path(policy, at, "")
    }

    /// The same of an AF_UNIX socket with this name; the empty one is a name that no rule has.
    pub fn ask_of_path(&self, policy: &Policy<'_>, at: &Point, path: &str) -> Decision {
        let policy = policy.at(at.moment);
        let end = |scid: ScId, snid: SnId| match scid {
            ScId::OUTSIDE => Peer::OUTSIDE,
            scid => Peer { scid, snid },
        };
        let (source, target) = (
            end(self.source, at.source_node),
            end(self.target, at.target_node),
        );
        let remote = Remote {
            address: at.address,
            port: at.remote_port,
            own_port: at.own_port,
        };
        match self.deed {
            Deed::Socket(permission) => {
                policy.socket(self.source, at.source_node, self.target, permission)
            }
            Deed::Process(permission) if !path.is_empty() => {
                let path = path.as_bytes();
                policy.unix(self.source, at.source_node, self.target, permission, path)
            }
            Deed::Process(permission) => {
                policy.process(self.source, at.source_node, self.target, permission)
            }
            Deed::System(permission) => policy.system(self.source, at.source_node, permission),
            Deed::Datagram => policy.network_datagram(source, target, &remote),
            Deed::Connection => policy.network_connect(source, target, &remote),
            Deed::Multicast => policy.network_multicast(source, target, &remote),
            Deed::Reply => policy.network_reply(source, target, &remote),
            Deed::Chroot => policy.chroot(self.source, at.source_node),
        }
    }

    /// All that a decision on it can depend on. A dimension that it does not depend on has one value, 0.
    pub fn domain(&self) -> Space {
        let nodes = || Set::range(1, u128::from(SnId::MAX));
        let nothing = || Set::one(0);
        // Port 0 is a packet without ports, such as a ping; a connection has them.
        let ports = || match self.deed {
            Deed::Connection => Set::range(1, 0xFFFF),
            _ => Set::range(0, 0xFFFF),
        };
        let mut space = Space([
            nodes(),
            nothing(),
            nothing(),
            nothing(),
            nothing(),
            Set::range(0, Phase::ALL.len() as u128 - 1),
            Set::range(0, u128::from(Condition::FOREVER) - 1),
        ]);
        if self.deed.family() != Family::Network {
            return space;
        }
        let datagram = matches!(self.deed, Deed::Datagram | Deed::Reply);
        if self.source == ScId::OUTSIDE {
            space.0[SOURCE_NODE] = nothing();
        }
        if self.target != ScId::OUTSIDE {
            space.0[TARGET_NODE] = nodes();
        }
        if self.source == ScId::OUTSIDE || self.target == ScId::OUTSIDE {
            space.0[ADDRESS] = Set::range(0, u128::MAX);
        }
        // Rules name the port of their target. Of a datagram both count: a rule may be about its replies.
        let [source_port, target_port] = self.port_dimensions();
        space.0[target_port] = ports();
        if datagram {
            space.0[source_port] = ports();
        }
        space
    }

    /// The dimensions of the source's port and of the target's.
    pub(super) fn port_dimensions(&self) -> [usize; 2] {
        match self.target {
            ScId::OUTSIDE => [OWN_PORT, REMOTE_PORT],
            _ => [REMOTE_PORT, OWN_PORT],
        }
    }
}

pub(super) const SOURCE_NODE: usize = 0;
pub(super) const TARGET_NODE: usize = 1;
pub(super) const ADDRESS: usize = 2;
pub(super) const REMOTE_PORT: usize = 3;
pub(super) const OWN_PORT: usize = 4;
pub(super) const PHASE: usize = 5;
pub(super) const TIME: usize = 6;
pub(super) const DIMENSIONS: usize = 7;

/// A box: all combinations of these nodes, addresses, ports and moments.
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

    /// Phases of the node's life, by their numbers.
    pub fn phases(&self) -> &Set {
        &self.0[PHASE]
    }

    /// Times, as seconds since 1970.
    pub fn times(&self) -> &Set {
        &self.0[TIME]
    }

    /// Whether a point lies in it.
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

    /// A point of it; `None` if it is empty.
    pub(super) fn point(&self) -> Option<Point> {
        let first = |dimension: usize| self.0[dimension].first();
        // Values of a domain fit; what did not would only ask about something else.
        let node = |n: u128| SnId::from_u16(u16::try_from(n).unwrap_or(0));
        let port = |n: u128| u16::try_from(n).unwrap_or(0);
        let phase = u32::try_from(first(PHASE)?)
            .ok()
            .and_then(Phase::from_number);
        Some(Point {
            source_node: node(first(SOURCE_NODE)?),
            target_node: node(first(TARGET_NODE)?),
            address: address_of(first(ADDRESS)?),
            remote_port: port(first(REMOTE_PORT)?),
            own_port: port(first(OWN_PORT)?),
            moment: Moment {
                phase: phase.unwrap_or(Phase::Execution),
                time: u64::try_from(first(TIME)?).unwrap_or(0),
            },
        })
    }
}

/// One combination: what a decision is asked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// Node of the source; none of what is outside.
    pub source_node: SnId,
    /// Node of the target; none of what is outside.
    pub target_node: SnId,
    /// Address of the end that is outside.
    pub address: Address,
    /// Its port; between zones, the source's.
    pub remote_port: u16,
    /// Port of the end that is a zone; between zones, the target's.
    pub own_port: u16,
    /// When.
    pub moment: Moment,
}

/// An address as a number.
pub(super) fn number_of(address: Address) -> u128 {
    u128::from(address.0) << 64 | u128::from(address.1)
}

fn address_of(number: u128) -> Address {
    // The upper and the lower half.
    Address((number >> 64) as u64, number as u64)
}

/// The IPv4 addresses among all.
pub(super) const IPV4: (u128, u128) = (0xFFFF_0000_0000, 0xFFFF_FFFF_FFFF);

/// The addresses of a prefix, as the engine's look-up takes them: one that is shorter than IPv4's says nothing of IPv4.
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

/// A claim, and which of two policies makes it.
pub(super) type Held<'c> = (usize, &'c Claim);

/// Whether two policies say the same of a deed in what is left of the space once the dimensions before this one are
/// settled, by whatever rules.
pub(super) fn agree(deed: Deed, claims: &[Held<'_>], dimension: usize) -> bool {
    let of = |policy: usize| {
        let held = claims.iter().filter(|(held, _)| *held == policy);
        held.map(|(_, claim)| {
            let bits = [claim.allow, claim.deny].map(|bits| bits & deed.bits());
            (bits, claim.staged, &claim.sides[dimension..])
        })
        .collect::<BTreeSet<_>>()
    };
    of(0) == of(1)
}

/// Cuts a space along the sides of claims. `leaf` gets each part and the claims that cover it; a part for which `skip`
/// is true, from some dimension on, is left out.
pub(super) fn survey<'c>(
    claims: &[Held<'c>],
    domain: &Space,
    skip: &dyn Fn(&[Held<'c>], usize) -> bool,
    leaf: &mut dyn FnMut(&Space, &[Held<'c>]),
) {
    let mut part = domain.clone();
    descend(claims, 0, &mut part, skip, leaf);
}

fn descend<'c>(
    claims: &[Held<'c>],
    dimension: usize,
    part: &mut Space,
    skip: &dyn Fn(&[Held<'c>], usize) -> bool,
    leaf: &mut dyn FnMut(&Space, &[Held<'c>]),
) {
    if skip(claims, dimension) {
        return;
    }
    if dimension == DIMENSIONS {
        leaf(part, claims);
        return;
    }
    let whole = part.0[dimension].clone();
    let (mut everywhere, mut limited) = (Vec::new(), Vec::new());
    for held @ (_, claim) in claims {
        match &claim.sides[dimension] {
            Some(side) => limited.push((*held, side.intersection(&whole))),
            None => everywhere.push(*held),
        }
    }
    if limited.is_empty() {
        return descend(claims, dimension + 1, part, skip, leaf);
    }
    for (covering, ranges) in slices(limited.iter().map(|(_, side)| side)) {
        part.0[dimension] = whole.intersection(&Set::of(ranges));
        if !part.0[dimension].is_empty() {
            let covering = covering.iter().map(|n| &limited[*n].0);
            let kept: Vec<Held<'c>> = covering.chain(&everywhere).copied().collect();
            descend(&kept, dimension + 1, part, skip, leaf);
        }
    }
    part.0[dimension] = whole;
}

/// The numbers by which sides they lie in; the sides by their place, in rising order.
pub(super) fn slices<'s>(sides: impl Iterator<Item = &'s Set>) -> BTreeMap<Vec<usize>, Ranges> {
    let mut edges: BTreeMap<u128, Vec<usize>> = BTreeMap::from([(0, Vec::new())]);
    for (n, side) in sides.enumerate() {
        for (first, last) in side.ranges() {
            edges.entry(*first).or_default().push(n);
            if let Some(next) = last.checked_add(1) {
                edges.entry(next).or_default().push(n);
            }
        }
    }
    let mut found: BTreeMap<Vec<usize>, Ranges> = BTreeMap::new();
    let mut within = BTreeSet::new();
    let mut rest = edges.iter().peekable();
    while let Some((first, crossed)) = rest.next() {
        // A side does not touch itself, so an edge of it is its begin or its end.
        for n in crossed {
            if !within.remove(n) {
                within.insert(*n);
            }
        }
        let last = rest.peek().map_or(u128::MAX, |(next, _)| *next - 1);
        let covering = within.iter().copied().collect();
        found.entry(covering).or_default().push((*first, last));
    }
    found
}

/// The parts that a survey finds. They are coalesced as they come, because rules along different dimensions can cut a
/// space into far more parts than there are outcomes.
pub(super) struct Parts<K, R> {
    parts: Vec<(K, Space, R)>,
    join: fn(&mut R, R),
    room: usize,
}

impl<K: Ord + Clone, R> Parts<K, R> {
    const ROOM: usize = 4096;

    pub(super) fn new(join: fn(&mut R, R)) -> Self {
        Self {
            parts: Vec::new(),
            join,
            room: Self::ROOM,
        }
    }

    pub(super) fn push(&mut self, kind: K, space: &Space, with: R) {
        self.parts.push((kind, space.clone(), with));
        if self.parts.len() >= self.room {
            self.parts = coalesce(std::mem::take(&mut self.parts), self.join);
            self.room = Self::ROOM + 2 * self.parts.len();
        }
    }

    pub(super) fn finish(self) -> Vec<(K, Space, R)> {
        coalesce(self.parts, self.join)
    }
}

/// Puts parts of the same kind together wherever they make a larger box. What goes with them is put together by `join`.
pub(super) fn coalesce<K: Ord + Clone, R>(
    mut parts: Vec<(K, Space, R)>,
    join: impl Fn(&mut R, R),
) -> Vec<(K, Space, R)> {
    loop {
        let before = parts.len();
        if before < 2 {
            return parts;
        }
        for dimension in (0..DIMENSIONS).rev() {
            let mut groups: BTreeMap<(K, Space), (Ranges, R)> = BTreeMap::new();
            for (kind, mut space, with) in parts {
                let side = std::mem::take(&mut space.0[dimension]);
                match groups.entry((kind, space)) {
                    std::collections::btree_map::Entry::Vacant(slot) => {
                        slot.insert((side.ranges().to_vec(), with));
                    }
                    std::collections::btree_map::Entry::Occupied(mut slot) => {
                        let (ranges, known) = slot.get_mut();
                        ranges.extend_from_slice(side.ranges());
                        join(known, with);
                    }
                }
            }
            parts = groups
                .into_iter()
                .map(|((kind, mut space), (ranges, with))| {
                    space.0[dimension] = Set::of(ranges);
                    (kind, space, with)
                })
                .collect();
        }
        if parts.len() == before {
            return parts;
        }
    }
}
