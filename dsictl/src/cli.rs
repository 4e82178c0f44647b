// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The command line: what can be written, with examples. Nothing is done here.

use std::{ffi::OsString, net::IpAddr, path::PathBuf, time::Duration};

use clap::{Args, Parser, Subcommand};
use dsi_proto::{address::ServerAddress, attestation::Tpm, pki::check_name, policy::MAX_CONFIRM};
use ssd::{journal::Head, roles::Role};
use uuid::Uuid;

use crate::scid::ScidArgument;

/// Environment variable with the key to sign with. It may hold a PIN.
pub const KEY_VARIABLE: &str = "DSI_SIGNER_KEY";

const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  refused, or failed
  2  the command line is wrong
  3  no server, or no kernel module, could be reached
  4  the policy is invalid
  5  not permitted
`policy can`, `policy test` and `policy diff` end with 0 or 1 to answer yes or no: 1 is denied, an expectation not met,
a decision that differs; 2 and above say that there is no answer.
`dsictl run` ends as its command does; 126 and 127 say that the command could not be executed or found.

Examples:
  dsictl status
  dsictl policy apply telecom.xml --comment 'ticket 4711'
  dsictl audit tail --json | jq .sscid";

/// Administers a DSI cluster: nodes, labels of binaries, the distributed security policy, the audit.
#[derive(Debug, Parser)]
#[command(name = "dsictl", version, after_help = EXIT_CODES, arg_required_else_help = true)]
pub struct Cli {
    /// Print JSON instead of text: one document, or one line an event
    #[arg(long, global = true)]
    pub json: bool,
    /// Directory of the administrator's profile, as `cluster init` makes it
    #[arg(
        long,
        global = true,
        env = "DSI_PROFILE",
        default_value = "/etc/dsi/admin",
        value_name = "DIR"
    )]
    pub profile: PathBuf,
    /// Sign with this key instead of the profile's signer.key: a file, or a key in a token, as in
    /// 'pkcs11:token=signers;object=anna'
    #[arg(
        long,
        global = true,
        env = KEY_VARIABLE,
        hide_env_values = true,
        value_name = "KEY"
    )]
    pub signer_key: Option<String>,
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Make a cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Admit, list and number nodes
    #[command(subcommand)]
    Node(Node),
    /// Add, list and take out security servers
    #[command(subcommand)]
    Server(Server),
    /// Move the cluster to another root CA, whose key is on no server
    #[command(subcommand)]
    Ca(Ca),
    /// Say who administers the cluster, and what each may do
    #[command(subcommand)]
    Admin(Admin),
    /// Say in which phase of their lives nodes are, for rules that hold in some only
    #[command(subcommand)]
    Phase(Phase),
    /// Change the keys of the labels
    #[command(subcommand)]
    Key(Key),
    /// Say who signs policies, and how many signatures they need
    #[command(subcommand)]
    Signer(Signer),
    /// Give binaries their ScID (security.dsi)
    #[command(subcommand)]
    Label(Label),
    /// Validate, sign, apply and show policies
    #[command(subcommand)]
    Policy(Policy),
    /// Run a program under a ScID
    #[command(
        after_help = "Examples:\n  dsictl run --scid 10 -- ./PhoneManiaEP -p 8800\n  dsictl run --scid phonemania --policy telecom.xml -- ./PhoneManiaEP"
    )]
    Run(Run),
    /// Read what the kernels refused
    #[command(subcommand)]
    Audit(Audit),
    /// Read and verify what administrators did
    #[command(subcommand)]
    Journal(Journal),
    /// Explain a refusal: who wanted what of whom, why not, by which rule, and which rule would allow it
    ///
    /// EVENT is an event's id, as `audit tail` and the line in the kernel's log end with; or that line itself; or - for
    /// such lines, or lines of `audit tail --json`, on the standard input. An id is looked up in the server's audit
    /// files. The rule is the least one of the language; it has been tried on the policy that it is for.
    #[command(
        after_help = "Examples:\n  dsictl explain 2-0badcafe-5\n  journalctl -k | grep 'dsm: denied' | dsictl explain -\n  dsictl explain 2-0badcafe-5 --policy edited.xml\n  dsictl --json explain 2-0badcafe-5 | jq -r '.allow.rules[]'"
    )]
    Explain(Explain),
    /// Show the cluster's state, or this node's
    #[command(
        after_help = "Examples:\n  dsictl status\n  dsictl status --local\n  dsictl --json status | jq '.nodes[] | select(.lags)'"
    )]
    Status(Status),
    /// List this node's processes that have a ScID of their own, not the default (2)
    #[command(after_help = "Examples:\n  dsictl ps\n  dsictl ps --policy telecom.xml")]
    Ps(Ps),
}

/// `dsictl cluster`
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Make a new cluster: the server's data and the administrator's profile with the policy signer
    #[command(
        after_help = "Examples:\n  dsictl cluster init telecom --server ss.example --data-dir /var/lib/dsi/server\n  dsictl cluster init telecom --server 10.0.0.1:7430 --data-dir ./ss --profile ./admin"
    )]
    Init(ClusterInit),
}

/// `dsictl cluster init`
#[derive(Debug, Args)]
pub struct ClusterInit {
    /// Name of the cluster
    pub name: String,
    /// Where its server answers: name:port, 192.0.2.1:port or [2001:db8::1]:port
    #[arg(long = "server", required = true, value_name = "ADDRESS")]
    pub servers: Vec<ServerAddress>,
    /// Directory of the server's data, to be made on the machine of the server
    #[arg(long, default_value = "/var/lib/dsi/server", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Name of the first administrator
    #[arg(long, default_value = "admin")]
    pub admin: String,
}

