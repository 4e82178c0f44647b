// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Warnings about a valid policy: rules without effect, unused names, and grants that are broader than they look. A
//! warning never rejects a policy, and a rule that does what it says causes none.

use super::conflicts::named;
use super::consent::Sides;
use super::{containers, workloads};
use crate::diagnostics::{Collector, Diagnostics, Problem, Source, zone_in_words};
use crate::input::{encoding, files, stored};
use crate::policy::{Body, Class, KernelRight, Network, Nodes, Piece, Policy, Rule, Sets, Zones};
use crate::text::rfc3339;
use dsi_engine::permission::{ASSOCIATE, CLOSED, REQUEST};
use dsi_engine::unix::{UNIX_MASK, is_zone_socket};
use dsi_engine::{Mode, NetworkPermission, ScId, SnId};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const CONNECT: u16 = NetworkPermission::Connect.bit();

/// The most rules that are compared pairwise for warnings. In a larger policy, only rules with the same zones are
/// compared.
const MOST_COMPARED: usize = 3000;
/// An `<allow>` or `<deny>` is compared with other rules only if it expands to at most this many long-form pieces.
const MOST_PIECES: u64 = 16;
/// The most ranges of zones and nodes that all comparisons of rules together look at. The limit bounds their time.
const MOST_STEPS: usize = 100_000_000;

impl Policy {
    /// The warnings about the policy, which was parsed from `bytes` under `name`; `None` if there are none. `now` is in
    /// seconds since 1970.
    pub fn warnings(&self, name: &str, bytes: &[u8], now: u64) -> Option<Diagnostics> {
        all_warnings(name, bytes, self, now, Collector::default())
    }

    /// The same, and suggestions for rules that do what they say, but have a more precise form.
    pub fn review(&self, name: &str, bytes: &[u8], now: u64) -> Option<Diagnostics> {
        let mut found = Collector::default();

        super::protocols::suggestions(self, &mut found);
        all_warnings(name, bytes, self, now, found)
    }
}

/// Adds all warnings to those that were `found` already.
fn all_warnings(
    name: &str,
    bytes: &[u8],
    policy: &Policy,
    now: u64,
    mut found: Collector,
) -> Option<Diagnostics> {
    let sides = Sides::of(policy);
    super::files::warnings(policy, &mut found);
    super::hazards::warnings(policy, &mut found);
    ended(policy, now, &mut found);
    unused(policy, &mut found);
    unused_sets(&policy.sets, &mut found);
    unenforced(policy, &mut found);
    idle(policy, &mut found);
    super::lists::private_networks(policy, &mut found);
    super::protocols::warnings(policy, &sides, &mut found);
    super::hosts::warnings(policy, &mut found);
    super::nodes::node_ports(policy, &mut found);
    workloads::repeated(policy, &mut found);
    containers::repeated(policy, &mut found);
    containers::engines(policy, &mut found);
    unhosted(policy, &mut found);
    across(policy, &mut found);
    unanswered(policy, &sides, &mut found);
    if found.is_empty() {
        return None;
    }
    Some(Diagnostics::warnings(source(name, bytes), found))
}

/// The text of a document that has been parsed.
pub(super) fn source(name: &str, bytes: &[u8]) -> Source {
    let files = stored::unpack(name, bytes).unwrap_or_default();
    let texts = files
        .iter()
        .map(|file| encoding::decode(name, &file.bytes).unwrap_or_default());
    let texts: Vec<_> = texts.collect();
    let texts = texts.iter().map(|text| &**text);
    Source::of(files::labels(name, &files).zip(texts))
}

/// Warns of expired rules.
fn ended(policy: &Policy, now: u64, found: &mut Collector) {
    for rule in policy.rules.iter().filter(|r| r.condition.until <= now) {
        let message = format!(
            "the rule has no effect: it expired at {}",
            rfc3339(u128::from(rule.condition.until))
        );
        let help = "remove it, or set a later `until`";
        found.push(Problem::new("ended-rule", message, help).at(rule.span.clone()));
    }
}

/// Warns of enforcing zones in a permissive policy. That mode must lift every denial, because it serves emergencies.
fn unenforced(policy: &Policy, found: &mut Collector) {
    let is_enforcing = |rule: &&Rule| {
        matches!(
            rule.body,
            Body::Zone {
                mode: Some(Mode::Enforcing),
                ..
            }
        )
    };
    for rule in policy.rules.iter().filter(is_enforcing) {
        if policy.mode == Mode::Permissive {
            let message = "the zone is not enforced, because the whole policy is permissive";
            let help = "make the policy enforcing, and give the other zones mode=\"permissive\"";
            found.push(Problem::new("zone-not-enforced", message, help).at(rule.span.clone()));
        }
    }
}

