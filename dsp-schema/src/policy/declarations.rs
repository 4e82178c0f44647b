// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy as a whole: its settings, its parts, and the zones, nodes and groups that it declares.

use super::members::{Nodes, Zones};
use super::rule::Rule;
use dsi_engine::{Condition, Mode, ScId, SnId};
use std::ops::Range;

/// A checked distributed security policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dsp {
    /// The author's label for this version of the policy.
    pub version_label: Option<String>,
    /// Permissive or enforcing.
    pub mode: Mode,
    /// Whether an access that no rule covers is allowed.
    pub default_allow: bool,
    /// Whether denied packets are answered with a rejection; otherwise they are dropped.
    pub reject: bool,
    /// Whether the module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise only the handshake's segments do.
    pub every_packet: bool,
    /// Whether a node is quarantined when a peer proves that it holds one of the node's former keys. Only the servers
    /// use this setting; it is not in the image.
    pub quarantine: bool,
    /// Whether the kernel's own sockets, such as those of NFS, are checked as `default`; otherwise they are exempt.
    pub kernel_as_default: bool,
    /// Whether all traffic between nodes must use the tunnel.
    pub encrypt_all: bool,
    /// Whether managers close their nodes to non-members.
    pub perimeter: bool,
    /// The zones that the policy declares, by `<context>` or by `<zone>`.
    pub contexts: Vec<Context>,
    /// Groups of zones.
    pub groups: Vec<Group<Zones>>,
    /// The nodes that the policy declares.
    pub nodes: Vec<Node>,
    /// Groups of nodes.
    pub node_groups: Vec<Group<Nodes>>,
    /// The rules in document order. Each rule's id is its position, from 1.
    pub rules: Vec<Rule>,
    /// The included files, which other operators write.
    pub parts: Vec<Part>,
    /// SHA-256 of the XML. For several files, that of the output of [`files::pack`](crate::input::files::pack).
    pub source_sha256: [u8; 32],
}

impl Dsp {
    /// Stands for a document that is known by its hash only.
    pub(crate) const fn unread(source_sha256: [u8; 32]) -> Self {
        Self {
            version_label: None,
            mode: Mode::Enforcing,
            default_allow: false,
            reject: false,
            unload: false,
            every_packet: false,
            quarantine: false,
            kernel_as_default: false,
            encrypt_all: false,
            perimeter: false,
            contexts: Vec::new(),
            groups: Vec::new(),
            nodes: Vec::new(),
            node_groups: Vec::new(),
            rules: Vec::new(),
            parts: Vec::new(),
            source_sha256,
        }
    }

    /// Whether any file of the policy has a `<zone>`, an `<allow>` or a `<deny>`.
    pub fn uses_short_form(&self) -> bool {
        self.rules.iter().any(|rule| rule.body.is_short())
    }

    /// The part that contains a rule; `None` for a rule of the main document.
    pub fn part(&self, rule: &Rule) -> Option<&Part> {
        self.parts.get(rule.part.checked_sub(1)?)
    }

    /// The condition of the rule with this number; no condition if there is no such rule.
    pub fn condition(&self, id: u32) -> Condition {
        let at = id.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.rules.get(at))
            .map_or(Condition::NONE, |rule| rule.condition)
    }
}

/// An included file, and what is delegated to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The file's `href` in the `<include>`.
    pub name: String,
    /// The part's own zones, which no other part has.
    pub zones: Zones,
    /// The undelegated zones that the part's network permissions may name. They can include `outside`.
    pub reach: Option<Zones>,
    /// The processes that the part's workloads may select.
    pub workloads: Delegated,
    /// The location of the `href` in the main document, as a byte range.
    pub span: Range<usize>,
}

/// The processes and containers that an `<include>` delegates to its part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delegated {
    /// Units, templates and cgroups.
    pub names: Vec<String>,
    /// Ranges of uids, sorted and disjoint.
    pub users: Vec<(u32, u32)>,
    /// Patterns of the names of containers outside pods.
    pub containers: Vec<String>,
    /// Patterns of Kubernetes namespaces.
    pub namespaces: Vec<String>,
}

impl Delegated {
    pub(crate) fn has_user(&self, user: u32) -> bool {
        let after = self.users.partition_point(|(first, _)| *first <= user);
        self.users[..after]
            .last()
            .is_some_and(|(_, last)| user <= *last)
    }
}

/// A named zone, or a range of zones with one name for all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Context {
    /// The zone's ScID, or the first ScID of the range.
    pub scid: ScId,
    /// The last ScID of the range; for a single zone, its ScID.
    pub last: ScId,
    /// The name by which rules refer to the zone or range.
    pub name: String,
    /// The location of the name, as a range of the document's bytes.
    pub span: Range<usize>,
}

impl Context {
    /// The zones that the context declares.
    pub fn zones(&self) -> Zones {
        Zones::of(vec![(self.scid.0, self.last.0)])
    }
}

/// A named group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<M> {
    /// The name by which rules refer to the group.
    pub name: String,
    /// The group's members, including those of nested groups.
    pub members: M,
    /// The location of the name, as a range of the document's bytes.
    pub span: Range<usize>,
    /// Whether a rule or another group refers to this group.
    pub used: bool,
}

/// A named node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The node's SnID.
    pub snid: SnId,
    /// The name by which rules refer to the node.
    pub name: String,
}
