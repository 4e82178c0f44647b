// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! File systems that show the files of other directories: overlays, and FUSE servers that mirror their source.

use super::aliases::{records, Note, Record};
use super::mountinfo::{mounts, unescape, Mount};
use super::path::{below, is_within, PathBuf};
use super::resolve::{Component, End, Resolver};
use super::trie::Memory;

impl<M: Memory, I, O, E> Resolver<'_, M, I, O>
where
    I: FnMut(&PathBuf, &mut [u8]) -> Component,
    O: FnMut(Record<'_>) -> Result<(), E>,
{
    /// Finds where the closed files of the mounts in a table are stored. `links` has the records of [`Self::listed`].
    pub fn layers(
        &mut self,
        table: &[u8],
        links: &[u8],
        scratch: &mut [PathBuf; 3],
    ) -> Result<(), E> {
        let root = mounts(table).find(|mount| mount.point == b"/");
        self.root = root.map(|mount| mount.device);
        let mut stacked = mounts(table).filter(|mount| mount.layers().next().is_some());
        stacked.try_for_each(|mount| self.stacked(&mount, links, scratch))
    }

    fn stacked(
        &mut self,
        mount: &Mount<'_>,
        links: &[u8],
        [point, path, spare]: &mut [PathBuf; 3],
    ) -> Result<(), E> {
        point.set(b"/");
        unescape(mount.point, point);
        let point = point.as_bytes();
        self.map_layers(mount, [point, point, b""], spare)?;
        for link in records(links).filter(|it| it.note() == Note::Link) {
            let [listed, target, _] = link.texts();
            if let Some(rest) = below(point, target) {
                path.set(listed);
                path.append(rest);
                self.map_layers(mount, [point, path.as_bytes(), b""], spare)?;
            } else if let Some(rest) = below(target, point) {
                self.map_layers(mount, [point, listed, rest], spare)?;
            }
        }
        // An overlay passes each access on to its layers, where it is checked. A FUSE server reads them as itself.
        for (source, _) in mount.layers().filter(|_| mount.kind != b"overlay") {
            if self.find_layer(mount, source, spare)? {
                (self.emit)(Record::new(Note::Layer, [self.path.as_bytes(), point, b""]))?;
            }
        }
        Ok(())
    }

    /// Records the layers of `path`, which leads to `rest` below the mount point.
    fn map_layers(
        &mut self,
        mount: &Mount<'_>,
        [point, path, rest]: [&[u8]; 3],
        spare: &mut PathBuf,
    ) -> Result<(), E> {
        let (closes, is_on_a_path) = self.tree.closes(path);
        // Many overlays share a lower layer, so a private directory above their mount points does not claim it.
        for (layer, is_lower) in mount
            .layers()
            .filter(|it| closes && (is_on_a_path || !it.1))
        {
            if !self.find_layer(mount, layer, spare)? {
                // An initramfs names the layers of the root by its own paths, and most leave them out of reach.
                if mount.kind == b"overlay" && Some(mount.device) != self.root {
                    (self.emit)(Record::new(Note::LostLayer, [point, layer, b""]))?;
                }
                continue;
            }
            self.path.append(rest);
            let target = self.path.as_bytes();
            // Nor does an overlay of the system's own directories take them away from other zones.
            let is_system = target == b"/" || target == b"/etc" || is_within(target, b"/usr");
            if !(is_lower && is_system) {
                (self.emit)(Record::new(Note::Layer, [path, target, b""]))?;
            }
        }
        Ok(())
    }

    /// Resolves the directory of a layer that the mount's root shows.
    fn find_layer(
        &mut self,
        mount: &Mount<'_>,
        layer: &[u8],
        spare: &mut PathBuf,
    ) -> Result<bool, E> {
        spare.set(b"/");
        unescape(layer, spare);
        let is_found =
            layer.starts_with(b"/") && self.follow(spare.as_bytes(), false)? == End::Found;
        unescape(mount.root, self.path);
        Ok(is_found)
    }
}
