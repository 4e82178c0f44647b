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
  0  success
  1  the request was refused or failed
  2  usage error
  3  no server is reachable, or the kernel module is unavailable
  4  invalid policy
  5  permission denied
`policy can`, `policy test` and `policy diff` answer with exit code 0 or 1. Code 1 means that the access is denied, an expectation is not met, or a decision differs. Codes of 2 and above mean that there is no answer.
`dsictl run` exits with its command's code, with 126 if the command cannot be executed, or with 127 if it is not found.

Examples:
  dsictl status
  dsictl policy apply telecom.xml --comment 'ticket 4711'
  dsictl audit tail --json | jq .sscid";

/// Administer a DSI cluster: its nodes, file labels, security policy and audit log.
#[derive(Debug, Parser)]
#[command(name = "dsictl", version, after_help = EXIT_CODES, arg_required_else_help = true)]
pub struct Cli {
    /// Print JSON instead of text: one document, or one line per event
    #[arg(long, global = true)]
    pub json: bool,
    /// Directory of the administrator's profile, as created by `cluster init` or `admin join`
    #[arg(
        long,
        global = true,
        env = "DSI_PROFILE",
        default_value = "/etc/dsi/admin",
        value_name = "DIR"
    )]
    pub profile: PathBuf,
    /// Sign with this key instead of the profile's signer.key: a file, or the URI of a key in a hardware token, such as
    /// 'pkcs11:token=signers;object=anna'
    #[arg(
        long,
        global = true,
        env = KEY_VARIABLE,
        hide_env_values = true,
        value_name = "KEY"
    )]
    pub signer_key: Option<String>,
    /// The command to run
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Enrol, list, quarantine and remove nodes
    #[command(subcommand)]
    Node(Node),
    /// Add, list, back up and remove security servers
    #[command(subcommand)]
    Server(Server),
    /// Move the cluster to a new root CA whose key is kept offline
    #[command(subcommand)]
    Ca(Ca),
    /// Manage administrators and their roles
    #[command(subcommand)]
    Admin(Admin),
    /// Set and show the lifecycle phase of nodes, for rules that apply only in some phases
    #[command(subcommand)]
    Phase(Phase),
    /// Rotate the keys that authenticate packet labels
    #[command(subcommand)]
    Key(Key),
    /// Manage policy signers and the number of signatures that a policy needs
    #[command(subcommand)]
    Signer(Signer),
    /// Manage the ScID labels of executables (security.dsi)
    #[command(subcommand)]
    Label(Label),
    /// Validate, analyse, sign, apply and roll back policies
    #[command(subcommand)]
    Policy(Policy),
    /// Run a program under a ScID
    #[command(
        after_help = "Examples:\n  dsictl run --scid 10 -- ./PhoneManiaEP -p 8800\n  dsictl run --scid phonemania --policy telecom.xml -- ./PhoneManiaEP"
    )]
    Run(Run),
    /// Read the audit log of denials
    #[command(subcommand)]
    Audit(Audit),
    /// Read and verify the journal of administrators' actions
    #[command(subcommand)]
    Journal(Journal),
    /// Explain a denial: the subject, the object, the reason, the deciding rule, and a rule that would allow it
    ///
    /// EVENT is an event ID, which ends each line of `audit tail` and each denial in the kernel log. It can also be the
    /// whole kernel log line. Use - to read such lines, or the output of `audit tail --json`, from standard input. An
    /// ID is looked up in the server's audit files.
    ///
    /// The suggested rule is the narrowest that the policy language can express. dsictl has tested it against the
    /// policy.
    #[command(
        after_help = "Examples:\n  dsictl explain 2-0badcafe-5\n  journalctl -k | grep 'dsm: denied' | dsictl explain -\n  dsictl explain 2-0badcafe-5 --policy edited.xml\n  dsictl --json explain 2-0badcafe-5 | jq -r '.allow.rules[]'"
    )]
    Explain(Explain),
    /// Show the status of the cluster or of this node
    #[command(
        after_help = "Examples:\n  dsictl status\n  dsictl status --local\n  dsictl --json status | jq '.nodes[] | select(.lags)'"
    )]
    Status(Status),
    /// List the processes on this node whose ScID is not the default (2)
    #[command(after_help = "Examples:\n  dsictl ps\n  dsictl ps --policy telecom.xml")]
    Ps(Ps),
    /// Write the man pages and shell completions
    Manual(dsi_manual::Manual),
}

/// `dsictl cluster`
#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// Create a cluster: the first server's data directory, and an administrator's profile with the policy signing key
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
    /// Address of the server: name:port, 192.0.2.1:port or [2001:db8::1]:port
    #[arg(long = "server", required = true, value_name = "ADDRESS")]
    pub servers: Vec<ServerAddress>,
    /// Data directory to create for the server. It belongs on the server's machine
    #[arg(long, default_value = "/var/lib/dsi/server", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Name of the first administrator
    #[arg(long, default_value = "admin")]
    pub admin: String,
}

