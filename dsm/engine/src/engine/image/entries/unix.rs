// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Permissions on AF_UNIX sockets, by the name that the server has bound.

use super::super::super::bytes::{array_at, u16_at, u32_at, u64_at};
use super::super::super::condition::CONDITIONAL;
use super::super::super::ids::ScId;
use super::super::super::unix::{ACTIVATION, MAX_SOCKET_PATH, UNIX_MASK};
use super::super::layout::Kind;
use super::entry::{mask_fault, zone_fault, Entry, Text};

/// What a zone may do with the sockets of one name that another zone owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnixEntry {
    /// The client's zone.
    pub subject: ScId,
    /// The zone that owns the socket.
    pub target: ScId,
    /// Permissions granted.
    pub allow: u16,
    /// Permissions denied.
    pub deny: u16,
    /// [`Name::hash`](super::super::super::instance::Name::hash) of the path.
    pub hash: u64,
    /// An absolute path, a directory followed by `/*` for all below it, or `@` and an abstract name.
    pub path: Text,
    /// Rule id.
    pub rule: u32,
}

impl UnixEntry {
    /// The target is not part of the key: the owner of a socket that systemd holds for a service is not known yet.
    pub(crate) const fn words(subject: ScId, hash: u64) -> (u64, u64) {
        (hash, Kind::UnixPermission as u64 | (subject.0 as u64) << 32)
    }
}

impl Entry for UnixEntry {
    const LEN: usize = 32;
    const KIND: Kind = Kind::UnixPermission;

    #[inline]
    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 32] = array_at(bytes, at);
        Self {
            subject: ScId(u32_at(&e, 0)),
            target: ScId(u32_at(&e, 4)),
            allow: u16_at(&e, 8),
            deny: u16_at(&e, 10),
            hash: u64_at(&e, 12),
            path: Text::read(&e, 20),
            rule: u32_at(&e, 28),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.subject, self.hash)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn order(&self) -> (u64, u64, u32) {
        let zones = u64::from(self.subject.0) << 32 | u64::from(self.target.0);
        (self.hash, zones, self.rule & !CONDITIONAL)
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        zone_fault(0, self.subject)
            .or_else(|| zone_fault(4, self.target))
            .or_else(|| mask_fault(8, self.allow & !ACTIVATION, self.deny, UNIX_MASK))
            .or_else(|| {
                let len = self.path.len as usize;
                (len == 0 || len > MAX_SOCKET_PATH).then_some((
                    24,
                    "a path of 1 to 108 bytes",
                    len as u64,
                ))
            })
    }
}
