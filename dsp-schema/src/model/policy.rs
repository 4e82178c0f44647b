// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy as a whole: its settings, its parts, and the zones, nodes and groups that it declares.

use super::members::{Nodes, Zones};
use super::rule::Rule;
use dsi_engine::{Condition, Mode, ScId, SnId};
use std::ops::Range;

/// A checked distributed security policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dsp {
    /// What its author calls this version of it.
    pub version_label: Option<String>,
    /// Permissive or enforcing.
    pub mode: Mode,
    /// Whether what no rule names is allowed.
    pub default_allow: bool,
    /// Whether refused packets are answered with a rejection; otherwise they are dropped.
    pub reject: bool,
    /// Whether the module may be unloaded while the policy is enforcing.
    pub unload: bool,
    /// Whether each TCP segment carries a label; otherwise those of the handshake do.
    pub every_packet: bool,
    /// Whether a node is put in quarantine when somebody proves to have a key that it had before. The servers' matter: the image
    /// does not say it.
    pub quarantine: bool,
    /// Whether the kernel's own sockets, such as those of NFS, are checked as `default`; otherwise they are exempt.
    pub kernel_as_default: bool,
    /// Whether all traffic between nodes must use the tunnel.
    pub encrypt_all: bool,
    /// Whether managers close their nodes to non-members.
    pub perimeter: bool,
    /// Zones that it names, by `<context>` or by `<zone>`.
    pub contexts: Vec<Context>,
    /// Groups of zones.
    pub groups: Vec<Group<Zones>>,
    /// Nodes that it names.
    pub nodes: Vec<Node>,
    /// Groups of nodes.
    pub node_groups: Vec<Group<Nodes>>,
    /// Rules in the order of the document; the id of each is its place, from 1.
    pub rules: Vec<Rule>,
    /// The files of others that it includes.
    pub parts: Vec<Part>,
    /// SHA-256 of the XML; of several files, of what [`files::pack`](crate::input::files::pack) makes of them.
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

    /// Whether any of its files has a `<zone>`, an `<allow>` or a `<deny>`.
    pub fn uses_short_form(&self) -> bool {
        self.rules.iter().any(|rule| rule.body.is_short())
    }

    /// The part whose file has a rule; none of the main document's.
    pub fn part(&self, rule: &Rule) -> Option<&Part> {
        self.parts.get(rule.part.checked_sub(1)?)
    }

    /// When a rule holds, by its number; that of a rule without conditions if there is no such rule.
    pub fn condition(&self, id: u32) -> Condition {
        let at = id.checked_sub(1).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.rules.get(at))
            .map_or(Condition::NONE, |rule| rule.condition)
    }
}

/// An included file, and what it was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Its `href`.
    pub name: String,
    /// Its own zones: no other part has them.
    pub zones: Zones,
    /// Zones of no part that its network permissions may name, outside among them.
    pub reach: Option<Zones>,
    /// The processes that its workloads may select.
    pub workloads: Delegated,
    /// Its `href` in the main document, as a range of the document's bytes.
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
    /// Its ScID, or the first one of the range.
    pub scid: ScId,
    /// The last one of the range; of one zone, its ScID.
    pub last: ScId,
    /// Its name.
    pub name: String,
    /// The name, as a range of the document's bytes.
    pub span: Range<usize>,
}

impl Context {
    /// Its zones.
    pub fn zones(&self) -> Zones {
        Zones::of(vec![(self.scid.0, self.last.0)])
    }
}

/// A named group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<M> {
    /// Its name.
    pub name: String,
    /// All that is in it, the members of groups in it too.
    pub members: M,
    /// The name, as a range of the document's bytes.
    pub span: Range<usize>,
    /// Whether a rule or another group names it.
    pub used: bool,
}

/// A named node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its SnID.
    pub snid: SnId,
    /// Its name.
    pub name: String,
}
