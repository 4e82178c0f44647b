// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The paths of a policy and the built-in ones, arranged for look-ups. It holds no reference to the image.

use super::super::accounts::Accounts;
use super::super::condition::{Condition, Moment, CONDITIONAL};
use super::super::ids::ScId;
use super::super::image::{FileEntry, FileRole};
use super::super::policy::Policy;
use super::areas::{Area, AREAS, LISTABLE, MOVABLE, SYSTEM};
use super::path::{ends_name, Words};
use super::quarantine::is_closable;
use super::trie::{with_room, Full, Memory, Trie, ROOT};

/// The value of `files` on a zone, from the most to the least permissive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileMode {
    /// The zone is kept only from private paths.
    #[default]
    Open,
    /// What `Confined` would deny is logged.
    Audit,
    /// The zone changes only its listed paths, and what is implied.
    Confined,
    /// The zone is confined, and what `Strict` would deny is logged.
    StrictAudit,
    /// The zone is confined, reads only its listed paths and the system's public files, and runs nothing that a confined
    /// zone can write.
    Strict,
}

impl FileMode {
    /// Whether the checks of strict zones are made, even if their results are only logged.
    #[inline(always)]
    pub const fn is_strict(self) -> bool {
        matches!(self, Self::StrictAudit | Self::Strict)
    }

    /// Its name in the policy language.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Audit => "audit",
            Self::Confined => "confined",
            Self::StrictAudit => "strict-audit",
            Self::Strict => "strict",
        }
    }
}

/// A set of zones, of which only these cases matter: none, one, or several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Writers(u32);

impl Writers {
    const NONE: Self = Self(0);
    const SEVERAL: Self = Self(u32::MAX);

    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::NONE, one) | (one, Self::NONE) => one,
            _ if self == other => self,
            _ => Self::SEVERAL,
        }
    }

    /// Whether it has no zone.
    pub fn is_empty(self) -> bool {
        self == Self::NONE
    }

    /// Its zone, if it has exactly one.
    pub fn only(self) -> Option<ScId> {
        Some(ScId(self.0)).filter(|zone| zone.is_zone())
    }
}

/// A word of a path.
#[derive(Clone, Copy, Default)]
pub(super) struct Node {
    /// The number of words from the root.
    pub(super) depth: u8,
    pub(super) area: Option<Area>,
    pub(super) has_grants: bool,
    pub(super) is_private: bool,
    /// Whether it is listed under `own`. It is then private too.
    pub(super) is_owned: bool,
    has_children: bool,
    /// Whether it is at or below one of [`SYSTEM`]. Like the next, this is set only if some zone is strict.
    pub(super) is_system: bool,
    /// Whether it is one of [`LISTABLE`].
    pub(super) is_listable: bool,
    /// Whether a `<program>` names it.
    pub(super) is_program: bool,
    /// The zones whose private or read-only paths are below it. No other zone may rename it.
    guard: Writers,
    /// The confined zones that a rule lets change this very path.
    writers: Writers,
}

impl Node {
    /// Whether a path ends here.
    #[inline(always)]
    pub(super) fn is_listed(&self) -> bool {
        self.has_grants || self.area.is_some()
    }
}

/// What a rule says about a node, or a zone's mode.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) zone: ScId,
    pub(super) role: FileRole,
    /// With the bit [`CONDITIONAL`] if the rule has a condition.
    pub(super) rule: u32,
    pub(super) condition: Condition,
    /// Whether it is an `execute` within an `own` path of its class, which lets an account run only its own files.
    pub(super) opens_nothing: bool,
}

/// The key of a node's private marks. Its grants have their zone as the key.
pub(super) const PRIVATE: u64 = 1 << 32;
/// With a zone, the key of its mode at the root.
const MODE: u64 = 2 << 32;
/// With a zone, the key of its `<program>` on a node.
pub(super) const PROGRAM: u64 = 3 << 32;
/// With a zone, the key of a mark at the root which says that it has any `<program>` with a path.
pub(super) const HAS_PROGRAMS: u64 = 4 << 32;
/// The key of a node's `write` marks, if a quarantine closes its path.
pub(super) const WRITTEN: u64 = 5 << 32;

