//! Verifies a receiver's certificate, and explains TLS errors.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use dsi_engine::text::escape_unprintable;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, DigitallySignedStruct, Error, SignatureScheme};

const NO_TLS: &str = "check that the port in `destination` serves TLS";

/// Accepts a certificate under one of the CAs, or one that is itself in the file `ca`.
///
/// `openssl req -x509` makes a certificate that is marked as a CA and has no subjectAltName. The operator's exact copy
/// identifies the receiver without either. The certificate must not have expired, and the receiver must have its key.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) by_ca: Arc<WebPkiServerVerifier>,
    pub(super) pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = || self.pinned.iter().any(|it| **it == **certificate);
        match (self.by_ca).verify_server_cert(certificate, chain, name, ocsp, now) {
            // The period of validity is checked before the issuer and the name.
            Err(Error::InvalidCertificate(error))
                if (is_untrusted(&error) || is_misnamed(&error)) && is_pinned() =>
            {
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        (self.by_ca).verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        (self.by_ca).verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_ca.supported_verify_schemes()
    }
}

/// Whether no trusted CA has issued the certificate, or it is a CA's own.
fn is_untrusted(error: &CertificateError) -> bool {
    match error {
        CertificateError::Other(other) => matches!(
            other.0.downcast_ref(),
            Some(webpki::Error::CaUsedAsEndEntity)
        ),
        _ => matches!(
            error,
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ),
    }
}

fn is_misnamed(error: &CertificateError) -> bool {
    matches!(
        error,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
    )
}

/// Why a handshake has failed, and the fix.
pub(super) fn explain_handshake(error: &io::Error) -> String {
    explain(error).unwrap_or_else(|| match error.kind() {
        ErrorKind::TimedOut => format!("the receiver does not answer; {NO_TLS}"),
        _ => format!("{error}; {NO_TLS}, and see the receiver's log"),
    })
}

/// The cause and the fix of an I/O error, if it is a TLS error.
pub(super) fn explain(error: &io::Error) -> Option<String> {
    use AlertDescription as Alert;
    let error: &Error = error.get_ref()?.downcast_ref()?;
    let fix = match error {
        Error::InvalidCertificate(error) => return Some(explain_certificate(error)),
        Error::InvalidMessage(_) => return Some(format!("the answer is not TLS; {NO_TLS}")),
        Error::AlertReceived(
            Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::UnsupportedCertificate
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::AccessDenied
            | Alert::DecryptError,
        ) => "set `certificate` and `key` to a client certificate that the receiver accepts",
        Error::AlertReceived(Alert::UnrecognisedName) => {
            "set `server_name` to a name that the receiver serves"
        }
        _ => {
            "the receiver needs a certificate, and TLS 1.3 or TLS 1.2 with ECDHE; if it requires a client \
             certificate, set `certificate` and `key`"
        }
    };
    Some(format!("{error}; {fix}"))
}

fn explain_certificate(error: &CertificateError) -> String {
    // The error can quote names from the certificate.
    let detail = escape_unprintable(&error.to_string());
    let problem = match error {
        _ if is_untrusted(error) => {
            "is not trusted; set `ca` to a PEM file with its CA, or with the certificate itself if it is self-signed"
        }
        _ if is_misnamed(error) => &format!(
            "has another name ({detail}); set `server_name` to one of its subjectAltNames, or issue it again with one"
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "has expired; renew it, and update `ca` if it is self-signed"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check the clocks of both machines"
        }
        _ => &format!(
            "is unusable ({detail}); issue it again as X.509 version 3 for serverAuth, with a subjectAltName, \
             SHA-256, and a P-256 key or an RSA key of at least 2048 bits"
        ),
    };
    format!("the receiver's certificate {problem}")
}
