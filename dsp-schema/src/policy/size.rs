// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The number of image bytes that a rule expands to, computed without expanding it.

use super::lower;
use super::rule::RuleBody;
use dsi_engine::image::InstanceEntry;
use dsi_engine::image::OutsideEntry;
use dsi_engine::image::PortEntry;
use dsi_engine::image::UnixEntry;
use dsi_engine::image::WorkloadEntry;
use dsi_engine::image::{
    ContainerEntry, Entry, HostingEntry, NetworkEntry, ProgramEntry, SocketEntry, SocketLabelEntry,
    SystemEntry, TransitionEntry,
};

impl RuleBody {
    /// The lengths of the lists that multiply in the rule, and the size of its entries in bytes. `path` is that of a
    /// lowered piece.
    #[inline]
    pub(crate) fn size(&self, path: Option<&str>) -> ([u64; 4], u128) {
        // Each combination of the rule's zones and nodes takes `entries` image entries of `len` bytes.
        let (factors, entries, len) = match self {
            Self::Access(access) => {
                let [from, to, services] = access.factors();
                return ([from, to, services, 1], access.bytes());
            }
            Self::Zone { nodes, signed, .. } => {
                let restriction = u128::from(*signed) * ProgramEntry::LEN as u128;
                return (
                    [nodes.count(), 1, 1, 1],
                    self.bytes_of_pieces() + restriction,
                );
            }
            Self::Program { .. } => ([1; 4], 1, ProgramEntry::LEN),
            Self::Workload { selector, .. } => {
                let texts = selector.whose.name.len() + selector.path.len();
                ([1; 4], 1, WorkloadEntry::LEN + texts)
            }
            Self::Container { selector, .. } => {
                let texts: usize = selector.texts().map(str::len).iter().sum();
                ([1; 4], 1, ContainerEntry::LEN + texts)
            }
            // A socket label names no group, and the entries for all ports always fit in an image, so none are counted.
            Self::SocketLabel { .. } => ([1; 4], 0, SocketLabelEntry::LEN),
            Self::SocketPermission {
                source,
                source_nodes,
                target,
                ..
            }
            | Self::ProcessPermission {
                source,
                source_nodes,
                target,
                ..
            } => (
                [source.count(), source_nodes.count(), target.count(), 1],
                1,
                path.map_or(SocketEntry::LEN, |path| UnixEntry::LEN + path.len()),
            ),
            Self::NetworkPermission { ends, place, .. } => {
                let parts = [
                    ends.source.count(),
                    ends.source_nodes.count(),
                    ends.target.count(),
                    ends.target_nodes.count(),
                ];
                match place {
                    None => (parts, 1, NetworkEntry::LEN),
                    Some(_) if !ends.has_outside() => (parts, 1, PortEntry::LEN),
                    Some(place) => (parts, place.families(), OutsideEntry::LEN),
                }
            }
            Self::SystemPermission {
                source,
                source_nodes,
                ..
            } => (
                [source.count(), source_nodes.count(), 1, 1],
                1,
                SystemEntry::LEN,
            ),
            Self::Transition {
                parent,
                binary,
                whose,
                ..
            } => (
                [parent.count(), binary.count(), 1, 1],
                1,
                match whose.is_any() {
                    true => TransitionEntry::LEN,
                    false => InstanceEntry::LEN + whose.name.len(),
                },
            ),
            // Each hosted zone also has an image entry that marks the zone as having hosting rules.
            Self::Hosting { nodes, zones } => {
                ([nodes.count(), zones.count(), 1, 1], 2, HostingEntry::LEN)
            }
        };
        let combinations: u128 = factors.into_iter().map(u128::from).product();
        (factors, combinations * u128::from(entries * len as u64))
    }

    fn bytes_of_pieces(&self) -> u128 {
        let mut bytes = 0;
        lower::pieces(self, |piece, path| bytes += piece.size(path).1);
        bytes
    }
}
