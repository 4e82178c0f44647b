//! The audit levels: how much each node records about the flows of each zone.

use std::collections::{BTreeMap, BTreeSet};

use dsi_api::audit_level::Level;
use dsi_api::inspection::MAX_ZONE_LEVELS;
use dsi_api::v1;
use serde::{Deserialize, Serialize};

use super::{Change, Outcome, Rejection, SnId, State};

/// The maximum number of audit level settings. They are stored as one record, which each change rewrites.
const MAX_SETTINGS: usize = 1024;

/// An audit level, and the nodes and zones to which it applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The node to which the audit level applies; none: all nodes.
    pub snid: Option<SnId>,
    /// The zone to which the audit level applies; none: all zones.
    pub scid: Option<u32>,
    /// The audit level for the selected nodes and zones.
    pub level: Level,
}

/// Why an audit level cannot be set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelRejection {
    /// An older server could not apply the command that sets an audit level.
    #[error(
        "audit levels cannot be set until every server has been upgraded and is reachable; see `dsictl server list`"
    )]
    NotEnabled,
    /// The kernel module has no room for more zones with their own audit level.
    #[error(
        "at most {MAX_ZONE_LEVELS} zones can have their own audit level; remove one with `dsictl audit level --unset \
         --zone ZONE`"
    )]
    TooManyZones,
    /// The stored record of all audit level settings would be too large.
    #[error(
        "a cluster can have at most {MAX_SETTINGS} audit level settings; remove one with `dsictl audit level --unset`"
    )]
    TooManySettings,
}

impl State {
    /// The audit level settings in order of node and zone, without those of removed nodes.
    pub(crate) fn audit_levels(&self) -> impl Iterator<Item = &Setting> {
        let settings = self.audit_levels.iter();
        settings.filter(|it| it.snid.is_none_or(|snid| self.nodes.contains_key(&snid)))
    }

    /// The audit levels of one node. Its own settings override those for all nodes.
    pub(crate) fn audit_levels_of(&self, snid: SnId) -> v1::NodeAuditLevels {
        let settings = self.audit_levels.iter();
        let mut levels: BTreeMap<_, _> = settings
            .filter(|it| it.snid.is_none_or(|only| only == snid))
            .map(|it| (it.scid, it.level))
            .collect();
        let number = |level: Level| v1::AuditLevel::from(level).into();
        v1::NodeAuditLevels {
            level: number(levels.remove(&None).unwrap_or(Level::Flows)),
            zones: levels
                .into_iter()
                .filter_map(|(scid, level)| Some((scid?, number(level))))
                .collect(),
        }
    }

    /// Gives the level `activity` on all nodes to as many of these zones as there is room for.
    pub(super) fn recording_activity(&self, scids: impl Iterator<Item = u32>) -> Change {
        let mut settings: Vec<Setting> = self.audit_levels().copied().collect();
        let mut zones: BTreeSet<u32> = settings.iter().filter_map(|setting| setting.scid).collect();
        for scid in scids {
            let has_room = zones.len() < MAX_ZONE_LEVELS && settings.len() < MAX_SETTINGS;
            if has_room || zones.contains(&scid) {
                zones.insert(scid);
                settings.retain(|setting| setting.scid != Some(scid));
                settings.push(Setting {
                    snid: None,
                    scid: Some(scid),
                    level: Level::Activity,
                });
            }
        }
        settings.sort_by_key(|setting| (setting.snid, setting.scid));
        Change::AuditLevels(settings)
    }

    pub(super) fn set_audit_level(
        &self,
        node: Option<&str>,
        scid: Option<u32>,
        level: Option<Level>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        // The network state exists once all servers support store format 4, which includes the audit levels.
        if self.network.is_none() {
            return Err(LevelRejection::NotEnabled.into());
        }
        let snid_of = |name: &str| {
            let snid = self.names.get(name).copied();
            snid.ok_or_else(|| Rejection::NoSuchNode { name: name.into() })
        };
        let snid = node.map(snid_of).transpose()?;
        let mut settings: Vec<Setting> = self.audit_levels().copied().collect();
        settings.retain(|it| (it.snid, it.scid) != (snid, scid));
        settings.extend(level.map(|level| Setting { snid, scid, level }));
        settings.sort_by_key(|it| (it.snid, it.scid));
        let zones: BTreeSet<u32> = settings.iter().filter_map(|it| it.scid).collect();
        if zones.len() > MAX_ZONE_LEVELS {
            return Err(LevelRejection::TooManyZones.into());
        }
        if settings.len() > MAX_SETTINGS {
            return Err(LevelRejection::TooManySettings.into());
        }
        Ok((Outcome::Noted, vec![Change::AuditLevels(settings)]))
    }
}
