// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl net`: the transport between nodes, the accepted networks and the floating addresses.

mod check;
pub mod kubernetes;

use std::{
    io::{self, Write},
    path::Path,
};

use clap::{ArgGroup, Args, Subcommand, value_parser};
use dsi_api::network::Transport;
use dsi_api::v1::{self, ChangeNetworkRequest};
use serde::Serialize;

use self::check::Check;
use super::shared::network::{Settings, Wait, valid_prefix};
use crate::{
    client::session::Session,
    failure::Failure,
    output::{Output, Report},
};

/// `dsictl net`
#[derive(Debug, Subcommand)]
pub enum NetCommand {
    /// Show the transport settings, the accepted networks, and the floating and blocked addresses
    #[command(
        after_help = "Examples:\n  dsictl net show\n  dsictl --json net show | jq -r .transport"
    )]
    Show,
    /// Change the transport between nodes, the label's IPv4 option number, or the UDP ports
    ///
    /// The `wireguard` transport and a new option number are refused while a node is offline.
    /// The `direct` transport is refused while a path needs the tunnel or has failed.
    #[command(
        after_help = "Examples:\n  dsictl net set --transport wireguard\n  dsictl net set --label-option 222\n  dsictl net set --tunnel-port 51900 --probe-port 51902"
    )]
    Set(Set),
    /// Measure the paths between nodes, and show each one's transport, MTU and loss
    ///
    /// The exit code is 1 if a path has failed, or if a connected node does not answer in time. In a large cluster, a
    /// sample of at most 4,096 paths is measured.
    #[command(
        after_help = "Examples:\n  dsictl net check\n  dsictl net check munster colby\n  dsictl --json net check | jq '.paths[] | select(.transport == \"failed\")'"
    )]
    Check(Check),
    /// Let nodes take addresses and routed networks within these networks
    ///
    /// The subnets that nodes joined from are accepted automatically. Addresses that were refused for being outside are
    /// taken at once.
    #[command(after_help = "Examples:\n  dsictl net accept 198.51.100.0/24 2001:db8:7::/48")]
    Accept(Networks),
    /// Remove accepted networks
    ///
    /// Nodes lose the addresses that they report in these networks, but never their last address.
    #[command(after_help = "Examples:\n  dsictl net unaccept 198.51.100.0/24")]
    Unaccept(Networks),
    /// Find the pod network and the Service range of a Kubernetes cluster, and propose or accept them
    ///
    /// It asks kubectl, which must be allowed to list pods, nodes, ServiceCIDRs and Calico's IP pools. Once they are accepted,
    /// nodes follow the address of each pod, and a new pod starts only when the other nodes know it.
    #[command(
        after_help = "Examples:\n  dsictl net kubernetes\n  dsictl net kubernetes --accept\n  dsictl net kubernetes --kubectl 'k0s kubectl'\n  dsictl net kubernetes --pods 10.244.0.0/16 --services 10.96.0.0/12 --accept"
    )]
    Kubernetes(kubernetes::Kubernetes),
    /// Declare addresses floating: each belongs to the node that began to report it last
    ///
    /// Use this for the virtual addresses of keepalived or Pacemaker. They must be in an accepted network. Any node can
    /// take a floating address.
    #[command(after_help = "Examples:\n  dsictl net float 192.0.2.100")]
    Float(Addresses),
    /// Make floating addresses ordinary ones, which stay with their node while it reports them
    #[command(after_help = "Examples:\n  dsictl net unfloat 192.0.2.100")]
    Unfloat(Addresses),
}

