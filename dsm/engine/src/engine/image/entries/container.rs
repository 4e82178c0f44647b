// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Container selectors, which assign a zone by a container's name, image, namespace or labels.

use super::super::super::bytes::{array_at, u32_at};
use super::super::super::ids::ScId;
use super::super::layout::Kind;
use super::entry::{zone_fault, Entry, Text};

/// A container selector. All of its conditions must match; an empty text is no condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ContainerEntry {
    /// The zone of the containers that it selects.
    pub zone: ScId,
    /// Its position among the zone's selectors, from 0 in the order of their rules.
    pub position: u32,
    /// Pattern of the container's name.
    pub name: Text,
    /// Normalised pattern of the image.
    pub image: Text,
    /// Pattern of the pod's namespace.
    pub namespace: Text,
    /// Requirements on the pod's labels, separated by commas.
    pub labels: Text,
    /// Rule id.
    pub rule: u32,
}

impl ContainerEntry {
    /// Most selectors in an image.
    pub const MAX_COUNT: u32 = 65_536;
    /// Most bytes in the pattern of a name or a namespace.
    pub const MAX_NAME: u32 = 255;
    /// Most bytes in the pattern of an image.
    pub const MAX_IMAGE: u32 = 512;
    /// Most bytes in the requirements on labels.
    pub const MAX_LABELS: u32 = 4096;

    pub(crate) const fn words(zone: ScId, position: u32) -> (u64, u64) {
        (
            position as u64,
            Kind::Container as u64 | (zone.0 as u64) << 32,
        )
    }

    /// Each text with its offset in the entry.
    pub(crate) const fn texts(&self) -> [(usize, Text); 4] {
        [
            (8, self.name),
            (16, self.image),
            (24, self.namespace),
            (32, self.labels),
        ]
    }
}

impl Entry for ContainerEntry {
    const LEN: usize = 44;
    const KIND: Kind = Kind::Container;

    fn read(bytes: &[u8], at: usize) -> Self {
        let e: [u8; 44] = array_at(bytes, at);
        Self {
            zone: ScId(u32_at(&e, 0)),
            position: u32_at(&e, 4),
            name: Text::read(&e, 8),
            image: Text::read(&e, 16),
            namespace: Text::read(&e, 24),
            labels: Text::read(&e, 32),
            rule: u32_at(&e, 40),
        }
    }

    fn key(&self) -> (u64, u64) {
        Self::words(self.zone, self.position)
    }

    fn rule(&self) -> u32 {
        self.rule
    }

    fn fault(&self) -> Option<(usize, &'static str, u64)> {
        let [name, image, namespace, labels] = self.texts().map(|(_, text)| text.len);
        if self.zone == ScId::DEFAULT {
            return Some((0, "a zone other than default", self.zone.0 as u64));
        }
        if name > Self::MAX_NAME {
            return Some((12, "a name of at most 255 bytes", name as u64));
        }
        if image > Self::MAX_IMAGE {
            return Some((20, "an image of at most 512 bytes", image as u64));
        }
        if namespace > Self::MAX_NAME {
            return Some((28, "a namespace of at most 255 bytes", namespace as u64));
        }
        if labels > Self::MAX_LABELS {
            return Some((36, "labels of at most 4096 bytes", labels as u64));
        }
        if namespace == 0 && labels != 0 {
            return Some((36, "no labels without a namespace", labels as u64));
        }
        if name | image | namespace == 0 {
            return Some((12, "a name, an image or a namespace", 0));
        }
        zone_fault(0, self.zone)
    }
}