/// How far one path of a file reaches into a [`Tree`].
#[derive(Clone, Copy)]
pub struct Name {
    /// The last node on the path.
    pub(super) node: u32,
    /// Whether the path ends at that node.
    pub(super) is_exact: bool,
    /// The number of words in the path of the mount point.
    pub(super) point_depth: u8,
    /// The number of words in the position of the mount's root.
    pub(super) root_depth: u8,
    /// Whether the mount shows files that PID 1 also has elsewhere.
    pub(super) is_bind: bool,
    /// Whether the file only stores the data of this path, so that no rule for the path lets a zone change it directly.
    pub(super) is_layer: bool,
    /// Whether every user can reach the mount's root by this path.
    pub(super) is_reachable: bool,
    /// How many directories lie above the mount's root in its file system. The path does not lead through them.
    pub(super) bypassed: u8,
}

impl Name {
    /// The root directory of a machine that has no other mounts.
    pub(super) const ROOT: Self = Self {
        node: ROOT,
        is_exact: true,
        point_depth: 0,
        root_depth: 0,
        is_bind: false,
        is_layer: false,
        is_reachable: true,
        bypassed: 0,
    };

    /// Orders the nodes of all names of a file: the one that is closest to the file has the highest rank. The upper half
    /// counts the words of the position. The lower half orders the nodes above the mount point.
    #[inline(always)]
    pub(super) fn rank(&self, node: &Node) -> u32 {
        let depth =
            u32::from(self.root_depth) + u32::from(node.depth.saturating_sub(self.point_depth));
        depth << 16 | u32::from(u8::MAX - self.point_depth.saturating_sub(node.depth))
    }

    /// The built-in meaning of a node on this path. What is mounted below a shared place is not shared, and a bind mount
    /// into an engine's storage does not make its source a secret.
    #[inline(always)]
    pub(super) fn area(&self, node: &Node) -> Option<Area> {
        match node.area? {
            Area::Shared if self.is_layer => None,
            area if node.depth >= self.point_depth => Some(area),
            Area::Shared => None,
            Area::Secret | Area::Engine if self.is_bind => None,
            area => Some(area),
        }
    }
}

/// Where a file is.
pub trait Location {
    /// Calls `each` for every path that PID 1 has for the file, except those that no rule can cover.
    fn each_name(&self, each: impl FnMut(&Name));
    /// The first words of the file's position.
    fn words(&self) -> &[u64];
}

/// A file that has only this path.
#[derive(Clone, Copy)]
pub struct Listed {
    name: Name,
    words: Words,
}

impl Location for Listed {
    fn each_name(&self, mut each: impl FnMut(&Name)) {
        each(&self.name);
    }

    fn words(&self) -> &[u64] {
        self.words.as_slice()
    }
}

/// The file rules of one policy.
pub struct Tree<M: Memory> {
    pub(super) nodes: Trie<Node, M>,
    pub(super) marks: Trie<Mark, M>,
    pub(super) is_enforcing: bool,
    pub(super) accounts: Accounts,
    has_safe_defaults: bool,
    default_mode: FileMode,
    strictest_mode: FileMode,
    /// Whether any zone has another mode than `default_mode`.
    has_own_modes: bool,
}

