// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Symbolic links: those of the administrator in listed paths, and those that a zone may have planted.

use super::super::condition::Moment;
use super::super::unix::canonical;
use super::areas::{Area, AREAS, MOVABLE};
use super::decide::{has_ssh, Access, NewFile, Request};
use super::path::{below, components, is_within, PathBuf, Words};
use super::places::Position;
use super::tree::{Location, Tree, Writers};
use super::trie::Memory;

/// How many links in a row are followed.
const MAX_LINKS: usize = 8;

/// What a path is, if its last name is not followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Component {
    /// A directory on a local file system.
    Directory,
    /// A symbolic link of root's, with a target of this length.
    Link(usize),
    /// Anything else, or nothing.
    Other,
}

/// Splits the target of a link into its leading `..` and the rest. `None` if `..` also occurs later, because then its
/// meaning depends on other links.
fn split_target(target: &[u8]) -> Option<(usize, impl Iterator<Item = &[u8]>)> {
    let names = components(target).filter(|name| *name != b".");
    let up = names.clone().take_while(|name| *name == b"..").count();
    let rest = names.skip(up);
    rest.clone().all(|name| name != b"..").then_some((up, rest))
}

/// Finds the listed and built-in paths that lead through symbolic links. For each, it passes the path, a zero byte, the
/// path without links and another zero byte to `emit`. `inspect` writes a link's target to its buffer.
///
/// A link is not followed in a directory that a confined zone can write, because the zone would choose its own grant.
pub fn resolve_links<'p, M: Memory, E>(
    tree: &Tree<M>,
    listed: impl Iterator<Item = &'p [u8]>,
    mut inspect: impl FnMut(&PathBuf, &mut [u8]) -> Component,
    mut emit: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let built_in = AREAS.iter().map(|(path, _)| path).chain(MOVABLE);
    let mut known = PathBuf::of(b"/");
    let mut last = &[][..];
    for path in listed.chain(built_in.map(|path| path.as_bytes())) {
        if core::mem::replace(&mut last, path) == path || is_in_writable_directory(tree, path) {
            continue;
        }
        let mut target = PathBuf::of(path);
        for _ in 0..MAX_LINKS {
            if follow_first(tree, &mut target, &mut known, &mut inspect).is_none() {
                break;
            }
        }
        if target.as_bytes() != path {
            [path, b"\0", target.as_bytes(), b"\0"]
                .into_iter()
                .try_for_each(&mut emit)?;
        }
    }
    Ok(())
}

#[inline(never)] // The paths take room on the stack.
fn is_in_writable_directory<M: Memory>(tree: &Tree<M>, path: &[u8]) -> bool {
    let end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    let directory = tree.locate(path.get(..end).unwrap_or_default());
    !tree.writers(&directory).is_empty() || tree.depth_in(&directory, Area::Shared).is_some()
}

/// Replaces the first link in a path with its target; `None` if it has none to follow. `known` is a directory without
/// links, which saves look-ups.
#[inline(never)] // The paths take room on the stack.
fn follow_first<M: Memory>(
    tree: &Tree<M>,
    path: &mut PathBuf,
    known: &mut PathBuf,
    inspect: &mut impl FnMut(&PathBuf, &mut [u8]) -> Component,
) -> Option<()> {
    let (mut next, mut buffer) = (PathBuf::of(b"/"), [0; 256]);
    let mut len = None;
    for name in components(path.as_bytes()) {
        next.append(name);
        if is_within(known.as_bytes(), next.as_bytes()) {
            continue;
        }
        match inspect(&next, &mut buffer) {
            Component::Directory => *known = next,
            Component::Link(found) if !is_in_writable_directory(tree, next.as_bytes()) => {
                len = Some(found);
                break;
            }
            _ => return None,
        }
    }
    let (target, rest) = (
        buffer.get(..len?)?,
        below(path.as_bytes(), next.as_bytes())?,
    );
    let (up, names) = split_target(target)?;
    match target {
        [b'/', ..] => next = PathBuf::of(b"/"),
        _ => (0..=up).for_each(|_| next.pop()),
    }
    names.chain([rest]).for_each(|name| next.append(name));
    (!next.is_cut()).then(|| *path = next)
}

/// Whether the target of a link is a place that the link's `writers` may change anyway, so that following it
/// lends them nothing. Without writers, as in a shared place, it must be below the link's directory.
#[inline(never)] // The paths take room on the stack.
pub fn leads_within<M: Memory>(link: &Position<'_, M>, writers: Writers, target: &[u8]) -> bool {
    let Some((up, names)) = split_target(target) else {
        return false;
    };
    let is_absolute = target.starts_with(b"/");
    if writers.is_empty() || target == b"/dev/null" {
        return target == b"/dev/null" || (up == 0 && !is_absolute);
    }
    if is_absolute {
        let target = canonical(target);
        return may_change(link, writers, &link.tree.locate(target));
    }
    let mut words = Words::copy(link.words());
    if (0..=up).any(|_| words.pop().is_none()) {
        return false;
    }
    names.for_each(|name| words.append(name));
    may_change(link, writers, &link.beside(words.as_slice()))
}

/// Several writers are not told apart, so their link must stay within its listed path.
#[inline(never)] // Each caller's path takes room on the stack.
fn may_change<M: Memory>(link: &Position<'_, M>, writers: Writers, target: &impl Location) -> bool {
    let tree = link.tree;
    let Some(zone) = writers.only() else {
        return tree.innermost(link).0 == tree.innermost(target).0 && !has_ssh(target.words());
    };
    let request = Request::new(zone, Access::Write, Moment::FIRST);
    let result = tree.decide(&request, target, &NewFile);
    tree.writers(target) == writers && result.decision.is_by_right()
}