/// `dsictl phase`
#[derive(Debug, Subcommand)]
pub enum Phase {
    /// Put nodes into a phase, and wait until their kernels know
    ///
    /// What the rules of the policy allow in another phase only ends, established connections included. Nodes keep their
    /// phase when they start anew; those that join are in execution.
    #[command(
        after_help = "Examples:\n  dsictl phase set installation --node munster\n  dsictl phase set execution --all"
    )]
    Set(SetPhase),
    /// Show the phase of each node
    #[command(
        after_help = "Examples:\n  dsictl phase show\n  dsictl --json phase show | jq -r '.nodes[] | select(.phase != \"execution\").name'"
    )]
    Show,
}

/// `dsictl phase set`
#[derive(Debug, Args)]
pub struct SetPhase {
    /// The phase
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(dsi_engine::Phase::ALL.iter().map(|phase| phase.name())))]
    pub phase: String,
    /// Name of a node; may be given several times
    #[arg(
        long = "node",
        value_name = "NODE",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    pub nodes: Vec<String>,
    /// All nodes that there are
    #[arg(long)]
    pub all: bool,
    /// How long to wait for their kernels
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node`
#[derive(Debug, Subcommand)]
pub enum Node {
    /// Make a one-time token with which a node joins
    #[command(
        after_help = "Examples:\n  dsictl node join-token munster > munster.token\n  dsictl node join-token colby --snid 7 --ttl 10m --out colby.token\n  dsictl node join-token munster --again > munster.token\n  dsictl node join-token cork --address 192.0.2.7 --from 192.0.2.7 --out cork.token"
    )]
    JoinToken(JoinToken),
    /// Let in a node that waits, having joined with a token that was made with --approval
    ///
    /// `smd join` shows the node's key on the node itself, and `dsictl node list` the one that has come to the server. Only if they
    /// are the same is it the node that you mean.
    #[command(after_help = "Examples:\n  dsictl node approve munster --key 3f0c9a1be27d5584")]
    Approve(Approve),
    /// List the nodes
    #[command(
        after_help = "Examples:\n  dsictl node list\n  dsictl --json node list | jq -r '.nodes[].name'"
    )]
    List,
    /// Give a node that has not joined yet another SnID (SetNodeID)
    #[command(after_help = "Examples:\n  dsictl node set-id munster 12")]
    SetId(SetId),
    /// Expel a node: its certificate, its labels and its SnID are worthless from then on
    ///
    /// The other nodes' kernels refuse its packets and end its connections. It may join again as a new node.
    #[command(
        after_help = "Examples:\n  dsictl node remove munster\n  dsictl --json node remove munster | jq '.refused_by'"
    )]
    Remove(RemoveNode),
    /// Hold a node off until it is restored: the others refuse it, and it keeps its name, SnID and addresses
    ///
    /// It goes on enforcing the policy that it has. Whoever was root on it may have copied its keys: such a node is
    /// expelled with `dsictl node remove` once it has been looked at, and joins anew.
    #[command(
        after_help = "Examples:\n  dsictl node quarantine munster --reason 'scans its neighbours since 03:10'\n  dsictl --json node quarantine munster | jq '.refused_by'"
    )]
    Quarantine(Quarantine),
    /// Take a node back out of quarantine, as it was
    ///
    /// Its manager connects again by itself, and gets the newest policy and keys. One that has joined by a TPM or a machine's
    /// certificate has to do so again first: `dsictl node join-token NAME --again`.
    #[command(after_help = "Examples:\n  dsictl node restore munster")]
    Restore(Restore),
}

/// `dsictl server`
#[derive(Debug, Subcommand)]
pub enum Server {
    /// Make a one-time token with which another server joins, or an arbiter
    ///
    /// Whoever has a server's gets the CA's key and all that the cluster has decided. A cluster that is to survive the loss of a
    /// server needs three, or two and an arbiter, which can be on any machine: it votes, and cannot read what it keeps.
    #[command(
        after_help = "Examples:\n  dsictl server add b --out b.token\n  dsictl server add w --arbiter --ttl 10m > w.token"
    )]
    Add(AddServer),
    /// List the servers: who leads, who votes, who is away
    #[command(
        after_help = "Examples:\n  dsictl server ls\n  dsictl --json server ls | jq -r '.servers[] | select(.state == \"away\") | .name'"
    )]
    Ls,
    /// Take a server out for good
    #[command(after_help = "Examples:\n  dsictl server remove b")]
    Remove(RemoveServer),
    /// Write all that the cluster has decided into a file, for the day on which every server is lost
    ///
    /// Whoever has the file has the CA's key and those of all nodes. `ssd restore` makes a server of it.
    #[command(after_help = "Examples:\n  dsictl server backup /media/safe/telecom.dsi")]
    Backup(Backup),
}

/// `dsictl ca`
#[derive(Debug, Subcommand)]
pub enum Ca {
    /// Make a root, on a machine that needs no network
    #[command(after_help = "Examples:\n  dsictl ca create /media/safe/root")]
    Create {
        /// For root.key, which stays there, and root.pem
        directory: PathBuf,
    },
    /// Have the cluster believe a root beside the one that it has
    #[command(after_help = "Examples:\n  dsictl ca add root.pem")]
    Add {
        /// Its certificate
        file: PathBuf,
    },
    /// Certify the issuing CA of a server, where the root's key is
    #[command(after_help = "Examples:\n  dsictl ca sign a.csr --root /media/safe/root --out a.pem")]
    Sign {
        /// What `ssd issuer request` has printed
        request: PathBuf,
        /// The directory that `dsictl ca create` has made
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// For the certificate, which `ssd issuer install` takes
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// List the roots, and the servers and nodes under each
    #[command(
        after_help = "Examples:\n  dsictl ca ls\n  dsictl --json ca ls | jq '.roots[0].nodes'"
    )]
    Ls,
    /// Have nobody believe one of two roots any more
    ///
    /// Administrators who have not used dsictl since the servers got their issuing CAs are locked out by it: remove them, and add
    /// them again.
    #[command(after_help = "Examples:\n  dsictl ca retire 5be1c07a9d3f2264")]
    Retire {
        /// The root, as `ca ls` names it
        id: String,
        /// Cut off the nodes and servers that are under it yet
        #[arg(long)]
        force: bool,
    },
}

/// `dsictl admin`
#[derive(Debug, Subcommand)]
pub enum Admin {
    /// Make a one-time token with which somebody becomes an administrator
    ///
    /// He gives it to `admin join` on his own machine, where his key is made and stays.
    #[command(
        after_help = "Examples:\n  dsictl admin add bert --role operate --out bert.token\n  dsictl admin add carl --role policy,security-officer > carl.token"
    )]
    Add(AdminAdd),
    /// Become an administrator, with a token from `admin add`: makes a key, and the profile
    #[command(
        after_help = "Examples:\n  dsictl admin join --token-file bert.token\n  dsictl admin join --token-file - --profile ~/dsi < bert.token"
    )]
    Join(AdminJoin),
    /// List the administrators and their roles
    #[command(
        after_help = "Examples:\n  dsictl admin ls\n  dsictl --json admin ls | jq -r '.administrators[] | select(.roles | index(\"policy\")) | .name'"
    )]
    Ls,
    /// Say what an administrator may do from now on
    #[command(after_help = "Examples:\n  dsictl admin set bert --role operate,policy")]
    Set(AdminSet),
    /// Have an administrator be none any more, at once
    ///
    /// What he is being sent ends, and the tokens that he has made and nobody has used are worthless.
    #[command(after_help = "Examples:\n  dsictl admin remove bert")]
    Remove(AdminRemove),
}

/// `dsictl admin add`
#[derive(Debug, Args)]
pub struct AdminAdd {
    /// His name
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// What he may do: read, operate (nodes, keys, phases), policy, security-officer (administrators, servers, signers)
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        required = true,
        value_delimiter = ','
    )]
    pub roles: Vec<Role>,
    /// How long the token is good for, as in 10m or 2h; one hour if it is left out
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl admin join`
#[derive(Debug, Args)]
pub struct AdminJoin {
    /// File that holds the token; - for the standard input
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
}

