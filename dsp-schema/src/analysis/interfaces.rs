// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What a decision on an interface of the kernel depends on, beside the rules that name it.

use super::claims::Claim;
use super::compiled::Compiled;
use super::operation::{AccessRequest, Family, Operation};
use super::set::{Ranges, Set};
use dsi_engine::{ScId, SocketPermission, SystemPermission};
use std::collections::BTreeMap;

impl Compiled {
    /// The sets of zones that have the same interfaces without a rule: by their value of `files`, and by their permissions.
    pub(super) fn interface_classes(&self) -> Vec<Set> {
        let mut by_mode: BTreeMap<_, Ranges> = BTreeMap::new();
        let modes = self.model.file_modes.iter();
        let classes = self
            .model
            .account_ranges()
            .map(|it| (it.class(), "accounts"));
        for (zone, name) in modes
            .map(|(zone, mode)| (*zone, mode.name()))
            .chain(classes)
        {
            by_mode
                .entry(name)
                .or_default()
                .push((zone.0.into(), zone.0.into()));
        }
        let with = |family, bits| {
            self.claims
                .of_family(family)
                .filter(move |it| it.names(bits))
        };
        let permitted = with(Family::System, SystemPermission::MASK).chain(with(
            Family::Socket,
            SocketPermission::CreateUnmediated.bit(),
        ));
        let permitted = permitted.map(|it| it.sources.clone());
        by_mode
            .into_values()
            .map(Set::of)
            .chain(permitted)
            .collect()
    }

    /// For an interface, claims without bits that mark where the zone's permissions begin and end, since some include it.
    pub(super) fn permission_cuts(&self, access: &AccessRequest) -> Vec<Claim> {
        let AccessRequest {
            deed: Operation::Interface(_),
            source,
            ..
        } = *access
        else {
            return Vec::new();
        };
        let system = self.claims.between(Family::System, source, ScId::KERNEL);
        let sockets = self.claims.between(Family::Socket, source, source);
        let cut = |claim: &Claim| Claim {
            allow: 0,
            deny: 0,
            ..claim.clone()
        };
        system.chain(sockets).map(cut).collect()
    }
}
