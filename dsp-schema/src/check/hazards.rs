// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Warns of the rules that grant a [`Hazard`], unless they accept it.

use crate::diagnostics::{Collector, Problem};
use crate::policy::{Body, Class, Hazard, Owners, Policy, Rule, Zones};
use dsi_engine::files::FileMode;
use dsi_engine::{ProcessPermission, ScId, SystemPermission};
use std::ops::Range;

pub(super) fn warnings(policy: &Policy, found: &mut Collector) {
    let (names, owners) = (policy.names(), Owners::of(policy));
    let mut warn = |rule: &Rule, hazard: Hazard, message: String, span: &Range<usize>| {
        let code = hazard.code();
        if !rule.accepts(code) {
            let help = format!(
                "grant only what the service needs; if it needs this, add accept=\"{code}: REASON\" to the rule"
            );
            found.push(Problem::new(code, message, help).at(span.clone()));
        }
    };
    for (rule, zone, listed) in policy.paths() {
        if let Some(hazard) = owners.hazard(zone, &listed.path, listed.role) {
            let verb = if listed.role.grants_write() {
                "write"
            } else {
                "read"
            };
            let kind = match hazard {
                Hazard::WayOut(_) => "is a way out",
                Hazard::ForeignData(_) => "belongs to others",
            };
            let (zone, path) = (names.spell_context(zone.0), &listed.path);
            let message = format!(
                "{zone} may {verb} {path}, which {kind}: {}",
                hazard.reason()
            );
            warn(rule, hazard, message, &listed.span);
        }
    }
    // Root can leave an open zone anyway.
    let is_confined = |zone: &ScId| {
        zone.is_zone() && *zone != ScId::DEFAULT && policy.file_mode_of(*zone) != FileMode::Open
    };
    for rule in &policy.rules {
        if let Some((zones, what, hazard)) = granted(rule)
            && let Some(zone) = zones.iter().take(MOST_ZONES).find(is_confined)
        {
            let zone = names.spell_context(zone.0);
            let message = format!("{zone} gets {what}: {}", hazard.reason());
            warn(rule, hazard, message, &rule.span);
        }
    }
}

/// How many of a rule's zones are searched for a confined one. A range of ScIDs can hold billions.
const MOST_ZONES: usize = 1000;

/// The first hazard that a rule grants, other than a path, with the zones that get it and its name in the rule.
fn granted(rule: &Rule) -> Option<(&Zones, String, Hazard)> {
    let of_system = || {
        let bits = rule.body.system_permissions().grant;
        let mut granted = SystemPermission::ALL
            .iter()
            .filter(|it| bits & it.bit() != 0);
        granted.find_map(|it| Some((it.name().to_owned(), Hazard::of_permission(*it)?)))
    };
    let (zones, (what, hazard)) = match &rule.body {
        Body::Kernel(it) => (&it.zones, of_system()?),
        Body::Permission(it) if it.class == Class::System => (&it.ends.source, of_system()?),
        Body::Permission(it) if it.class == Class::Process => {
            let (source, target) = (&it.ends.source, &it.ends.target);
            let has = |permission: ProcessPermission| it.permissions.grant & permission.bit() != 0;
            let is_own = source.only().is_some() && source == target;
            let found = if has(ProcessPermission::Trace) && !is_own {
                ("trace", Hazard::TRACE)
            } else if has(ProcessPermission::UnixConnect) && target.contains(ScId::DEFAULT) {
                ("unix_connect", Hazard::ALL_SOCKETS)
            } else {
                return None;
            };
            (source, (found.0.to_owned(), found.1))
        }
        Body::Access(it) if it.allow => {
            let to_default = it
                .to
                .zones
                .as_ref()
                .is_some_and(|it| it.contains(ScId::DEFAULT));
            let mut sockets = it.traffic.unix.iter().filter(|_| to_default);
            let socket = sockets.find_map(|it| Some((it.clone(), Hazard::of_socket(it)?)));
            let all = it.traffic.is_all().then_some(None);
            let ports = it.traffic.tcp.iter().copied().map(Some).chain(all);
            let service = || {
                it.to.networks.iter().find_map(|(address, _)| {
                    let hazard = ports
                        .clone()
                        .find_map(|it| Hazard::of_address(*address, it))?;
                    Some((address.to_string(), hazard))
                })
            };
            (it.from.zones.as_ref()?, socket.or_else(service)?)
        }
        _ => return None,
    };
    Some((zones, what, hazard))
}
