// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The digest by which a `<program>` pins a program.

use crate::text::attribute;
use sha2::{Digest, Sha256};
use std::fmt;
use std::io::{self, Read};

/// The SHA-256 of a program's file. It is displayed as `sha256sum` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProgramDigest(pub [u8; 32]);

impl ProgramDigest {
    /// Hashes a file.
    pub fn of(mut file: impl Read) -> io::Result<Self> {
        let (mut hasher, mut block) = (Sha256::new(), vec![0; 1 << 16]);
        loop {
            match file.read(&mut block)? {
                0 => return Ok(Self(hasher.finalize().into())),
                len => hasher.update(&block[..len]),
            }
        }
    }

    /// The `<program>` element that pins this digest.
    pub fn xml(&self, comment: &str) -> String {
        format!(
            "<program sha256=\"{self}\" comment=\"{}\"/>",
            attribute(comment)
        )
    }

    /// Reads 64 hexadecimal digits in either case.
    pub(crate) fn from_hex(text: &str) -> Option<Self> {
        let digits = text.chars().map(|digit| digit.to_digit(16));
        let digits: [u32; 64] = digits.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        Some(Self(std::array::from_fn(|n| {
            (digits[2 * n] << 4 | digits[2 * n + 1]) as u8
        })))
    }
}

impl fmt::Display for ProgramDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}
