//! The node's directory: its identity, the last good policy, the node map and the keys. It is all that a manager needs without a
//! server.
//!
//! Every file is written atomically. The last good policy is one that the kernel has accepted. What is read back is verified again,
//! like any other input.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dsi_api::v1::{AuditBatch, PolicyBundle, SignerChanges, TrustDomains};
use dsi_bundle::policy;
use dsi_pki::{Authority, PkiError, PrivateKey};
use dsi_storage::files::{self, FileError};
use dsi_storage::secrets;
use dsi_transport::address::ServerAddress;
use dsi_transport::tls::{ClientCredentials, OwnCredentials};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use zeroize::Zeroizing;

use crate::peers::StoredPeers;
use crate::store::rollback::StoredRollback;
use crate::store::selectors::Selector;

/// The node's description. A join writes it last, so its presence means that the other files exist.
const NODE: &str = "node.json";
const CA: &str = "ca.pem";
/// A copy of the certificate, for administrators and for earlier releases, which store it only here.
const CERTIFICATE: &str = "node.pem";
/// The private key followed by its certificate, in one file so that both are replaced atomically.
const KEY: &str = "node.key";
/// The key and certificate of the node's secondary CA.
const SECONDARY: &str = "secondary.key";
/// The key of the node's CAs for the zones' identities, followed by their certificates.
const ZONE_CAS: &str = "zones.key";
/// The zones' roots, CRLs and token keys.
const TRUST_DOMAINS: &str = "trust-domains.bin";
/// The key of a node that is about to join, after a line that identifies the join token.
const JOINING: &str = "joining.key";
/// Exists while the servers regard this machine as a copy of a connected node.
const COPY: &str = "is-a-copy";
/// Exists if the node has joined by its cloud identity.
const CLOUD: &str = "is-a-cloud-member";
/// Holds the name of the node that has left its pool.
pub(crate) const DEPARTED: &str = "departed";
const ANCHOR: &str = "anchor.der";
const POLICY: &str = "policy.bin";
/// The selectors of the stored policy, for the boot guard.
const SELECTORS: &str = "selectors.json";
const PEERS: &str = "peers.bin";
const AUDIT: &str = "audit.bin";
const ROLLBACK: &str = "trial.bin";
const SIGNERS: &str = "signers.bin";
pub(crate) const TUNNEL_KEY: &str = "tunnel.key";

/// The size limit of a file with a credential or the node's description.
const MAX_SMALL: u64 = 64 << 10;

/// The size limit of the file with the node map and keys: 65,535 nodes with 16 addresses each.
const MAX_PEERS: u64 = 64 << 20;

/// The size limit of the file with the trust domains, and of the one with their CAs.
const MAX_IDENTITIES: u64 = 64 << 20;

/// The size limit of the file with the changes of the signer set.
const MAX_SIGNERS: u64 = 64 << 20;

/// The size limit of the file with unsent audit events: a full queue.
const MAX_AUDIT: u64 = 64 << 20;

/// Why stored state cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// A file is missing or unreadable.
    #[error(transparent)]
    File(#[from] FileError),
    /// The node has not joined.
    #[error("{}: this node has not joined a cluster; run `smd join --token-file FILE` first", .0.display())]
    NotJoined(PathBuf),
    /// The node's description, `node.json`, is damaged.
    #[error("{}: {source}; remove the directory and join again", path.display())]
    Description {
        /// The damaged file.
        path: PathBuf,
        /// The JSON parser's error.
        source: serde_json::Error,
    },
    /// A certificate or key is damaged.
    #[error("{}: {source}; remove the directory and join again", path.display())]
    Credential {
        /// The file with the certificate or key.
        path: PathBuf,
        /// Why the certificate or key cannot be parsed.
        source: PkiError,
    },
    /// Stored state is damaged.
    #[error("{}: the file is corrupt: {source}", path.display())]
    Damaged {
        /// The damaged state file.
        path: PathBuf,
        /// The protobuf decoder's error.
        source: prost::DecodeError,
    },
}

/// The node's name, SnID, cluster and addresses: the contents of `node.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The node's name, from its join token.
    pub name: String,
    /// The node's ID in the cluster.
    pub snid: u32,
    /// The UUID of the node's cluster.
    pub cluster: Uuid,
    /// The addresses of the cluster's servers.
    pub servers: Vec<ServerAddress>,
    /// The addresses with which the node joined.
    pub addresses: Vec<std::net::IpAddr>,
}

