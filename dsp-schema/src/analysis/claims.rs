// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! An image's entries as claims about sets of zones, nodes, addresses and ports, and the indexes that find them.

mod reader;

use super::operation::{AccessRequest, DATAGRAMS, Family, reverse};
use super::set::Set;
use super::set_index::SetIndex;
use super::space::{
    ADDRESS, DIMENSIONS, OWN_PORT, REMOTE_PORT, SOURCE_NODE, Space, TARGET_NODE, address_of,
};
use crate::policy::ProcessFilter;
use dsi_engine::image::Image;
use dsi_engine::permission::ASSOCIATE;
use dsi_engine::{Accounts, NetworkPermission, ScId, SocketPermission};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::OnceLock;

/// A pair of zones with more claims of its own than this gets an index of their addresses.
const FEW_CLAIMS: usize = 16;

/// A family, a source zone and a target zone.
type Key = (Family, u128, u128);

/// The socket path, host name or transition that a [`Claim`] is about, beside zones, nodes, addresses and ports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Detail {
    /// The claim is about the AF_UNIX sockets with this path or abstract name.
    Path(String),
    /// The claim is about the addresses of the names that match this pattern.
    Host(String),
    /// A transition of the matching processes to a new zone.
    Transition(ProcessFilter, ScId),
}

/// What one rule grants and denies for each source zone with each target zone, on a set of nodes, addresses, ports,
/// phases and times.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) family: Family,
    pub(super) sources: Set,
    pub(super) targets: Set,
    /// The values that the claim covers in each dimension of the decision space, such as nodes or ports; `None` for
    /// all.
    pub(super) sides: [Option<Set>; DIMENSIONS],
    pub(super) staged: bool,
    pub(super) allow: u16,
    pub(super) deny: u16,
    pub(super) rule: u32,
    pub(super) detail: Option<Box<Detail>>,
}

impl Claim {
    /// A claim that decides nothing, and only splits the decision space at these values of a dimension.
    pub(super) fn cut(dimension: usize, values: Set) -> Self {
        let mut sides = [const { None }; DIMENSIONS];
        sides[dimension] = Some(values);
        Self {
            family: Family::Network,
            sources: Set::default(),
            targets: Set::default(),
            sides,
            staged: false,
            allow: 0,
            deny: 0,
            rule: 0,
            detail: None,
        }
    }

    /// Whether the claim grants or denies any of these permission bits.
    pub(super) fn names(&self, bits: u16) -> bool {
        (self.allow | self.deny) & bits != 0
    }

    /// Whether the claim names the addresses of metadata services one by one. That grants more than a wider network does.
    pub(super) fn is_about_metadata(&self) -> bool {
        let is_metadata =
            |&(first, last): &(u128, u128)| first == last && address_of(first).is_metadata();
        let addresses = self.sides[ADDRESS].as_ref();
        addresses.is_some_and(|addresses| addresses.ranges().iter().all(is_metadata))
    }

    /// Whether the claim covers any point of a region.
    pub(super) fn overlaps(&self, space: &Space) -> bool {
        let mut sides = self.sides.iter().zip(&space.0);
        sides.all(|(side, set)| {
            side.as_ref()
                .is_none_or(|it| !it.intersection(set).is_empty())
        })
    }

    pub(super) fn path(&self) -> Option<&str> {
        match self.detail.as_deref()? {
            Detail::Path(path) => Some(path),
            _ => None,
        }
    }

    pub(super) fn host(&self) -> Option<&str> {
        match self.detail.as_deref()? {
            Detail::Host(pattern) => Some(pattern),
            _ => None,
        }
    }

    pub(super) fn transition(&self) -> Option<(&ProcessFilter, ScId)> {
        match self.detail.as_deref()? {
            Detail::Transition(whose, new) => Some((whose, *new)),
            _ => None,
        }
    }

