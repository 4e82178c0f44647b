// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The state that is shared while elements are read: the current file, the declared names, and the errors so far. The
//! other files of this folder add the methods of [`Reader`].

use super::document::Edition;
use crate::diagnostics::{Collector, Id, Source};
use crate::policy::members::{Nodes, Zones};
use crate::policy::short_form::Peers;
use crate::policy::{Dsp, Files, ProtocolRules, Scopes, Sets};
use dsi_engine::ScId;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::OnceLock;

/// The names and numbers that the document declares.
#[derive(Debug, Default)]
pub(super) struct Declared {
    /// The zones that each name stands for, groups included.
    pub(super) zones_of: HashMap<String, Zones>,
    /// The contexts by their first ScID, each with its last ScID and its name.
    pub(super) scids: BTreeMap<u32, (u32, String)>,
    /// The nodes that each name stands for, groups included.
    pub(super) nodes_of: HashMap<String, Nodes>,
    /// The names that are in use, each with the ids of the rules that use it; 0 stands for a group or an include.
    pub(super) used: HashMap<(Id, String), Vec<u32>>,
    /// The id of the rule that is being read; 0 before the first.
    pub(super) user: u32,
    /// Cache of [`Self::all`].
    pub(super) all: OnceLock<Zones>,
    /// The named sets of addresses and ports.
    pub(super) sets: Sets,
    /// The number of members that lists have copied out of groups and sets so far.
    pub(super) copied: usize,
}

impl Declared {
    /// The declarations of a parsed document.
    fn by(dsp: &Dsp) -> Self {
        let contexts = dsp.contexts.iter().map(|c| (c.name.clone(), c.zones()));
        let groups = dsp
            .groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        let nodes = dsp
            .nodes
            .iter()
            .map(|n| (n.name.clone(), Nodes::one(n.snid)));
        let of_nodes = dsp
            .node_groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        Self {
            zones_of: contexts.chain(groups).collect(),
            scids: dsp
                .contexts
                .iter()
                .map(|c| (c.scid.0, (c.last.0, c.name.clone())))
                .collect(),
            nodes_of: nodes.chain(of_nodes).collect(),
            ..Self::default()
        }
    }

    /// Records that the current rule, group or include uses a name.
    pub(super) fn note_use(&mut self, id: Id, name: &str) {
        let users = self.used.entry((id, name.to_owned())).or_default();
        if users.last() != Some(&self.user) {
            users.push(self.user);
        }
    }

    /// Marks the groups that something names.
    pub(super) fn mark_used(&self, dsp: &mut Dsp) {
        let used = |id, name: &String| self.used.contains_key(&(id, name.clone()));
        for group in &mut dsp.groups {
            group.used |= used(Id::ScId, &group.name);
        }
        for group in &mut dsp.node_groups {
            group.used |= used(Id::SnId, &group.name);
        }
    }

    /// The cached result of [`Self::numbered`], for use after the last zone has been declared.
    pub(super) fn all(&self) -> &Zones {
        self.all.get_or_init(|| self.numbered())
    }

    /// Zones that may be named by number.
    pub(super) fn numbered(&self) -> Zones {
        let scids = self.scids.iter();
        let mut runs: Vec<_> = scids.map(|(first, (last, _))| (*first, *last)).collect();
        runs.push((ScId::DEFAULT.0, ScId::DEFAULT.0));
        Zones::of(runs)
    }
}

/// Reads elements and values, resolves names, and collects errors.
pub(crate) struct Reader<'s> {
    pub(crate) source: &'s Source,
    /// The offset of the current file in the source.
    pub(super) base: usize,
    /// The number of the current file; 0 is the main document.
    pub(super) part: usize,
    pub(crate) faults: Collector,
    pub(super) declared: Declared,
    /// The location of the first declaration, in any file, of each zone or group name and of each ScID as it was
    /// written.
    pub(super) names: HashMap<String, Range<usize>>,
    pub(super) numbers: HashMap<String, Range<usize>>,
    /// Known elements that unknown ones were probably meant to be; they are not also reported as missing.
    pub(super) meant: Vec<&'static str>,
    pub(super) edition: Edition,
    /// What has been read about files.
    pub(super) files: Files,
    /// The rules with `protocols` that have been read.
    pub(super) protocols: ProtocolRules,
    /// The scopes of the rules that have been read.
    pub(super) scopes: Scopes,
    /// The policy's `resolvers`, once they have been read.
    pub(super) resolvers: Option<Peers>,
}

impl<'s> Reader<'s> {
    /// A reader of text that refers to the names of a parsed policy.
    pub(crate) fn with_names_of(source: &'s Source, dsp: &Dsp) -> Self {
        Self {
            source,
            base: 0,
            part: 0,
            faults: Collector::default(),
            declared: Declared::by(dsp),
            names: HashMap::new(),
            numbers: HashMap::new(),
            meant: Vec::new(),
            edition: Edition::Current,
            files: Files::default(),
            protocols: ProtocolRules::new(),
            scopes: Scopes::new(),
            resolvers: None,
        }
    }

    /// The names of the zones and their groups.
    pub(crate) fn zone_names(&self) -> impl Iterator<Item = &str> {
        self.declared.zones_of.keys().map(String::as_str)
    }

    /// Switches to reading the file of a part.
    pub(super) fn turn_to(&mut self, part: usize, file: usize) {
        self.part = part;
        self.base = self.source.part(file).0;
    }
}