/// `dsictl admin set`
#[derive(Debug, Args)]
pub struct AdminSet {
    /// His name
    pub name: String,
    /// All that he may do from now on
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        required = true,
        value_delimiter = ','
    )]
    pub roles: Vec<Role>,
}

/// `dsictl admin remove`
#[derive(Debug, Args)]
pub struct AdminRemove {
    /// His name
    pub name: String,
}

/// `dsictl key`
#[derive(Debug, Subcommand)]
pub enum Key {
    /// Change the label keys of all nodes, without losing a packet
    ///
    /// Labels under the former keys stay valid until the next change begins. It is refused while a node still depends
    /// on keys that it would retire.
    #[command(
        after_help = "Examples:\n  dsictl key rotate\n  dsictl key rotate --timeout 10m\n  dsictl --json key rotate | jq '.waiting'"
    )]
    Rotate(RotateKeys),
}

/// `dsictl key rotate`
#[derive(Debug, Args)]
pub struct RotateKeys {
    /// Wait for no node: end the change that is under way, or begin one although a node has not come through the last
    /// one, which cuts that node off until it is back
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes; the change goes on without
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl signer`
#[derive(Debug, Subcommand)]
pub enum Signer {
    /// List the signers
    #[command(
        after_help = "Examples:\n  dsictl signer list\n  dsictl --json signer list | jq .needed"
    )]
    List,
    /// Make a key with which policies can be signed, once a signer has added it
    #[command(
        after_help = "Examples:\n  dsictl signer create bert\n  dsictl signer create bert --out /media/stick\n  dsictl signer create bert --key 'pkcs11:token=signers;object=bert'"
    )]
    Create(SignerCreate),
    /// Have another one sign policies
    ///
    /// As every change of the signers, it is signed by as many signers as a policy needs, and by as many of those whom it
    /// leaves. If these are not one and the same, it is written to a file for the others (`signer sign`).
    #[command(
        after_help = "Examples:\n  dsictl signer add bert bert/signer.pem\n  dsictl signer add carl carl.pem --signatures 2"
    )]
    Add(SignerAdd),
    /// Have one sign no more: no kernel takes a policy from him from then on
    ///
    /// The policy in force stays, whoever has signed it.
    #[command(
        after_help = "Examples:\n  dsictl signer revoke bert\n  dsictl signer revoke bert --signatures 1"
    )]
    Revoke(SignerRevoke),
    /// Say how many signatures a policy needs, each of another signer
    #[command(after_help = "Examples:\n  dsictl signer require 2")]
    Require(SignerRequire),
    /// Change the key of this profile's signer
    #[command(
        after_help = "Examples:\n  dsictl signer rotate\n  dsictl signer rotate --key 'pkcs11:token=signers;object=anna'"
    )]
    Rotate(SignerRotate),
    /// Agree to a change of the signers; with the last signature that it needs it is made
    ///
    /// Says first what changes.
    #[command(
        after_help = "Examples:\n  dsictl signer sign signers-3.unsigned --show\n  dsictl signer sign signers-3.unsigned"
    )]
    Sign(SignerSign),
}

/// How long a command waits for the nodes to know the signers.
#[derive(Debug, Args)]
pub struct WaitForNodes {
    /// How long to wait for the nodes; the server goes on telling them
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl signer create`
#[derive(Debug, Args)]
pub struct SignerCreate {
    /// Whose it is
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Directory for key and certificate; the profile if it is left out
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Take a key that is there: a file, or a pkcs11: URI of one in a token, which stays there
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
}

/// `dsictl signer add`
#[derive(Debug, Args)]
pub struct SignerAdd {
    /// Name of the signer
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Its X.509 certificate, in PEM or DER, with an ECDSA P-256 key
    pub certificate: PathBuf,
    /// Signatures that a policy needs from then on; as many as before if it is left out
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: Option<u8>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer revoke`
#[derive(Debug, Args)]
pub struct SignerRevoke {
    /// Name of the signer
    pub name: String,
    /// Signatures that a policy needs from then on; as many as before if it is left out
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: Option<u8>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer require`
#[derive(Debug, Args)]
pub struct SignerRequire {
    /// How many signatures
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: u8,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer rotate`
#[derive(Debug, Args)]
pub struct SignerRotate {
    /// Take a key that is there: a file, or a pkcs11: URI of one in a token, which stays there
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer sign`
#[derive(Debug, Args)]
pub struct SignerSign {
    /// The change, as another signer's `dsictl signer` wrote it
    pub file: PathBuf,
    /// Only show what it changes, and sign nothing
    #[arg(long)]
    pub show: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

fn valid_name(text: &str) -> Result<String, String> {
    check_name(text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

/// `dsictl node approve`
#[derive(Debug, Args)]
pub struct Approve {
    /// Name of the node
    pub name: String,
    /// The key that `smd join` shows on the node, or 16 digits or more of its beginning
    #[arg(long)]
    pub key: String,
}

/// `dsictl node remove`
#[derive(Debug, Args)]
pub struct RemoveNode {
    /// Name of the node
    pub name: String,
    /// How long to wait until the others refuse it; the server goes on telling them
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node quarantine`
#[derive(Debug, Args)]
pub struct Quarantine {
    /// Name of the node
    pub name: String,
    /// Why, for other administrators: `dsictl node list` shows it
    #[arg(long, default_value = "", hide_default_value = true)]
    pub reason: String,
    /// How long to wait until the others refuse it; the server goes on telling them
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node restore`
#[derive(Debug, Args)]
pub struct Restore {
    /// Name of the node
    pub name: String,
    /// How long to wait until the others know it again; the server goes on telling them
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node join-token`
#[derive(Debug, Args)]
pub struct JoinToken {
    /// Name that the node will bear
    pub name: String,
    /// SnID that it will have; the server chooses if it is left out
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: Option<u32>,
    /// For a node that is a member, and lost its certificate or was off until that ended: it keeps its SnID and all else
    #[arg(long, conflicts_with = "snid")]
    pub again: bool,
    /// Let the node in only when `dsictl node approve` has named the key that it shows
    #[arg(long)]
    pub approval: bool,
    /// An address that the node gets; repeat for more. It may name no other then
    #[arg(long, value_name = "ADDRESS", conflicts_with = "again")]
    pub address: Vec<IpAddr>,
    /// An address from which it calls the servers, to join and ever after; repeat for more. From others it is refused
    #[arg(long, value_name = "ADDRESS")]
    pub from: Vec<IpAddr>,
    /// Let in only the machine on which `smd tpm` has printed this line, if it has started as it had then
    #[arg(long, value_name = "LINE", conflicts_with = "machine_ca")]
    pub tpm: Option<Tpm>,
    /// Let in only a machine with a certificate of this CA (PEM) for the node's name
    #[arg(long, value_name = "FILE")]
    pub machine_ca: Option<PathBuf>,
    /// The name in that certificate, if it is not the node's
    #[arg(long, value_name = "HOST", requires = "machine_ca")]
    pub machine_name: Option<String>,
    /// How long the token is good for, as in 10m or 2h; one hour if it is left out
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl server add`
#[derive(Debug, Args)]
pub struct AddServer {
    /// Name that the server will bear
    pub name: String,
    /// It is to vote only: the third vote beside two servers
    #[arg(long)]
    pub arbiter: bool,
    /// How long the token is good for, as in 10m or 2h; one hour if it is left out, a day at most
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl server backup`
#[derive(Debug, Args)]
pub struct Backup {
    /// The file, which only its owner can read; one that is there is replaced
    pub file: PathBuf,
}

/// `dsictl server remove`
#[derive(Debug, Args)]
pub struct RemoveServer {
    /// Name of the server
    pub name: String,
}

/// `dsictl node set-id`
#[derive(Debug, Args)]
pub struct SetId {
    /// Name of the node
    pub name: String,
    /// Its new SnID
    #[arg(value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: u32,
}

/// `dsictl label`
#[derive(Debug, Subcommand)]
pub enum Label {
    /// Label files (SetSID)
    ///
    /// A <workload> in the policy puts a service in a zone without any label, and is the only way for scripts. A label
    /// needs a <transition>. It works under systemd's hardening options, and survives package upgrades while the module
    /// is loaded.
    #[command(
        after_help = "Examples:\n  dsictl label set PhoneManiaEP PhoneManiaBE --scid 10\n  dsictl label set PhoneManiaEP --scid phonemania --policy telecom.xml"
    )]
    Set(LabelSet),
    /// Print the label of files
    #[command(after_help = "Examples:\n  dsictl label get PhoneManiaEP")]
    Get(LabelFiles),
    /// List a directory with labels (ls_dsi)
    #[command(
        after_help = "Examples:\n  dsictl label ls\n  dsictl label ls /opt/telecom/bin --policy telecom.xml"
    )]
    Ls(LabelLs),
    /// Take the label off files
    #[command(after_help = "Examples:\n  dsictl label rm PhoneManiaEP")]
    Rm(LabelFiles),
}

/// `dsictl label set`
#[derive(Debug, Args)]
pub struct LabelSet {
    /// The files, and whether links are followed
    #[command(flatten)]
    pub files: LabelFiles,
    /// The ScID: a number, or with --policy a name
    #[arg(long)]
    pub scid: ScidArgument,
    /// Policy that names the ScID
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// Files of a label command.
#[derive(Debug, Args)]
pub struct LabelFiles {
    /// Files
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Follow symbolic links to what they point at
    #[arg(short = 'L', long)]
    pub dereference: bool,
}

/// `dsictl label ls`
#[derive(Debug, Args)]
pub struct LabelLs {
    /// Directory
    #[arg(default_value = ".", value_name = "DIR")]
    pub directory: PathBuf,
    /// Policy whose names are shown
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl policy`
#[derive(Debug, Subcommand)]
pub enum Policy {
    /// Check a policy, and show every fault in its place
    #[command(
        after_help = "Examples:\n  dsictl policy validate telecom.xml\n  dsictl --json policy validate telecom.xml | jq '.errors[].line'"
    )]
    Validate(PolicyValidate),
    /// Compile and sign a policy into files, without a server
    #[command(
        after_help = "Examples:\n  dsictl policy compile telecom.xml --out telecom.img\n  openssl cms -verify -binary -inform DER -in telecom.img.sig -content telecom.img \\\n    -certfile signer.pem -CAfile signer.pem -purpose any -out /dev/null"
    )]
    Compile(PolicyCompile),
    /// Validate, sign and send a policy, and wait until every connected node has it (dsiUpdatePolicy)
    ///
    /// A policy that would cut off the SSH session that this is typed in is refused, unless it has to be confirmed. One that
    /// puts a login service in a zone is refused without --force. Cutting off DHCP or NTP gives a warning.
    #[command(
        after_help = "Examples:\n  dsictl policy apply telecom.xml\n  dsictl policy apply telecom.xml --comment 'ticket 4711' --timeout 10s\n  dsictl policy apply telecom.xml --confirm-within 2m && dsictl policy confirm\n  dsictl policy apply telecom.xml --canary munster,colby --abandon-after 5"
    )]
    Apply(PolicyApply),
    /// Sign a policy that needs more than one signature; with the last one it is applied
    ///
    /// Says first what changes.
    #[command(
        after_help = "Examples:\n  dsictl policy sign policy-7.unsigned --show\n  dsictl policy sign policy-7.unsigned"
    )]
    Sign(PolicySign),
    /// Keep the policy that was applied with --confirm-within
    ///
    /// It is signed again, above its way back, so that no node goes back from it and those that have come along.
    #[command(
        after_help = "Examples:\n  dsictl policy confirm\n  dsictl policy confirm 6 --comment 'ticket 4711'"
    )]
    Confirm(PolicyConfirm),
    /// Give the policy of `apply --canary` to all nodes: the same as `policy confirm`
    #[command(after_help = "Examples:\n  dsictl status\n  dsictl policy promote 6")]
    Promote(PolicyConfirm),
    /// Take the policy of `apply --canary` back from the nodes that have it
    #[command(after_help = "Examples:\n  dsictl policy abandon --comment 'ticket 4711'")]
    Abandon(PolicyAbandon),
    /// Bring an earlier policy back: its content, signed again under the next version
    ///
    /// Says first what changes, then goes the way of `policy apply`. Without VERSION it goes back to the newest earlier
    /// policy that is not the one in force over again; done twice, it undoes itself.
    #[command(
        after_help = "Examples:\n  dsictl policy rollback\n  dsictl policy rollback 3 --comment 'ticket 4711'"
    )]
    Rollback(PolicyRollback),
    /// Show a policy that the server holds
    #[command(
        after_help = "Examples:\n  dsictl policy show\n  dsictl policy show 3 --xml > three.xml\n  dsictl policy show 3 --xml --out three"
    )]
    Show(PolicyShow),
    /// Ask what a policy decides, and which rule decides it
    ///
    /// SUBJECT and OBJECT are zones by name or ScID, with @NODE on one node, else on any; a machine that is no node is
    /// outside, outside:192.0.2.7 or outside:192.0.2.0/24. PERMISSION is one of the policy language, with its class
    /// where several have it (network:send), else each is answered; `execute` asks for a transition of SUBJECT by a
    /// binary labelled OBJECT, `host` whether node SUBJECT may speak for zone OBJECT. System permissions have no OBJECT.
    /// `reply` asks whether SUBJECT may answer a datagram of OBJECT, and `default start` which zone a workload gives to a
    /// unit, cgroup, user or path.
    /// What is left open is asked of all nodes, addresses and ports there are; if the answer depends on it, each case
    /// is shown.
    #[command(
        after_help = "Ends with 0 if it is allowed, with 1 if not or not always, with 2 or more if there is no answer.\n\nExamples:\n  dsictl policy can web connect db --port 5432\n  dsictl policy can web unix_connect default --path /run/systemd/private\n  dsictl policy can default start --unit nginx.service\n  dsictl policy can phonemania@munster network:send ringbell@colby\n  dsictl policy can --policy shop.xml outside:198.51.100.7 connect shop --port 443\n  dsictl policy can --policy telecom.xml default execute phonemania\n  dsictl policy can phonemania net_admin"
    )]
    Can(PolicyCan),
    /// Hold a policy against files of expectations, without a cluster
    ///
    /// One expectation a line: allow or deny, then a question as of `policy can`, with port N, from port N and becomes
    /// ZONE instead of options. # starts a comment. What is left open has to be allowed, or denied, throughout.
    #[command(
        after_help = "Ends with 0 if all are met, with 1 if not, with 2 or more if they could not be tested.\n\nExamples:\n  dsictl policy test --policy telecom.xml telecom.expect\n  dsictl --json policy test --policy shop.xml shop.expect | jq '.expectations[] | select(.met | not)'\n\nA file:\n  allow phonemania@munster network:send ringbell@colby\n  deny  outside:198.51.100.0/24 connect shop port 443   # banned\n  allow default execute phonemania becomes phonemania\n  deny  phonemania load_module"
    )]
    Test(PolicyTest),
    /// List every decision in which two policies differ
    ///
    /// With --recorded or --events also how many flows that kernels refused, or noted in permissive mode, each change would
    /// have met. What was allowed is not recorded.
    #[command(
        after_help = "Ends with 0 if no decision differs, with 1 if one does, with 2 or more if they could not be compared.\n\nExamples:\n  dsictl policy diff old.xml new.xml\n  dsictl policy diff --in-force new.xml\n  dsictl policy diff --in-force new.xml --recorded\n  dsictl --json policy diff --in-force new.xml | jq '.changes[] | select(.now == \"allowed\")'"
    )]
    Diff(PolicyDiff),
    /// Propose rules for what kernels noted in permissive mode
    ///
    /// Each rule is the least one of the language: this permission, these nodes, and outside of the cluster this address
    /// and port, unless an option says wider. A policy that uses the short form gets <allow> with the server's ports, on
    /// all nodes, wherever that can say it. A rule's comment says how often it was seen, when last, and by which programs.
    /// All of them have been tried: the policy with them allows what was seen, and changes nothing that they do not say.
    /// What a rule denies is named and not proposed; nor is anything proposed for packets that prove nothing (a wrong
    /// code, an unknown node), or for a node that does not host a zone. With --policy the whole document is printed, with
    /// the rules added and all else as it was. Remarks go to the standard error.
    #[command(
        after_help = "Examples:\n  dsictl policy learn\n  dsictl policy learn --policy telecom.xml > learned.xml\n  dsictl policy learn --policy telecom.xml --any-port --ipv4-networks 24 events.jsonl\n  dsictl --json policy learn | jq '.left_out'"
    )]
    Learn(PolicyLearn),
    /// Propose a policy to begin with, from the packages and services that are installed
    ///
    /// Prints a permissive policy with a zone for each systemd service, and rules for the ports and sockets that it listens
    /// on. Run it as root while the services are running. With --existing, prints that policy with new zones and new ports
    /// added and nothing else changed. Nothing is applied.
    #[command(
        after_help = "Examples:\n  dsictl policy infer > policy.xml\n  dsictl policy infer --existing policy.xml > more.xml\n  dsictl policy infer --root /srv/image > image.xml\n  dsictl --json policy infer | jq '.left'"
    )]
    Infer(PolicyInfer),
    /// List the policies that the server holds, newest first
    #[command(after_help = "Examples:\n  dsictl policy history")]
    History,
}

