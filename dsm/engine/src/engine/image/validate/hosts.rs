// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the sections of grants by host name and of resolvers.

use super::super::super::condition::CONDITIONAL;
use super::super::super::host::is_pattern;
use super::super::super::ids::ScId;
use super::super::super::outside::{Address, MAX_PREFIX};
use super::super::super::permission::{NetworkPermission, REQUEST};
use super::super::super::policy::Policy;
use super::super::entries::{HostGrant, Resolver, Text};
use super::super::error::ImageError;
use super::super::meta::PolicyMeta;
use super::check::{check, zeros};
use super::sections::texts_len;

fn is_network((address, bits): (Address, u8)) -> bool {
    bits <= MAX_PREFIX && address.first(bits) == address
}

/// Checks that a section consists of whole records, and returns the offset of each.
fn offsets(section: Text, len: usize) -> Result<impl Iterator<Item = usize>, ImageError> {
    let (start, all) = (section.offset as usize, section.len as usize);
    let is_whole = all.checked_rem(len) == Some(0);
    check(is_whole, start, "whole records", all as u64)?;
    Ok((0..all).map(move |n| start.wrapping_add(n.wrapping_mul(len))))
}

/// Checks each grant, their order, and how many one zone has.
pub(super) fn check_grants(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    let (mut before, mut count) = (None::<HostGrant>, 0_usize);
    for (at, it) in offsets(meta.host_grants, HostGrant::LEN)?.zip(policy.host_grants()) {
        let require = |holds: bool, expected| check(holds, at, expected, it.zone.0.into());
        require(it.zone.is_zone(), "a ScID from 2 to 4294967294")?;
        require(it.host.is_pattern(), "the id of a pattern")?;
        let end = u64::from(it.pattern.offset).wrapping_add(it.pattern.len.into());
        let is_text = end <= texts_len(bytes).into() && is_pattern(policy.host_pattern(&it));
        require(is_text, "a host name or a wildcard")?;
        match it.network {
            Some(network) => require(is_network(network), "an aligned prefix")?,
            None => zeros(bytes, at.wrapping_add(8), at.wrapping_add(24), "no address")?,
        }
        require(it.ports.0 <= it.ports.1, "first port <= last port")?;
        let known = NetworkPermission::Connect.bit() | REQUEST;
        let is_grant = it.allow != 0 && it.allow & !known == 0;
        require(is_grant, "a grant of connect or request")?;
        let rule = it.rule & !CONDITIONAL;
        let is_rule = rule >= 1 && rule <= meta.rules;
        require(is_rule, "the ID of a rule in the policy")?;
        let is_conditional = policy.condition(rule).is_some() || policy.has_node_limits(rule);
        let is_marked = (it.rule != rule) == is_conditional;
        require(is_marked, "a conditional bit that matches the rule")?;
        let rises = before.is_none_or(|other| other.order() < it.order());
        require(rises, "sorted grants without duplicates")?;
        let same_zone = before.filter(|other| other.zone == it.zone);
        let is_own = same_zone.is_none_or(|it2| it2.host != it.host || it2.pattern == it.pattern);
        require(is_own, "one pattern for each id of a zone")?;
        count = same_zone.map_or(1, |_| count.wrapping_add(1));
        let fits = count <= HostGrant::MAX_COUNT;
        require(fits, "at most 4096 grants by name for a zone")?;
        before = Some(it);
    }
    Ok(())
}

/// Checks each resolver, and their order.
pub(super) fn check_resolvers(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    let mut before = None;
    for (at, it) in offsets(meta.resolvers, Resolver::LEN)?.zip(policy.resolvers()) {
        let is_valid = match it.zone {
            ScId::OUTSIDE => is_network(it.network),
            zone => zone.is_zone() && it == Resolver::of_zone(zone),
        };
        check(is_valid, at, "a zone or a network", it.zone.0.into())?;
        let expected = "sorted resolvers without duplicates";
        check(before < Some(it), at, expected, it.zone.0.into())?;
        before = Some(it);
    }
    Ok(())
}
