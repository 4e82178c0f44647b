//! The error type of signing and signature verification.

/// Why a signature could not be made or was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// There is no signature at all.
    #[error(
        "the policy is not signed: sign it with the cluster's policy signer (`dsictl policy apply` does)"
    )]
    Missing,
    /// The signature cannot be parsed.
    #[error("the signature is not a detached CMS message in DER: {0}")]
    Malformed(String),
    /// The signature is by a signer other than the anchor.
    #[error(
        "the signature is by {found}, but this cluster trusts {expected}: sign with the cluster's own signer key"
    )]
    Foreign {
        /// The signer that the signature names.
        found: String,
        /// The signer that the anchor names.
        expected: String,
    },
    /// The signature names the anchor, but does not match the data.
    #[error(
        "the signature does not match the data: one of them was modified after signing, or the key is not that of \
         {signer}"
    )]
    Bad {
        /// The signer that the signature names.
        signer: String,
    },
    /// Fewer signers have signed than the threshold requires.
    #[error(
        "signed only by {}, but {needed} signatures are needed: have other signers sign it too (see `dsictl signer \
         list`)",
        signed.join(", ")
    )]
    TooFew {
        /// The names of the signers who have signed.
        signed: Vec<String>,
        /// How many signatures are needed.
        needed: usize,
    },
    /// The signature or certificate uses an algorithm or form that DSI does not support.
    #[error("the {what} is {found}; only {expected} is supported")]
    Unsupported {
        /// The name of the property that has an unsupported value.
        what: &'static str,
        /// The unsupported value that was found.
        found: String,
        /// The only value that DSI supports for the property.
        expected: &'static str,
    },
    /// The anchor is not a usable certificate.
    #[error("the policy anchor is not a usable X.509 certificate in DER: {0}")]
    Anchor(String),
    /// The signer's key cannot be used.
    #[error("the signer's key cannot be used: {0}")]
    Key(String),
}

pub(super) fn key_error(error: rcgen::Error) -> SignatureError {
    SignatureError::Key(error.to_string())
}
