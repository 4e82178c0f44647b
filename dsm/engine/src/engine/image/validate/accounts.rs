// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the sections of accounts and of their reserved ports.

use super::super::super::accounts::Accounts;
use super::super::super::ids::ScId;
use super::super::super::packet::{TCP, UDP};
use super::super::super::policy::Policy;
use super::super::entries::{AccountRange, ReservedPorts, Text};
use super::super::error::ImageError;
use super::super::meta::PolicyMeta;
use super::check::check;

/// Checks the ranges of accounts, and returns them.
pub(super) fn read_ranges(bytes: &[u8], section: Text, rules: u32) -> Result<Accounts, ImageError> {
    let (at, records) = (section.offset as usize, section.within(bytes, 0));
    let require = |holds: bool, expected| check(holds, at, expected, section.len.into());
    let count = records.len() / AccountRange::LEN;
    require(
        records.len() % AccountRange::LEN == 0 && (1..=AccountRange::MAX_COUNT).contains(&count),
        "1 to 8 whole ranges of accounts",
    )?;
    let ranges = (0..count).map(|n| AccountRange::read(records, n));
    for (n, it) in ranges.clone().enumerate() {
        let has_users = it.count != 0 && it.first_user != 0;
        require(
            has_users && it.first_user.checked_add(it.count).is_some(),
            "uids from 1 to 4294967294",
        )?;
        let is_low = it.first_zone <= it.last_zone() && it.last_zone().0 <= AccountRange::MAX_ZONE;
        require(
            it.first_zone > ScId::DEFAULT && is_low,
            "ScIDs from 3 to 2147483647",
        )?;
        require(
            (1..=rules).contains(&it.rule),
            "the ID of a rule in the policy",
        )?;
        let is_apart = |before: AccountRange| {
            before.last_zone() < it.first_zone
                && (before.last_user() < it.first_user || it.last_user() < before.first_user)
        };
        require(
            ranges.clone().take(n).all(is_apart),
            "ranges in the order of their ScIDs, which share no ScID or uid",
        )?;
    }
    Ok(Accounts::new(ranges))
}

/// Checks each range of reserved ports, and their order.
pub(super) fn check_ports(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let Text { offset, len } = meta.reserved_ports;
    let require = |holds: bool, expected| check(holds, offset as usize, expected, len.into());
    require(len as usize % ReservedPorts::LEN == 0, "whole records")?;
    let mut before = None;
    for it in Policy::from_validated(bytes, meta).reserved_ports() {
        let mut ranges = meta.accounts.ranges();
        require(
            ranges.any(|range| range.class() == it.class),
            "a class of accounts",
        )?;
        require(
            [TCP, UDP].map(u32::from).contains(&it.protocol) && (1..=it.last).contains(&it.first),
            "ports of TCP or UDP",
        )?;
        require(
            (1..=meta.rules).contains(&it.rule),
            "the ID of a rule in the policy",
        )?;
        require(
            before < Some((it.class, it.protocol, it.first)),
            "sorted ports without overlaps",
        )?;
        before = Some((it.class, it.protocol, it.last));
    }
    Ok(())
}