/// Warns of contexts that no rule covers, and of groups that nothing refers to.
fn unused(policy: &Policy, found: &mut Collector) {
    let mut runs = Vec::new();
    for rule in &policy.rules {
        match &rule.body {
            Body::SocketLabel { new, .. } => runs.push((new.0, new.0)),
            Body::Transition {
                parent,
                binary,
                new,
                ..
            } => {
                runs.push((new.0, new.0));
                runs.extend_from_slice(parent.runs());
                runs.extend_from_slice(binary.runs());
            }
            Body::Hosting { zones, .. } => runs.extend_from_slice(zones.runs()),
            Body::Zone { zone, .. } => runs.push((zone.0, zone.0)),
            Body::Access(access) => {
                let ends = access.from.zones.iter().chain(&access.to.zones);
                runs.extend(ends.flat_map(Zones::runs));
            }
            Body::Kernel(it) => runs.extend_from_slice(it.zones.runs()),
            Body::Permission(it) => {
                runs.extend([it.ends.source.runs(), it.ends.target.runs()].concat())
            }
            _ => {}
        }
    }
    runs.extend(policy.unselected_zone().map(|zone| (zone.0, zone.0)));
    let named = Zones::of(runs);
    for context in &policy.contexts {
        if context.zones().intersection(&named).is_empty() {
            let message = format!("no rule uses {}", context.name);
            let help = "remove it, or add the missing rule";
            found.push(Problem::new("unused-context", message, help).at(context.span.clone()));
        }
    }
    let zones = policy.groups.iter().map(|g| (g.used, &g.name, &g.span));
    let nodes = policy
        .node_groups
        .iter()
        .map(|g| (g.used, &g.name, &g.span));
    for (used, name, span) in zones.chain(nodes) {
        if !used {
            let message = format!("the group {name} is unused");
            let help = "remove it, or add the missing rule";
            found.push(Problem::new("unused-group", message, help).at(span.clone()));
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
        found.push(Problem::new("unused-set", message, help).at(span.clone()));
    }
}

impl Piece<'_> {
    /// Whether this piece covers everything that the other covers. A network or path covers only the identical one, and
    /// an absent one covers all.
    fn covers(&self, other: &Self) -> bool {
        let [networks, others] = [self.networks(), other.networks()];
        let has_networks =
            || !others.is_empty() && others.iter().all(|network| networks.contains(network));
        let has_ports = |(first, last)| other.ports().is_some_and(|(a, b)| first <= a && b <= last);
        self.ends.source.covers(&other.ends.source)
            && self.ends.target.covers(&other.ends.target)
            && self.class == other.class
            && (networks.is_empty() || has_networks())
            && self.ports().is_none_or(has_ports)
            && (self.path.is_none() || self.path == other.path)
            && self.ends.source_nodes.covers(&other.ends.source_nodes)
            && self.ends.target_nodes.covers(&other.ends.target_nodes)
    }

    /// Which grants of a piece that it covers the piece overrides. A deny of all connections overrides those of `sctp` too.
    fn overrides(&self, other: &Self) -> u16 {
        let deny = self.permissions.deny;
        if self.class == Class::Process && deny & CLOSED != 0 {
            let has_own = !other
                .ends
                .source
                .intersection(&other.ends.target)
                .is_empty();
            let is_spared = other
                .path
                .is_none_or(|path| is_zone_socket(path.as_bytes()));
            return if has_own || is_spared { 0 } else { UNIX_MASK };
        }
        match self.class == Class::Network && self.ports().is_none() && deny & CONNECT != 0 {
            true => deny | ASSOCIATE,
            false => deny,
        }
    }

    /// The most ranges of zones and nodes that are visited to check whether another piece covers this one.
    fn steps(&self) -> usize {
        let ends = &self.ends;
        let zones = ends.source.runs().len() + ends.target.runs().len();
        zones + ends.source_nodes.runs().len() + ends.target_nodes.runs().len()
    }
}

