//! The reasons for rejecting a change of the signers.

use dsi_engine::signers::SetError;
use uuid::Uuid;

use crate::signature::SignatureError;

/// Why a change of the signers was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignersError {
    /// It is no set of signers.
    #[error(transparent)]
    Set(#[from] SetError),
    /// It is another cluster's.
    #[error("the set of signers is for cluster {found}, but this cluster is {own}")]
    ForeignCluster {
        /// Cluster in the set.
        found: Uuid,
        /// This cluster.
        own: Uuid,
    },
    /// It does not follow the set in force.
    #[error(
        "the set of signers has version {found}, but the current version is {newest}: start the change again"
    )]
    NotNext {
        /// Its version.
        found: u64,
        /// The version in force.
        newest: u64,
    },
    /// A signer's certificate cannot be used.
    #[error("signer `{name}`: {source}")]
    Certificate {
        /// The signer.
        name: String,
        /// Why not.
        source: SignatureError,
    },
    /// Whoever has the key would count twice.
    #[error("signers `{name}` and `{other}` have the same key: each signer needs a separate key")]
    SameKey {
        /// A signer.
        name: String,
        /// Another one.
        other: String,
    },
    /// A CA could make more signers, and the cluster's own certificates are for connections.
    #[error(
        "signer `{name}`: the certificate is {what}; create a dedicated policy signing certificate with `dsictl signer \
         create`"
    )]
    NoSigner {
        /// The signer.
        name: String,
        /// What it is instead.
        what: &'static str,
    },
    /// No kernel takes so much.
    #[error(
        "the change has {found} bytes of signatures, but the limit is {limit}: start the change again"
    )]
    SignatureTooLong {
        /// Their length.
        found: usize,
        /// The bound.
        limit: usize,
    },
    /// Those in force have not agreed.
    #[error("the current signers have not signed the change: {0}")]
    NotAuthorised(SignatureError),
    /// Those who are to sign from now on have not shown that they can.
    #[error("the new signers have not signed the change: {0}")]
    NotProven(SignatureError),
}
