//! The error type of certificate and key operations.

use crate::name::NameError;

/// Why a certificate or key could not be created, parsed or verified.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// The cryptographic library refused.
    #[error("cannot create {what}: {source}")]
    Make {
        /// What was to be made.
        what: &'static str,
        /// Why it failed.
        source: rcgen::Error,
    },
    /// The PEM text does not hold what it should.
    #[error("{what}: not valid PEM: {fault}")]
    Pem {
        /// What it should hold.
        what: &'static str,
        /// What is wrong with it.
        fault: String,
    },
    /// The certificate is not X.509.
    #[error("the certificate is not valid DER: {0}")]
    Certificate(String),
    /// The certificate says nothing about a role in a cluster, or says it wrongly.
    #[error("the certificate's identity is not accepted: {0}")]
    Identity(&'static str),
    /// The certificate signing request is not one, or was not signed by its own key.
    #[error("the certificate signing request is not valid: {0}")]
    Request(rcgen::Error),
    /// The request's key is of a kind that the cluster does not use.
    #[error(
        "the certificate signing request's key is not ECDSA P-256, which this cluster requires"
    )]
    RequestKey,
    /// The certificate is something else than a root's.
    #[error("not a root certificate: expected exactly one self-signed CA certificate")]
    NoRoot,
    /// There is no path from the certificate to a root.
    #[error("the certificate failed verification against the CA: {0}")]
    Chain(#[from] webpki::Error),
    /// A name that cannot be borne.
    #[error(transparent)]
    Name(#[from] NameError),
}