impl<M: Memory> Tree<M> {
    /// Arranges the file rules of a policy. `None` if memory is short.
    pub fn new(policy: &Policy<'_>) -> Option<Self> {
        let no_mark = Mark {
            zone: ScId::KERNEL,
            role: FileRole::Read,
            rule: 0,
            condition: Condition::NONE,
            opens_nothing: false,
        };
        let mark_bits = (4 * policy.files().count() + 4).next_power_of_two().ilog2();
        with_room(0, |bits| {
            let mut tree = Self {
                nodes: Trie::new(bits, Node::default())?,
                marks: Trie::new(mark_bits, no_mark)?,
                is_enforcing: policy.meta().enforcing(),
                accounts: *policy.meta().accounts(),
                has_safe_defaults: policy.meta().has_safe_defaults(),
                default_mode: FileMode::Open,
                strictest_mode: FileMode::Open,
                has_own_modes: false,
            };
            Some(tree.fill(policy).map(|()| tree))
        })
    }

    fn fill(&mut self, policy: &Policy<'_>) -> Result<(), Full> {
        // The nodes below these paths inherit their flag, so they are added first.
        let mut modes = policy.files().map_while(|it| it.role.mode());
        if modes.any(FileMode::is_strict) {
            self.add_system_paths()?;
        }
        // The modes come first in an image. An `execute` needs to know the `own` on the same path.
        let is_early = |it: &FileEntry<'_>| it.role.mode().is_some() || it.role == FileRole::Own;
        let late = policy.files().filter(|it| !is_early(it));
        for entry in policy.files().filter(is_early).chain(late) {
            let mark = Mark {
                zone: entry.zone,
                role: entry.role,
                rule: entry.rule,
                condition: policy.condition(entry.rule).unwrap_or_default(),
                opens_nothing: entry.role == FileRole::Execute
                    && self.is_covered(&entry, |role| role == FileRole::Own),
            };
            match entry.role.mode() {
                Some(mode) => self.add_mode(mode, mark)?,
                None if entry.role == FileRole::Program => self.add_program(&entry, mark)?,
                None => self.add_rule(&entry, mark)?,
            }
        }
        for (path, area) in AREAS {
            let closes = *area == Area::Dsi || self.confines();
            let guard = if closes {
                Writers::SEVERAL
            } else {
                Writers::NONE
            };
            let node = self.add_path(path.as_bytes(), guard)?;
            self.nodes.update(node, |node| node.area = Some(*area));
        }
        for path in MOVABLE {
            self.add_path(path.as_bytes(), Writers::NONE)?;
        }
        Ok(())
    }

    fn add_system_paths(&mut self) -> Result<(), Full> {
        for path in SYSTEM {
            let node = self.add_path(path.as_bytes(), Writers::NONE)?;
            self.nodes.update(node, |node| node.is_system = true);
        }
        for path in LISTABLE {
            let node = self.add_path(path.as_bytes(), Writers::NONE)?;
            self.nodes.update(node, |node| node.is_listable = true);
        }
        Ok(())
    }

    fn add_program(&mut self, entry: &FileEntry<'_>, mark: Mark) -> Result<(), Full> {
        let node = self.add_path(entry.path, Writers::NONE)?;
        self.nodes.update(node, |node| node.is_program = true);
        let zone = u64::from(entry.zone.0);
        self.marks.child_or(ROOT, HAS_PROGRAMS | zone, mark)?;
        self.marks.add(node, PROGRAM | zone, mark).map(drop)
    }

    fn add_mode(&mut self, mode: FileMode, mark: Mark) -> Result<(), Full> {
        self.strictest_mode = self.strictest_mode.max(mode);
        if mark.zone == FileEntry::EVERY_ZONE {
            self.default_mode = mode;
        } else {
            self.has_own_modes = true;
        }
        let key = MODE | u64::from(mark.zone.0);
        self.marks.add(ROOT, key, mark).map(drop)
    }

