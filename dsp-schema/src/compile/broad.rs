// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Collects the pieces of a broad rule that the image stores as sets.

use super::image::Broad;
use crate::policy::members::join;
use crate::policy::{Class, Ends, Piece};
use std::collections::HashMap;

/// The broad pieces of one rule. Those that differ only in their ports become one permission.
#[derive(Default)]
pub(super) struct BroadPieces<'p> {
    permissions: Vec<Broad<'p>>,
    /// The position of each permission that has ports. A rule has one list of networks for each direction, which the ends
    /// tell apart.
    with_ports: HashMap<(Ends, [u16; 2]), usize>,
}

impl<'p> BroadPieces<'p> {
    pub(super) fn add(&mut self, piece: &Piece<'p>, rule: u32) {
        let mut push = || {
            self.permissions.push(Broad {
                is_of_processes: piece.class == Class::Process,
                ends: piece.ends.clone(),
                networks: piece.networks(),
                ports: Vec::new(),
                permissions: piece.permissions,
                rule,
            });
            self.permissions.len() - 1
        };
        let Some((first, last)) = piece.ports() else {
            push();
            return;
        };
        let bits = [piece.permissions.grant, piece.permissions.deny];
        let at = *self
            .with_ports
            .entry((piece.ends.clone(), bits))
            .or_insert_with(push);
        self.permissions[at].ports.push((first.into(), last.into()));
    }

    pub(super) fn finish(self) -> impl Iterator<Item = Broad<'p>> {
        self.permissions.into_iter().map(|broad| Broad {
            ports: join(broad.ports),
            ..broad
        })
    }
}