/// `dsictl policy learn`
#[derive(Debug, Args)]
pub struct PolicyLearn {
    /// Files of events, as `audit tail --json` prints them; - for the standard input; the server's audit if left out
    #[arg(value_name = "EVENTS")]
    pub events: Vec<PathBuf>,
    /// Policy that the rules are for, printed with them; the newest that the server holds if it is left out
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Only what this node decided: its name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Learn also of refusals that were carried out
    #[arg(long)]
    pub enforced: bool,
    /// Name no node: what was seen on one is proposed for all
    #[arg(long)]
    pub any_node: bool,
    /// Allow all ports instead of those that were seen
    #[arg(long)]
    pub any_port: bool,
    /// Instead of an IPv4 address outside, name its network of so many bits
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=32))]
    pub ipv4_networks: Option<u8>,
    /// Instead of an IPv6 address outside, name its network of so many bits
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=128))]
    pub ipv6_networks: Option<u8>,
}

/// `dsictl policy validate`
#[derive(Debug, Args)]
pub struct PolicyValidate {
    /// The policy (XML); - for standard input
    pub file: PathBuf,
}

/// `dsictl policy compile`
#[derive(Debug, Args)]
pub struct PolicyCompile {
    /// The policy (XML); - for standard input
    pub file: PathBuf,
    /// Where to write the image; its signature goes beside it, with .sig appended
    #[arg(long, value_name = "IMAGE")]
    pub out: PathBuf,
    /// Version to give it
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub policy_version: u64,
    /// UUID of the cluster; the profile's if it is left out
    #[arg(long, value_name = "UUID")]
    pub cluster: Option<Uuid>,
    /// Write no signature
    #[arg(long)]
    pub unsigned: bool,
}

