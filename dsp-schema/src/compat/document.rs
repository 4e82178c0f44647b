// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The policy model of 1.0.0: a [`Dsp`], with what the language had gained in maps beside it.

use super::dsp::{Access, Dsp};
use crate::policy::{FilePath, ListedPath, Network, Nodes, Peers, PortRange, Sets};
use dsi_engine::files::FileMode;
use dsi_engine::{Condition, Mode, ScId};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// A checked policy with all that the language of 1.0.0 can express.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Document {
    /// The settings, the declarations, and all rules except those for files.
    pub dsp: Dsp,
    /// The file rules. Their numbers follow those of [`Dsp::rules`].
    pub files: Files,
    /// What the rules of [`Dsp::rules`] say about IP protocols.
    pub protocols: ProtocolRules,
    /// What the rules of [`Dsp::rules`] cover beyond their bodies.
    pub scopes: Scopes,
    /// The named sets of addresses and ports.
    pub sets: Sets,
    /// The zones and networks whose DNS answers count for `names`, if the policy lists them.
    pub resolvers: Option<Peers>,
}

impl From<Dsp> for Document {
    fn from(dsp: Dsp) -> Self {
        Self {
            dsp,
            files: Files::default(),
            protocols: ProtocolRules::new(),
            scopes: Scopes::new(),
            sets: Sets::default(),
            resolvers: None,
        }
    }
}

/// What a policy says about files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Files {
    /// The attribute `files` of `<DSP>`.
    pub mode: Option<FileMode>,
    /// The attribute `files` of each `<zone>` that has it.
    pub zone_modes: BTreeMap<ScId, FileMode>,
    /// The `<files>` elements, in document order.
    pub rules: Vec<FileRule>,
    /// The attribute `paths` of each `<include>`, in the order of [`Dsp::parts`].
    pub delegated: Vec<Vec<FilePath>>,
    /// The location of the name in the start tag of `<DSP>`, as a range of the document's bytes.
    pub(crate) root: Range<usize>,
}

impl Files {
    /// The mode that applies to a zone other than `default`.
    pub fn mode_of(&self, zone: ScId) -> FileMode {
        let own = self.zone_modes.get(&zone).copied();
        own.or(self.mode).unwrap_or_default()
    }

    /// The rule with this number.
    pub fn rule(&self, id: u32) -> Option<&FileRule> {
        let at = id.checked_sub(self.rules.first()?.id)?;
        self.rules.get(usize::try_from(at).ok()?)
    }

    /// Every path of every rule.
    pub fn paths(&self) -> impl Iterator<Item = (&FileRule, &ListedPath)> {
        let rules = self.rules.iter();
        rules.flat_map(|rule| rule.paths.iter().map(move |path| (rule, path)))
    }
}

/// A `<files>` element.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileRule {
    /// The rule's number, by which decisions and the audit refer to it.
    pub id: u32,
    /// The file that contains the rule: 0 is the main document, and 1 the first part.
    pub part: usize,
    /// The zone that contains the rule.
    pub zone: ScId,
    /// The rule's `id` attribute.
    pub xml_id: Option<String>,
    /// The rule's `comment` attribute.
    pub comment: Option<String>,
    /// The line of the rule's start tag.
    pub line: usize,
    /// The location of the name in the rule's start tag, as a range of the document's bytes.
    pub span: Range<usize>,
    /// When the rule applies, and whether it is enforced.
    pub condition: Condition,
    /// The items of `private`, `write` and `read`.
    pub paths: Vec<ListedPath>,
}

/// The rules that have a [`Scope`], by their numbers.
pub type Scopes = BTreeMap<u32, Scope>;

/// The sets that a rule of the long form names, and the later attributes of the short form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Scope {
    /// The members of the set in its `<address>`, if there are several. The body has only the first.
    pub networks: Arc<[Network]>,
    /// The same for its `<port>`.
    pub ports: Arc<[PortRange]>,
    /// The `from_nodes` of an `<allow>` or a `<deny>`, or the `nodes` of a `<workload>`.
    pub source_nodes: Nodes,
    /// The `to_nodes` of an `<allow>` or a `<deny>`.
    pub target_nodes: Nodes,
    /// The `mode` of a `<zone>`.
    pub mode: Option<Mode>,
    /// The `names` of an `<allow>`, with its `to`.
    pub hosts: Option<Hosts>,
}

impl Scope {
    /// Whether the rule is limited to some nodes.
    pub fn is_limited(&self) -> bool {
        !self.source_nodes.is_any() || !self.target_nodes.is_any()
    }
}

/// The servers of an `<allow>` with `names`. Its [`Access`] has an empty `to`, so that it covers nothing by itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Hosts {
    /// The names and wildcards, in ASCII and in lower case, sorted and without repetitions.
    pub patterns: Vec<String>,
    /// The rule's `to`. It has no zones, and it may have networks beside all of `outside`.
    pub to: Peers,
}

/// The rules that have `protocols`, by their numbers. Each is also in [`Dsp::rules`], with its conditions and its other
/// traffic. If it has no other traffic, its ends there are empty, so that it covers nothing.
pub type ProtocolRules = BTreeMap<u32, ProtocolRule>;

/// An `<allow>` or `<deny>` with `protocols`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProtocolRule {
    /// The rule's other attributes, as they were written.
    pub access: Access,
    /// The numbers of the IP protocols.
    pub protocols: BTreeSet<u8>,
}

impl ProtocolRule {
    /// Whether the rule covers nothing but its protocols.
    pub fn is_alone(&self) -> bool {
        self.access.traffic.is_all()
    }
}
