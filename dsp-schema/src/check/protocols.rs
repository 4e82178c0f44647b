// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the rules with `protocols` mean for each zone, and the warnings about them.

use super::consent::Sides;
use crate::diagnostics::{Collector, Problem};
use crate::policy::{
    Access, Body, Class, KernelRight, Network, Peers, Permissions, Piece, Policy, Rule, Zones,
};
use dsi_engine::outside::Address;
use dsi_engine::protocols::{SCTP, VRRP};
use dsi_engine::{ScId, SocketPermission};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The most comparisons of a grant with a deny. The limit bounds the time for warnings.
const MOST_STEPS: usize = 10_000_000;

/// The far end of a zone's packets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer<'d> {
    Nodes,
    /// Networks outside; none for any address.
    Outside(&'d [Network]),
}

impl Peer<'_> {
    fn covers(self, other: Self) -> bool {
        let is_within = |&(inner, more): &Network, &(own, bits): &Network| {
            let prefix = bits + if own.is_ipv4() { 96 } else { 0 };
            own.is_ipv4() == inner.is_ipv4()
                && bits <= more
                && Address::of(own).first(prefix) == Address::of(inner).first(prefix)
        };
        match (self, other) {
            (Self::Outside([]), Self::Outside(_)) => true,
            (Self::Outside(own), Self::Outside(inner @ [_, ..])) => inner
                .iter()
                .all(|inner| own.iter().any(|own| is_within(inner, own))),
            _ => self == other,
        }
    }

    /// How many networks [`Self::covers`] compares, at least one.
    fn steps(self) -> usize {
        match self {
            Self::Outside(networks) => networks.len().max(1),
            Self::Nodes => 1,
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
    pub(crate) peer: Peer<'d>,
    /// The first and last protocol.
    pub(crate) protocols: (u16, u16),
}

/// The effects of all rules on protocols, in the order of the rules. There are none on `default`, whose sockets are not
/// checked.
pub(crate) fn effects<'d>(policy: &'d Policy, sides: &Sides<'_>) -> Vec<Effect<'d>> {
    let mut found = Vec::new();
    for (rule, _) in with_protocols(policy) {
        sides.effects(rule, |piece| {
            if piece.class == Class::Protocol {
                add(policy, rule, &piece, &mut found);
            }
        });
    }
    if found.is_empty() {
        return found;
    }
    // A `<deny>` without traffic attributes covers every protocol, but only with addresses: it must not cut a zone off
    // from all nodes. Zones without a grant need no entries for it.
    let granted = BTreeSet::from_iter(found.iter().filter(|it| it.allow).map(|it| it.zone));
    // These entries apply in both directions, so they leave out SCTP for a zone that gets it only from `sctp`.
    let sctp = u16::from(SCTP);
    let has_sctp = policy.accesses().any(|(_, it)| !it.traffic.sctp.is_empty());
    let grants_sctp =
        |it: &&Effect<'_>| it.allow && (it.protocols.0..=it.protocols.1).contains(&sctp);
    let with_sctp = BTreeSet::from_iter(found.iter().filter(grants_sctp).map(|it| it.zone));
    for (rule, _) in bare_denies(policy) {
        let mut all = Vec::new();
        rule.body.pieces(|piece| {
            if piece.ends.has_outside() {
                add(policy, rule, &piece, &mut all);
            }
        });
        for effect in all.into_iter().filter(|it| granted.contains(&it.zone)) {
            if has_sctp && !with_sctp.contains(&effect.zone) {
                let ranges = [(0, sctp - 1), (sctp + 1, u8::MAX.into())];
                found.extend(ranges.map(|protocols| Effect {
                    protocols,
                    ..effect
                }));
            } else {
                found.push(effect);
            }
        }
    }
    found.extend(between_closed_zones(policy, &found));
    found.sort_by_key(|it| it.rule.id);
    found
}

/// What the denies that close everything between two zones add to the other `effects`. These protocols have no labels, so
/// a protocol that both ends may exchange with nodes is denied to one end with all nodes.
fn between_closed_zones<'d>(policy: &'d Policy, effects: &[Effect<'d>]) -> Vec<Effect<'d>> {
    let mut granted: BTreeMap<ScId, BTreeSet<u16>> = BTreeMap::new();
    for grant in effects {
        if grant.allow && grant.peer == Peer::Nodes {
            let (first, last) = grant.protocols;
            granted.entry(grant.zone).or_default().extend(first..=last);
        }
    }
    let within = |zones: &Zones| -> Vec<(&ScId, &BTreeSet<u16>)> {
        let runs = zones.runs().iter();
        runs.flat_map(|(first, last)| granted.range(ScId(*first)..=ScId(*last)))
            .collect()
    };
    let mut denies = Vec::new();
    for (rule, access) in policy.accesses().filter(|(_, access)| access.closes_all) {
        let (Some(from), Some(to)) = (&access.from.zones, &access.to.zones) else {
            continue;
        };
        // A part may cut off only its own zones.
        let may_cut = |zone: ScId| {
            policy
                .part(rule)
                .is_none_or(|part| part.zones.contains(zone))
        };
        for (near, far, is_client) in [(from, to, true), (to, from, false)] {
            // A server is cut off only for the clients that are not.
            let far_grants = within(far).into_iter();
            let far_grants = far_grants.filter(|(zone, _)| is_client || !may_cut(**zone));
            let far_protocols: BTreeSet<_> =
                far_grants.flat_map(|(_, protocols)| protocols).collect();
            let is_shared =
                |protocol: &&u16| far.contains(ScId::DEFAULT) || far_protocols.contains(protocol);
            for (zone, protocols) in within(near).into_iter().filter(|(zone, _)| may_cut(**zone)) {
                denies.extend(protocols.iter().filter(is_shared).map(|protocol| Effect {
                    rule,
                    allow: false,
                    zone: *zone,
                    is_client,
                    peer: Peer::Nodes,
                    protocols: (*protocol, *protocol),
                }));
            }
        }
    }
    denies
}

/// Reports each `<deny>` that is limited to some nodes and would have to cover protocols, which cannot tell nodes apart.
pub(super) fn errors(policy: &Policy, faults: &mut Collector) {
    let is_limited = |(rule, access): (&Rule, &Access)| access.closes_all && rule.is_limited();
    if with_protocols(policy).next().is_none() || !policy.accesses().any(is_limited) {
        return;
    }
    let mut effects = effects(policy, &Sides::of(policy));
    effects
        .retain(|effect| !effect.allow && effect.peer == Peer::Nodes && effect.rule.is_limited());
    effects.dedup_by_key(|effect| effect.rule.id);
    for effect in effects {
        let message = "this deny cannot be limited to some nodes, because its zones may also exchange protocols \
                       without labels";
        let help = "remove from_nodes and to_nodes, or list the traffic that it denies with tcp, udp and unix";
        faults
            .push(Problem::new("unlabelled-protocols", message, help).at(effect.rule.span.clone()));
    }
}

/// Each `<deny>` without traffic attributes.
pub(crate) fn bare_denies(policy: &Policy) -> impl Iterator<Item = (&Rule, &Access)> {
    policy
        .accesses()
        .filter(|(_, it)| !it.allow && it.traffic.is_all())
}

fn with_protocols(policy: &Policy) -> impl Iterator<Item = (&Rule, &Access)> {
    policy
        .accesses()
        .filter(|(_, it)| !it.traffic.protocols.is_empty())
}

/// Adds the effects of a piece whose ports are protocols.
fn add<'d>(policy: &Policy, rule: &'d Rule, piece: &Piece<'d>, found: &mut Vec<Effect<'d>>) {
    let Piece {
        ends,
        place,
        permissions,
        ..
    } = piece;
    let allow = permissions.grant != 0;
    let peer = match ends.has_outside() {
        true => Peer::Outside(piece.networks()),
        false => Peer::Nodes,
    };
    let protocols = place.and_then(|it| it.ports).unwrap_or((0, u8::MAX.into()));
    // A part's deny would cut another file's zone off from all nodes, and not only from the part's zones.
    let is_affected = |zone: &ScId| {
        ![ScId::DEFAULT, ScId::OUTSIDE].contains(zone)
            && (allow || policy.part(rule).is_none_or(|it| it.zones.contains(*zone)))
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

/// Warns of rules that do less, or more, than they seem to.
pub(super) fn warnings(policy: &Policy, sides: &Sides<'_>, found: &mut Collector) {
    if with_protocols(policy).next().is_none() {
        return;
    }
    let effects = effects(policy, sides);
    without_effect(policy, found);
    without_labels(policy, &effects, found);
    overridden(&effects, found);
}

/// Suggests `sctp` for each rule that has SCTP among its `protocols`.
pub(super) fn suggestions(policy: &Policy, found: &mut Collector) {
    for (rule, _) in with_protocols(policy).filter(|(_, it)| it.traffic.protocols.contains(&SCTP)) {
        let message = "protocols=\"sctp\" checks neither the port nor the zone at the other end";
        let help =
            "once all nodes are upgraded, list the servers' ports instead, as in sctp=\"3868\"";
        found.push(Problem::new("sctp-without-ports", message, help).at(rule.span.clone()));
    }
}

/// The zones at both ends of a rule, without `default`.
fn checked_zones(access: &Access) -> Zones {
    let ends = access.from.zones.iter().chain(&access.to.zones);
    Zones::of(ends.flat_map(Zones::runs).copied().collect()).minus(&Zones::one(ScId::DEFAULT))
}

/// The zones that may create any socket, on some node or at some time.
fn unmediated(policy: &Policy) -> Zones {
    let bit = SocketPermission::CreateUnmediated.bit();
    let mut granted = Vec::from_iter(policy.default_allow.then_some((0, u32::MAX)));
    let mut denied = Vec::new();
    for rule in &policy.rules {
        let (own, nodes, permissions) = match &rule.body {
            Body::Permission(it) if it.class == Class::Socket => {
                let own = it.ends.source.intersection(&it.ends.target);
                (own, &it.ends.source_nodes, it.permissions)
            }
            Body::Kernel(it) if it.rights.contains(&KernelRight::Unmediated) => {
                (it.zones.clone(), &it.nodes, Permissions::of(it.allow, bit))
            }
            _ => continue,
        };
        if permissions.grant & bit != 0 {
            granted.extend_from_slice(own.runs());
        }
        if permissions.deny & bit != 0 && nodes.is_any() && rule.condition.is_none() {
            denied.extend_from_slice(own.runs());
        }
    }
    Zones::of(granted).minus(&Zones::of(denied))
}

fn without_effect(policy: &Policy, found: &mut Collector) {
    let (names, unmediated) = (policy.names(), unmediated(policy));
    for (rule, access) in with_protocols(policy) {
        let zones = checked_zones(access);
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
        let span = rule.span.clone();
        found.push(Problem::new("idle-protocols", message, help).at(span));
    }
}

/// Warns of denies between zones and of required encryption, which both depend on labels.
fn without_labels(policy: &Policy, effects: &[Effect<'_>], found: &mut Collector) {
    let mut warn = |rule: &Rule, message: &str, help: &str, grant: Option<&Rule>| {
        let report = Problem::new("unlabelled-protocols", message, help).at(rule.span.clone());
        found.push(match grant {
            Some(grant) => report.with(grant.span.clone(), "the grant of protocols"),
            None => report,
        });
    };
    let has_checked = |end: &Peers| {
        let zones = end.zones.as_ref();
        zones.is_some_and(|it| it.only() != Some(ScId::DEFAULT))
    };
    for (
        rule,
        Access {
            allow, from, to, ..
        },
    ) in with_protocols(policy)
    {
        if !allow && has_checked(from) && has_checked(to) {
            warn(
                rule,
                "protocols ignores labels, so the deny cuts its zones off from all nodes",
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
    let mut cuts = Vec::from_iter(effects.iter().filter(|effect| {
        let closes_all = matches!(&effect.rule.body, Body::Access(access) if access.closes_all);
        closes_all && effect.peer == Peer::Nodes
    }));
    cuts.dedup_by_key(|cut| cut.rule.id);
    for cut in cuts {
        warn(
            cut.rule,
            "both ends may exchange a protocol that ignores labels, so the deny cuts one off from all nodes for it",
            "give the zones different protocols, or list the traffic that the rule denies with tcp, udp and unix",
            with_nodes.get(&cut.zone).copied(),
        );
    }
    let help = "these packets need no labels and may bypass the tunnel, so send no secrets in them";
    let message = "required encryption does not cover the protocols of a zone";
    // VRRP only elects a router, and carries no data.
    let vrrp = (VRRP.into(), VRRP.into());
    let carries_data = |effect: &&Effect<'_>| {
        effect.allow && effect.peer == Peer::Nodes && effect.protocols != vrrp
    };
    if let Some(grant) = effects
        .iter()
        .find(carries_data)
        .filter(|_| policy.encrypt_all)
    {
        warn(grant.rule, message, help, None);
    }
    for rule in policy.rules.iter().filter(|rule| rule.encrypted) {
        let grant = match &rule.body {
            Body::Access(access) => grant_in(&checked_zones(access)),
            Body::Permission(it) => grant_in(&it.ends.source).or_else(|| grant_in(&it.ends.target)),
            _ => None,
        };
        if grant.is_some() {
            warn(rule, message, help, grant);
        }
    }
}

/// Warns of grants whose far ends are all denied. A deny applies in both directions, which is easy to overlook.
fn overridden(effects: &[Effect<'_>], found: &mut Collector) {
    let mut denies: BTreeMap<ScId, Vec<&Effect<'_>>> = BTreeMap::new();
    for deny in effects
        .iter()
        .filter(|it| !it.allow && !it.rule.condition.staged && !it.rule.is_limited())
    {
        denies.entry(deny.zone).or_default().push(deny);
    }
    let mut steps = 0;
    let mut deny_of = |grant: &Effect<'_>| {
        let denies = denies
            .get(&grant.zone)
            .filter(|_| grant.allow && steps < MOST_STEPS)?;
        steps += grant.peer.steps() * denies.iter().map(|deny| deny.peer.steps()).sum::<usize>();
        let mut denies = denies.iter().take_while(|_| steps < MOST_STEPS);
        let deny = denies.find(|deny| {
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
            let problem = Problem::shadowed(&["protocols"]);
            let warning = problem.at(grants[0].rule.span.clone());
            found.push(warning.with(span, "the deny, which applies in both directions"));
        }
    }
}