/// The description of an enrolled node, and its trust anchor for policies.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The node's name, SnID, cluster and addresses.
    pub node: NodeDescription,
    /// The policy signers' anchor, DER.
    pub anchor_der: Vec<u8>,
}

/// A manager's directory.
#[derive(Clone, Debug)]
pub struct Directory(PathBuf);

impl Directory {
    /// The directory at `path`; nothing is touched yet.
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Seals the keys that were written before the directory had a seal.
    pub fn seal_up(&self) -> Result<(), FileError> {
        secrets::seal_up(
            &self.0,
            &[
                KEY,
                PEERS,
                SECONDARY,
                JOINING,
                TUNNEL_KEY,
                ZONE_CAS,
                TRUST_DOMAINS,
            ],
            MAX_PEERS,
        )
    }

    /// Whether the node has joined.
    pub fn has_joined(&self) -> bool {
        self.0.join(NODE).exists()
    }

    /// This machine's node, if it has left its pool.
    pub(crate) fn departed(&self) -> Option<NodeDescription> {
        let name = std::fs::read_to_string(self.0.join(DEPARTED)).ok()?;
        Some(self.identity().ok()?.node).filter(|node| node.name == name)
    }

    /// Stores the identity and credentials of a node that has joined.
    pub fn save_identity(
        &self,
        identity: &Identity,
        credentials: &ClientCredentials,
    ) -> Result<(), FileError> {
        files::create_private_directory(&self.0)?;
        self.save_credentials(credentials)?;
        self.save_roots(&credentials.ca_der)?;
        files::write_public(&self.0.join(ANCHOR), &identity.anchor_der)?;
        // Delete the CA and token keys of an earlier membership: the node may be joining again because they were
        // stolen.
        for name in [SECONDARY, ZONE_CAS, TRUST_DOMAINS, COPY] {
            if self.0.join(name).exists() {
                files::remove(&self.0.join(name))?;
            }
        }
        self.save_node(&identity.node)?;
        // A failure is ignored, because a leftover joining key does no harm.
        let _ = files::remove(&self.0.join(JOINING));
        Ok(())
    }

    /// Whether this machine was last refused as a copy. It must then do nothing in the original's name.
    pub(crate) fn is_copy(&self) -> bool {
        self.0.join(COPY).exists()
    }

    pub(crate) fn set_copy(&self, is_copy: bool) -> Result<(), FileError> {
        self.mark(COPY, is_copy)
    }

    pub(crate) fn is_cloud_member(&self) -> bool {
        self.0.join(CLOUD).exists()
    }

    pub(crate) fn set_cloud_member(&self, is_member: bool) -> Result<(), FileError> {
        self.mark(CLOUD, is_member)
    }

    /// Creates or removes an empty file.
    fn mark(&self, name: &str, is_set: bool) -> Result<(), FileError> {
        let path = self.0.join(name);
        match (path.exists(), is_set) {
            (false, true) => files::write_public(&path, b""),
            (true, false) => files::remove(&path),
            _ => Ok(()),
        }
    }

    /// Deletes what belongs to a former node, before this machine becomes another. The policy stays.
    pub(crate) fn forget_node(&self) -> Result<(), FileError> {
        let paths = [NODE, PEERS, AUDIT, TUNNEL_KEY].map(|name| self.0.join(name));
        let mut present = paths.iter().filter(|it| it.exists());
        present.try_for_each(|it| files::remove(it))
    }

    /// Stores the key with which the node is about to join. `token` identifies the join token, and is not secret.
    pub fn save_joining(&self, token: &str, key: &PrivateKey) -> Result<(), FileError> {
        files::create_private_directory(&self.0)?;
        let text = Zeroizing::new([token, "\n", &key.to_pem()].concat());
        secrets::write(&self.0.join(JOINING), text.as_bytes())
    }

    /// The key of an interrupted attempt to join with this token.
    pub fn joining(&self, token: &str) -> Option<PrivateKey> {
        let text = secrets::read(&self.0.join(JOINING), MAX_SMALL).ok()?;
        PrivateKey::from_pem(text.strip_prefix(token.as_bytes())?).ok()
    }

    /// Stores the node's secondary CA.
    pub fn save_secondary(&self, ca: &Authority) -> Result<(), FileError> {
        let both = ca.key().to_pem_with(ca.certificate_der());
        secrets::write(&self.0.join(SECONDARY), both.as_bytes())
    }

    /// The node's secondary CA, which may have expired.
    pub fn secondary(&self) -> Result<Authority, PersistError> {
        let path = self.0.join(SECONDARY);
        let pem = secrets::read(&path, MAX_SMALL)?;
        let read = || Authority::load(dsi_pki::chain_from_pem(&pem)?, PrivateKey::from_pem(&pem)?);
        read().map_err(|source| PersistError::Credential { path, source })
    }

