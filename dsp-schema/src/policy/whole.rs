// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A policy as a whole: its settings, its declarations and its rules.

use super::access::{Access, Peers};
use super::declarations::{Context, Group, Node, Part};
use super::defaults::Defaults;
use super::files::ListedPath;
use super::members::{Nodes, Zones};
use super::rule::{Body, Rule};
use super::sets::Sets;
use crate::language::UNSELECTED;
use dsi_engine::files::FileMode;
use dsi_engine::image::{AccountRange, FileRole};
use dsi_engine::{Accounts, Mode, ScId};
use std::collections::BTreeMap;
use std::ops::Range;

/// A checked distributed security policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The defaults with which the text was read.
    pub defaults: Defaults,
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
    /// The attribute `files`.
    pub file_mode: Option<FileMode>,
    /// The zones and networks whose DNS answers count for `names`, if the policy lists them.
    pub resolvers: Option<Peers>,
    /// The zones that the policy declares, by `<context>` or by `<zone>`, the class of each `<accounts>`, and the [built-in one](Self::unselected_zone).
    pub contexts: Vec<Context>,
    /// The attribute `files` of each `<zone>` that has it.
    pub file_modes: BTreeMap<ScId, FileMode>,
    /// The groups of zones.
    pub groups: Vec<Group<Zones>>,
    /// The nodes that the policy declares.
    pub nodes: Vec<Node>,
    /// The groups of nodes.
    pub node_groups: Vec<Group<Nodes>>,
    /// The named sets of addresses and ports.
    pub sets: Sets,
    /// The rules in document order, except that all `<files>`, and each `<program>` with a path, come last.
    pub rules: Vec<Rule>,
    /// The included files, which other operators write.
    pub parts: Vec<Part>,
    /// The location of the name in the start tag of `<DSP>`, as a range of the document's bytes.
    pub root: Range<usize>,
    /// SHA-256 of the XML. For several files, that of the output of [`files::pack`](crate::input::files::pack).
    pub source_sha256: [u8; 32],
}

impl Policy {
    /// An enforcing policy without declarations and rules.
    pub(crate) fn empty() -> Self {
        Self {
            defaults: Defaults::Safe,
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
            file_mode: None,
            resolvers: None,
            contexts: Vec::new(),
            file_modes: BTreeMap::new(),
            groups: Vec::new(),
            nodes: Vec::new(),
            node_groups: Vec::new(),
            sets: Sets::default(),
            rules: Vec::new(),
            parts: Vec::new(),
            root: 0..0,
            source_sha256: [0; 32],
        }
    }

    /// The built-in zone for containers that no workload selects, if the policy has it.
    pub fn unselected_zone(&self) -> Option<ScId> {
        let mut contexts = self.contexts.iter();
        Some(contexts.find(|context| context.name == UNSELECTED)?.scid)
    }

    /// Each `<accounts>`, in the order of the document.
    pub(crate) fn account_ranges(&self) -> impl Iterator<Item = AccountRange> {
        self.rules.iter().filter_map(|rule| match rule.body {
            Body::Zone { accounts, .. } => accounts.map(|it| AccountRange {
                rule: rule.id,
                ..it
            }),
            _ => None,
        })
    }

    /// The accounts of the policy. Looks at all rules.
    pub fn accounts(&self) -> Accounts {
        Accounts::new(self.account_ranges())
    }

    /// The declared zones that have a name of their own, by ScID. Accounts, and zones that are declared as a range of ScIDs,
    /// have none.
    pub fn named_zones(&self) -> Vec<(u32, String)> {
        let accounts = self.accounts();
        let single = self.contexts.iter().filter(|it| {
            it.scid == it.last
                && it.name != UNSELECTED
                && accounts.class_or_range_of(it.scid).is_none()
        });
        let mut zones: Vec<_> = single.map(|it| (it.scid.0, it.name.clone())).collect();
        zones.sort_unstable();
        zones
    }

    /// The rule with this number.
    pub fn rule(&self, id: u32) -> Option<&Rule> {
        self.rules.get(usize::try_from(id.checked_sub(1)?).ok()?)
    }

    /// Whether any file of the policy has a `<zone>`, an `<allow>` or a `<deny>`.
    pub fn uses_short_form(&self) -> bool {
        self.rules.iter().any(|rule| rule.body.is_short())
    }

    /// The part that contains a rule; `None` for a rule of the main document.
    pub(crate) fn part(&self, rule: &Rule) -> Option<&Part> {
        self.parts.get(rule.part.checked_sub(1)?)
    }

    /// Each `<allow>` and `<deny>`.
    pub(crate) fn accesses(&self) -> impl Iterator<Item = (&Rule, &Access)> {
        self.rules.iter().filter_map(|rule| match &rule.body {
            Body::Access(access) => Some((rule, &**access)),
            _ => None,
        })
    }

    /// Whether a `<deny>` closes everything between some zones.
    pub fn closes_zones(&self) -> bool {
        self.accesses().any(|(_, access)| {
            access.closes_all && access.from.zones.is_some() && access.to.zones.is_some()
        })
    }

    /// Each `<allow>` with `names`.
    pub(crate) fn host_rules(&self) -> impl Iterator<Item = (&Rule, &Access)> {
        self.accesses().filter(|(_, it)| it.has_names())
    }

    /// The index of the first `<files>` among the rules.
    pub(crate) fn first_file_rule(&self) -> usize {
        (self.rules).partition_point(|rule| !matches!(rule.body, Body::Files { .. }))
    }

    /// Every path of every `<files>`, with its rule and zone.
    pub fn paths(&self) -> impl Iterator<Item = (&Rule, ScId, &ListedPath)> {
        self.listed_paths()
            .filter(|(.., it)| it.role != FileRole::Program)
    }

    /// The path of every `<program>` that has one, with its rule and zone.
    pub fn program_paths(&self) -> impl Iterator<Item = (&Rule, ScId, &ListedPath)> {
        self.listed_paths()
            .filter(|(.., it)| it.role == FileRole::Program)
    }

    /// Both kinds of path.
    pub(crate) fn listed_paths(&self) -> impl Iterator<Item = (&Rule, ScId, &ListedPath)> {
        let rules = self.rules[self.first_file_rule()..].iter();
        let lists = rules.filter_map(|rule| match &rule.body {
            Body::Files { zone, paths } => Some(paths.iter().map(move |path| (rule, *zone, path))),
            _ => None,
        });
        lists.flatten()
    }

    /// The value of `files` for the zones that have none of their own.
    pub(crate) fn general_file_mode(&self) -> FileMode {
        self.file_mode.unwrap_or(self.defaults.file_mode())
    }

    /// The value of `files` that applies to a zone other than `default`.
    pub fn file_mode_of(&self, zone: ScId) -> FileMode {
        let own = self.file_modes.get(&zone).copied();
        own.unwrap_or(self.general_file_mode())
    }
}
