// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The zones in quarantine (docs/internals/quarantine.md).

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::v1;
use dsi_engine::quarantine::MAX_ENTRIES;
use serde::{Deserialize, Serialize};

use super::{Change, Outcome, Rejection, SnId, State};

/// When, by whom, why and where a zone was quarantined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The zone's name at the time.
    pub(crate) zone: String,
    /// Empty: all nodes.
    pub(crate) snids: BTreeSet<SnId>,
    pub(crate) since_unix_ms: i64,
    pub(crate) by: String,
    pub(crate) reason: String,
}

/// All zones in quarantine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ZoneQuarantines {
    /// The version of the node map in which they last changed; 0 if there never were any.
    pub(crate) version: u64,
    pub(crate) by_scid: BTreeMap<u32, Record>,
}

/// A change of the zones in quarantine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ZoneQuarantineCommand {
    /// Quarantines zones, and records their activity. A zone that is in quarantine already only gains nodes.
    Add {
        /// The zones, by ScID.
        zones: BTreeMap<u32, Record>,
        /// Whether the administrator is limited to zones, and so must leave room for others.
        is_limited: bool,
    },
    /// Ends the quarantine of zones.
    Restore {
        /// The zones.
        scids: BTreeSet<u32>,
        /// Empty: all nodes.
        snids: BTreeSet<SnId>,
    },
}

/// Why a [`ZoneQuarantineCommand`] is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ZoneQuarantineRejection {
    /// The module would have no room.
    #[error(
        "too many zones would be in quarantine: the limit is {0}, where a zone counts once for each node that is \
         named; name a class instead of its accounts, or leave out --node"
    )]
    TooMany(usize),
    /// The zone cannot be restored on some nodes only.
    #[error("`{0}` is in quarantine on all nodes; leave out --node")]
    OnAllNodes(String),
    /// Nothing would change.
    #[error("there is no such quarantine; see `dsictl zone list`")]
    NoneHeld,
}

impl ZoneQuarantines {
    /// Each zone with each of its nodes, or with 0 for all nodes.
    fn pairs(&self) -> impl Iterator<Item = [u32; 2]> {
        self.by_scid.iter().flat_map(|(&scid, record)| {
            let all = record.snids.is_empty().then_some(0);
            record
                .snids
                .iter()
                .copied()
                .chain(all)
                .map(move |snid| [scid, snid])
        })
    }

    /// What managers are sent.
    pub(crate) fn message(&self) -> Option<v1::QuarantinedZones> {
        (self.version > 0).then(|| v1::QuarantinedZones {
            version: self.version,
            pairs: self.pairs().flatten().collect(),
        })
    }

    fn add(
        &mut self,
        zones: &BTreeMap<u32, Record>,
        limit: usize,
    ) -> Result<(), ZoneQuarantineRejection> {
        let before = self.pairs().count();
        for (&scid, new) in zones {
            let snids = &mut self
                .by_scid
                .entry(scid)
                .or_insert_with(|| new.clone())
                .snids;
            if new.snids.is_empty() {
                snids.clear();
            } else if !snids.is_empty() {
                snids.extend(&new.snids);
            }
        }
        if self.pairs().count() > limit.max(before) {
            return Err(ZoneQuarantineRejection::TooMany(limit));
        }
        Ok(())
    }

    fn restore(
        &mut self,
        scids: &BTreeSet<u32>,
        snids: &BTreeSet<SnId>,
    ) -> Result<(), ZoneQuarantineRejection> {
        let before = self.pairs().count();
        for scid in scids {
            let Some(mut record) = self.by_scid.remove(scid).filter(|_| !snids.is_empty()) else {
                continue;
            };
            if record.snids.is_empty() {
                return Err(ZoneQuarantineRejection::OnAllNodes(record.zone));
            }
            record.snids.retain(|snid| !snids.contains(snid));
            if !record.snids.is_empty() {
                self.by_scid.insert(*scid, record);
            }
        }
        if self.pairs().count() == before {
            return Err(ZoneQuarantineRejection::NoneHeld);
        }
        Ok(())
    }
}

impl State {
    pub(crate) fn zone_quarantines(&self) -> &ZoneQuarantines {
        &self.zone_quarantines
    }

    /// Adds the quarantines that a node has and a restored backup may lack. The node does not know the zones' names.
    pub(super) fn adopt_zone_quarantines(&self, pairs: &[u32], since_unix_ms: i64) -> Vec<Change> {
        let mut zones = BTreeMap::new();
        for &[scid, snid] in pairs.as_chunks().0 {
            let record = zones.entry(scid).or_insert_with(|| Record {
                zone: scid.to_string(),
                snids: BTreeSet::new(),
                since_unix_ms,
                by: "restore".to_owned(),
                reason: "it was quarantined after the backup".to_owned(),
            });
            record.snids.extend((snid != 0).then_some(snid));
        }
        let command = ZoneQuarantineCommand::Add {
            zones,
            is_limited: false,
        };
        self.decide_zone_quarantine(&command)
            .map_or_else(|_| Vec::new(), |(_, changes)| changes)
    }

    pub(super) fn decide_zone_quarantine(
        &self,
        command: &ZoneQuarantineCommand,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        let mut after = self.zone_quarantines.clone();
        let version = self.node_map_version + 1;
        let mut changes = Vec::new();
        match command {
            ZoneQuarantineCommand::Add { zones, is_limited } => {
                after.add(
                    zones,
                    if *is_limited {
                        MAX_ENTRIES / 2
                    } else {
                        MAX_ENTRIES
                    },
                )?;
                changes.push(self.recording_activity(zones.keys().copied()));
            }
            ZoneQuarantineCommand::Restore { scids, snids } => after.restore(scids, snids)?,
        }
        after.version = version;
        changes.extend([
            Change::ZoneQuarantines(after),
            Change::NodeMapVersion(version),
        ]);
        Ok((Outcome::ZoneQuarantineSet { version }, changes))
    }
}
