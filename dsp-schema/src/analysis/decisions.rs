// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares two policies by their decisions, not their text.
//!
//! Only the default, and what a rule of either policy mentions, can differ. Zones that no rule of either policy
//! distinguishes are compared once, through one representative pair.

use super::change::{Change, ChangeKind, Setting};
use super::claims::Claim;
use super::comparison::{PolicyChange, PolicyDifference};
use super::compiled::Compiled;
use super::extent::Extent;
use super::operation::{AccessRequest, Family, Operation, Outcome};
use super::pairs::{Pairing, Pairs, Targets, classes, unite};
use super::partition::{Held, Parts, agree, survey};
use super::paths::{ByPath, WORKLOAD_SOCKET};
use super::processes::{conditions, describe_outcomes, jobs};
use super::set::{Ranges, Set};
use super::sets::SHORT_LIST;
use super::space::{ADDRESS, Space};
use super::{containers, programs, workloads};
use crate::policy::ProcessFilter;
use dsi_engine::condition::CONDITIONAL;
use dsi_engine::image::{Image, SocketLabelEntry, SystemEntry, port_mask};
use dsi_engine::permission::{ASSOCIATE, ENCRYPT};
use dsi_engine::{Decision, Interface, Policy, Reason, ScId};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

/// A change for up to this many pairs of zones is listed pair by pair.
const FEW_PAIRS: u128 = 16;
/// A comparison of two policies lists at most this many changes, plus [`CHANGES_PER_RULE`] for each of their rules.
const CHANGES: usize = 20_000;
const CHANGES_PER_RULE: usize = 32;
/// A comparison of two policies visits at most this many claims, which takes a few seconds, plus [`STEPS_PER_RULE`] for
/// each rule.
const STEPS: usize = 10_000_000;
const STEPS_PER_RULE: usize = 1_000;

/// Adds the differences between the settings of two policies, and between their decisions other than those on names,
/// protocols and files.
pub(crate) fn compare(before: &Compiled, after: &Compiled, found: &mut PolicyDifference) {
    let mut comparison = Comparison::new(before, after);
    let mut changes = workloads::changes(before, after);
    let of_containers = containers::container_changes(before, after);
    changes.extend(of_containers.into_iter().map(|(change, _)| change));
    let families = [Family::Socket, Family::Process, Family::System].into_iter();
    let families = families.chain((1..=Interface::PAGES).map(Family::Interface));
    for family in families.chain([Family::Network, Family::Transition]) {
        changes.extend(comparison.family(family));
    }
    changes.extend(labels(before, after));
    changes.extend(comparison.family(Family::Hosting));
    changes.extend(encryption(before, after));
    changes.extend(programs::changes(before, after));
    found.extend(
        settings(before, after)
            .into_iter()
            .map(PolicyChange::Setting),
    );
    found.extend(changes.into_iter().map(PolicyChange::Decision));
    found.incomplete |= comparison.is_incomplete();
}

/// Adds the differences between the SCTP associations that rules with `sctp` cover.
pub(crate) fn compare_associations(
    before: &Compiled,
    after: &Compiled,
    found: &mut PolicyDifference,
) {
    if before.meta.has_sctp() || after.meta.has_sctp() {
        let mut comparison = Comparison::new(before, after);
        let changes = comparison.family(Family::Association);
        found.extend(changes.into_iter().map(PolicyChange::Association));
        found.incomplete |= comparison.is_incomplete();
    }
}

fn settings(before: &Compiled, after: &Compiled) -> Vec<Setting> {
    let of = |policy: &Compiled| {
        let meta = &policy.meta;
        let word =
            |yes: bool, word: &'static str, other: &'static str| if yes { word } else { other };
        [
            ("mode", word(meta.enforcing(), "enforcing", "permissive")),
            ("default", word(meta.default_allow(), "allow", "deny")),
            ("refusal", word(meta.reject(), "reject", "drop")),
            ("unload", word(meta.unload(), "permit", "refuse")),
            (
                "tcp_labels",
                word(meta.every_packet(), "every-packet", "handshake"),
            ),
            (
                "copied_key",
                word(policy.model.quarantine, "quarantine", "alarm"),
            ),
            (
                "kernel_sockets",
                word(meta.kernel_as_default(), "default", "exempt"),
            ),
            (
                "encryption",
                word(meta.encrypts_all(), "required", "optional"),
            ),
            ("perimeter", word(meta.has_perimeter(), "closed", "open")),
            // Not an attribute either: the image says which defaults its text was read with.
            ("defaults", word(meta.has_safe_defaults(), "safe", "former")),
            // `container_start` is not an attribute of the document. It is listed as a setting because a policy's first
            // container selector changes how every container starts.
            (
                "container_start",
                word(meta.has_containers(), "checked", "unchecked"),
            ),
        ]
    };
    of(before)
        .into_iter()
        .zip(of(after))
        .filter(|(before, after)| before != after)
        .map(|((name, before), (_, after))| Setting {
            name,
            before,
            after,
        })
        .collect()
}

