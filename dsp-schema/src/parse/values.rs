// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The values: numbers, names, ports, words and lists of permissions. Beside the canonical spelling of `dsp.xsd` it accepts
//! unambiguous variants: commas in lists, keywords in any letter case, netmasks and time zone offsets.

use super::elements::Value;
use super::reader::Reader;
use crate::diagnostics::{Id, MAX_ERRORS, Problem, Source, nearest, shown};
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

impl<'s> Reader<'s> {
    /// The words of a value, each with its location. The source may have CRLF and comments between them. From the first word
    /// that it spells differently, as with a character reference, the location is that of the whole value.
    pub(super) fn words<'v>(
        &self,
        value: &'v Value,
    ) -> impl Iterator<Item = (&'v str, Range<usize>)> + use<'v, 's> {
        let source: &'s Source = self.source;
        let mut rest = source.text().get(value.span.clone()).unwrap_or_default();
        let words = value
            .text
            .split(is_separator)
            .filter(|word| !word.is_empty());
        words.map(move |word| match rest.split_once(word) {
            Some((_, after)) => {
                rest = after;
                let end = value.span.end - after.len();
                (word, end - word.len()..end)
            }
            None => {
                rest = "";
                (word, value.span.clone())
            }
        })
    }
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
                    bits = self.none(Problem::bad_word(what, word, &known), span);
                }
            }
        }
        bits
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
                let message = format!(
                    "expected one zone, but {} has {}",
                    value.text,
                    zones.count()
                );
                let help = "name one zone; use its number if it is part of a range";
                let problem = Problem::new("several-zones", message, help);
                self.none(problem, value.span.clone())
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
                return self.none(Problem::reserved_scid(found), value.span.clone());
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
            return self.none(Problem::outside_not_allowed(what), value.span.clone());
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
                let message = format!(
                    "expected one node, but {} has {}",
                    value.text,
                    nodes.count()
                );
                let problem = Problem::new("several-nodes", message, "name one node");
                self.none(problem, value.span.clone())
            }
        }
    }

    pub(super) fn unknown_name<T>(&mut self, id: Id, value: &Value) -> Option<T> {
        if id == Id::ScId && value.text == UNSELECTED {
            return self.without_unselected_zone(value);
        }
        if !is_name(&value.text) {
            return self.none(Problem::bad_id(id, &shown(&value.text)), value.span.clone());
        }
        if id == Id::ScId && self.declared.sets.addresses.contains_key(&value.text) {
            let message = format!("{} is a set of addresses, not a zone", value.text);
            let help = "name it in from or to, or name outside here and the set in an <address>";
            let problem = Problem::new("set-as-zone", message, help);
            self.fault(problem, value.span.clone());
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
        let found = shown(&value.text);
        let message = match id {
            Id::ScId => format!("unknown zone {found}"),
            Id::SnId => format!("unknown node {found}"),
        };
        let help = match nearest {
            Some(name) => format!("did you mean {name}?"),
            None => {
                let (section, element) = id.section();
                format!(
                    "declare it: <{element} {}=\"...\" name=\"{found}\"/> in <{section}>",
                    id.name()
                )
            }
        };
        let problem = Problem::new("unknown-name", message, help);
        self.none(problem, value.span.clone())
    }

    pub(super) fn in_range(&mut self, id: Id, number: Numeral, value: &Value) -> Option<u32> {
        let (low, high) = id.range();
        let problem = match number {
            Numeral::Number(n) if n >= u64::from(low) && n <= u64::from(high) => {
                return u32::try_from(n).ok();
            }
            Numeral::Number(_) | Numeral::TooLarge => {
                let message = format!("{} {} is out of range", id.name(), shown(&value.text));
                let help = match id {
                    Id::ScId => format!(
                        "a policy's ScIDs range from {low} to {high}; write outside for a peer without a label"
                    ),
                    Id::SnId => format!(
                        "SnIDs range from {low} to {high}; omit the element to match any node"
                    ),
                };
                Problem::new("out-of-range", message, help)
            }
            Numeral::Malformed => {
                let message = format!(
                    "the number {} has a sign or leading zeros",
                    shown(&value.text)
                );
                let help = "write only decimal digits, without leading zeros";
                Problem::new("bad-number", message, help)
            }
            Numeral::Not => Problem::bad_id(id, &shown(&value.text)),
        };
        self.none(problem, value.span.clone())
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
            let message = format!(
                "{} is neither a port nor a range of ports",
                shown(&value.text)
            );
            let help = "write a port from 1 to 65535, or a range like 8800-8899";
            return self.none(Problem::new("bad-port", message, help), value.span.clone());
        };
        if first > last {
            let message = format!("the port range {first}-{last} is empty");
            let help = format!("write {last}-{first}");
            let problem = Problem::new("ports-reversed", message, help);
            return self.none(problem, value.span.clone());
        }
        Some((first, last))
    }

    /// The bits of phases that an attribute of an element names.
    pub(super) fn phases(&mut self, value: &Value, node: Node<'_, '_>) -> Option<u8> {
        if value.text.chars().all(is_separator) {
            let problem = Problem::bad_word("phase", "", &phase_names());
            return self.none(problem, self.tag(node));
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
                let problem = Problem::bad_word("phase", &value.text, &phase_names());
                self.none(problem, value.span.clone())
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
                let message = format!("{found} has no time zone");
                let help = format!("write {found}Z for UTC, or add an offset like +01:00");
                self.none(Problem::new("bad-time", message, help), value.span.clone())
            }
            Some(seconds) => Some(seconds),
            None => {
                let found = shown(&value.text);
                let message = format!("{found} is not a valid time");
                let help = "use whole seconds, like 2027-01-01T00:00:00Z or 2027-01-01T01:00:00+01:00; `date -u \
                            +%FT%TZ` prints the current time";
                self.none(Problem::new("bad-time", message, help), value.span.clone())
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
                    let message =
                        format!("{mask} is not a netmask: its one bits do not form a prefix");
                    let help = match mask.to_bits().leading_zeros() {
                        bits if bits == mask.to_bits().count_zeros() => {
                            format!("if it is a wildcard mask, write /{bits}")
                        }
                        _ => "write a prefix length like /24, or a netmask like /255.255.255.0"
                            .into(),
                    };
                    let problem = Problem::new("bad-netmask", message, help);
                    return self.none(problem, value.span.clone());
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
            let network = format!("{first}/{bits}");
            let message = "the address has host bits set";
            let help =
                format!("write {network} for the network, or {address} for the single address");
            let fault = Problem::new("host-bits", message, help);
            return self.none(fault, value.span.clone());
        }
        Some((address, bits))
    }

    fn bad_address<T>(&mut self, value: &Value, instead: Option<String>) -> Option<T> {
        let found = shown(&value.text);
        let message = match instead {
            Some(_) => format!("{found} is an IPv4 address in IPv6 notation"),
            None => format!("{found} is not an IP address or network"),
        };
        let usual = "an address like 192.0.2.7 or 2001:db8::7, or a network like 192.0.2.0/24 or 2001:db8::/32";
        let help = format!("write {}", instead.as_deref().unwrap_or(usual));
        let problem = Problem::new("bad-address", message, help);
        self.none(problem, value.span.clone())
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
            None => self.none(
                Problem::bad_word(what, &value.text, known),
                value.span.clone(),
            ),
        }
    }

    pub(super) fn name(&mut self, value: Value) -> Option<Value> {
        if is_name(&value.text) {
            Some(value)
        } else {
            let message = format!("{:?} is not a valid name", shown(&value.text));
            let help = "a name starts with a letter or _, continues with letters, digits, _ . or -, and has at most \
                        64 characters";
            self.none(Problem::new("bad-name", message, help), value.span)
        }
    }

    /// Records a declaration, and reports it if the same key was declared before.
    pub(super) fn once<K: std::hash::Hash + Eq + std::fmt::Display>(
        &mut self,
        seen: &mut HashMap<K, Range<usize>>,
        key: K,
        what: &'static str,
        span: Range<usize>,
    ) {
        if let Some(first) = seen.get(&key) {
            let message = format!("{what} {key} is declared twice");
            let help = if what == "program" {
                "remove one of the two; a pin covers every file with that content"
            } else {
                "remove or rename one of the two"
            };
            let problem = Problem::new("redeclared", message, help);
            self.faults
                .push(problem.at(span).with(first.clone(), "first declared here"));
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
