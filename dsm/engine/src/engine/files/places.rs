// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Maps the position of a file to the paths that PID 1 has for it: one for each mount, and for each symbolic link in a
//! listed path. Its size depends on the number of mounts, and not on the policy's.

use super::super::ids::ScId;
use super::decide::{Object, Request};
use super::mountinfo::{mounts, Mount};
use super::path::{below, replaced, PathBuf, Words};
use super::tree::{Location, Name, Tree};
use super::trie::{with_room, Full, Memory, Trie, NO_PARENT, ROOT};

/// A device, or a directory on the way from its root to the root of a mount.
#[derive(Clone, Copy, Default)]
struct Spot {
    /// The path that leads to it, if a rule can cover anything below.
    name: Option<Name>,
    /// Whether [`Places::more`] has further paths.
    has_more: bool,
    has_children: bool,
    /// Whether a closed path lies at or below it.
    is_guarded: bool,
    /// Where the mount point of its first mount is in [`Places::points`]: start and end.
    point: (u32, u32),
}

/// PID 1's mounts at one moment, for one [`Tree`].
pub struct Places<M: Memory> {
    spots: Trie<Spot, M>,
    more: Trie<Option<Name>, M>,
    /// The mount points, which name files in the audit.
    points: M::Slice<u8>,
    points_len: usize,
}

impl<M: Memory> Places<M> {
    /// `table` is PID 1's mountinfo, and `links` is the output of [`resolve_links`](super::resolve_links). `find_root`
    /// gives the position of a mount's root where the table does not. `None` if memory is short.
    pub fn new(
        tree: &Tree<M>,
        table: &[u8],
        links: &[u8],
        find_root: impl Fn(&Mount<'_>) -> Option<Words>,
    ) -> Option<Self> {
        let points = mounts(table).map(|it| it.point().as_bytes().len()).sum();
        with_room(|bits| {
            let mut places = Self {
                spots: Trie::new(bits, Spot::default())?,
                more: Trie::new(bits - 2, None)?,
                points: M::filled(points, 0)?,
                points_len: 0,
            };
            let added = mounts(table).try_for_each(|mount| {
                let found = mount.hides_root().then(|| find_root(&mount)).flatten();
                let root = found.unwrap_or_else(|| Words::of(mount.root().as_bytes()));
                places.add_mount(tree, mount.device, &root, &mount.point(), links)
            });
            Some(added.map(|()| places))
        })
    }

    #[inline(never)] // The paths take room on the stack.
    fn add_mount(
        &mut self,
        tree: &Tree<M>,
        device: u32,
        root: &Words,
        point: &PathBuf,
        links: &[u8],
    ) -> Result<(), Full> {
        let is_known = self.spots.children(ROOT, device.into()).next().is_some();
        let is_bind = is_known || !root.as_slice().is_empty();
        let spot = self.add_name(tree, device, root, point, is_bind)?;
        self.set_point(spot, point.as_bytes());
        let mut texts = links.split(|byte| *byte == 0);
        while let (Some(listed), Some(target)) = (texts.next(), texts.next()) {
            let (mut root, mut listed) = (*root, PathBuf::of(listed));
            match (
                below(point.as_bytes(), target),
                below(target, point.as_bytes()),
            ) {
                (Some(rest), _) => listed.append(rest),
                (_, Some(rest)) => root.append(rest),
                _ => continue,
            }
            self.add_name(tree, device, &root, &listed, is_bind)?;
        }
        Ok(())
    }

    /// Records that a path leads to a position, and returns the position's spot.
    fn add_name(
        &mut self,
        tree: &Tree<M>,
        device: u32,
        root: &Words,
        path: &PathBuf,
        is_bind: bool,
    ) -> Result<u32, Full> {
        let words = Words::of(path.as_bytes());
        let (node, is_exact) = tree.descend(ROOT, words.as_slice());
        let name = Name {
            node,
            is_exact: is_exact && !path.is_cut(),
            point_depth: words.as_slice().len() as u8,
            root_depth: root.as_slice().len() as u8,
            is_bind,
        };
        let (covers, closes) = tree.concerns(&name);
        let mut spot = ROOT;
        for word in [device.into()].iter().chain(root.as_slice()) {
            self.spots.update(spot, |spot| spot.has_children = true);
            spot = self.spots.child_or(spot, *word, Spot::default())?;
            self.spots.update(spot, |spot| spot.is_guarded |= closes);
        }
        let is_same = |other: &Name| (other.node, other.is_exact) == (name.node, name.is_exact);
        match self.spots.get(spot).and_then(|spot| spot.name) {
            _ if !covers => {}
            None => self.spots.update(spot, |spot| spot.name = Some(name)),
            Some(first) if is_same(&first) || self.more_names(spot).any(is_same) => {}
            Some(_) => {
                self.more.add(spot, 0, Some(name))?;
                self.spots.update(spot, |spot| spot.has_more = true);
            }
        }
        Ok(spot)
    }

    fn set_point(&mut self, spot: u32, point: &[u8]) {
        let (start, end) = (self.points_len, self.points_len + point.len());
        let is_first = self.spots.get(spot).is_some_and(|spot| spot.point.1 == 0);
        if let (Some(room), true) = (self.points.get_mut(start..end), is_first) {
            room.copy_from_slice(point);
            self.points_len = end;
            self.spots
                .update(spot, |spot| spot.point = (start as u32, end as u32));
        }
    }

    fn more_names(&self, spot: u32) -> impl Iterator<Item = &Name> {
        self.more
            .children(spot, 0)
            .filter_map(|(_, name)| name.as_ref())
    }

    /// The file that has these first words in the file system of this device.
    #[inline(always)]
    pub fn at<'a>(&'a self, tree: &'a Tree<M>, device: u32, words: &'a [u64]) -> Position<'a, M> {
        Position {
            places: self,
            tree,
            device,
            words,
        }
    }

    /// The same, but a temporary name counts as the file that it replaces, unless it is listed itself.
    pub fn at_replaced<'a>(
        &'a self,
        tree: &'a Tree<M>,
        device: u32,
        words: &'a mut [u64],
    ) -> Position<'a, M> {
        let mut len = words.len();
        let found = replaced(words).filter(|_| !self.at(tree, device, words).is_on_a_path());
        if let Some((index, last)) = found {
            len = index + 1;
            words.iter_mut().skip(index).for_each(|word| *word = last);
        }
        self.at(tree, device, words.get(..len).unwrap_or_default())
    }
}

