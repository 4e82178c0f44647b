// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl sockets`: lists a node's sockets with their zones, their peers' zones and their processes.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use dsi_advisor::text::{endpoint, protocol_name, protocol_text};
use dsi_api::v1;
use dsi_netlink::Netlink;
use dsp_schema::Names;
use serde::Serialize;

use super::shared::{
    flows::FlowEnd,
    inspection::{Owner, cluster_names, local_names, node_name},
};
use crate::{
    client::{names::NameCache, session::Session},
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl sockets`
#[derive(Debug, Args)]
pub struct Sockets {
    /// List the sockets of this node, by name or SnID, through the server. Default: this machine
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Policy file from which to take zone names. Default: the policy stored on this node, or the server's with --node
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

#[derive(Serialize)]
struct Socket {
    protocol: String,
    state: String,
    address: String,
    port: u32,
    scid: u32,
    zone: Option<String>,
    /// The socket's peer; null if the socket is not connected.
    peer: Option<Peer>,
    process: Option<Process>,
}

#[derive(Serialize)]
struct Peer {
    address: String,
    port: u32,
    #[serde(flatten)]
    end: FlowEnd,
}

#[derive(Serialize)]
struct Process {
    pid: u32,
    #[serde(flatten)]
    owner: Owner,
}

impl Socket {
    fn new(socket: v1::SocketInfo, names: &Names, nodes: Option<&NameCache>) -> Self {
        let zone = |scid| names.zone(scid);
        let (scid, snid) = (socket.peer_scid, socket.peer_snid);
        let node = nodes.map_or_else(|| names.node(snid), |nodes| nodes.node(snid));
        let peer = Peer {
            address: socket.peer_address,
            port: socket.peer_port,
            end: FlowEnd {
                scid,
                zone: zone(scid).filter(|_| scid != 0),
                snid,
                node: node.map(str::to_owned),
            },
        };
        Self {
            protocol: protocol_name(socket.protocol),
            state: socket.state,
            address: socket.local_address,
            port: socket.local_port,
            scid: socket.scid,
            zone: zone(socket.scid),
            peer: Some(peer).filter(|peer| !peer.address.is_empty()),
            process: socket.process.map(|process| Process {
                pid: process.pid,
                owner: Owner::of(&process),
            }),
        }
    }

    fn row(&self, has_containers: bool) -> Vec<String> {
        let none = || "-".to_owned();
        let (peer, process) = (self.peer.as_ref(), self.process.as_ref());
        let mut row = vec![
            protocol_text(&self.protocol),
            self.state.clone(),
            endpoint(&self.address, self.port),
            self.zone.clone().unwrap_or_else(|| self.scid.to_string()),
            peer.map_or_else(none, |peer| endpoint(&peer.address, peer.port)),
            peer.map_or_else(none, |peer| peer.end.text()),
            process.map_or_else(none, |process| process.pid.to_string()),
        ];
        let unknown = Owner::default();
        row.extend(
            process
                .map_or(&unknown, |it| &it.owner)
                .cells(has_containers),
        );
        row
    }
}

#[derive(Serialize)]
struct SocketList {
    sockets: Vec<Socket>,
}

impl Report for SocketList {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let heads = [
            "PROTO",
            "STATE",
            "LOCAL",
            "ZONE",
            "PEER",
            "PEER-ZONE",
            "PID",
        ];
        let mut processes = self.sockets.iter().flat_map(|it| &it.process);
        let has_containers = processes.any(|it| it.owner.container.is_some());
        let heads = [&heads, Owner::heads(has_containers)].concat();
        let rows: Vec<_> = self
            .sockets
            .iter()
            .map(|it| it.row(has_containers))
            .collect();
        output::table(out, &heads, &rows)
    }
}

/// `dsictl sockets`
pub fn run(arguments: &Sockets, profile: &Path, output: &Output) -> Result<(), Failure> {
    let policy = arguments.policy.as_deref();
    let (names, nodes, sockets) = match &arguments.node {
        None => (
            local_names(policy)?,
            None,
            dsi_node::inspection::sockets(&mut Netlink::open()?)?,
        ),
        Some(node) => {
            let session = Session::open(profile)?;
            session.with_leader(async |client| {
                let mut cache = NameCache::fetch(client).await?;
                let node = node_name(&cache, node)?;
                let names = cluster_names(policy, &mut cache).await?;
                let mut client = session.inspection();
                let list = client.list_sockets(v1::InspectRequest { node }).await;
                let list = list.map_err(Failure::server("listing the sockets"))?;
                Ok((names, Some(cache), list.into_inner().sockets))
            })?
        }
    };
    let describe = |socket| Socket::new(socket, &names, nodes.as_ref());
    let sockets = sockets.into_iter().map(describe).collect();
    output.report(&SocketList { sockets })
}
