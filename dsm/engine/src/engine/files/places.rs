// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Maps the position of a file to the paths that PID 1 has for it: one for each mount, and for each symbolic link in a
//! listed path. Its size depends on the number of mounts, and not on the policy's.

use super::super::ids::ScId;
use super::aliases::{device_text, Note, Record};
use super::areas::{Area, SYSTEM};
use super::decide::{Access, Object, Request};
use super::mountinfo::{mounts, unescape, Mount, NFS, NFS_PORT};
use super::path::{below, may_replace, names, replaced, PathBuf, Words};
use super::tree::{Location, Name, Node, Tree};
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
    /// Whether it is mounted into an engine's storage.
    is_volume: bool,
    /// Where the mount point of its first mount is in [`Places::points`]: start and end.
    point: (u32, u32),
}

/// A position that matters to rare operations only. It is no [`Spot`], because each of those slows every open below it.
#[derive(Clone, Copy, Default)]
struct Noted {
    is_watched: bool,
    is_keys: bool,
    leads_to_keys: bool,
    /// At [`SERVER`]: the device of the server.
    server: u32,
}

/// With the real device of an NFS mount, its key at the root of [`Places::notes`].
const SERVER: u64 = 1 << 32;

/// PID 1's mounts at one moment, for one [`Tree`].
pub struct Places<M: Memory> {
    spots: Trie<Spot, M>,
    more: Trie<Option<Name>, M>,
    notes: Trie<Noted, M>,
    /// The mount points, which name files in the audit.
    points: M::Slice<u8>,
    points_len: usize,
}