/// `dsictl policy apply`
#[derive(Debug, Args)]
pub struct PolicyApply {
    /// The policy (XML); - for standard input
    pub file: PathBuf,
    /// Apply it although it would put a login service in a zone, cut off this SSH session or a fail-safe port,
    /// although offline nodes may have modules that are too old for it, or although nodes have newer policies than the
    /// server, as after an old backup: above theirs
    #[arg(long)]
    pub force: bool,
    /// Why, for the history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Whether it has to be confirmed
    #[command(flatten)]
    pub trial: TrialOption,
    /// Give it to these nodes first; the others keep theirs until `policy promote`. Without that, within a day or the time of
    /// --confirm-within, these go back by themselves
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub canary: Vec<String>,
    /// Take it back from them by itself after so many refusals under it
    #[arg(long, value_name = "N", requires = "canary", value_parser = clap::value_parser!(u64).range(1..))]
    pub abandon_after: Option<u64>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy sign`
#[derive(Debug, Args)]
pub struct PolicySign {
    /// The policy, as another signer's `dsictl policy` wrote it
    pub file: PathBuf,
    /// Only show what it changes, as `policy diff` does, and sign nothing
    #[arg(long, conflicts_with = "force")]
    pub show: bool,
    /// Sign it although it would put a login service in a zone, or cut off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// Whether a policy has to be confirmed.
#[derive(Debug, Args)]
pub struct TrialOption {
    /// Have all nodes go back to what is in force now, by themselves, unless `policy confirm` comes in this time
    #[arg(long, value_name = "TIME", value_parser = confirm_time)]
    pub confirm_within: Option<Duration>,
}

fn confirm_time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if time < Duration::from_secs(1) || time > MAX_CONFIRM {
        return Err(format!(
            "1s to {} are possible",
            humantime::format_duration(MAX_CONFIRM)
        ));
    }
    Ok(time)
}

/// `dsictl policy confirm`
#[derive(Debug, Args)]
pub struct PolicyConfirm {
    /// Version that is confirmed, and no other; the one that waits if it is left out
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Keep it although it would cut off a fail-safe port of the cluster or, of a canary, the SSH session that this is typed in
    #[arg(long)]
    pub force: bool,
    /// Why, for the history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy abandon`
#[derive(Debug, Args)]
pub struct PolicyAbandon {
    /// Why, for the history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// How long a command waits for the nodes to have a policy.
#[derive(Debug, Args)]
pub struct Waiting {
    /// Return as soon as the server has stored it
    #[arg(long)]
    pub no_wait: bool,
    /// Return when all connected nodes enforce it; that is the default
    #[arg(long, conflicts_with = "no_wait")]
    pub wait: bool,
    /// Succeed as soon as so many nodes enforce it, and not with fewer: a number, or a share like 95% of those that are to have
    /// it, connected or not
    #[arg(long, value_name = "N|N%", conflicts_with = "no_wait")]
    pub quorum: Option<crate::quorum::Quorum>,
    /// How long to wait for the nodes; half of the time to confirm the policy at most
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration, conflicts_with = "no_wait")]
    pub timeout: Duration,
}

