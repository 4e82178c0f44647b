// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Checks that the rules of a part stay within what its `<include>` delegates. A part can grant access only to its own
//! zones.

use crate::diagnostics::{Collector, Problem, zone_in_words};
use crate::policy::{Access, Body, Class, Part, Permission, Policy, Zones};
use dsi_engine::ScId;

/// Reports rules that go beyond what is delegated to their part.
pub(crate) fn faults(policy: &Policy, faults: &mut Collector) {
    let parts = policy.parts.iter().flat_map(|part| part.zones.runs());
    let given = Zones::of(parts.copied().collect());
    for rule in &policy.rules {
        let Some(part) = policy.part(rule) else {
            continue;
        };
        // Encryption moves other zones' traffic into the tunnel too, and needs image version 7 on every node.
        let encryption = rule
            .encrypted
            .then(|| Problem::not_delegated("a rule that requires encryption"));
        if let Some(problem) = encryption.or_else(|| beyond(&given, part, &rule.body)) {
            let granted = part.span.clone();
            faults.push(
                problem
                    .at(rule.span.clone())
                    .with(granted, "the part's delegation"),
            );
        }
    }
}

/// The error for a rule that exceeds its part's delegation. `given` holds the zones that are delegated to any part.
fn beyond(given: &Zones, part: &Part, body: &Body) -> Option<Problem> {
    let own = &part.zones;
    let not_own = |zones: &Zones| {
        zones
            .minus(own)
            .first()
            .map(|found| Problem::not_own(found.0, &part.name))
    };
    match body {
        Body::SocketLabel { .. } | Body::Hosting { .. } => {
            Some(Problem::not_delegated(&format!("a <{}>", body.kind())))
        }
        Body::Permission(Permission {
            class: Class::System,
            ends,
            permissions,
            ..
        }) => not_own(&ends.source).or_else(|| {
            (permissions.grant != 0)
                .then(|| Problem::not_delegated("a grant of system permissions"))
        }),
        Body::Kernel(it) => not_own(&it.zones).or_else(|| {
            (it.allow).then(|| Problem::not_delegated("an <allow> with the attribute kernel"))
        }),
        Body::Transition {
            parent,
            binary,
            new,
            ..
        } => not_own(parent)
            .or_else(|| not_own(binary))
            .or_else(|| not_own(&Zones::one(*new))),
        Body::Permission(Permission {
            class,
            ends,
            permissions,
            ..
        }) => {
            let (grants, network) = (permissions.grant != 0, *class == Class::Network);
            between(given, part, &ends.source, &ends.target, grants, network)
        }
        // A part declares only its own zones, and `workloads`, `containers` and `files` check their children.
        Body::Workload { .. }
        | Body::Container { .. }
        | Body::Program { .. }
        | Body::Files { .. } => None,
        Body::Zone { nodes, .. } => {
            (!nodes.is_any()).then(|| Problem::not_delegated("the nodes attribute of a <zone>"))
        }
        Body::Access(access) => access_beyond(given, part, access),
    }
}

/// The same for an `<allow>` or a `<deny>`. Ports, addresses and names make no difference, so the rule is not expanded.
fn access_beyond(given: &Zones, part: &Part, access: &Access) -> Option<Problem> {
    let Access {
        from, to, traffic, ..
    } = access;
    let check = |source: Option<&Zones>, target: Option<&Zones>, network| {
        between(given, part, source?, target?, access.allow, network)
    };
    let outside = Zones::one(ScId::OUTSIDE);
    let [clients, servers] = [from, to].map(|end| end.zones.as_ref());
    let [remote_clients, remote_servers] =
        [from, to].map(|end| end.has_outside().then_some(&outside));
    let has_packets = !traffic.services().is_empty() || !traffic.protocols.is_empty();
    check(clients.filter(|_| has_packets), servers, true)
        .or_else(|| check(clients.filter(|_| !traffic.unix.is_empty()), servers, false))
        .or_else(|| check(clients, remote_servers, true))
        .or_else(|| check(remote_clients, servers, true))
}

/// Checks a part's rule that has a source and a target. One of them must be the part's own zones, and a grant to
/// undelegated zones must be within the part's `reach`.
fn between(
    given: &Zones,
    part: &Part,
    source: &Zones,
    target: &Zones,
    grants: bool,
    network: bool,
) -> Option<Problem> {
    let own = &part.zones;
    let other = match (own.covers(source), own.covers(target)) {
        (true, true) => return None,
        (true, false) => target,
        (false, true) => source,
        (false, false) => {
            let found = source.minus(own).first().unwrap_or(ScId::DEFAULT);
            return Some(Problem::not_own(found.0, &part.name));
        }
    };
    if !grants {
        return None;
    }
    let mut main = other.minus(given);
    if network && let Some(reach) = &part.reach {
        main = main.minus(reach);
    }
    main.first().map(|found| {
        let message = format!(
            "{} belongs to the main document, which does not let this part reach it",
            zone_in_words(found.0)
        );
        let help = if network {
            "add it to reach=\"...\" in the <include>, or move the rule to the main document"
        } else {
            "move the rule to the main document; reach applies only to network traffic"
        };
        Problem::new("out-of-reach", message, help)
    })
}
