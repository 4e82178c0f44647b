// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Formats zones, nodes, addresses, ports and times for people.

use super::nodes::every_node;
use super::operation::AccessRequest;
use super::set::Set;
use super::sets::{Vocabulary, addresses_of, ports_of};
use super::space::{IPV4, Space};
use crate::policy::Names;
use crate::text::rfc3339;
use dsi_engine::{Phase, ScId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::OnceLock;

/// The most members of a set that a sentence lists; JSON has all of them.
const SHOWN: usize = 6;
/// A range of nodes or ports up to this length is listed member by member.
const SHORT_RUN: u128 = 3;

/// A subset, given by its members or by its complement, whichever is shorter.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SetSummary {
    /// The subset has only the listed members.
    Only(Vec<String>),
    /// The subset has all members of the whole set except the listed ones.
    AnyBut(Vec<String>),
}

impl SetSummary {
    /// Summarizes `set` as a subset of `whole`; `None` if they are equal.
    fn of(set: &Set, whole: &Set, spell: impl Fn(&Set) -> Vec<String>) -> Option<Self> {
        Self::of_long(set, whole, |set, _| spell(set))
    }

    /// The same, where `spell` may stop after a number of members. The gaps of a long list take many more than the list.
    fn of_long(set: &Set, whole: &Set, spell: impl Fn(&Set, usize) -> Vec<String>) -> Option<Self> {
        if set == whole {
            return None;
        }
        let rest = whole.minus(set);
        let spell_both = |smaller, larger| {
            let spelt = spell(smaller, usize::MAX);
            (spell(larger, spelt.len() + 1), spelt)
        };
        let (these, others) = if set.count() <= rest.count() {
            let (others, these) = spell_both(set, &rest);
            (these, others)
        } else {
            spell_both(&rest, set)
        };
        Some(if others.len() < these.len() {
            Self::AnyBut(others)
        } else {
            Self::Only(these)
        })
    }
}

impl fmt::Display for SetSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Only(members) | Self::AnyBut(members)) = self;
        if matches!(self, Self::AnyBut(_)) {
            f.write_str("any but ")?;
        }
        let shown = members.len().min(SHOWN);
        f.write_str(&members[..shown].join(", "))?;
        match members.len() - shown {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// A period of time, which may be open at either end.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Span {
    /// The first second of the period, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The first second after the period, in RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.from, &self.until) {
            (None, None) => f.write_str("always"),
            (Some(from), None) => write!(f, "from {from} on"),
            (None, Some(until)) => write!(f, "until {until}"),
            (Some(from), Some(until)) => write!(f, "from {from} until {until}"),
        }
    }
}

/// Formats values with the names of one policy, or of two that are compared.
#[derive(Clone, Debug)]
pub struct Describer<'n> {
    names: &'n Names,
    /// The names of the old policy, which may differ from the new policy's.
    before: Option<&'n Names>,
    /// The ScIDs whose zone name belongs to a different ScID in the other of the two compared policies.
    moved: BTreeSet<u32>,
    /// Cache of [`Self::vocabularies`].
    vocabularies: OnceLock<[Vocabulary; 2]>,
}

impl<'n> Describer<'n> {
    /// Creates a describer with the names of one policy.
    pub fn of(names: &'n Names) -> Self {
        Self {
            names,
            before: None,
            moved: BTreeSet::new(),
            vocabularies: OnceLock::new(),
        }
    }

    /// Creates a describer for an old and a new policy. A name that has moved to another ScID is shown with its number.
    pub fn of_both(before: &'n Names, names: &'n Names) -> Self {
        let by_name: BTreeMap<&str, u32> =
            before.contexts().map(|(scid, name)| (name, scid)).collect();
        let moved = names
            .contexts()
            .filter_map(|(scid, name)| by_name.get(name).map(|other| (scid, *other)))
            .filter(|(scid, other)| scid != other)
            .flat_map(|(scid, other)| [scid, other])
            .collect();
        Self {
            names,
            before: Some(before),
            moved,
            vocabularies: OnceLock::new(),
        }
    }

    /// Formats a zone, or `outside`.
    pub fn zone(&self, scid: ScId) -> String {
        let now = self.names.zone(scid.0);
        let before = self.before.and_then(|names| names.zone(scid.0));
        // The ScID of a class appears in no document.
        let number = || match self
            .names
            .class(scid.0)
            .or_else(|| self.before?.class(scid.0))
        {
            Some(range) => format!("ScIDs from {}", range.first_zone),
            None => format!("ScID {scid}"),
        };
        match (now, before) {
            (Some(now), Some(before)) if now != before => {
                format!("{now} ({}, before: {before})", number())
            }
            (Some(name), _) | (None, Some(name)) if self.moved.contains(&scid.0) => {
                format!("{name} ({})", number())
            }
            (Some(name), _) | (None, Some(name)) => name,
            (None, None) => format!("ScID {scid}"),
        }
    }

