// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Runs the checks of a whole policy. Size comes first, so that nothing too large is ever expanded.

use super::conflicts::contradictions;
use super::consent::Sides;
use super::size::{Size, crowded, oversized_filter};
use super::{accounts, containers, delegation, files, hosts, nodes, protocols, workloads};
use crate::diagnostics::Collector;
use crate::policy::{Policy, Rule};

/// Reports the errors of a policy as a whole, and returns the size of its rules.
pub(crate) fn errors(policy: &Policy, faults: &mut Collector) -> Size {
    // A policy that is too large to expand gets none of the checks that would expand it.
    let (mut size, mut rules) = (Size::default(), policy.rules.iter());
    match rules.find_map(|rule| size.add(rule, &rule.extent())) {
        Some(fault) => faults.push(fault),
        None => expanded(policy, &Vec::from_iter(&policy.rules), faults),
    }
    accounts::errors(policy, faults);
    hosts::errors(policy, faults);
    files::errors(policy, faults);
    size
}

/// Runs the checks that expand a policy, which must have passed the size check. Only `suspects` are searched for
/// contradictions and crowding.
pub(crate) fn expanded(policy: &Policy, suspects: &[&Rule], faults: &mut Collector) {
    // The limit on port ranges is checked first, because it also bounds the work of matching the grants of two parts.
    let excess = crowded(policy, suspects)
        .or_else(|| nodes::crowded(policy, suspects))
        .or_else(|| oversized_filter(policy));
    if let Some(fault) = excess {
        return faults.push(fault);
    }
    // Without parts, every rule applies as written.
    if !policy.parts.is_empty() {
        delegation::faults(policy, faults);
        workloads::delegated(policy, faults);
        containers::delegated(policy, faults);
        if let Some(fault) = Sides::unmatchable(policy) {
            return faults.push(fault);
        }
        let (sides, mut size) = (Sides::of(policy), Size::default());
        for rule in &policy.rules {
            let mut overflow = None;
            sides.effects(rule, |piece| {
                overflow = overflow.take().or_else(|| size.add(rule, &piece.extent()));
            });
            if let Some(fault) = overflow {
                return faults.push(fault);
            }
        }
    }
    protocols::errors(policy, faults);
    contradictions(suspects, faults);
}
