// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the rules with `protocols` mean for each zone, and the errors and warnings about them.

use super::consent::Sides;
use super::warnings::across;
use crate::diagnostics::{Collector, DiagnosticKind, Report};
use crate::policy::members::Zones;
use crate::policy::names::Names;
use crate::policy::short_form::{Access, Peers};
use crate::policy::{Dsp, ProtocolRules, Rule, RuleBody, View, as_ports};
use dsi_engine::outside::Address;
use dsi_engine::{ScId, SocketPermission};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The most comparisons of a grant with a deny. The limit bounds the time for warnings.
const MOST_STEPS: usize = 10_000_000;

/// The far end of a zone's packets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Nodes,
    /// A network outside; `None` for any address.
    Outside(Option<(IpAddr, u8)>),
}

impl Peer {
    fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::Outside(None), Self::Outside(_)) => true,
            (Self::Outside(Some((own, bits))), Self::Outside(Some((inner, more)))) => {
                let prefix = bits + if own.is_ipv4() { 96 } else { 0 };
                own.is_ipv4() == inner.is_ipv4()
                    && bits <= more
                    && Address::of(own).first(prefix) == Address::of(inner).first(prefix)
            }
            _ => self == other,
        }
    }
}

/// What one rule says about one zone and one far end.
pub(crate) struct Effect<'d> {
    pub(crate) rule: &'d Rule,
    pub(crate) allow: bool,
    pub(crate) zone: ScId,
    /// Whether the rule has the zone in `from`.
    pub(crate) is_client: bool,
    pub(crate) peer: Peer,
    /// The first and last protocol.
    pub(crate) protocols: (u16, u16),
}

/// The effects of all rules on protocols, in the order of the rules. There are none on `default`, whose sockets are not
/// checked.
pub(crate) fn effects(view: View<'_>) -> Vec<Effect<'_>> {
    let View { dsp, protocols, .. } = view;
    let mut found = Vec::new();
    if protocols.is_empty() {
        return found;
    }
    let ports = as_ports(dsp, protocols);
    let sides = Sides::of(View {
        dsp: &ports,
        ..view
    });
    for shadow in &ports.rules {
        let rule = &dsp.rules[shadow.id as usize - 1];
        sides.effects(shadow, |piece, _| add(dsp, rule, piece, &mut found));
    }
    // A `<deny>` without traffic attributes covers every protocol, but only with addresses: it must not cut a zone off
    // from all nodes. Zones without a grant need no entries for it.
    let granted = BTreeSet::from_iter(found.iter().filter(|it| it.allow).map(|it| it.zone));
    for (rule, _) in bare_denies(dsp) {
        let mut all = Vec::new();
        view.pieces(rule, |piece, _| {
            if matches!(piece, RuleBody::NetworkPermission { ends, .. } if ends.has_outside()) {
                add(dsp, rule, piece, &mut all);
            }
        });
        found.extend(all.into_iter().filter(|it| granted.contains(&it.zone)));
    }
    found.sort_by_key(|it| it.rule.id);
    found
}

/// Each `<deny>` without traffic attributes.
pub(crate) fn bare_denies(dsp: &Dsp) -> impl Iterator<Item = (&Rule, &Access)> {
    dsp.rules.iter().filter_map(|rule| match &rule.body {
        RuleBody::Access(it) if !it.allow && it.traffic.is_all() => Some((rule, &**it)),
        _ => None,
    })
}

/// Adds the effects of a piece whose ports are protocols.
fn add<'d>(dsp: &Dsp, rule: &'d Rule, piece: &RuleBody, found: &mut Vec<Effect<'d>>) {
    let RuleBody::NetworkPermission {
        ends,
        place,
        permissions,
    } = piece
    else {
        return;
    };
    let allow = permissions.grant != 0;
    let peer = match ends.has_outside() {
        true => Peer::Outside(place.and_then(|it| it.network)),
        false => Peer::Nodes,
    };
    let protocols = place.and_then(|it| it.ports).unwrap_or((0, u8::MAX.into()));
    // A part's deny would cut another file's zone off from all nodes, and not only from the part's zones.
    let is_affected = |zone: &ScId| {
        ![ScId::DEFAULT, ScId::OUTSIDE].contains(zone)
            && (allow || dsp.part(rule).is_none_or(|it| it.zones.contains(*zone)))
    };
    for (zones, is_client) in [(&ends.source, true), (&ends.target, false)] {
        found.extend(zones.iter().filter(is_affected).map(|zone| Effect {
            rule,
            allow,
            zone,
            is_client,
            peer,
            protocols,
        }));
    }
}