/// A file, by its device and its names from the root of its file system.
pub struct Position<'a, M: Memory> {
    places: &'a Places<M>,
    pub(super) tree: &'a Tree<M>,
    device: u32,
    words: &'a [u64],
}

impl<M: Memory> Location for Position<'_, M> {
    #[inline(always)]
    fn each_name(&self, mut each: impl FnMut(&Name)) {
        for (number, spot, rest) in self.spots() {
            let mut more = spot.has_more.then(|| self.places.more_names(number));
            let mut next = spot.name.as_ref();
            while let Some(name) = next {
                each(&self.extend(name, rest));
                next = more.as_mut().and_then(Iterator::next);
            }
        }
    }

    #[inline(always)]
    fn words(&self) -> &[u64] {
        self.words
    }
}

impl<'a, M: Memory> Position<'a, M> {
    /// The rule, or 0, by which a zone other than `default` gets an access that is not logged. `None` if only
    /// [`Tree::decide`] can tell. Most files have at most one path that a rule can cover.
    #[inline(always)]
    pub fn allows(&self, request: Request, object: &impl Object) -> Option<u32> {
        let mut sole = None;
        for (_, spot, rest) in self.spots() {
            let Some(name) = &spot.name else { continue };
            if sole.replace((name, rest)).is_some() || spot.has_more {
                return self.beside(self.words).allows_by_all_paths(request, object);
            }
        }
        let node = match sole {
            Some((name, rest)) => self.extend(name, rest).node,
            None => NO_PARENT,
        };
        match self.tree.allows_plainly(&request, node, self.words) {
            None => self.beside(self.words).allows_by_all_paths(request, object),
            rule => rule,
        }
    }

    #[inline(never)]
    fn allows_by_all_paths(&self, request: Request, object: &impl Object) -> Option<u32> {
        self.tree.allows(&request, self, object)
    }

    /// The path of a spot, followed by the words that lead from there to the file.
    #[inline(always)]
    fn extend(&self, name: &Name, rest: &[u64]) -> Name {
        let (node, is_exact) = match name.is_exact {
            true => self.tree.descend(name.node, rest),
            false => (name.node, false),
        };
        Name {
            node,
            is_exact,
            ..*name
        }
    }

    /// The spots on the way to the file, each with the words that are left.
    #[inline(always)]
    fn spots(&self) -> impl Iterator<Item = (u32, &'a Spot, &'a [u64])> {
        let spots = &self.places.spots;
        let mut next = Some((ROOT, u64::from(self.device), self.words));
        core::iter::from_fn(move || {
            let (parent, word, rest) = next.take()?;
            let (number, spot) = spots.children(parent, word).next()?;
            if let (true, [word, rest @ ..]) = (spot.has_children, rest) {
                next = Some((number, *word, rest));
            }
            Some((number, spot, rest))
        })
    }

    /// Another file in the same file system.
    pub(super) fn beside<'b>(&self, words: &'b [u64]) -> Position<'b, M>
    where
        'a: 'b,
    {
        self.places.at(self.tree, self.device, words)
    }

    /// Whether PID 1 has mounted any part of the file system.
    pub fn is_mounted(&self) -> bool {
        self.spots().next().is_some()
    }

    /// Whether any file of the file system is closed to some zone.
    pub fn has_closed_files(&self) -> bool {
        self.spots()
            .next()
            .is_some_and(|(_, spot, _)| spot.is_guarded)
    }

    /// Whether it is, or is on the way to, a directory that a listed path reaches by a bind mount or a symbolic link.
    pub fn is_on_a_path(&self) -> bool {
        self.own_spot().is_some() || self.tree.is_on_a_path(self)
    }

    /// Whether a rename of this directory would take a path below it away from a rule that restricts the zone.
    pub fn is_guarded(&self, zone: ScId) -> bool {
        self.own_spot().is_some_and(|spot| spot.is_guarded) || self.tree.is_guarded(zone, self)
    }

    fn own_spot(&self) -> Option<&Spot> {
        let (_, spot, _) = self.spots().find(|(.., rest)| rest.is_empty())?;
        Some(spot)
    }

    /// The file's path by the outermost mount that shows it, and true. If PID 1 cannot reach it: its position, and false.
    pub fn path(&self) -> (PathBuf, bool) {
        let mounted = self.spots().find_map(|(_, spot, rest)| {
            let (start, end) = spot.point;
            let point = self.places.points.get(start as usize..end as usize);
            Some((point.filter(|point| !point.is_empty())?, rest))
        });
        let (point, rest) = mounted.unwrap_or((b"/", self.words));
        let mut path = PathBuf::of(point);
        path.append_words(rest);
        (path, mounted.is_some())
    }
}