/// `dsictl net set`
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("setting").required(true).multiple(true))]
pub struct Set {
    /// How labelled packets travel between nodes
    #[arg(long, group = "setting")]
    transport: Option<Transport>,
    /// IPv4 option number of labels, 153 to 255; initially 158
    #[arg(long, group = "setting", value_name = "N")]
    label_option: Option<u32>,
    /// First of the tunnel's two UDP ports; initially 7434
    #[arg(long, group = "setting", value_name = "PORT", value_parser = value_parser!(u16).range(1..65535))]
    tunnel_port: Option<u16>,
    /// UDP port on which managers answer probes; initially 7436
    #[arg(long, group = "setting", value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    probe_port: Option<u16>,
    /// Continue even if nodes are offline, cannot use the tunnel, or need it. This may cut them off
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

/// `dsictl net accept` and `unaccept`
#[derive(Debug, Args)]
pub struct Networks {
    /// A network with its prefix length, or a single address
    #[arg(required = true, value_name = "NETWORK", value_parser = valid_prefix)]
    networks: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// `dsictl net float` and `unfloat`
#[derive(Debug, Args)]
pub struct Addresses {
    /// An IPv4 or IPv6 address
    #[arg(required = true, value_name = "ADDRESS", value_parser = valid_prefix)]
    addresses: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Runs a `dsictl net` command.
pub fn run(command: NetCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let mut request = ChangeNetworkRequest::default();
    let wait = match command {
        NetCommand::Show => return show(&session, output),
        NetCommand::Check(arguments) => return check::check(arguments, &session, output),
        NetCommand::Kubernetes(arguments) => return kubernetes::run(&arguments, &session, output),
        NetCommand::Set(set) => {
            request.transport = set.transport.map(|it| v1::Transport::from(it).into());
            request.label_option = set.label_option;
            request.tunnel_port = set.tunnel_port.map(u32::from);
            request.probe_port = set.probe_port.map(u32::from);
            request.force = set.force;
            set.wait
        }
        NetCommand::Accept(Networks { networks, wait }) => {
            request.accept = networks;
            wait
        }
        NetCommand::Unaccept(Networks { networks, wait }) => {
            request.unaccept = networks;
            wait
        }
        NetCommand::Float(Addresses { addresses, wait }) => {
            request.add_floating = addresses;
            wait
        }
        NetCommand::Unfloat(Addresses { addresses, wait }) => {
            request.remove_floating = addresses;
            wait
        }
    };
    wait.change(
        "changing the network",
        &session,
        output,
        request,
        async |client, request| client.change_network(request).await,
    )
}

#[derive(Serialize)]
struct Network {
    #[serde(flatten)]
    settings: Settings,
    accepted: Vec<String>,
    floating: Vec<Floating>,
    blocked: Vec<Blocked>,
}

#[derive(Serialize)]
struct Blocked {
    address: String,
    node: String,
    /// The node's state: `quarantined` or `removed`.
    state: &'static str,
}

#[derive(Serialize)]
struct Floating {
    address: String,
    node: Option<String>,
}

impl Report for Network {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "settings  {}", self.settings)?;
        for network in &self.accepted {
            writeln!(out, "accepted  {network}")?;
        }
        for Floating { address, node } in &self.floating {
            let node = node.as_deref().unwrap_or("no node");
            writeln!(out, "floating  {address} on {node}")?;
        }
        for Blocked {
            address,
            node,
            state,
        } in &self.blocked
        {
            writeln!(out, "blocked   {address} of {node}, which is {state}")?;
        }
        Ok(())
    }
}

fn show(session: &Session, output: &Output) -> Result<(), Failure> {
    let network = session.call("fetching the network settings", async |mut client| {
        client.get_network(v1::GetNetworkRequest {}).await
    })?;
    let floating = network.floating.into_iter().map(|it| Floating {
        address: it.address,
        node: Some(it.node).filter(|node| !node.is_empty()),
    });
    let blocked = network.blocked.into_iter().map(|blocked| Blocked {
        address: blocked.address,
        node: blocked.node,
        state: if blocked.removed {
            "removed"
        } else {
            "quarantined"
        },
    });
    output.report(&Network {
        settings: network.settings.unwrap_or_default().into(),
        accepted: network.accepted,
        floating: floating.collect(),
        blocked: blocked.collect(),
    })
}