/// The names of a rule's permission bits in a class, as the rule's form (short or long) spells them.
fn names(rule: &Rule, class: Class, bits: u16) -> Vec<&'static str> {
    if let Body::Kernel(it) = &rule.body {
        return it.rights.iter().map(|right| right.name()).collect();
    }
    let all = match class {
        _ if !rule.body.is_short() => named(class),
        Class::Network => &[("tcp", CONNECT), ("udp", REQUEST), ("sctp", ASSOCIATE)][..],
        Class::Protocol => &[("protocols", u16::MAX)],
        _ => &[("unix", u16::MAX)],
    };
    let named = all.iter().filter(|(_, bit)| bits & bit != 0);
    named.map(|(name, _)| *name).collect()
}

/// Warns of grants that denies override completely, and of rules that only repeat an earlier one. What a `<zone>`
/// implies is left out, because it is meant to be overridden.
fn idle(policy: &Policy, found: &mut Collector) {
    let mut said: Vec<(&Rule, Piece<'_>)> = Vec::new();
    for rule in &policy.rules {
        let mut add = |piece| said.push((rule, piece));
        let is_small = |lists: [usize; 2]| {
            lists.iter().map(|len| *len.max(&1) as u64).product::<u64>() <= MOST_PIECES
        };
        match &rule.body {
            Body::Permission(it) if is_small([it.networks.len(), it.ports.len()]) => {
                rule.body.pieces(add)
            }
            Body::Kernel(it)
                if it.zones.count() <= MOST_PIECES
                    || !it.rights.contains(&KernelRight::Unmediated) =>
            {
                rule.body.pieces(add)
            }
            Body::Access(it) => {
                let services = it.traffic.services().len() + it.traffic.unix.len();
                // A rule with names is compared as if it had none, but it covers no other.
                if is_small([services, it.from.networks.len() + it.to.networks.len()]) {
                    it.pieces(&mut |piece| {
                        if piece.class != Class::Protocol {
                            add(piece);
                        }
                    });
                }
            }
            _ => {}
        }
    }
    let has_names = |rule: &Rule| matches!(&rule.body, Body::Access(it) if it.has_names());
    // With more than `MOST_COMPARED` rules, only rules that name the same zones are compared.
    let few = said.len() <= MOST_COMPARED;
    let zones =
        |one: &Piece<'_>| (!few).then(|| (one.ends.source.clone(), one.ends.target.clone()));
    // The positions of the pieces by their zones and by each of their networks, or by `None` if they name none.
    let mut alike: HashMap<_, HashMap<Option<Network>, Vec<usize>>> = HashMap::new();
    for (at, (rule, piece)) in said.iter().enumerate() {
        if has_names(rule) {
            continue;
        }
        let by_network = alike.entry(zones(piece)).or_default();
        let networks = piece.networks().iter().copied().map(Some);
        for network in networks.chain(piece.networks().is_empty().then_some(None)) {
            by_network.entry(network).or_default().push(at);
        }
    }
    let mut steps = 0;
    for pieces in said.chunk_by(|(a, _), (b, _)| a.id == b.id) {
        let rule = pieces[0].0;
        // A rule with protocols says more than the pieces that are compared.
        if matches!(&rule.body, Body::Access(it) if !it.traffic.protocols.is_empty()) {
            continue;
        }
        let (mut covers, is_named) = (Vec::new(), has_names(rule));
        for (_, one) in pieces {
            // A piece that covers this one names no network, or all of its networks.
            let by_network = alike.get(&zones(one));
            let networks = one.networks().first().copied().map(Some).into_iter();
            let lists = networks
                .chain([None])
                .filter_map(|network| by_network?.get(&network));
            let mut positions =
                Vec::from_iter(lists.flat_map(|list| list.iter().take(MOST_COMPARED)));
            positions.sort();
            let others = Vec::from_iter(positions.into_iter().map(|at| &said[*at]));
            steps += others.len() * one.steps();
            if steps > MOST_STEPS {
                return;
            }
            covers.push(Cover::of(rule, one, &others, is_named));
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
            let problem = Problem::shadowed(&permissions);
            found.push(
                problem
                    .at(rule.span.clone())
                    .with(by.span.clone(), "the deny"),
            );
        } else if let Some(first) = covers[0]
            .repeated
            .filter(|_| !rule.encrypted && by_all(|cover| cover.repeated.is_some()))
        {
            if is_named {
                let message =
                    "names limits nothing here, because another rule allows this for any name";
                let help = "remove or narrow that rule";
                let report = Problem::new("idle-names", message, help).at(rule.span.clone());
                found.push(report.with(first.span.clone(), "the wider rule"));
                continue;
            }
            let problem = Problem::repeated_rule();
            found.push(
                problem
                    .at(rule.span.clone())
                    .with(first.span.clone(), "the earlier rule"),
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
    fn of(rule: &Rule, one: &Piece<'d>, others: &[&(&'d Rule, Piece<'d>)], is_named: bool) -> Self {
        let (mut denied, mut by) = (0, None);
        let (mut repeated, mut first) = ((0, 0), None);
        for (other_rule, other) in others {
            let (condition, covering) = (&rule.condition, &other_rule.condition);
            if other_rule.id == rule.id || !other.covers(one) || !covering.covers(condition) {
                continue;
            }
            // A staged deny is not enforced, so it overrides no grant.
            if !covering.staged && other.overrides(one) & one.permissions.grant & !denied != 0 {
                denied |= other.overrides(one) & one.permissions.grant;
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
fn unhosted(policy: &Policy, found: &mut Collector) {
    let mut hosts: BTreeMap<ScId, BTreeSet<u32>> = BTreeMap::new();
    let mut host = |zone, nodes: &Nodes| {
        hosts
            .entry(zone)
            .or_default()
            .extend(nodes.iter().map(SnId::get))
    };
    for rule in &policy.rules {
        match &rule.body {
            Body::Hosting { nodes, zones } => zones.iter().for_each(|zone| host(zone, nodes)),
            Body::Zone { zone, nodes, .. } if !nodes.is_any() => host(*zone, nodes),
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
    for rule in &policy.rules {
        let zone = match &rule.body {
            // A sender must be hosted on the node that it sends from. In a connection, both ends send.
            Body::Permission(it) if it.class == Class::Network && !it.ends.has_outside() => {
                let (ends, bits) = (&it.ends, it.permissions.grant | it.permissions.deny);
                let source = idle(&ends.source, &ends.source_nodes).filter(|_| bits & receive == 0);
                source
                    .or_else(|| idle(&ends.target, &ends.target_nodes).filter(|_| bits & send == 0))
            }
            Body::Access(access) if access.traffic.unix.is_empty() => {
                let ends = [
                    (&access.from, &access.from_nodes),
                    (&access.to, &access.to_nodes),
                ];
                let is_inside = !access.from.has_outside() && !access.to.has_outside();
                let mut ends = ends.into_iter().filter(|_| is_inside);
                ends.find_map(|(end, nodes)| idle(end.zones.as_ref()?, nodes))
            }
            _ => None,
        };
        if let Some(zone) = zone {
            let names = policy.names();
            let zone = match names.class(zone.0) {
                Some(_) => names.spell_context(zone.0),
                None => zone_in_words(zone.0),
            };
            let message = format!("the rule has no effect: none of its nodes may host {zone}");
            let help = "correct the node, or add a <hosting> rule for it";
            found.push(Problem::new("unhosted", message, help).at(rule.span.clone()));
        }
    }
}

/// Warns of grants in the main document from one part's zones to another's.
fn across(policy: &Policy, found: &mut Collector) {
    for rule in policy
        .rules
        .iter()
        .filter(|rule| rule.part == 0 && !rule.accepts("across-parts"))
    {
        let Some([Some(source), Some(target)]) = rule.body.granted_ends() else {
            continue;
        };
        let of = |zones: &Zones| -> Vec<&str> {
            let parts = policy.parts.iter();
            let met = parts.filter(|part| !part.zones.intersection(zones).is_empty());
            met.map(|part| part.name.as_str()).collect()
        };
        let (from, to) = (of(source), of(target));
        let pair = from
            .iter()
            .flat_map(|a| to.iter().map(move |b| (*a, *b)))
            .find(|(a, b)| a != b);
        if let Some((from, to)) = pair {
            let message = format!("the rule lets zones of {from} reach zones of {to}");
            let help = "write a separate rule for each operator's zones, or add accept=\"across-parts: REASON\"";
            found.push(Problem::new("across-parts", message, help).at(rule.span.clone()));
        }
    }
}

/// Warns of a part's grants that the other part does not match.
fn unanswered(policy: &Policy, sides: &Sides<'_>, found: &mut Collector) {
    for rule in policy.rules.iter().filter(|rule| rule.part != 0) {
        for ((part, class), bits) in sides.unanswered(rule) {
            let part = &policy.parts[part - 1].name;
            let message = format!(
                "the grant of {} has no effect on {part}, which has no matching grant",
                names(rule, class, bits).join(", ")
            );
            let help =
                format!("add the same grant to {part} or to the main document, or remove it");
            found.push(Problem::new("unanswered-grant", message, help).at(rule.span.clone()));
        }
    }
}
