// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What can be wrong with a document. Every fault has a code for scripts, a sentence for people, a place, and a cure.

use crate::source::Source;
use crate::text::printable;
use dsi_engine::image::MAX_BUCKET_LEN;
use dsi_engine::{ScId, SnId};
use serde::ser::{Serialize, SerializeStruct, Serializer};
use std::fmt;
use std::net::Ipv4Addr;
use std::ops::Range;

/// Most faults that one parse reports; the rest is only counted.
pub const MAX_FAULTS: usize = 100;

/// Most ranges that all groups together may hold, those of the groups in them included; a bound on memory.
pub const MAX_GROUPED: usize = 4_000_000;

/// What a document may declare but few of.
pub(crate) const NAMESPACES: &str = "prefixes of namespaces (xmlns:)";

/// Number space of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Id {
    /// Security context.
    ScId,
    /// Node.
    SnId,
}

impl Id {
    const fn name(self) -> &'static str {
        match self {
            Self::ScId => "ScID",
            Self::SnId => "SnID",
        }
    }

    const fn range(self) -> (u32, u32) {
        match self {
            Self::ScId => (2, u32::MAX - 1),
            Self::SnId => (1, SnId::MAX),
        }
    }

    const fn section(self) -> (&'static str, &'static str) {
        match self {
            Self::ScId => ("contexts", "context"),
            Self::SnId => ("nodes", "node"),
        }
    }
}

