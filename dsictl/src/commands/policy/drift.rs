// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy drift`: compares a Kubernetes cluster's current objects with the policy that was imported from them.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::import::{
    Gap,
    drift::{Additions, Cluster, PodCheck, RunningContainer},
};
use dsi_engine::text::escape_unprintable;
use dsi_engine::{ScId, SnId};
use serde::Serialize;

use super::{
    diff::{self, DiffReport},
    import::{self, Source},
};
use crate::{
    client::{names::NameCache, session::Session},
    commands::shared::containers::Running,
    exit::Exit,
    failure::Failure,
    load_policy,
    output::{Output, Report},
};

/// `dsictl policy drift`
#[derive(Debug, Args)]
pub struct PolicyDrift {
    /// Compare with this policy file, without a server. Pods are then not checked
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    #[command(flatten)]
    pub source: Source,
}

#[derive(Serialize)]
struct Drift<'a> {
    drift: bool,
    #[serde(flatten)]
    difference: DiffReport,
    #[serde(flatten)]
    additions: Additions,
    /// `None` if pods were not checked.
    pods: Option<PodCheck>,
    /// The connected nodes that did not list their containers.
    unanswered: BTreeSet<String>,
    not_expressed: &'a [Gap],
}

impl Report for Drift<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.additions.is_empty() || !self.difference.is_empty() {
            self.difference.text(out)?;
        }
        let pods = self.pods.iter().flat_map(PodCheck::lines);
        for line in self.additions.lines().into_iter().chain(pods) {
            writeln!(out, "{line}")?;
        }
        for node in &self.unanswered {
            writeln!(
                out,
                "cannot list the containers of {}",
                escape_unprintable(node)
            )?;
        }
        Ok(())
    }
}

/// `dsictl policy drift`
pub fn drift(arguments: &PolicyDrift, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    let source = &arguments.source;
    let files = import::read(&source.files)?;
    let policy = load_policy::open(arguments.policy.as_deref(), profile)?;
    let cluster = Cluster::read(&files, &source.settings(), &policy)?;
    drop(files);
    let additions = cluster.additions();
    let [before, after] = cluster.sections()?;
    let difference = diff::differs(&before, &after);
    let (pods, unanswered) = match cluster.has_pods() && arguments.policy.is_none() {
        true => check_pods(&cluster, profile).map(|(pods, silent)| (Some(pods), silent))?,
        false => Default::default(),
    };
    let report = Drift {
        drift: !difference.is_empty()
            || !additions.is_empty()
            || pods.as_ref().is_some_and(PodCheck::has_moved),
        difference,
        additions,
        pods,
        unanswered,
        not_expressed: &cluster.imported().remarks.not_expressed,
    };
    output.report(&report)?;
    if !report.difference.is_empty() {
        output.note("if the options are those of the last import, import again and replace the policy's imported section");
    }
    if report.pods.is_none() {
        output.note("pods were not checked; that needs their Pod objects, and the active policy");
    }
    if let count @ 1.. = report.not_expressed.len() {
        output.note(&format!(
            "not expressed: {count}; `dsictl policy import` lists them"
        ));
    }
    if policy.is_permissive() {
        output.note(&format!(
            "{} is permissive, so it only logs denials",
            policy.name
        ));
    }
    Ok(match (report.drift, report.unanswered.is_empty()) {
        (true, _) => Exit::Failed,
        (false, true) => Exit::Ok,
        (false, false) => Exit::Unreachable,
    })
}

/// Asks every connected node for its containers. Also returns the nodes that did not answer.
fn check_pods(
    cluster: &Cluster<'_>,
    profile: &Path,
) -> Result<(PodCheck, BTreeSet<String>), Failure> {
    let session = Session::open(profile)?;
    let nodes = session.nodes()?;
    let connected = nodes
        .iter()
        .filter(|it| it.connected)
        .map(|it| it.snid)
        .collect();
    session.with_leader(async |client| {
        let names = NameCache::fetch(client).await?;
        let running = Running::on(&connected, &session, &names).await;
        let mut containers = Vec::new();
        for (&(zone, snid), found) in &running.zones {
            // A SnID has 16 bits.
            let node = (
                SnId::from_u16(snid as u16),
                names.node(snid).unwrap_or_default(),
            );
            containers.extend(
                found
                    .values()
                    .map(|it| RunningContainer::new(it, ScId(zone), node)),
            );
        }
        Ok((cluster.check_pods(&containers), running.silent))
    })
}
