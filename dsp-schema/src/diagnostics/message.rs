// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The message of each kind of diagnostic, which says what is wrong.

use super::kind::{DiagnosticKind, Id};
use crate::language::{MAX_GROUPED, MAX_SOURCE_LEN};
use crate::text::printable;
use dsi_engine::ScId;
use dsi_engine::image::MAX_BUCKET_LEN;

impl DiagnosticKind {
    /// What is wrong. Unprintable characters of the document are escaped.
    pub fn message(&self) -> String {
        printable(&self.raw_message()).into_owned()
    }

    fn raw_message(&self) -> String {
        match self {
            Self::TooLarge { len } => {
                format!(
                    "the document has {len} bytes; at most {} are read",
                    MAX_SOURCE_LEN
                )
            }
            Self::NotUtf8 { offset } => format!("byte {offset} is not UTF-8"),
            Self::Nul { offset } => format!("byte {offset} is 0, which no text has"),
            Self::Encoding { found } => {
                format!("the document declares the encoding {found}, which is not supported")
            }
            Self::Dtd => "the document has a document type declaration (<!DOCTYPE)".into(),
            Self::TooMany { what, most } => format!("the document has more than {most} {what}"),
            Self::Syntax { message } => format!("not well-formed XML: {message}"),
            Self::WrongRoot { found, namespace } => match namespace {
                Some(namespace) => {
                    format!("the document is a <{found}> of namespace {namespace}, not a DSP")
                }
                None => format!("the document is a <{found}> without a namespace, not a DSP"),
            },
            Self::UnknownElement { found, parent, .. } => {
                format!("unknown element <{found}> in <{parent}>")
            }
            Self::WrongNamespace { found } => format!("element <{found}> is of another namespace"),
            Self::UnknownAttribute { found, element, .. } => {
                format!("unknown attribute {found} of <{element}>")
            }
            Self::MissingElement { name, parent } => format!("<{parent}> has no <{name}>"),
            Self::MissingAttribute { name, element } => {
                format!("<{element}> has no attribute {name}")
            }
            Self::RepeatedElement { name, parent } => format!("second <{name}> in <{parent}>"),
            Self::StrayText { parent } => format!("text in <{parent}>, which holds elements only"),
            Self::Empty { element } => format!("<{element}> is empty"),
            Self::BadWord { what, found, .. } => format!("{found} is no {what}"),
            Self::BadId { id, found } => format!("{found} is neither a {} nor a name", id.name()),
            Self::BadNumber { found } => format!("the number {found} has a sign or leading zeros"),
            Self::OutOfRange { id, found } => format!("{} {found} is out of range", id.name()),
            Self::Reserved { found } => format!(
                "ScID {found} is the {}, which no policy can name",
                if *found == 0 {
                    "kernel's"
                } else {
                    "management's"
                }
            ),
            Self::Undeclared { found } => format!("ScID {found} is not declared"),
            Self::UnknownName { id, found, .. } => match id {
                Id::ScId => format!("no context is named {found}"),
                Id::SnId => format!("no node is named {found}"),
            },
            Self::OutsideNotAllowed { element } => format!("<{element}> cannot be outside"),
            Self::NodeOutside => "a node is named for a peer outside of the cluster".into(),
            Self::BadName { found } => format!("{found:?} cannot be a name"),
            Self::ReservedName { found } => format!("the name {found} has a meaning already"),
            Self::Redeclared { what, found } => format!("{what} {found} is declared twice"),
            Self::BadAddress {
                found,
                instead: None,
            } => format!("{found} is no IP address or network"),
            Self::BadAddress { found, .. } => format!("{found} is IPv4 written as IPv6"),
            Self::HostBits { .. } => "the address has bits below its prefix".into(),
            Self::PlaceInside { element } => {
                format!("<{element}> needs a rule with one end outside")
            }
            Self::BadPort { found } => format!("{found} is neither a port nor a range of ports"),
            Self::PortsReversed { first, last } => {
                format!("the range of ports {first}-{last} is empty")
            }
            Self::RangeReversed { first, last } => format!("the range {first}-{last} is empty"),
            Self::Overlap { found, name } => format!("ScID {found} is declared already, as {name}"),
            Self::SeveralZones { found, zones } => {
                format!("{found} is {zones} zones, and one zone is needed here")
            }
            Self::SeveralNodes { found, nodes } => {
                format!("{found} is {nodes} nodes, and one node is needed here")
            }
            Self::GroupCycle { path } => format!("a group holds itself: {}", path.join(" > ")),
            Self::GroupsTooLarge => format!("the groups hold more than {MAX_GROUPED} ranges"),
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
                    "the rule is about {product} combinations; with it the image would have {bytes} bytes"
                )
            }
            Self::NoFile { href } => format!("the included file {href} is not there"),
            Self::BadHref { found } => {
                format!("{found:?} is no path below the document's directory")
            }
            Self::IncludedTwice { href } => format!("{href} is included twice"),
            Self::BadFiles => "the policy's files are not those that the document includes".into(),
            Self::WrongPart { alone: true, .. } => {
                "this is a part of a policy, and no policy".into()
            }
            Self::WrongPart { found, .. } => {
                format!("an included file is a <part>, and this is a <{found}>")
            }
            Self::NotGrantable { found, part } => match part {
                Some(part) => format!("ScID {found} is given to {part} already"),
                None => format!("ScID {found} can be given to no part"),
            },
            Self::NotOwn { found, part } => format!("{} was not given to {part}", zone(*found)),
            Self::NotDelegated { what } => format!("{what} is for the main document"),
            Self::OutOfReach { found, .. } => {
                format!(
                    "{} is the main document's, which does not let this part reach it",
                    zone(*found)
                )
            }
            Self::UnusedContext { name } => format!("no rule is about {name}"),
            Self::UnusedGroup { name } => format!("nothing names the group {name}"),
            Self::Shadowed { permissions } => {
                format!(
                    "the grant of {} has no effect: it is denied",
                    permissions.join(", ")
                )
            }
            Self::Ended { until } => format!("the rule decides nothing: it ended at {until}"),
            Self::Repeated => "the rule decides nothing that an earlier one does not decide".into(),
            Self::Unhosted { found } => {
                format!(
                    "the rule decides nothing: no node that it names may speak for {}",
                    zone(*found)
                )
            }
            Self::Across { from, to } => {
                format!("the rule lets zones of {from} reach zones of {to}")
            }
            Self::Unanswered { permissions, part } => format!(
                "the grant of {} has no effect towards {part}, which does not grant it",
                permissions.join(", ")
            ),
            Self::BadTime { found } => format!("{found} is no time"),
            Self::ConditionNotAllowed { attribute, element } => {
                format!("a <{element}> cannot have the condition {attribute}")
            }
            Self::BadInstance { what, found, .. } => match *what {
                "unit" => format!("{found} is no unit that has processes"),
                "cgroup" => format!("{found} is no path of a cgroup"),
                _ => format!("{found} is no number of a user"),
            },
            Self::OfInit { found } => format!("{found} holds the node's first process"),
            Self::UnitAndCgroup => "a unit and a cgroup are named".into(),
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
            Self::NotInEncoding { offset, encoding } => format!("byte {offset} is not {encoding}"),
            Self::LooksLikeUtf8 { found } => {
                format!("the document declares the encoding {found}, but its bytes look like UTF-8")
            }
            Self::NoBreakSpace => {
                "a no-break space stands where XML needs an ordinary space".into()
            }
            Self::NoTimeZone { found } => format!("{found} has no time zone"),
            Self::BadNetmask { mask } => {
                format!("{mask} is not a netmask: its ones are not a prefix")
            }
            Self::LoneNetmask { found } => {
                format!("{found} is a netmask, but stands in the list as an address")
            }
            Self::EmptyList { attribute } => format!("the list {attribute} is empty"),
            Self::BadZone { range: true } => "a <zone> has one ScID, not a range".into(),
            Self::BadZone { .. } => "ScID 2 is default, which cannot be a <zone>".into(),
            Self::EmptyWorkload => "the <workload> has no unit, cgroup, user or path".into(),
            Self::BadPath {
                found,
                socket: true,
            } => format!("{found} is not the name of an AF_UNIX socket"),
            Self::BadPath { found, .. } => format!("{found} is not the absolute path of a program"),
            Self::UnixOutside => "the rule has unix sockets, and peers outside the cluster".into(),
            Self::WorkloadTie => "two zones select the same processes".into(),
            Self::AllowAndDeny => {
                "contradictory rules: the same traffic is allowed and denied".into()
            }
            Self::TooManyPorts { source, target } => format!(
                "with this rule, {source} -> {target} has more than {MAX_BUCKET_LEN} ranges of ports"
            ),
            Self::WorkloadNotDelegated { found, part } => {
                format!("{part} may not select processes by {found}")
            }
            Self::DelegatedTwice { found } => {
                format!("processes of {found} are delegated to two parts")
            }
            Self::MissingPart { what } => format!("the {what} is missing"),
            Self::StrayPart { found } => format!("{found} has no place here"),
            Self::RepeatedPart { what } => format!("{what} stands here twice"),
            Self::Ambiguous { word, classes } => {
                format!(
                    "{word} is a permission of several classes: {}",
                    classes.join(", ")
                )
            }
            Self::IdlePort { outside: true } => {
                "of a connection, and of multicast, no rule names this port".into()
            }
            Self::IdlePort { .. } => "no rule names a port for this permission".into(),
            Self::WrongEnds { multicast: true } => {
                "multicast is a permission between a zone and outside".into()
            }
            Self::WrongEnds { .. } => "one end has to be a zone".into(),
            Self::NodeOfObject => {
                "a process reaches sockets and processes of its own node only".into()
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