    /// Swaps source and target. The ports of an outside endpoint remain the remote ports.
    pub(super) fn turned(&self) -> Self {
        let mut turned = self.clone();
        std::mem::swap(&mut turned.sources, &mut turned.targets);
        turned.sides.swap(SOURCE_NODE, TARGET_NODE);
        let outside = u128::from(ScId::OUTSIDE.0);
        if !self.sources.contains(outside) && !self.targets.contains(outside) {
            turned.sides.swap(REMOTE_PORT, OWN_PORT);
        }
        (turned.allow, turned.deny) = (reverse(self.allow), reverse(self.deny));
        turned
    }

    /// The claim's pair of zones, if it has only one.
    fn key(&self) -> Option<Key> {
        Some((self.family, self.sources.only()?, self.targets.only()?))
    }
}

/// All [`Claim`]s of an image: first those about several pairs of zones, then the others sorted by their pair of zones.
#[derive(Debug)]
pub(super) struct Claims {
    all: Vec<Claim>,
    accounts: Accounts,
    /// The index of the claims about several pairs, which the first look-up builds.
    wide: OnceLock<WideIndex>,
    /// The indexes of the pairs with many claims, by the position of the first one. The first look-up in one builds them.
    by_address: OnceLock<HashMap<usize, SetIndex>>,
}

/// The positions of the claims about several pairs of zones.
#[derive(Debug, Default)]
struct WideIndex {
    /// Those of the claims about few pairs, once for each pair, sorted by source and target.
    by_pair: Vec<((u128, u128), usize)>,
    /// Those of the other claims.
    others: Vec<usize>,
}

impl WideIndex {
    /// The most pairs under which a claim is listed.
    const FEW_PAIRS: u128 = 16;

    fn of(claims: &[Claim]) -> Self {
        fn numbers(set: &Set) -> impl Iterator<Item = u128> {
            set.ranges().iter().flat_map(|&(first, last)| first..=last)
        }
        let mut index = Self::default();
        for (at, claim) in claims.iter().enumerate() {
            if claim.sources.count().saturating_mul(claim.targets.count()) > Self::FEW_PAIRS {
                index.others.push(at);
                continue;
            }
            for source in numbers(&claim.sources) {
                let pairs = numbers(&claim.targets).map(|target| ((source, target), at));
                index.by_pair.extend(pairs);
            }
        }
        index.by_pair.sort_unstable();
        index
    }

    /// The positions of the claims that may be about a pair, in ascending order.
    fn find(&self, pair: (u128, u128)) -> impl Iterator<Item = usize> {
        let later = &self.by_pair[self.by_pair.partition_point(|(it, _)| *it < pair)..];
        let listed = later.iter().take_while(move |(it, _)| *it == pair);
        let mut listed = listed.map(|(_, at)| *at).peekable();
        let mut others = self.others.iter().copied().peekable();
        std::iter::from_fn(move || match others.peek() {
            Some(&other) => listed.next_if(|at| *at < other).or_else(|| others.next()),
            None => listed.next(),
        })
    }
}

impl Claims {
    /// The claims of an image whose source and target both satisfy `zones`.
    pub(super) fn of(image: &Image<'_>, zones: impl Fn(ScId) -> bool) -> Self {
        Self::indexed(reader::claims(image, &zones), image)
    }

    /// The same for its grants by host name.
    pub(super) fn of_hosts(image: &Image<'_>, zones: &dyn Fn(ScId) -> bool) -> Self {
        Self::indexed(reader::host_claims(image, zones), image)
    }

    /// The claims that can decide on SCTP associations, given all other claims of the image.
    ///
    /// `protocols` and `create_unmediated` apply to one end, whatever the other is. Their claims have no bits, and only
    /// mark where a decision can change.
    pub(super) fn of_associations(&self, image: &Image<'_>) -> Self {
        let of_protocols = reader::sctp_claims(image);
        let sockets = self.of_family(Family::Socket);
        let sockets = sockets.filter(|it| it.names(SocketPermission::CreateUnmediated.bit()));
        let of_one_end = of_protocols.iter().chain(sockets).flat_map(|claim| {
            let claim = Claim {
                targets: Set::range(0, ScId::OUTSIDE.0.into()),
                allow: 0,
                deny: 0,
                ..claim.clone()
            };
            [claim.turned(), claim]
        });
        let of_both_ends = self.of_family(Family::Network).filter_map(|claim| {
            let has_ports = claim.sides[REMOTE_PORT].is_some() || claim.sides[OWN_PORT].is_some();
            let overriding = u16::from(!has_ports) * NetworkPermission::Connect.bit();
            let (allow, deny) = (
                claim.allow & ASSOCIATE,
                claim.deny & (ASSOCIATE | overriding),
            );
            (allow | deny != 0).then(|| Claim {
                allow,
                deny,
                ..claim.clone()
            })
        });
        let claims = of_one_end.chain(of_both_ends).map(|claim| Claim {
            family: Family::Association,
            ..claim
        });
        Self::indexed(claims.collect(), image)
    }