/// `dsictl phase`
#[derive(Debug, Subcommand)]
pub enum Phase {
    /// Set the phase of nodes, and wait until their kernels have applied it
    ///
    /// Access that the policy allows only in other phases ends, including established connections. A node keeps its
    /// phase across restarts. New nodes start in the execution phase.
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
    /// The new phase
    #[arg(value_parser = clap::builder::PossibleValuesParser::new(dsi_engine::Phase::ALL.iter().map(|phase| phase.name())))]
    pub phase: String,
    /// Name of a node; can be repeated
    #[arg(
        long = "node",
        value_name = "NODE",
        required_unless_present = "all",
        conflicts_with = "all"
    )]
    pub nodes: Vec<String>,
    /// Set the phase of all current nodes
    #[arg(long)]
    pub all: bool,
    /// How long to wait for the nodes
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node`
#[derive(Debug, Subcommand)]
pub enum Node {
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
    /// Change the SnID of a node that has not joined yet (SetNodeID)
    #[command(after_help = "Examples:\n  dsictl node set-id munster 12")]
    SetId(SetId),
    /// Remove a node, and revoke its certificate, its labels and its SnID
    ///
    /// The other nodes deny its packets and close their connections to it. The machine can join again as a new node.
    #[command(
        after_help = "Examples:\n  dsictl node remove munster\n  dsictl --json node remove munster | jq '.refused_by'"
    )]
    #[command(visible_alias = "rm")]
    Remove(RemoveNode),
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

/// `dsictl server`
#[derive(Debug, Subcommand)]
pub enum Server {
    /// Create a one-time token for another server or an arbiter to join the cluster
    ///
    /// A server token gives its holder the CA key and the whole cluster state. To survive the loss of one server, a
    /// cluster needs three servers, or two and an arbiter. An arbiter can run on any machine: it votes, but cannot read
    /// the data that it stores.
    #[command(
        after_help = "Examples:\n  dsictl server add b --out b.token\n  dsictl server add w --arbiter --ttl 10m > w.token"
    )]
    Add(AddServer),
    /// List the servers, and show which is the leader, which vote and which are offline
    #[command(
        after_help = "Examples:\n  dsictl server ls\n  dsictl --json server ls | jq -r '.servers[] | select(.state == \"away\") | .name'"
    )]
    #[command(visible_alias = "list")]
    Ls,
    /// Remove a server permanently
    #[command(after_help = "Examples:\n  dsictl server remove b")]
    #[command(visible_alias = "rm")]
    Remove(RemoveServer),
    /// Back up the cluster state to a file, for recovery after the loss of all servers
    ///
    /// The file contains the CA key and the label keys of all nodes, so keep it secret. `ssd restore` creates a server
    /// from it.
    #[command(after_help = "Examples:\n  dsictl server backup /media/safe/telecom.dsi")]
    Backup(Backup),
}

/// `dsictl ca`
#[derive(Debug, Subcommand)]
pub enum Ca {
    /// Create a root CA; works offline
    #[command(after_help = "Examples:\n  dsictl ca create /media/safe/root")]
    Create {
        /// Directory for root.key, which stays there, and root.pem
        directory: PathBuf,
    },
    /// Make the cluster trust a second root CA in addition to its current one
    #[command(after_help = "Examples:\n  dsictl ca add root.pem")]
    Add {
        /// The root's certificate
        file: PathBuf,
    },
    /// Sign a server's issuing CA; run this on the machine that has the root key
    #[command(after_help = "Examples:\n  dsictl ca sign a.csr --root /media/safe/root --out a.pem")]
    Sign {
        /// The certificate request printed by `ssd issuer request`
        request: PathBuf,
        /// The directory created by `dsictl ca create`
        #[arg(long, value_name = "DIR")]
        root: PathBuf,
        /// Output file for the certificate, to be installed with `ssd issuer install`
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// List the root CAs, and the servers and nodes certified under each
    #[command(
        after_help = "Examples:\n  dsictl ca ls\n  dsictl --json ca ls | jq '.roots[0].nodes'"
    )]
    #[command(visible_alias = "list")]
    Ls,
    /// Stop trusting one of the two root CAs
    ///
    /// This locks out administrators who have not used dsictl since the servers got their issuing CAs. Remove those
    /// administrators and add them again.
    #[command(after_help = "Examples:\n  dsictl ca retire 5be1c07a9d3f2264")]
    Retire {
        /// ID of the root, as shown by `ca ls`
        id: String,
        /// Retire the root even if nodes or servers still use it, which cuts them off
        #[arg(long)]
        force: bool,
    },
}

/// `dsictl admin`
#[derive(Debug, Subcommand)]
pub enum Admin {
    /// Create a one-time token for a new administrator
    ///
    /// The new administrator passes the token to `admin join` on their own machine. Their key is generated there and
    /// never leaves it.
    #[command(
        after_help = "Examples:\n  dsictl admin add bert --role operate --out bert.token\n  dsictl admin add carl --role policy,security-officer > carl.token"
    )]
    Add(AdminAdd),
    /// Become an administrator with a token from `admin add`; creates a key and a profile
    #[command(
        after_help = "Examples:\n  dsictl admin join --token-file bert.token\n  dsictl admin join --token-file - --profile ~/dsi < bert.token"
    )]
    Join(AdminJoin),
    /// List the administrators and their roles
    #[command(
        after_help = "Examples:\n  dsictl admin ls\n  dsictl --json admin ls | jq -r '.administrators[] | select(.roles | index(\"policy\")) | .name'"
    )]
    #[command(visible_alias = "list")]
    Ls,
    /// Replace an administrator's roles
    #[command(after_help = "Examples:\n  dsictl admin set bert --role operate,policy")]
    Set(AdminSet),
    /// Remove an administrator, with immediate effect
    ///
    /// Closes their open streams and revokes their unused tokens.
    #[command(after_help = "Examples:\n  dsictl admin remove bert")]
    #[command(visible_alias = "rm")]
    Remove(AdminRemove),
}

/// `dsictl admin add`
#[derive(Debug, Args)]
pub struct AdminAdd {
    /// Name of the administrator
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Roles to grant: read, operate (nodes, keys, phases), policy, security-officer (administrators, servers, signers)
    #[arg(
        long = "role",
        value_name = "ROLE,…",
        required = true,
        value_delimiter = ','
    )]
    pub roles: Vec<Role>,
    /// Lifetime of the token, such as 10m or 2h. Default: one hour
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl admin join`
#[derive(Debug, Args)]
pub struct AdminJoin {
    /// File that contains the token; - for standard input
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
}

