// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a strict zone may read and run, among the files that it could read if it were only confined.

use super::super::ids::ScId;
use super::super::image::FileRole;
use super::aliases::{Note, Record};
use super::areas::{is_system, Area};
use super::decide::{allowed, Access, Creator, FileDecision, Object, Request, Ruling};
use super::mountinfo::{mounts, unescape};
use super::path::PathBuf;
use super::tree::{FileMode, Location, Name, Tree, HAS_PROGRAMS, PROGRAM};
use super::trie::{Memory, ROOT};

/// The name `tmp`, as a word.
const TMP: u64 = u32::from_le_bytes(*b"tmp\0") as u64;

impl<M: Memory> Tree<M> {
    /// Decides on reading or executing a file that a confined zone may read by `rule`, or without one if that is 0. Also
    /// returns a staged rule that was passed over, or 0.
    #[inline(never)]
    pub(super) fn judge_strictly(
        &self,
        request: &Request,
        at: &impl Location,
        object: &impl Object,
        (ruling, rule): (Ruling, u32),
        with_staged: bool,
    ) -> (FileDecision, u32) {
        let (zone, mut staged) = (request.zone, ruling.staged);
        if rule == 0 && !self.reads_without_rule(zone, at, object, ruling.area.1) {
            return (self.refuse_strictly(zone), staged);
        }
        if request.access == Access::Read || self.is_unwritten(zone, at, object) {
            return (allowed(rule), staged);
        }
        let mut closest = None;
        let mut consider = |node: u32, rank: u32| {
            for (_, mark) in self.marks.children(node, self.key(zone)) {
                let applies = mark.role == FileRole::Execute && rank >= ruling.area.0;
                if applies && mark.holds(&request.moment, with_staged, &mut staged) {
                    closest = closest.max(Some((rank, mark.rule())));
                }
            }
        };
        self.each_listed(at, |name, number, node| consider(number, name.rank(node)));
        // No rule can name a sandbox's own file system or image, so that for `/tmp` covers it.
        let mut has_name = false;
        at.each_name(|_| has_name = true);
        if !has_name || object.is_always_readable() {
            consider(self.descend(ROOT, &[TMP]).0, u32::MAX);
        }
        let result = closest.map_or_else(|| self.refuse_strictly(zone), |(_, it)| allowed(it));
        (result, staged)
    }

    fn reads_without_rule(
        &self,
        zone: ScId,
        at: &impl Location,
        object: &impl Object,
        area: Option<Area>,
    ) -> bool {
        let mut is_public = false;
        at.each_name(|name| is_public = is_public || self.is_public(name, object));
        // Creators are forgotten at a reboot, and then a file's owner stands in, as it does for a write.
        let is_creator = || match object.creator() {
            Creator::Unknown => object.is_adoptable(),
            creator => [Creator::Nobody, Creator::Zone(zone)].contains(&creator),
        };
        is_public
            || object.is_always_readable()
            || object.is_given_to(zone)
            || match area {
                Some(Area::Shared) => is_creator(),
                Some(Area::Secret) => object.is_own_credential(),
                _ => false,
            }
    }

    /// Whether a path of a file is a system path by which every user may read it.
    #[inline(always)]
    pub(super) fn is_public(&self, name: &Name, object: &impl Object) -> bool {
        let node = self.nodes.get(name.node).filter(|_| name.is_reachable);
        node.is_some_and(|it| it.is_system || (it.is_listable && name.is_exact))
            && object.closed_levels() <= name.bypassed.into()
    }

    /// Whether no confined zone can have written a file.
    fn is_unwritten(&self, zone: ScId, at: &impl Location, object: &impl Object) -> bool {
        if object.is_always_readable() || object.is_given_to(zone) {
            return object.is_in_image_of(zone);
        }
        let (writers, place) = self.exposure(at);
        writers.is_empty() && place.is_none()
    }

    /// Whether a zone has a `<program>` with a path.
    pub fn limits_programs(&self, zone: ScId) -> bool {
        let mut marks = self.marks.children(ROOT, HAS_PROGRAMS | self.key(zone));
        marks.next().is_some()
    }

    /// The rule of a zone's `<program>` whose path covers a file.
    pub fn program(&self, zone: ScId, at: &impl Location) -> Option<u32> {
        let mut found = None;
        at.each_name(|name| {
            let nodes = self.nodes.upward(name.node).filter(|(_, it)| it.is_program);
            let key = PROGRAM | self.key(zone);
            let mut marks = nodes.flat_map(|(number, _)| self.marks.children(number, key));
            found = found.or_else(|| marks.next().map(|(_, mark)| mark.rule()));
        });
        found
    }

    /// The decision on something that a zone lacks only because it is strict.
    pub fn refuse_strictly(&self, zone: ScId) -> FileDecision {
        let mode = match self.mode(zone) {
            FileMode::StrictAudit => FileMode::Audit,
            mode => mode,
        };
        FileDecision {
            is_strict: true,
            ..self.refuse(mode)
        }
    }

    /// Finds the mounts at system paths that lie below a directory which not every user may search. `path` is scratch space.
    pub fn find_hidden_mounts<E>(
        &self,
        table: &[u8],
        path: &mut PathBuf,
        mut is_searchable: impl FnMut(&PathBuf) -> bool,
        mut emit: impl FnMut(Record<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        for mount in mounts(table).filter(|_| self.has_strict_zones()) {
            path.set(b"/");
            unescape(mount.point, path);
            let mut is_open = is_system(path.as_bytes());
            while is_open && path.as_bytes() != b"/" {
                path.pop();
                is_open = is_searchable(path);
                if !is_open {
                    emit(Record::new(Note::Hidden, [b"", mount.point, b""]))?;
                }
            }
        }
        Ok(())
    }
}
