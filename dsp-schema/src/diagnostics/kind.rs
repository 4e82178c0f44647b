// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Every kind of error and warning, with the values that its message needs.

use super::container::ContainerError;
use dsi_engine::SnId;
use std::net::Ipv4Addr;

/// The name of the limit on namespace prefixes, in error messages.
pub(crate) const NAMESPACES: &str = "namespace prefixes (xmlns:)";

/// Number space of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Id {
    /// The ID of a security context, that is, of a zone.
    ScId,
    /// The ID of a node.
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
        /// The document's size in bytes.
        len: usize,
    },
    /// A byte that is not UTF-8.
    NotUtf8 {
        /// The byte's offset in the file.
        offset: usize,
    },
    /// A NUL byte, which no text may contain.
    Nul {
        /// The byte's offset in the file.
        offset: usize,
    },
    /// A document that declares an encoding which is not supported.
    Encoding {
        /// The encoding that the document declares.
        found: String,
    },
    /// A document type declaration, which could define entities.
    Dtd,
    /// More XML constructs of one kind than any policy needs, and than the XML parser can safely be given.
    TooMany {
        /// The kind of construct that is counted.
        what: &'static str,
        /// The maximum number of such XML constructs.
        most: usize,
    },
    /// Not well-formed XML.
    Syntax {
        /// The XML parser's error message.
        message: String,
    },
    /// The outermost element is not a DSP of this version.
    WrongRoot {
        /// The root element's name.
        found: String,
        /// The root element's namespace.
        namespace: Option<String>,
    },
    /// An element that is not known here.
    UnknownElement {
        /// The element's name.
        found: String,
        /// The name of the parent element.
        parent: String,
        /// The known element with the most similar name.
        nearest: Option<&'static str>,
        /// The elements that are allowed there.
        known: &'static [&'static str],
    },
    /// An element with the right name and another namespace.
    WrongNamespace {
        /// The element's name.
        found: String,
    },
    /// An attribute that is not known here.
    UnknownAttribute {
        /// The attribute's name.
        found: String,
        /// The name of the element that has the attribute.
        element: String,
        /// The known attribute with the most similar name.
        nearest: Option<&'static str>,
        /// The attributes that are allowed there.
        known: &'static [&'static str],
    },
    /// An element is missing.
    MissingElement {
        /// The name of the missing element.
        name: &'static str,
        /// The name of the parent element.
        parent: String,
    },
    /// An attribute is missing.
    MissingAttribute {
        /// The name of the missing attribute.
        name: &'static str,
        /// The name of the element that lacks the attribute.
        element: String,
    },
    /// An element that may occur only once is repeated.
    RepeatedElement {
        /// The name of the repeated element.
        name: String,
        /// The name of the parent element.
        parent: String,
    },
    /// Text between elements.
    StrayText {
        /// The name of the parent element.
        parent: String,
    },
    /// An element without the text that it needs.
    Empty {
        /// The element's name.
        element: String,
    },
    /// A value is not one of the few keywords that are allowed in its place.
    BadWord {
        /// The name of the value for which a keyword was expected.
        what: String,
        /// The word as it was written.
        found: String,
        /// The most similar allowed word.
        nearest: Option<&'static str>,
        /// The allowed words.
        known: Vec<&'static str>,
    },
    /// A zone or node is given by neither a number nor a name.
    BadId {
        /// Whether a ScID or a SnID was expected.
        id: Id,
        /// The invalid value as it was written.
        found: String,
    },
    /// A number with leading zeros or a sign.
    BadNumber {
        /// The invalid value as it was written.
        found: String,
    },
    /// A number that no ScID or SnID has.
    OutOfRange {
        /// Whether a ScID or a SnID was expected.
        id: Id,
        /// The number as it was written.
        found: String,
    },
    /// The document uses one of the reserved ScIDs 0 and 1.
    Reserved {
        /// The reserved ScID.
        found: u64,
    },
    /// A ScID that the document uses but does not declare.
    Undeclared {
        /// The undeclared number.
        found: u32,
    },
    /// A name of a zone, node or group that the document uses but does not declare.
    UnknownName {
        /// Whether a ScID or a SnID was expected.
        id: Id,
        /// The undeclared name.
        found: String,
        /// The most similar declared name.
        nearest: Option<String>,
    },
    /// `outside` where a zone of the cluster is needed.
    OutsideNotAllowed {
        /// The name of the element that contains `outside`.
        element: String,
    },
    /// A node is named for `outside`, which is on no node.
    NodeOutside,
    /// A malformed name.
    BadName {
        /// The name as it was written.
        found: String,
    },
    /// A name that the language reserves.
    ReservedName {
        /// The reserved name.
        found: String,
    },
    /// A name, number or id that is declared twice.
    Redeclared {
        /// What is declared twice: `name`, `ScID`, `SnID` or `id`.
        what: &'static str,
        /// The repeated value.
        found: String,
    },
    /// A malformed address or network, or an IPv4-mapped IPv6 one.
    BadAddress {
        /// The invalid value as it was written.
        found: String,
        /// An equivalent valid spelling, if there is one.
        instead: Option<String>,
    },
    /// A network whose address has bits below its prefix.
    HostBits {
        /// The address as it was written.
        address: String,
        /// The network that the prefix gives.
        network: String,
    },
    /// An address in a rule between two zones, or an address or port in a rule whose source and target are both
    /// `outside`.
    PlaceInside {
        /// The name of the misplaced element.
        element: String,
    },
    /// Not a port or range of ports.
    BadPort {
        /// The invalid value as it was written.
        found: String,
    },
    /// A range whose last port comes before its first.
    PortsReversed {
        /// The first port of the reversed range.
        first: u16,
        /// The last port of the reversed range.
        last: u16,
    },
    /// A range of ScIDs or SnIDs whose last number is below its first.
    RangeReversed {
        /// The first number of the range.
        first: u32,
        /// The last number of the range.
        last: u32,
    },
    /// A declaration of ScIDs that overlaps an earlier declaration.
    Overlap {
        /// The first ScID that is declared twice.
        found: u32,
        /// The name of the earlier declaration.
        name: String,
    },
    /// A name of several zones where one is needed.
    SeveralZones {
        /// The name of the group or range.
        found: String,
        /// The number of zones that the name covers.
        zones: u64,
    },
    /// A name of several nodes where one is needed.
    SeveralNodes {
        /// The name of the node group.
        found: String,
        /// The number of nodes that the name covers.
        nodes: u64,
    },
    /// A group that contains itself.
    GroupCycle {
        /// The group's name, the groups in between, and the group's name again.
        path: Vec<String>,
    },
    /// All groups together contain more ranges of zones or nodes than a policy may have.
    GroupsTooLarge,
    /// A rule with which the image grows too large.
    TooManyEntries {
        /// The lengths of the rule's lists of zones and nodes that have more than one member.
        parts: Vec<u64>,
        /// The number of combinations of the rule's zones and nodes.
        combinations: u128,
        /// The size of the image in bytes, up to this rule.
        bytes: u128,
    },
    /// An included file is missing.
    NoFile {
        /// The file's name in the `<include>`.
        href: String,
    },
    /// An `href` that is not a path below the document's directory.
    BadHref {
        /// The invalid value as it was written.
        found: String,
    },
    /// A file that is included twice.
    IncludedTwice {
        /// The file's name in the `<include>`.
        href: String,
    },
    /// The packed files are malformed, or do not match the document's includes.
    BadFiles,
    /// An included file that is not a part, or a part that is used as a whole policy.
    WrongPart {
        /// The name of the file's root element.
        found: String,
        /// Whether a part was used as a whole policy.
        alone: bool,
    },
    /// Zones that are delegated to two parts, or that cannot be delegated at all.
    NotGrantable {
        /// The first ScID that cannot be delegated to the part.
        found: u32,
        /// The part that already owns the zone.
        part: Option<String>,
    },
    /// A zone that a part treats as its own, but that is not delegated to it.
    NotOwn {
        /// The zone's ScID.
        found: u32,
        /// The name of the part's file.
        part: String,
    },
    /// A kind of rule that only the main document may contain.
    NotDelegated {
        /// A description of the rule.
        what: String,
    },
    /// A part's grant names a zone of the main document that is outside the part's reach.
    OutOfReach {
        /// The zone's ScID.
        found: u32,
        /// Whether the rule is a network permission, which `reach` could allow.
        network: bool,
    },
    /// A warning: no rule covers a context.
    UnusedContext {
        /// The context's name.
        name: String,
    },
    /// A warning: nothing refers to a group.
    UnusedGroup {
        /// The group's name.
        name: String,
    },
    /// A warning: denies override a grant completely.
    Shadowed {
        /// Names of the permissions.
        permissions: Vec<&'static str>,
    },
    /// A warning: a rule has expired.
    Ended {
        /// When the rule expired.
        until: String,
    },
    /// A warning: a rule only repeats an earlier one.
    Repeated,
    /// A warning: a rule names nodes that may not host its zones.
    Unhosted {
        /// The first ScID of the rule's zones.
        found: u32,
    },
    /// A warning: the main document grants access from one part's zones to another's.
    Across {
        /// The part that owns the source zones.
        from: String,
        /// The part that owns the target zones.
        to: String,
    },
    /// A warning: a part's grant is not matched by the other part.
    Unanswered {
        /// Names of the permissions.
        permissions: Vec<&'static str>,
        /// The part whose consent is missing.
        part: String,
    },
    /// A malformed time.
    BadTime {
        /// The invalid value as it was written.
        found: String,
    },
    /// A condition attribute on a kind of rule that cannot have conditions.
    ConditionNotAllowed {
        /// The condition's attribute.
        attribute: &'static str,
        /// The rule's element.
        element: String,
    },
    /// A malformed unit name, cgroup path or user number.
    BadInstance {
        /// The kind of value that was expected: `unit`, `cgroup` or `user`.
        what: &'static str,
        /// The invalid value as it was written.
        found: String,
        /// What was probably meant.
        instead: Option<String>,
    },
    /// A condition names the unit or cgroup of the node's init process.
    OfInit {
        /// The name of the unit or cgroup.
        found: String,
    },
    /// A rule names both a unit and a cgroup.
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
        /// The new ScID that the reported transition gives.
        new: u32,
        /// The new ScID that the conflicting transition gives.
        other: u32,
    },
    /// Two socket labels of the same port to different ScIDs.
    TwoLabels {
        /// Name of the protocol.
        protocol: &'static str,
        /// The first port that both rules name.
        port: u16,
        /// The ScID that the reported socket label gives.
        new: u32,
        /// The ScID that the conflicting socket label gives.
        other: u32,
    },
    /// A byte that is invalid in the document's encoding.
    NotInEncoding {
        /// The byte's offset in the file.
        offset: usize,
        /// The name of the document's encoding.
        encoding: &'static str,
    },
    /// A document in UTF-8 that declares a single-byte encoding.
    LooksLikeUtf8 {
        /// The encoding that the document declares.
        found: String,
    },
    /// A no-break space where XML needs an ordinary one.
    NoBreakSpace,
    /// A time without a time zone.
    NoTimeZone {
        /// The time as it was written.
        found: String,
    },
    /// A netmask that is not a prefix.
    BadNetmask {
        /// The invalid netmask.
        mask: Ipv4Addr,
    },
    /// A netmask as an item of a list of addresses.
    LoneNetmask {
        /// The netmask as it was written.
        found: String,
    },
    /// A list attribute without items.
    EmptyList {
        /// The attribute's name.
        attribute: &'static str,
    },
    /// A `<zone>` with a range of ScIDs, or with that of `default`.
    BadZone {
        /// Whether the zone has a range of ScIDs.
        range: bool,
    },
    /// A `<workload>` without a selector.
    EmptyWorkload,
    /// An error in a container selector or in its delegation.
    Container(ContainerError),
    /// Not the path of a program, or not the name of an AF_UNIX socket.
    BadPath {
        /// The invalid value as it was written.
        found: String,
        /// Whether a socket was expected.
        socket: bool,
    },
    /// Not a SHA-256 in hexadecimal.
    BadDigest {
        /// The number of characters in the value.
        length: usize,
        /// The first character that is not a hexadecimal digit.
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
    /// One source and target have more port ranges than the kernel scans.
    TooManyPorts {
        /// The source of the traffic that has too many port ranges.
        source: String,
        /// The target of the traffic that has too many port ranges.
        target: String,
    },
    /// A workload of a part beyond what its `<include>` delegates.
    WorkloadNotDelegated {
        /// The unit, cgroup or user that the workload selects.
        found: String,
        /// The name of the part's file.
        part: String,
    },
    /// Processes that are delegated to two parts.
    DelegatedTwice {
        /// The unit, cgroup or user that both parts have.
        found: String,
    },
    /// An incomplete question.
    MissingPart {
        /// The part of the question that is missing.
        what: &'static str,
    },
    /// An unexpected word in a question.
    StrayPart {
        /// The word as it was written.
        found: String,
    },
    /// A clause that occurs twice in a question.
    RepeatedPart {
        /// The clause's keyword.
        what: &'static str,
    },
    /// A permission of several classes where one is needed.
    Ambiguous {
        /// The permission's name.
        word: String,
        /// The classes that have the permission.
        classes: Vec<&'static str>,
    },
    /// A port in a question whose answer does not depend on it.
    IdlePort {
        /// Whether the question is about packets, and the port is a source port.
        outside: bool,
    },
    /// A question about traffic that no kernel checks: no end is a zone, or no end of multicast is outside.
    WrongEnds {
        /// Whether the question is about multicast.
        multicast: bool,
    },
    /// A question names a node for a socket or process, which is always on the subject's node.
    NodeOfObject,
}