/// `dsictl admin set`
#[derive(Debug, Args)]
pub struct AdminSet {
    /// Name of the administrator
    pub name: String,
    /// The complete new list of roles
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
    /// Name of the administrator
    pub name: String,
}

/// `dsictl key`
#[derive(Debug, Subcommand)]
pub enum Key {
    /// Rotate the label keys of all nodes without packet loss
    ///
    /// Labels made with the previous keys stay valid until the next rotation starts. A rotation is refused while a node
    /// still depends on keys that it would retire.
    #[command(
        after_help = "Examples:\n  dsictl key rotate\n  dsictl key rotate --timeout 10m\n  dsictl --json key rotate | jq '.waiting'"
    )]
    Rotate(RotateKeys),
}

/// `dsictl key rotate`
#[derive(Debug, Args)]
pub struct RotateKeys {
    /// Do not wait for lagging nodes: finish the rotation in progress, or start one even if a node has not completed
    /// the last. Such a node is cut off until it reconnects
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes. The rotation continues after a timeout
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
    #[command(visible_alias = "ls")]
    List,
    /// Create a signing key and its certificate, for an existing signer to add with `signer add`
    #[command(
        after_help = "Examples:\n  dsictl signer create bert\n  dsictl signer create bert --out /media/stick\n  dsictl signer create bert --key 'pkcs11:token=signers;object=bert'"
    )]
    Create(SignerCreate),
    /// Add a policy signer
    ///
    /// Every change of signers needs the required number of signatures from both the current signers and the new set of
    /// signers. If your signature is not enough, dsictl writes the change to a file for the others to sign with `signer
    /// sign`.
    #[command(
        after_help = "Examples:\n  dsictl signer add bert bert/signer.pem\n  dsictl signer add carl carl.pem --signatures 2"
    )]
    Add(SignerAdd),
    /// Revoke a signer: kernels no longer accept policies with their signature
    ///
    /// The active policy stays in force, regardless of who signed it.
    #[command(
        after_help = "Examples:\n  dsictl signer revoke bert\n  dsictl signer revoke bert --signatures 1"
    )]
    Revoke(SignerRevoke),
    /// Set how many different signers must sign a policy
    #[command(after_help = "Examples:\n  dsictl signer require 2")]
    Require(SignerRequire),
    /// Rotate the signing key of this profile
    #[command(
        after_help = "Examples:\n  dsictl signer rotate\n  dsictl signer rotate --key 'pkcs11:token=signers;object=anna'"
    )]
    Rotate(SignerRotate),
    /// Sign a proposed change of signers; the last required signature applies it
    ///
    /// Prints the change before signing it.
    #[command(
        after_help = "Examples:\n  dsictl signer sign signers-3.unsigned --show\n  dsictl signer sign signers-3.unsigned"
    )]
    Sign(SignerSign),
}

