//! The reasons for rejecting a change of the signers.

use dsi_engine::signers::SetError;
use uuid::Uuid;

use crate::signature::SignatureError;

/// Why a change of the signers was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignersError {
    /// The signer set is malformed.
    #[error(transparent)]
    Set(#[from] SetError),
    /// The signer set is for another cluster.
    #[error("the set of signers is for cluster {found}, but this cluster is {own}")]
    ForeignCluster {
        /// The cluster that the signer set names.
        found: Uuid,
        /// The UUID of this cluster.
        own: Uuid,
    },
    /// The submitted signer set's version is not one higher than the current set's.
    #[error(
        "the set of signers has version {found}, but the current version is {newest}: start the change again"
    )]
    NotNext {
        /// The version of the submitted signer set.
        found: u64,
        /// The version of the current signer set.
        newest: u64,
    },
    /// A signer's certificate cannot be used.
    #[error("signer `{name}`: {source}")]
    Certificate {
        /// The signer's name.
        name: String,
        /// Why the certificate cannot be used.
        source: SignatureError,
    },
    /// Two signers have the same key, so its holder would count twice.
    #[error("signers `{name}` and `{other}` have the same key: each signer needs a separate key")]
    SameKey {
        /// The name of one of the two signers.
        name: String,
        /// The name of the other signer.
        other: String,
    },
    /// The certificate is not a dedicated signing certificate. A CA could create more signers, and the cluster's own
    /// certificates are for connections.
    #[error(
        "signer `{name}`: the certificate is {what}; create a dedicated policy signing certificate with `dsictl signer \
         create`"
    )]
    NoSigner {
        /// The signer's name.
        name: String,
        /// What kind of certificate was found.
        what: &'static str,
    },
    /// The signatures are longer than a kernel accepts.
    #[error(
        "the change has {found} bytes of signatures, but the limit is {limit}: start the change again"
    )]
    SignatureTooLong {
        /// The size of the signatures, in bytes.
        found: usize,
        /// The maximum size, in bytes.
        limit: usize,
    },
    /// Too few of the current signers have signed the change.
    #[error("the current signers have not signed the change: {0}")]
    NotAuthorised(SignatureError),
    /// The new signers have not signed the change, which would prove that they hold their keys.
    #[error("the new signers have not signed the change: {0}")]
    NotProven(SignatureError),
}
