// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Follows the symbolic links in listed paths and home directories, and decides which of them to trust.

use super::aliases::{records, Note, Record};
use super::areas::{is_system, Area, AREAS, MOVABLE, SYSTEM};
use super::path::{components, is_within, PathBuf};
use super::tree::Tree;
use super::trie::Memory;

/// How many links in a row are followed.
const MAX_LINKS: usize = 16;
/// How many earlier targets a path keeps while its links cannot be read.
const MAX_KEPT: usize = 3;
/// How many paths a [`Resolver`] works with.
pub const SCRATCH: usize = 7;
/// The file that has the home directories.
pub const ACCOUNTS: &core::ffi::CStr = c"/etc/passwd";

/// What a path is, if its last name is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// A directory.
    Directory,
    /// A symbolic link of root's, with a target of this length.
    Link(usize),
    /// Anything else, or nothing.
    Other,
    /// A symbolic link of another user's.
    UsersLink(usize),
    /// A symbolic link that a confined zone has made.
    PlantedLink(usize),
    /// A symbolic link whose target cannot be read, or is too long.
    BadLink,
    /// Only a server could tell, and it may never answer.
    Unknown,
}

/// How the resolution of a path has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Found,
    /// At a name that does not exist, or at a file.
    Other,
    Unknown,
    Lapse(Note),
}

/// Resolves paths with `inspect`, which writes a link's target to its buffer, and passes its findings to `emit`.
pub struct Resolver<'t, M: Memory, I, O> {
    pub(super) tree: &'t Tree<M>,
    inspect: I,
    pub(super) emit: O,
    /// A directory without links, which saves look-ups.
    known: &'t mut PathBuf,
    /// The path that is being resolved, after the links that have been followed.
    pub(super) path: &'t mut PathBuf,
    /// The last link that was met in it, and its target.
    link: &'t mut PathBuf,
    target: &'t mut [u8],
    /// The first link in it that a user or a zone may have made.
    doubtful: &'t mut PathBuf,
    /// For one step.
    spare: [&'t mut PathBuf; 2],
    /// The device of the root directory, once the mounts have been read.
    pub(super) root: Option<u32>,
}

