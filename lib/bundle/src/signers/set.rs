//! One set of signers: validation of its certificates, and counting of its signatures against the threshold.

use dsi_engine::signers::{MAX_CERTIFICATE, signatures};

use super::error::SignersError;
use crate::signature::{self, SignatureError, Signer, SignerInfo};

/// A member of a set of signers: its name and certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedSigner {
    /// The signer's name within the set.
    pub name: String,
    /// The signer's X.509 certificate, DER.
    pub certificate_der: Vec<u8>,
}

impl From<dsi_engine::signers::Signer<'_>> for NamedSigner {
    fn from(signer: dsi_engine::signers::Signer<'_>) -> Self {
        Self {
            name: signer.name.to_owned(),
            certificate_der: signer.certificate.to_vec(),
        }
    }
}

impl NamedSigner {
    /// The subject and serial number of the signer's certificate.
    ///
    /// # Errors
    /// [`SignatureError::Anchor`] if the certificate cannot be parsed.
    pub fn info(&self) -> Result<SignerInfo, SignatureError> {
        signature::describe(&self.certificate_der)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Set {
    pub(super) needed: usize,
    pub(super) keeps: Option<[u8; 32]>,
    pub(super) signers: Vec<NamedSigner>,
}

impl Set {
    /// Checks that each signer has a distinct key, and a certificate that is usable only for signing policies.
    pub(super) fn check(&self) -> Result<(), SignersError> {
        let mut keys: Vec<(Vec<u8>, &str)> = Vec::new();
        for NamedSigner {
            name,
            certificate_der,
        } in &self.signers
        {
            let refused = |what| SignersError::NoSigner {
                name: name.clone(),
                what,
            };
            let certificate = signature::signer_certificate(certificate_der).map_err(|source| {
                SignersError::Certificate {
                    name: name.clone(),
                    source,
                }
            })?;
            if certificate.is_authority {
                return Err(refused("a CA certificate"));
            }
            if dsi_pki::Identity::of_certificate(certificate_der).is_ok() {
                return Err(refused("a TLS certificate for the cluster's connections"));
            }
            if certificate_der.len() > MAX_CERTIFICATE {
                return Err(refused("longer than 4096 bytes"));
            }
            if let Some(flaw) = certificate.flaw {
                return Err(refused(flaw));
            }
            if let Some((_, other)) = keys.iter().find(|(key, _)| *key == certificate.key) {
                return Err(SignersError::SameKey {
                    name: name.clone(),
                    other: (*other).to_owned(),
                });
            }
            keys.push((certificate.key, name));
        }
        Ok(())
    }

    /// The signers who have signed `data`, if they reach the threshold.
    pub(super) fn signed(
        &self,
        data: &[u8],
        signature: &[u8],
    ) -> Result<Vec<SignerInfo>, SignatureError> {
        let (good, fault) = self.good(data, signature);
        if good.len() >= self.needed {
            return Ok(good.into_iter().map(|(_, info)| info).collect());
        }
        Err(match fault {
            // Beside valid signatures, one by an unknown signer is not reported as the error: it may be a future
            // signer's.
            Some(fault) if good.is_empty() || !matches!(fault, SignatureError::Foreign { .. }) => {
                fault
            }
            None if good.is_empty() => SignatureError::Missing,
            _ => SignatureError::TooFew {
                signed: good
                    .iter()
                    .map(|(index, _)| self.signers[*index].name.clone())
                    .collect(),
                needed: self.needed,
            },
        })
    }

    /// The signers whose signatures are valid, each listed once, and one error for the invalid signatures, if any.
    pub(super) fn good(
        &self,
        data: &[u8],
        signature: &[u8],
    ) -> (Vec<(usize, SignerInfo)>, Option<SignatureError>) {
        let mut good: Vec<(usize, SignerInfo)> = Vec::new();
        let mut fault = None;
        for message in signatures(signature) {
            let (mut is_valid, mut worst) = (false, None);
            for (index, signer) in self.signers.iter().enumerate() {
                match signature::verify_detached(&signer.certificate_der, data, message) {
                    Ok(info) => {
                        is_valid = true;
                        if !good.iter().any(|(known, _)| *known == index) {
                            good.push((index, info));
                        }
                        // Each CMS message counts for one signer only, as in the kernel.
                        break;
                    }
                    Err(SignatureError::Foreign { found, expected }) => match &mut worst {
                        None => worst = Some(SignatureError::Foreign { found, expected }),
                        Some(SignatureError::Foreign { expected: all, .. }) => {
                            all.push_str(" or ");
                            all.push_str(&expected);
                        }
                        Some(_) => {}
                    },
                    Err(other) => worst = Some(other),
                }
            }
            if !is_valid {
                fault = worst.or(fault);
            }
        }
        (good, fault)
    }
}

/// Appends a signer's signature to the existing ones, unless it is already among them.
///
/// # Errors
/// [`SignatureError::Key`] if the key refuses to sign.
pub fn add_signature(
    signature: &mut Vec<u8>,
    signer: &Signer,
    data: &[u8],
) -> Result<(), SignatureError> {
    let own = signer.certificate_der();
    let known = |message| signature::verify_detached(own, data, message).is_ok();
    if !signatures(signature).any(known) {
        signature.extend(signature::sign_detached(signer, data)?);
    }
    Ok(())
}
