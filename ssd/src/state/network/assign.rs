//! Decides which node gets each claimed address and network.
//!
//! All claims are evaluated again after every change, so a refused one succeeds as soon as its obstacle is gone. Every
//! server must reach the same result: different rules need a new command.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dsi_engine::network::{MAX_NETWORKS, MAX_UNLISTED};
use ipnet::IpNet;

use super::draft::{Draft, Member};
use super::{Claim, Network, PrefixMap, Refusal, is_host};
use crate::state::SnId;

/// The order in which the nodes' claims to addresses and networks are granted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Held,
    Floating(Reverse<u64>),
    FloatingInQuarantine,
    New(u64),
}

/// The addresses and networks granted to each node.
#[derive(Default)]
struct Grants {
    owners: PrefixMap<SnId>,
    by_node: BTreeMap<SnId, Vec<IpNet>>,
}

impl Grants {
    fn of(&self, snid: SnId) -> &[IpNet] {
        self.by_node.get(&snid).map_or(&[], Vec::as_slice)
    }

    fn grant(&mut self, snid: SnId, net: IpNet) {
        if !self.of(snid).contains(&net) {
            self.owners.insert(net, snid);
            self.by_node.entry(snid).or_default().push(net);
        }
    }

    /// An address or network that overlaps `net` and is granted to another node.
    fn rival(&self, snid: SnId, net: IpNet) -> Option<(IpNet, SnId)> {
        let mut overlapping = self.owners.overlapping(net);
        overlapping.find(|(_, owner)| *owner != snid)
    }
}

impl Refusal {
    /// Why a node may not have `net`, whatever the other nodes have. `rule` is the narrowest network of a rule for `outside`
    /// that overlaps it, and `is_bound` says that the node's token has fixed its addresses.
    pub(crate) fn of_claim(
        net: IpNet,
        all_accepted: &PrefixMap<()>,
        rule: Option<IpNet>,
        is_bound: bool,
    ) -> Option<Self> {
        let accepted = all_accepted.covering(net).next();
        if let Some(rule) = rule {
            // A policy rule for `outside` that covers a whole accepted network does not single out the address, and
            // must not block renumbering.
            let is_general = match accepted {
                Some((accepted, ())) => rule.contains(&accepted),
                None => all_accepted.within(rule).next().is_some(),
            };
            if is_host(rule) || !is_general {
                return Some(Self::Named(rule));
            }
        }
        if is_bound {
            return Some(Self::Bound);
        }
        accepted.is_none().then_some(Self::NotAccepted)
    }
}

struct Rules<'a> {
    network: &'a Network,
    accepted: PrefixMap<()>,
}

