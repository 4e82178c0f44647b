//! Nodes: joining, removal, phases and addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dsi_engine::Phase;
use serde::{Deserialize, Serialize};

use super::certificates::Certificate;
use super::demands::Demands;
use super::network::{NetworkRejection, is_usable};
use super::quarantine::Quarantine;
use super::{Change, NodeSecret, Outcome, Rejection, SnId, State};

/// The maximum number of addresses of one node.
pub(crate) const MAX_ADDRESSES: usize = dsi_engine::network::MAX_NETWORKS;

/// The maximum number of a node's addresses until every server supports the network state. Older servers reject a join
/// with more.
pub(super) const MAX_ADDRESSES_OF_OLD_SERVERS: usize = 16;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// The node's SnID.
    pub snid: SnId,
    /// The node's addresses.
    pub addresses: Vec<IpAddr>,
    /// The node's receive secrets, by key epoch.
    pub secrets: BTreeMap<u32, NodeSecret>,
    /// When the node joined, ms since 1970.
    pub joined_unix_ms: i64,
    /// The newest key epoch whose labels the node's kernel is known to verify.
    #[serde(default)]
    pub verifies_epoch: u32,
    /// The oldest key epoch with which the node's kernel may still send.
    #[serde(default)]
    pub sends_epoch: u32,
    /// The node's lifecycle phase.
    #[serde(default = "phase::first", with = "phase")]
    pub phase: Phase,
    /// The details of the node's quarantine; none if it is not quarantined.
    #[serde(default)]
    pub quarantine: Option<Quarantine>,
    /// The newest certificate that the node's manager has used; none if it has not connected since the servers began to
    /// record certificates.
    #[serde(default)]
    pub certificate: Option<Certificate>,
    /// The requirements of the token with which the node last joined.
    #[serde(default)]
    pub demands: Demands,
}

impl Node {
    pub(super) fn has_older_than(&self, epoch: u32) -> bool {
        self.secrets.range(..epoch).next().is_some()
    }

    /// Whether other nodes may send to this node with an epoch's keys: the node is known to verify that epoch's labels,
    /// or has no older keys.
    pub fn takes(&self, epoch: u32) -> bool {
        self.secrets.contains_key(&epoch)
            && (self.verifies_epoch >= epoch || !self.has_older_than(epoch))
    }
}

/// Serializes phases by name.
pub(super) mod phase {
    use dsi_engine::Phase;
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    /// The default phase of a node.
    pub fn first() -> Phase {
        Phase::Execution
    }

    pub(crate) fn serialize<S: Serializer>(phase: &Phase, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(phase.name())
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(from: D) -> Result<Phase, D::Error> {
        let name = String::deserialize(from)?;
        Phase::from_name(&name).ok_or_else(|| D::Error::custom(format!("unknown phase `{name}`")))
    }
}

impl State {
    /// The cluster's nodes, by SnID.
    pub(crate) fn nodes(&self) -> &BTreeMap<SnId, Node> {
        &self.nodes
    }

    /// The node with this name.
    pub(crate) fn node_named(&self, name: &str) -> Option<&Node> {
        self.names.get(name).and_then(|snid| self.nodes.get(snid))
    }

    /// The node map's version, which rises with each change of the node map or of the keys that go with it.
    pub(crate) fn node_map_version(&self) -> u64 {
        self.node_map_version
    }

    pub(super) fn join(
        &self,
        name: &str,
        hash: &[u8; 32],
        (certified, certificate): (SnId, Option<Certificate>),
        addresses: &[IpAddr],
        [secret, next_secret]: [&NodeSecret; 2],
        now_unix_ms: i64,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let snid = self.check_token(name, hash, now_unix_ms)?;
        if snid != certified {
            return Err(Rejection::SnIdMoved {
                name: name.to_owned(),
                snid,
            });
        }
        if !self.lets_in(name, certificate.map(|certificate| certificate.key)) {
            return Err(Rejection::NotApproved {
                name: name.to_owned(),
            });
        }
        let mut token = self.tokens[name].clone();
        token.spent = true;
        if let Some(node) = self.nodes.get(&snid) {
            // If the node's certificate was just renewed with its former key, the certificate of this join must be
            // newer still.
            let made = |certificate: Option<Certificate>| certificate.map(|it| it.made);
            if certificate.is_some() && made(node.certificate) >= made(certificate) {
                return Err(Rejection::NodesChanged);
            }
            // A node that re-enrols keeps its record. Its certificates become invalid, and the caller withdraws its
            // zones' CAs.
            let (name, node) = (name.to_owned(), node.clone());
            let node = Node {
                certificate,
                demands: token.demands.clone(),
                quarantine: node.quarantine.map(|held| Quarantine {
                    joined_again: true,
                    key_epoch: match held.key_epoch {
                        0 => self.epochs.next.unwrap_or(self.epochs.active),
                        known => known,
                    },
                    ..held
                }),
                ..node
            };
            let changes = vec![Change::PutToken { name, token }, Change::PutNode(node)];
            return Ok((Outcome::Joined { snid }, changes));
        }
        let admitted = (certificate, &token.demands);
        let secrets = [secret, next_secret];
        let mut changes = self.add_node((name, snid), admitted, addresses, secrets, now_unix_ms)?;
        let name = name.to_owned();
        changes.insert(0, Change::PutToken { name, token });
        Ok((Outcome::Joined { snid }, changes))
    }

