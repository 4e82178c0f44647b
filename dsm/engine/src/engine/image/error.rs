// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The error that validation returns for an invalid image.

use core::fmt;

/// The first invalid field of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageError {
    /// First byte of the faulty field.
    pub offset: usize,
    /// What should be there.
    pub expected: &'static str,
    /// What is there.
    pub found: u64,
}

impl fmt::Display for ImageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "policy image, byte {}: expected {}, found {}",
            self.offset, self.expected, self.found
        )
    }
}

impl core::error::Error for ImageError {}
