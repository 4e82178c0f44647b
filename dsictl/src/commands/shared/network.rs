// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What `net`, `node address` and `status` share: settings, addresses, and waiting for a change to reach the nodes.

use std::{
    fmt,
    io::{self, Write},
    time::Duration,
};

use clap::Args;
use dsi_api::network::{self, Transport};
use dsi_api::v1;
use serde::Serialize;
use tonic::Request;

use crate::{
    client::{
        progress::{Change, Reports},
        session::{Client, Session},
    },
    failure::Failure,
    output::{Output, Report},
};

/// Accepts an address, or a network whose host bits are zero.
pub fn valid_prefix(text: &str) -> Result<String, String> {
    let net = network::parse(text).map_err(|error| error.to_string())?;
    Ok(network::text(net))
}

/// The cluster's network settings.
#[derive(Serialize)]
pub struct Settings {
    transport: String,
    label_option: u32,
    tunnel_port: u32,
    probe_port: u32,
}

impl From<v1::NetworkSettings> for Settings {
    fn from(settings: v1::NetworkSettings) -> Self {
        let transport = v1::Transport::try_from(settings.transport).map(Transport::from);
        Self {
            transport: transport.map_or_else(|_| "unknown".to_owned(), |it| it.to_string()),
            label_option: settings.label_option,
            tunnel_port: settings.tunnel_port,
            probe_port: settings.probe_port,
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "transport {}, label option {}, tunnel ports {} and {}, probe port {}",
            self.transport,
            self.label_option,
            self.tunnel_port,
            self.tunnel_port.saturating_add(1),
            self.probe_port
        )
    }
}

/// The state of a network path between two nodes, as it is printed.
pub fn transport_of(path: &v1::Path) -> &'static str {
    match path.state() {
        v1::PathState::Pending => "pending",
        v1::PathState::Direct => "direct",
        v1::PathState::Tunnelled => "wireguard",
        v1::PathState::Failed => "failed",
    }
}

/// Lists the offline nodes, and what they will do when they reconnect.
pub fn write_offline(out: &mut dyn Write, will: &str, away: &[String]) -> io::Result<()> {
    match away {
        [] => Ok(()),
        away => writeln!(
            out,
            "offline, {will} after reconnecting: {}",
            away.join(", ")
        ),
    }
}

/// The option of the commands that change the node map.
#[derive(Debug, Args)]
pub struct Wait {
    /// How long to wait for the nodes
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

#[derive(Serialize)]
struct Applied {
    /// Nodes whose kernels have the changed addresses or network settings.
    done: Vec<String>,
    /// Connected nodes that have not confirmed the network change.
    waiting: Vec<String>,
    /// Offline nodes.
    away: Vec<String>,
}

impl Report for Applied {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let (done, all) = (self.done.len(), self.done.len() + self.waiting.len());
        writeln!(
            out,
            "{done} of {all} connected nodes have applied the change"
        )?;
        write_offline(out, "will apply it", &self.away)
    }
}

impl Wait {
    /// Changes addresses or network settings, and reports which nodes have applied the change.
    pub fn change<R: Clone>(
        &self,
        action: &'static str,
        session: &Session,
        output: &Output,
        request: R,
        call: impl AsyncFn(&mut Client, Request<R>) -> Reports<v1::NetworkProgress>,
    ) -> Result<(), Failure> {
        let progress = session.with_leader(async |mut client| {
            let call = async |request| call(&mut client, request).await;
            let change = Change::store(session, action, request, call).await?;
            change.finish(self.timeout).await
        })?;
        let applied = Applied {
            done: progress.done,
            waiting: progress.waiting,
            away: progress.away,
        };
        output.report(&applied)?;
        match applied.waiting {
            nodes if nodes.is_empty() => Ok(()),
            nodes => Err(Failure::NotAppliedYet { nodes }),
        }
    }
}
