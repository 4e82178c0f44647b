// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Loads a policy signer's key and certificate: from the profile, from `--signer-key`, or from a PKCS #11 token.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use dsi_bundle::signature::{self, HeldKey, SignatureError, Signer};
use dsi_storage::files;

use crate::{
    failure::Failure,
    pkcs11::{TokenError, TokenKey, TokenUri, is_token},
};

/// Environment variable with the key to sign with. It may hold a PIN.
pub const KEY_VARIABLE: &str = "DSI_SIGNER_KEY";

/// File of the policy signers' private key in a profile.
pub const SIGNER_KEY: &str = "signer.key";
/// File of its certificate.
pub const SIGNER: &str = "signer.pem";
/// File of the certificate that the cluster began with.
pub const ANCHOR: &str = "anchor.der";
/// Largest file of a signer.
const MAX_SIGNER_FILE: u64 = 64 << 10;

/// The key that was named for this run instead of the profile's.
static NAMED_KEY: OnceLock<String> = OnceLock::new();

/// Has this process sign with another key than the profile's: a file's name, or a `pkcs11:` URI. Once, before anything is
/// signed.
pub fn sign_with(key: String) {
    // A second call would change nothing.
    let _ = NAMED_KEY.set(key);
}

/// Whether it does.
pub fn signs_with_another() -> bool {
    NAMED_KEY.get().is_some()
}

/// The anchor in a profile's directory.
pub fn anchor(directory: &Path) -> Result<Vec<u8>, Failure> {
    files::read(&directory.join(ANCHOR), MAX_SIGNER_FILE)
        .map_err(|source| Failure::SignerFile { source })
}

/// A signer's private key: where it is, or what it is.
pub enum SignerKey {
    /// PKCS #8 in PEM, and its file.
    File(PathBuf, zeroize::Zeroizing<String>),
    /// In a token.
    Token(TokenUri),
}

impl SignerKey {
    /// A key by the name of its file, or by a `pkcs11:` URI. The file may hold such a URI itself.
    pub fn named(name: &str) -> Result<Self, Failure> {
        if is_token(name) {
            let uri = TokenUri::parse(name);
            return uri
                .map(Self::Token)
                .map_err(|detail| Failure::token(TokenError::Uri { detail }));
        }
        Self::read(Path::new(name))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let text = files::read_private(path, MAX_SIGNER_FILE);
        let text = zeroize::Zeroizing::new(text.map_err(|source| Failure::SignerFile { source })?);
        let text = std::str::from_utf8(&text).unwrap_or_default();
        if !is_token(text) {
            return Ok(Self::File(path.to_owned(), text.to_owned().into()));
        }
        TokenUri::parse(text.trim())
            .map(Self::Token)
            .map_err(|detail| {
                let detail = format!("{}: {detail}", path.display());
                Failure::token(TokenError::Uri { detail })
            })
    }
}

/// The certificate that a signer is known by, as far as the profile says it without asking for a PIN.
pub fn own_certificate(directory: &Path) -> Option<Vec<u8>> {
    let read = |name: &str| {
        let path = directory.join(name);
        certificate(&path, &files::read(&path, MAX_SIGNER_FILE).ok()?).ok()
    };
    match key(directory).ok()? {
        SignerKey::Token(_) => read(SIGNER).or_else(|| read(ANCHOR)),
        SignerKey::File(..) => signer(directory).ok().map(|s| s.certificate_der().to_vec()),
    }
}

/// The key that signs for a profile.
pub fn key(directory: &Path) -> Result<SignerKey, Failure> {
    match NAMED_KEY.get() {
        Some(name) => SignerKey::named(name),
        None => SignerKey::read(&directory.join(SIGNER_KEY)),
    }
}

/// The policy signer in a profile's directory, or who was named instead.
pub fn signer(directory: &Path) -> Result<Signer, Failure> {
    let key = key(directory)?;
    // The first signer of a cluster has the anchor's key, and needs no file more.
    let mut certificates = vec![directory.join(ANCHOR), directory.join(SIGNER)];
    if let SignerKey::File(path, _) = &key {
        certificates.push(path.with_file_name(SIGNER));
    }
    signer_of(key, &certificates)
}

/// The signer with this key and this certificate.
pub fn signer_at(key: &Path, own: &Path) -> Result<Signer, Failure> {
    signer_of(SignerKey::read(key)?, &[own.to_owned()])
}

/// A key that can sign.
enum Ready {
    Pem(PathBuf, zeroize::Zeroizing<String>),
    Token(Arc<TokenKey>),
}

impl Ready {
    /// Opens the token, if it is in one.
    fn new(key: SignerKey) -> Result<Self, Failure> {
        Ok(match key {
            SignerKey::File(path, pem) => Self::Pem(path, pem),
            SignerKey::Token(uri) => {
                Self::Token(Arc::new(TokenKey::open(&uri).map_err(Failure::token)?))
            }
        })
    }

    fn failure(&self, source: SignatureError) -> Failure {
        match self {
            Self::Pem(path, _) => Failure::Signer {
                path: path.clone(),
                source,
            },
            Self::Token(key) => Failure::Signer {
                path: key.place().into(),
                source,
            },
        }
    }

    fn with(&self, certificate: &[u8]) -> Result<Signer, Failure> {
        let signer = match self {
            Self::Pem(_, pem) => signature::load_signer(pem, certificate),
            Self::Token(key) => signature::hold_signer(key.clone(), certificate),
        };
        signer.map_err(|source| self.failure(source))
    }
}

/// The signer with this key and that of the certificates which is the key's. One in a token may have its own there.
fn signer_of(key: SignerKey, certificates: &[PathBuf]) -> Result<Signer, Failure> {
    let key = Ready::new(key)?;
    let mut fault = None;
    for file in certificates {
        let signer = files::read(file, MAX_SIGNER_FILE)
            .map_err(|source| Failure::SignerFile { source })
            .and_then(|bytes| key.with(&certificate(file, &bytes)?));
        match signer {
            Ok(signer) => return Ok(signer),
            // What is there and does not fit says more than what is not there.
            Err(error) if fault.is_none() || file.exists() => fault = Some(error),
            Err(_) => {}
        }
    }
    if let Ready::Token(token) = &key
        && let Some(certificate) = token.certificate()
    {
        return key.with(certificate);
    }
    Err(fault.expect("at least one certificate was looked at"))
}

/// Makes a signer of a key that is there already.
pub fn certify(name: &str, key: SignerKey) -> Result<Signer, Failure> {
    let key = Ready::new(key)?;
    let signer = match &key {
        Ready::Pem(_, pem) => signature::certify_pem(name, pem),
        Ready::Token(token) => signature::certify_held(name, token.clone()),
    };
    signer.map_err(|source| key.failure(source))
}

/// A signer's certificate, of a file in PEM or DER.
pub fn certificate(path: &Path, bytes: &[u8]) -> Result<Vec<u8>, Failure> {
    if !bytes.starts_with(b"-----BEGIN") {
        return Ok(bytes.to_vec());
    }
    dsi_pki::certificate_from_pem(bytes).map_err(|source| Failure::Certificate {
        path: path.to_owned(),
        source,
    })
}