/// How long a command waits for the nodes to apply a change of signers.
#[derive(Debug, Args)]
pub struct WaitForNodes {
    /// How long to wait for the nodes. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl signer create`
#[derive(Debug, Args)]
pub struct SignerCreate {
    /// Name of the signer
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// Directory for the key and the certificate. Default: the profile
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Use an existing key: a file, or the pkcs11: URI of a key that stays in a hardware token
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
}

/// `dsictl signer add`
#[derive(Debug, Args)]
pub struct SignerAdd {
    /// Name of the signer
    #[arg(value_parser = valid_name)]
    pub name: String,
    /// The signer's X.509 certificate (PEM or DER), with an ECDSA P-256 key
    pub certificate: PathBuf,
    /// Number of signatures that a policy needs after this change. Default: unchanged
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
    /// Number of signatures that a policy needs after this change. Default: unchanged
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: Option<u8>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer require`
#[derive(Debug, Args)]
pub struct SignerRequire {
    /// Number of signatures that a policy needs
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
    pub signatures: u8,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer rotate`
#[derive(Debug, Args)]
pub struct SignerRotate {
    /// Use an existing key: a file, or the pkcs11: URI of a key that stays in a hardware token
    #[arg(long, value_name = "KEY")]
    pub key: Option<String>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: WaitForNodes,
}

/// `dsictl signer sign`
#[derive(Debug, Args)]
pub struct SignerSign {
    /// The file with the change, written by another signer's `dsictl signer` command
    pub file: PathBuf,
    /// Show the change without signing it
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
    /// The key fingerprint that `smd join` prints on the node, or at least its first 16 digits
    #[arg(long)]
    pub key: String,
}

/// `dsictl node remove`
#[derive(Debug, Args)]
pub struct RemoveNode {
    /// Name of the node
    pub name: String,
    /// How long to wait until the other nodes deny its traffic. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node quarantine`
#[derive(Debug, Args)]
pub struct Quarantine {
    /// Name of the node
    pub name: String,
    /// Reason for the quarantine, shown by `dsictl node list`
    #[arg(long, default_value = "", hide_default_value = true)]
    pub reason: String,
    /// How long to wait until the other nodes deny its traffic. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node restore`
#[derive(Debug, Args)]
pub struct Restore {
    /// Name of the node
    pub name: String,
    /// How long to wait until the other nodes accept it again. The server continues to update them after a timeout
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
}

/// `dsictl node join-token`
#[derive(Debug, Args)]
pub struct JoinToken {
    /// Name of the node
    pub name: String,
    /// SnID of the node. Default: chosen by the server
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: Option<u32>,
    /// Enrol an existing node again, after its certificate was lost or has expired. It keeps its SnID and all its
    /// settings
    #[arg(long, conflicts_with = "snid")]
    pub again: bool,
    /// Admit the node only after `dsictl node approve` has confirmed its key
    #[arg(long)]
    pub approval: bool,
    /// Assign this address to the node; can be repeated. The node cannot then claim other addresses
    #[arg(long, value_name = "ADDRESS", conflicts_with = "again")]
    pub address: Vec<IpAddr>,
    /// Accept the node's connections to the servers only from this address, when it joins and afterwards; can be
    /// repeated
    #[arg(long, value_name = "ADDRESS")]
    pub from: Vec<IpAddr>,
    /// Admit only the machine on which `smd tpm` printed this line, and only if its boot measurements are unchanged
    #[arg(long, value_name = "LINE", conflicts_with = "machine_ca")]
    pub tpm: Option<Tpm>,
    /// Admit only a machine that has a certificate from this CA (PEM) for the node's name
    #[arg(long, value_name = "FILE")]
    pub machine_ca: Option<PathBuf>,
    /// Host name in the machine's certificate, if it differs from the node's name
    #[arg(long, value_name = "HOST", requires = "machine_ca")]
    pub machine_name: Option<String>,
    /// Lifetime of the token, such as 10m or 2h. Default: one hour
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl server add`
#[derive(Debug, Args)]
pub struct AddServer {
    /// Name of the new server
    pub name: String,
    /// Add an arbiter, which only votes: the third vote in a cluster of two servers
    #[arg(long)]
    pub arbiter: bool,
    /// Lifetime of the token, such as 10m or 2h; at most one day. Default: one hour
    #[arg(long, value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// Write the token to a file that only its owner can read, instead of printing it
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// `dsictl server backup`
#[derive(Debug, Args)]
pub struct Backup {
    /// Output file, which only its owner can read. An existing file is replaced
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
    /// The new SnID
    #[arg(value_parser = clap::value_parser!(u32).range(1..=65535))]
    pub snid: u32,
}

/// `dsictl label`
#[derive(Debug, Subcommand)]
pub enum Label {
    /// Label files (SetSID)
    ///
    /// A `<workload>` in the policy puts a service in a zone without a label, and is the only way to do so for a
    /// script. A label takes effect only through a `<transition>`. Labels work under systemd's hardening options, and
    /// survive package upgrades while the module is loaded.
    #[command(
        after_help = "Examples:\n  dsictl label set PhoneManiaEP PhoneManiaBE --scid 10\n  dsictl label set PhoneManiaEP --scid phonemania --policy telecom.xml"
    )]
    Set(LabelSet),
    /// Print the labels of files
    #[command(after_help = "Examples:\n  dsictl label get PhoneManiaEP")]
    Get(LabelFiles),
    /// List the files in a directory with their labels (ls_dsi)
    #[command(
        after_help = "Examples:\n  dsictl label ls\n  dsictl label ls /opt/telecom/bin --policy telecom.xml"
    )]
    #[command(visible_alias = "list")]
    Ls(LabelLs),
    /// Remove the labels of files
    #[command(after_help = "Examples:\n  dsictl label rm PhoneManiaEP")]
    #[command(visible_alias = "remove")]
    Rm(LabelFiles),
}

/// `dsictl label set`
#[derive(Debug, Args)]
pub struct LabelSet {
    /// The files, and whether links are followed
    #[command(flatten)]
    pub files: LabelFiles,
    /// The ScID: a number, or a zone name if --policy is given
    #[arg(long)]
    pub scid: ScidArgument,
    /// Policy file in which to look up the zone name
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// Files of a label command.
#[derive(Debug, Args)]
pub struct LabelFiles {
    /// The files
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Follow symbolic links
    #[arg(short = 'L', long)]
    pub dereference: bool,
}

/// `dsictl label ls`
#[derive(Debug, Args)]
pub struct LabelLs {
    /// The directory to list
    #[arg(default_value = ".", value_name = "DIR")]
    pub directory: PathBuf,
    /// Policy file from which to take zone names
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl policy`
#[derive(Debug, Subcommand)]
pub enum Policy {
    /// Check a policy, and show each error with its location
    #[command(
        after_help = "Examples:\n  dsictl policy validate telecom.xml\n  dsictl --json policy validate telecom.xml | jq '.errors[].line'"
    )]
    Validate(PolicyValidate),
    /// Compile and sign a policy into files, without a server
    #[command(
        after_help = "Examples:\n  dsictl policy compile telecom.xml --out telecom.img\n  openssl cms -verify -binary -inform DER -in telecom.img.sig -content telecom.img \\\n    -certfile signer.pem -CAfile signer.pem -purpose any -out /dev/null"
    )]
    Compile(PolicyCompile),
    /// Validate, sign and send a policy, and wait until every connected node enforces it (dsiUpdatePolicy)
    ///
    /// Lockout checks run first. dsictl refuses a policy that would cut off the current SSH session, unless the policy
    /// needs confirmation (--confirm-within). It refuses a policy that puts a login service in a zone, unless --force
    /// is given. It warns about a policy that cuts off DHCP or NTP.
    #[command(
        after_help = "Examples:\n  dsictl policy apply telecom.xml\n  dsictl policy apply telecom.xml --comment 'ticket 4711' --timeout 10s\n  dsictl policy apply telecom.xml --confirm-within 2m && dsictl policy confirm\n  dsictl policy apply telecom.xml --canary munster,colby --abandon-after 5"
    )]
    Apply(PolicyApply),
    /// Sign a policy that needs several signatures; the last required signature applies it
    ///
    /// Prints the changes before signing.
    #[command(
        after_help = "Examples:\n  dsictl policy sign policy-7.unsigned --show\n  dsictl policy sign policy-7.unsigned"
    )]
    Sign(PolicySign),
    /// Confirm a policy that was applied with --confirm-within
    ///
    /// dsictl signs the policy again, with a version above that of its rollback policy. No node then rolls it back, and
    /// nodes that have already rolled back apply it again.
    #[command(
        after_help = "Examples:\n  dsictl policy confirm\n  dsictl policy confirm 6 --comment 'ticket 4711'"
    )]
    Confirm(PolicyConfirm),
    /// Promote the policy of `apply --canary` to all nodes; the same as `policy confirm`
    #[command(after_help = "Examples:\n  dsictl status\n  dsictl policy promote 6")]
    Promote(PolicyConfirm),
    /// Roll back the policy of `apply --canary` on the canary nodes
    #[command(after_help = "Examples:\n  dsictl policy abandon --comment 'ticket 4711'")]
    Abandon(PolicyAbandon),
    /// Roll back to an earlier policy, by signing its content again as the next version
    ///
    /// Prints the changes, then proceeds like `policy apply`. Without VERSION, it restores the newest earlier policy
    /// that differs from the active one, so a second rollback undoes the first.
    #[command(
        after_help = "Examples:\n  dsictl policy rollback\n  dsictl policy rollback 3 --comment 'ticket 4711'"
    )]
    Rollback(PolicyRollback),
    /// Show a policy stored on the server
    #[command(
        after_help = "Examples:\n  dsictl policy show\n  dsictl policy show 3 --xml > three.xml\n  dsictl policy show 3 --xml --out three"
    )]
    Show(PolicyShow),
    /// Check whether a policy allows an access, and show the deciding rule
    ///
    /// SUBJECT and OBJECT are zones, by name or ScID. Append @NODE to mean one node instead of any. A machine that is
    /// not a node is written outside, outside:192.0.2.7 or outside:192.0.2.0/24.
    ///
    /// PERMISSION is a permission of the policy language. If several classes have it, name the class (network:send), or
    /// get an answer for each. System permissions take no OBJECT.
    ///
    /// There are four more queries. `execute` checks the transition of SUBJECT when it executes a binary labelled
    /// OBJECT. `host` checks whether node SUBJECT may send as zone OBJECT. `reply` checks whether SUBJECT may reply to
    /// a datagram from OBJECT. `default start` shows the zone that the workloads assign to a unit, cgroup, user or
    /// path.
    ///
    /// A query that omits the node, address or port covers all of them. If the answer depends on them, each case is
    /// shown.
    #[command(
        after_help = "Exits with 0 if the access is always allowed, 1 if it is denied in some or all cases, and 2 or more if there is no answer.\n\nExamples:\n  dsictl policy can web connect db --port 5432\n  dsictl policy can web unix_connect default --path /run/systemd/private\n  dsictl policy can default start --unit nginx.service\n  dsictl policy can phonemania@munster network:send ringbell@colby\n  dsictl policy can --policy shop.xml outside:198.51.100.7 connect shop --port 443\n  dsictl policy can --policy telecom.xml default execute phonemania\n  dsictl policy can phonemania net_admin"
    )]
    Can(PolicyCan),
    /// Test a policy against files of expectations, without a cluster
    ///
    /// Each line holds one expectation: allow or deny, then a query as for `policy can`. Write `port N`, `from port N`
    /// and `becomes ZONE` instead of the options. A # starts a comment. An expectation must hold for every value of
    /// anything that it omits.
    #[command(
        after_help = "Exits with 0 if all expectations are met, 1 if any is not, and 2 or more if they could not be tested.\n\nExamples:\n  dsictl policy test --policy telecom.xml telecom.expect\n  dsictl --json policy test --policy shop.xml shop.expect | jq '.expectations[] | select(.met | not)'\n\nExample file:\n  allow phonemania@munster network:send ringbell@colby\n  deny  outside:198.51.100.0/24 connect shop port 443   # banned\n  allow default execute phonemania becomes phonemania\n  deny  phonemania load_module"
    )]
    Test(PolicyTest),
    /// List every decision in which two policies differ
    ///
    /// With --recorded or --events, also count the logged flows that each change would have affected. The audit log has
    /// only flows that were denied, or would have been in permissive mode. Allowed flows are not recorded.
    #[command(
        after_help = "Exits with 0 if no decision differs, 1 if any does, and 2 or more if the policies could not be compared.\n\nExamples:\n  dsictl policy diff old.xml new.xml\n  dsictl policy diff --in-force new.xml\n  dsictl policy diff --in-force new.xml --recorded\n  dsictl --json policy diff --in-force new.xml | jq '.changes[] | select(.now == \"allowed\")'"
    )]
    Diff(PolicyDiff),
    /// Propose rules from the denials logged in permissive mode
    ///
    /// Each rule is the narrowest that the policy language can express: one permission, the nodes seen and, for a peer
    /// outside the cluster, its address and port. Options widen the rules. A policy in the short form gets `<allow>`
    /// rules with the server's ports, for all nodes, wherever the short form can express the access. Each rule's
    /// comment says how often the access was seen, when it was last seen, and from which programs.
    ///
    /// dsictl tests the rules: with them, the policy allows what was logged, and changes no decision that they do not
    /// cover. Access that a deny rule forbids is reported but not proposed. Nothing is proposed for unauthenticated
    /// packets (a bad MAC, an unknown node), or for a node that may not host the zone.
    ///
    /// With --policy, the whole policy is printed, unchanged except for the added rules. Remarks go to standard error.
    #[command(
        after_help = "Examples:\n  dsictl policy learn\n  dsictl policy learn --policy telecom.xml > learned.xml\n  dsictl policy learn --policy telecom.xml --any-port --ipv4-networks 24 events.jsonl\n  dsictl --json policy learn | jq '.left_out'"
    )]
    Learn(PolicyLearn),
    /// Propose a first policy from the installed packages and services
    ///
    /// Prints a permissive policy with a zone for each systemd service, and rules for the ports and sockets that the
    /// service listens on. Run it as root while the services are running. With --existing, prints that policy,
    /// unchanged except for new zones and new ports. Nothing is applied.
    #[command(
        after_help = "Examples:\n  dsictl policy infer > policy.xml\n  dsictl policy infer --existing policy.xml > more.xml\n  dsictl policy infer --root /srv/image > image.xml\n  dsictl --json policy infer | jq '.left'"
    )]
    Infer(PolicyInfer),
    /// List the policies stored on the server, newest first
    #[command(after_help = "Examples:\n  dsictl policy history")]
    History,
}

