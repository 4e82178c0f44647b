// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl report`: collects the evidence for an audit, and writes it as HTML and as JSON.

mod html;
mod map;
mod policy;
mod timeline;

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::time::moment_ms;
use dsi_api::v1;
use dsi_storage::files;
use serde::Serialize;

use self::{
    policy::{ActivePolicy, Version},
    timeline::Timeline,
};
use crate::{
    client::{
        policies,
        session::{Client, Session},
    },
    commands::{shared::flows::parse_time, zone::QuarantineReport},
    failure::Failure,
    output::{Output, Report, terminal::escape_json},
};

/// `dsictl report`
#[derive(Debug, Args)]
pub struct ReportArguments {
    /// Start of the period: a duration before now, or a time in UTC
    #[arg(long, default_value = "90d", value_parser = parse_time, value_name = "TIME")]
    pub since: i64,
    /// The HTML file to write. The JSON file gets the same name with .json
    #[arg(short, long, default_value = "dsi-report.html", value_name = "FILE")]
    pub out: PathBuf,
    /// Replace existing files
    #[arg(long)]
    pub force: bool,
}

/// All that a report says. Its times are in RFC 3339.
#[derive(Serialize)]
struct Evidence {
    cluster: String,
    since: String,
    until: String,
    /// The number and hash of the journal's last entry, against which the journal can be verified later.
    journal: String,
    /// `None` if no policy has been applied.
    policy: Option<ActivePolicy>,
    /// The versions that were active in the period, newest first.
    versions: Vec<Version>,
    zone_quarantines: Vec<QuarantineReport>,
    nodes: Vec<Timeline>,
}

#[derive(Serialize)]
struct Written {
    html: PathBuf,
    json: PathBuf,
    nodes: usize,
    /// The nodes that are not known to have enforced a policy for all of their time in the period.
    nodes_with_findings: usize,
}

impl Report for Written {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(
            out,
            "wrote {} and {}",
            self.html.display(),
            self.json.display()
        )?;
        writeln!(
            out,
            "{} of {} nodes have gaps, reboots or other findings",
            self.nodes_with_findings, self.nodes
        )
    }
}

/// `dsictl report`
pub fn run(arguments: &ReportArguments, profile: &Path, output: &Output) -> Result<(), Failure> {
    let html = arguments.out.clone();
    let json = html.with_extension("json");
    let usage = |option, problem: &str| Failure::Filter {
        option,
        problem: problem.to_owned(),
    };
    if html == json || crate::input::is_stdin(&html) {
        return Err(usage(
            "--out",
            "name the HTML file, such as report.html; the JSON file is written beside it",
        ));
    }
    if arguments.since / 1000 > dsi_advisor::time::now().cast_signed() {
        return Err(usage("--since", "it is in the future"));
    }
    if let Some(path) = [&html, &json]
        .into_iter()
        .find(|path| !arguments.force && path.symlink_metadata().is_ok())
    {
        return Err(usage(
            "--out",
            &format!(
                "{} exists; name another file, or use --force",
                path.display()
            ),
        ));
    }
    let session = Session::open(profile)?;
    let evidence = session.with_leader(async |mut client| {
        collect(&session, &mut client, arguments.since, output).await
    })?;
    let text = serde_json::to_vec_pretty(&evidence).map_err(|error| Failure::System {
        action: "encoding the report",
        source: error.into(),
    })?;
    // It names every operator's zones, rules and paths.
    files::write_private(&json, &escape_json(&text))?;
    files::write_private(&html, html::page(&evidence).into_string().as_bytes())?;
    output.report(&Written {
        html,
        json,
        nodes: evidence.nodes.len(),
        nodes_with_findings: evidence
            .nodes
            .iter()
            .filter(|node| node.has_findings())
            .count(),
    })
}

async fn collect(
    session: &Session,
    client: &mut Client,
    since_ms: i64,
    output: &Output,
) -> Result<Evidence, Failure> {
    let request = v1::ReadEnforcementRequest {
        since_unix_ms: since_ms,
    };
    let record = session.flows().read_enforcement(request).await;
    let record = record
        .map_err(Failure::server("reading the enforcement record"))?
        .into_inner();
    let status = policies::status(client).await?;
    let policy = match status.policy_version {
        0 => None,
        version => Some(ActivePolicy::fetch(session, client, version, since_ms).await?),
    };
    let versions = Version::fetch_all(session, client, since_ms, output).await?;
    let mut nodes = timeline::of_nodes(&record, since_ms, &status.nodes);
    for node in &mut nodes {
        node.compare(&versions);
    }
    Ok(Evidence {
        cluster: status.cluster_name,
        since: moment_ms(since_ms),
        until: moment_ms(record.now_unix_ms),
        journal: status.journal_head,
        policy,
        versions,
        zone_quarantines: status
            .zone_quarantines
            .into_iter()
            .map(Into::into)
            .collect(),
        nodes,
    })
}
