//! The changes that an accepted command makes, and how they are applied to the state.

use dsi_bundle::signers::Signers;

use super::administrators::Administrators;
use super::audit_levels::Setting;
use super::identities::Record;
use super::journal::Line;
use super::network::{Network, NodeNetwork};
use super::receipts::{self, Receipt};
use super::servers::Servers;
use super::{KeyEpochs, Node, Pending, PolicyRecord, SnId, State, Token};

/// One change of the state; the unit of storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// A token is there, or is different now.
    PutToken {
        /// Name that it is for.
        name: String,
        /// The token.
        token: Token,
    },
    /// A token is forgotten.
    DropToken {
        /// Name that it was for.
        name: String,
    },
    /// An id that no node ever had is free again.
    ReleaseSnId {
        /// The id.
        snid: SnId,
    },
    /// An id is given out.
    UseSnId {
        /// The id.
        snid: SnId,
    },
    /// A node is there, or is different now.
    PutNode(Node),
    /// A node is no more. Its id stays given out.
    DropNode {
        /// The id.
        snid: SnId,
    },
    /// The epochs of the label keys.
    KeyEpochs(KeyEpochs),
    /// The node map, or a key that goes with it, has changed.
    NodeMapVersion(u64),
    /// A policy is known, or something else of it.
    PutPolicy(PolicyRecord),
    /// Drops policies from the history. The store deletes their files later.
    DropPolicies {
        /// The oldest version that stays.
        before: u64,
    },
    /// How many policy versions are kept.
    Retention(Option<u32>),
    /// Which policy waits for its confirmation.
    Pending(Option<Pending>),
    /// Who signs the policies.
    Signers(Signers),
    /// Who is a server, and may become one.
    Servers(Servers),
    /// Who is an administrator, and may become one.
    Administrators(Administrators),
    /// Whose certificates are believed.
    Roots(Vec<u8>),
    /// The journal has another entry.
    Journal(Line),
    /// The network settings, accepted networks and floating addresses.
    Network(Network),
    /// A node's claims, networks and tunnel.
    NodeNetwork {
        /// The node.
        snid: SnId,
        /// None deletes the record.
        record: Option<Box<NodeNetwork>>,
    },
    /// All audit levels.
    AuditLevels(Vec<Setting>),
    /// A record of the zones' identities.
    Identity(Record),
    /// Stores a receipt, and drops the one that is [`receipts::KEPT`] older.
    Receipt {
        /// From 1, without a gap.
        number: u64,
        /// The receipt.
        receipt: Receipt,
    },
}

impl Change {
    /// Whether managers may be due something because of it. All that goes with the node map comes with a new version of that.
    pub fn concerns_managers(&self) -> bool {
        match self {
            Self::NodeMapVersion(_)
            | Self::PutPolicy(_)
            | Self::DropPolicies { .. }
            | Self::Pending(_)
            | Self::Signers(_)
            | Self::Servers(_)
            | Self::AuditLevels(_)
            | Self::Roots(_) => true,
            Self::PutToken { .. }
            | Self::DropToken { .. }
            | Self::UseSnId { .. }
            | Self::ReleaseSnId { .. }
            | Self::PutNode(_)
            | Self::DropNode { .. }
            | Self::KeyEpochs(_)
            | Self::Administrators(_)
            | Self::Journal(_)
            | Self::Identity(_)
            | Self::Receipt { .. }
            | Self::Retention(_)
            | Self::Network(_)
            | Self::NodeNetwork { .. } => false,
        }
    }
}

impl State {
    /// Carries a change out. Total: what [`State::decide`] has found, or what was stored, always fits.
    pub fn absorb(&mut self, change: Change) {
        match change {
            Change::PutToken { name, token } => {
                self.tokens.insert(name, token);
            }
            Change::DropToken { name } => {
                self.tokens.remove(&name);
            }
            Change::UseSnId { snid } => {
                self.used_snids.insert(snid);
            }
            Change::ReleaseSnId { snid } => {
                self.used_snids.remove(&snid);
            }
            Change::PutNode(node) => {
                self.forget_node(node.snid);
                self.used_snids.insert(node.snid);
                self.names.insert(node.name.clone(), node.snid);
                self.addresses
                    .extend(node.addresses.iter().map(|&address| (address, node.snid)));
                self.nodes.insert(node.snid, node);
            }
            Change::DropNode { snid } => self.forget_node(snid),
            Change::KeyEpochs(epochs) => self.epochs = epochs,
            Change::NodeMapVersion(version) => self.set_node_map_version(version),
            Change::PutPolicy(record) => {
                self.policies.insert(record.version, record);
            }
            Change::DropPolicies { before } => self.policies = self.policies.split_off(&before),
            Change::Retention(keep) => self.retention = keep,
            Change::Pending(pending) => self.pending = pending,
            Change::Signers(signers) => self.signers = signers,
            Change::Servers(servers) => self.servers = servers,
            Change::Administrators(administrators) => self.administrators = administrators,
            Change::Roots(roots) => self.roots = roots,
            Change::AuditLevels(settings) => self.audit_levels = settings,
            Change::Identity(record) => self.identities.absorb(record),
            Change::Receipt { number, receipt } => {
                self.receipts.insert(number, receipt);
                self.receipts.remove(&number.saturating_sub(receipts::KEPT));
            }
            Change::Journal(line) => self.journal = line.head(),
            Change::Network(network) => self.network = Some(network),
            Change::NodeNetwork { snid, record } => {
                self.touch(snid);
                match record {
                    Some(record) => self.node_networks.insert(snid, *record),
                    None => self.node_networks.remove(&snid),
                };
            }
        }
    }

    fn forget_node(&mut self, snid: SnId) {
        self.touch(snid);
        if let Some(old) = self.nodes.remove(&snid) {
            self.names.remove(&old.name);
            for address in &old.addresses {
                // It may have moved to another node earlier in the same command.
                if self.addresses.get(address) == Some(&snid) {
                    self.addresses.remove(address);
                }
            }
        }
    }
}