    fn indexed(mut claims: Vec<Claim>, image: &Image<'_>) -> Self {
        let datagrams = claims
            .iter()
            .filter(|claim| claim.family == Family::Network && claim.names(DATAGRAMS));
        claims.extend(datagrams.map(Claim::turned).collect::<Vec<_>>());
        claims.sort_by_cached_key(Claim::key);
        Self {
            all: claims,
            accounts: *image.meta().accounts(),
            wide: OnceLock::new(),
            by_address: OnceLock::new(),
        }
    }

    pub(super) fn of_family(&self, family: Family) -> impl Iterator<Item = &Claim> {
        self.all.iter().filter(move |claim| claim.family == family)
    }

    /// The claims about one pair of zones, or about their classes. Claims about a single zone have the kernel as their target.
    pub(super) fn between(
        &self,
        family: Family,
        source: ScId,
        target: ScId,
    ) -> impl Iterator<Item = &Claim> {
        let key = self.key(family, source, target);
        self.wide_claims(key).chain(&self.all[self.own_claims(key)])
    }

    /// The same, without most of those that are about none of `addresses`. A zone may have a rule for each of thousands.
    pub(super) fn near(
        &self,
        family: Family,
        access: &AccessRequest,
        addresses: &Set,
    ) -> Vec<&Claim> {
        let key = self.key(family, access.source, access.target);
        let mut found = Vec::from_iter(self.wide_claims(key));
        let own = self.own_claims(key);
        if own.len() <= FEW_CLAIMS {
            found.extend(&self.all[own]);
        } else {
            let index = &self.by_address.get_or_init(|| self.address_indexes())[&own.start];
            let near = index.intersecting(addresses).into_iter();
            found.extend(near.map(|at| &self.all[own.start + at]));
        }
        found
    }

    fn key(&self, family: Family, source: ScId, target: ScId) -> Key {
        let [source, target] = [source, target].map(|zone| self.accounts.class_of(zone).0.into());
        (family, source, target)
    }

    /// The claims about several pairs that include this one.
    fn wide_claims(&self, (family, source, target): Key) -> impl Iterator<Item = &Claim> {
        let index = self.wide.get_or_init(|| {
            let count = self.all.partition_point(|claim| claim.key().is_none());
            WideIndex::of(&self.all[..count])
        });
        let listed = index.find((source, target)).map(|at| &self.all[at]);
        listed.filter(move |claim| {
            claim.family == family
                && claim.sources.contains(source)
                && claim.targets.contains(target)
        })
    }

    /// The positions of the claims about this pair alone.
    fn own_claims(&self, key: Key) -> Range<usize> {
        let first = self.all.partition_point(|claim| claim.key() < Some(key));
        first..self.all.partition_point(|claim| claim.key() <= Some(key))
    }

    fn address_indexes(&self) -> HashMap<usize, SetIndex> {
        let everywhere = Set::range(0, u128::MAX);
        let mut indexes = HashMap::new();
        let mut first = 0;
        for claims in self.all.chunk_by(|a, b| a.key() == b.key()) {
            if claims.len() > FEW_CLAIMS && claims[0].key().is_some() {
                let sides = claims.iter().map(|claim| claim.sides[ADDRESS].as_ref());
                indexes.insert(
                    first,
                    SetIndex::of(sides.map(|side| side.unwrap_or(&everywhere))),
                );
            }
            first += claims.len();
        }
        indexes
    }
}
