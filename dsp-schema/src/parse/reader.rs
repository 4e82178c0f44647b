// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The state that is shared while elements are read: the current file, the declared names, and the errors so far. The
//! other files of this folder add the methods of [`Reader`].

use crate::diagnostics::{Collector, Id, Source};
use crate::policy::{Defaults, Nodes, Policy, Sets, Zones};
use dsi_engine::ScId;
use dsi_engine::files::FileMode;
use dsi_engine::image::AccountRange;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::OnceLock;

/// What a declared name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum NameKind {
    Zones,
    Nodes,
    Addresses,
    Ports,
}

impl From<Id> for NameKind {
    fn from(id: Id) -> Self {
        match id {
            Id::ScId => Self::Zones,
            Id::SnId => Self::Nodes,
        }
    }
}

/// The names and numbers that the document declares.
#[derive(Debug, Default)]
pub(super) struct Declared {
    /// The zones that each name stands for, groups included.
    pub(super) zones_of: HashMap<String, Zones>,
    /// The contexts by their first ScID, each with its last ScID and its name.
    pub(super) scids: BTreeMap<u32, (u32, String)>,
    /// The accounts that each name of an `<accounts>` stands for.
    pub(super) accounts: HashMap<String, AccountRange>,
    /// The nodes that each name stands for, groups included.
    pub(super) nodes_of: HashMap<String, Nodes>,
    /// The names that are in use, each with the ids of the rules that use it; 0 stands for a declaration.
    pub(super) used: HashMap<(NameKind, String), Vec<u32>>,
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
    fn by(policy: &Policy) -> Self {
        let contexts = policy.contexts.iter().map(|c| (c.name.clone(), c.zones()));
        let groups = policy
            .groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        let nodes = policy
            .nodes
            .iter()
            .map(|n| (n.name.clone(), Nodes::one(n.snid)));
        let of_nodes = policy
            .node_groups
            .iter()
            .map(|g| (g.name.clone(), g.members.clone()));
        // A question can be about one account, which a rule cannot.
        let accounts = policy.account_ranges();
        let accounts = accounts.map(|it| (it.first_zone.0, (it.last_zone().0, String::new())));
        Self {
            zones_of: contexts.chain(groups).collect(),
            scids: policy
                .contexts
                .iter()
                .map(|c| (c.scid.0, (c.last.0, c.name.clone())))
                .chain(accounts)
                .collect(),
            nodes_of: nodes.chain(of_nodes).collect(),
            ..Self::default()
        }
    }

    /// Records that the current rule or declaration uses a name.
    pub(super) fn note_use(&mut self, kind: impl Into<NameKind>, name: &str) {
        let users = self.used.entry((kind.into(), name.to_owned())).or_default();
        if users.last() != Some(&self.user) {
            users.push(self.user);
        }
    }

    /// Gives a policy its sets, and marks the groups and sets that something names.
    pub(super) fn mark_used(&self, policy: &mut Policy) {
        let used = |kind, name: &String| self.used.contains_key(&(kind, name.clone()));
        for group in &mut policy.groups {
            group.used |= used(NameKind::Zones, &group.name);
        }
        for group in &mut policy.node_groups {
            group.used |= used(NameKind::Nodes, &group.name);
        }
        policy.sets = self.sets.clone();
        for (name, set) in &mut policy.sets.addresses {
            set.used = used(NameKind::Addresses, name);
        }
        for (name, set) in &mut policy.sets.ports {
            set.used = used(NameKind::Ports, name);
        }
    }

    /// Whether a name stands for the same here as in `other`.
    pub(super) fn agrees(&self, other: &Self, kind: NameKind, name: &str) -> bool {
        match kind {
            NameKind::Zones => self.zones_of.get(name) == other.zones_of.get(name),
            NameKind::Nodes => self.nodes_of.get(name) == other.nodes_of.get(name),
            NameKind::Addresses => {
                let [a, b] = [self, other].map(|it| it.sets.addresses.get(name));
                a.map(|it| (it.part, &it.members)) == b.map(|it| (it.part, &it.members))
            }
            NameKind::Ports => {
                let [a, b] = [self, other].map(|it| it.sets.ports.get(name));
                a.map(|it| (it.part, &it.members)) == b.map(|it| (it.part, &it.members))
            }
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

    pub(super) defaults: Defaults,
    /// The attribute `files` of `<DSP>`, and the location of that element's name.
    pub(super) general_file_mode: (FileMode, Range<usize>),
    /// That attribute of each `<zone>` that has it.
    pub(super) file_modes: BTreeMap<ScId, FileMode>,
}

impl<'s> Reader<'s> {
    pub(super) fn new(source: &'s Source, defaults: Defaults) -> Self {
        Self {
            source,
            base: 0,
            part: 0,
            faults: Collector::default(),
            declared: Declared::default(),
            names: HashMap::new(),
            numbers: HashMap::new(),
            meant: Vec::new(),

            defaults,
            general_file_mode: Default::default(),
            file_modes: BTreeMap::new(),
        }
    }

    /// A reader of text that refers to the names of a parsed policy.
    pub(crate) fn with_names_of(source: &'s Source, policy: &Policy) -> Self {
        Self {
            declared: Declared::by(policy),
            ..Self::new(source, policy.defaults)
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
