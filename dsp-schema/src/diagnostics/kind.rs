// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Every kind of error and warning, with the values that its message needs.

use super::container::ContainerError;
use dsi_engine::SnId;
use std::net::Ipv4Addr;

/// What a document may declare but few of.
pub(crate) const NAMESPACES: &str = "namespace prefixes (xmlns:)";

/// Number space of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Id {
    /// Security context.
    ScId,
    /// Node.
    SnId,
}

impl Id {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::ScId => "ScID",
            Self::SnId => "SnID",
        }
    }

    pub(super) const fn range(self) -> (u32, u32) {
        match self {
            Self::ScId => (2, u32::MAX - 1),
            Self::SnId => (1, SnId::MAX),
        }
    }

    pub(super) const fn section(self) -> (&'static str, &'static str) {
        match self {
            Self::ScId => ("contexts", "context"),
            Self::SnId => ("nodes", "node"),
        }
    }
}

/// A kind of error or warning, with the values that describe it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiagnosticKind {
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
    /// An error in a container selector or in its delegation.
    Container(ContainerError),
    /// Not the path of a program, or not the name of an AF_UNIX socket.
    BadPath {
        /// What it is.
        found: String,
        /// Whether a socket was expected.
        socket: bool,
    },
    /// Not a SHA-256 in hexadecimal.
    BadDigest {
        /// Its characters.
        length: usize,
        /// The first one that is not a hexadecimal digit.
        stray: Option<char>,
    },
    /// A rule about AF_UNIX sockets that names peers outside.
    UnixOutside,
    /// `encryption="required"` on a rule that cannot require it.
    EncryptionNotAllowed {
        /// Whether the rule names peers outside; otherwise it grants nothing.
        outside: bool,
    },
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
