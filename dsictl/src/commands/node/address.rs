// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node address`: lists and edits a node's addresses and routed networks.

use std::{
    io::{self, Write},
    path::Path,
};

use clap::{Args, Subcommand};
use dsi_api::v1;
use serde::Serialize;

use crate::{
    client::session::Session,
    commands::shared::network::{Wait, valid_prefix},
    failure::Failure,
    output::{self, Output, Report},
};

/// `dsictl node address`
#[derive(Debug, Subcommand)]
pub enum AddressCommand {
    /// List what a node has and what it reports, with the reason for each refusal
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  dsictl node address ls munster\n  dsictl --json node address ls munster | jq '.addresses[] | select(.state != \"active\")'"
    )]
    Ls {
        /// Name of the node
        node: String,
    },
    /// Give a node addresses or routed networks, whatever it reports
    ///
    /// They need not be in an accepted network, and a rule for `outside` may name them. They must not overlap another
    /// node's.
    #[command(
        after_help = "Examples:\n  dsictl node address add munster 198.51.100.7\n  dsictl node address add munster 10.244.1.0/24 2001:db8:1::/64"
    )]
    Add(Edit),
    /// Remove addresses or routed networks from a node
    ///
    /// This removes what was added, what the node joined with and has never reported, and what an offline node reported
    /// last. If the node reports an added address too, the address follows its reports again.
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  dsictl node address remove munster 198.51.100.7"
    )]
    Remove(Edit),
}

/// `dsictl node address add` and `remove`
#[derive(Debug, Args)]
pub struct Edit {
    /// Name of the node
    node: String,
    /// An address, or a network with its prefix length
    #[arg(required = true, value_name = "ADDRESS-OR-PREFIX", value_parser = valid_prefix)]
    prefixes: Vec<String>,
    #[command(flatten)]
    wait: Wait,
}

/// Runs a `dsictl node address` command.
pub fn run(command: AddressCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    let session = Session::open(profile)?;
    let (name, add, remove, wait) = match command {
        AddressCommand::Ls { node } => return list(node, &session, output),
        AddressCommand::Add(edit) => (edit.node, edit.prefixes, Vec::new(), edit.wait),
        AddressCommand::Remove(edit) => (edit.node, Vec::new(), edit.prefixes, edit.wait),
    };
    let request = v1::ChangeAddressesRequest { name, add, remove };
    wait.change(
        "changing the addresses",
        &session,
        output,
        request,
        async |client, request| client.change_addresses(request).await,
    )
}

#[derive(Serialize)]
struct Addresses {
    node: String,
    addresses: Vec<v1::NodeAddress>,
}

impl Report for Addresses {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |it: &v1::NodeAddress| {
            let floating = if it.floating { "yes" } else { "no" };
            let cells: [&str; 5] = [&it.address, &it.state, &it.source, floating, &it.reason];
            cells.map(str::to_owned).to_vec()
        };
        let rows: Vec<_> = self.addresses.iter().map(row).collect();
        let heads = ["ADDRESS", "STATE", "SOURCE", "FLOATING", "REASON"];
        output::table(out, &heads, &rows)
    }
}

fn list(node: String, session: &Session, output: &Output) -> Result<(), Failure> {
    let request = v1::ListAddressesRequest { name: node.clone() };
    let answer = session.call("listing the addresses", async |mut client| {
        client.list_addresses(request).await
    })?;
    output.report(&Addresses {
        node,
        addresses: answer.addresses,
    })
}
