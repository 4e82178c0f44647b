// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl audit level`: shows and sets how much the nodes record.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::Args;
use dsi_api::audit_level::Level;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{names::NameCache, session::Session},
    commands::shared::inspection::{node_name, zone_number},
    failure::Failure,
    input::scid::ScidArgument,
    output::{self, Output, Report},
};

/// `dsictl audit level`
#[derive(Debug, Args)]
pub struct AuditLevel {
    /// The level to set. Without it, the settings are shown
    #[arg(value_enum)]
    pub level: Option<Level>,
    /// Only for this zone, by name or ScID. Default: all zones
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<ScidArgument>,
    /// Only on this node, by name or SnID. Default: all nodes
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Remove the setting that has exactly this --zone and --node
    #[arg(long, conflicts_with = "level")]
    pub unset: bool,
}

/// An audit level with the node and zone that it applies to. A null node or zone means all of them.
#[derive(Serialize)]
struct Setting {
    node: Option<String>,
    scid: Option<u32>,
    zone: Option<String>,
    level: Option<Level>,
}

#[derive(Serialize)]
struct Settings {
    settings: Vec<Setting>,
}

impl Report for Settings {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |it: &Setting| {
            let zone = it.zone.clone().or(it.scid.map(|scid| scid.to_string()));
            vec![
                it.node.clone().unwrap_or("*".into()),
                zone.unwrap_or("*".into()),
                it.level.map_or("unknown".into(), |level| level.to_string()),
            ]
        };
        let rows: Vec<_> = self.settings.iter().map(row).collect();
        output::table(out, &["NODE", "ZONE", "LEVEL"], &rows)
    }
}

/// `dsictl audit level`
pub fn run(arguments: &AuditLevel, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let settings = session.with_leader(async |client| {
        let mut cache = NameCache::fetch(client).await?;
        let names = cache.newest_policy().await?;
        let zone = arguments.zone.as_ref().map(|it| zone_number(&names, it));
        let node = arguments.node.as_ref().map(|it| node_name(&cache, it));
        let scid = zone.transpose()?.unwrap_or_default();
        let node = node.transpose()?.unwrap_or_default();
        let mut client = session.inspection();
        let mut settings = if arguments.level.is_some() || arguments.unset {
            let level = arguments.level.map(v1::AuditLevel::from);
            let level = level.unwrap_or_default().into();
            let set = client.set_audit_level(v1::AuditLevelSetting { node, scid, level });
            let set = set
                .await
                .map_err(Failure::server("setting the audit level"))?;
            set.into_inner().settings
        } else {
            let all = client.get_audit_levels(v1::GetAuditLevelsRequest {}).await;
            let all = all.map_err(Failure::server("reading the audit levels"))?;
            let mut all = all.into_inner().settings;
            all.retain(|it| node.is_empty() || it.node.is_empty() || it.node == node);
            all.retain(|it| scid == 0 || it.scid == 0 || it.scid == scid);
            all
        };
        if !settings.iter().any(|it| it.node.is_empty() && it.scid == 0) {
            let default = v1::AuditLevelSetting {
                level: v1::AuditLevel::Flows.into(),
                ..v1::AuditLevelSetting::default()
            };
            settings.insert(0, default);
        }
        let describe = |it: v1::AuditLevelSetting| {
            let scid = Some(it.scid).filter(|scid| *scid != 0);
            Setting {
                level: Level::of(it.level()),
                node: Some(it.node).filter(|node| !node.is_empty()),
                scid,
                zone: scid.and_then(|scid| names.zone(scid)),
            }
        };
        Ok(settings.into_iter().map(describe).collect())
    })?;
    output.report(&Settings { settings })
}