impl Rules<'_> {
    /// Why a node may not have an address or network that it claims, whatever the other nodes have.
    fn refusal(&self, member: &Member<'_>, claim: &Claim) -> Option<Refusal> {
        if !claim.reported {
            return None;
        }
        let rule = member.record.named.get(&claim.net).copied();
        let rule = rule.filter(|_| !member.has(claim.net));
        Refusal::of_claim(claim.net, &self.accepted, rule, member.record.bound)
    }

    /// The priority of a node's claim to an address or network; none for a new claim of a quarantined node.
    fn rank(&self, member: &Member<'_>, claim: &Claim) -> Option<Rank> {
        let is_floating = self.network.is_floating(claim.net);
        match (is_floating, member.has(claim.net), member.is_quarantined()) {
            (_, false, true) => None,
            (true, true, true) => Some(Rank::FloatingInQuarantine),
            (true, _, false) => Some(Rank::Floating(Reverse(claim.serial))),
            (false, true, _) => Some(Rank::Held),
            (false, false, false) => Some(Rank::New(claim.serial)),
        }
    }

    /// Decides which node gets each claimed address and network. The nodes in `keeping` keep their addresses, claimed
    /// or not.
    fn grants(&self, members: &BTreeMap<SnId, Member<'_>>, keeping: &BTreeSet<SnId>) -> Grants {
        let mut grants = Grants::default();
        let mut queue = Vec::new();
        for (&snid, member) in members {
            for &net in &member.record.pinned {
                grants.grant(snid, net);
            }
            if keeping.contains(&snid) {
                let is_fixed = |address: &IpAddr| !self.network.floating.contains(address);
                let has_fixed = member.addresses.iter().any(is_fixed);
                let kept = member.addresses.iter();
                for &address in kept.filter(|address| is_fixed(address) || !has_fixed) {
                    grants.grant(snid, address.into());
                }
            }
            for claim in member.open_claims() {
                if self.refusal(member, claim).is_none() {
                    queue.extend(self.rank(member, claim).map(|rank| (rank, snid, claim.net)));
                }
            }
        }
        // The sort is stable, so the claims of one report keep their order.
        queue.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        for (_, snid, net) in queue {
            if grants.rival(snid, net).is_none() && grants.of(snid).len() < MAX_NETWORKS {
                grants.grant(snid, net);
            }
        }
        grants
    }

    /// The reason for each address or network that a node claims and is not granted.
    fn refusals(&self, member: &Member<'_>, grants: &Grants) -> BTreeMap<IpNet, Refusal> {
        let snid = member.node.snid;
        let claims = member.open_claims();
        let rest = claims.filter(|claim| !grants.of(snid).contains(&claim.net));
        let refusal = |claim: &Claim| {
            let own = self.refusal(member, claim);
            match grants.rival(snid, claim.net) {
                Some((net, _)) if net == claim.net && self.network.is_floating(net) => {
                    own.filter(|refusal| matches!(refusal, Refusal::Named(_) | Refusal::Bound))
                }
                Some((_, owner)) => Some(Refusal::Taken(owner)),
                None if member.is_quarantined() => own,
                None => own.or(Some(Refusal::TooMany)),
            }
        };
        rest.filter_map(|claim| Some((claim.net, refusal(claim)?)))
            .collect()
    }
}

impl Draft<'_> {
    /// Gives every node the claimed addresses and networks that it may have, and records why it does not get the rest.
    pub(super) fn assign(&mut self) {
        let rules = Rules {
            network: &self.network,
            accepted: self.network.accepted.iter().copied().collect(),
        };
        let mut keeping = BTreeSet::new();
        let grants = loop {
            // A node never loses its last address.
            let grants = rules.grants(&self.members, &keeping);
            let is_bare = |snid: &SnId| !grants.of(*snid).iter().copied().any(is_host);
            let before = keeping.len();
            keeping.extend(self.members.keys().copied().filter(is_bare));
            if keeping.len() == before {
                break grants;
            }
        };
        // The kernel module's node map may hold each address only once.
        let mut listed = BTreeSet::new();
        for (&snid, member) in &mut self.members {
            let refused = rules.refusals(member, &grants);
            let unlisted = refused.iter().filter(|&(&net, refusal)| {
                // An address stays `outside` if a policy rule names exactly that address, but not if a rule names its
                // network.
                is_host(net)
                    && !matches!(refusal, Refusal::Taken(_))
                    && *refusal != Refusal::Named(net)
                    && grants.rival(snid, net).is_none()
                    && !member.is_quarantined()
                    && listed.insert(net)
            });
            let unlisted = unlisted.take(MAX_UNLISTED).map(|(net, _)| net.addr());
            member.record.unlisted = unlisted.collect();
            member.record.refused = refused;
            take(member, grants.of(snid), rules.network);
        }
        self.unblock_reused(&grants.owners);
    }
}

/// Gives a node these addresses and networks. Its oldest addresses come first and its floating ones last, because old
/// managers read only the first few.
fn take(member: &mut Member<'_>, granted: &[IpNet], network: &Network) {
    let (hosts, mut routed): (Vec<IpNet>, _) = granted.iter().partition(|net| is_host(**net));
    let mut addresses: Vec<IpAddr> = hosts.iter().map(IpNet::addr).collect();
    addresses.sort_by_key(|address| {
        let place = member.addresses.iter().position(|old| old == address);
        let is_floating = network.floating.contains(address);
        (is_floating, place.unwrap_or(usize::MAX))
    });
    routed.sort_unstable();
    member.addresses = addresses;
    let record = &mut member.record;
    record.routed = routed;
    let is_claimed = |net: &IpNet| record.claims.iter().any(|claim| claim.net == *net);
    let waits = |net: &IpNet| is_claimed(net) && !granted.contains(net);
    record.named.retain(|net, _| waits(net));
}
