// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The values: numbers, names, ports, words and lists of permissions. Beside the canonical spelling of `dsp.xsd` it accepts
//! unambiguous variants: commas in lists, keywords in any letter case, netmasks and time zone offsets.

use super::elements::Value;
use super::reader::Reader;
use crate::diagnostics::{DiagnosticKind, Id, MAX_ERRORS, Report, bad_word, nearest, shown};
use crate::language::{MAX_NAME, UNSELECTED};
use crate::policy::Permissions;
use crate::policy::{Nodes, Zones};
use crate::text::{is_blank, is_separator};
use dsi_engine::{Phase, ScId, SnId};
use roxmltree::Node;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The most declared names that are searched for a suggestion.
const MOST_SUGGESTED: usize = 100_000;
/// The years 2000 to 9999, in seconds since 1970.
const TIMES: Range<u64> = 946_684_800..253_402_300_800;

/// Which ScIDs an element may name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Zone {
    Inside,
    InsideOrOutside,
}

/// The result of parsing a numeral.
pub(super) enum Numeral {
    Not,
    Malformed,
    TooLarge,
    Number(u64),
}

impl Reader<'_> {
    /// The bits of `<grant>` and `<deny>`; a rule with neither denies all.
    pub(super) fn permissions(
        &mut self,
        grant: Option<Node<'_, '_>>,
        deny: Option<Node<'_, '_>>,
        what: &str,
        names: &[(&'static str, u16)],
    ) -> Option<Permissions> {
        if grant.is_none() && deny.is_none() {
            return Some(Permissions {
                grant: 0,
                deny: names.iter().fold(0, |bits, (_, bit)| bits | bit),
            });
        }
        let grant = grant.map_or(Some(0), |node| self.permission_list(node, what, names));
        let deny = deny.map_or(Some(0), |node| self.permission_list(node, what, names));
        Some(Permissions {
            grant: grant?,
            deny: deny?,
        })
    }

    pub(super) fn permission_list(
        &mut self,
        node: Node<'_, '_>,
        what: &str,
        names: &[(&'static str, u16)],
    ) -> Option<u16> {
        let value = self.value(node)?;
        let mut bits = Some(0);
        for (word, span) in self.words(&value) {
            match names
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(word))
            {
                Some((_, bit)) => bits = bits.map(|bits| bits | bit),
                None => {
                    let known: Vec<&'static str> = names.iter().map(|(name, _)| *name).collect();
                    bits = self.none(bad_word(what, word, &known), span);
                }
            }
        }
        bits
    }

    /// The words of a value. Each has its own location, unless the source spells the value differently, as with
    /// character references.
    pub(super) fn words<'v>(
        &self,
        value: &'v Value,
    ) -> impl Iterator<Item = (&'v str, Range<usize>)> + use<'v> {
        let literal = self.source.text().get(value.span.clone()) == Some(value.text.as_str());
        let words = value
            .text
            .split(is_separator)
            .filter(|word| !word.is_empty());
        words.map(move |word| {
            let at = word.as_ptr() as usize - value.text.as_ptr() as usize;
            let span = if literal {
                value.span.start + at..value.span.start + at + word.len()
            } else {
                value.span.clone()
            };
            (word, span)
        })
    }

    /// The one zone that an element names.
    pub(super) fn scid(&mut self, node: Node<'_, '_>, zone: Zone) -> Option<ScId> {
        let value = self.value(node)?;
        self.scid_of(&value, zone, node.tag_name().name())
    }

    /// The zones that an element names, by a number or by the name of one, a range or a group.
    pub(super) fn zones(&mut self, node: Node<'_, '_>, zone: Zone) -> Option<Zones> {
        let value = self.value(node)?;
        self.zones_of(&value, zone, node.tag_name().name())
    }

    /// The one ScID that a value gives by number or name. `what` names the value in error messages.
    pub(crate) fn scid_of(&mut self, value: &Value, zone: Zone, what: &str) -> Option<ScId> {
        let zones = self.zones_of(value, zone, what)?;
        match zones.only() {
            Some(scid) => Some(scid),
            None => {
                let kind = DiagnosticKind::SeveralZones {
                    found: value.text.clone(),
                    zones: zones.count(),
                };
                self.none(kind, value.span.clone())
            }
        }
    }

    pub(super) fn zones_of(&mut self, value: &Value, zone: Zone, what: &str) -> Option<Zones> {
        let zones = match numeral(&value.text) {
            Numeral::Not => match value.text.as_str() {
                "default" => Zones::one(ScId::DEFAULT),
                "outside" => Zones::one(ScId::OUTSIDE),
                name => match self.declared.zones_of.get(name) {
                    Some(zones) => {
                        let zones = zones.clone();
                        self.declared.note_use(Id::ScId, &value.text);
                        zones
                    }
                    None => return self.unknown_name(Id::ScId, value),
                },
            },
            Numeral::Number(found @ 0..=1) => {
                return self.none(DiagnosticKind::Reserved { found }, value.span.clone());
            }
            number => {
                let scid = self.in_range(Id::ScId, number, value)?;
                let before = self.faults.len();
                self.declared(scid, value.span.clone());
                if self.faults.len() > before {
                    return None;
                }
                Zones::one(ScId(scid))
            }
        };
        if zones.is_outside() && zone == Zone::Inside {
            let element = what.to_owned();
            return self.none(
                DiagnosticKind::OutsideNotAllowed { element },
                value.span.clone(),
            );
        }
        Some(zones)
    }

    /// Reads an optional element of nodes: any node if it is absent, and `None` if it is invalid.
    pub(super) fn optional_nodes(&mut self, node: Option<Node<'_, '_>>) -> Option<Nodes> {
        match node {
            Some(node) => self.nodes_named(node),
            None => Some(Nodes::any()),
        }
    }

    /// The nodes that an element names, by a number or by the name of one or of a group.
    pub(super) fn nodes_named(&mut self, node: Node<'_, '_>) -> Option<Nodes> {
        let value = self.value(node)?;
        self.nodes_of(&value)
    }

    pub(super) fn nodes_of(&mut self, value: &Value) -> Option<Nodes> {
        match numeral(&value.text) {
            Numeral::Not => match self.declared.nodes_of.get(&value.text) {
                Some(nodes) => {
                    let nodes = nodes.clone();
                    self.declared.note_use(Id::SnId, &value.text);
                    Some(nodes)
                }
                None => self.unknown_name(Id::SnId, value),
            },
            number => self
                .in_range(Id::SnId, number, value)
                .and_then(SnId::node)
                .map(Nodes::one),
        }
    }

    /// The one SnID that a value gives by number or name.
    pub(crate) fn snid_of(&mut self, value: &Value) -> Option<SnId> {
        let nodes = self.nodes_of(value)?;
        match nodes.only() {
            Some(snid) => Some(snid),
            None => {
                let kind = DiagnosticKind::SeveralNodes {
                    found: value.text.clone(),
                    nodes: nodes.count(),
                };
                self.none(kind, value.span.clone())
            }
        }
    }

    pub(super) fn unknown_name<T>(&mut self, id: Id, value: &Value) -> Option<T> {
        if id == Id::ScId && value.text == UNSELECTED {
            return self.without_unselected_zone(value);
        }
        if !is_name(&value.text) {
            return self.none(
                DiagnosticKind::BadId {
                    id,
                    found: shown(&value.text),
                },
                value.span.clone(),
            );
        }
        if id == Id::ScId && self.declared.sets.addresses.contains_key(&value.text) {
            self.faults.push(Report::new(
                "set-as-zone",
                format!("{} is a set of addresses, not a zone", value.text),
                "name it in from or to, or name outside here and the set in an <address>",
                value.span.clone(),
            ));
            return None;
        }
        // Each suggestion of a similar name searches all declared names, so none is made if there are very many errors
        // or names.
        let names = self.declared.zones_of.len()
            + self.declared.nodes_of.len()
            + self.declared.sets.addresses.len();
        let nearest = match id {
            _ if self.faults.len() > MAX_ERRORS || names > MOST_SUGGESTED => None,
            Id::ScId => {
                let predeclared = ["default", "outside"].into_iter();
                nearest(
                    &value.text,
                    self.declared
                        .zones_of
                        .keys()
                        .chain(self.declared.sets.addresses.keys())
                        .map(String::as_str)
                        .chain(predeclared),
                )
            }
            Id::SnId => nearest(
                &value.text,
                self.declared.nodes_of.keys().map(String::as_str),
            ),
        };
        let nearest = nearest.map(str::to_owned);
        self.none(
            DiagnosticKind::UnknownName {
                id,
                found: shown(&value.text),
                nearest,
            },
            value.span.clone(),
        )
    }

    pub(super) fn in_range(&mut self, id: Id, number: Numeral, value: &Value) -> Option<u32> {
        let (low, high) = match id {
            Id::ScId => (ScId::DEFAULT.0, ScId::OUTSIDE.0 - 1),
            Id::SnId => (1, SnId::MAX),
        };
        let kind = match number {
            Numeral::Number(n) if n >= u64::from(low) && n <= u64::from(high) => {
                return u32::try_from(n).ok();
            }
            Numeral::Number(_) | Numeral::TooLarge => DiagnosticKind::OutOfRange {
                id,
                found: shown(&value.text),
            },
            Numeral::Malformed => DiagnosticKind::BadNumber {
                found: shown(&value.text),
            },
            Numeral::Not => DiagnosticKind::BadId {
                id,
                found: shown(&value.text),
            },
        };
        self.none(kind, value.span.clone())
    }

    pub(crate) fn ports(&mut self, value: &Value) -> Option<(u16, u16)> {
        let port = |text: &str| match numeral(text) {
            Numeral::Number(n) => u16::try_from(n).ok().filter(|port| *port != 0),
            _ => None,
        };
        let (first, last) = match value.text.split_once('-') {
            Some((first, last)) => (port(first), port(last)),
            None => (port(&value.text), port(&value.text)),
        };
        let (Some(first), Some(last)) = (first, last) else {
            return self.none(
                DiagnosticKind::BadPort {
                    found: shown(&value.text),
                },
                value.span.clone(),
            );
        };
        if first > last {
            return self.none(
                DiagnosticKind::PortsReversed { first, last },
                value.span.clone(),
            );
        }
        Some((first, last))
    }

    /// The bits of phases that an attribute of an element names.
    pub(super) fn phases(&mut self, value: &Value, node: Node<'_, '_>) -> Option<u8> {
        if value.text.chars().all(is_separator) {
            let kind = bad_word("phase", "", &phase_names());
            return self.none(kind, self.tag(node));
        }
        let mut bits = Some(0);
        for (word, span) in self.words(value) {
            let phase = self.phase(&Value {
                text: word.to_owned(),
                span,
            });
            bits = bits
                .zip(phase)
                .map(|(bits, phase)| bits | 1 << phase.number());
        }
        bits
    }

    /// Reads the name of one lifecycle phase of a node.
    pub(crate) fn phase(&mut self, value: &Value) -> Option<Phase> {
        match Phase::from_name(&value.text.to_ascii_lowercase()) {
            Some(phase) => Some(phase),
            None => {
                let kind = bad_word("phase", &value.text, &phase_names());
                self.none(kind, value.span.clone())
            }
        }
    }

    /// A time in RFC 3339, from the year 2000 on and in whole seconds, as seconds since 1970.
    pub(crate) fn time(&mut self, value: &Value) -> Option<u64> {
        let seconds = |text: &str| {
            // A leap second, which the kernel's clock does not have, is parsed as a fraction.
            let time = OffsetDateTime::parse(text, &Rfc3339)
                .ok()
                .filter(|time| time.nanosecond() == 0)?;
            u64::try_from(time.unix_timestamp())
                .ok()
                .filter(|seconds| TIMES.contains(seconds))
        };
        match seconds(&value.text) {
            None if seconds(&format!("{}Z", value.text)).is_some() => {
                let found = shown(&value.text);
                self.none(DiagnosticKind::NoTimeZone { found }, value.span.clone())
            }
            Some(seconds) => Some(seconds),
            None => {
                let found = shown(&value.text);
                self.none(DiagnosticKind::BadTime { found }, value.span.clone())
            }
        }
    }

    /// An address, or a network as its first address and the length of its prefix.
    pub(crate) fn network(&mut self, value: &Value) -> Option<(IpAddr, u8)> {
        let text = value.text.as_str();
        let spaced = || {
            text.split_once(is_blank)
                .filter(|(_, mask)| mask.contains('.'))
        };
        let (address, bits) = match text.split_once('/').or_else(spaced) {
            Some((address, bits)) => match bits.trim_start_matches(is_blank).parse::<Ipv4Addr>() {
                Ok(_) if address.contains(':') => return self.bad_address(value, None),
                Ok(mask) if is_netmask(mask) => (
                    address,
                    Some(Numeral::Number(mask.to_bits().leading_ones().into())),
                ),
                Ok(mask) => {
                    return self.none(DiagnosticKind::BadNetmask { mask }, value.span.clone());
                }
                Err(_) => (address, Some(numeral(bits))),
            },
            None => (text, None),
        };
        let found = address.parse::<IpAddr>().ok().and_then(|address| {
            let most = if address.is_ipv4() { 32 } else { 128 };
            let bits = match bits {
                None => most,
                Some(Numeral::Number(bits)) => u8::try_from(bits).ok().filter(|n| *n <= most)?,
                Some(_) => return None,
            };
            Some((address, bits))
        });
        let Some((address, bits)) = found else {
            return self.bad_address(value, None);
        };
        if let IpAddr::V6(v6) = address
            && let Some(v4) = v6.to_ipv4_mapped()
        {
            // Each address has only one spelling, so an IPv4-mapped address is an error.
            let instead = match bits {
                128 => Some(v4.to_string()),
                96..128 => Some(format!("{v4}/{}", bits - 96)),
                _ => None,
            };
            return self.bad_address(value, instead);
        }
        let first = first_address(address, bits);
        if first != address {
            let fault = DiagnosticKind::HostBits {
                address: address.to_string(),
                network: format!("{first}/{bits}"),
            };
            return self.none(fault, value.span.clone());
        }
        Some((address, bits))
    }

    fn bad_address<T>(&mut self, value: &Value, instead: Option<String>) -> Option<T> {
        let found = shown(&value.text);
        self.none(
            DiagnosticKind::BadAddress { found, instead },
            value.span.clone(),
        )
    }

    pub(crate) fn keyword(
        &mut self,
        value: &Value,
        what: &str,
        known: &[&'static str],
    ) -> Option<&'static str> {
        match known
            .iter()
            .find(|word| word.eq_ignore_ascii_case(&value.text))
        {
            Some(word) => Some(word),
            None => self.none(bad_word(what, &value.text, known), value.span.clone()),
        }
    }

    pub(super) fn name(&mut self, value: Value) -> Option<Value> {
        if is_name(&value.text) {
            Some(value)
        } else {
            self.none(
                DiagnosticKind::BadName {
                    found: shown(&value.text),
                },
                value.span,
            )
        }
    }

    /// Records a declaration, and reports it if the same key was declared before.
    pub(super) fn once<K: std::hash::Hash + Eq + ToString>(
        &mut self,
        seen: &mut HashMap<K, Range<usize>>,
        key: K,
        what: &'static str,
        span: Range<usize>,
    ) {
        if let Some(first) = seen.get(&key) {
            let kind = DiagnosticKind::Redeclared {
                what,
                found: key.to_string(),
            };
            self.faults
                .push(Report::of(kind, span).with(first.clone(), "first declared here"));
        } else {
            seen.insert(key, span);
        }
    }
}

fn phase_names() -> Vec<&'static str> {
    Phase::ALL.iter().map(|phase| phase.name()).collect()
}

/// Whether all one bits of a mask come before its zero bits.
pub(super) fn is_netmask(mask: Ipv4Addr) -> bool {
    mask.to_bits().leading_ones() == mask.to_bits().count_ones()
}

/// The first address of the network that an address is in.
fn first_address(address: IpAddr, bits: u8) -> IpAddr {
    let bits = u32::from(bits);
    match address {
        IpAddr::V4(v4) => {
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            Ipv4Addr::from_bits(v4.to_bits() & mask).into()
        }
        IpAddr::V6(v6) => {
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            Ipv6Addr::from_bits(v6.to_bits() & mask).into()
        }
    }
}

pub(super) fn is_name(text: &str) -> bool {
    let first = text
        .bytes()
        .next()
        .is_some_and(|b| b.is_ascii_alphabetic() || b == b'_');
    let rest = text
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'-'));
    first && rest && text.len() <= MAX_NAME
}

pub(super) fn numeral(text: &str) -> Numeral {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return Numeral::Not;
    }
    if digits.len() != text.len() || (digits.len() > 1 && digits.starts_with('0')) {
        return Numeral::Malformed;
    }
    digits.parse().map_or(Numeral::TooLarge, Numeral::Number)
}
