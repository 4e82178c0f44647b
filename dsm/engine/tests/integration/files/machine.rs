// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A model of file systems, and of PID 1's mounts.

use dsi_engine::files::Creator;
use std::collections::BTreeMap;

pub type Names = Vec<&'static str>;
/// A device's minor number, and the names from the root of its file system.
pub type Place = (u32, Names);

pub fn names(path: &'static str) -> Names {
    path.split('/').filter(|name| !name.is_empty()).collect()
}

pub fn text(names: &[&str]) -> String {
    format!("/{}", names.join("/"))
}

/// The names that lead from a directory to a place at or below it.
pub fn below<'a>(place: &'a Place, directory: &Place) -> Option<&'a [&'static str]> {
    let rest = place.1.strip_prefix(&directory.1[..]);
    rest.filter(|_| place.0 == directory.0)
}

pub fn join(directory: &Place, names: &[&'static str]) -> Place {
    (directory.0, [&directory.1[..], names].concat())
}

#[derive(Clone, Copy, Debug)]
pub struct File {
    pub inode: usize,
    pub is_directory: bool,
    pub creator: Creator,
}

#[derive(Clone, Debug)]
pub struct Mount {
    pub root: Place,
    /// The index of the parent mount, and the directory that this one covers. `None` for `/`.
    pub on: Option<(usize, Place)>,
}

/// One of PID 1's paths for a file.
pub struct Path {
    pub mount: usize,
    pub names: Names,
    /// How many of the names are below the mount point.
    pub inside: usize,
}

#[derive(Clone, Default)]
pub struct Machine {
    pub files: BTreeMap<Place, File>,
    pub mounts: Vec<Mount>,
}

impl Machine {
    /// Creates a file, and the directories above it, unless they exist.
    pub fn create(&mut self, place: &Place, is_directory: bool, creator: Creator) {
        for depth in 0..=place.1.len() {
            let file = File {
                inode: self.files.len(),
                is_directory: is_directory || depth < place.1.len(),
                creator,
            };
            let place = (place.0, place.1[..depth].to_vec());
            self.files.entry(place).or_insert(file);
        }
    }

    /// Renames a file. The mounts of it, and those on it, move with it.
    pub fn rename(&mut self, from: &Place, to: &Place) {
        let moved = |place: &Place| below(place, from).map_or(place.clone(), |rest| join(to, rest));
        let files = self.files.iter();
        self.files = files.map(|(place, file)| (moved(place), *file)).collect();
        for mount in &mut self.mounts {
            mount.root = moved(&mount.root);
            if let Some((_, place)) = &mut mount.on {
                *place = moved(place);
            }
        }
    }

    /// Removes a mount, unless it is the root or has others on it.
    pub fn unmount(&mut self, index: usize) -> Option<()> {
        let mut parents = self.mounts.iter().filter_map(|it| it.on.as_ref());
        if index == 0 || parents.any(|(parent, _)| *parent == index) {
            return None;
        }
        self.mounts.remove(index);
        for (parent, _) in self.mounts.iter_mut().filter_map(|it| it.on.as_mut()) {
            *parent -= usize::from(*parent > index);
        }
        Some(())
    }

    /// A mount point; `None` if it has been moved out of its parent mount.
    pub fn point(&self, index: usize) -> Option<Names> {
        let Some((parent, place)) = &self.mounts[index].on else {
            return Some(Vec::new());
        };
        let rest = below(place, &self.mounts[*parent].root)?;
        Some([&self.point(*parent)?[..], rest].concat())
    }

    pub fn holds_mount_point(&self, directory: &Place) -> bool {
        let mut points = self.mounts.iter().filter_map(|it| it.on.as_ref());
        points.any(|(_, place)| below(place, directory).is_some())
    }

    /// Whether a mount shows what an earlier one does.
    pub fn is_bind(&self, index: usize) -> bool {
        let mut earlier = self.mounts[..index].iter();
        earlier.any(|it| below(&self.mounts[index].root, &it.root).is_some())
    }

    /// A file's paths. One that a later mount hides still counts, because a bind mount would reveal the file.
    pub fn paths(&self, place: &Place) -> Vec<Path> {
        let path = |mount: usize| {
            let rest = below(place, &self.mounts[mount].root)?;
            Some(Path {
                mount,
                names: [&self.point(mount)?[..], rest].concat(),
                inside: rest.len(),
            })
        };
        (0..self.mounts.len()).filter_map(path).collect()
    }

    pub fn mountinfo(&self) -> String {
        let escaped = |names: &[&str]| text(names).replace('\\', "\\134").replace(' ', "\\040");
        let line = |(index, mount): (usize, &Mount)| {
            let parent = mount.on.as_ref().map_or(0, |(parent, _)| *parent);
            let (minor, root) = (mount.root.0, escaped(&mount.root.1));
            let point = escaped(&self.point(index).unwrap());
            format!("{index} {parent} 8:{minor} {root} {point} rw shared:1 - btrfs /dev/sda rw\n")
        };
        self.mounts.iter().enumerate().map(line).collect()
    }
}
