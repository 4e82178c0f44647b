// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl node`: its subcommands and their dispatch.

mod address;
mod blocked;
mod enrolment;
mod isolation;
mod list;
mod release;

use std::path::Path;

use clap::Subcommand;

use self::{
    address::AddressCommand,
    blocked::Unblock,
    enrolment::{Approve, JoinToken, SetId},
    isolation::{Quarantine, RemoveNode, Restore},
    release::{NodeRelease, NodeSign},
};
use crate::{failure::Failure, output::Output};

/// `dsictl node`
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Create a one-time token for a node to join the cluster
    #[command(
        after_help = "Examples:\n  dsictl node join-token munster > munster.token\n  dsictl node join-token colby --snid 7 --ttl 10m --out colby.token\n  dsictl node join-token munster --again > munster.token\n  dsictl node join-token cork --address 192.0.2.7 --from 192.0.2.7 --out cork.token"
    )]
    JoinToken(JoinToken),
    /// Approve a node that is waiting to join with an --approval token
    ///
    /// `smd join` prints the node's key fingerprint on the node. `dsictl node list` shows the fingerprint that the
    /// server received. Approve the node only if the two match.
    #[command(after_help = "Examples:\n  dsictl node approve munster --key 3f0c9a1be27d5584")]
    Approve(Approve),
    /// List the nodes
    #[command(
        after_help = "Examples:\n  dsictl node list\n  dsictl --json node list | jq -r '.nodes[].name'"
    )]
    #[command(visible_alias = "ls")]
    List,
    /// List and edit a node's addresses and routed networks
    #[command(subcommand)]
    Address(AddressCommand),
    /// Change the SnID of a node that has not joined yet (SetNodeID)
    #[command(after_help = "Examples:\n  dsictl node set-id munster 12")]
    SetId(SetId),
    /// Remove a node, and revoke its certificate, its labels and its SnID
    ///
    /// The other nodes close their connections to it, and block its addresses unless it is released or in a pool. The
    /// machine can join again as a new node. It keeps enforcing its policy until it runs `smd leave` with a release.
    #[command(
        after_help = "Examples:\n  dsictl node remove munster\n  dsictl node remove munster --release munster.release\n  dsictl --json node remove munster | jq '.refused_by'"
    )]
    #[command(visible_alias = "rm")]
    Remove(RemoveNode),
    /// Free the addresses of a removed node, so that they count as `outside`
    ///
    /// Use this before a machine outside the cluster gets one of them. A node that gets one needs no such step.
    #[command(after_help = "Examples:\n  dsictl net show\n  dsictl node unblock munster")]
    Unblock(Unblock),
    /// Sign a release for a node that is already removed, or whose servers are gone
    ///
    /// With the release, `smd leave` returns the node to an ordinary machine. It needs as many signatures as a policy,
    /// and is valid until the node gets a newer policy. Without --offline, the node's addresses are unblocked.
    #[command(
        after_help = "Examples:\n  dsictl node release --snid 2 --out munster.release\n  dsictl node release --snid 2 --out munster.release --offline --policy-version 7"
    )]
    Release(NodeRelease),
    /// Add your signature to a node's release
    #[command(
        after_help = "Examples:\n  dsictl node sign munster.release --show\n  dsictl node sign munster.release"
    )]
    Sign(NodeSign),
    /// Quarantine a node: the other nodes deny its traffic until it is restored
    ///
    /// The node keeps its name, SnID and addresses, and continues to enforce its current policy. An attacker with root
    /// on it may have copied its keys. In that case, investigate the node, remove it with `dsictl node remove`, and
    /// enrol it again.
    #[command(
        after_help = "Examples:\n  dsictl node quarantine munster --reason 'scans its neighbours since 03:10'\n  dsictl --json node quarantine munster | jq '.refused_by'"
    )]
    Quarantine(Quarantine),
    /// Restore a node from quarantine
    ///
    /// Its manager reconnects automatically and receives the latest policy and keys. A node that joined with a TPM or a
    /// machine certificate must first attest again: `dsictl node join-token NAME --again`.
    #[command(after_help = "Examples:\n  dsictl node restore munster")]
    Restore(Restore),
}

/// Runs a `dsictl node` command.
pub fn run(command: NodeCommand, profile: &Path, output: &Output) -> Result<(), Failure> {
    match command {
        NodeCommand::JoinToken(arguments) => enrolment::join_token(&arguments, profile, output),
        NodeCommand::Approve(arguments) => enrolment::approve(&arguments, profile, output),
        NodeCommand::List => list::list(profile, output),
        NodeCommand::Address(command) => address::run(command, profile, output),
        NodeCommand::SetId(arguments) => enrolment::set_id(&arguments, profile, output),
        NodeCommand::Remove(arguments) => isolation::remove(&arguments, profile, output),
        NodeCommand::Unblock(arguments) => blocked::unblock(&arguments, profile, output),
        NodeCommand::Release(arguments) => release::release(&arguments, profile, output),
        NodeCommand::Sign(arguments) => release::sign(&arguments, profile, output),
        NodeCommand::Quarantine(arguments) => isolation::quarantine(&arguments, profile, output),
        NodeCommand::Restore(arguments) => isolation::restore(&arguments, profile, output),
    }
}
