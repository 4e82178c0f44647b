// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Warnings about a valid policy: rules without effect, unused names, and grants that are broader than they look. A
//! warning never rejects a policy, and a rule that does what it says causes none.

use super::consent::Sides;
use super::{containers, workloads};
use crate::Document;
use crate::diagnostics::{Collector, DiagnosticKind, Diagnostics, Report, Source};
use crate::input::{encoding, files};
use crate::policy::members::{Nodes, Zones};
use crate::policy::{Dsp, Permissions, Place, ProtocolRules, Rule, RuleBody, Sets, View};
use crate::text::rfc3339;
use dsi_engine::permission::REQUEST;
use dsi_engine::{
    Mode, NetworkPermission, ProcessPermission, ScId, SnId, SocketPermission, SystemPermission,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The most rules that are compared pairwise for warnings. In a larger policy, only rules with the same zones are
/// compared.
const MOST_COMPARED: usize = 3000;
/// An `<allow>` or `<deny>` is compared with other rules only if it expands to at most this many long-form pieces.
const MOST_PIECES: u64 = 16;
/// The most ranges of zones and nodes that all comparisons of rules together look at. The limit bounds their time.
const MOST_STEPS: usize = 100_000_000;

/// The warnings about a document that was parsed from `bytes` under `name`; `None` if there are none. `now` is in
/// seconds since 1970.
pub fn warnings(name: &str, bytes: &[u8], dsp: &Dsp, now: u64) -> Option<Diagnostics> {
    of_rules(name, bytes, View::of(dsp), now, Collector::default())
}

/// The same, with those about files and sets.
pub(crate) fn all_warnings(
    name: &str,
    bytes: &[u8],
    document: &Document,
    now: u64,
) -> Option<Diagnostics> {
    let mut found = Collector::default();
    super::files::warnings(&document.dsp, &document.files, now, &mut found);
    unused_sets(&document.sets, &mut found);
    of_rules(name, bytes, document.view(), now, found)
}

/// Adds the warnings about rules to those that were `found` already.
fn of_rules(
    name: &str,
    bytes: &[u8],
    view: View<'_>,
    now: u64,
    mut found: Collector,
) -> Option<Diagnostics> {
    let View { dsp, protocols, .. } = view;
    ended(dsp, now, &mut found);
    unused(dsp, protocols, &mut found);
    unenforced(view, &mut found);
    idle(view, &mut found);
    super::protocols::warnings(view, &mut found);
    super::hosts::warnings(view, &mut found);
    workloads::repeated(view, &mut found);
    containers::repeated(view, &mut found);
    containers::engines(dsp, &mut found);
    unhosted(view, &mut found);
    across(dsp, &mut found);
    unanswered(view, &mut found);
    if found.is_empty() {
        return None;
    }
    Some(Diagnostics::warnings(source(name, bytes), found))
}

/// The text of a document that has been parsed.
pub(crate) fn source(name: &str, bytes: &[u8]) -> Source {
    let files = files::unpack(name, bytes).unwrap_or_default();
    let texts = files
        .iter()
        .map(|file| encoding::decode(name, &file.bytes).unwrap_or_default());
    let texts: Vec<_> = texts.collect();
    let texts = texts.iter().map(|text| &**text);
    Source::of(files::labels(name, &files).zip(texts))
}

/// Warns of expired rules.
fn ended(dsp: &Dsp, now: u64, found: &mut Collector) {
    for rule in dsp.rules.iter().filter(|r| r.condition.until <= now) {
        let kind = DiagnosticKind::Ended {
            until: rfc3339(u128::from(rule.condition.until)),
        };
        found.push(Report::of(kind, rule.span.clone()));
    }
}

/// Warns of enforcing zones in a permissive policy. That mode must lift every denial, because it serves emergencies.
fn unenforced(view: View<'_>, found: &mut Collector) {
    let is_enforcing =
        |rule: &&Rule| view.scope(rule).and_then(|it| it.mode) == Some(Mode::Enforcing);
    for rule in view.dsp.rules.iter().filter(is_enforcing) {
        if view.mode == Mode::Permissive {
            found.push(Report::new(
                "zone-not-enforced",
                "the zone is not enforced, because the whole policy is permissive",
                "make the policy enforcing, and give the other zones mode=\"permissive\"",
                rule.span.clone(),
            ));
        }
    }
}

/// Warns of contexts that no rule covers, and of groups that nothing refers to.
fn unused(dsp: &Dsp, protocols: &ProtocolRules, found: &mut Collector) {
    let mut runs = Vec::new();
    for rule in &dsp.rules {
        match &rule.body {
            RuleBody::SocketLabel { new, .. } => runs.push((new.0, new.0)),
            RuleBody::Transition {
                parent,
                binary,
                new,
                ..
            } => {
                runs.push((new.0, new.0));
                runs.extend_from_slice(parent.runs());
                runs.extend_from_slice(binary.runs());
            }
            RuleBody::Hosting { zones, .. } => runs.extend_from_slice(zones.runs()),
            RuleBody::Zone { zone, .. } => runs.push((zone.0, zone.0)),
            RuleBody::Access(access) => {
                let access = protocols.get(&rule.id).map_or(&**access, |it| &it.access);
                let ends = access.from.zones.iter().chain(&access.to.zones);
                runs.extend(ends.flat_map(Zones::runs));
            }
            body => {
                if let Some(said) = Said::of(body, None) {
                    runs.extend_from_slice(said.source.runs());
                    runs.extend(said.target.iter().flat_map(|zones| zones.runs()));
                }
            }
        }
    }
    let named = Zones::of(runs);
    for context in &dsp.contexts {
        if context.zones().intersection(&named).is_empty() {
            let kind = DiagnosticKind::UnusedContext {
                name: context.name.clone(),
            };
            found.push(Report::of(kind, context.span.clone()));
        }
    }
    let zones = dsp.groups.iter().map(|g| (g.used, &g.name, &g.span));
    let nodes = dsp.node_groups.iter().map(|g| (g.used, &g.name, &g.span));
    for (used, name, span) in zones.chain(nodes) {
        if !used {
            let kind = DiagnosticKind::UnusedGroup { name: name.clone() };
            found.push(Report::of(kind, span.clone()));
        }
    }
}

/// Warns of sets that nothing refers to.
fn unused_sets(sets: &Sets, found: &mut Collector) {
    let addresses = sets.addresses.iter();
    let addresses = addresses.map(|(name, set)| (name, set.used, &set.span));
    let ports = sets.ports.iter();
    let ports = ports.map(|(name, set)| (name, set.used, &set.span));
    for (name, _, span) in addresses.chain(ports).filter(|(_, used, _)| !used) {
        let message = format!("the set {name} is never used");
        let help = "name it in a rule, or remove it";
        found.push(Report::new("unused-set", message, help, span.clone()));
    }
}

/// A permission rule of any class, or one long-form piece of a short-form rule.
struct Said<'r> {
    class: &'static str,
    source: Zones,
    source_nodes: Nodes,
    target: Option<Zones>,
    target_nodes: Option<Nodes>,
    place: Option<Place>,
    path: Option<&'r str>,
    permissions: Permissions,
}

