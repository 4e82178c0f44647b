// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The message of each kind of diagnostic, which says what is wrong.

use super::kind::{DiagnosticKind, Id};
use crate::language::{MAX_GROUPED, MAX_SOURCE_LEN};
use crate::text::escape_unprintable;
use dsi_engine::ScId;
use dsi_engine::image::MAX_BUCKET_LEN;

impl DiagnosticKind {
    /// What is wrong. Unprintable characters of the document are escaped.
    pub fn message(&self) -> String {
        escape_unprintable(&self.raw_message()).into_owned()
    }

    fn raw_message(&self) -> String {
        match self {
            Self::TooLarge { len } => {
                format!(
                    "the document is too large: {len} bytes, and the limit is {}",
                    MAX_SOURCE_LEN
                )
            }
            Self::NotUtf8 { offset } => format!("invalid UTF-8 at byte {offset}"),
            Self::Nul { offset } => format!("NUL character at byte {offset}"),
            Self::Encoding { found } => {
                format!("the document declares the encoding {found}, which is not supported")
            }
            Self::Dtd => "the document has a document type declaration (<!DOCTYPE)".into(),
            Self::TooMany { what, most } => format!("the document has more than {most} {what}"),
            Self::Syntax { message } => format!("not well-formed XML: {message}"),
            Self::WrongRoot { found, namespace } => match namespace {
                Some(namespace) => {
                    format!("the root element is <{found}> in namespace {namespace}, not a DSP")
                }
                None => format!("the root element is <{found}> without a namespace, not a DSP"),
            },
            Self::UnknownElement { found, parent, .. } => {
                format!("unknown element <{found}> in <{parent}>")
            }
            Self::WrongNamespace { found } => {
                format!("element <{found}> is in the wrong namespace")
            }
            Self::UnknownAttribute { found, element, .. } => {
                format!("unknown attribute {found} of <{element}>")
            }
            Self::MissingElement { name, parent } => format!("<{parent}> has no <{name}>"),
            Self::MissingAttribute { name, element } => {
                format!("<{element}> has no attribute {name}")
            }
            Self::RepeatedElement { name, parent } => format!("duplicate <{name}> in <{parent}>"),
            Self::StrayText { parent } => {
                format!("unexpected text in <{parent}>, which may contain only elements")
            }
            Self::Empty { element } => format!("<{element}> is empty"),
            Self::BadWord { what, found, .. } => format!("{found} is not a valid {what}"),
            Self::BadId { id, found } => format!("{found} is neither a {} nor a name", id.name()),
            Self::BadNumber { found } => format!("the number {found} has a sign or leading zeros"),
            Self::OutOfRange { id, found } => format!("{} {found} is out of range", id.name()),
            Self::Reserved { found } => format!(
                "ScID {found} is reserved for {} and cannot be used in a policy",
                if *found == 0 {
                    "the kernel"
                } else {
                    "management"
                }
            ),
            Self::Undeclared { found } => format!("ScID {found} is not declared"),
            Self::UnknownName { id, found, .. } => match id {
                Id::ScId => format!("unknown zone {found}"),
                Id::SnId => format!("unknown node {found}"),
            },
            Self::OutsideNotAllowed { element } => format!("<{element}> cannot be outside"),
            Self::NodeOutside => "a peer outside the cluster cannot have a node".into(),
            Self::BadName { found } => format!("{found:?} is not a valid name"),
            Self::ReservedName { found } => format!("the name {found} is reserved"),
            Self::Redeclared { what, found } => format!("{what} {found} is declared twice"),
            Self::BadAddress {
                found,
                instead: None,
            } => format!("{found} is not an IP address or network"),
            Self::BadAddress { found, .. } => {
                format!("{found} is an IPv4 address in IPv6 notation")
            }
            Self::HostBits { .. } => "the address has host bits set".into(),
            Self::PlaceInside { element } => {
                format!("<{element}> requires a rule with exactly one end outside")
            }
            Self::BadPort { found } => format!("{found} is neither a port nor a range of ports"),
            Self::PortsReversed { first, last } => {
                format!("the port range {first}-{last} is empty")
            }
            Self::RangeReversed { first, last } => format!("the range {first}-{last} is empty"),
            Self::Overlap { found, name } => format!("ScID {found} is already declared as {name}"),
            Self::SeveralZones { found, zones } => {
                format!("expected one zone, but {found} has {zones}")
            }
            Self::SeveralNodes { found, nodes } => {
                format!("expected one node, but {found} has {nodes}")
            }
            Self::GroupCycle { path } => format!("a group contains itself: {}", path.join(" > ")),
            Self::GroupsTooLarge => format!("the groups contain more than {MAX_GROUPED} ranges"),
            Self::TooManyEntries {
                parts,
                combinations,
                bytes,
            } => {
                let parts: Vec<String> = parts.iter().map(u64::to_string).collect();
                let product = match parts.as_slice() {
                    [] | [_] => combinations.to_string(),
                    parts => format!("{} = {combinations}", parts.join(" x ")),
                };
                format!(
                    "the rule expands to {product} combinations, which would grow the image to {bytes} bytes"
                )
            }
            Self::NoFile { href } => format!("included file {href} not found"),
            Self::BadHref { found } => {
                format!("{found:?} is not a path below the document's directory")
            }
            Self::IncludedTwice { href } => format!("{href} is included twice"),
            Self::BadFiles => "the policy's files do not match the document's includes".into(),
            Self::WrongPart { alone: true, .. } => {
                "this file is a part, not a complete policy".into()
            }
            Self::WrongPart { found, .. } => {
                format!("the root of an included file must be <part>, not <{found}>")
            }
            Self::NotGrantable { found, part } => match part {
                Some(part) => format!("ScID {found} is already delegated to {part}"),
                None => format!("ScID {found} cannot be delegated to a part"),
            },
            Self::NotOwn { found, part } => format!("{} is not delegated to {part}", zone(*found)),
            Self::NotDelegated { what } => format!("{what} is allowed only in the main document"),
            Self::OutOfReach { found, .. } => {
                format!(
                    "{} belongs to the main document, which does not let this part reach it",
                    zone(*found)
                )
            }
            Self::UnusedContext { name } => format!("no rule uses {name}"),
            Self::UnusedGroup { name } => format!("the group {name} is unused"),
            Self::Shadowed { permissions } => {
                format!(
                    "the grant of {} has no effect: a deny overrides it",
                    permissions.join(", ")
                )
            }
            Self::Ended { until } => format!("the rule has no effect: it expired at {until}"),
            Self::Repeated => "the rule is redundant: an earlier rule covers it".into(),
            Self::Unhosted { found } => {
                format!(
                    "the rule has no effect: none of its nodes may host {}",
                    zone(*found)
                )
            }
            Self::Across { from, to } => {
                format!("the rule lets zones of {from} reach zones of {to}")
            }
            Self::Unanswered { permissions, part } => format!(
                "the grant of {} has no effect on {part}, which has no matching grant",
                permissions.join(", ")
            ),
            Self::BadTime { found } => format!("{found} is not a valid time"),
            Self::ConditionNotAllowed { attribute, element } => {
                format!("a <{element}> cannot have the condition {attribute}")
            }
            Self::BadInstance { what, found, .. } => match *what {
                "unit" => format!("{found} is not the name of a unit that runs processes"),
                "cgroup" => format!("{found} is not a cgroup path"),
                _ => format!("{found} is not a numeric user ID"),
            },
            Self::OfInit { found } => format!("{found} contains the node's init process"),
            Self::UnitAndCgroup => "unit and cgroup cannot be used together".into(),
            Self::GrantAndDeny { permissions, .. } => {
                format!(
                    "contradictory rules: {} is granted and denied",
                    permissions.join(", ")
                )
            }
            Self::TwoTransitions {
                parent,
                binary,
                new,
                other,
            } => format!(
                "contradictory rules: a process of ScID {parent} that executes a binary of ScID {binary} becomes \
                 {new} here and {other} elsewhere"
            ),
            Self::TwoLabels {
                protocol,
                port,
                new,
                other,
            } => format!(
                "contradictory rules: sockets of {protocol} port {port} get ScID {new} here and {other} elsewhere"
            ),
            Self::NotInEncoding { offset, encoding } => {
                format!("invalid {encoding} at byte {offset}")
            }
            Self::LooksLikeUtf8 { found } => {
                format!("the document declares the encoding {found}, but its bytes look like UTF-8")
            }
            Self::NoBreakSpace => "no-break space where XML needs an ordinary space".into(),
            Self::NoTimeZone { found } => format!("{found} has no time zone"),
            Self::BadNetmask { mask } => {
                format!("{mask} is not a netmask: its one bits do not form a prefix")
            }
            Self::LoneNetmask { found } => {
                format!("{found} is a netmask, but is listed as an address")
            }
            Self::EmptyList { attribute } => format!("the list {attribute} is empty"),
            Self::BadZone { range: true } => "a <zone> has one ScID, not a range".into(),
            Self::BadZone { .. } => "ScID 2 is default, which cannot be a <zone>".into(),
            Self::Container(error) => error.message(),
            Self::EmptyWorkload => "the <workload> has no unit, cgroup, user or path, and no container, image or k8s_namespace".into(),
            Self::BadPath {
                found,
                socket: true,
            } => format!("{found} is not the name of an AF_UNIX socket"),
            Self::BadPath { found, .. } => format!("{found} is not the absolute path of a program"),
            Self::BadDigest {
                stray: Some(stray), ..
            } => {
                format!("the SHA-256 contains {stray:?}, which is not a hexadecimal digit")
            }
            Self::BadDigest { length, .. } => {
                format!("a SHA-256 has 64 hexadecimal digits, and this one has {length}")
            }
            Self::UnixOutside => {
                "the rule combines unix sockets with peers outside the cluster".into()
            }
            Self::EncryptionNotAllowed { outside: true } => {
                "the rule requires encryption for peers outside the cluster".into()
            }
            Self::EncryptionNotAllowed { .. } => {
                "the rule requires encryption but allows nothing".into()
            }
            Self::WorkloadTie => "two zones select the same processes".into(),
            Self::AllowAndDeny => {
                "contradictory rules: the same traffic is allowed and denied".into()
            }
            Self::TooManyPorts { source, target } => format!(
                "with this rule, {source} -> {target} has more than {MAX_BUCKET_LEN} port ranges"
            ),
            Self::WorkloadNotDelegated { found, part } => {
                format!("{part} may not select processes by {found}")
            }
            Self::DelegatedTwice { found } => {
                format!("processes of {found} are delegated to two parts")
            }
            Self::MissingPart { what } => format!("the {what} is missing"),
            Self::StrayPart { found } => format!("unexpected {found}"),
            Self::RepeatedPart { what } => format!("{what} is given twice"),
            Self::Ambiguous { word, classes } => {
                format!(
                    "{word} is a permission of several classes: {}",
                    classes.join(", ")
                )
            }
            Self::IdlePort { outside: true } => {
                "connections and multicast are not checked by source port".into()
            }
            Self::IdlePort { .. } => "this permission does not depend on a port".into(),
            Self::WrongEnds { multicast: true } => {
                "multicast applies only between a zone and outside".into()
            }
            Self::WrongEnds { .. } => "at least one end must be a zone".into(),
            Self::NodeOfObject => {
                "a process can access only sockets and processes on its own node".into()
            }
        }
    }
}

fn zone(scid: u32) -> String {
    match ScId(scid) {
        ScId::OUTSIDE => "outside".to_owned(),
        ScId::DEFAULT => "default".to_owned(),
        _ => format!("ScID {scid}"),
    }
}
