// SPDX-License-Identifier: GPL-2.0

//! A map from node IDs to values, used only by netlink commands. It is an array with a pointer for
//! each ID up to the highest, so it takes at most 512 KiB.

use crate::engine::SnId;
use kernel::{alloc::AllocError, prelude::*};

pub(super) struct SnIdMap<T> {
    slots: KVVec<Option<KBox<T>>>,
    len: usize,
}

fn index(snid: SnId) -> usize {
    snid.get() as usize
}

impl<T> SnIdMap<T> {
    pub(super) const fn new() -> Self {
        Self {
            slots: KVVec::new(),
            len: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, snid: SnId) -> Option<&T> {
        self.slots.get(index(snid))?.as_deref()
    }

    pub(super) fn get_mut(&mut self, snid: SnId) -> Option<&mut T> {
        self.slots.get_mut(index(snid))?.as_deref_mut()
    }

    /// Adds or replaces the value for a node. If memory runs out, the map keeps the values that it
    /// had.
    pub(super) fn insert(&mut self, snid: SnId, value: T) -> Result<(), AllocError> {
        while self.slots.len() <= index(snid) {
            self.slots.push(None, GFP_KERNEL)?;
        }
        match self.slots.get_mut(index(snid)).ok_or(AllocError)? {
            Some(old) => **old = value,
            vacant => {
                *vacant = Some(KBox::new(value, GFP_KERNEL)?);
                self.len += 1;
            }
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, snid: SnId) {
        if self
            .slots
            .get_mut(index(snid))
            .and_then(Option::take)
            .is_some()
        {
            self.len -= 1;
        }
    }

    /// Iterates over the node IDs and their values, in ascending order of ID.
    pub(super) fn iter(&self) -> impl Iterator<Item = (SnId, &T)> {
        self.iter_from(SnId::NONE)
    }

    /// Iterates over the node IDs and their values in ascending order of ID, starting at `first`.
    pub(super) fn iter_from(&self, first: SnId) -> impl Iterator<Item = (SnId, &T)> {
        let slots = self.slots.iter().enumerate().skip(index(first));
        slots.filter_map(|(snid, slot)| {
            Some((SnId::from_u16(snid.try_into().ok()?), slot.as_deref()?))
        })
    }
}
