// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Entries that restrict which programs a zone may execute.

use super::super::super::bytes::{array_at, u32_at};
use super::super::super::ids::ScId;
use super::super::super::instance::Name;
use super::super::layout::Kind;
use super::entry::{zone_fault, Entry};

/// The restriction of a zone's programs, or one program that the zone pins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramEntry {
    /// The zone.
    pub zone: ScId,
    /// [`Self::ONLY_PINNED`], [`Self::SIGNED`] or [`Self::PIN`].
    pub role: u32,
    /// SHA-256 of a pinned program; zero in a restriction.
    pub sha256: [u8; 32],
    /// Rule id.
    pub rule: u32,
}

impl ProgramEntry {
    /// A restriction: the zone executes only the programs that it pins.
    pub const ONLY_PINNED: u32 = 0;
    /// A restriction: the zone executes signed programs, and those that it pins.
    pub const SIGNED: u32 = 1;
    /// A pinned program.
    pub const PIN: u32 = 2;

    /// The digest of a pin; `None` for a restriction.
    pub fn pin(&self) -> Option<&[u8; 32]> {
        (self.role == Self::PIN).then_some(&self.sha256)
    }

    /// The words of the key of a pin, or of the zone's restriction.
    pub fn words(zone: ScId, pin: Option<&[u8; 32]>) -> (u64, u64) {
        (
            pin.map_or(0, |sha256| Name::whole(sha256).hash()),
            Kind::Program as u64 | (zone.0 as u64) << 32,
        )
    }
}

impl Entry for ProgramEntry {
    const LEN: usize = 44;
    const KIND: Kind = Kind::Program;

    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 44] = array_at(bytes, at);
        Self {
            zone: ScId(u32_at(&e, 0)),
            role: u32_at(&e, 4),
            sha256: array_at(&e, 8),
            rule: u32_at(&e, 40),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.zone, self.pin())
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let (a, b) = self.key();
        (a, b, self.rule)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        if self.zone == ScId::DEFAULT {
            return Some((0, "a zone other than default", self.zone.0 as u64));
        }
        if self.role > Self::PIN {
            return Some((4, "a role from 0 to 2", self.role as u64));
        }
        let stray = self.sha256.iter().find(|byte| **byte != 0);
        if let (None, Some(byte)) = (self.pin(), stray) {
            return Some((8, "no digest in a restriction", *byte as u64));
        }
        zone_fault(0, self.zone)
    }
}