    /// Summarizes a set of zones: short ranges by name, and long ranges by number.
    pub fn zones(&self, set: &Set) -> SetSummary {
        let mut spelt = Vec::new();
        for (first, last) in set.ranges() {
            let run = (*first..=*last).filter_map(|n| u32::try_from(n).ok());
            if last - first < SHOWN as u128 {
                spelt.extend(run.map(|scid| self.zone(ScId(scid))));
            } else {
                spelt.push(format!("ScIDs {first}-{last}"));
            }
        }
        SetSummary::Only(spelt)
    }

    /// Formats a node.
    pub(crate) fn node(&self, snid: u32) -> String {
        let name = self.names.node(snid);
        match name.or_else(|| self.before.and_then(|names| names.node(snid))) {
            Some(name) => name.to_owned(),
            None => snid.to_string(),
        }
    }

    /// Summarizes a set of nodes; `None` if it equals `whole`.
    pub fn nodes(&self, set: &Set, whole: &Set) -> Option<SetSummary> {
        let node = |n: u128| u32::try_from(n).map_or_else(|_| n.to_string(), |n| self.node(n));
        SetSummary::of(set, whole, |set| runs(set, node))
    }

    /// Summarizes a subset of all possible nodes.
    pub fn all_nodes(&self, set: &Set) -> Option<SetSummary> {
        self.nodes(set, &every_node())
    }

    /// Describes a subset of all possible nodes, with a leading blank; empty if it has all.
    pub fn on_nodes(&self, set: &Set) -> String {
        let plural = if set.only().is_some() { "" } else { "s" };
        match self.all_nodes(set) {
            Some(SetSummary::AnyBut(others)) => {
                format!(" on any node but {}", SetSummary::Only(others))
            }
            Some(nodes) => format!(" on node{plural} {nodes}"),
            None => String::new(),
        }
    }

    /// Formats a set as ports and port ranges.
    pub fn port_list(&self, set: &Set) -> Vec<String> {
        runs(set, |port| port.to_string())
    }

    /// Summarizes a set of addresses as networks; `None` if it equals `whole`.
    pub fn addresses(&self, set: &Set, whole: &Set) -> Option<SetSummary> {
        SetSummary::of_long(set, whole, networks)
    }

    /// Summarizes a set of ports; `None` if it equals `whole`. The word `none` stands for packets without a port.
    pub fn ports(&self, set: &Set, whole: &Set) -> Option<SetSummary> {
        SetSummary::of(set, whole, ports)
    }

    /// Like [`Self::addresses`], with the names of the policy's sets. It is for people; JSON has the members.
    pub fn named_addresses(&self, set: &Set, whole: &Set) -> Option<SetSummary> {
        let [names, _] = self.vocabularies();
        SetSummary::of_long(set, whole, |set, most| {
            names.spell(set, |part| networks(part, most))
        })
    }

    /// Formats ports with the names of the policy's sets.
    pub fn named_ports(&self, set: &Set) -> Vec<String> {
        let [_, names] = self.vocabularies();
        names.spell(set, ports)
    }

    /// The named sets of addresses and of ports.
    fn vocabularies(&self) -> &[Vocabulary; 2] {
        let (sets, before) = (&self.names.sets, self.before.map(|names| &names.sets));
        self.vocabularies.get_or_init(|| {
            [
                Vocabulary::of(
                    &sets.addresses,
                    before.map(|it| &it.addresses),
                    addresses_of,
                ),
                Vocabulary::of(&sets.ports, before.map(|it| &it.ports), ports_of),
            ]
        })
    }

