// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Asks the engine about this machine's files, with the mounts and links that the module would see.

use std::{
    convert::Infallible,
    fs::{self, Metadata},
    os::unix::{
        ffi::OsStrExt as _,
        fs::{FileTypeExt as _, MetadataExt as _},
    },
};

use dsi_advisor::file_scan::path_of;
use dsi_engine::{
    Heap, Moment, Policy, ScId,
    files::{
        Access, Closure, Component, Creator, Object, Owner, PathBuf, Places, Record, Request,
        Resolver, SCRATCH, Tree, Words, records,
    },
    machine::{is_harmless_device, is_terminal},
};
use rustix::fs::{lgetxattr, major, minor};

/// A policy's file rules on this machine.
pub struct View {
    tree: Tree<Heap>,
    places: Places<Heap>,
}

/// A file, as far as a decision depends on it.
#[derive(Clone, Copy)]
pub struct File<'a> {
    pub data: &'a Metadata,
    /// The device of its mount, and its path from the root of its file system.
    pub position: (u32, &'a [u8]),
    /// See [`Object::closed_levels`].
    pub closed_levels: u32,
    pub is_swap: bool,
    /// Whether the question is about reading it.
    pub is_read: bool,
}

impl View {
    /// `table` is this machine's mountinfo. `None` if the policy has too many paths.
    pub fn new(policy: &Policy<'_>, table: &[u8]) -> Option<Self> {
        let (tree, mut scratch) = (Tree::new(policy)?, [PathBuf::ROOT; SCRATCH]);
        let (mut links, mut others) = (Vec::new(), Vec::new());
        let paths = policy.files().map(|it| it.path).filter(|it| !it.is_empty());
        let Ok(()) =
            Resolver::new(&tree, &mut scratch, inspect, append(&mut links)).listed(paths, &[]);
        let mut resolver = Resolver::new(&tree, &mut scratch, inspect, append(&mut others));
        let Ok(()) = resolver.layers(table, &links, &mut [PathBuf::ROOT; 3]);
        drop(resolver);
        let is_searchable = |path: &PathBuf| {
            fs::metadata(path_of(path.as_bytes())).is_ok_and(|it| it.mode() & 0o1 != 0)
        };
        let Ok(()) =
            tree.find_hidden_mounts(table, &mut scratch[0], is_searchable, append(&mut others));
        let places = Places::of(&tree, table, records(&links).chain(records(&others)))?;
        Some(Self { tree, places })
    }

    /// Whether a rule or the zone's mode allows an access. What is only logged does not count.
    pub fn allows(&self, (zone, moment): (ScId, Moment), access: Access, file: &File<'_>) -> bool {
        let mut words = Words::of(file.position.1).as_slice().to_vec();
        let at = self
            .places
            .at_replaced(&self.tree, file.position.0, &mut words);
        let request = Request::new(zone, access, moment);
        let file = File {
            is_read: access == Access::Read,
            ..*file
        };
        self.tree
            .decide(&request, &at, &file)
            .decision
            .is_by_right()
    }
}

fn append(to: &mut Vec<u8>) -> impl FnMut(Record<'_>) -> Result<(), Infallible> {
    |record| {
        record.write(|bytes| {
            to.extend_from_slice(bytes);
            Ok(())
        })
    }
}

fn inspect(path: &PathBuf, buffer: &mut [u8]) -> Component {
    let path = path_of(path.as_bytes());
    let data = match fs::symlink_metadata(&path) {
        Ok(data) if data.is_dir() => return Component::Directory,
        Ok(data) if data.is_symlink() => data,
        _ => return Component::Other,
    };
    let target = fs::read_link(&path).unwrap_or_default();
    let (target, len) = (target.as_os_str().as_bytes(), target.as_os_str().len());
    let Some(room) = buffer.get_mut(..len).filter(|_| len > 0) else {
        return Component::BadLink;
    };
    room.copy_from_slice(target);
    match data.uid() {
        _ if lgetxattr(&path, "trusted.dsi.zone", &mut [0; 16]).is_ok() => {
            Component::PlantedLink(len)
        }
        0 => Component::Link(len),
        _ => Component::UsersLink(len),
    }
}

impl File<'_> {
    fn is_device(&self) -> bool {
        self.data.file_type().is_char_device() || self.data.file_type().is_block_device()
    }

    /// Whether it is a terminal or a harmless device, which no zone needs a rule for.
    pub fn is_ordinary_device(&self) -> bool {
        let (major, minor) = (major(self.data.rdev()), minor(self.data.rdev()));
        self.data.file_type().is_char_device()
            && (is_harmless_device(major, minor) || is_terminal(major, minor))
    }
}

impl Object for File<'_> {
    fn is_implied(&self) -> bool {
        false
    }

    fn is_given_to(&self, _: ScId) -> bool {
        false
    }

    /// Only the module knows the creators of files in shared places.
    fn creator(&self) -> Creator {
        Creator::Zone(ScId::DEFAULT)
    }

    fn adopt(&self, _: ScId) -> bool {
        false
    }

    fn owner(&self, is_listed: bool) -> Owner {
        match self.data.uid() {
            0 if is_listed && self.is_read && self.data.is_dir() => Owner::Everybody,
            user => Owner::User(user),
        }
    }

    fn closure(&self) -> Closure {
        match self.is_device() {
            true => Closure::Mount,
            false if self.is_swap => Closure::File,
            false => Closure::None,
        }
    }

    fn closed_levels(&self) -> u32 {
        if self.data.mode() & 0o4 == 0 {
            u32::MAX
        } else {
            self.closed_levels
        }
    }
}