    fn add_rule(&mut self, entry: &FileEntry<'_>, mark: Mark) -> Result<(), Full> {
        let (zone, is_private) = (Writers(entry.zone.0), entry.role.closes());
        let is_confined = self.mode(entry.zone) != FileMode::Open;
        let (guard, writers) = match entry.role {
            FileRole::Private => (zone, zone),
            FileRole::Own => (Writers::SEVERAL, zone),
            FileRole::Write => (Writers::NONE, zone),
            FileRole::Execute => (Writers::NONE, Writers::NONE),
            // A rename of a directory above would make the path writable.
            _ if is_confined && self.is_covered(entry, FileRole::grants_write) => {
                (Writers::SEVERAL, Writers::NONE)
            }
            _ => (Writers::NONE, Writers::NONE),
        };
        let node = self.add_path(entry.path, guard)?;
        self.nodes.update(node, |node| {
            node.has_grants = true;
            node.is_private |= is_private;
            node.is_owned |= entry.role == FileRole::Own;
            if is_confined {
                node.writers = node.writers.and(writers);
            }
        });
        if is_private {
            self.marks.add(node, PRIVATE, mark)?;
        } else if entry.role == FileRole::Write && is_closable(entry.path) {
            self.marks.add(node, WRITTEN, mark)?;
        }
        self.marks.add(node, entry.zone.0.into(), mark).map(drop)
    }

    /// Whether an earlier entry of the same zone with such a role covers this one's path. Entries are sorted by path.
    fn is_covered(&self, entry: &FileEntry<'_>, is_role: impl Fn(FileRole) -> bool) -> bool {
        let mut nodes = self.nodes.upward(self.locate(entry.path).name.node);
        nodes.any(|(node, _)| {
            let mut grants = self.marks.children(node, entry.zone.0.into());
            grants.any(|(_, mark)| is_role(mark.role))
        })
    }

    /// Returns the node of a path, and adds `guard` to those above it.
    fn add_path(&mut self, path: &[u8], guard: Writers) -> Result<u32, Full> {
        let mut node = ROOT;
        for (depth, word) in (1..).zip(Words::of(path).as_slice()) {
            self.nodes.update(node, |node| {
                node.has_children = true;
                node.guard = node.guard.and(guard);
            });
            let child = Node {
                depth,
                is_system: self.nodes.get(node).is_some_and(|it| it.is_system),
                ..Node::default()
            };
            node = self.nodes.child_or(node, *word, child)?;
        }
        Ok(node)
    }

    /// Follows words from a node. Returns the last node that they reach, and whether they end there.
    #[inline(always)]
    pub(super) fn descend(&self, mut node: u32, words: &[u64]) -> (u32, bool) {
        let mut rest = words.iter();
        while let Some(word) = rest.next() {
            match self.nodes.children(node, *word).next() {
                Some((child, value)) if value.has_children => node = child,
                Some((child, _)) => return (child, rest.next().is_none()),
                None => return (node, false),
            }
        }
        (node, true)
    }

    /// The location of a file that has only this path. A temporary name counts as the file that it replaces.
    #[inline(always)] // So that the result is built in its place.
    pub fn locate(&self, path: &[u8]) -> Listed {
        let mut at = Listed {
            name: Name::ROOT,
            words: Words::ROOT,
        };
        (at.name.node, at.name.is_exact) = self.find(path, &mut at.words);
        at
    }

    fn find(&self, path: &[u8], words: &mut Words) -> (u32, bool) {
        words.append(path);
        if !self.descend(ROOT, words.as_slice()).1 {
            words.replace();
        }
        self.descend(ROOT, words.as_slice())
    }

    /// The accounts of the policy.
    #[inline(always)]
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// The key of a zone's marks.
    #[inline(always)]
    pub(super) fn key(&self, zone: ScId) -> u64 {
        self.accounts.class_of(zone).0.into()
    }

    /// Whether a confined zone that follows another's link gets no further than that one would. Policies with the former
    /// defaults guard only the unconfined zones.
    #[inline(always)]
    pub fn guards_all_followers(&self) -> bool {
        self.has_safe_defaults
    }

    /// The value of `files` for a zone.
    #[inline]
    pub fn mode(&self, zone: ScId) -> FileMode {
        if zone == ScId::DEFAULT || zone.is_exempt() {
            return FileMode::Open;
        }
        self.mode_by_key(self.key(zone))
    }

