// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the rules of a part stay within what its `<include>` delegates. A part can grant access only to its own
//! zones.

use crate::diagnostics::{Collector, DiagnosticKind, Report};
use crate::policy::members::Zones;
use crate::policy::short_form::Access;
use crate::policy::{Part, Permissions, RuleBody, View, lower};
use dsi_engine::ScId;

/// Reports rules that go beyond what is delegated to their part.
pub(crate) fn faults(view: View<'_>, faults: &mut Collector) {
    let dsp = view.dsp;
    let parts = dsp.parts.iter().flat_map(|part| part.zones.runs());
    let given = Zones::of(parts.copied().collect());
    for rule in &dsp.rules {
        let Some(part) = dsp.part(rule) else { continue };
        // Encryption moves other zones' traffic into the tunnel too, and needs image version 7 on every node.
        let encryption = rule.encrypted.then(|| DiagnosticKind::NotDelegated {
            what: "a rule that requires encryption".to_owned(),
        });
        // What a name opens depends only on who may reach outside, so one piece stands for all.
        let named = view.hosts_of(rule).map(|(access, _)| to_outside(access));
        let body = named.as_ref().unwrap_or(&rule.body);
        if let Some(kind) = encryption.or_else(|| beyond(&given, part, body)) {
            let granted = part.span.clone();
            faults.push(Report::of(kind, rule.span.clone()).with(granted, "the part's delegation"));
        }
    }
}

fn to_outside(access: &Access) -> RuleBody {
    let mut access = access.clone();
    access.to.outside = true;
    RuleBody::Access(Box::new(access))
}

/// The error for a rule that exceeds its part's delegation. `given` holds the zones that are delegated to any part.
fn beyond(given: &Zones, part: &Part, body: &RuleBody) -> Option<DiagnosticKind> {
    let own = &part.zones;
    let not_own = |zones: &Zones| {
        zones
            .minus(own)
            .first()
            .map(|found| DiagnosticKind::NotOwn {
                found: found.0,
                part: part.name.clone(),
            })
    };
    match body {
        RuleBody::SocketLabel { .. } | RuleBody::Hosting { .. } => {
            Some(DiagnosticKind::NotDelegated {
                what: format!("a <{}>", body.kind()),
            })
        }
        RuleBody::SystemPermission {
            source,
            permissions,
            ..
        } => not_own(source).or_else(|| {
            (permissions.grant != 0).then(|| DiagnosticKind::NotDelegated {
                what: "a grant of system permissions".to_owned(),
            })
        }),
        RuleBody::Transition {
            parent,
            binary,
            new,
            ..
        } => not_own(parent)
            .or_else(|| not_own(binary))
            .or_else(|| not_own(&Zones::one(*new))),
        RuleBody::SocketPermission {
            source,
            target,
            permissions,
            ..
        }
        | RuleBody::ProcessPermission {
            source,
            target,
            permissions,
            ..
        } => between(given, part, source, target, permissions, false),
        RuleBody::NetworkPermission {
            ends, permissions, ..
        } => between(given, part, &ends.source, &ends.target, permissions, true),
        // A part declares only its own zones, and `workloads` and `containers` check their selectors.
        RuleBody::Workload { .. } | RuleBody::Container { .. } | RuleBody::Program { .. } => None,
        RuleBody::Zone { nodes, .. } => (!nodes.is_any()).then(|| DiagnosticKind::NotDelegated {
            what: "the nodes attribute of a <zone>".to_owned(),
        }),
        RuleBody::Access(_) => {
            let mut first = None;
            lower::pieces(body, |piece, _| {
                first = first.take().or_else(|| beyond(given, part, piece));
            });
            first
        }
    }
}

/// Checks a part's rule that has a source and a target. One of them must be the part's own zones, and a grant to
/// undelegated zones must be within the part's `reach`.
fn between(
    given: &Zones,
    part: &Part,
    source: &Zones,
    target: &Zones,
    permissions: &Permissions,
    network: bool,
) -> Option<DiagnosticKind> {
    let own = &part.zones;
    let other = match (own.covers(source), own.covers(target)) {
        (true, true) => return None,
        (true, false) => target,
        (false, true) => source,
        (false, false) => {
            let found = source.minus(own).first().unwrap_or(ScId::DEFAULT);
            return Some(DiagnosticKind::NotOwn {
                found: found.0,
                part: part.name.clone(),
            });
        }
    };
    if permissions.grant == 0 {
        return None;
    }
    let mut main = other.minus(given);
    if network && let Some(reach) = &part.reach {
        main = main.minus(reach);
    }
    main.first().map(|found| DiagnosticKind::OutOfReach {
        found: found.0,
        network,
    })
}
