// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What the managers report of the zones in quarantine.

use std::collections::BTreeMap;

use dsi_api::v1;
use dsi_engine::ScId;
use dsi_engine::image::MAGIC_SAFE_DEFAULTS;
use dsp_schema::Zones;

use super::enforcement::unit_name;
use super::{Live, MAX_TEXT, ManagerRegistry, Session, one_line};
use crate::state::SnId;

/// How far a connected node has applied a change of the zones in quarantine.
pub(crate) enum Quarantining {
    /// Its manager or module knows no such quarantine.
    TooOld,
    Waiting,
    Reported {
        /// The number of frozen processes of the zones.
        frozen: u64,
        /// The policy that decides which processes have the zones' ScIDs.
        policy_version: u64,
        error: Option<String>,
        /// A unit that belongs in one of the zones and runs outside it, where the quarantine does not reach it.
        unconfined: Option<String>,
    },
}

impl Live {
    fn quarantining(&self, version: u64, zones: &Zones) -> Quarantining {
        let [.., first_format] = MAGIC_SAFE_DEFAULTS;
        let report = &self.quarantine;
        if self.image_format < first_format.into() {
            return Quarantining::TooOld;
        }
        if report.version < version {
            return Quarantining::Waiting;
        }
        let frozen = report
            .frozen
            .iter()
            .filter(|(scid, _)| zones.contains(ScId(**scid)));
        let mut units = self.scan.iter().flat_map(|scan| &scan.units);
        let is_missed = |unit: &&v1::UnconfinedUnit| {
            zones.contains(ScId(unit.scid)) && !zones.contains(ScId(unit.current_scid))
        };
        Quarantining::Reported {
            policy_version: self.report.policy_version,
            frozen: frozen.map(|(_, count)| u64::from(*count)).sum(),
            error: Some(report.error.clone()).filter(|error| !error.is_empty()),
            unconfined: units.find(is_missed).map(unit_name),
        }
    }
}

impl ManagerRegistry {
    /// The policy version that a node has reported; 0 if none.
    pub(crate) fn policy_version_of(&self, snid: SnId) -> u64 {
        self.shared
            .lock()
            .nodes
            .get(&snid)
            .map_or(0, |live| live.report.policy_version)
    }

    /// How far each connected node has applied the change with this version, which concerns these zones.
    pub(crate) fn quarantining(&self, version: u64, zones: &Zones) -> BTreeMap<SnId, Quarantining> {
        let shared = self.shared.lock();
        let connected = shared
            .nodes
            .iter()
            .filter(|(_, live)| live.session.is_some());
        connected
            .map(|(snid, live)| (*snid, live.quarantining(version, zones)))
            .collect()
    }
}

impl Session {
    /// Records a manager's report of the zones in quarantine.
    pub(crate) fn report_quarantine(&self, mut report: v1::QuarantineReport, now_unix_ms: i64) {
        report.error = one_line(&report.error, MAX_TEXT);
        self.update(now_unix_ms, |live| live.quarantine = report);
    }
}