    /// It calls nothing, so it saves no registers.
    #[inline(never)]
    fn mode_by_key(&self, key: u64) -> FileMode {
        let own = self.marks.children(ROOT, MODE | key).next();
        own.and_then(|(_, mark)| mark.role.mode())
            .unwrap_or(self.default_mode)
    }

    /// Whether a zone has `files="strict"` or `"strict-audit"`.
    #[inline(always)]
    pub fn is_strict(&self, zone: ScId) -> bool {
        self.has_strict_zones()
            && zone.0 > ScId::DEFAULT.0
            && (!self.has_own_modes || self.mode_by_key(self.key(zone)).is_strict())
    }

    /// Whether any zone has one of those modes.
    #[inline(always)]
    pub fn has_strict_zones(&self) -> bool {
        self.strictest_mode.is_strict()
    }

    /// Whether any zone is not open.
    #[inline(always)]
    pub fn confines(&self) -> bool {
        self.strictest_mode != FileMode::Open
    }

    /// The strictest mode that one of these zones may have.
    pub fn mode_of(&self, zones: Writers) -> FileMode {
        zones.only().map_or(self.strictest_mode, |it| self.mode(it))
    }

    /// Calls `each` with every listed node on the paths of a file.
    pub(super) fn each_listed(&self, at: &impl Location, mut each: impl FnMut(&Name, u32, &Node)) {
        at.each_name(|name| {
            let nodes = self.nodes.upward(name.node);
            for (number, node) in nodes.filter(|(_, node)| node.is_listed()) {
                each(name, number, node);
            }
        });
    }

    /// The confined zones that a rule lets change a file, whatever its conditions.
    pub fn writers(&self, at: &impl Location) -> Writers {
        self.exposure(at).0
    }

    /// The [writers](Self::writers) of a file, and the kind of place in which zones write it without a rule: a shared
    /// one, or an engine's storage with whatever is mounted into it.
    pub fn exposure(&self, at: &impl Location) -> (Writers, Option<Area>) {
        let (mut writers, mut place, mut is_private) = (Writers::NONE, None, false);
        self.each_listed(at, |name, _, node| {
            // No account writes in a zone's private path below an `own` path.
            is_private |= node.is_private && !node.is_owned;
            if !(node.is_owned && is_private) {
                writers = writers.and(node.writers);
            }
            if node.area == Some(Area::Engine) || name.area(node) == Some(Area::Shared) {
                place = place.or(node.area);
            }
        });
        (writers, place)
    }

    /// Whether the closest private path above a file is an `own` path.
    pub fn is_in_own_path(&self, at: &impl Location) -> bool {
        let mut closest = (0, false);
        self.each_listed(at, |name, _, node| {
            if node.is_private {
                closest = closest.max((name.rank(node), node.is_owned));
            }
        });
        closest.1
    }

    /// Whether a listed path that led to this target would open a closed path, or close another zone's.
    #[inline(never)] // The paths take room on the stack.
    pub(super) fn is_foreign(&self, listed: &[u8], target: &[u8]) -> bool {
        let (own, name) = (self.locate(listed).name.node, self.locate(target).name);
        let is_other = |zone: ScId| self.marks.children(own, zone.0.into()).next().is_none();
        let guard = self.nodes.get(name.node).filter(|_| name.is_exact);
        let guard = guard.map_or(Writers::NONE, |node| node.guard);
        let is_above = |node| self.nodes.upward(own).any(|(number, _)| number == node);
        let is_closed = |(number, node): (u32, &Node)| {
            let mut owners = self.marks.children(number, PRIVATE);
            !is_above(number) && (node.area.is_some() || owners.any(|(_, it)| is_other(it.zone)))
        };
        (!guard.is_empty() && guard.only().is_none_or(is_other))
            || self.nodes.upward(name.node).any(is_closed)
    }

