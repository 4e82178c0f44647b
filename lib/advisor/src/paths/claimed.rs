// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The paths that zones list or write, indexed so that a question about one directory visits no other.

use std::collections::{BTreeSet, HashMap};

use dsi_engine::ScId;
use dsp_schema::policy::FilePath;

use super::places::within;

#[derive(Default)]
pub(super) struct Claimed {
    by_path: BTreeSet<(FilePath, ScId)>,
    by_zone: HashMap<ScId, BTreeSet<FilePath>>,
}

impl Claimed {
    pub(super) fn insert(&mut self, zone: ScId, path: &FilePath) {
        self.by_path.insert((path.clone(), zone));
        self.by_zone.entry(zone).or_default().insert(path.clone());
    }

    /// Whether a zone has a path at or below `top`.
    pub(super) fn has(&self, zone: ScId, top: &FilePath) -> bool {
        let paths = self.by_zone.get(&zone);
        paths.is_some_and(|paths| within(paths, top).next().is_some())
    }

    /// The paths of all other zones at or below `top`.
    pub(super) fn of_others<'c>(
        &'c self,
        zone: ScId,
        top: &'c FilePath,
    ) -> impl Iterator<Item = &'c FilePath> {
        self.by_path
            .range((top.clone(), ScId::KERNEL)..)
            .take_while(|(path, _)| path.as_bytes().starts_with(top.as_bytes()))
            .filter(move |(path, owner)| *owner != zone && path.is_within(top))
            .map(|(path, _)| path)
    }
}
