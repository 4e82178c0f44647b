//! Synthetic nodes, written straight into a store, because tens of thousands of real joins take many minutes.
//!
//! Their addresses are in 10.64.0.0/15, 100.64.0.0/10 and 2001:db8:5ca1::/48.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use ipnet::IpNet;
use redb::{Database, ReadableTable as _, TableDefinition};
use ssd::distribution::label_keys;
use ssd::state::certificates::Certificate;
use ssd::state::network::{Claim, NodeNetwork};
use ssd::state::{KeyEpochs, MAX_SNID, Node, SnId};

use super::Failure;

const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
const NODES: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("nodes");
const SNIDS: TableDefinition<'_, u32, ()> = TableDefinition::new("snids");
const NETWORK: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("network");

/// A node's addresses. Each has an IPv4 address at a random place in one of eight half-full /22 subnets, and the cluster
/// gets eight more for every 4,096 nodes. A quarter also have a numbered IPv6 address, and an eighth a random one.
pub fn addresses(snid: SnId) -> Vec<IpAddr> {
    // `mix` permutes the 13-bit numbers, so no two nodes get the same address.
    let mix = |bits: u32| ((bits ^ bits >> 6) * 5_741 + 1_237) % 8192;
    let place = snid / 4096 * 8192 + mix(mix(mix(snid % 4096)));
    let ipv4 = Ipv4Addr::from_bits(Ipv4Addr::new(10, 64, 0, 0).to_bits() + place);
    let mut random = fastrand::Rng::with_seed(snid.into());
    let host = match random.u8(..8) {
        0 | 1 => Some(u64::from(place % 1024 + 1)),
        2 => Some(random.u64(..)),
        _ => None,
    };
    let subnet = (0x2001_0db8_5ca1_0000 + u128::from(place / 1024)) << 64;
    let ipv6 = host.map(|host| Ipv6Addr::from_bits(subnet | u128::from(host)).into());
    [ipv4.into()].into_iter().chain(ipv6).collect()
}

/// The network of a node's containers. An eighth of the nodes have one.
pub fn routed(snid: SnId) -> Option<IpNet> {
    let first = Ipv4Addr::from_bits(Ipv4Addr::new(100, 64, 0, 0).to_bits() + snid / 8 * 256);
    (snid % 8 == 3).then(|| IpNet::new_assert(first.into(), 24))
}

/// Adds nodes named `node-SNID` to the only server of a cluster, which must be stopped. `certify` may issue a
/// certificate for each.
pub fn fill(
    directory: &Path,
    count: u32,
    mut certify: impl FnMut(SnId) -> Result<Option<Certificate>, Failure>,
) -> Result<(), Failure> {
    let database = Database::open(directory.join(ssd::config::STORE))?;
    let transaction = database.begin_write()?;
    {
        let (mut meta, mut snids) = (
            transaction.open_table(META)?,
            transaction.open_table(SNIDS)?,
        );
        let mut nodes = transaction.open_table(NODES)?;
        let mut networks = transaction.open_table(NETWORK)?;
        let last = snids.last()?.map_or(0, |(snid, _)| snid.value());
        if count > MAX_SNID - last {
            return Err(format!("only {} SnIDs are left", MAX_SNID - last).into());
        }
        let epochs: KeyEpochs = match meta.get("key-epochs")? {
            Some(epochs) => serde_json::from_slice(epochs.value())?,
            None => KeyEpochs::default(),
        };
        if epochs.next.is_some() {
            return Err("a key rotation is in progress; let it finish first".into());
        }
        for snid in last + 1..=last + count {
            let node = Node {
                name: format!("node-{snid}"),
                snid,
                addresses: addresses(snid),
                secrets: [(epochs.active, label_keys::draw()?)].into(),
                joined_unix_ms: 0,
                verifies_epoch: 0,
                sends_epoch: 0,
                phase: dsi_engine::Phase::Execution,
                quarantine: None,
                certificate: certify(snid)?,
                demands: Default::default(),
            };
            snids.insert(snid, ())?;
            nodes.insert(snid, &serde_json::to_vec(&node)?[..])?;
            if let Some(net) = routed(snid) {
                networks.insert(snid, &serde_json::to_vec(&with_network(&node, net))?[..])?;
            }
        }
        let version = meta.get("node-map-version")?;
        let version = version.map(|it| serde_json::from_slice::<u64>(it.value()));
        let version = version.ok_or("the store has no node map")?? + u64::from(count);
        meta.insert("node-map-version", version.to_string().as_bytes())?;
    }
    Ok(transaction.commit()?)
}

/// The record of a new node to which an administrator has added a network.
fn with_network(node: &Node, net: IpNet) -> NodeNetwork {
    let claim = |address: &IpAddr| Claim {
        net: (*address).into(),
        serial: 0,
        reported: false,
    };
    NodeNetwork {
        claims: node.addresses.iter().map(claim).collect(),
        pinned: [net].into(),
        routed: vec![net],
        ..NodeNetwork::default()
    }
}
