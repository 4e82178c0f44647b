//! Records what managers report, and derives the default accepted networks from it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::draft::{Draft, Member};
use super::{Claim, KeyRefusal, NodeNetwork, Tunnel};
use crate::state::{SnId, State};

/// The shortest IPv4 and IPv6 prefix that becomes an accepted network around an address that a node joined with.
const WIDEST_JOINED: (u8, u8) = (16, 48);

/// The shortest IPv4 and IPv6 prefix that becomes an accepted network around an address of the family that the node did
/// not join with, for which the node's report is the only evidence.
const WIDEST_OTHER: (u8, u8) = (24, 64);

/// How many subnets a node can add to the accepted networks in the address family that it did not join with.
const MAX_OTHER: usize = 4;

/// How long after its first report a node can add accepted networks in the address family that it did not join with.
/// DHCP and SLAAC need a moment, and a node that is compromised later must add none.
const LEARNING_MS: i64 = 10 * 60 * 1000;

/// What one manager has reported to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The reporting node's SnID.
    pub snid: SnId,
    /// The node's usable addresses and routed networks, each once; none: unchanged.
    pub addresses: Option<Vec<Reported>>,
    /// The node's link-local addresses; none: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link_local: Option<Vec<IpAddr>>,
    /// The addresses of the node's pods in shared networks; none: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods: Option<Vec<IpAddr>>,
    /// For each claim, the narrowest overlapping network that the active policy names for `outside`, other than a default
    /// route. The state cannot read policies.
    pub named: BTreeMap<IpNet, IpNet>,
    /// The state of the node's tunnel.
    pub tunnel: TunnelReport,
}

/// What a manager has reported of its tunnel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TunnelReport {
    /// The manager has reported no change.
    #[default]
    Unchanged,
    /// The node has no tunnel.
    Down,
    /// The node has this tunnel.
    Up(Tunnel),
}

/// An address or routed network in a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    /// The reported network. A single address has a full-length prefix.
    pub net: IpNet,
    /// The prefix length of an address's subnet.
    pub subnet_len: u8,
    /// The index of an address's interface, if it is known.
    pub interface: Option<u32>,
}

impl Reported {
    fn is_ipv4(&self) -> bool {
        self.net.addr().is_ipv4()
    }

    fn subnet(&self, (ipv4, ipv6): (u8, u8)) -> IpNet {
        let widest = if self.is_ipv4() { ipv4 } else { ipv6 };
        let subnet = IpNet::new(self.net.addr(), self.subnet_len.max(widest));
        subnet.map_or(self.net, |subnet| subnet.trunc())
    }
}

impl Draft<'_> {
    /// Records managers' network reports, oldest first. Reports of removed and quarantined nodes are ignored.
    pub(super) fn record(&mut self, reports: &[NodeReport], now_unix_ms: i64) {
        let claims = self.members.values().flat_map(|it| &it.record.claims);
        let newest = claims.map(|claim| claim.serial).max().unwrap_or(0);
        // One pass finds the few nodes that can conflict over a reported WireGuard key: those that have, had or report
        // it.
        let mut rivals: BTreeMap<[u8; 32], Vec<SnId>> = BTreeMap::new();
        for report in reports {
            if let TunnelReport::Up(Tunnel { public_key, .. }) = report.tunnel {
                rivals.entry(public_key).or_default().push(report.snid);
            }
        }
        for (&snid, Member { record, .. }) in &self.members {
            let current = record.tunnel.map(|tunnel| tunnel.public_key);
            for key in current.iter().chain(&record.revoked_key) {
                if let Some(rivals) = rivals.get_mut(key) {
                    rivals.push(snid);
                }
            }
        }
        for (serial, report) in (newest + 1..).zip(reports) {
            let is_key_refused = match &report.tunnel {
                TunnelReport::Up(tunnel) => {
                    let record = |snid: &SnId| Some((*snid, &self.members.get(snid)?.record));
                    let records = rivals[&tunnel.public_key].iter().filter_map(record);
                    key_refusal(records, report.snid, &tunnel.public_key).is_some()
                }
                TunnelReport::Unchanged | TunnelReport::Down => false,
            };
            let member = self.members.get_mut(&report.snid);
            let Some(member) = member.filter(|member| !member.is_quarantined()) else {
                continue;
            };
            let learned = report.enter(&mut member.record, is_key_refused, serial, now_unix_ms);
            self.network.accepted.extend(learned);
        }
    }
}