/// `dsictl policy rollback`
#[derive(Debug, Args)]
pub struct PolicyRollback {
    /// Version whose content is to be in force again; the one before the newest if it is left out. While a policy waits for
    /// its confirmation it is left out, and takes that one back
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Why, for the history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Apply it although it decides the same as the policy in force, or would put a login service in a zone, or cut
    /// off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// Whether it has to be confirmed
    #[command(flatten)]
    pub trial: TrialOption,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy show`
#[derive(Debug, Args)]
pub struct PolicyShow {
    /// Version; the newest if it is left out
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Print the XML that it was made from, byte for byte; of several files the main document
    #[arg(long)]
    pub xml: bool,
    /// Write all of its files below a directory instead
    #[arg(long, value_name = "DIR", requires = "xml")]
    pub out: Option<PathBuf>,
    /// Write what is signed to a file, and each signer's signature beside it, with .1.sig, .2.sig appended
    #[arg(long, value_name = "FILE", conflicts_with = "xml")]
    pub image: Option<PathBuf>,
}

/// `dsictl policy can`
#[derive(Debug, Args)]
pub struct PolicyCan {
    /// Who: ZONE, ZONE@NODE or outside[:ADDRESS]
    pub subject: String,
    /// May do what: PERMISSION or CLASS:PERMISSION
    pub permission: String,
    /// To whom: ZONE, ZONE@NODE or outside[:ADDRESS]
    pub object: Option<String>,
    /// Policy that is asked; the newest that the server holds if it is left out
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Port or range of the object
    #[arg(long, value_name = "PORTS")]
    pub port: Option<String>,
    /// Port or range of the subject, of datagrams and replies
    #[arg(long, value_name = "PORTS")]
    pub from_port: Option<String>,
    /// Of `execute` and `start`: what the process has to become
    #[arg(long, value_name = "ZONE")]
    pub becomes: Option<String>,
    /// Of `execute` and `start`: the unit that the process is of; any if it is left out
    #[arg(long, value_name = "UNIT", conflicts_with = "cgroup")]
    pub unit: Option<String>,
    /// Of `execute` and `start`: the cgroup that the process is in, or below
    #[arg(long, value_name = "PATH")]
    pub cgroup: Option<String>,
    /// Of `execute` and `start`: the number of the process' user
    #[arg(long, value_name = "UID")]
    pub user: Option<String>,
    /// Of `unix_connect` and `unix_send`: the socket's name; of `start`: the program; any if it is left out
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
    /// Phase of the nodes' lives; any if it is left out
    #[arg(long)]
    pub phase: Option<String>,
    /// Time, as in 2027-01-01T00:00:00Z; always if it is left out
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
}

/// `dsictl policy test`
#[derive(Debug, Args)]
pub struct PolicyTest {
    /// Files of expectations; - for standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Policy that is tested; the newest that the server holds if it is left out
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl policy diff`
#[derive(Debug, Args)]
pub struct PolicyDiff {
    /// The policy before (XML), or with --in-force the one after
    #[arg(value_name = "A")]
    pub first: PathBuf,
    /// The policy after (XML)
    #[arg(
        value_name = "B",
        required_unless_present = "in_force",
        conflicts_with = "in_force"
    )]
    pub second: Option<PathBuf>,
    /// Compare with the newest policy that the server holds
    #[arg(long)]
    pub in_force: bool,
    /// Say of each change how many flows of the server's audit it would have met
    #[arg(long)]
    pub recorded: bool,
    /// The same, of a file of events, as `audit tail --json` prints them; - for the standard input
    #[arg(long, value_name = "FILE", conflicts_with = "recorded")]
    pub events: Vec<PathBuf>,
}