/// `dsictl policy learn`
#[derive(Debug, Args)]
pub struct PolicyLearn {
    /// Files of events from `audit tail --json`; - for standard input. Default: the server's audit log
    #[arg(value_name = "EVENTS")]
    pub events: Vec<PathBuf>,
    /// Policy file to add the rules to and print. Default: propose rules for the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// Only events from this node, by name or SnID
    #[arg(long, value_name = "NODE")]
    pub node: Option<String>,
    /// Also learn from denials that were enforced
    #[arg(long)]
    pub enforced: bool,
    /// Propose rules for all nodes, not only for those where the access was seen
    #[arg(long)]
    pub any_node: bool,
    /// Allow all ports, not only those that were seen
    #[arg(long)]
    pub any_port: bool,
    /// Widen each outside IPv4 address to its network with this prefix length
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=32))]
    pub ipv4_networks: Option<u8>,
    /// Widen each outside IPv6 address to its network with this prefix length
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(0..=128))]
    pub ipv6_networks: Option<u8>,
}

/// `dsictl policy validate`
#[derive(Debug, Args)]
pub struct PolicyValidate {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
}

/// `dsictl policy compile`
#[derive(Debug, Args)]
pub struct PolicyCompile {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
    /// Output file for the policy image. The signature goes to the same path with .sig appended
    #[arg(long, value_name = "IMAGE")]
    pub out: PathBuf,
    /// Version number of the compiled policy
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub policy_version: u64,
    /// UUID of the cluster. Default: the profile's cluster
    #[arg(long, value_name = "UUID")]
    pub cluster: Option<Uuid>,
    /// Do not sign the image
    #[arg(long)]
    pub unsigned: bool,
}

