// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl alarms`: lists and acknowledges alarms, and submits those of an external detector.

use std::{
    io::{self, Write},
    net::IpAddr,
    path::Path,
};

use clap::{Args, Subcommand, ValueEnum};
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl alarms`
#[derive(Debug, Args)]
pub struct Alarms {
    /// Without a subcommand, the options of `ls`
    #[command(flatten)]
    pub ls: AlarmsLs,
    /// What to do; default: `ls`
    #[command(subcommand)]
    pub command: Option<AlarmsCommand>,
}

/// The subcommands of `dsictl alarms`.
#[derive(Debug, Subcommand)]
pub enum AlarmsCommand {
    /// List the open alarms, most severe first (the default)
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  dsictl alarms\n  dsictl alarms --all\n  dsictl --json alarms | jq -r '.alarms[] | select(.kind == \"port-scan\") | .id'"
    )]
    Ls(AlarmsLs),
    /// Acknowledge alarms; requires the role `operate`
    ///
    /// If the cause recurs, the server raises a new alarm.
    #[command(after_help = "Examples:\n  dsictl alarms ack 3f9c1a7e02b4 --comment 'ticket 4711'")]
    Ack(AlarmsAck),
    /// Raise an alarm for an external detector; requires the role `ids`
    #[command(
        after_help = "Examples:\n  dsictl alarms submit --kind sql-injection --severity high --address 198.51.100.7 'UNION SELECT in a query string'"
    )]
    Submit(AlarmsSubmit),
}

/// `dsictl alarms ls`
#[derive(Debug, Args)]
pub struct AlarmsLs {
    /// Also list acknowledged alarms
    #[arg(long)]
    pub all: bool,
}

/// `dsictl alarms ack`
#[derive(Debug, Args)]
pub struct AlarmsAck {
    /// IDs of the alarms
    #[arg(required = true, value_name = "ID")]
    pub ids: Vec<String>,
    /// Comment to store with the alarms and in the journal
    #[arg(long)]
    pub comment: Option<String>,
}

/// `dsictl alarms submit`
#[derive(Debug, Args)]
pub struct AlarmsSubmit {
    /// What was detected, in one line
    pub summary: String,
    /// Kind of the alarm, such as sql-injection. Alarms with the same kind, node, zone and address are merged
    #[arg(long)]
    pub kind: String,
    /// Severity of the alarm
    #[arg(long, value_enum, default_value_t = Severity::Medium)]
    pub severity: Severity,
    /// SnID of the node that the alarm is about
    #[arg(long)]
    pub snid: Option<u32>,
    /// ScID of the zone that the alarm is about
    #[arg(long)]
    pub scid: Option<u32>,
    /// IP address that the alarm is about
    #[arg(long)]
    pub address: Option<IpAddr>,
}

/// The severity of a submitted alarm.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Severity {
    /// For the record
    Low,
    /// Investigate when there is time
    Medium,
    /// Investigate today
    High,
    /// Investigate now
    Critical,
}

impl From<Severity> for v1::Severity {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Low => Self::Low,
            Severity::Medium => Self::Medium,
            Severity::High => Self::High,
            Severity::Critical => Self::Critical,
        }
    }
}

/// Runs a `dsictl alarms` command.
pub fn run(arguments: Alarms, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let all = arguments.ls.all;
    match arguments.command {
        None => ls(&session, all, output),
        Some(AlarmsCommand::Ls(more)) => ls(&session, all || more.all, output),
        Some(AlarmsCommand::Ack(arguments)) => ack(&session, arguments, output),
        Some(AlarmsCommand::Submit(arguments)) => submit(&session, arguments, output),
    }
}

/// An alarm as it is printed. Times are RFC 3339, and a field that does not apply is null.
#[derive(Serialize)]
struct Alarm {
    id: String,
    kind: String,
    severity: String,
    summary: String,
    snid: Option<u32>,
    node: Option<String>,
    scid: Option<u32>,
    zone: Option<String>,
    address: Option<String>,
    authenticated: bool,
    first: String,
    last: String,
    count: u64,
    submitted_by: Option<String>,
    acknowledged_by: Option<String>,
    acknowledged: Option<String>,
    comment: Option<String>,
}

fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

impl From<v1::Alarm> for Alarm {
    fn from(alarm: v1::Alarm) -> Self {
        let severity = alarm.severity().as_str_name();
        Self {
            id: alarm.id,
            kind: alarm.kind,
            severity: severity.trim_start_matches("SEVERITY_").to_lowercase(),
            summary: alarm.summary,
            snid: unless_default(alarm.snid),
            node: None,
            scid: unless_default(alarm.scid),
            zone: None,
            address: unless_default(alarm.address),
            authenticated: alarm.authenticated,
            first: moment_ms(alarm.first_unix_ms),
            last: moment_ms(alarm.last_unix_ms),
            count: alarm.count,
            submitted_by: unless_default(alarm.submitted_by),
            acknowledged_by: unless_default(alarm.acknowledged_by),
            acknowledged: unless_default(alarm.acknowledged_unix_ms).map(moment_ms),
            comment: unless_default(alarm.comment),
        }
    }
}

impl Alarm {
    fn row(&self) -> Vec<String> {
        let named = |name: &Option<String>, id: Option<u32>| {
            name.clone().or_else(|| id.map(|id| id.to_string()))
        };
        let place = [named(&self.zone, self.scid), named(&self.node, self.snid)];
        let place = place.into_iter().flatten().collect::<Vec<_>>().join("@");
        let subject = format!("{place} {}", self.address.as_deref().unwrap_or_default());
        let mut summary = self.summary.clone();
        match &self.submitted_by {
            Some(by) => summary += &format!(" [submitted by {by}]"),
            None if !self.authenticated => summary += " [unauthenticated]",
            None => {}
        }
        match (&self.acknowledged_by, &self.comment) {
            (Some(by), Some(comment)) => summary += &format!(" [acknowledged by {by}: {comment}]"),
            (Some(by), None) => summary += &format!(" [acknowledged by {by}]"),
            (None, _) => {}
        }
        vec![
            self.id.clone(),
            self.severity.clone(),
            self.kind.clone(),
            unless_default(subject.trim()).unwrap_or("-").to_owned(),
            self.count.to_string(),
            self.last.clone(),
            summary,
        ]
    }
}

#[derive(Serialize)]
struct Listed {
    alarms: Vec<Alarm>,
}

impl Report for Listed {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.alarms.is_empty() {
            return writeln!(out, "no open alarms");
        }
        let heads = [
            "ID", "SEVERITY", "KIND", "SUBJECT", "COUNT", "LAST", "SUMMARY",
        ];
        let rows: Vec<_> = self.alarms.iter().map(Alarm::row).collect();
        output::table(out, &heads, &rows)
    }
}

async fn with_names(mut names: NameCache, alarms: Vec<v1::Alarm>) -> Listed {
    // A policy can be large, so it is fetched for zone names only if an alarm has a ScID.
    let zones = match alarms.iter().any(|alarm| alarm.scid != 0) {
        // The names are only shown, and an acknowledgement is already stored.
        true => names.newest_policy().await.unwrap_or_default(),
        false => dsp_schema::Names::default(),
    };
    let alarms = alarms.into_iter();
    let alarms = alarms.map(|it| (names.node_at(it.snid, it.last_unix_ms), Alarm::from(it)));
    let alarms = alarms.map(|(node, alarm)| Alarm {
        node,
        zone: alarm.scid.and_then(|it| zones.zone(it)),
        ..alarm
    });
    Listed {
        alarms: alarms.collect(),
    }
}

/// `dsictl alarms ls`
fn ls(session: &Session, acknowledged_too: bool, output: &Output) -> Result<(), Failure> {
    output.report(&session.with_leader(async |client| {
        let request = v1::ListAlarmsRequest { acknowledged_too };
        let answer = session.alarms().list_alarms(request).await;
        let answer = answer.map_err(Failure::server("listing the alarms"))?;
        Ok(with_names(
            NameCache::for_history(session, client).await?,
            answer.into_inner().alarms,
        )
        .await)
    })?)
}

/// `dsictl alarms ack`
fn ack(session: &Session, arguments: AlarmsAck, output: &Output) -> Result<(), Failure> {
    let request = v1::AcknowledgeAlarmsRequest {
        ids: arguments.ids,
        comment: arguments.comment.unwrap_or_default(),
    };
    output.report(&session.with_leader(async |client| {
        let names = NameCache::for_history(session, client).await?;
        let answer = session.alarms().acknowledge_alarms(request).await;
        let answer = answer.map_err(Failure::server("acknowledging the alarms"))?;
        Ok(with_names(names, answer.into_inner().alarms).await)
    })?)
}

/// `dsictl alarms submit`. It prints no names of nodes or zones, which the role `ids` may not read.
fn submit(session: &Session, arguments: AlarmsSubmit, output: &Output) -> Result<(), Failure> {
    let request = v1::Alarm {
        kind: arguments.kind,
        severity: v1::Severity::from(arguments.severity).into(),
        summary: arguments.summary,
        snid: arguments.snid.unwrap_or_default(),
        scid: arguments.scid.unwrap_or_default(),
        address: arguments.address.map_or(String::new(), |it| it.to_string()),
        ..v1::Alarm::default()
    };
    let alarm = session.call("submitting the alarm", async |_| {
        session.alarms().submit_alarm(request).await
    })?;
    output.report(&Listed {
        alarms: vec![alarm.into()],
    })
}
