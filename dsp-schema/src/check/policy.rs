// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Runs the checks of a whole policy. Size comes first, so that nothing too large is ever expanded.

use super::conflicts::contradictions;
use super::consent::Sides;
use super::size::{Size, crowded};
use super::{containers, delegation, nodes, workloads};
use crate::diagnostics::Collector;
use crate::policy::{Rule, View};

/// Reports the errors of a policy as a whole.
pub(crate) fn policy(view: View<'_>, faults: &mut Collector) {
    // A policy that is too large to expand gets no further checks, because they would expand it.
    let mut size = Size::default();
    let mut rules = view.dsp.rules.iter();
    match rules.find_map(|rule| size.overflow(rule, &rule.body, None, view.scope(rule))) {
        Some(fault) => faults.push(fault),
        None => expanded(view, view.dsp.rules.iter(), faults),
    }
}

/// Runs the remaining checks on a policy that has passed the size check. Only `suspects` are searched for contradictions.
pub(crate) fn expanded<'d>(
    view: View<'d>,
    suspects: impl Iterator<Item = &'d Rule>,
    faults: &mut Collector,
) {
    let (dsp, suspects) = (view.dsp, Vec::from_iter(suspects));
    // The limit on port ranges is checked first, because it also bounds the work of matching the grants of two parts.
    if let Some(fault) = crowded(view, &suspects) {
        return faults.push(fault);
    }
    if let Some(fault) = nodes::crowded(view, &suspects) {
        return faults.push(fault);
    }
    // Without parts, every rule applies as written.
    if !dsp.parts.is_empty() {
        delegation::faults(view, faults);
        workloads::delegated(dsp, faults);
        containers::delegated(dsp, faults);
        let (sides, mut size) = (Sides::of(view), Size::default());
        for rule in &dsp.rules {
            let mut overflow = None;
            sides.effects(rule, |piece, path| {
                overflow = overflow
                    .take()
                    .or_else(|| size.overflow(rule, piece, path, None));
            });
            if let Some(fault) = overflow {
                return faults.push(fault);
            }
        }
    }
    contradictions(view, &suspects, faults);
}