/// `dsictl policy infer`
#[derive(Debug, Args)]
pub struct PolicyInfer {
    /// Root directory of the system that is looked at; ports that services listen on now are those of / alone
    #[arg(long, default_value = "/", value_name = "DIR")]
    pub root: PathBuf,
    /// Policy that is kept, and added to (XML)
    #[arg(long, value_name = "FILE")]
    pub existing: Option<PathBuf>,
    /// First ScID of new zones
    #[arg(long, default_value_t = 1000, value_name = "SCID", value_parser = clap::value_parser!(u32).range(3..=4_294_967_294))]
    pub base: u32,
    /// Write a script that labels the programs which the existing policy has transitions for
    #[arg(long, value_name = "FILE")]
    pub labels: Option<PathBuf>,
}

/// `dsictl run`
#[derive(Debug, Args)]
pub struct Run {
    /// The ScID: a number, or with --policy a name
    #[arg(long)]
    pub scid: ScidArgument,
    /// Policy that names the ScID
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// The program and its arguments
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "COMMAND"
    )]
    pub command: Vec<OsString>,
}

/// `dsictl audit`
#[derive(Debug, Subcommand)]
pub enum Audit {
    /// Follow what the kernels of all nodes refuse
    #[command(
        after_help = "Examples:\n  dsictl audit tail\n  dsictl audit tail --replay 20 --node munster\n  dsictl audit tail --replay 100 --count 100 --json"
    )]
    Tail(AuditTail),
}