impl<'r> Said<'r> {
    fn of(body: &RuleBody, path: Option<&'r str>) -> Option<Self> {
        let (source, source_nodes, target, target_nodes, place, permissions) = match body {
            RuleBody::SocketPermission {
                source,
                source_nodes,
                target,
                permissions,
            }
            | RuleBody::ProcessPermission {
                source,
                source_nodes,
                target,
                permissions,
            } => (source, source_nodes, Some(target), None, None, permissions),
            RuleBody::NetworkPermission {
                ends,
                place,
                permissions,
            } => (
                &ends.source,
                &ends.source_nodes,
                Some(&ends.target),
                Some(&ends.target_nodes),
                *place,
                permissions,
            ),
            RuleBody::SystemPermission {
                source,
                source_nodes,
                permissions,
            } => (source, source_nodes, None, None, None, permissions),
            _ => return None,
        };
        Some(Self {
            class: body.kind(),
            source: source.clone(),
            source_nodes: source_nodes.clone(),
            target: target.cloned(),
            target_nodes: target_nodes.cloned(),
            place,
            path,
            permissions: *permissions,
        })
    }

    /// Whether this rule covers everything that the other covers. A network or path covers only the identical one, and
    /// an absent one covers all.
    fn covers(&self, other: &Self) -> bool {
        let parts = |said: &Self| said.place.map_or((None, None), |p| (p.network, p.ports));
        let ((network, ports), (other_network, other_ports)) = (parts(self), parts(other));
        let has_ports = |(first, last)| other_ports.is_some_and(|(a, b)| first <= a && b <= last);
        let targets = self.target.as_ref().zip(other.target.as_ref());
        let nodes = self.target_nodes.as_ref().zip(other.target_nodes.as_ref());
        self.source.covers(&other.source)
            && targets.is_none_or(|(own, other)| own.covers(other))
            && self.class == other.class
            && (network.is_none() || network == other_network)
            && ports.is_none_or(has_ports)
            && (self.path.is_none() || self.path == other.path)
            && self.source_nodes.covers(&other.source_nodes)
            && nodes.is_none_or(|(own, other)| own.covers(other))
    }