impl<M: Memory> Places<M> {
    /// `table` is PID 1's mountinfo, and `found` has the records of a [`Resolver`](super::Resolver). `None` if memory is
    /// short.
    #[inline(never)] // The table takes room on the stack.
    pub fn of<'a>(
        tree: &Tree<M>,
        table: &[u8],
        found: impl Iterator<Item = Record<'a>> + Clone,
    ) -> Option<Self> {
        let points = mounts(table).map(|it| it.point.len() + 1).sum();
        // Each mount looks at each record, so they are read only once.
        let none = Record::new(Note::Watched, [b""; 3]);
        let mut all = M::filled(found.clone().count(), none)?;
        all.iter_mut().zip(found).for_each(|(to, from)| *to = from);
        with_room(4 * mounts(table).count(), |bits| {
            let mut places = Self {
                spots: Trie::new(bits, Spot::default())?,
                more: Trie::new(bits - 2, None)?,
                notes: Trie::new(bits, Noted::default())?,
                points: M::filled(points, 0)?,
                points_len: 0,
            };
            let mut add = |mount: Mount<'_>| places.add(tree, &mount, &all);
            Some(mounts(table).try_for_each(&mut add).map(|()| places))
        })
    }

    #[inline(never)] // The paths take room on the stack.
    fn add(&mut self, tree: &Tree<M>, mount: &Mount<'_>, found: &[Record<'_>]) -> Result<(), Full> {
        let (root, point) = (&mut { Words::ROOT }, &mut { PathBuf::ROOT });
        let device = mount.position(root);
        unescape(mount.point, point);
        if mount.is_nfs() {
            let server = Noted {
                server: device,
                ..Noted::default()
            };
            self.notes
                .child_or(ROOT, SERVER | u64::from(mount.device), server)?;
        }
        let hides = |it: &Record<'_>| it.note() == Note::Hidden && it.texts()[1] == mount.point;
        let is_reachable = !found.iter().any(hides);
        self.add_mount(tree, (device, root), point, is_reachable, found)?;
        // The root is at one of two positions while a directory above it is being renamed.
        for record in found.iter().filter(|it| it.note() == Note::Move) {
            let [from, to, text] = record.texts();
            mount.position(root);
            if text == device_text(device) && root.rename(from, to).is_some() {
                self.add_mount(tree, (device, root), point, is_reachable, found)?;
            }
        }
        Ok(())
    }

    #[inline(never)] // The paths take room on the stack.
    fn add_mount(
        &mut self,
        tree: &Tree<M>,
        (device, root): (u32, &Words),
        point: &PathBuf,
        is_reachable: bool,
        found: &[Record<'_>],
    ) -> Result<(), Full> {
        let way = Name {
            is_bind: self.at(tree, device, root.as_slice()).is_placed(),
            is_reachable,
            // A position on NFS begins with names that are no directories on this machine.
            bypassed: match device & NFS {
                NFS => 0,
                _ => names(root.as_slice()).count() as u8,
            },
            ..Name::ROOT
        };
        let spot = self.add_name(tree, (device, root), point, way)?;
        let (point, end, path) = (point.as_bytes(), &mut { Words::ROOT }, &mut {
            PathBuf::ROOT
        });
        self.set_point(spot, point);
        for record in found {
            let (note, [listed, target, _]) = (record.note(), record.texts());
            let (above, rest) = match (note, below(point, target), below(target, point)) {
                (Note::Link, Some(above), _) => (above, &[][..]),
                (Note::Link | Note::Layer | Note::Watched | Note::Keys, _, Some(rest)) => {
                    (&[][..], rest)
                }
                _ => continue,
            };
            end.set(root.as_slice(), rest);
            path.set(listed);
            path.append(above);
            let is_layer = note == Note::Layer;
            match note {
                Note::Watched | Note::Keys => self.add_note(device, end, note)?,
                _ => {
                    // A link in a zone's own path does not make its target a system file for all others.
                    let is_built_in = SYSTEM.iter().any(|it| it.as_bytes() == listed);
                    let way = Name {
                        is_bind: way.is_bind | is_layer,
                        is_layer,
                        is_reachable: is_built_in && !is_layer,
                        ..way
                    };
                    self.add_name(tree, (device, end), path, way)?;
                }
            }
        }
        Ok(())
    }

    fn add_note(&mut self, device: u32, words: &Words, note: Note) -> Result<(), Full> {
        let (mut node, is_keys) = (ROOT, note == Note::Keys);
        for word in [device.into()].iter().chain(words.as_slice()) {
            node = self.notes.child_or(node, *word, Noted::default())?;
            self.notes.update(node, |it| it.leads_to_keys |= is_keys);
        }
        self.notes.update(node, |it| {
            it.is_keys |= is_keys;
            it.is_watched |= !is_keys;
        });
        Ok(())
    }

    /// The device under which the table has the files of a position's device. That of an NFS mount which PID 1 lacks,
    /// such as a submount that a service has triggered, belongs to the server on the usual port.
    #[inline]
    pub fn device(&self, device: u32) -> u32 {
        if device & NFS != NFS {
            return device;
        }
        let mut known = self.notes.children(ROOT, SERVER | u64::from(device & !NFS));
        known.next().map_or(NFS | NFS_PORT, |(_, it)| it.server)
    }

    /// Records that a path leads to a position, and returns the position's spot. `way` says how it leads there.
    fn add_name(
        &mut self,
        tree: &Tree<M>,
        (device, root): (u32, &Words),
        path: &PathBuf,
        way: Name,
    ) -> Result<u32, Full> {
        let is_layer = way.is_layer;
        let mut words = Words::ROOT;
        words.append(path.as_bytes());
        let (node, is_exact) = tree.descend(ROOT, words.as_slice());
        let name = Name {
            node,
            is_exact: is_exact && !path.is_cut(),
            point_depth: words.as_slice().len() as u8,
            root_depth: root.as_slice().len() as u8,
            ..way
        };
        let (covers, closes) = tree.concerns(&name);
        if is_layer && !closes {
            return Ok(ROOT);
        }
        let is_stored = |(_, node): (u32, &Node)| node.area == Some(Area::Engine);
        let is_volume = !is_layer && !name.is_exact && tree.nodes.upward(node).any(is_stored);
        let mut spot = ROOT;
        for word in [device.into()].iter().chain(root.as_slice()) {
            self.spots.update(spot, |spot| spot.has_children = true);
            spot = self.spots.child_or(spot, *word, Spot::default())?;
            self.spots.update(spot, |spot| spot.is_guarded |= closes);
        }
        // Only the general case knows layers.
        self.spots.update(spot, |spot| spot.has_more |= is_layer);
        self.spots.update(spot, |spot| spot.is_volume |= is_volume);
        let key = |name: &Name| (name.node, name.is_exact, name.is_layer, name.is_reachable);
        let is_same = |other: &Name| key(other) == key(&name);
        match self.spots.get(spot).and_then(|spot| spot.name) {
            _ if !covers && !is_volume => {}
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
        match request.access != Access::Write && self.tree.is_strict(request.zone) {
            true if request.access == Access::Execute => None,
            true => self.allows_by_sole_path::<true>(request, object),
            false => self.allows_by_sole_path::<false>(request, object),
        }
    }

    /// `IS_STRICT` says whether a strict zone reads, so that the others' code has none of its checks.
    #[inline(always)]
    fn allows_by_sole_path<const IS_STRICT: bool>(
        &self,
        request: Request,
        object: &impl Object,
    ) -> Option<u32> {
        if may_replace(self.words) {
            return None;
        }
        let mut sole = None;
        for (_, spot, rest) in self.spots() {
            let Some(name) = &spot.name else { continue };
            if sole.replace((name, rest)).is_some() || spot.has_more {
                return self.beside(self.words).allows_by_all_paths(request, object);
            }
        }
        let name = match sole {
            Some((name, rest)) => self.extend(name, rest),
            None if self.is_placed() => Name {
                node: NO_PARENT,
                ..Name::ROOT
            },
            None => return None,
        };
        match self.tree.allows_plainly(&request, name.node, self.words) {
            Some(0) if IS_STRICT => self.tree.is_public(&name, object).then_some(0),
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

    /// The device of its position.
    pub const fn device(&self) -> u32 {
        self.device
    }

    /// Whether one of PID 1's mounts shows the file.
    #[inline(always)]
    pub fn is_placed(&self) -> bool {
        self.spots().any(|(_, spot, _)| spot.point.1 != 0)
    }

    /// Whether it is mounted into an engine's storage as a volume is, and has no closed path below it.
    pub fn is_volume(&self) -> bool {
        self.own_spot()
            .is_some_and(|spot| spot.is_volume && !spot.is_guarded)
    }

    /// Whether it is, or is on the way to, the root of a mount or the target of a link.
    pub fn is_above_a_root(&self) -> bool {
        self.own_spot().is_some()
    }

    /// Whether a change of it may change where a listed path leads.
    pub fn is_watched(&self) -> bool {
        self.own_note().is_some_and(|it| it.is_watched)
    }

    /// Whether it is the `.ssh` of an account, or on the way to one.
    pub fn leads_to_keys(&self) -> bool {
        self.own_note().is_some_and(|it| it.leads_to_keys)
    }

    /// Whether it is at or below the `.ssh` of an account.
    pub fn is_in_keys(&self) -> bool {
        self.notes().any(|it| it.is_keys)
    }

    /// What is noted about the device, and about each word on the way to the file, as far as anything is.
    fn notes(&self) -> impl Iterator<Item = &Noted> {
        let words = [self.device.into()]
            .into_iter()
            .chain(self.words.iter().copied());
        words.scan(ROOT, |node, word| {
            let (child, noted) = self.places.notes.children(*node, word).next()?;
            *node = child;
            Some(noted)
        })
    }

    fn own_note(&self) -> Option<&Noted> {
        self.notes().nth(self.words.len())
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

    /// Writes the path that the file has where its whole file system is mounted at this point.
    pub fn write_below(&self, point: &[u8], path: &mut PathBuf) {
        path.set(point);
        path.append_words(self.words);
    }

    /// The file's path by the outermost mount that shows it, and true. If PID 1 cannot reach it: its position, and false.
    pub fn path(&self) -> (PathBuf, bool) {
        let mut path = PathBuf::ROOT;
        let is_mounted = self.write_path(&mut path);
        (path, is_mounted)
    }

    /// The same, without a copy on the stack.
    pub fn write_path(&self, path: &mut PathBuf) -> bool {
        let mounted = self.spots().find_map(|(_, spot, rest)| {
            let (start, end) = spot.point;
            let point = self.places.points.get(start as usize..end as usize);
            Some((point.filter(|point| !point.is_empty())?, rest))
        });
        let (point, rest) = mounted.unwrap_or((b"/", self.words));
        path.set(point);
        path.append_words(rest);
        mounted.is_some()
    }
}