/// A kind of fault, with what it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The document is too large to be read.
    TooLarge {
        /// Its bytes.
        len: usize,
    },
    /// A byte that is not UTF-8.
    NotUtf8 {
        /// Its offset.
        offset: usize,
    },
    /// A byte that no text has.
    Nul {
        /// Its offset.
        offset: usize,
    },
    /// A document that declares an encoding which is not supported.
    Encoding {
        /// What it says.
        found: String,
    },
    /// A document type declaration, in which entities would be.
    Dtd,
    /// More of something than a policy has, and than an XML parser is to be given.
    TooMany {
        /// Of what.
        what: &'static str,
        /// How many are read.
        most: usize,
    },
    /// Not well-formed XML.
    Syntax {
        /// What the XML parser says.
        message: String,
    },
    /// The outermost element is not a DSP of this version.
    WrongRoot {
        /// Its name.
        found: String,
        /// Its namespace.
        namespace: Option<String>,
    },
    /// An element that is not known here.
    UnknownElement {
        /// Its name.
        found: String,
        /// The element that it stands in.
        parent: String,
        /// The known one that is nearest.
        nearest: Option<&'static str>,
        /// All that are known there.
        known: &'static [&'static str],
    },
    /// An element with the right name and another namespace.
    WrongNamespace {
        /// Its name.
        found: String,
    },
    /// An attribute that is not known here.
    UnknownAttribute {
        /// Its name.
        found: String,
        /// The element that it stands on.
        element: String,
        /// The known one that is nearest.
        nearest: Option<&'static str>,
        /// All that are known there.
        known: &'static [&'static str],
    },
    /// An element is missing.
    MissingElement {
        /// Its name.
        name: &'static str,
        /// Where.
        parent: String,
    },
    /// An attribute is missing.
    MissingAttribute {
        /// Its name.
        name: &'static str,
        /// Where.
        element: String,
    },
    /// An element that may stand once stands twice.
    RepeatedElement {
        /// Its name.
        name: String,
        /// Where.
        parent: String,
    },
    /// Text between elements.
    StrayText {
        /// Where.
        parent: String,
    },
    /// An element without the text that it needs.
    Empty {
        /// Its name.
        element: String,
    },
    /// One of a few words was expected.
    BadWord {
        /// What the word is for.
        what: String,
        /// The word.
        found: String,
        /// The known one that is nearest.
        nearest: Option<&'static str>,
        /// All that are known.
        known: Vec<&'static str>,
    },
    /// Neither a number nor a name.
    BadId {
        /// Of which kind.
        id: Id,
        /// What it is.
        found: String,
    },
    /// A number with leading zeros or a sign.
    BadNumber {
        /// What it is.
        found: String,
    },
    /// A number that no ScID or SnID has.
    OutOfRange {
        /// Of which kind.
        id: Id,
        /// The number.
        found: String,
    },
    /// ScID 0 or 1.
    Reserved {
        /// The number.
        found: u64,
    },
    /// A number that the document does not declare.
    Undeclared {
        /// Its number.
        found: u32,
    },
    /// A name that the document does not declare.
    UnknownName {
        /// Of which kind.
        id: Id,
        /// The name.
        found: String,
        /// The declared one that is nearest.
        nearest: Option<String>,
    },
    /// `outside` where a zone of the cluster is needed.
    OutsideNotAllowed {
        /// The element.
        element: String,
    },
    /// A node named for a peer outside.
    NodeOutside,
    /// Something that cannot be a name.
    BadName {
        /// What it is.
        found: String,
    },
    /// A name that the language has given already.
    ReservedName {
        /// The name.
        found: String,
    },
    /// A name, number or id that is declared twice.
    Redeclared {
        /// What: `name`, `ScID`, `SnID`, `id`.
        what: &'static str,
        /// The value.
        found: String,
    },
    /// Not an address or network, or one of IPv4 in the clothes of IPv6.
    BadAddress {
        /// What it is.
        found: String,
        /// What would say the same, if something does.
        instead: Option<String>,
    },
    /// A network whose address has bits below its prefix.
    HostBits {
        /// The address.
        address: String,
        /// The network that the prefix gives.
        network: String,
    },
    /// An address in a rule without an end outside, or an address or port in one with two.
    PlaceInside {
        /// The element.
        element: String,
    },
    /// Not a port or range of ports.
    BadPort {
        /// What it is.
        found: String,
    },
    /// A range whose last port comes before its first.
    PortsReversed {
        /// First port.
        first: u16,
        /// Last port.
        last: u16,
    },
    /// A range of ScIDs or SnIDs whose last one comes before its first.
    RangeReversed {
        /// First of it.
        first: u32,
        /// Last of it.
        last: u32,
    },
    /// ScIDs that are declared already, by a range or within this one.
    Overlap {
        /// The first of them.
        found: u32,
        /// The name that they have.
        name: String,
    },
    /// A name of several zones where one is needed.
    SeveralZones {
        /// The name.
        found: String,
        /// How many zones it has.
        zones: u64,
    },
    /// A name of several nodes where one is needed.
    SeveralNodes {
        /// The name.
        found: String,
        /// How many nodes it has.
        nodes: u64,
    },
    /// A group that holds itself.
    GroupCycle {
        /// Its name, the groups in between, and its name again.
        path: Vec<String>,
    },
    /// Groups that hold more than is kept.
    GroupsTooLarge,
    /// A rule with which the image grows too large.
    TooManyEntries {
        /// How many zones and nodes the parts of the rule name, where it is more than one.
        parts: Vec<u64>,
        /// Their product.
        combinations: u128,
        /// Bytes of the image up to this rule.
        bytes: u128,
    },
    /// An included file that is not there.
    NoFile {
        /// Its name.
        href: String,
    },
    /// A name of a file that could be anywhere.
    BadHref {
        /// What it is.
        found: String,
    },
    /// A file that is included twice.
    IncludedTwice {
        /// Its name.
        href: String,
    },
    /// Bytes that are no files of a policy, or others than the document includes.
    BadFiles,
    /// An included file that is no part, or a part that stands alone.
    WrongPart {
        /// Name of its outermost element.
        found: String,
        /// Whether it stands alone.
        alone: bool,
    },
    /// Zones that are given to two parts, or that can be given to none.
    NotGrantable {
        /// The first of them.
        found: u32,
        /// The part that has it.
        part: Option<String>,
    },
    /// A zone that a part names as its own and was not given.
    NotOwn {
        /// The zone.
        found: u32,
        /// The part.
        part: String,
    },
    /// A rule that no part can make.
    NotDelegated {
        /// What it is.
        what: String,
    },
    /// A zone of the main document that a part's grant names.
    OutOfReach {
        /// The zone.
        found: u32,
        /// Whether the rule is one that could reach it.
        network: bool,
    },
    /// Of a warning: a context that no rule is about.
    UnusedContext {
        /// Its name.
        name: String,
    },
    /// Of a warning: a group that nothing names.
    UnusedGroup {
        /// Its name.
        name: String,
    },
    /// Of a warning: a grant wholly beneath denies.
    Shadowed {
        /// Names of the permissions.
        permissions: Vec<&'static str>,
    },
    /// Of a warning: a rule whose time is out.
    Ended {
        /// Since when.
        until: String,
    },
    /// Of a warning: a rule that says what an earlier one says.
    Repeated,
    /// Of a warning: a rule for nodes that may not speak for its zones.
    Unhosted {
        /// The first of the zones.
        found: u32,
    },
    /// Of a warning: a grant of the main document from a part's zones to another's.
    Across {
        /// The one part.
        from: String,
        /// The other part.
        to: String,
    },
    /// Of a warning: a grant of a part that another part's file does not grant.
    Unanswered {
        /// Names of the permissions.
        permissions: Vec<&'static str>,
        /// The other part.
        part: String,
    },
    /// Not a time.
    BadTime {
        /// What it is.
        found: String,
    },
    /// A condition of a rule that cannot have any.
    ConditionNotAllowed {
        /// Its attribute.
        attribute: &'static str,
        /// The rule's element.
        element: String,
    },
    /// No name of a unit or cgroup, or no number of a user.
    BadInstance {
        /// What it should be: `unit`, `cgroup`, `user`.
        what: &'static str,
        /// What it is.
        found: String,
        /// What was probably meant.
        instead: Option<String>,
    },
    /// The unit or cgroup of the node's first process.
    OfInit {
        /// Its name.
        found: String,
    },
    /// A transition that names both.
    UnitAndCgroup,
    /// Two rules, or one, grant and deny the same permission on the same tuple.
    GrantAndDeny {
        /// Names of the permissions.
        permissions: Vec<&'static str>,
        /// Whether the denying rule is one that names no permission.
        empty: bool,
    },
    /// Two transitions of the same parent and binary to different ScIDs.
    TwoTransitions {
        /// ScID of the parent.
        parent: u32,
        /// ScID of the binary.
        binary: u32,
        /// New ScID of this rule.
        new: u32,
        /// New ScID of the other one.
        other: u32,
    },
    /// Two socket labels of the same port to different ScIDs.
    TwoLabels {
        /// Name of the protocol.
        protocol: &'static str,
        /// First port that both name.
        port: u16,
        /// New ScID of this rule.
        new: u32,
        /// New ScID of the other one.
        other: u32,
    },
    /// A byte that is invalid in the document's encoding.
    NotInEncoding {
        /// Its offset.
        offset: usize,
        /// The encoding.
        encoding: &'static str,
    },
    /// A document in UTF-8 that declares a single-byte encoding.
    LooksLikeUtf8 {
        /// What it declares.
        found: String,
    },
    /// A no-break space where XML needs an ordinary one.
    NoBreakSpace,
    /// A time without a time zone.
    NoTimeZone {
        /// The time.
        found: String,
    },
    /// A netmask that is not a prefix.
    BadNetmask {
        /// The mask.
        mask: Ipv4Addr,
    },
    /// A netmask as an item of a list of addresses.
    LoneNetmask {
        /// The mask.
        found: String,
    },
    /// A list attribute without items.
    EmptyList {
        /// Its name.
        attribute: &'static str,
    },
    /// A `<zone>` with a range of ScIDs, or with that of `default`.
    BadZone {
        /// Whether it is a range.
        range: bool,
    },
    /// A `<workload>` without a selector.
    EmptyWorkload,
    /// Not the path of a program, or not the name of an AF_UNIX socket.
    BadPath {
        /// What it is.
        found: String,
        /// Whether a socket was expected.
        socket: bool,
    },
    /// A rule about AF_UNIX sockets that names peers outside.
    UnixOutside,
    /// Identical workloads in two zones.
    WorkloadTie,
    /// An `<allow>` and a `<deny>` of exactly the same traffic.
    AllowAndDeny,
    /// More ranges of ports for one pair than the kernel scans.
    TooManyPorts {
        /// The source of the pair.
        source: String,
        /// Its target.
        target: String,
    },
    /// A workload of a part beyond what its `<include>` delegates.
    WorkloadNotDelegated {
        /// What it selects by.
        found: String,
        /// The part.
        part: String,
    },
    /// Processes that are delegated to two parts.
    DelegatedTwice {
        /// Their unit, cgroup or user.
        found: String,
    },
    /// A question ends before it is one.
    MissingPart {
        /// What is missing.
        what: &'static str,
    },
    /// A word of a question that nothing can be made of.
    StrayPart {
        /// The word.
        found: String,
    },
    /// A part of a question that stands twice.
    RepeatedPart {
        /// Its word.
        what: &'static str,
    },
    /// A permission of several classes where one is needed.
    Ambiguous {
        /// The permission.
        word: String,
        /// The classes that have it.
        classes: Vec<&'static str>,
    },
    /// A port in a question whose answer does not depend on it.
    IdlePort {
        /// Whether the question is about packets, and the port is their source's.
        outside: bool,
    },
    /// A question that nobody asks, for want of an end that is a zone, or of one that is outside.
    WrongEnds {
        /// Whether it is multicast.
        multicast: bool,
    },
    /// A node for a socket or process, which is always on the subject's.
    NodeOfObject,
}