    /// Stores the node's CAs for the zones' identities, which share one key.
    pub(crate) fn save_zone_cas(&self, cas: &[&Authority]) -> Result<(), FileError> {
        let path = self.0.join(ZONE_CAS);
        let Some(first) = cas.first() else {
            return match path.exists() {
                true => files::remove(&path),
                false => Ok(()),
            };
        };
        let all: Vec<_> = cas.iter().map(|ca| ca.certificate_der()).collect();
        secrets::write(&path, first.key().to_pem_with(&all.concat()).as_bytes())
    }

    /// The node's CAs for the zones' identities. They may have expired or been withdrawn.
    pub(crate) fn zone_cas(&self) -> Result<Vec<Authority>, Box<dyn std::error::Error>> {
        let pem = match secrets::read(&self.0.join(ZONE_CAS), MAX_IDENTITIES) {
            Err(error) if error.is_not_found() => return Ok(Vec::new()),
            other => other?,
        };
        let key = PrivateKey::from_pem(&pem)?;
        let all = dsi_pki::split(&dsi_pki::chain_from_pem(&pem)?)?;
        let cas = all
            .iter()
            .map(|der| Authority::load(der.to_vec(), key.clone()));
        Ok(cas.collect::<Result<_, _>>()?)
    }

    /// Stores the trust domains, which include private token keys.
    pub(crate) fn save_trust_domains(&self, domains: &TrustDomains) -> Result<(), FileError> {
        let bytes = Zeroizing::new(domains.encode_to_vec());
        secrets::write(&self.0.join(TRUST_DOMAINS), &bytes)
    }

    /// The trust domains that a server has sent last.
    pub(crate) fn trust_domains(&self) -> Result<Option<TrustDomains>, PersistError> {
        self.load(TRUST_DOMAINS, MAX_IDENTITIES)
    }

    /// Stores the cluster's root certificates.
    pub fn save_roots(&self, ca_der: &[u8]) -> Result<(), FileError> {
        files::write_public(
            &self.0.join(CA),
            dsi_pki::certificate_pem(ca_der).as_bytes(),
        )
    }

    /// Stores the node's certificate and key, replacing the previous ones.
    pub fn save_credentials(&self, credentials: &ClientCredentials) -> Result<(), FileError> {
        if let Some(own) = &credentials.own {
            let certificate = dsi_pki::certificate_pem(&own.certificate_der);
            let both = own.key.to_pem_with(&own.certificate_der);
            secrets::write(&self.0.join(KEY), both.as_bytes())?;
            // A failure is ignored, because the key file already holds the certificate.
            let _ = files::write_public(&self.0.join(CERTIFICATE), certificate.as_bytes());
        }
        Ok(())
    }

    fn save_node(&self, node: &NodeDescription) -> Result<(), FileError> {
        let mut description =
            serde_json::to_vec_pretty(node).expect("plain strings are always JSON");
        description.push(b'\n');
        files::write_public(&self.0.join(NODE), &description)
    }

    /// Stores the server addresses, if they have changed.
    pub fn save_servers(&self, servers: &[ServerAddress]) -> Result<(), PersistError> {
        let node = self.identity()?.node;
        if node.servers != servers {
            self.save_node(&NodeDescription {
                servers: servers.to_vec(),
                ..node
            })?;
        }
        Ok(())
    }

    /// Reads the node's description and its trust anchor for policies.
    pub fn identity(&self) -> Result<Identity, PersistError> {
        let path = self.0.join(NODE);
        let text = match files::read(&path, MAX_SMALL) {
            Err(error) if error.is_not_found() => {
                return Err(PersistError::NotJoined(self.0.clone()));
            }
            other => other?,
        };
        let node = serde_json::from_slice(&text)
            .map_err(|source| PersistError::Description { path, source })?;
        Ok(Identity {
            node,
            anchor_der: files::read(&self.0.join(ANCHOR), MAX_SMALL)?,
        })
    }

