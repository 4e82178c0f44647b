// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl audit ls`: lists the stored events.

use std::path::Path;

use clap::{Args, builder::PossibleValuesParser};
use dsi_api::{audit, v1};
use dsi_engine::AuditClass;

use super::{name, node_snid, zone_ranges};
use crate::{
    client::{names::NameCache, session::Session},
    commands::shared::flows::parse_time,
    failure::Failure,
    output::Output,
};

/// `dsictl audit ls`
#[derive(Debug, Args)]
pub struct AuditLs {
    /// Only events with one of these zones, groups or accounts as source or target
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    pub zone: Vec<String>,
    /// Start of the period: a duration before now, or a time in UTC. Default: all stored events
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub since: Option<i64>,
    /// End of the period; the default is now
    #[arg(long, value_parser = parse_time, value_name = "TIME")]
    pub until: Option<i64>,
    /// Only events from this node, by name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only events of these classes. A program that a zone runs has the class transition
    #[arg(long, value_delimiter = ',', value_parser = classes())]
    pub class: Vec<String>,
}

fn classes() -> PossibleValuesParser {
    let of_module = AuditClass::ALL.iter().map(|class| class.name());
    PossibleValuesParser::new(of_module.chain([audit::ADDRESS, audit::CERTIFICATE, audit::LIMIT]))
}

/// `dsictl audit ls`
pub fn run(arguments: &AuditLs, profile: &Path, output: &Output) -> Result<(), Failure> {
    const ACTION: &str = "reading the audit log";
    if arguments
        .until
        .is_some_and(|until| Some(until) < arguments.since)
    {
        let problem = "it is earlier than --since".to_owned();
        return Err(Failure::Filter {
            option: "--until",
            problem,
        });
    }
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let mut naming = NameCache::for_history(&session, client.clone()).await?;
        let request = v1::ReadAuditRequest {
            id: String::new(),
            node_snid: node_snid(&naming, arguments.node.as_deref())?,
            zones: zone_ranges(&mut naming, &arguments.zone).await?,
            since_unix_ms: arguments.since.unwrap_or(0),
            until_unix_ms: arguments.until.unwrap_or(0),
            classes: arguments.class.clone(),
        };
        let events = client.read_audit(request.clone()).await;
        let mut events = events.map_err(Failure::server(ACTION))?.into_inner();
        let mut is_empty = true;
        while let Some(event) = events.message().await.map_err(Failure::server(ACTION))? {
            // A server of release 1.1.0 filters only by node.
            if request.wants(&event) {
                output.line(&name(event, &mut naming).await?)?;
                is_empty = false;
            }
        }
        if is_empty {
            output.note("no stored event matches");
        }
        Ok(())
    })
}
