// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Learns the attribute `protocols`, so that a zone which needs VRRP or SCTP does not get `create_unmediated`.
//! SCTP with ports is learned like TCP, and its rules cover what this module has seen of their zones.

use std::collections::BTreeMap;

use dsi_engine::{
    ScId, SnId,
    protocols::{SCTP, VRRP},
};
use dsp_schema::analysis::{
    End, Grant, Obstacle, ProtocolAnalysis, ProtocolQuestion, Verdict, When,
};

use super::{
    learner::{Learner, united},
    occurrences::Occurrences,
    rejected::REJECTED,
};
use crate::{
    event::{
        denial::Denial,
        protocol::{applies, ends, is_unmediated_socket, question},
        query::asked,
    },
    flows::live::LiveFlow,
    policy::NamedPolicy,
};

/// The maximum number of distinct accesses for which an address outside gets a rule. Anyone can send from there.
const MAX_ACCESSES: usize = 1000;

const ANNOUNCES: &str = "a zone with vrrp and net_admin needs no rule to announce its addresses; if this denial \
     continues with those, grant the permission by hand";

const UNKNOWN_PEER: &str = "the sender's node does not know the zone at the other end; in permissive mode the \
     receiver's node logs it";

/// The accesses that need a rule for a protocol.
#[derive(Default)]
pub(super) struct ProtocolAccesses {
    wanted: BTreeMap<ProtocolQuestion, (Grant, Occurrences)>,
    /// For each zone and node, an event about a socket that no protocol names, and all such events. They wait until it
    /// is known whether the zone gets VRRP.
    other_sockets: BTreeMap<(ScId, SnId), (Denial, Occurrences)>,
    /// For each zone, the description and all events of its SCTP packets that [name no peer](Denial::lacks_peer_zone).
    without_peer: BTreeMap<ScId, (String, Occurrences)>,
}

