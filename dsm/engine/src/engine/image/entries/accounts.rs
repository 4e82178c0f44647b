// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The records of `<accounts>`: a range of uids with their ScIDs, and the ports that these accounts may not bind.

use super::super::super::bytes::{array_at, u16_at, u32_at};
use super::super::super::ids::ScId;

/// Uids of which each is a zone of its own. The rules for all of them name one further ScID, their *class*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AccountRange {
    /// The first uid.
    pub first_user: u32,
    /// Its ScID. The other uids have the following ones.
    pub first_zone: ScId,
    /// The number of uids.
    pub count: u32,
    /// The id of the `<accounts>`.
    pub rule: u32,
}

impl AccountRange {
    /// Bytes of a record.
    pub const LEN: usize = 16;
    /// Most records in an image.
    pub const MAX_COUNT: usize = 8;
    /// The highest ScID of an account. All classes lie above it.
    pub const MAX_ZONE: u32 = u32::MAX >> 1;

    /// The `n`th record of the section; one without uids if there is none.
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let e: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            first_user: u32_at(&e, 0),
            first_zone: ScId(u32_at(&e, 4)),
            count: u32_at(&e, 8),
            rule: u32_at(&e, 12),
        }
    }

    /// The ScID of the class. It follows from the first account's, so that it stays the same from policy to policy.
    #[inline]
    pub const fn class(&self) -> ScId {
        ScId(!self.first_zone.0)
    }

    /// The last uid.
    pub const fn last_user(&self) -> u32 {
        self.first_user.wrapping_add(self.count).wrapping_sub(1)
    }

    /// The last account's ScID.
    pub const fn last_zone(&self) -> ScId {
        ScId(self.first_zone.0.wrapping_add(self.count).wrapping_sub(1))
    }

    /// The account of a uid.
    #[inline]
    pub fn zone_of(&self, user: u32) -> Option<ScId> {
        let offset = user.wrapping_sub(self.first_user);
        (offset < self.count).then_some(ScId(self.first_zone.0.wrapping_add(offset)))
    }

    /// The uid of an account.
    #[inline]
    pub fn user_of(&self, zone: ScId) -> Option<u32> {
        let offset = zone.0.wrapping_sub(self.first_zone.0);
        (offset < self.count).then_some(self.first_user.wrapping_add(offset))
    }
}

/// Ports that a rule gives another zone than a class of accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReservedPorts {
    /// The class.
    pub class: ScId,
    /// The number of TCP or UDP.
    pub protocol: u32,
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
    /// The id of that rule, without the conditional bit.
    pub rule: u32,
}

impl ReservedPorts {
    /// Bytes of a record.
    pub const LEN: usize = 16;

    /// The `n`th record of the section.
    pub(crate) fn read(section: &[u8], n: usize) -> Self {
        let e: [u8; Self::LEN] = array_at(section, n.wrapping_mul(Self::LEN));
        Self {
            class: ScId(u32_at(&e, 0)),
            protocol: u32_at(&e, 4),
            first: u16_at(&e, 8),
            last: u16_at(&e, 10),
            rule: u32_at(&e, 12),
        }
    }
}