    /// Lists a set of lifecycle phases; `None` if it equals `whole`.
    pub fn phases(&self, set: &Set, whole: &Set) -> Option<Vec<&'static str>> {
        let phases = Phase::ALL.iter();
        let within = phases.filter(|phase| set.contains(u128::from(phase.number())));
        (set != whole).then(|| within.map(|phase| phase.name()).collect())
    }

    /// Lists a set of times as periods; `None` if it equals `whole`.
    pub fn times(&self, set: &Set, whole: &Set) -> Option<Vec<Span>> {
        let last = whole.ranges().last().map(|(_, last)| *last);
        let span = |(first, end): &(u128, u128)| Span {
            from: (Some(*first) != whole.first()).then(|| rfc3339(*first)),
            until: (Some(*end) != last).then(|| rfc3339(end.saturating_add(1))),
        };
        (set != whole).then(|| set.ranges().iter().map(span).collect())
    }

    /// Describes the phases and times of `space`, with a leading blank; empty if they equal those of `whole`.
    pub fn when(&self, space: &Space, whole: &Space) -> String {
        let mut text = String::new();
        if let Some(phases) = self.phases(space.phases(), whole.phases()) {
            text += &format!(" in phase {}", phases.join(" or "));
        }
        if let Some(times) = self.times(space.times(), whole.times()) {
            let times: Vec<String> = times.iter().map(Span::to_string).collect();
            text += &format!(" {}", times.join(" and "));
        }
        text
    }

    /// Describes the source and target of a request, with the limits that distinguish `space` from `whole`.
    pub fn ends(&self, access: &AccessRequest, space: &Space, whole: &Space) -> (String, String) {
        let names = [access.source, access.target].map(|scid| self.zone(scid));
        self.ends_called(names, access, space, whole)
    }

    /// Like [`Self::ends`], with the given words for the two zones.
    pub fn ends_called(
        &self,
        [source, target]: [String; 2],
        access: &AccessRequest,
        space: &Space,
        whole: &Space,
    ) -> (String, String) {
        let [from, to] = access.port_dimensions().map(|port| {
            ports_text(SetSummary::of(&space.0[port], &whole.0[port], |set| {
                self.named_ports(set)
            }))
        });
        let end = |scid: ScId, name: String, nodes: &Set, all: &Set| match scid {
            ScId::OUTSIDE => match self.named_addresses(space.addresses(), whole.addresses()) {
                None => "outside".to_owned(),
                Some(SetSummary::Only(only)) if only.len() == 1 => format!("outside:{}", only[0]),
                Some(brief) => format!("outside ({brief})"),
            },
            _ => match self.nodes(nodes, all) {
                None => name,
                Some(SetSummary::Only(only)) if only.len() == 1 => format!("{name}@{}", only[0]),
                Some(brief) => format!("{name} on nodes {brief}"),
            },
        };
        (
            end(
                access.source,
                source,
                space.source_nodes(),
                whole.source_nodes(),
            ) + &from,
            end(
                access.target,
                target,
                space.target_nodes(),
                whole.target_nodes(),
            ) + &to,
        )
    }
}

fn ports(set: &Set) -> Vec<String> {
    let mut spelt = runs(&set.minus(&Set::one(0)), |port| port.to_string());
    spelt.extend(set.contains(0).then(|| "none".to_owned()));
    spelt
}

fn ports_text(brief: Option<SetSummary>) -> String {
    match brief {
        None => String::new(),
        Some(SetSummary::Only(only)) if only == ["none"] => " without a port".to_owned(),
        Some(SetSummary::AnyBut(but)) if but == ["none"] => " with a port".to_owned(),
        Some(brief) => format!(" port {brief}"),
    }
}

/// Formats ranges of numbers. The members of a short range are listed by name.
fn runs(set: &Set, call: impl Fn(u128) -> String) -> Vec<String> {
    let mut spelt = Vec::new();
    for (first, last) in set.ranges() {
        if last - first < SHORT_RUN {
            spelt.extend((*first..=*last).map(&call));
        } else {
            spelt.push(format!("{first}-{last}"));
        }
    }
    spelt
}

/// The fewest networks that hold these addresses and no other, IPv4 first. It stops after `most`.
fn networks(set: &Set, most: usize) -> Vec<String> {
    let ipv4 = Set::range(IPV4.0, IPV4.1);
    let mut spelt = Vec::new();
    for (part, width, is_ipv4) in [
        (set.intersection(&ipv4), 32, true),
        (set.minus(&ipv4), 128, false),
    ] {
        // All of IPv6 is shown as one network, although the IPv4-mapped addresses lie inside it.
        let part = if !is_ipv4 && part == Set::range(0, u128::MAX).minus(&ipv4) {
            Set::range(0, u128::MAX)
        } else {
            part
        };
        for (first, last) in part.ranges() {
            let mut next = Some(*first);
            while let Some(start) = next.filter(|start| start <= last && spelt.len() < most) {
                let aligned = start.trailing_zeros().min(width);
                let fitting = match (last - start).checked_add(1) {
                    Some(len) => len.ilog2(),
                    None => 128,
                };
                let bits = aligned.min(fitting);
                let address = if is_ipv4 {
                    // The low 32 bits of the number are the IPv4 address.
                    IpAddr::V4(Ipv4Addr::from_bits(start as u32))
                } else {
                    IpAddr::V6(Ipv6Addr::from_bits(start))
                };
                spelt.push(match width - bits {
                    prefix if prefix == width => address.to_string(),
                    prefix => format!("{address}/{prefix}"),
                });
                next = 1_u128
                    .checked_shl(bits)
                    .and_then(|len| start.checked_add(len));
            }
        }
    }
    spelt
}
