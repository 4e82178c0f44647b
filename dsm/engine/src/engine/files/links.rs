// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Where a symbolic link that a zone has planted may lead.

use super::super::condition::Moment;
use super::super::unix::canonical;
use super::decide::{has_ssh, Access, NewFile, Request};
use super::path::{components, is_within, PathBuf, Words};
use super::places::Position;
use super::tree::{Location, Writers};
use super::trie::Memory;

/// Splits the target of a link into its leading `..` and the rest. `None` if `..` also occurs later, because then its
/// meaning depends on other links.
fn split_target(target: &[u8]) -> Option<(usize, impl Iterator<Item = &[u8]>)> {
    let names = components(target).filter(|name| *name != b".");
    let up = names.clone().take_while(|name| *name == b"..").count();
    let rest = names.skip(up);
    rest.clone().all(|name| name != b"..").then_some((up, rest))
}

/// How many directories a link's target leads up before it leads down; `None` if it is absolute, or winds.
pub fn levels_up(target: &[u8]) -> Option<usize> {
    let (up, _) = split_target(target).filter(|_| !target.starts_with(b"/"))?;
    Some(up)
}

/// Whether the target of a link is a place that the link's `writers` may change `now` anyway, so that following it
/// lends them nothing. Without writers, as in a shared place, it must be below the link's directory.
#[inline(never)] // The paths take room on the stack.
pub fn leads_within<M: Memory>(
    link: &Position<'_, M>,
    (writers, now): (Writers, Moment),
    target: &[u8],
) -> bool {
    let Some((up, names)) = split_target(target) else {
        return false;
    };
    let is_absolute = target.starts_with(b"/");
    if writers.is_empty() || target == b"/dev/null" {
        return target == b"/dev/null" || (up == 0 && !is_absolute);
    }
    if is_absolute {
        let target = canonical(target);
        return may_change(link, (writers, now), &link.tree.locate(target));
    }
    let mut words = Words::copy(link.words());
    if (0..=up).any(|_| words.pop().is_none()) {
        return false;
    }
    names.for_each(|name| words.append(name));
    may_change(link, (writers, now), &link.beside(words.as_slice()))
}

/// Whether the target of a link lies in the directory that is `levels` above the link, where 1 is the link's own.
#[inline(never)] // The path takes room on the stack.
pub fn stays_below<M: Memory>(link: &Position<'_, M>, levels: usize, target: &[u8]) -> bool {
    let mut top = PathBuf::ROOT;
    match split_target(target) {
        _ if target == b"/dev/null" => true,
        Some((up, _)) if !target.starts_with(b"/") => up < levels,
        Some((0, _)) if levels != 0 && link.write_path(&mut top) && !top.is_cut() => {
            (0..levels).for_each(|_| top.pop());
            is_within(canonical(target), top.as_bytes())
        }
        _ => false,
    }
}

/// Several writers are not told apart, so their link must stay within its listed path.
#[inline(never)] // Each caller's path takes room on the stack.
fn may_change<M: Memory>(
    link: &Position<'_, M>,
    (writers, now): (Writers, Moment),
    target: &impl Location,
) -> bool {
    let tree = link.tree;
    let Some(zone) = writers.only() else {
        return tree.innermost(link).0 == tree.innermost(target).0 && !has_ssh(target.words());
    };
    let request = Request::new(zone, Access::Write, now);
    let decision = tree.decide(&request, target, &NewFile).decision;
    // In a shared place, the zone may create a file without a rule, but the file there may be another's.
    decision.is_by_right() && decision.rule != 0
}