    /// For a mount at this path that shows the files of other directories: whether a rule closes any of them, and whether
    /// the path is listed or on the way to a listed one.
    #[inline(never)] // The path takes room on the stack.
    pub(super) fn closes(&self, path: &[u8]) -> (bool, bool) {
        let at = self.locate(path);
        let name = Name {
            point_depth: at.words.as_slice().len() as u8,
            is_bind: true,
            is_layer: true,
            ..at.name
        };
        (self.concerns(&name).1, name.is_exact)
    }

    /// How many names of a file's position are below the built-in area of this kind that holds it; `usize::MAX` if the
    /// file's mount point is below that area.
    pub fn depth_in(&self, at: &impl Location, area: Area) -> Option<usize> {
        let mut found = None;
        self.each_listed(at, |name, _, node| {
            if name.area(node) == Some(area) {
                let rest = at.words().iter().skip((name.rank(node) >> 16) as usize);
                found = found.max(Some(match node.depth < name.point_depth {
                    true => usize::MAX,
                    false => rest.filter(|word| ends_name(**word)).count(),
                }));
            }
        });
        found
    }

    /// Whether a zone may give a file a second name. A hard link must not lead from one listed path into another,
    /// because the rules of both would apply to the file. An open zone must respect that only for private paths.
    pub fn may_link(&self, zone: ScId, from: &impl Location, to: &impl Location) -> bool {
        let (from, to) = (self.innermost(from), self.innermost(to));
        from.0 == to.0 || (self.mode(zone) == FileMode::Open && !from.1 && !to.1)
    }

    /// The listed node that is closest to a file, and whether any path that covers the file is private.
    pub(super) fn innermost(&self, at: &impl Location) -> (Option<u32>, bool) {
        let (mut innermost, mut is_private) = (None, false);
        self.each_listed(at, |name, number, node| {
            innermost = innermost.max(Some((name.rank(node), number)));
            is_private |= node.is_private || node.area == Some(Area::Dsi);
        });
        (innermost.map(|(_, number)| number), is_private)
    }

    /// Whether a file is a listed path, or a directory on the way to one.
    pub fn is_on_a_path(&self, at: &impl Location) -> bool {
        let mut found = false;
        at.each_name(|name| found |= name.is_exact);
        found
    }

    /// Whether a rename of this directory would take a path below it away from a rule that restricts the zone.
    pub fn is_guarded(&self, zone: ScId, at: &impl Location) -> bool {
        let (zone, mut found) = (self.accounts.class_of(zone), false);
        at.each_name(|name| {
            let node = self.nodes.get(name.node).filter(|_| name.is_exact);
            found |= node.is_some_and(|it| !it.guard.is_empty() && it.guard != Writers(zone.0));
        });
        found
    }

    /// Whether any rule can cover a file at or below the end of this path, and whether one closes some of those files.
    pub(super) fn concerns(&self, name: &Name) -> (bool, bool) {
        let own = self.nodes.get(name.node).filter(|_| name.is_exact);
        let (mut covers, mut closes) = (own.is_some(), own.is_some_and(|it| !it.guard.is_empty()));
        for (_, node) in self.nodes.upward(name.node) {
            let area = name.area(node);
            covers |= node.has_grants || area.is_some() || node.is_system || node.is_program;
            closes |=
                node.is_private || area == Some(Area::Dsi) || (area.is_some() && self.confines());
        }
        (covers, closes)
    }
}

impl Mark {
    /// The number of its rule.
    pub(super) const fn rule(&self) -> u32 {
        self.rule & !CONDITIONAL
    }

    /// Whether its rule applies. Unless `with_staged`, a staged rule does not, and its number goes to `passed`.
    #[inline(always)]
    pub(super) fn holds(&self, moment: &Moment, with_staged: bool, passed: &mut u32) -> bool {
        if self.rule & CONDITIONAL == 0 {
            return true;
        }
        let holds = self.condition.holds(moment);
        if holds && self.condition.staged && !with_staged {
            *passed = self.rule();
            return false;
        }
        holds
    }
}