/// `dsictl policy apply`
#[derive(Debug, Args)]
pub struct PolicyApply {
    /// The policy file (XML); - for standard input
    pub file: PathBuf,
    /// Apply the policy even if it would put a login service in a zone, or cut off this SSH session or a fail-safe
    /// port, or if offline nodes may have modules that are too old for it. If nodes have newer policies than the
    /// server, as after restoring an old backup, give it a version above theirs
    #[arg(long)]
    pub force: bool,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Whether the policy needs confirmation
    #[command(flatten)]
    pub trial: TrialOption,
    /// Apply the policy only to these nodes until `policy promote`. Unless it is promoted, they roll back automatically
    /// after one day, or after the --confirm-within time
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    pub canary: Vec<String>,
    /// Roll back the canary automatically after this many denials
    #[arg(long, value_name = "N", requires = "canary", value_parser = clap::value_parser!(u64).range(1..))]
    pub abandon_after: Option<u64>,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy sign`
#[derive(Debug, Args)]
pub struct PolicySign {
    /// The file with the policy, written by another signer's `dsictl policy` command
    pub file: PathBuf,
    /// Show the changes, as `policy diff` does, without signing
    #[arg(long, conflicts_with = "force")]
    pub show: bool,
    /// Sign the policy even if it would put a login service in a zone, or cut off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// Whether a policy needs confirmation.
#[derive(Debug, Args)]
pub struct TrialOption {
    /// Make all nodes roll back to the current policy automatically, unless `policy confirm` is run within this time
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
    /// Confirm only this version. Default: the version that awaits confirmation
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Confirm the policy even if it would cut off a fail-safe port or, for a canary, this SSH session
    #[arg(long)]
    pub force: bool,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy abandon`
#[derive(Debug, Args)]
pub struct PolicyAbandon {
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// How long a command waits for the nodes to enforce a policy.
#[derive(Debug, Args)]
pub struct Waiting {
    /// Return as soon as the server has stored the policy
    #[arg(long)]
    pub no_wait: bool,
    /// Return when all connected nodes enforce the policy (the default)
    #[arg(long, conflicts_with = "no_wait")]
    pub wait: bool,
    /// Succeed as soon as this many nodes enforce the policy, and fail with fewer. A percentage such as 95% refers to
    /// all target nodes, including offline ones
    #[arg(long, value_name = "N|N%", conflicts_with = "no_wait")]
    pub quorum: Option<crate::quorum::Quorum>,
    /// How long to wait for the nodes. For a policy that needs confirmation, the wait is at most half of the
    /// confirmation time
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration, conflicts_with = "no_wait")]
    pub timeout: Duration,
}

