// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What all entries share: the [`Entry`] trait, references to strings, and checks of common fields.

use super::super::super::bytes::u32_at;
use super::super::super::condition::CONDITIONAL;
use super::super::super::ids::ScId;
use super::super::layout::Kind;

/// An entry of a section: a key, which says its bucket, and what it maps to.
pub trait Entry: Copy {
    /// Bytes.
    const LEN: usize;
    /// The section's kind.
    const KIND: Kind;
    /// Reads the entry that starts `at`.
    fn read(bytes: &[u8], at: usize) -> Self;
    /// The two words of the key that are hashed.
    fn key(&self) -> (u64, u64);
    /// Rule that it comes from, with the bit `CONDITIONAL` if that has conditions.
    fn rule(&self) -> u32;
    /// The entry's place in its bucket. Places rise strictly, with two exceptions. A rule with a list of ports has
    /// several entries of one key, in any order. Instances of one key are ordered by their names.
    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        // Only permissions can have one key in several rules.
        if const { Self::KIND.takes_conditions() } {
            (a, b, self.rule() & !CONDITIONAL)
        } else {
            (a, b, 0)
        }
    }
    /// What is wrong with its values: offset in the entry, what was expected, what was found.
    fn fault(&self) -> Option<(usize, &'static str, u64)>;
}

/// A name or path in the section of texts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Text {
    /// Where it starts in that section.
    pub offset: u32,
    /// Its bytes.
    pub len: u32,
}

impl Text {
    #[inline]
    pub(crate) fn read(bytes: &[u8], at: usize) -> Self {
        Self {
            offset: u32_at(bytes, at),
            len: u32_at(bytes, at.wrapping_add(4)),
        }
    }

    /// Its bytes in an image whose texts start at `section`; empty if they are not there.
    pub(crate) fn within(self, image: &[u8], section: u32) -> &[u8] {
        let start = (section as usize).wrapping_add(self.offset as usize);
        let text = image.get(start..start.wrapping_add(self.len as usize));
        text.unwrap_or_default()
    }
}

pub(crate) fn zone_fault(offset: usize, scid: ScId) -> Option<(usize, &'static str, u64)> {
    (!scid.is_zone()).then_some((offset, "a ScID from 2 to 4294967294", scid.0 as u64))
}

pub(crate) fn mask_fault(
    offset: usize,
    allow: u16,
    deny: u16,
    known: u16,
) -> Option<(usize, &'static str, u64)> {
    if allow & !known != 0 {
        return Some((offset, "known permissions only", allow as u64));
    }
    if deny & !known != 0 {
        return Some((
            offset.wrapping_add(2),
            "known permissions only",
            deny as u64,
        ));
    }
    if allow | deny == 0 {
        return Some((offset, "at least one permission granted or denied", 0));
    }
    None
}