    /// The most ranges of zones and nodes that are visited to check whether another rule covers this rule.
    fn steps(&self) -> usize {
        let zones = self.target.iter().chain([&self.source]).map(Zones::runs);
        let nodes = self.target_nodes.iter().chain([&self.source_nodes]);
        zones.chain(nodes.map(Nodes::runs)).map(<[_]>::len).sum()
    }
}

/// The names of a rule's permission bits in a class, as the rule's form (short or long) spells them.
fn names(rule: &Rule, class: &str, bits: u16) -> Vec<&'static str> {
    let all = match class {
        "network_permission" if rule.body.is_short() => {
            &[("tcp", NetworkPermission::Connect.bit()), ("udp", REQUEST)][..]
        }
        _ if rule.body.is_short() => &[("unix", u16::MAX)],
        "socket_permission" => SocketPermission::NAMED,
        "network_permission" => NetworkPermission::NAMED,
        "process_permission" => ProcessPermission::NAMED,
        _ => SystemPermission::NAMED,
    };
    let named = all.iter().filter(|(_, bit)| bits & bit != 0);
    named.map(|(name, _)| *name).collect()
}

/// Warns of grants that denies override completely, and of rules that only repeat an earlier one. What a `<zone>`
/// implies is left out, because it is meant to be overridden.
fn idle(view: View<'_>, found: &mut Collector) {
    let View { dsp, protocols, .. } = view;
    let mut said: Vec<(&Rule, Said<'_>)> = Vec::new();
    for rule in &dsp.rules {
        // A rule with names is compared as if it had none, but it covers no other.
        let named = view.hosts_of(rule).map(|(access, hosts)| Rule {
            body: hosts.widened(access),
            ..rule.clone()
        });
        let is_compared = match &named.as_ref().unwrap_or(rule).body {
            RuleBody::Zone { .. } => false,
            RuleBody::Access(access) => {
                let networks = access.from.networks.len() + access.to.networks.len();
                let [.., services] = access.factors();
                services * networks.max(1) as u64 <= MOST_PIECES
            }
            _ => view.scope(rule).is_none_or(|scope| {
                (scope.networks.len().max(1) * scope.ports.len().max(1)) as u64 <= MOST_PIECES
            }),
        };
        let mut add = |piece: &RuleBody, path| {
            said.extend(Said::of(piece, path).map(|said| (rule, said)));
        };
        match named {
            _ if !is_compared => {}
            Some(named) => view.pieces(&named, |piece, _| add(piece, None)),
            None => view.pieces(rule, add),
        }
    }
    // With more than `MOST_COMPARED` rules, only rules that name the same zones are compared.
    let mut alike: HashMap<_, Vec<_>> = HashMap::new();
    let few = said.len() <= MOST_COMPARED;
    let key = |one: &Said<'_>| (!few).then(|| (one.source.clone(), one.target.clone()));
    for piece in said.iter().filter(|(it, _)| view.hosts_of(it).is_none()) {
        alike.entry(key(&piece.1)).or_default().push(piece);
    }
    let mut steps = 0;
    for pieces in said.chunk_by(|(a, _), (b, _)| a.id == b.id) {
        let rule = pieces[0].0;
        // A rule with protocols says more than its pieces.
        if protocols.contains_key(&rule.id) {
            continue;
        }
        let (mut covers, is_named) = (Vec::new(), view.hosts_of(rule).is_some());
        for (_, one) in pieces {
            let others = alike.get(&key(one)).map_or(&[][..], Vec::as_slice);
            let others = &others[..others.len().min(MOST_COMPARED)];
            steps += others.len() * one.steps();
            if steps > MOST_STEPS {
                return;
            }
            covers.push(Cover::of(rule, one, others, is_named));
        }
        let by_all = |by: fn(&Cover<'_>) -> bool| covers.iter().all(by);
        if let Some(by) = covers[0]
            .denied
            .filter(|_| by_all(|cover| cover.denied.is_some()))
        {
            let mut permissions = Vec::new();
            for (_, one) in pieces {
                let mut new = names(rule, one.class, one.permissions.grant);
                new.retain(|name| !permissions.contains(name));
                permissions.extend(new);
            }
            let kind = DiagnosticKind::Shadowed { permissions };
            found.push(Report::of(kind, rule.span.clone()).with(by.span.clone(), "the deny"));
        } else if let Some(first) = covers[0]
            .repeated
            .filter(|_| !rule.encrypted && by_all(|cover| cover.repeated.is_some()))
        {
            if is_named {
                let report = Report::new(
                    "idle-names",
                    "names limits nothing here, because another rule allows this for any name",
                    "remove or narrow that rule",
                    rule.span.clone(),
                );
                found.push(report.with(first.span.clone(), "the wider rule"));
                continue;
            }
            let kind = DiagnosticKind::Repeated;
            found.push(
                Report::of(kind, rule.span.clone()).with(first.span.clone(), "the earlier rule"),
            );
        }
    }
}

/// The first rules that make a piece of another rule ineffective.
struct Cover<'d> {
    /// The first of the rules that together deny everything that the piece grants.
    denied: Option<&'d Rule>,
    /// The first of the earlier rules that together say everything that the piece says.
    repeated: Option<&'d Rule>,
}

impl<'d> Cover<'d> {
    fn of(rule: &Rule, one: &Said<'d>, others: &[&(&'d Rule, Said<'d>)], is_named: bool) -> Self {
        let (mut denied, mut by) = (0, None);
        let (mut repeated, mut first) = ((0, 0), None);
        for (other_rule, other) in others {
            let (condition, covering) = (&rule.condition, &other_rule.condition);
            if other_rule.id == rule.id || !other.covers(one) || !covering.covers(condition) {
                continue;
            }
            // A staged deny is not enforced, so it overrides no grant.
            if !covering.staged && other.permissions.deny & one.permissions.grant & !denied != 0 {
                denied |= other.permissions.deny & one.permissions.grant;
                by.get_or_insert(*other_rule);
            }
            // Another part's grant may lack consent and have less effect than it seems, so it does not count.
            if (other_rule.id < rule.id || is_named)
                && (other_rule.part == 0 || other_rule.part == rule.part)
            {
                repeated.0 |= other.permissions.grant & one.permissions.grant;
                repeated.1 |= other.permissions.deny & one.permissions.deny;
                if repeated != (0, 0) {
                    first.get_or_insert(*other_rule);
                }
            }
        }
        Self {
            denied: by.filter(|_| denied == one.permissions.grant),
            repeated: first.filter(|_| repeated == (one.permissions.grant, one.permissions.deny)),
        }
    }
}

/// Warns of network permissions whose nodes may host none of their zones.
fn unhosted(view: View<'_>, found: &mut Collector) {
    let dsp = view.dsp;
    let mut hosts: BTreeMap<ScId, BTreeSet<u32>> = BTreeMap::new();
    let mut host = |zone, nodes: &Nodes| {
        hosts
            .entry(zone)
            .or_default()
            .extend(nodes.iter().map(SnId::get))
    };
    for rule in &dsp.rules {
        match &rule.body {
            RuleBody::Hosting { nodes, zones } => zones.iter().for_each(|zone| host(zone, nodes)),
            RuleBody::Zone { zone, nodes, .. } if !nodes.is_any() => host(*zone, nodes),
            _ => {}
        }
    }
    let never = |zones: &Zones, nodes: &Nodes| {
        !nodes.is_any()
            && zones.count() <= hosts.len() as u64
            && zones.iter().all(|zone| {
                let of = hosts.get(&zone);
                of.is_some_and(|hosts| {
                    let mut runs = nodes.runs().iter();
                    runs.all(|(first, last)| hosts.range(first..=last).next().is_none())
                })
            })
    };
    let (send, receive) = (
        NetworkPermission::Send.bit(),
        NetworkPermission::Receive.bit(),
    );
    let idle = |zones: &Zones, nodes: &Nodes| zones.first().filter(|_| never(zones, nodes));
    for rule in &dsp.rules {
        let zone = match (&rule.body, view.limited(rule)) {
            // A sender must be hosted on the node that it sends from. In a connection, both ends send.
            (
                RuleBody::NetworkPermission {
                    ends, permissions, ..
                },
                _,
            ) if !ends.has_outside() => {
                let bits = permissions.grant | permissions.deny;
                let source = idle(&ends.source, &ends.source_nodes).filter(|_| bits & receive == 0);
                source
                    .or_else(|| idle(&ends.target, &ends.target_nodes).filter(|_| bits & send == 0))
            }
            (RuleBody::Access(access), Some(scope)) if access.traffic.unix.is_empty() => {
                let ends = [
                    (&access.from, &scope.source_nodes),
                    (&access.to, &scope.target_nodes),
                ];
                let is_inside = !access.from.has_outside() && !access.to.has_outside();
                let mut ends = ends.into_iter().filter(|_| is_inside);
                ends.find_map(|(end, nodes)| idle(end.zones.as_ref()?, nodes))
            }
            _ => None,
        };
        if let Some(zone) = zone {
            let kind = DiagnosticKind::Unhosted { found: zone.0 };
            found.push(Report::of(kind, rule.span.clone()));
        }
    }
}

/// Warns of grants in the main document from one part's zones to another's.
pub(super) fn across(dsp: &Dsp, found: &mut Collector) {
    for rule in dsp.rules.iter().filter(|rule| rule.part == 0) {
        let ends = match &rule.body {
            RuleBody::Access(access) if access.allow => {
                access.from.zones.clone().zip(access.to.zones.clone())
            }
            body => Said::of(body, None)
                .filter(|said| said.permissions.grant != 0)
                .and_then(|said| Some((said.source, said.target?))),
        };
        let Some((source, target)) = ends else {
            continue;
        };
        let of = |zones: &Zones| -> Vec<&str> {
            let parts = dsp.parts.iter();
            let met = parts.filter(|part| !part.zones.intersection(zones).is_empty());
            met.map(|part| part.name.as_str()).collect()
        };
        let (from, to) = (of(&source), of(&target));
        let pair = from
            .iter()
            .flat_map(|a| to.iter().map(move |b| (*a, *b)))
            .find(|(a, b)| a != b);
        if let Some((from, to)) = pair {
            let kind = DiagnosticKind::Across {
                from: from.to_owned(),
                to: to.to_owned(),
            };
            found.push(Report::of(kind, rule.span.clone()));
        }
    }
}

/// Warns of a part's grants that the other part does not match.
fn unanswered(view: View<'_>, found: &mut Collector) {
    let (dsp, sides) = (view.dsp, Sides::of(view));
    for rule in dsp.rules.iter().filter(|rule| rule.part != 0) {
        for ((part, class), bits) in sides.unanswered(rule) {
            let kind = DiagnosticKind::Unanswered {
                permissions: names(rule, class, bits),
                part: dsp.parts[part - 1].name.clone(),
            };
            found.push(Report::of(kind, rule.span.clone()));
        }
    }
}
