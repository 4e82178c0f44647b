// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the connected nodes enforce, for the enforcement record.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::v1::{Enforcement, Presence, UnconfinedUnit};

use super::{Live, ManagerRegistry};
use crate::state::SnId;

/// The unit, or else the program's name.
pub(super) fn unit_name(unit: &UnconfinedUnit) -> String {
    if unit.unit.is_empty() {
        &unit.comm
    } else {
        &unit.unit
    }
    .clone()
}

impl Live {
    /// `None` until the manager has reported.
    fn enforcement(&self) -> Option<Enforcement> {
        let presence = match self.report.mode.as_str() {
            "" if self.lacks_module => Presence::NoModule,
            "" => return None,
            _ => Presence::Reporting,
        };
        let units = self.scan.iter().flat_map(|scan| &scan.units);
        Some(Enforcement {
            presence: presence.into(),
            unscanned: self.scan.as_ref().is_none_or(|scan| !scan.error.is_empty()),
            policy_version: self.report.policy_version,
            mode: self.report.mode.chars().take(16).collect(),
            unconfined: BTreeSet::from_iter(units.map(unit_name))
                .into_iter()
                .collect(),
        })
    }
}

impl ManagerRegistry {
    /// What each connected node enforces, with the id of its boot.
    pub(crate) fn enforcement(&self) -> BTreeMap<SnId, (Enforcement, String)> {
        let shared = self.shared.lock();
        let connected = shared
            .nodes
            .iter()
            .filter(|(_, live)| live.session.is_some());
        let states = connected
            .filter_map(|(snid, live)| Some((*snid, (live.enforcement()?, live.boot_id.clone()))));
        states.collect()
    }
}
