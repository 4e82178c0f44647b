// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the attributes of a netlink request.

use core::ops::Range;

/// Bytes in an attribute's header: its length and its type, 16 bits each.
const HEADER: usize = 4;
/// Removes `NLA_F_NESTED` and `NLA_F_NET_BYTEORDER` from a type.
const NUMBER_MASK: u16 = 0x3fff;

/// One attribute of a request.
#[derive(Clone, Copy, Debug)]
pub struct Attribute<'a> {
    /// The offset of its header among the request's attributes.
    pub offset: usize,
    /// Its payload, without padding.
    pub payload: &'a [u8],
    number: u16,
}

impl<'a> Attribute<'a> {
    /// `None` unless a whole attribute starts at `offset`.
    fn at(bytes: &'a [u8], offset: usize) -> Option<Self> {
        let rest = bytes.get(offset..)?;
        let [a, b, c, d] = *rest.first_chunk()?;
        Some(Self {
            offset,
            payload: rest.get(HEADER..usize::from(u16::from_ne_bytes([a, b])))?,
            number: u16::from_ne_bytes([c, d]) & NUMBER_MASK,
        })
    }

    /// Where its payload is among the request's attributes.
    pub const fn payload_range(&self) -> Range<usize> {
        self.offset + HEADER..self.offset + HEADER + self.payload.len()
    }

    const fn next_offset(&self) -> usize {
        self.payload_range().end.next_multiple_of(4)
    }
}

/// The attributes of a request. If a number is repeated, the last attribute counts, as in the kernel.
#[derive(Clone, Copy, Debug)]
pub struct Attributes<'a>(&'a [u8]);

impl<'a> Attributes<'a> {
    /// Reads the bytes after a request's generic netlink header, up to the first that are not a whole attribute.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    fn iter(self) -> impl Iterator<Item = Attribute<'a>> {
        core::iter::successors(Attribute::at(self.0, 0), move |last| {
            Attribute::at(self.0, last.next_offset())
        })
    }

    /// All attributes with a number, in their order.
    pub fn all(self, number: u16) -> impl Iterator<Item = Attribute<'a>> {
        self.iter().filter(move |it| it.number == number)
    }

    /// The attribute with a number.
    pub fn get(self, number: u16) -> Option<Attribute<'a>> {
        self.all(number).last()
    }

    /// Its payload.
    pub fn bytes(self, number: u16) -> Option<&'a [u8]> {
        Some(self.get(number)?.payload)
    }

    /// Its payload, if that has `N` bytes.
    pub fn array<const N: usize>(self, number: u16) -> Option<&'a [u8; N]> {
        self.bytes(number)?.try_into().ok()
    }

    /// Its value, if it has 16 bits.
    pub fn u16(self, number: u16) -> Option<u16> {
        self.array(number).copied().map(u16::from_ne_bytes)
    }

    /// Its value, if it has 32 bits.
    pub fn u32(self, number: u16) -> Option<u32> {
        self.array(number).copied().map(u32::from_ne_bytes)
    }

    /// Its value, if it has 64 bits.
    pub fn u64(self, number: u16) -> Option<u64> {
        self.array(number).copied().map(u64::from_ne_bytes)
    }

    /// Whether it is present and not 0.
    pub fn is_set(self, number: u16) -> bool {
        self.bytes(number)
            .is_some_and(|bytes| bytes.iter().any(|byte| *byte != 0))
    }
}