impl Learner<'_> {
    /// Learns from an event if it concerns the rules for protocols, and returns whether it does.
    pub(super) fn take_protocol(&mut self, event: &Denial) -> bool {
        if let Some(question) = question(event, self.policy) {
            self.want_protocol(event, question, &When::default(), &Occurrences::of(event));
            return true;
        }
        let is_held = is_unmediated_socket(event);
        if is_held {
            let held = self.protocols.other_sockets.entry(event.source());
            let (_, seen) = held.or_insert_with(|| (event.clone(), Occurrences::default()));
            seen.note(event);
        }
        is_held
    }

    /// Keeps an event that names no peer until it is known whether other events do.
    pub(super) fn hold_without_peer(&mut self, event: &Denial, seen: &Occurrences) {
        let new = (self.what(event), Occurrences::default());
        let held = self.protocols.without_peer.entry(event.source().0);
        held.or_insert(new).1.add(seen);
    }

    /// Counts events under a learned association of a zone, if it has one. With `inside`, its other end must be a zone.
    fn count_under_association(&mut self, zone: ScId, inside: bool, seen: &Occurrences) -> bool {
        let found = self.associations.iter_mut().find(|(question, _)| {
            question.scope().is_some_and(|(it, _)| {
                let ends = [it.source, it.target];
                ends.contains(&zone) && !(inside && ends.contains(&ScId::OUTSIDE))
            })
        });
        found.map(|(_, all)| all.add(seen)).is_some()
    }

    /// The same for a flow, as the `active` policy has recorded it and with this policy's ScIDs.
    pub(super) fn take_protocol_flow(
        &mut self,
        [recorded, flow]: [&LiveFlow; 2],
        (active, in_force): (&NamedPolicy, &ProtocolAnalysis<'_>),
        when: &When,
        event: &Denial,
        seen: &Occurrences,
    ) -> bool {
        let question = flow.as_protocol();
        if flow.fault.is_some() || flow.is_association() || !applies(&question, self.policy) {
            return false;
        }
        let is_allowed = self.protocol_analysis.answer(&question, when).goes_ahead();
        let now = in_force.answer(&recorded.as_protocol(), when);
        let is_blocked =
            now.verdict() == Verdict::Denied && !active.is_permissive() && !self.options.enforced;
        let why = if is_blocked {
            Some("the active policy denies it; --enforced includes it")
        } else {
            let is_unknown = flow.lacks_address() && question.target.is_some();
            is_unknown.then_some("its outside address was not recorded")
        };
        match why.filter(|_| !is_allowed) {
            Some(why) => self.leave_out(self.what(event), why.to_owned(), seen.count),
            None => self.want_protocol(event, question, when, seen),
        }
        true
    }

    fn want_protocol(
        &mut self,
        event: &Denial,
        mut question: ProtocolQuestion,
        when: &When,
        seen: &Occurrences,
    ) {
        // An `<allow>` names no nodes.
        for end in [&mut question.source]
            .into_iter()
            .chain(&mut question.target)
        {
            end.node = SnId::NONE;
        }
        if let Some((_, all)) = self.protocols.wanted.get_mut(&question) {
            return all.add(seen);
        }
        let analysis = &self.protocol_analysis;
        let allows = |policy| {
            matches!(
                ProtocolAnalysis::new(policy).missing(&question, when),
                Ok(None)
            )
        };
        let why = match analysis.missing(&question, when) {
            Ok(None) => return self.account.allowed += seen.count,
            Ok(Some(_)) if self.rejected.as_ref().is_some_and(allows) => REJECTED.to_owned(),
            Ok(Some(exact)) => {
                let mut wider = question;
                for end in [&mut wider.source].into_iter().chain(&mut wider.target) {
                    self.options.wider.widen(end);
                }
                // A network that holds a denied address is not proposed.
                let (question, grant) = match analysis.missing(&wider, when) {
                    Ok(Some(grant)) => (wider, grant),
                    _ => (question, exact),
                };
                let wanted = &mut self.protocols.wanted;
                let is_outside = far(&question).is_some_and(|end| end.scid == ScId::OUTSIDE);
                if !is_outside || wanted.len() < MAX_ACCESSES || wanted.contains_key(&question) {
                    let (_, all) = wanted
                        .entry(question)
                        .or_insert((grant, Occurrences::default()));
                    return all.add(seen);
                }
                format!(
                    "limit of {MAX_ACCESSES} rules reached for protocols; --ipv4-networks produces fewer rules"
                )
            }
            Err(Obstacle::Denied { rule }) => {
                format!(
                    "explicitly denied by {}",
                    self.policy.rule_in_words(rule, self.name)
                )
            }
            Err(other) => other.to_string(),
        };
        self.leave_out(self.what(event), why, seen.count);
    }

    /// The rules for protocols, each with its events. The sockets that these do not cover are then learned as usual.
    pub(super) fn protocol_rules(&mut self) -> Vec<(Grant, Occurrences)> {
        let ProtocolAccesses {
            mut wanted,
            other_sockets,
            without_peer,
        } = std::mem::take(&mut self.protocols);
        wanted.retain(|it, (_, seen)| {
            let is_socket = it.protocol == SCTP && it.target.is_none();
            !(is_socket && self.count_under_association(it.source.scid, false, seen))
        });
        for (zone, (what, seen)) in without_peer {
            if !self.count_under_association(zone, true, &seen) {
                self.leave_out(what, UNKNOWN_PEER.to_owned(), seen.count);
            }
        }
        for ((zone, _), (event, seen)) in other_sockets {
            let vrrp = ProtocolQuestion::new(VRRP, End::of(zone, SnId::NONE), None);
            let has_vrrp = applies(&vrrp, self.policy)
                && self
                    .protocol_analysis
                    .answer(&vrrp, &When::default())
                    .goes_ahead();
            match has_vrrp || wanted.keys().any(|it| covers(it, &vrrp)) {
                true => self.leave_out(self.what(&event), ANNOUNCES.to_owned(), seen.count),
                false => self.learn(&event, asked(&event, Some(self.policy)), &seen),
            }
        }

        // The accesses that say most about the rule come first, and their rules may cover the others.
        let mut wanted = Vec::from_iter(wanted);
        wanted.sort_by_key(|(it, _)| (!it.opens, it.target.is_none()));
        let mut by_subject: BTreeMap<_, Vec<(ProtocolQuestion, Grant, Occurrences)>> =
            BTreeMap::new();
        for (question, (grant, seen)) in wanted {
            let needed = by_subject.entry(subject(&question)).or_default();
            match needed.iter_mut().find(|(it, ..)| covers(it, &question)) {
                Some((.., all)) => all.add(&seen),
                None => needed.push((question, grant, seen)),
            }
        }
        let mut needed = Vec::from_iter(by_subject.into_values().flatten());
        needed.sort_by(|a, b| a.1.cmp(&b.1));
        let rules = needed.into_iter().map(|(_, grant, seen)| (grant, seen));
        united(rules.collect())
    }
}

/// The protocol, and the zone whose socket is checked.
fn subject(question: &ProtocolQuestion) -> (u8, Option<End>) {
    (question.protocol, ends(question).map(|(zone, _)| zone))
}

fn far(question: &ProtocolQuestion) -> Option<End> {
    ends(question)?.1
}

/// Whether the rule for one access makes a rule for another unnecessary. An SCTP packet that opens nothing does not
/// show which end is the client, so without one that does, each sender gets its own rule.
fn covers(rule: &ProtocolQuestion, other: &ProtocolQuestion) -> bool {
    let is_directed = other.opens || (other.protocol == SCTP && !rule.opens);
    subject(rule) == subject(other)
        && (other.target.is_none() || (far(rule) == far(other) && !is_directed))
}