/// Reports rules that are too large or exceed their part's delegation. It waits until the policy has no other errors,
/// which it would repeat.
pub(crate) fn errors(view: View<'_>, faults: &mut Collector) {
    if !view.protocols.is_empty() && faults.is_empty() {
        let dsp = &as_ports(view.dsp, view.protocols);
        super::policy(View { dsp, ..view }, faults);
    }
}

/// Warns of rules that do less, or more, than they seem to.
pub(super) fn warnings(view: View<'_>, found: &mut Collector) {
    let View { dsp, protocols, .. } = view;
    if protocols.is_empty() {
        return;
    }
    let effects = effects(view);
    between_parts(view, found);
    without_effect(dsp, protocols, found);
    without_labels(dsp, protocols, &effects, found);
    overridden(view, &effects, found);
}

fn between_parts(view: View<'_>, found: &mut Collector) {
    let View { dsp, protocols, .. } = view;
    let mut ports = as_ports(dsp, protocols);
    let sides = Sides::of(View {
        dsp: &ports,
        ..view
    });
    for rule in ports.rules.iter().filter(|rule| rule.part != 0) {
        for (part, _) in sides.unanswered(rule).into_keys() {
            let kind = DiagnosticKind::Unanswered {
                permissions: vec!["protocols"],
                part: dsp.parts[part - 1].name.clone(),
            };
            found.push(Report::of(kind, rule.span.clone()));
        }
    }
    // A rule with other traffic has this warning already.
    ports.rules.retain(|rule| protocols[&rule.id].is_alone());
    across(&ports, found);
}

/// The zones at both ends of a rule, without `default`.
fn checked_zones(access: &Access) -> Zones {
    let ends = access.from.zones.iter().chain(&access.to.zones);
    Zones::of(ends.flat_map(Zones::runs).copied().collect()).minus(&Zones::one(ScId::DEFAULT))
}

/// The zones that may create any socket, on some node or at some time.
fn unmediated(dsp: &Dsp) -> Zones {
    let bit = SocketPermission::CreateUnmediated.bit();
    let mut granted = Vec::from_iter(dsp.default_allow.then_some((0, u32::MAX)));
    let mut denied = Vec::new();
    for rule in &dsp.rules {
        if let RuleBody::SocketPermission {
            source,
            source_nodes,
            target,
            permissions,
        } = &rule.body
        {
            let own = source.intersection(target);
            if permissions.grant & bit != 0 {
                granted.extend_from_slice(own.runs());
            }
            if permissions.deny & bit != 0 && source_nodes.is_any() && rule.condition.is_none() {
                denied.extend_from_slice(own.runs());
            }
        }
    }
    Zones::of(granted).minus(&Zones::of(denied))
}

fn without_effect(dsp: &Dsp, protocols: &ProtocolRules, found: &mut Collector) {
    let (names, unmediated) = (Names::of(dsp), unmediated(dsp));
    for (id, written) in protocols {
        let (access, zones) = (&written.access, checked_zones(&written.access));
        let is_group = |(address, _): &(IpAddr, u8)| address.is_multicast();
        let (message, help) = match zones.intersection(&unmediated).first() {
            _ if zones.is_empty() => (
                "protocols has no effect here: the sockets of default are not checked".to_owned(),
                "put the service into a <zone>, and name that zone",
            ),
            Some(zone) if !access.allow => (
                format!(
                    "denying protocols does not limit {}, which has create_unmediated",
                    names.spell_context(zone.0)
                ),
                "remove that grant, or deny it under default=\"allow\"; then allow the protocols that the zone needs",
            ),
            _ if !access.allow && access.to.networks.iter().any(is_group) => (
                "denying protocols has no effect on a multicast group".to_owned(),
                "any grant of a protocol covers all groups, so remove the zone's grants",
            ),
            _ => continue,
        };
        let span = dsp.rules[*id as usize - 1].span.clone();
        found.push(Report::new("idle-protocols", message, help, span));
    }
}