/// `dsictl policy rollback`
#[derive(Debug, Args)]
pub struct PolicyRollback {
    /// Version to restore. Default: the previous policy. While a policy awaits confirmation, omit the version to roll
    /// that policy back
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Comment for the policy history
    #[arg(long, default_value = "")]
    pub comment: String,
    /// Roll back even if the policy makes the same decisions as the active one, would put a login service in a zone, or
    /// would cut off this SSH session or a fail-safe port
    #[arg(long)]
    pub force: bool,
    /// Whether the policy needs confirmation
    #[command(flatten)]
    pub trial: TrialOption,
    /// How long to wait for the nodes
    #[command(flatten)]
    pub waiting: Waiting,
}

/// `dsictl policy show`
#[derive(Debug, Args)]
pub struct PolicyShow {
    /// Version to show. Default: the newest
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub version: Option<u64>,
    /// Print the XML source, byte for byte. For a policy of several files, print the main document
    #[arg(long)]
    pub xml: bool,
    /// Write all source files to this directory instead of printing
    #[arg(long, value_name = "DIR", requires = "xml")]
    pub out: Option<PathBuf>,
    /// Write the signed image to this file, and each signature to the same path with .1.sig, .2.sig and so on appended
    #[arg(long, value_name = "FILE", conflicts_with = "xml")]
    pub image: Option<PathBuf>,
}

/// `dsictl policy can`
#[derive(Debug, Args)]
pub struct PolicyCan {
    /// The subject: ZONE, ZONE@NODE or outside[:ADDRESS]
    pub subject: String,
    /// The permission: PERMISSION or CLASS:PERMISSION
    pub permission: String,
    /// The object: ZONE, ZONE@NODE or outside[:ADDRESS]
    pub object: Option<String>,
    /// Policy file to query. Default: the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
    /// The object's port or port range
    #[arg(long, value_name = "PORTS")]
    pub port: Option<String>,
    /// The subject's port or port range, for datagrams and replies
    #[arg(long, value_name = "PORTS")]
    pub from_port: Option<String>,
    /// For `execute` and `start`: the zone that the process must enter
    #[arg(long, value_name = "ZONE")]
    pub becomes: Option<String>,
    /// For `execute` and `start`: the systemd unit of the process. Default: any
    #[arg(long, value_name = "UNIT", conflicts_with = "cgroup")]
    pub unit: Option<String>,
    /// For `execute` and `start`: the cgroup that the process is in or below
    #[arg(long, value_name = "PATH")]
    pub cgroup: Option<String>,
    /// For `execute` and `start`: the numeric user ID of the process
    #[arg(long, value_name = "UID")]
    pub user: Option<String>,
    /// For `unix_connect` and `unix_send`: the socket's name. For `start`: the program. Default: any
    #[arg(long, value_name = "PATH")]
    pub path: Option<String>,
    /// Lifecycle phase of the nodes. Default: any
    #[arg(long)]
    pub phase: Option<String>,
    /// Time of the access, such as 2027-01-01T00:00:00Z. Default: any
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
}

