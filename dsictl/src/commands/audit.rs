// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl audit`: follows the denials of all nodes, with the names that the policy gives.

mod level;
mod list;

use std::{
    io::{self, Write},
    path::Path,
};

use clap::{Args, Subcommand};
use dsi_advisor::{event::denial::Denial, text::endpoint, time::moment_ns};
use dsi_api::v1;
use dsi_engine::text::escape_unprintable;
use dsi_engine::{Reason, ScId};
use dsp_schema::Zones;
use serde::Serialize;

use crate::{
    client::{names::NameCache, session::Session},
    commands::shared::inspection::select_zones,
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl audit`
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Follow the denials of all nodes
    #[command(
        after_help = "Examples:\n  dsictl audit tail\n  dsictl audit tail --replay 20 --node munster\n  dsictl audit tail --replay 100 --count 100 --json"
    )]
    Tail(AuditTail),
    /// List the stored events, oldest first, and exit
    ///
    /// Besides denials, these are the programs and the changed files of zones that have the audit level `activity`.
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  dsictl audit ls --zone shop --since 2h\n  dsictl audit ls --class file,transition --node munster\n  dsictl --json audit ls --zone customers/2001 | jq -r .path"
    )]
    Ls(list::AuditLs),
    /// Show or set how much the nodes record about flows and zones
    ///
    /// A zone's level overrides a level for all zones, and a node's setting overrides the same setting for all nodes. If
    /// both ends of a flow have their own level, the higher one applies. A change returns once the connected nodes have
    /// applied it.
    #[command(
        after_help = "Examples:\n  dsictl audit level\n  dsictl audit level connections --zone web\n  dsictl audit level denied --node munster\n  dsictl audit level --unset --zone web"
    )]
    Level(level::AuditLevel),
}

/// `dsictl audit tail`
#[derive(Debug, Args)]
pub struct AuditTail {
    /// Print this many of the most recent events first
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub replay: u32,
    /// Only events from this node, by name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only alarms: forged labels, copied keys and tokens, unconfined processes, and full tables of the module
    #[arg(long)]
    pub alarms: bool,
    /// Only events with this ScID as source or target
    #[arg(long, value_name = "N")]
    pub scid: Option<u32>,
    /// Only events with one of these zones, groups or accounts as source or target
    #[arg(long, value_name = "ZONE", value_delimiter = ',')]
    pub zone: Vec<String>,
    /// Exit after this many events
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}

/// Runs a `dsictl audit` command.
pub fn run(command: AuditCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        AuditCommand::Level(arguments) => level::run(&arguments, profile, output),
        AuditCommand::Ls(arguments) => list::run(&arguments, profile, output),
        AuditCommand::Tail(arguments) => tail(&arguments, profile, output),
    }
}

/// The source or the target of a denied access.
#[derive(Serialize)]
struct Party {
    scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<String>,
    snid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    /// Whether the zone is a class of accounts, whose ScID appears in no document.
    #[serde(skip)]
    is_class: bool,
}

impl Party {
    fn text(&self) -> String {
        let context = match &self.context {
            Some(name) if self.scid == u32::MAX || self.is_class => escape_unprintable(name),
            Some(name) => format!("{} ({})", self.scid, escape_unprintable(name)),
            None => self.scid.to_string(),
        };
        match (&self.node, self.snid) {
            (Some(node), _) => format!("{context}@{}", escape_unprintable(node)),
            (None, 0) => context,
            (None, snid) => format!("{context}@node {snid}"),
        }
    }
}

/// An audit event, with the names of its zones and nodes.
#[derive(Serialize)]
struct Event {
    /// The event's time, in RFC 3339.
    time: String,
    source: Party,
    target: Party,
    rule_text: String,
    #[serde(flatten)]
    refusal: Denial,
}

impl Report for Event {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let it = &self.refusal;
        let verdict = if it.reason == dsi_api::audit::UNCONFINED {
            "UNCONFINED"
        } else if it.reason == dsi_api::audit::ACTIVITY {
            "recorded"
        } else if it.enforced {
            "DENIED"
        } else {
            "would deny"
        };
        write!(
            out,
            "{} {} {verdict}: {} {}, {}",
            self.time,
            escape_unprintable(&it.node_name),
            escape_unprintable(&it.class),
            escape_unprintable(&it.permission),
            self.source.text(),
        )?;
        if !it.is_file() || it.tscid != 0 {
            write!(out, " -> {}", self.target.text())?;
        }
        if !it.source_address.is_empty() || !it.target_address.is_empty() {
            write!(
                out,
                ", {} {} -> {}",
                dsi_advisor::text::protocol_text(&it.protocol),
                endpoint(&it.source_address, it.source_port),
                endpoint(&it.target_address, it.target_port),
            )?;
        }
        if !it.path.is_empty() {
            write!(out, ", {} {}", it.path_kind(), escape_unprintable(&it.path))?;
        }
        match &it.source_process {
            Some(process) => write!(out, ", {process}")?,
            None if it.pid == 0 || it.is_arrival() && it.target_process.is_some() => {}
            None => write!(out, ", {}[{}]", escape_unprintable(&it.comm), it.pid)?,
        }
        if let Some(process) = &it.target_process {
            write!(out, ", to {process}")?;
        }
        write!(
            out,
            ", {}: {}, policy {}",
            escape_unprintable(&it.reason),
            escape_unprintable(&self.rule_text),
            it.policy_version
        )?;
        if let Some(phase) = it.odd_phase() {
            write!(out, " {phase}")?;
        }
        match it.suppressed {
            0 => Ok(()),
            suppressed => write!(out, " ({suppressed} earlier events were not recorded)"),
        }?;
        writeln!(out, ", {}", escape_unprintable(&it.id))
    }
}

/// `dsictl audit tail`
fn tail(arguments: &AuditTail, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    session.with_leader(async |mut client| {
        let mut naming = NameCache::for_history(&session, client.clone()).await?;
        let request = v1::TailAuditRequest {
            replay: arguments.replay,
            node_snid: node_snid(&naming, arguments.node.as_deref())?,
            zones: zone_ranges(&mut naming, &arguments.zone).await?,
            alarms: arguments.alarms,
            scid: arguments.scid,
        };
        let following = "following the audit log";
        let mut events = client
            .tail_audit(request.clone())
            .await
            .map_err(Failure::server(following))?
            .into_inner();
        let mut left = arguments.count;
        while left != Some(0) {
            let Some(event) = events.message().await.map_err(Failure::server(following))? else {
                let status = tonic::Status::unavailable("the server closed the stream");
                return Err(Failure::Server {
                    action: following,
                    status,
                });
            };
            // A server of release 1.1.0 does not filter by zones.
            if !request.wants(&event) {
                continue;
            }
            let event = name(event, &mut naming).await?;
            output.line(&event)?;
            left = left.map(|left| left - 1);
        }
        Ok(())
    })
}

/// The SnID of the node that `--node` names; 0 without it.
fn node_snid(naming: &NameCache, node: Option<&str>) -> Result<u32, Failure> {
    node.map_or(Ok(0), |name| {
        naming
            .node_number(name)
            .ok_or_else(|| Failure::UnknownNode {
                name: name.to_owned(),
            })
    })
}

/// The ScIDs that `--zone` names. A number need not be declared, because events can be older than the policy.
async fn zone_ranges(
    naming: &mut NameCache,
    given: &[String],
) -> Result<Vec<v1::ZoneRange>, Failure> {
    let mut ranges = Vec::new();
    if given.is_empty() {
        return Ok(ranges);
    }
    let names = naming.newest_policy().await?;
    for text in given {
        let number = text
            .parse()
            .ok()
            .or((text == "outside").then_some(ScId::OUTSIDE.0));
        let zones = match number {
            Some(scid) => names.with_accounts(&Zones::one(ScId(scid))),
            None => select_zones("--zone", &names, text)?,
        };
        ranges.extend(
            zones
                .runs()
                .iter()
                .map(|&(first, last)| v1::ZoneRange { first, last }),
        );
    }
    if ranges.is_empty() {
        let problem = "the group has no zones".to_owned();
        return Err(Failure::Filter {
            option: "--zone",
            problem,
        });
    }
    Ok(ranges)
}

async fn name(event: v1::AuditEvent, naming: &mut NameCache) -> Result<Event, Failure> {
    let node = |naming: &NameCache, snid| naming.node_at(snid, event.time_unix_ns / 1_000_000);
    let (source_node, target_node) = (node(naming, event.ssnid), node(naming, event.tsnid));
    let names = naming.policy(event.policy_version).await?;
    let party = |scid, snid, cluster: Option<String>| Party {
        scid,
        context: names.zone(scid),
        is_class: names.class(scid).is_some(),
        snid,
        node: names.node(snid).map(str::to_owned).or(cluster),
    };
    let mut named = Event {
        source: party(event.sscid, event.ssnid, source_node),
        target: party(event.tscid, event.tsnid, target_node),
        rule_text: names.explain_rule(event.rule),
        time: moment_ns(event.time_unix_ns.into()),
        refusal: event.into(),
    };
    // A file without an owner is not the kernel's, and the policy's `default` does not apply to files.
    if let Denial { rule: 0, tscid, .. } = named.refusal
        && named.refusal.is_file()
    {
        let is_dsi = ScId(tscid) == ScId::MANAGEMENT;
        named.rule_text = if is_dsi { "DSI's own files" } else { "no rule" }.to_owned();
    }
    if named.refusal.rule == 0
        && [Reason::Activity, Reason::Quarantined]
            .map(Reason::name)
            .contains(&named.refusal.reason.as_str())
    {
        named.rule_text = "no rule".to_owned();
    }
    if named.refusal.is_file() && named.target.scid == 0 {
        named.target.context = None;
    }
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> Event {
        Event {
            time: "2026-11-21T23:19:43.000Z".to_owned(),
            source: Party {
                scid: 10,
                context: Some("phonemania".to_owned()),
                snid: 1,
                node: Some("colby".to_owned()),
                is_class: false,
            },
            target: Party {
                scid: 20,
                context: None,
                snid: 2,
                node: None,
                is_class: false,
            },
            rule_text: "no rule (the policy's default)".to_owned(),
            refusal: Denial {
                id: "2-0badcafe-5".to_owned(),
                node_name: "munster".to_owned(),
                node_snid: 2,
                enforced: true,
                reason: "no-permission".to_owned(),
                class: "network".to_owned(),
                permission: "send".to_owned(),
                sscid: 10,
                ssnid: 1,
                tscid: 20,
                tsnid: 2,
                protocol: "udp".to_owned(),
                source_address: "10.0.0.1".to_owned(),
                source_port: 8800,
                target_address: "10.0.0.2".to_owned(),
                target_port: 9001,
                pid: 123,
                comm: "Ring\x1b[2JBE".to_owned(),
                policy_version: 3,
                suppressed: 4,
                phase: "installation".to_owned(),
                path: String::new(),
                hook: "socket_sock_rcv_skb".to_owned(),
                ..Denial::default()
            },
        }
    }

    #[test]
    fn an_event_is_one_line_and_cannot_steer_the_terminal() {
        let mut out = Vec::new();
        event().text(&mut out).unwrap();
        assert_eq!(
            String::from_utf8(out).unwrap(),
            "2026-11-21T23:19:43.000Z munster DENIED: network send, 10 (phonemania)@colby -> 20@node 2, udp \
             10.0.0.1:8800 -> 10.0.0.2:9001, Ring\\u{1b}[2JBE[123], no-permission: no rule (the policy's default), policy \
             3 in phase installation (4 earlier events were not recorded), 2-0badcafe-5\n"
        );
    }

    #[test]
    fn processes_of_both_ends_replace_the_pid_of_an_arrival() {
        let process = |pid, unit: &str, user: &str| dsi_advisor::event::process::Process {
            pid,
            comm: "a\nb".to_owned(),
            program: "/tmp/\x1b[2J".to_owned(),
            unit: unit.to_owned(),
            uid: 7,
            user: user.to_owned(),
            scid: 10,
            container: None,
        };
        let mut event = event();
        event.refusal.source_process = Some(process(5, "", ""));
        event.refusal.target_process = Some(process(6, "bell.service", "bell"));
        let mut out = Vec::new();
        event.text(&mut out).unwrap();
        let line = String::from_utf8(out).unwrap();
        let ends = ":9001, a\\nb[5] (program /tmp/\\u{1b}[2J, uid 7), to a\\nb[6] (program /tmp/\\u{1b}[2J, unit \
                    bell.service, user bell), no-permission";
        assert!(line.contains(ends), "{line}");
    }

    #[test]
    fn without_a_packet_there_are_no_addresses() {
        let mut exec = event();
        exec.refusal.enforced = false;
        exec.refusal.class = "transition".to_owned();
        exec.refusal.permission = "execute".to_owned();
        exec.refusal.source_address.clear();
        exec.refusal.target_address.clear();
        exec.refusal.suppressed = 0;
        exec.refusal.comm = "sh".to_owned();
        let mut out = Vec::new();
        exec.text(&mut out).unwrap();
        let line = String::from_utf8(out).unwrap();
        assert!(
            line.contains(
                "would deny: transition execute, 10 (phonemania)@colby -> 20@node 2, sh[123]"
            ),
            "{line}"
        );
    }
}