/// `dsictl audit tail`
#[derive(Debug, Args)]
pub struct AuditTail {
    /// Start with so many of the newest events
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub replay: u32,
    /// Only what this node decided: its name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Only what tells of an attack: forged labels, copied keys and tokens
    #[arg(long)]
    pub alarms: bool,
    /// Only what this ScID did, or what was done to it
    #[arg(long, value_name = "N")]
    pub scid: Option<u32>,
    /// End after so many events
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}

/// `dsictl journal`
#[derive(Debug, Subcommand)]
pub enum Journal {
    /// List what administrators did to the cluster, and what they were refused, oldest first
    ///
    /// With --json each line is an entry as it is hashed, so that what is kept elsewhere can be verified.
    #[command(
        after_help = "Examples:\n  dsictl journal ls\n  dsictl --json journal ls > journal.jsonl\n  dsictl --json journal ls --from 120 >> journal.jsonl"
    )]
    Ls(JournalLs),
    /// Follow the chain of the entries, and name the first one that is changed, missing or not in its place
    ///
    /// What is missing at the end only shows against an entry that is known from elsewhere: the last one that this profile has
    /// verified, which it remembers, or --head.
    #[command(
        after_help = "Examples:\n  dsictl journal verify\n  dsictl journal verify journal.jsonl\n  dsictl journal verify --head 120:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
    )]
    Verify(JournalVerify),
}

/// `dsictl journal ls`
#[derive(Debug, Args)]
pub struct JournalLs {
    /// Begin with this entry
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub from: u64,
}

/// `dsictl journal verify`
#[derive(Debug, Args)]
pub struct JournalVerify {
    /// Journal, as `journal ls --json` printed it; the server's if it is left out
    pub file: Option<PathBuf>,
    /// An entry that has to be in it, by number and hash, as `dsictl status` shows the last one
    #[arg(long, value_name = "N:HASH")]
    pub head: Option<Head>,
}

/// `dsictl explain`
#[derive(Debug, Args)]
pub struct Explain {
    /// The event's id, its line in the kernel's log, or - for the standard input
    #[arg(required = true, value_name = "EVENT")]
    pub event: Vec<String>,
    /// Policy that is asked instead of the newest that the server holds
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl status`
#[derive(Debug, Args)]
pub struct Status {
    /// Ask this node's kernel module, not the server
    #[arg(long)]
    pub local: bool,
}

/// `dsictl ps`
#[derive(Debug, Args)]
pub struct Ps {
    /// Policy whose names are shown; by default the one that this node has stored
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_examples() {
        fn leaves(command: &clap::Command, path: String, missing: &mut Vec<String>) {
            let path = format!("{path} {}", command.get_name());
            if command.has_subcommands() {
                command
                    .get_subcommands()
                    .for_each(|sub| leaves(sub, path.clone(), missing));
            } else if !command
                .get_after_help()
                .is_some_and(|help| help.to_string().contains("Examples:"))
            {
                missing.push(path);
            }
        }
        let mut missing = Vec::new();
        leaves(&Cli::command(), String::new(), &mut missing);
        assert_eq!(missing, [""; 0]);
    }
}
