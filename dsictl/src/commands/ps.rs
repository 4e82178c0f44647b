// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl ps`: lists the processes of a node that are in a zone.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_api::v1;
use dsi_engine::ScId;
use dsi_engine::text::escape_unprintable;
use dsi_netlink::Netlink;
use serde::Serialize;

use super::shared::inspection::{Owner, cluster_names, local_names, node_name};
use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl ps`
#[derive(Debug, Args)]
pub struct Ps {
    /// List the processes of this node, by name or SnID, through the server. Default: this machine
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Policy file from which to take zone names. Default: the policy stored on this node, or the server's with --node
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// List only the processes in containers, including those in the default zone
    #[arg(long)]
    pub containers: bool,
}

#[derive(Serialize)]
struct Process {
    pid: u32,
    scid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    command: String,
    #[serde(flatten)]
    owner: Owner,
}

#[derive(Serialize)]
struct Processes {
    processes: Vec<Process>,
}

impl Report for Processes {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let has_containers = self.processes.iter().any(|it| it.owner.container.is_some());
        let row = |process: &Process| {
            let name = process.name.clone().unwrap_or_else(|| "-".to_owned());
            let mut row = vec![process.pid.to_string(), process.scid.to_string(), name];
            row.extend(process.owner.cells(has_containers));
            row.push(process.command.clone());
            row
        };
        let rows: Vec<_> = self.processes.iter().map(row).collect();
        let heads = [
            &["PID", "ScID", "NAME"],
            Owner::heads(has_containers),
            &["COMMAND"],
        ]
        .concat();
        output::table(out, &heads, &rows)
    }
}

/// `dsictl ps`
pub fn ps(arguments: &Ps, profile: &Path, output: &Output) -> Result<(), Failure> {
    let policy = arguments.policy.as_deref();
    let (names, processes) = match &arguments.node {
        None => (
            local_names(policy)?,
            dsi_node::inspection::processes_and_containers(&mut Netlink::open()?)?,
        ),
        Some(node) => {
            let session = Session::open(profile)?;
            session.with_leader(async |client| {
                let mut cache = NameCache::fetch(client).await?;
                let node = node_name(&cache, node)?;
                let names = cluster_names(policy, &mut cache).await?;
                let mut client = session.inspection();
                let list = client.list_processes(v1::InspectRequest { node }).await;
                let list = list.map_err(Failure::server("listing the processes"))?;
                Ok((names, list.into_inner().processes))
            })?
        }
    };
    let describe = |process: &v1::ProcessContext| Process {
        pid: process.pid,
        scid: process.scid,
        name: names.zone(process.scid),
        // A process chooses its own command line, which must not control the terminal.
        command: escape_unprintable(&process.command),
        owner: Owner::of(process),
    };
    let listed = processes.iter().filter(|it| match arguments.containers {
        true => it.container.is_some(),
        false => it.scid != ScId::DEFAULT.0,
    });
    let processes = listed.map(describe).collect();
    output.report(&Processes { processes })
}