impl FaultKind {
    /// A short name that never changes, for scripts.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::TooLarge { .. } => "too-large",
            Self::NotUtf8 { .. } => "not-utf8",
            Self::Nul { .. } => "nul-byte",
            Self::Encoding { .. } => "encoding",
            Self::Dtd => "dtd",
            Self::TooMany { .. } => "too-many",
            Self::Syntax { .. } => "syntax",
            Self::WrongRoot { .. } => "wrong-root",
            Self::UnknownElement { .. } => "unknown-element",
            Self::WrongNamespace { .. } => "wrong-namespace",
            Self::UnknownAttribute { .. } => "unknown-attribute",
            Self::MissingElement { .. } => "missing-element",
            Self::MissingAttribute { .. } => "missing-attribute",
            Self::RepeatedElement { .. } => "repeated-element",
            Self::StrayText { .. } => "stray-text",
            Self::Empty { .. } => "empty",
            Self::BadWord { .. } => "bad-word",
            Self::BadId { .. } => "bad-id",
            Self::BadNumber { .. } => "bad-number",
            Self::OutOfRange { .. } => "out-of-range",
            Self::Reserved { .. } => "reserved-ScID",
            Self::Undeclared { .. } => "undeclared-ScID",
            Self::UnknownName { .. } => "unknown-name",
            Self::OutsideNotAllowed { .. } => "outside-not-allowed",
            Self::NodeOutside => "node-outside",
            Self::BadName { .. } => "bad-name",
            Self::ReservedName { .. } => "reserved-name",
            Self::Redeclared { .. } => "redeclared",
            Self::BadAddress { .. } => "bad-address",
            Self::HostBits { .. } => "host-bits",
            Self::PlaceInside { .. } => "place-inside",
            Self::BadPort { .. } => "bad-port",
            Self::PortsReversed { .. } => "ports-reversed",
            Self::RangeReversed { .. } => "range-reversed",
            Self::Overlap { .. } => "overlapping-ScIDs",
            Self::SeveralZones { .. } => "several-zones",
            Self::SeveralNodes { .. } => "several-nodes",
            Self::GroupCycle { .. } => "group-cycle",
            Self::GroupsTooLarge => "groups-too-large",
            Self::TooManyEntries { .. } => "too-many-entries",
            Self::NoFile { .. } => "no-file",
            Self::BadHref { .. } => "bad-href",
            Self::IncludedTwice { .. } => "included-twice",
            Self::BadFiles => "bad-files",
            Self::WrongPart { alone: true, .. } => "part-alone",
            Self::WrongPart { .. } => "wrong-part",
            Self::NotGrantable { .. } => "not-grantable",
            Self::NotOwn { .. } => "not-own",
            Self::NotDelegated { .. } => "not-delegated",
            Self::OutOfReach { .. } => "out-of-reach",
            Self::UnusedContext { .. } => "unused-context",
            Self::UnusedGroup { .. } => "unused-group",
            Self::Shadowed { .. } => "shadowed-grant",
            Self::Ended { .. } => "ended-rule",
            Self::Repeated => "repeated-rule",
            Self::Unhosted { .. } => "unhosted",
            Self::Across { .. } => "across-parts",
            Self::Unanswered { .. } => "unanswered-grant",
            Self::BadTime { .. } => "bad-time",
            Self::ConditionNotAllowed { .. } => "condition-not-allowed",
            Self::BadInstance { .. } => "bad-instance",
            Self::OfInit { .. } => "unit-of-init",
            Self::UnitAndCgroup => "unit-and-cgroup",
            Self::GrantAndDeny { .. } => "grant-and-deny",
            Self::TwoTransitions { .. } => "two-transitions",
            Self::TwoLabels { .. } => "two-labels",
            Self::NotInEncoding { .. } => "not-in-encoding",
            Self::LooksLikeUtf8 { .. } => "looks-like-utf8",
            Self::NoBreakSpace => "no-break-space",
            Self::NoTimeZone { .. } => "bad-time",
            Self::BadNetmask { .. } | Self::LoneNetmask { .. } => "bad-netmask",
            Self::EmptyList { .. } => "empty",
            Self::BadZone { .. } => "bad-zone",
            Self::EmptyWorkload => "empty-workload",
            Self::BadPath { .. } => "bad-path",
            Self::UnixOutside => "unix-outside",
            Self::WorkloadTie => "workload-tie",
            Self::AllowAndDeny => "grant-and-deny",
            Self::TooManyPorts { .. } => "too-many-ports",
            Self::WorkloadNotDelegated { .. } => "not-delegated",
            Self::DelegatedTwice { .. } => "delegated-twice",
            Self::MissingPart { .. } => "missing-part",
            Self::StrayPart { .. } => "stray-part",
            Self::RepeatedPart { .. } => "repeated-part",
            Self::Ambiguous { .. } => "ambiguous-permission",
            Self::IdlePort { .. } => "idle-port",
            Self::WrongEnds { .. } => "wrong-ends",
            Self::NodeOfObject => "node-of-object",
        }
    }

    /// What is wrong. Unprintable characters of the document are escaped.
    pub fn message(&self) -> String {
        printable(&self.raw_message()).into_owned()
    }

    /// How to fix it. Unprintable characters of the document are escaped.
    pub fn help(&self) -> String {
        printable(&self.raw_help()).into_owned()
    }

    fn raw_message(&self) -> String {
        match self {
            Self::TooLarge { len } => {
                format!(
                    "the document has {len} bytes; at most {} are read",
                    crate::MAX_SOURCE_LEN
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

    fn raw_help(&self) -> String {
        match self {
            Self::TooLarge { .. } => "leave out what repeats, or use port ranges and named zones".into(),
            Self::NotUtf8 { .. } => {
                "save the file as UTF-8, or declare its encoding: <?xml version=\"1.0\" encoding=\"windows-1252\"?>".into()
            }
            Self::Nul { .. } => "save the file as UTF-8; this may be UTF-32, or not a text file".into(),
            Self::Encoding { .. } => "save the file as UTF-8, and write encoding=\"UTF-8\" or leave that out".into(),
            Self::Dtd => "take it out, and write what its entities stand for; no policy needs one".into(),
            Self::TooMany { what, .. } => match *what {
                NAMESPACES => "declare each namespace once, on the outermost element".into(),
                _ => "no policy needs so many; see that the file is one".into(),
            },
            Self::Syntax { .. } => {
                "see that each start tag has its end tag, attribute values are in quotes, and & and < are written \
                 &amp; and &lt;"
                    .into()
            }
            Self::WrongRoot { .. } | Self::WrongNamespace { .. } => {
                format!("write <DSP xmlns=\"{}\" mode=\"enforcing\"> and leave elements without a prefix", crate::NAMESPACE)
            }
            Self::UnknownElement { found, parent, .. } if parent == "rules" && ["zone", "allow", "deny"].contains(&found.as_str()) => {
                format!("move it out of <rules>: <{found}> is a child of <DSP> or <part>")
            }
            Self::UnknownElement { nearest, known, .. } => match nearest {
                Some(name) => format!("did you mean <{name}>?"),
                None if known.is_empty() => "take it out: only text may stand here".into(),
                None => format!("known here: {}", tags(known)),
            },
            Self::UnknownAttribute { nearest, known, .. } => match nearest {
                Some(name) => format!("did you mean {name}?"),
                None if known.is_empty() => "take it out: this element has no attributes".into(),
                None => format!("known here: {}", known.join(", ")),
            },
            Self::MissingElement { name, parent } => format!("add <{name}>...</{name}> to the <{parent}>"),
            Self::MissingAttribute { name, element } => match *name {
                "mode" => "write mode=\"enforcing\", or mode=\"permissive\" to only audit what would be refused".into(),
                name => format!("write <{element} {name}=\"...\">"),
            },
            Self::RepeatedElement { name, parent } => {
                format!("keep one <{name}>; for a second value write a second <{parent}>")
            }
            Self::StrayText { .. } => "take it out, or make it a comment: <!-- ... -->".into(),
            Self::Empty { element } => match element.as_str() {
                "grant" | "deny" => format!("name the permissions, or leave <{element}> out"),
                _ => format!("give <{element}> a value"),
            },
            Self::BadWord { nearest, known, .. } => match nearest {
                Some(word) => format!("did you mean {word}?"),
                None => format!("write one of: {}", known.join(", ")),
            },
            Self::BadId { id, .. } => {
                let (low, high) = id.range();
                let (section, _) = id.section();
                format!("write a number from {low} to {high} or a name declared in <{section}>, where ranges and groups get theirs")
            }
            Self::BadNumber { .. } => "write decimal digits only, the first one not 0".into(),
            Self::OutOfRange { id, .. } => {
                let (low, high) = id.range();
                match id {
                    Id::ScId => format!(
                        "a policy's ScIDs go from {low} to {high}; a peer without a label has the name outside"
                    ),
                    Id::SnId => format!("SnIDs go from {low} to {high}; leave the element out to mean any node"),
                }
            }
            Self::Reserved { .. } => "use ScID 2 for unlabelled programs, or one of your own from 3".into(),
            Self::Undeclared { found } => {
                format!("declare it: <context ScID=\"{found}\" name=\"...\"/> in <contexts>, or correct the number")
            }
            Self::UnknownName { id, found, nearest } => match nearest {
                Some(name) => format!("did you mean {name}?"),
                None => {
                    let (section, element) = id.section();
                    format!("declare it: <{element} {}=\"...\" name=\"{found}\"/> in <{section}>", id.name())
                }
            },
            Self::OutsideNotAllowed { .. } => {
                "outside can be the source or target of a <network_permission> only; name a zone".into()
            }
            Self::NodeOutside => "leave the SnID out: peers outside have no node".into(),
            Self::BadName { .. } => {
                "a name starts with a letter or _, goes on with letters, digits, _ . or -, and has at most 64 of them"
                    .into()
            }
            Self::ReservedName { .. } => {
                "default is ScID 2 and outside is a peer without a label; choose another name".into()
            }
            Self::Redeclared { .. } => "take one of the two out or rename it".into(),
            Self::BadAddress {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadAddress { .. } => {
                "write an address like 192.0.2.7 or 2001:db8::7, or a network like 192.0.2.0/24 or 2001:db8::/32".into()
            }
            Self::HostBits { address, network } => {
                format!("write {network} for the network, or {address} for the one address")
            }
            Self::PlaceInside { .. } => {
                "make source_ScID or target_ScID outside; zones have no addresses: name their nodes".into()
            }
            Self::BadPort { .. } => "write a port from 1 to 65535, or two of them like 8800-8899".into(),
            Self::PortsReversed { first, last } => format!("write {last}-{first}"),
            Self::RangeReversed { first, last } => format!("write {last}-{first}"),
            Self::Overlap { .. } => {
                "each ScID has one name; to give several of them a name more, write a <group>".into()
            }
            Self::SeveralZones { .. } => "name one zone; one of a range is named by its number".into(),
            Self::SeveralNodes { .. } => "name one node".into(),
            Self::GroupCycle { .. } => "take one of these groups out of the other".into(),
            Self::GroupsTooLarge => "take groups out that are not needed, or number what belongs together in a row".into(),
            Self::TooManyEntries { .. } => format!(
                "the kernel takes {} bytes: name fewer zones or nodes, or leave the nodes out where any will do",
                dsi_engine::image::MAX_LEN
            ),
            Self::NoFile { .. } => "includes are read from beside the main document; see that the file is there".into(),
            Self::BadHref { .. } => {
                "write a path like ringbell.xml or parts/ringbell.xml: letters, digits, _ . and -, no .. and no URL".into()
            }
            Self::IncludedTwice { .. } => "keep one; it can be given several zones".into(),
            Self::BadFiles => "apply the main document with the `dsictl` of this release, which packs them".into(),
            Self::WrongPart { alone: true, .. } => "name the document that includes it".into(),
            Self::WrongPart { .. } => format!("write <part xmlns=\"{}\"> with zones and rules; a part includes nothing", crate::NAMESPACE),
            Self::NotGrantable { part: Some(_), .. } => "give each zone to one part".into(),
            Self::NotGrantable { .. } => "give numbers, or names of the main document; default and outside are everybody's".into(),
            Self::NotOwn { .. } => {
                "one end of a part's rule is its own zones, and so is all that it declares; have the main document say it, \
                 or give it more contexts"
                    .into()
            }
            Self::NotDelegated { .. } => "move it to the main document".into(),
            Self::OutOfReach { network: true, .. } => {
                "add it to the reach=\"...\" of the <include>, or have the main document say it".into()
            }
            Self::OutOfReach { .. } => "move the rule to the main document; reach is about network traffic only".into(),
            Self::UnusedContext { .. } | Self::UnusedGroup { .. } => "take it out, or write the rule that is missing".into(),
            Self::Shadowed { .. } => "take the grant out, or narrow the deny: deny beats grant in whatever order".into(),
            Self::Ended { .. } => "take it out, or give it a later `until`".into(),
            Self::Repeated => "take it out".into(),
            Self::Unhosted { .. } => "correct the node, or add a <hosting> rule for it".into(),
            Self::Across { .. } => "if it is meant, nothing has to be done; if not, name the zones one operator at a time".into(),
            Self::Unanswered { part, .. } => format!("have {part} grant the same, or the main document; or take it out"),
            Self::BadTime { .. } => {
                "write it in whole seconds, like 2027-01-01T00:00:00Z or 2027-01-01T01:00:00+01:00; `date -u +%FT%TZ` says what time it is".into()
            }
            Self::ConditionNotAllowed { element, .. } => format!(
                "take it out: only rules of permissions have conditions, and a <{element}> says what is, always"
            ),
            Self::BadInstance {
                instead: Some(instead),
                ..
            } => format!("write {instead}"),
            Self::BadInstance { what, .. } => match *what {
                "unit" => "write one like shop.service, shop@north.service, or shop@*.service for all instances".into(),
                "cgroup" => "write one like /system.slice/shop.service; those below it are meant, too".into(),
                _ => "write what `id -u NAME` says: a name can be another number on each node".into(),
            },
            Self::OfInit { .. } => {
                "name the unit that is meant: systemd would be in the zone when it executes itself anew".into()
            }
            Self::UnitAndCgroup => {
                "keep one; a unit within a slice is a cgroup, as /shops.slice/shop.service".into()
            }
            Self::GrantAndDeny { empty, .. } => {
                if *empty {
                    "a rule without <grant> and <deny> means 'no permission at all'; take it or the grant out".into()
                } else {
                    "take the permission out of the <grant> or out of the <deny>".into()
                }
            }
            Self::TwoTransitions { .. } | Self::TwoLabels { .. } => "keep one of the two rules".into(),
            Self::NotInEncoding { .. } => "save the file as UTF-8, and write encoding=\"UTF-8\"".into(),
            Self::LooksLikeUtf8 { .. } => "write encoding=\"UTF-8\", or save the file in the encoding that it declares".into(),
            Self::NoBreakSpace => "replace it with a space; it usually comes from text copied out of a web page".into(),
            Self::NoTimeZone { found } => format!("write {found}Z for UTC, or add an offset like +01:00"),
            Self::BadNetmask { mask } => match mask.to_bits().leading_zeros() {
                bits if bits == mask.to_bits().count_zeros() => format!("if it is a wildcard mask, write /{bits}"),
                _ => "write a prefix length like /24, or a netmask like /255.255.255.0".into(),
            },
            Self::LoneNetmask { found } => format!("join it to its address with a slash: ADDRESS/{found}"),
            Self::EmptyList { attribute } => format!("list at least one item in {attribute}"),
            Self::BadZone { range: true } => "write a <zone> for each ScID, or declare the range with a <context>".into(),
            Self::BadZone { .. } => "choose a ScID from 3".into(),
            Self::EmptyWorkload => "say which processes it selects: <workload unit=\"shop.service\"/>".into(),
            Self::BadPath { socket: true, .. } => {
                "write /run/shop/socket, /run/shop/* for all below a directory, or @name for an abstract socket; at most 108 \
                 bytes, without spaces, commas, . or .."
                    .into()
            }
            Self::BadPath { .. } => "write one like /usr/sbin/nginx: at most 512 bytes, without *, . or ..".into(),
            Self::UnixOutside => "AF_UNIX sockets are local; write a separate rule for the peers outside".into(),
            Self::WorkloadTie => "remove one of the two, or tell them apart by user or path".into(),
            Self::AllowAndDeny => "remove one of the two, or narrow the <deny> to make it an exception".into(),
            Self::TooManyPorts { .. } => {
                "merge ports into ranges like 8000-8099; the ranges of all rules of the pair count together".into()
            }
            Self::WorkloadNotDelegated { .. } => {
                "a part selects by a unit, cgroup or user that its <include> lists in units, cgroups or users, and that no \
                 other file claims; add it there, or move the <zone> to the main document"
                    .into()
            }
            Self::DelegatedTwice { .. } => "delegate each unit, cgroup and user to one part, and none inside another part's".into(),
            Self::MissingPart { .. } => {
                "a question is SUBJECT PERMISSION OBJECT, as in: phonemania@munster network:send ringbell".into()
            }
            Self::StrayPart { .. } => "take it out".into(),
            Self::RepeatedPart { .. } => "keep one; a range is written 8800-8899".into(),
            Self::Ambiguous { word, classes } => {
                let words: Vec<String> = classes.iter().map(|class| format!("{class}:{word}")).collect();
                format!("write {}", words.join(" or "))
            }
            Self::IdlePort { outside: true } => {
                "rules name the port of the target; leave the other one out".into()
            }
            Self::IdlePort { .. } => {
                "leave it out; a socket of such a port is of the ScID that a <socket_label> gives it".into()
            }
            Self::WrongEnds { multicast: true } => {
                "for what a zone sends to groups the object is outside, for what it receives the subject".into()
            }
            Self::WrongEnds { .. } => "packets between machines outside are none of DSI's business".into(),
            Self::NodeOfObject => "name the node of the subject: SUBJECT@NODE".into(),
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

fn tags(names: &[&str]) -> String {
    let tags: Vec<String> = names.iter().map(|name| format!("<{name}>")).collect();
    tags.join(", ")
}

/// Another place that a fault is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Related {
    /// Range of the document's bytes.
    pub span: Range<usize>,
    /// What is there.
    pub note: &'static str,
}

/// A fault and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// What is wrong.
    pub kind: FaultKind,
    /// Range of the document's bytes.
    pub span: Range<usize>,
    /// The other places that it is about.
    pub related: Vec<Related>,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind, span: Range<usize>) -> Self {
        Self {
            kind,
            span,
            related: Vec::new(),
        }
    }

    pub(crate) fn with(mut self, span: Range<usize>, note: &'static str) -> Self {
        self.related.push(Related { span, note });
        self
    }
}

/// Faults as they are found, in any order. Of more than [`MAX_FAULTS`] only the first ones of the document are kept, so that
/// a document of faults takes no more memory than any other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    faults: Vec<Fault>,
    omitted: usize,
}

impl Found {
    pub(crate) fn push(&mut self, fault: Fault) {
        self.faults.push(fault);
        if self.faults.len() >= 10 * MAX_FAULTS {
            self.settle();
        }
    }

    /// How many have been found.
    pub(crate) fn len(&self) -> usize {
        self.faults.len() + self.omitted
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    fn settle(&mut self) {
        self.faults
            .sort_by_key(|fault| (fault.span.start, fault.span.end));
        self.omitted += self.faults.len().saturating_sub(MAX_FAULTS);
        self.faults.truncate(MAX_FAULTS);
    }
}

impl Extend<Fault> for Found {
    fn extend<I: IntoIterator<Item = Fault>>(&mut self, faults: I) {
        faults.into_iter().for_each(|fault| self.push(fault));
    }
}

impl From<Vec<Fault>> for Found {
    fn from(faults: Vec<Fault>) -> Self {
        Self { faults, omitted: 0 }
    }
}

/// All faults of a document in the order of their places. Shown plainly, a line for each; see
/// [`report`](crate::report) for underlined text, and serialized for machines.
#[derive(Clone, Debug)]
pub struct Faults {
    source: Source,
    faults: Vec<Fault>,
    omitted: usize,
    warnings: bool,
}

impl Faults {
    pub(crate) fn new(source: Source, found: impl Into<Found>) -> Self {
        let mut found: Found = found.into();
        found.settle();
        Self {
            source,
            faults: found.faults,
            omitted: found.omitted,
            warnings: false,
        }
    }

    /// Of a document without faults, what it is to be warned of.
    pub(crate) fn warnings(source: Source, found: Found) -> Self {
        Self {
            warnings: true,
            ..Self::new(source, found)
        }
    }

    /// Whether they are warnings only.
    pub fn are_warnings(&self) -> bool {
        self.warnings
    }

    /// The document.
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// The faults, at least one.
    pub fn iter(&self) -> impl Iterator<Item = &Fault> {
        self.faults.iter()
    }

    /// How many there are beyond those that are kept.
    pub fn omitted(&self) -> usize {
        self.omitted
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, fault) in self.faults.iter().enumerate() {
            let at = self.source.position(fault.span.start);
            if n > 0 {
                writeln!(f)?;
            }
            write!(
                f,
                "{}:{}:{}: {}",
                printable(self.source.file(fault.span.start)),
                at.line,
                at.column,
                fault.kind.message()
            )?;
            for related in &fault.related {
                let at = self.source.position(related.span.start);
                write!(
                    f,
                    "; {} at {}:{}:{}",
                    related.note,
                    printable(self.source.file(related.span.start)),
                    at.line,
                    at.column
                )?;
            }
            write!(f, "; {}", fault.kind.help())?;
        }
        if self.omitted > 0 {
            write!(
                f,
                "\n{}: {} more faults",
                printable(self.source.name()),
                self.omitted
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Faults {}

/// A place for machines.
#[derive(serde::Serialize)]
struct Place {
    file: String,
    line: usize,
    column: usize,
    end_line: usize,
    end_column: usize,
}

impl Place {
    fn of(source: &Source, span: &Range<usize>) -> Self {
        let (start, end) = (source.position(span.start), source.position(span.end));
        Self {
            file: source.file(span.start).to_owned(),
            line: start.line,
            column: start.column,
            end_line: end.line,
            end_column: end.column,
        }
    }
}

#[derive(serde::Serialize)]
struct RelatedReport {
    note: &'static str,
    #[serde(flatten)]
    place: Place,
}

#[derive(serde::Serialize)]
struct FaultReport {
    code: &'static str,
    message: String,
    help: String,
    #[serde(flatten)]
    place: Place,
    related: Vec<RelatedReport>,
}

impl Serialize for Faults {
    /// `{"file", "errors" or "warnings": [{"code", "message", "help", "file", "line", "column", "end_line", "end_column", "related"}],
    /// "omitted"}`.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let errors: Vec<FaultReport> = self
            .faults
            .iter()
            .map(|fault| FaultReport {
                code: fault.kind.code(),
                message: fault.kind.message(),
                help: fault.kind.help(),
                place: Place::of(&self.source, &fault.span),
                related: fault
                    .related
                    .iter()
                    .map(|r| RelatedReport {
                        note: r.note,
                        place: Place::of(&self.source, &r.span),
                    })
                    .collect(),
            })
            .collect();
        let mut out = serializer.serialize_struct("Faults", 3)?;
        out.serialize_field("file", self.source.name())?;
        out.serialize_field(if self.warnings { "warnings" } else { "errors" }, &errors)?;
        out.serialize_field("omitted", &self.omitted)?;
        out.end()
    }
}