impl<'t, M: Memory, I, O, E> Resolver<'t, M, I, O>
where
    I: FnMut(&PathBuf, &mut [u8]) -> Component,
    O: FnMut(Record<'_>) -> Result<(), E>,
{
    /// A resolver for the paths of this tree. It keeps its own in `scratch`, because a look-up may need most of the
    /// kernel's stack.
    pub fn new(
        tree: &'t Tree<M>,
        scratch: &'t mut [PathBuf; SCRATCH],
        inspect: I,
        emit: O,
    ) -> Self {
        let [known, path, link, target, doubtful, spare @ ..] = scratch.each_mut();
        known.set(b"/");
        Self {
            tree,
            inspect,
            emit,
            known,
            path,
            link,
            target: target.as_buffer(),
            doubtful,
            spare,
            root: None,
        }
    }

    /// Resolves the listed and built-in paths. One that cannot be followed keeps its targets in `earlier`, the records of
    /// the last call.
    pub fn listed<'p>(
        &mut self,
        listed: impl Iterator<Item = &'p [u8]>,
        earlier: &[u8],
    ) -> Result<(), E> {
        let built_in = AREAS.iter().map(|(path, _)| path).chain(MOVABLE);
        let mut last = &[][..];
        for path in listed.chain(built_in.map(|path| path.as_bytes())) {
            if core::mem::replace(&mut last, path) != path {
                let end = self.follow(path, true)?;
                self.conclude(path, end, earlier)?;
            }
        }
        // A system path closes nothing, so one that cannot be followed is not reported.
        for path in SYSTEM.iter().filter(|_| self.tree.has_strict_zones()) {
            let end = self.follow(path.as_bytes(), true)?;
            let target = self.path.as_bytes();
            if matches!(end, End::Found | End::Other) && !is_system(target) {
                (self.emit)(Record::new(Note::Link, [path.as_bytes(), target, b""]))?;
            }
        }
        Ok(())
    }

    fn conclude(&mut self, listed: &[u8], end: End, earlier: &[u8]) -> Result<(), E> {
        let (target, is_open) = (
            self.path.as_bytes(),
            !matches!(end, End::Found | End::Other),
        );
        let is_kept = |it: &Record<'_>| it.note() == Note::Link && it.texts()[0] == listed;
        let mut kept = records(if is_open { earlier } else { &[] }).filter(is_kept);
        if target != listed && !kept.clone().any(|it| is_open && it.texts()[1] == target) {
            let doubt: &[u8] = if is_open { b"?" } else { b"" };
            (self.emit)(Record::new(Note::Link, [listed, target, doubt]))?;
        }
        kept.clone().take(MAX_KEPT).try_for_each(&mut self.emit)?;
        let End::Lapse(note) = end else {
            return Ok(());
        };
        let trusted = kept.find(|it| it.texts()[2].is_empty());
        let trusted = trusted.map_or(&[][..], |it| it.texts()[1]);
        (self.emit)(Record::new(note, [listed, self.link.as_bytes(), trusted]))
    }

    /// Finds the `.ssh` of each account in the text of [`ACCOUNTS`]. Every link is followed, as sshd would.
    pub fn homes(&mut self, accounts: &[u8]) -> Result<(), E> {
        (self.emit)(Record::new(Note::Watched, [b"", ACCOUNTS.to_bytes(), b""]))?;
        let lines = accounts.split(|byte| *byte == b'\n');
        let homes = lines.filter_map(|line| line.split(|byte| *byte == b':').nth(5));
        for home in homes.filter(|home| home.starts_with(b"/") && !home.contains(&0)) {
            self.follow(home, false)?;
            self.path.append(b".ssh");
            (self.emit)(Record::new(Note::Keys, [b"", self.path.as_bytes(), b""]))?;
        }
        Ok(())
    }

    /// Resolves a path as far as it can. If it `is_listed`, that ends at the first link that is not trusted.
    pub(super) fn follow(&mut self, start: &[u8], is_listed: bool) -> Result<End, E> {
        self.path.set(start);
        let (mut spelled, mut is_doubtful) = (components(start).count(), false);
        for _ in 0..MAX_LINKS {
            let (component, left) = self.walk();
            let is_open =
                self.path.is_cut() || components(self.path.as_bytes()).any(|it| it == b"..");
            let len = match component {
                Component::PlantedLink(_) if is_listed => return self.lapse(Note::Planted),
                Component::Link(len) | Component::UsersLink(len) | Component::PlantedLink(len) => {
                    len
                }
                Component::BadLink => break,
                _ if is_open => break,
                _ if is_doubtful && self.tree.is_foreign(start, self.path.as_bytes()) => {
                    self.link.set(self.doubtful.as_bytes());
                    return self.give_up(start, Note::Foreign);
                }
                Component::Directory => return Ok(End::Found),
                Component::Unknown => return Ok(End::Unknown),
                Component::Other => return Ok(End::Other),
            };
            spelled = spelled.min(left);
            let bound = is_listed.then(|| self.bound(start, spelled)).flatten();
            if !self.replace(len, left, bound) {
                return self.lapse(Note::Exposed);
            }
            if is_listed {
                self.watch()?;
            }
            if is_listed && !is_doubtful && (bound.is_some() || component != Component::Link(len)) {
                is_doubtful = true;
                self.doubtful.set(self.link.as_bytes());
            }
        }
        self.give_up(start, Note::Unresolved)
    }

    fn watch(&mut self) -> Result<(), E> {
        (self.emit)(Record::new(Note::Watched, [b"", self.link.as_bytes(), b""]))
    }

    /// Ends at the current link, and keeps the path that leads to it.
    fn lapse(&mut self, note: Note) -> Result<End, E> {
        self.watch().map(|()| End::Lapse(note))
    }

    fn give_up(&mut self, start: &[u8], note: Note) -> Result<End, E> {
        self.path.set(start);
        self.lapse(note)
    }

    /// Looks up the names of the path until one is no directory, and takes the dots out of that part. Returns what that
    /// name is, and how many follow it.
    fn walk(&mut self) -> (Component, usize) {
        let ([next, _], mut found) = (&mut self.spare, Component::Directory);
        let mut names = components(self.path.as_bytes());
        next.set(b"/");
        for name in names.by_ref() {
            match name {
                b"." => {}
                b".." => next.pop(),
                _ => next.append(name),
            }
            if !is_within(self.known.as_bytes(), next.as_bytes()) {
                found = (self.inspect)(next, self.target);
                match found {
                    Component::Directory => self.known.set(next.as_bytes()),
                    _ => break,
                }
            }
        }
        if !matches!(
            found,
            Component::Directory | Component::Other | Component::Unknown
        ) {
            self.link.set(next.as_bytes());
        }
        let left = names.inspect(|name| next.append(name)).count();
        if !self.path.is_cut() {
            core::mem::swap(&mut self.path, next);
        }
        (found, left)
    }

    /// If a confined zone can write the link's directory, under its real name or as `listed` spells it: the number of
    /// names in the outermost such directory above the link. `left` names of `listed` follow the link.
    fn bound(&mut self, listed: &[u8], left: usize) -> Option<usize> {
        let ([real, spelled], mut bound) = (&mut self.spare, None);
        real.set(self.link.as_bytes());
        spelled.set(listed);
        (0..left).for_each(|_| spelled.pop());
        for depth in (0..components(real.as_bytes()).count()).rev() {
            real.pop();
            spelled.pop();
            match [&real, &spelled].map(|it| exposure(self.tree, it.as_bytes())) {
                // No target stays within the link's own path.
                [(_, true), _] | [_, (_, true)] => return Some(usize::MAX),
                [(true, _), _] | [_, (true, _)] => bound = Some(depth),
                _ => break,
            }
        }
        bound
    }

    /// Replaces the link in the path, which `left` names follow, with its target of `len` bytes. Refuses a target that
    /// leaves the first `bound` names of the link, because a service could have made that link before it was confined.
    fn replace(&mut self, len: usize, left: usize, bound: Option<usize>) -> bool {
        let ([next, _], target) = (&mut self.spare, self.target.get(..len).unwrap_or_default());
        next.set(self.link.as_bytes());
        match target {
            [b'/', ..] => next.set(b"/"),
            _ => next.pop(),
        }
        let mut names = components(target).filter(|name| *name != b".").peekable();
        while names.next_if_eq(&&b".."[..]).is_some() {
            next.pop();
        }
        let is_winding = names.clone().any(|name| name == b"..");
        names.for_each(|name| next.append(name));
        let first = |path, count| components(path).take(count);
        let stays = |count| first(next.as_bytes(), count).eq(first(self.link.as_bytes(), count));
        if bound.is_some_and(|count| is_winding || count == usize::MAX || !stays(count)) {
            return false;
        }
        let all = components(self.path.as_bytes());
        let rest = all.clone().skip(all.count().saturating_sub(left));
        rest.for_each(|name| next.append(name));
        core::mem::swap(&mut self.path, next);
        true
    }
}

/// Whether a confined zone can write a directory, and whether it is in a shared place.
#[inline(never)] // The path takes room on the stack.
fn exposure<M: Memory>(tree: &Tree<M>, directory: &[u8]) -> (bool, bool) {
    let (writers, place) = tree.exposure(&tree.locate(directory));
    (!writers.is_empty(), place == Some(Area::Shared))
}