/// The rule of a decision, if one made it.
fn rule(decision: &Decision) -> BTreeSet<u32> {
    BTreeSet::from_iter((decision.rule != 0).then_some(decision.rule))
}

type Rules = (BTreeSet<u32>, BTreeSet<u32>);

fn join((before, after): &mut Rules, others: Rules) {
    before.extend(others.0);
    after.extend(others.1);
}

fn change(what: ChangeKind, (before, after): Rules) -> Change {
    Change {
        what,
        before,
        after,
    }
}

fn permission_change(
    access: AccessRequest,
    ([before, after], space, rules): ([Outcome; 2], Space, Rules),
) -> Change {
    let what = ChangeKind::Permission {
        access,
        space,
        before,
        after,
    };
    change(what, rules)
}

/// Two policies that are being compared.
struct Comparison<'p> {
    before: &'p Compiled,
    after: &'p Compiled,
    /// The permissive zones of each policy, which share no class with other zones.
    permissive: [Set; 2],
    /// How many more changes may be listed.
    room: usize,
    /// How many more claims may be visited.
    steps: Cell<usize>,
    /// How many more ranges of long lists of addresses may be visited; `None` once some were left out.
    addresses: Cell<Option<usize>>,
    incomplete: Cell<bool>,
    /// Where the family that is being compared can differ.
    extent: Extent,
}

impl<'p> Comparison<'p> {
    fn new(before: &'p Compiled, after: &'p Compiled) -> Self {
        let rules = before.model.rules.len() + after.model.rules.len();
        Self {
            before,
            after,
            permissive: [before, after].map(|policy| {
                let zones = policy.permissive_zones().into_iter();
                zones.map(|zone| Set::one(zone.0.into())).collect()
            }),
            room: CHANGES + CHANGES_PER_RULE * rules,
            steps: Cell::new(STEPS + STEPS_PER_RULE * rules),
            addresses: Cell::new(Some(STEPS)),
            incomplete: Cell::new(false),
            extent: Extent::unbounded(),
        }
    }

