// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Helpers that all checks use.

use super::super::super::bytes::{u32_at, u64_at};
use super::super::entries::Entry;
use super::super::error::ImageError;
use super::super::header;
use super::super::table::{entry_at, Table};

/// Fails with this error unless `ok`.
pub(super) fn check(
    ok: bool,
    offset: usize,
    expected: &'static str,
    found: u64,
) -> Result<(), ImageError> {
    if ok {
        Ok(())
    } else {
        Err(ImageError {
            offset,
            expected,
            found,
        })
    }
}

/// Fails unless `ok`, with an error about the image's format version.
pub(super) fn check_format(
    ok: bool,
    bytes: &[u8],
    expected: &'static str,
) -> Result<(), ImageError> {
    check(ok, header::MAGIC, expected, u64_at(bytes, header::MAGIC))
}

/// Reads the 32-bit field at an offset, and fails unless it is valid.
pub(super) fn field(
    bytes: &[u8],
    at: usize,
    expected: &'static str,
    is_valid: impl FnOnce(u32) -> bool,
) -> Result<u32, ImageError> {
    let value = u32_at(bytes, at);
    check(is_valid(value), at, expected, value.into())?;
    Ok(value)
}

/// Checks that a range of bytes is zero.
pub(super) fn zeros(
    bytes: &[u8],
    from: usize,
    to: usize,
    expected: &'static str,
) -> Result<(), ImageError> {
    let Some(range) = bytes.get(from..to) else {
        return Err(ImageError {
            offset: from,
            expected,
            found: bytes.len() as u64,
        });
    };
    for (at, byte) in range.iter().enumerate() {
        check(*byte == 0, from.wrapping_add(at), expected, *byte as u64)?;
    }
    Ok(())
}

/// Calls `f` with the offset and the value of each entry of a table.
pub(super) fn each<E: Entry>(
    bytes: &[u8],
    table: &Table,
    mut f: impl FnMut(usize, E) -> Result<(), ImageError>,
) -> Result<(), ImageError> {
    for n in 0..table.count {
        let at = entry_at::<E>(table, n);
        f(at, E::read(bytes, at))?;
    }
    Ok(())
}
