// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks of the section of node limits.

use super::super::entries::NodeLimit;
use super::super::error::ImageError;
use super::super::meta::PolicyMeta;
use super::check::check;

/// Checks that the records are whole and sorted, and that the ranges of one end neither overlap nor touch.
pub(super) fn check_node_limits(bytes: &[u8], meta: &PolicyMeta) -> Result<(), ImageError> {
    let (section, start) = (
        meta.node_limits.within(bytes, 0),
        meta.node_limits.offset as usize,
    );
    let count = section.len() / NodeLimit::LEN;
    let is_whole = count.wrapping_mul(NodeLimit::LEN) == section.len();
    check(is_whole, start, "whole node limits", section.len() as u64)?;
    let mut before = (0, 0, 0);
    for n in 0..count {
        let it = NodeLimit::read(section, n);
        let at = start.wrapping_add(n.wrapping_mul(NodeLimit::LEN));
        let is_rule = it.rule >= 1 && it.rule <= meta.rules;
        check(
            is_rule,
            at,
            "the ID of a rule in the policy",
            it.rule.into(),
        )?;
        let is_end = it.end <= NodeLimit::TARGET;
        check(
            is_end,
            at.wrapping_add(4),
            "0 or 1 as the end",
            it.end.into(),
        )?;
        let is_range = it.first != 0 && it.first <= it.last;
        check(
            is_range,
            at.wrapping_add(8),
            "a range of SnIDs",
            it.first.into(),
        )?;
        let rises = before < (it.rule, it.end, u32::from(it.first));
        check(
            rises,
            at,
            "sorted node limits with gaps between them",
            n as u64,
        )?;
        before = (it.rule, it.end, u32::from(it.last).wrapping_add(1));
    }
    Ok(())
}