/// `dsictl policy test`
#[derive(Debug, Args)]
pub struct PolicyTest {
    /// Files of expectations; - for standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Policy file to test. Default: the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl policy diff`
#[derive(Debug, Args)]
pub struct PolicyDiff {
    /// The old policy (XML), or the new one with --in-force
    #[arg(value_name = "A")]
    pub first: PathBuf,
    /// The new policy (XML)
    #[arg(
        value_name = "B",
        required_unless_present = "in_force",
        conflicts_with = "in_force"
    )]
    pub second: Option<PathBuf>,
    /// Use the newest policy on the server as the old policy
    #[arg(long)]
    pub in_force: bool,
    /// For each change, count the flows in the server's audit log that it would have affected
    #[arg(long)]
    pub recorded: bool,
    /// Like --recorded, but read the events from a file written by `audit tail --json`; - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "recorded")]
    pub events: Vec<PathBuf>,
}

/// `dsictl policy infer`
#[derive(Debug, Args)]
pub struct PolicyInfer {
    /// Root directory of the system to inspect. The listening ports of running services are read only for /
    #[arg(long, default_value = "/", value_name = "DIR")]
    pub root: PathBuf,
    /// Existing policy file (XML) to extend
    #[arg(long, value_name = "FILE")]
    pub existing: Option<PathBuf>,
    /// First ScID for new zones
    #[arg(long, default_value_t = 1000, value_name = "SCID", value_parser = clap::value_parser!(u32).range(3..=4_294_967_294))]
    pub base: u32,
    /// Write a script that labels the programs for which the existing policy has transitions
    #[arg(long, value_name = "FILE")]
    pub labels: Option<PathBuf>,
}

/// `dsictl run`
#[derive(Debug, Args)]
pub struct Run {
    /// The ScID: a number, or a zone name if --policy is given
    #[arg(long)]
    pub scid: ScidArgument,
    /// Policy file in which to look up the zone name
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
    /// Follow the denials of all nodes
    #[command(
        after_help = "Examples:\n  dsictl audit tail\n  dsictl audit tail --replay 20 --node munster\n  dsictl audit tail --replay 100 --count 100 --json"
    )]
    Tail(AuditTail),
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
    /// Only alarms: forged labels, copied keys and tokens, and unconfined processes
    #[arg(long)]
    pub alarms: bool,
    /// Only events with this ScID as source or target
    #[arg(long, value_name = "N")]
    pub scid: Option<u32>,
    /// Exit after this many events
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}

/// `dsictl journal`
#[derive(Debug, Subcommand)]
pub enum Journal {
    /// List administrators' actions, including refused ones, oldest first
    ///
    /// With --json, each line is an entry exactly as it is hashed, so that an exported copy can be verified.
    #[command(
        after_help = "Examples:\n  dsictl journal ls\n  dsictl --json journal ls > journal.jsonl\n  dsictl --json journal ls --from 120 >> journal.jsonl"
    )]
    #[command(visible_alias = "list")]
    Ls(JournalLs),
    /// Verify the journal's hash chain, and report the first entry that is modified, missing or out of order
    ///
    /// Entries missing from the end can be detected only by comparison with a known entry. dsictl uses the last entry
    /// that this profile verified, or --head.
    #[command(
        after_help = "Examples:\n  dsictl journal verify\n  dsictl journal verify journal.jsonl\n  dsictl journal verify --head 120:9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
    )]
    Verify(JournalVerify),
}

/// `dsictl journal ls`
#[derive(Debug, Args)]
pub struct JournalLs {
    /// Number of the first entry to list
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub from: u64,
}

/// `dsictl journal verify`
#[derive(Debug, Args)]
pub struct JournalVerify {
    /// Journal file written by `journal ls --json`. Default: the server's journal
    pub file: Option<PathBuf>,
    /// Number and hash of an entry that the journal must contain. `dsictl status` shows those of the last entry
    #[arg(long, value_name = "N:HASH")]
    pub head: Option<Head>,
}

/// `dsictl explain`
#[derive(Debug, Args)]
pub struct Explain {
    /// The event's ID, its line in the kernel log, or - for standard input
    #[arg(required = true, value_name = "EVENT")]
    pub event: Vec<String>,
    /// Policy file to evaluate instead of the newest policy on the server
    #[arg(long, value_name = "FILE")]
    pub policy: Option<PathBuf>,
}

/// `dsictl status`
#[derive(Debug, Args)]
pub struct Status {
    /// Query this node's kernel module instead of the server
    #[arg(long)]
    pub local: bool,
}

/// `dsictl ps`
#[derive(Debug, Args)]
pub struct Ps {
    /// Policy file from which to take zone names. Default: the policy stored on this node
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

    #[test]
    fn list_and_remove_have_both_spellings() {
        let mut pairs = 0;
        for noun in Cli::command().get_subcommands() {
            for spellings in [["ls", "list"], ["rm", "remove"]] {
                let [short, long] =
                    spellings.map(|it| noun.find_subcommand(it).map(|verb| verb.get_name()));
                assert_eq!(short, long, "{}", noun.get_name());
                pairs += usize::from(short.is_some());
            }
        }
        assert!(pairs >= 11, "{pairs}");
    }

    #[test]
    fn reference_page_is_current() {
        let commands = dsi_reference::commands(Cli::command());
        dsi_reference::check("dsictl", "dsictl", &format!("## Commands\n\n{commands}"));
    }
}