    /// Counts these claims against the comparison's work limit. Returns false if the comparison has to stop.
    fn visit(&self, claims: &[Held<'_>]) -> bool {
        match self.steps.get().checked_sub(claims.len()) {
            Some(steps) => self.steps.set(steps),
            None => self.incomplete.set(true),
        }
        !self.incomplete.get()
    }

    /// Counts the ranges of addresses that the claims have within a box, before it is cut along them. Returns false if they are
    /// too many. They have a limit of their own, so that a long list hides no change that does not depend on it.
    fn visit_addresses(&self, claims: &[Held<'_>], dimension: usize, within: &Space) -> bool {
        if dimension != ADDRESS {
            return true;
        }
        let sides = claims
            .iter()
            .filter_map(|(_, claim)| claim.sides[ADDRESS].as_ref());
        let long = sides.filter(|side| side.ranges().len() > SHORT_LIST);
        let mut counts = long.map(|side| side.intersection(within.addresses()).ranges().len());
        counts.all(|count| {
            self.addresses.update(|left| left?.checked_sub(count));
            self.addresses.get().is_some()
        })
    }

    fn is_incomplete(&self) -> bool {
        self.incomplete.get() || self.addresses.get().is_none()
    }

    /// The changes in one family of decisions, such as the socket permissions, by source and target zone.
    fn family(&mut self, family: Family) -> Vec<Change> {
        let policies = [self.before, self.after].map(|policy| match family {
            Family::Association => policy.association_claims(),
            _ => &policy.claims,
        });
        let mut claims: Vec<Held<'_>> = (policies.into_iter().enumerate())
            .flat_map(|(n, claims)| claims.of_family(family).map(move |claim| (n, claim)))
            .collect();
        if self.before.meta.default_allow() == self.after.meta.default_allow() {
            self.extent = Extent::of(&claims);
            claims.retain(|(_, claim)| self.extent.meets(claim));
        }
        // The built-in zones and each zone that a transition leads to are compared separately. The engine treats the
        // former specially, and a transition to a zone changes nothing for that zone's own processes.
        let special = [ScId::DEFAULT, ScId::OUTSIDE];
        let new_zones = claims.iter().filter_map(|(_, c)| Some(c.transition()?.1));
        let apart: Vec<Set> = special
            .into_iter()
            .chain(
                [self.before, self.after]
                    .into_iter()
                    .filter_map(|policy| policy.model.unselected_zone()),
            )
            .chain(new_zones.collect::<BTreeSet<_>>())
            .map(|scid| Set::one(scid.0.into()))
            .collect();
        let mut apart = [&self.permissive[..], &apart].concat();
        if matches!(family, Family::Interface(_)) && !claims.is_empty() {
            apart.extend(
                [self.before, self.after]
                    .into_iter()
                    .flat_map(Compiled::interface_classes),
            );
        }
        let mut found: BTreeMap<Change, Vec<Pairs>> = BTreeMap::new();
        for (sources, claims) in classes(&claims, |claim| &claim.sources, &apart) {
            if !self.visit(&claims) {
                break;
            }
            let mut row: BTreeMap<Change, Targets> = BTreeMap::new();
            let apart = &apart[..self.permissive.len() + special.len()];
            for (targets, claims) in classes(&claims, |claim| &claim.targets, apart) {
                self.class(family, &sources, targets, &claims, &mut row);
            }
            for (change, targets) in row {
                let pairs = targets.with(&sources);
                let listed = pairs.iter().map(|pairs| match pairs.count() {
                    count @ ..=FEW_PAIRS => count as usize,
                    _ => 1,
                });
                match self.room.checked_sub(listed.sum()) {
                    Some(room) => self.room = room,
                    None => self.incomplete.set(true),
                }
                found.entry(change).or_default().extend(pairs);
            }
        }
        let mut changes = Vec::new();
        for (change, pairs) in found {
            let whats = unite(pairs)
                .into_iter()
                .flat_map(|pairs| listed(&change.what, pairs));
            changes.extend(whats.map(|what| Change {
                what,
                before: change.before.clone(),
                after: change.after.clone(),
            }));
        }
        changes.sort_by_key(|change| order(&change.what));
        changes
    }

    /// Adds the changes between two classes of zones to `row`, the changes of these sources. Each change has 0 in place
    /// of its zones.
    fn class(
        &self,
        family: Family,
        sources: &Set,
        targets: Set,
        claims: &[Held<'_>],
        row: &mut BTreeMap<Change, Targets>,
    ) {
        let mut pairs = Pairs {
            sources: sources.clone(),
            targets,
            pairing: Pairing::Others,
        };
        // A zone may do more to itself than to others, without any rule.
        for pairing in [Pairing::Others, Pairing::Own] {
            if pairing == Pairing::Own {
                pairs.sources = sources.intersection(&pairs.targets);
            }
            pairs.pairing = pairing;
            let Some((source, target)) = pairs.iter().next() else {
                continue;
            };
            if self.extent.between(source, target).is_none() {
                continue;
            }
            let changes = match family {
                Family::Transition => self.transitions(source, target, claims),
                Family::Hosting => self.hostings(source, claims),
                Family::Association => self.associations(source, target, claims),
                _ => self.permissions(family, source, target, claims),
            };
            for mut change in changes {
                change.what = change.what.between(ScId::KERNEL, ScId::KERNEL);
                let targets = row.entry(change).or_default();
                match pairing {
                    Pairing::Own => targets.own.push(pairs.sources.clone()),
                    _ => targets.others.push(pairs.targets.clone()),
                }
            }
        }
    }

    fn permissions(
        &self,
        family: Family,
        source: ScId,
        target: ScId,
        claims: &[Held<'_>],
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        for deed in family.operations() {
            let access = AccessRequest {
                deed,
                source,
                target,
            };
            let is_named = |bits| claims.iter().any(|(_, claim)| claim.names(bits));
            if !access.is_asked() || !is_named(deed.follows().map_or(deed.bits(), |f| f.1)) {
                continue;
            }
            let cuts = [self.before, self.after].map(|it| it.permission_cuts(&access));
            let mut claims = ByPath::of(deed, claims.iter().copied());
            claims
                .general
                .extend(cuts.iter().flatten().map(|it| (0, it)));
            let general = self.parts(access, "", &claims.general).into_iter();
            changes.extend(general.map(|part| permission_change(access, part)));
            let mut alike: BTreeMap<([Outcome; 2], Space, Rules), Vec<String>> = BTreeMap::new();
            // A zone needs no rule to request its SPIFFE identity, so a wider deny can change the decision for the
            // identity socket even where no other decision changes.
            let identity = access
                .asks_identity(WORKLOAD_SOCKET)
                .then_some(WORKLOAD_SOCKET);
            for path in claims.paths().chain(identity).collect::<BTreeSet<_>>() {
                for part in self.parts(access, path, &claims.at(path)) {
                    alike.entry(part).or_default().push(path.to_owned());
                }
            }
            for (([before, after], space, rules), paths) in alike {
                let what = ChangeKind::Unix {
                    access,
                    paths,
                    space,
                    before,
                    after,
                };
                changes.push(change(what, rules));
            }
        }
        changes
    }

    /// The regions of the decision space in which the two policies decide an access request differently.
    fn parts(
        &self,
        access: AccessRequest,
        path: &str,
        claims: &[Held<'_>],
    ) -> Vec<([Outcome; 2], Space, Rules)> {
        let policies = [self.before.policy(), self.after.policy()];
        let same_default = self.before.meta.default_allow() == self.after.meta.default_allow();
        let Some(extent) = self.extent.between(access.source, access.target) else {
            return Vec::new();
        };
        let domain = access.domain().intersection(extent);
        // Where no rule applies, the policy's default decides. Where both policies make the same claims, no decision
        // can differ.
        let skip = |claims: &[Held<'_>], dimension: usize| {
            claims.is_empty()
                || !self.visit(claims)
                || (same_default && agree(access.deed.bits(), claims, dimension))
                || !self.visit_addresses(claims, dimension, &domain)
        };
        // If a more general decision changes in the same way, only that one is listed.
        let general = match path {
            "" => access
                .deed
                .follows()
                .map(|(deed, _)| AccessRequest { deed, ..access }),
            _ => Some(access),
        };
        let mut parts = Parts::new(join);
        survey(claims, &domain, &skip, &mut |space, _| {
            let Some(at) = space.point() else { return };
            let [was, is] = policies.map(|policy| access.ask_of_path(&policy, &at, path));
            let outcomes = self.outcomes(access, [was, is]);
            let is_alike = |general: AccessRequest| {
                outcomes == self.outcomes(general, policies.map(|p| general.ask(&p, &at)))
            };
            // A decision that no rule makes differs only if the policies' `default` attribute does, which is listed
            // once as a setting.
            let by_rule = (was.rule, is.rule) != (0, 0);
            if outcomes[0] != outcomes[1] && by_rule && !general.is_some_and(is_alike) {
                parts.push(outcomes, space, (rule(&was), rule(&is)));
            }
        });
        parts.finish()
    }

    /// The outcomes of the old and the new decision. Permissive zones are compared as if enforcing, except where a deny
    /// begins or ceases to stop what they would let pass.
    fn outcomes(&self, access: AccessRequest, [was, is]: [Decision; 2]) -> [Outcome; 2] {
        let outcome = |policy: &Compiled, own: &Decision, other: &Decision| {
            let is_logged = (own.reason, other.reason)
                == (Reason::NoPermission, Reason::DeniedByRule)
                && access.is_relaxed(&policy.policy());
            if is_logged {
                Outcome::Told
            } else {
                Outcome::of(own)
            }
        };
        [
            outcome(self.before, &was, &is),
            outcome(self.after, &is, &was),
        ]
    }

    fn associations(&self, source: ScId, target: ScId, claims: &[Held<'_>]) -> Vec<Change> {
        let access = AccessRequest {
            deed: Operation::Connection,
            source,
            target,
        };
        let policies = [self.before.policy(), self.after.policy()];
        let same_default = self.before.meta.default_allow() == self.after.meta.default_allow();
        // A claim without bits does not show what it says.
        let is_plain = |(_, claim): &Held<'_>| claim.names(u16::MAX);
        let skip = |claims: &[Held<'_>], dimension: usize| {
            !claims.iter().any(|(_, claim)| claim.names(ASSOCIATE))
                || !self.visit(claims)
                || (same_default
                    && claims.iter().all(is_plain)
                    && agree(u16::MAX, claims, dimension))
                || !self.visit_addresses(claims, dimension, &access.domain())
        };
        let mut parts = Parts::new(join);
        survey(claims, &access.domain(), &skip, &mut |space, _| {
            let Some(at) = space.point() else { return };
            let [was, is] = policies.map(|policy| access.ask_association(&policy, &at));
            let outcomes = self.outcomes(access, [was, is]);
            let by_protocols = policies.map(|policy| access.needs_no_sctp_rule(&policy, &at));
            let is_kept = by_protocols == [true, false] && outcomes[1].is_allowed();
            if outcomes[0] != outcomes[1] || is_kept {
                parts.push(outcomes, space, (rule(&was), rule(&is)));
            }
        });
        let changes = parts.finish().into_iter();
        changes
            .map(|part| permission_change(access, part))
            .collect()
    }

    fn transitions(&self, parent: ScId, binary: ScId, claims: &[Held<'_>]) -> Vec<Change> {
        let (old, new) = (self.before.policy(), self.after.policy());
        let of = |policy: usize| {
            let held = claims.iter().filter(move |(n, _)| *n == policy);
            held.map(|(_, claim)| *claim)
        };
        let said = |policy| of(policy).map(Claim::transition).collect::<BTreeSet<_>>();
        // With the same transitions in both policies, only the default can cause a difference.
        if said(0) == said(1) {
            return Vec::new();
        }
        let mut decided: BTreeMap<(Option<ScId>, Option<ScId>), Rules> = BTreeMap::new();
        let mut found = Vec::new();
        for job in jobs(&[conditions(of(0)), conditions(of(1))], &ProcessFilter::ANY) {
            let of = |policy: &Policy<'_>| policy.transition_of(&job.instance(), parent, binary);
            let (was, is) = (of(&old), of(&new));
            let became = |t: &dsi_engine::Transition| (!t.decision.is_refusal()).then_some(t.scid);
            // A decision that no rule makes differs only if the policies' `default` attribute does, which is listed
            // once as a setting.
            let by_rule = (was.decision.rule, is.decision.rule) != (0, 0);
            let outcome = (became(&was), became(&is));
            if by_rule && outcome.0 != outcome.1 {
                let rules = decided.entry(outcome).or_default();
                join(rules, (rule(&was.decision), rule(&is.decision)));
            }
            found.push((job, (outcome, by_rule)));
        }
        let mut descriptions = describe_outcomes(&found);
        let changes = decided.into_iter().map(|((before, after), rules)| {
            let what = ChangeKind::Transition {
                parent,
                binary,
                before,
                after,
                jobs: descriptions
                    .remove(&((before, after), true))
                    .unwrap_or_default(),
            };
            change(what, rules)
        });
        changes.collect()
    }

    fn hostings(&self, scid: ScId, claims: &[Held<'_>]) -> Vec<Change> {
        // Hosting depends only on the node, as a system permission does.
        let domain = AccessRequest {
            deed: Operation::Chroot,
            source: scid,
            target: ScId::KERNEL,
        }
        .domain();
        let lowest = |claims: &[Held<'_>], policy: usize| {
            let held = claims.iter().filter(|(n, _)| *n == policy);
            held.map(|(_, claim)| claim.rule).min()
        };
        let firsts = [lowest(claims, 0), lowest(claims, 1)];
        let mut parts = Parts::new(join);
        survey(claims, &domain, &|_, _| false, &mut |space, covering| {
            let Some(at) = space.point() else { return };
            let [was, is] = [self.before, self.after]
                .map(|policy| !policy.policy().hosting(at.source_node, scid).is_refusal());
            if was != is {
                // As in the answer to a question, the change names the hosting rule for the node, or else the zone's
                // first hosting rule.
                let rule = |n: usize| BTreeSet::from_iter(lowest(covering, n).or(firsts[n]));
                parts.push(is, space, (rule(0), rule(1)));
            }
        });
        let changes = parts.finish().into_iter().map(|(allowed, space, rules)| {
            let nodes = space.source_nodes().clone();
            let what = ChangeKind::Hosting {
                scid,
                nodes,
                allowed,
            };
            change(what, rules)
        });
        changes.collect()
    }
}

/// The sort key of a change: source, target, operation and outcomes.
fn order(what: &ChangeKind) -> impl Ord + use<> {
    let decision = match what.first() {
        ChangeKind::Permission {
            access,
            before,
            after,
            ..
        }
        | ChangeKind::Unix {
            access,
            before,
            after,
            ..
        } => Some((access.deed, *before, *after)),
        _ => None,
    };
    (what.ends(), decision)
}

/// Lists a change once for each pair of zones if there are few pairs, and otherwise once for all pairs.
fn listed(what: &ChangeKind, pairs: Pairs) -> Vec<ChangeKind> {
    let mut each = pairs
        .iter()
        .map(|(source, target)| what.between(source, target));
    if pairs.count() <= FEW_PAIRS {
        return each.collect();
    }
    let first = each.next().map(Box::new);
    drop(each);
    Vec::from_iter(first.map(|what| ChangeKind::Group { pairs, what }))
}

/// The ports at which the socket label may change.
fn edges(policy: &Compiled, protocol: u8) -> impl Iterator<Item = u32> {
    policy
        .labels()
        .into_iter()
        .filter(move |e| e.protocol == protocol)
        .flat_map(|e| {
            let first = u32::from(e.port);
            [first, first + u32::from(!port_mask(e.prefix)) + 1]
        })
}

fn labels(before: &Compiled, after: &Compiled) -> Vec<Change> {
    let (old, new) = (before.policy(), after.policy());
    let mut changes = Vec::new();
    for protocol in [6, 17] {
        // Starts at port 1, because a socket that is bound to no port gets no label.
        let mut starts = BTreeSet::from([1]);
        starts.extend(edges(before, protocol).chain(edges(after, protocol)));
        let mut found: BTreeMap<(Option<ScId>, Option<ScId>), (Ranges, Rules)> = BTreeMap::new();
        let starts: Vec<u16> = starts
            .into_iter()
            .filter_map(|start| u16::try_from(start).ok())
            .filter(|start| *start != 0)
            .collect();
        for (n, first) in starts.iter().enumerate() {
            let last = starts.get(n + 1).map_or(u16::MAX, |next| next - 1);
            let (was, is) = (
                old.socket_label(protocol, *first),
                new.socket_label(protocol, *first),
            );
            let scid = |label: Option<(ScId, u32)>| label.map(|(scid, _)| scid);
            if scid(was) != scid(is) {
                let (ports, rules) = found.entry((scid(was), scid(is))).or_default();
                ports.push((u128::from(*first), u128::from(last)));
                rules.0.extend(was.map(|(_, rule)| rule));
                rules.1.extend(is.map(|(_, rule)| rule));
            }
        }
        changes.extend(found.into_iter().map(|((was, is), (ports, rules))| Change {
            what: ChangeKind::SocketLabel {
                protocol,
                ports: Set::of(ports),
                before: was,
                after: is,
            },
            before: rules.0,
            after: rules.1,
        }));
    }
    changes
}

/// The zones for which rules begin or cease to require the tunnel.
fn encryption(before: &Compiled, after: &Compiled) -> Vec<Change> {
    if after.meta.encrypts_all() {
        return Vec::new();
    }
    let (old, new) = (before.encrypted_zones(), after.encrypted_zones());
    let mut changes = Vec::new();
    for (required, with, without) in [(true, &new, &old), (false, &old, &new)] {
        let changed = with.iter().filter(|(zone, _)| !without.contains_key(zone));
        let (zones, rules): (Ranges, BTreeSet<u32>) = changed
            .map(|(zone, rule)| ((u128::from(zone.0), u128::from(zone.0)), *rule))
            .unzip();
        if !zones.is_empty() {
            let zones = Set::of(zones);
            let rules = match required {
                true => (BTreeSet::new(), rules),
                false => (rules, BTreeSet::new()),
            };
            changes.push(change(ChangeKind::Encryption { zones, required }, rules));
        }
    }
    changes
}

impl Compiled {
    /// The zones for which a rule requires the tunnel, each with that rule.
    fn encrypted_zones(&self) -> BTreeMap<ScId, u32> {
        if !self.meta.encrypts() {
            return BTreeMap::new();
        }
        let image = Image::from_validated(&self.image, self.meta);
        let entries = image.entries::<SystemEntry>().filter(|e| e.marks(ENCRYPT));
        entries
            .map(|e| (e.subject, e.rule & !CONDITIONAL))
            .collect()
    }

    fn labels(&self) -> Vec<SocketLabelEntry> {
        Image::from_validated(&self.image, self.meta)
            .entries()
            .collect()
    }
}
