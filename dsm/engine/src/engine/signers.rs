// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A set of policy signers: its layout and its validation. Normative together with `docs/internals/signer-sets.md`.
//!
//! A set says whose signatures a policy needs from now on, and how many of them. It is signed itself, by the signers in
//! force before it. Whether a signature is good is not known here, nor what a certificate says.

use super::bytes::{array_at, u16_at, u64_at, u8_at};
use core::fmt;

/// First bytes of every set; the last one is the format's version.
pub const MAGIC: [u8; 8] = *b"DSISGN\0\x01";
/// Bytes before the first signer.
pub const HEADER_LEN: usize = 72;
/// Bytes of a signer before its name.
pub const ENTRY_LEN: usize = 4;
/// Most signers of one set.
pub const MAX_SIGNERS: usize = 8;
/// Most signatures that are looked at: those of a change are of the signers before it and of those after it.
pub const MAX_SIGNATURES: usize = 2 * MAX_SIGNERS;
/// Bytes of the longest name.
pub const MAX_NAME: usize = 63;
/// Bytes of the longest certificate.
pub const MAX_CERTIFICATE: usize = 4096;
/// Bytes of the largest set.
pub const MAX_LEN: usize = HEADER_LEN + MAX_SIGNERS * (ENTRY_LEN + MAX_NAME + MAX_CERTIFICATE);

/// Offsets of the header's fields.
pub mod header {
    /// `[u8; 8]`: [`MAGIC`](super::MAGIC).
    pub const MAGIC: usize = 0;
    /// `u64`: version of the set, 1 or more.
    pub const VERSION: usize = 8;
    /// `[u8; 16]`: UUID of the cluster that the set is for.
    pub const CLUSTER: usize = 16;
    /// `[u8; 32]`: SHA-256 of the image that stays believed without a signature of this set; zeros for none.
    pub const KEEPS: usize = 32;
    /// `u8`: signatures that a policy needs.
    pub const NEEDED: usize = 64;
    /// `u8`: number of signers.
    pub const COUNT: usize = 65;
    /// Zero from here to the end of the header.
    pub const RESERVED: usize = 66;
}

/// Where in the bytes a set is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetError {
    /// First byte of the faulty field.
    pub offset: usize,
    /// What should be there.
    pub expected: &'static str,
}

impl fmt::Display for SetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "signer set, byte {}: expected {}",
            self.offset, self.expected
        )
    }
}

impl core::error::Error for SetError {}

/// A signer of a set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signer<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its X.509 certificate, DER.
    pub certificate: &'a [u8],
}

/// A sound set.
///
/// # Invariants
///
/// Made by [`SignerSet::parse`] only: the header's numbers are in their ranges, and the signers fill the rest.
#[derive(Clone, Copy, Debug)]
pub struct SignerSet<'a> {
    bytes: &'a [u8],
}

fn check(ok: bool, offset: usize, expected: &'static str) -> Result<(), SetError> {
    if ok {
        Ok(())
    } else {
        Err(SetError { offset, expected })
    }
}

fn is_name(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(first) if first.is_ascii_alphanumeric())
        && bytes
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
}

/// The signer at an offset, and where the next one is.
fn signer_at(bytes: &[u8], offset: usize) -> Result<(Signer<'_>, usize), SetError> {
    let name_len = usize::from(u16_at(bytes, offset));
    let certificate_len = usize::from(u16_at(bytes, offset + 2));
    check(
        (1..=MAX_NAME).contains(&name_len),
        offset,
        "a valid name length",
    )?;
    check(
        (1..=MAX_CERTIFICATE).contains(&certificate_len),
        offset + 2,
        "a valid certificate length",
    )?;
    let name_at = offset + ENTRY_LEN;
    let (certificate_at, end) = (name_at + name_len, name_at + name_len + certificate_len);
    let name = bytes.get(name_at..certificate_at).filter(|n| is_name(n));
    let name = name.and_then(|name| core::str::from_utf8(name).ok());
    match (name, bytes.get(certificate_at..end)) {
        (Some(name), Some(certificate)) => Ok((Signer { name, certificate }, end)),
        (None, _) => Err(SetError {
            offset: name_at,
            expected: "a name of letters, digits, -, _ and .",
        }),
        (_, None) => Err(SetError {
            offset: certificate_at,
            expected: "a complete certificate",
        }),
    }
}