    /// The changes that make a machine a new member.
    pub(super) fn add_node(
        &self,
        (name, snid): (&str, SnId),
        (certificate, demands): (Option<Certificate>, &Demands),
        addresses: &[IpAddr],
        [secret, next_secret]: [&NodeSecret; 2],
        now_unix_ms: i64,
    ) -> Result<Vec<Change>, Rejection> {
        let addresses = self.usable_addresses(addresses)?;
        let mut secrets = BTreeMap::from([(self.epochs.active, secret.clone())]);
        if let Some(next) = self.epochs.next {
            secrets.insert(next, next_secret.clone());
        }
        let node = Node {
            name: name.to_owned(),
            snid,
            addresses,
            secrets,
            joined_unix_ms: now_unix_ms,
            verifies_epoch: 0,
            sends_epoch: 0,
            phase: Phase::Execution,
            quarantine: None,
            certificate,
            demands: demands.clone(),
        };
        let version = Change::NodeMapVersion(self.node_map_version + 1);
        Ok(vec![Change::PutNode(node), version])
    }

    pub(super) fn remove_node(&self, name: &str) -> Result<(Outcome, Vec<Change>), Rejection> {
        let node = self.node_named(name).ok_or_else(|| Rejection::NoSuchNode {
            name: name.to_owned(),
        })?;
        let (snid, node_map_version) = (node.snid, self.node_map_version + 1);
        let mut changes = vec![
            // Drop the spent token, so that the name can join again with a new SnID.
            Change::DropToken {
                name: name.to_owned(),
            },
            Change::DropNode { snid },
            Change::NodeMapVersion(node_map_version),
        ];
        changes.extend(self.block_instance(snid));
        let removed = Outcome::Removed {
            snid,
            node_map_version,
        };
        Ok((removed, changes))
    }

    pub(super) fn set_phase(
        &self,
        phase: Phase,
        names: &[String],
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let named = |name: &String| {
            let node = self.node_named(name);
            node.ok_or_else(|| Rejection::NoSuchNode { name: name.clone() })
        };
        let nodes: Vec<&Node> = match names {
            [] => self.nodes.values().collect(),
            names => names.iter().map(named).collect::<Result<_, _>>()?,
        };
        let others = nodes.iter().filter(|node| node.phase != phase);
        let mut changes: Vec<Change> = others
            .map(|node| {
                Change::PutNode(Node {
                    phase,
                    ..(*node).clone()
                })
            })
            .collect();
        let mut node_map_version = self.node_map_version;
        if !changes.is_empty() {
            node_map_version += 1;
            changes.push(Change::NodeMapVersion(node_map_version));
        }
        let set = Outcome::PhaseSet {
            node_map_version,
            snids: nodes.iter().map(|node| node.snid).collect(),
        };
        Ok((set, changes))
    }

    pub(super) fn usable_addresses(&self, addresses: &[IpAddr]) -> Result<Vec<IpAddr>, Rejection> {
        let unique: BTreeSet<IpAddr> = addresses.iter().map(IpAddr::to_canonical).collect();
        if unique.is_empty() || unique.len() > MAX_ADDRESSES {
            return Err(Rejection::AddressCount {
                count: unique.len(),
            });
        }
        if self.network.is_none() && unique.len() > MAX_ADDRESSES_OF_OLD_SERVERS {
            return Err(NetworkRejection::TooManyForOldServers.into());
        }
        for &address in &unique {
            if !is_usable(address.into()) {
                return Err(Rejection::AddressUnusable { address });
            }
            if let Some(owner) = self.owners(address.into()).next() {
                return Err(Rejection::AddressTaken {
                    address,
                    owner: owner.name.clone(),
                });
            }
        }
        Ok(unique.into_iter().collect())
    }
}