impl NodeReport {
    /// Enters the report in its node's record. Returns the networks that become accepted.
    fn enter(
        &self,
        record: &mut NodeNetwork,
        is_key_refused: bool,
        serial: u64,
        now_unix_ms: i64,
    ) -> Vec<IpNet> {
        record.named.clone_from(&self.named);
        if let Some(link_local) = &self.link_local {
            record.link_local.clone_from(link_local);
        }
        if let Some(pods) = &self.pods {
            record.pods.clone_from(pods);
        }
        match self.tunnel {
            TunnelReport::Up(tunnel) if !is_key_refused => record.tunnel = Some(tunnel),
            TunnelReport::Down => record.tunnel = None,
            TunnelReport::Up(_) | TunnelReport::Unchanged => {}
        }
        let Some(reported) = &self.addresses else {
            return Vec::new();
        };
        let learned = learn(record, reported, now_unix_ms);
        record.claims = claims_after(&record.claims, reported, serial);
        learned
    }

    /// Whether storing a manager's report may change the state. Unlike the command that stores it, this checks only the
    /// reporting node.
    pub(crate) fn may_change_state(&self, state: &State, now_unix_ms: i64) -> bool {
        let Some(node) = state.admitted_node(self.snid) else {
            return false;
        };
        let old = state.node_network(node);
        let mut new = NodeNetwork::clone(&old);
        let learned = self.enter(&mut new, false, u64::MAX, now_unix_ms);
        let has = |net: &IpNet| old.has(&node.addresses, *net);
        new.named.retain(|net, _| !has(net));
        !learned.is_empty() || new != *old
    }
}

/// The addresses and networks that a node claims after a report. Claims that the report repeats keep their age and
/// their order.
fn claims_after(old: &[Claim], reported: &[Reported], serial: u64) -> Vec<Claim> {
    let kept = old.iter().filter_map(|claim| {
        let is_reported = reported.iter().any(|it| it.net == claim.net);
        (is_reported || !claim.reported).then_some(Claim {
            reported: is_reported,
            ..*claim
        })
    });
    let new = reported.iter().map(|it| it.net);
    let new = new.filter(|net| old.iter().all(|claim| claim.net != *net));
    let new = new.map(|net| Claim {
        net,
        serial,
        reported: true,
    });
    kept.chain(new).collect()
}

/// The subnets that a report shows the node to have joined from. Each is returned only once, so that it is not accepted
/// again after an administrator removes it.
fn learn(record: &mut NodeNetwork, reported: &[Reported], now_unix_ms: i64) -> Vec<IpNet> {
    let joined: Vec<&Claim> = record.claims.iter().filter(|it| it.serial == 0).collect();
    let mut learned = Vec::new();
    let mut interfaces = Vec::new();
    for claim in &joined {
        if let Some(found) = reported.iter().find(|it| it.net == claim.net) {
            interfaces.extend(found.interface);
            if !claim.reported {
                learned.push(found.subnet(WIDEST_JOINED));
            }
        }
    }
    let has_family = |ipv4| joined.iter().any(|it| it.net.addr().is_ipv4() == ipv4);
    if record.learns_until_unix_ms.is_none() && !learned.is_empty() {
        record.learns_until_unix_ms = Some(match has_family(true) && has_family(false) {
            true => 0,
            false => now_unix_ms.saturating_add(LEARNING_MS),
        });
    }
    if record.learns_until_unix_ms > Some(now_unix_ms) {
        let other = reported.iter().filter(|it| {
            !has_family(it.is_ipv4())
                && it.interface.is_some_and(|it| interfaces.contains(&it))
                && !record.named.contains_key(&it.net)
        });
        let mut other: Vec<IpNet> = other.map(|it| it.subnet(WIDEST_OTHER)).collect();
        other.sort_unstable();
        other.dedup();
        if !other.is_empty() {
            record.learns_until_unix_ms = Some(0);
        }
        learned.extend(other.into_iter().take(MAX_OTHER));
    }
    learned
}

/// Why a node cannot have a tunnel key, given all nodes' records.
pub(super) fn key_refusal<'a>(
    mut records: impl Iterator<Item = (SnId, &'a NodeNetwork)>,
    snid: SnId,
    key: &[u8; 32],
) -> Option<KeyRefusal> {
    records.find_map(|(other, record)| {
        if record.revoked_key.as_ref() == Some(key) {
            return Some(KeyRefusal::Revoked);
        }
        let has_it = record.tunnel.is_some_and(|it| it.public_key == *key);
        (has_it && other != snid).then_some(KeyRefusal::Taken(other))
    })
}