impl<'a> SignerSet<'a> {
    /// Validates a set. Exactly one spelling of each is taken.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, SetError> {
        check(bytes.len() <= MAX_LEN, MAX_LEN, "the end of the data")?;
        check(
            bytes.starts_with(&MAGIC),
            header::MAGIC,
            "the magic DSISGN, format 1",
        )?;
        let set = Self { bytes };
        let count = usize::from(u8_at(bytes, header::COUNT));
        check(set.version() > 0, header::VERSION, "a version of 1 or more")?;
        check(
            (1..=MAX_SIGNERS).contains(&count),
            header::COUNT,
            "1 to 8 signers",
        )?;
        check(
            (1..=count).contains(&set.needed()),
            header::NEEDED,
            "a threshold from 1 to the number of signers",
        )?;
        check(
            array_at::<6>(bytes, header::RESERVED) == [0; 6],
            header::RESERVED,
            "zeros",
        )?;
        let mut offset = HEADER_LEN;
        for index in 0..count {
            let (signer, end) = signer_at(bytes, offset)?;
            let known = set
                .signers()
                .take(index)
                .any(|other| other.name == signer.name || other.certificate == signer.certificate);
            check(!known, offset, "a unique signer name and certificate")?;
            offset = end;
        }
        check(offset == bytes.len(), offset, "the end of the data")?;
        // INVARIANT: all of it has been looked at.
        Ok(set)
    }

    /// Its version.
    pub fn version(&self) -> u64 {
        u64_at(self.bytes, header::VERSION)
    }

    /// UUID of the cluster that it is for.
    pub fn cluster(&self) -> [u8; 16] {
        array_at(self.bytes, header::CLUSTER)
    }

    /// SHA-256 of the image that stays believed; none if there was no policy.
    pub fn keeps(&self) -> Option<[u8; 32]> {
        Some(array_at(self.bytes, header::KEEPS)).filter(|hash| *hash != [0; 32])
    }

    /// Signatures that a policy needs, each of another signer.
    pub fn needed(&self) -> usize {
        usize::from(u8_at(self.bytes, header::NEEDED))
    }

    /// The signers.
    pub fn signers(&self) -> impl Iterator<Item = Signer<'a>> + 'a {
        let bytes = self.bytes;
        let mut offset = HEADER_LEN;
        (0..u8_at(bytes, header::COUNT)).map_while(move |_| {
            let (signer, end) = signer_at(bytes, offset).ok()?;
            offset = end;
            Some(signer)
        })
    }
}

/// The signatures of several signers over the same bytes, as they travel: CMS messages in DER, one after the other. What
/// is none is handed on as it is, for whoever reads it to say so. Most that are looked at: [`MAX_SIGNATURES`].
pub fn signatures(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = bytes;
    let next = move || {
        let (first, others) = rest.split_at_checked(message_len(rest))?;
        rest = others;
        Some(first).filter(|first| !first.is_empty())
    };
    core::iter::from_fn(next).take(MAX_SIGNATURES)
}

/// Bytes of the DER SEQUENCE at the start; all of them if there is none.
fn message_len(bytes: &[u8]) -> usize {
    let sequence = header(bytes).filter(|_| bytes.first() == Some(&SEQUENCE));
    sequence.map_or(bytes.len(), |(header, len)| (header + len).min(bytes.len()))
}

/// Whether a CMS message (RFC 5652, section 5.1) brings certificates or revocation lists along; `None` if it is not
/// signed data in DER, as far as the signers. The kernel believes a certificate in a message if some signer's key has
/// certified it, whoever is meant by that.
pub fn brings_certificates(message: &[u8]) -> Option<bool> {
    let (SEQUENCE, info, _) = element(message)? else {
        return None;
    };
    let (_, _, content) = element(info)?; // behind its type
    let (0xA0, content, _) = element(content)? else {
        return None;
    };
    let (SEQUENCE, signed, _) = element(content)? else {
        return None;
    };
    let (_, _, rest) = element(signed)?; // the version
    let (SET, _, rest) = element(rest)? else {
        return None; // the digests
    };
    let (SEQUENCE, _, rest) = element(rest)? else {
        return None; // what is signed
    };
    match element(rest)? {
        (SET, ..) => Some(false), // the signers
        (0xA0 | 0xA1, ..) => Some(true),
        _ => None,
    }
}

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

/// Tag and content of the DER element at the start, and what follows it.
fn element(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (header, len) = header(bytes)?;
    let (element, rest) = bytes.split_at_checked(header + len)?;
    Some((*element.first()?, element.get(header..)?, rest))
}

/// Bytes of a DER element before its content, and of that. None here is longer than 64 KiB.
fn header(bytes: &[u8]) -> Option<(usize, usize)> {
    match bytes {
        [_, short @ 0..=0x7F, ..] => Some((2, usize::from(*short))),
        [_, 0x81, a, ..] => Some((3, usize::from(*a))),
        [_, 0x82, a, b, ..] => Some((4, usize::from(u16::from_be_bytes([*a, *b])))),
        _ => None,
    }
}