/// Warns of denies between zones and of required encryption, which both depend on labels.
fn without_labels(
    dsp: &Dsp,
    protocols: &ProtocolRules,
    effects: &[Effect<'_>],
    found: &mut Collector,
) {
    let mut warn = |rule: &Rule, message: &str, help: &str, grant: Option<&Rule>| {
        let report = Report::new("unlabelled-protocols", message, help, rule.span.clone());
        found.push(match grant {
            Some(grant) => report.with(grant.span.clone(), "the grant of protocols"),
            None => report,
        });
    };
    let has_checked = |end: &Peers| {
        let zones = end.zones.as_ref();
        zones.is_some_and(|it| it.only() != Some(ScId::DEFAULT))
    };
    for (id, written) in protocols {
        let Access {
            allow, from, to, ..
        } = &written.access;
        if !allow && has_checked(from) && has_checked(to) {
            warn(
                &dsp.rules[*id as usize - 1],
                "these packets have no labels, so the deny cuts its zones off from all nodes",
                "if that is intended, write one end as default",
                None,
            );
        }
    }
    let mut with_nodes = BTreeMap::new();
    for effect in effects
        .iter()
        .filter(|it| it.allow && it.peer == Peer::Nodes)
    {
        with_nodes.entry(effect.zone).or_insert(effect.rule);
    }
    let grant_in = |zones: &Zones| {
        let mut runs = zones.runs().iter();
        runs.find_map(|(a, b)| Some(*with_nodes.range(ScId(*a)..=ScId(*b)).next()?.1))
    };
    for (rule, access) in bare_denies(dsp) {
        let Some((from, to)) = access.from.zones.as_ref().zip(access.to.zones.as_ref()) else {
            continue;
        };
        let reaches = |zones: &Zones| grant_in(zones).is_some() || zones.contains(ScId::DEFAULT);
        let grant = grant_in(from).or_else(|| grant_in(to));
        if grant.is_some() && reaches(from) && reaches(to) {
            warn(
                rule,
                "the deny does not cover the protocols that these zones may exchange with any node",
                "these packets have no labels, so give the zones different protocols, or accept that",
                grant,
            );
        }
    }
    let help = "these packets have no labels and may bypass the tunnel, so send no secrets in them";
    let message = "required encryption does not cover the protocols of a zone";
    if let Some(grant) = with_nodes.values().next().filter(|_| dsp.encrypt_all) {
        warn(grant, message, help, None);
    }
    for rule in dsp.rules.iter().filter(|rule| rule.encrypted) {
        let grant = match &rule.body {
            RuleBody::Access(access) => grant_in(&checked_zones(access)),
            RuleBody::NetworkPermission { ends, .. } => {
                grant_in(&ends.source).or_else(|| grant_in(&ends.target))
            }
            _ => None,
        };
        if grant.is_some() {
            warn(rule, message, help, grant);
        }
    }
}

/// Warns of grants whose far ends are all denied. A deny applies in both directions, which is easy to overlook.
fn overridden(view: View<'_>, effects: &[Effect<'_>], found: &mut Collector) {
    let mut denies: BTreeMap<ScId, Vec<&Effect<'_>>> = BTreeMap::new();
    for deny in effects
        .iter()
        .filter(|it| !it.allow && !it.rule.condition.staged && view.limited(it.rule).is_none())
    {
        denies.entry(deny.zone).or_default().push(deny);
    }
    let mut steps = 0;
    let mut deny_of = |grant: &Effect<'_>| {
        let denies = denies
            .get(&grant.zone)
            .filter(|_| grant.allow && steps < MOST_STEPS)?;
        steps += denies.len();
        let deny = denies.iter().find(|deny| {
            deny.peer.covers(grant.peer)
                && deny.protocols.0 <= grant.protocols.0
                && grant.protocols.1 <= deny.protocols.1
                && deny.rule.condition.covers(&grant.rule.condition)
        });
        deny.map(|it| it.rule.span.clone())
    };
    for grants in effects.chunk_by(|a, b| a.rule.id == b.rule.id) {
        let spans: Option<Vec<_>> = grants.iter().map(&mut deny_of).collect();
        if let Some(span) = spans.and_then(|spans| spans.into_iter().next()) {
            let permissions = vec!["protocols"];
            let kind = DiagnosticKind::Shadowed { permissions };
            let warning = Report::of(kind, grants[0].rule.span.clone());
            found.push(warning.with(span, "the deny, which applies in both directions"));
        }
    }
}
