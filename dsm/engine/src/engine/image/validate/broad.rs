// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the four sections of broad rules. Each takes time in proportion to its section, although entries share sets.

use super::super::super::condition::CONDITIONAL;
use super::super::super::permission::{NetworkPermission, ASSOCIATE, CLOSED, REQUEST};
use super::super::super::policy::Policy;
use super::super::super::protocols;
use super::super::entries::{Anchor, BroadEntry, Lane, SetId, Span, Text};
use super::super::error::ImageError;
use super::super::meta::PolicyMeta;
use super::check::check;

pub(super) fn check_broad(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let policy = Policy::from_validated(bytes, meta);
    check_sets(bytes, &policy)?;
    check_entries(&policy)?;
    check_anchors(&policy)
}

/// The number of records in a section, which must hold whole ones.
fn count(section: Text, record_len: usize) -> Result<usize, ImageError> {
    let len = section.len as usize;
    let is_whole = len.checked_rem(record_len) == Some(0);
    check(is_whole, offset(section, 0, 0), "whole records", len as u64)?;
    Ok(len.checked_div(record_len).unwrap_or(0))
}

/// Where the `n`th record of a section starts in the image.
fn offset(section: Text, n: usize, record_len: usize) -> usize {
    (section.offset as usize).wrapping_add(n.wrapping_mul(record_len))
}

/// Checks that each set has a head with its length, and spans that rise without overlaps.
fn check_sets(bytes: &[u8], policy: &Policy<'_>) -> Result<(), ImageError> {
    let section = policy.meta().broad.sets;
    let records = section.within(bytes, 0);
    let mut left = 0_usize;
    let mut before = None;
    for n in 0..count(section, Span::LEN)? {
        let span = Span::read(records, n);
        let require =
            |holds, expected| check(holds, offset(section, n, Span::LEN), expected, n as u64);
        if left == 0 {
            left = span.len_of_set().unwrap_or(0);
            before = None;
            require(left != 0, "the head of a set with members")?;
        } else {
            let rises = before < Some(span.first) && span.first <= span.last;
            require(rises, "sorted members without overlaps")?;
            let is_of_numbers = span.last <= Span::of_numbers(0, u32::MAX).last;
            let is_in_filter = policy.may_be_listed(span.first) && policy.may_be_listed(span.last);
            require(
                is_of_numbers || is_in_filter,
                "networks that the filter has",
            )?;
            left = left.wrapping_sub(1);
            before = Some(span.last);
        }
    }
    check(left == 0, offset(section, 0, 0), "whole sets", left as u64)
}

fn check_entries(policy: &Policy<'_>) -> Result<(), ImageError> {
    let meta = policy.meta();
    count(meta.broad.entries, BroadEntry::LEN)?;
    for (n, entry) in policy.broad_entries().enumerate() {
        let at = offset(meta.broad.entries, n, BroadEntry::LEN);
        let require = |holds, expected| check(holds, at, expected, n as u64);
        require(entry.lane <= Lane::TO_PROCESSES, "a lane from 0 to 5")?;

        let traffic = NetworkPermission::MASK | REQUEST | ASSOCIATE;
        let [grantable, deniable] = match entry.lane {
            lane if lane.is_of_processes() => [0, CLOSED],
            lane if lane.has_outside() => [traffic | protocols::WITH_OUTSIDE; 2],
            _ => [traffic; 2],
        };
        let is_known = entry.allow & !grantable == 0 && entry.deny & !deniable == 0;
        require(
            is_known && entry.allow | entry.deny != 0,
            "known permissions only",
        )?;

        let sets = [
            entry.far,
            entry.ports,
            entry.source_nodes,
            entry.target_nodes,
        ];
        let is_set = |set| set == SetId::ANY || !policy.set(set).is_empty();
        require(sets.into_iter().all(is_set), "the positions of sets")?;
        require(
            entry.lane.has_outside() || entry.far != SetId::ANY,
            "a set of zones",
        )?;

        let rule = entry.rule & !CONDITIONAL;
        require(
            (1..=meta.rules).contains(&rule),
            "the ID of a rule in the policy",
        )?;
        let is_conditional = policy.has_node_limits(rule) || policy.condition(rule).is_some();
        require(
            is_conditional == (rule != entry.rule),
            "a conditional bit that matches the rule",
        )?;
    }
    Ok(())
}

fn check_anchors(policy: &Policy<'_>) -> Result<(), ImageError> {
    let broad = &policy.meta().broad;
    count(broad.anchors, Anchor::LEN)?;
    let entries = count(broad.entries, BroadEntry::LEN)?;
    let mut before: Option<Anchor> = None;
    let mut alike = 0_usize;
    for (n, anchor) in policy.anchors().enumerate() {
        let at = offset(broad.anchors, n, Anchor::LEN);
        let require = |holds, expected| check(holds, at, expected, n as u64);
        require(
            (anchor.entry as usize) < entries && policy.anchored(&anchor).lane == anchor.lane,
            "an entry of the anchor's lane",
        )?;
        require(
            anchor.first.is_zone() && anchor.last.is_zone() && anchor.first <= anchor.last,
            "a range of zones",
        )?;
        let zones = |anchor: Anchor| (anchor.lane, anchor.first, anchor.last);
        let is_alike = before.map(zones) == Some(zones(anchor));
        let rises = |before: Anchor| {
            (before.lane, before.last) < (anchor.lane, anchor.first)
                || is_alike && before.entry < anchor.entry
        };
        require(
            before.is_none_or(rises),
            "sorted anchors with the same or disjoint zones",
        )?;
        alike = if is_alike { alike.wrapping_add(1) } else { 1 };
        require(alike <= Anchor::MAX_COUNT, "at most 4096 anchors of a zone")?;
        before = Some(anchor);
    }
    Ok(())
}