    /// Reads the manager's current TLS credentials. The files may be replaced while it runs.
    pub fn credentials(&self) -> Result<ClientCredentials, PersistError> {
        let certificate = |name: &str| {
            let path = self.0.join(name);
            dsi_pki::chain_from_pem(&files::read(&path, MAX_SMALL)?)
                .map_err(|source| PersistError::Credential { path, source })
        };
        let ca_der = certificate(CA)?;
        let path = self.0.join(KEY);
        let pem = secrets::read(&path, MAX_SMALL)?;
        let certificate_der =
            dsi_pki::chain_from_pem(&pem).or_else(|_| certificate(CERTIFICATE))?;
        let key = PrivateKey::from_pem(&pem)
            .map_err(|source| PersistError::Credential { path, source })?;
        Ok(ClientCredentials {
            ca_der,
            own: Some(OwnCredentials {
                certificate_der,
                key,
            }),
        })
    }

    /// Stores a policy that the kernel has accepted.
    pub fn save_policy(&self, bundle: &PolicyBundle) -> Result<(), FileError> {
        files::write_private(&self.0.join(POLICY), &bundle.encode_to_vec())
    }

    /// The last good policy, not verified yet.
    pub fn policy(&self) -> Result<Option<PolicyBundle>, PersistError> {
        self.load(POLICY, policy::MAX_MESSAGE as u64)
    }

    /// Stores the selectors of the last good policy, if they have changed.
    pub fn save_selectors(&self, selectors: &BTreeSet<Selector>) -> Result<(), FileError> {
        if self.selectors().ok().flatten().as_ref() == Some(selectors) {
            return Ok(());
        }
        let json = serde_json::to_vec(selectors).expect("plain strings are always JSON");
        files::write_private(&self.0.join(SELECTORS), &json)
    }

    /// The selectors of the last good policy.
    pub fn selectors(&self) -> Result<Option<BTreeSet<Selector>>, PersistError> {
        let path = self.0.join(SELECTORS);
        let json = match files::read(&path, policy::MAX_MESSAGE as u64) {
            Err(error) if error.is_not_found() => return Ok(None),
            other => other?,
        };
        serde_json::from_slice(&json).map_err(|source| PersistError::Description { path, source })
    }

    /// Stores the rollback policy of a policy that is about to be installed.
    pub fn save_rollback(&self, rollback: &StoredRollback) -> Result<(), FileError> {
        files::write_private(&self.0.join(ROLLBACK), &rollback.encode_to_vec())
    }

    /// The stored rollback policy, not verified yet.
    pub fn rollback(&self) -> Result<Option<StoredRollback>, PersistError> {
        self.load(ROLLBACK, policy::MAX_MESSAGE as u64)
    }

    /// Deletes the rollback policy. If it reappears after a crash, it is no newer than the stored policy and has no effect.
    pub fn remove_rollback(&self) -> std::io::Result<()> {
        match std::fs::remove_file(self.0.join(ROLLBACK)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Stores all changes of the signers since the anchor.
    pub fn save_signers(&self, changes: &SignerChanges) -> Result<(), FileError> {
        files::write_private(&self.0.join(SIGNERS), &changes.encode_to_vec())
    }

    /// All changes of the signers since the anchor, not verified yet.
    pub fn signers(&self) -> Result<Option<SignerChanges>, PersistError> {
        self.load(SIGNERS, MAX_SIGNERS)
    }

    /// Stores the node map and the keys.
    pub fn save_peers(&self, peers: &StoredPeers) -> Result<(), FileError> {
        secrets::write(&self.0.join(PEERS), &Zeroizing::new(peers.encode_to_vec()))
    }

    /// The stored node map and keys, not validated yet.
    pub fn peers(&self) -> Result<Option<StoredPeers>, PersistError> {
        self.load(PEERS, MAX_PEERS)
    }

    /// Stores the audit events that no server has acknowledged.
    pub fn save_audit(&self, left: &AuditBatch) -> Result<(), FileError> {
        files::write_private(&self.0.join(AUDIT), &left.encode_to_vec())
    }

    /// Reads and deletes the audit events that the manager's previous run has stored. They are lost if this run ends without
    /// sending or storing them.
    pub fn take_audit(&self) -> Result<Option<AuditBatch>, PersistError> {
        let left = self.load(AUDIT, MAX_AUDIT);
        // Delete the file even if it is unreadable, because it will not become readable later.
        let _ = std::fs::remove_file(self.0.join(AUDIT));
        left
    }

    fn load<T: prost::Message + Default>(
        &self,
        name: &str,
        limit: u64,
    ) -> Result<Option<T>, PersistError> {
        let path = self.0.join(name);
        let bytes = match secrets::read(&path, limit) {
            Err(error) if error.is_not_found() => return Ok(None),
            other => other?,
        };
        T::decode(bytes.as_slice())
            .map(Some)
            .map_err(|source| PersistError::Damaged { path, source })
    }
}
