// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors of all commands, with their messages. `exit_code` gives each its exit code, and `help` its advice.

mod bench;
mod exit_code;
mod help;
mod recovery;

use std::{io, net::IpAddr, path::PathBuf};

use dsi_advisor::{
    event::denial::EventError, import::ImportError, infer::InferError, policy::AnalysisError,
};
use dsi_api::journal::{JournalError, NoHead};
use dsi_bootstrap::InitError;
use dsi_bundle::{
    policy::PolicyError,
    signature::SignatureError,
    signers::{Signers, SignersError},
};
use dsi_netlink::NetlinkError;
use dsi_pki::PkiError;
use dsi_storage::files::FileError;
use dsi_transport::{profile::ProfileError, tls::ConnectError};
use dsp_schema::{
    CompileError, Diagnostics,
    analysis::{CutOff, ProposalError},
};

pub use self::{bench::BenchError, recovery::RecoveryError};
use crate::{exit::Exit, file_label::LabelError, pkcs11::TokenError};

/// How error messages name the action of applying a policy. If the server refuses it with an invalid argument, the
/// policy is invalid.
pub const APPLYING: &str = "applying the policy";

/// How error messages name the action of looking up one audit event.
pub const EXPLAINING: &str = "looking up the event";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The recovery code cannot be created or used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// The kernel module refused the request or is not loaded.
    #[error(transparent)]
    Module(#[from] NetlinkError),
    /// The profile cannot be used.
    #[error("{source}")]
    Profile {
        directory: PathBuf,
        source: ProfileError,
    },
    /// A file of the policy signer cannot be read.
    #[error("policy signer: {source}")]
    SignerFile { source: FileError },
    /// The policy signer cannot be used.
    #[error("{}: {source}", path.display())]
    Signer {
        /// The path of the signer's key.
        path: PathBuf,
        source: SignatureError,
    },
    /// A signer's key in a PKCS #11 token cannot be used.
    #[error("policy signer: {0}")]
    Token(Box<TokenError>),
    /// The signer's key is in a PKCS #11 token, where `dsictl` does not generate keys.
    #[error("the signer's key is in a PKCS #11 token, where dsictl cannot generate a new one")]
    KeyInToken,
    /// `signer rotate` was run with another signing key than the profile's.
    #[error(
        "`signer rotate` replaces the profile's key, but a different signing key was specified"
    )]
    OtherKey,
    /// A root CA's key would be overwritten.
    #[error("{}: a root already exists; choose another directory", path.display())]
    RootExists {
        /// The path of the existing key.
        path: PathBuf,
    },
    /// A certificate cannot be read.
    #[error("{}: {source}", path.display())]
    Certificate { path: PathBuf, source: PkiError },
    /// The signers that the server reports cannot be verified from the anchor.
    #[error("cannot trust the policy signers that the server reports: {source}")]
    SignersUntrusted { source: SignersError },
    /// The change of the signers is invalid.
    #[error(transparent)]
    Signers(SignersError),
    /// A signer that the cluster does not have.
    #[error("unknown policy signer `{name}`; the cluster's signers are: {}", .known.join(", "))]
    UnknownSigner {
        /// The signer's name as it was typed.
        name: String,
        /// The names of the cluster's signers.
        known: Vec<String>,
    },
    /// Another signer already has this name.
    #[error("policy signer `{name}` already exists")]
    SignerNamed { name: String },
    /// The profile's key is not one of the cluster's policy signers.
    #[error("this profile's key is not a policy signer; the cluster's signers are: {}", .known.join(", "))]
    NotASigner {
        /// The names of the cluster's signers.
        known: Vec<String>,
    },
    /// A policy lacks signatures, and was only written to a file.
    #[error("policy {version} was not applied, because it needs more signatures")]
    NeedsSignatures { version: u64 },
    /// The last signer lacks the administrator role to submit the policy or signer change that they signed.
    #[error("all signatures are saved in {}, but the server refused it: {}", file.display(), .status.message())]
    NotSubmitted {
        /// The `dsictl` subcommand, `policy` or `signer`, whose `sign` submits the file.
        noun: &'static str,
        /// The signed file.
        file: PathBuf,
        /// The server's refusal.
        status: tonic::Status,
    },
    /// A file holds nothing that can be signed.
    #[error("{}: {detail}", path.display())]
    NothingToSign { path: PathBuf, detail: String },
    /// Some connected nodes have not confirmed the new signers.
    #[error("the new policy signers have not yet reached {}", .nodes.join(", "))]
    SignersNotKnown { nodes: Vec<String> },
    /// The server's policy lacks valid signatures of the policy signers.
    #[error("cannot trust policy {version} as received from the server: {source}")]
    Untrusted { version: u64, source: PolicyError },
    /// The administrator's certificate has expired.
    #[error("your certificate expired at {ended}, so the servers no longer accept it")]
    CertificateEnded {
        /// When the administrator's certificate expired, in RFC 3339.
        ended: String,
    },
    /// A login's certificate has expired.
    #[error("your login expired at {ended}")]
    LoginEnded {
        /// When it expired, in RFC 3339.
        ended: String,
        /// The command that logs in again.
        command: String,
    },
    /// `login` knows no cluster.
    #[error("the first login needs the cluster's public file")]
    FirstLogin,
    /// `logout` has found no login.
    #[error("{} is not the profile of a login", profile.display())]
    NoLogin { profile: PathBuf },
    /// The OpenID Connect provider has given no token.
    #[error("identity provider: {0}")]
    Provider(String),
    /// A provider's or a cluster's file is invalid.
    #[error("{file}: {problem}")]
    Settings { file: String, problem: String },
    /// No server answered.
    #[error("{source}")]
    Unreachable {
        source: ConnectError,
        /// Why the process could not take the management ScID, if that failed.
        management: Option<String>,
    },
    /// The server refused a request.
    #[error("{action}: {}", .status.message())]
    Server {
        /// The action that was requested.
        action: &'static str,
        /// The server's response.
        status: tonic::Status,
    },
    /// The server's response violates the protocol.
    #[error("unexpected response from the server: {detail}")]
    Protocol { detail: String },
    /// A label cannot be read or changed.
    #[error(transparent)]
    Label(#[from] LabelError),
    /// A command on several files failed for some of them; each failure was reported.
    #[error("{failed} of {total} files failed")]
    SomeFiles {
        /// The number of files that failed.
        failed: usize,
        /// The number of files that the command was given.
        total: usize,
        /// The most severe exit code of the failures.
        exit: Exit,
    },
    /// Two arguments are `-`, but standard input can be read only once.
    #[error("`-` was given twice, but standard input can be read only once")]
    StdinTwice,
    /// An included file lies outside the main document's directory.
    #[error("{}: resolves to a file outside the directory of the policy that includes it", path.display())]
    IncludeOutside { path: PathBuf },
    /// An output file already exists.
    #[error("{}: already exists", path.display())]
    InTheWay { path: PathBuf },
    /// The policy has errors.
    #[error("{0}")]
    Diagnostics(Box<Diagnostics>),
    /// A query, or a file of expectations, has errors.
    #[error("{0}")]
    Questions(Box<Diagnostics>),
    /// The input of `explain` is not a denial.
    #[error("{0}")]
    NotARefusal(EventError),
    /// A line in a file of events is not an event.
    #[error("{}:{line}: {fault}", file.display())]
    NoEvent {
        file: PathBuf,
        line: usize,
        fault: EventError,
    },
    /// A join token is malformed.
    #[error(transparent)]
    JoinToken(dsi_enrolment::token::TokenError),
    /// A key or its certificate request could not be generated.
    #[error(transparent)]
    Key(PkiError),
    /// The journal fails verification.
    #[error("{0}")]
    Journal(JournalError),
    /// The journal head that the profile stores is damaged.
    #[error("{}: {source}", file.display())]
    JournalHead { file: PathBuf, source: NoHead },
    /// The learned rules cannot be proposed.
    #[error("{policy}: {source}")]
    Proposal {
        /// The policy that the rules are for.
        policy: String,
        source: Box<ProposalError>,
    },
    /// The policy cannot be analysed.
    #[error(transparent)]
    Analysis(#[from] AnalysisError),
    /// A failure of a command that reserves exit code 1 for a negative answer.
    #[error(transparent)]
    Unanswered(Box<Failure>),
    /// The policy does not compile.
    #[error("{}: {source}", file.display())]
    Compile { file: PathBuf, source: CompileError },
    /// A boot policy has a rule that is limited to some nodes.
    #[error(
        "{}: {rule} names nodes, but a booting node does not know its SnID; remove nodes, from_nodes and to_nodes, and \
         write a boot policy for each kind of node",
        file.display()
    )]
    NodesAtBoot { file: PathBuf, rule: String },
    /// The administrator has not accepted the defaults that the policy would bring.
    #[error("the policy would move the cluster to the new defaults; nothing was applied")]
    NewDefaultsNotAccepted,
    /// The server is of a release that lacks the safe defaults.
    #[error("the server does not know the new defaults; nothing was applied")]
    ServerWithFormerDefaults,
    /// An enforcing policy selects pods, whose addresses the nodes do not know.
    #[error(
        "{policy} selects pods, but the cluster does not know the pod networks, so rules between pods would not hold; \
         nothing was applied"
    )]
    PodNetworkUnknown { policy: String },
    /// A stored policy no longer compiles.
    #[error("this release of dsictl cannot compile policy {version}; nothing was applied")]
    NoLongerCompiles {
        version: u64,
        /// The parser's or the compiler's error.
        cause: Box<Failure>,
    },
    /// A policy would cut off the administrator who applies it.
    #[error(
        "{policy} would cut off this SSH session, from {client} to {server}:\n  {}",
        .reasons.join("\n  ")
    )]
    CutsOff {
        /// The policy's name in messages.
        policy: String,
        /// The address of the SSH client.
        client: IpAddr,
        /// The port and node that the SSH session connects to.
        server: String,
        /// The accesses that the policy denies to the session.
        reasons: Vec<String>,
        /// Rules that would allow those accesses.
        rules: Vec<String>,
    },
    /// The networks of a Kubernetes cluster cannot be found.
    #[error("{0}")]
    Kubernetes(String),
    /// A policy would put login services in a zone.
    #[error("{policy} would put a login service in a zone:\n  {}", .workloads.join("\n  "))]
    ConfinesLogin {
        /// The policy's name in messages.
        policy: String,
        /// The workloads that select a login service.
        workloads: Vec<String>,
    },
    /// A policy would take from `default` a part of the kernel that the machine needs.
    #[error("{what}")]
    ClosesKernel {
        /// The rule, and what it would break.
        what: String,
    },
    /// A policy would confine or strand the process that applies it.
    #[error("{policy} would {what}")]
    LocksOutApplier {
        /// The policy's name in messages.
        policy: String,
        /// What would happen to the process.
        what: String,
    },
    /// A policy gives the ScID of running processes to another zone.
    #[error(
        "the policy reuses the ScID of running processes, which would get the rights of another zone:\n  {units}"
    )]
    ReusesScId {
        /// A line for each unit.
        units: String,
    },
    /// A policy is active, but units that it strands did not restart.
    #[error("policy {version} is active, but these units did not restart: {}", .units.join(", "))]
    NotRestarted {
        /// The policy's version.
        version: u64,
        /// Each unit with its node.
        units: Vec<String>,
    },
    /// A policy is active, but processes that it selects run outside their zones.
    #[error("policy {version} is active, but does not confine {}", .units.join(", "))]
    NotConfined {
        version: u64,
        /// Each unit with its node.
        units: Vec<String>,
    },
    /// A policy awaits confirmation, and services that it selects still run in `default`.
    #[error("policy {version} was not confirmed, because it has not been tried on {}", .units.join(", "))]
    NotTried {
        version: u64,
        /// Each unit with its node.
        units: Vec<String>,
    },
    /// A command failed after the server had stored its change.
    #[error("{change}, but a later step failed: {cause}")]
    AfterStoring {
        /// The change in words, such as "policy 7 is stored".
        change: String,
        cause: Box<Failure>,
    },
    /// A policy would cut off fail-safe ports.
    #[error(
        "{policy} would cut off a fail-safe port of the cluster:\n  {}",
        .found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n  ")
    )]
    CutsOffPorts {
        /// The policy's name in messages.
        policy: String,
        /// The ports that would be cut off.
        found: Vec<CutOff>,
    },
    /// A policy would cut off live flows, and `--keep-flows` was given.
    #[error("{flows}")]
    CutsOffFlows {
        /// The report of the flows that would be cut off.
        flows: String,
    },
    /// The history cannot show all allowed flows, and `--keep-flows` was given.
    #[error("--keep-flows: {gaps}")]
    UncheckedFlows {
        /// What the flow history lacks.
        gaps: String,
    },
    /// `policy learn --replace` names a rule that it cannot replace.
    #[error("--replace: {0}")]
    Replace(#[from] dsi_advisor::rule_text::ReplaceError),
    /// An earlier policy must be confirmed or rolled back first.
    #[error("policy {version} is awaiting confirmation")]
    Unconfirmed { version: u64 },
    /// The policy was rolled back, by its deadline or by an administrator.
    #[error(
        "policy {version} was rolled back at {since}: policy {way_back} restored the previous content"
    )]
    TakenBack {
        version: u64,
        /// The version of the rollback policy.
        way_back: u64,
        /// When the policy was rolled back, in RFC 3339.
        since: String,
    },
    /// No policy awaits confirmation, or another version than the named one does.
    #[error("{}", match (.version, .waits) {
        (Some(version), Some(waits)) => {
            format!("policy {version} is not awaiting confirmation, but policy {waits} is")
        }
        (Some(version), None) => format!("policy {version} is not awaiting confirmation"),
        (None, _) => "no policy is awaiting confirmation".to_owned(),
    })]
    NothingToConfirm {
        /// The policy version that the administrator named.
        version: Option<u64>,
        /// The policy version that awaits confirmation.
        waits: Option<u64>,
    },
    /// No policy is on canary nodes.
    #[error("no canary is in progress")]
    NoCanary,
    /// The first policy cannot require confirmation, because there is nothing to roll back to.
    #[error("there is no active policy to roll back to")]
    NoRollbackPolicy,
    /// There is no earlier policy to roll back to.
    #[error("{}", match .newest {
        Some(newest) => format!("no policy before policy {newest} has different content"),
        None => "no policy has been applied yet".to_owned(),
    })]
    NothingEarlier {
        /// The newest version, if there is one.
        newest: Option<u64>,
    },
    /// The image cannot be signed.
    #[error("signing the policy: {0}")]
    Signing(SignatureError),
    /// Nodes have newer policies than the server, and would keep them.
    #[error(
        "the server's newest policy is {newest}, but these nodes have newer ones and would keep them: {}",
        .nodes.join(", ")
    )]
    NodesAhead {
        /// The server's newest policy version.
        newest: u64,
        /// The next policy version, above those that the nodes have.
        next: u64,
        /// The nodes that are ahead of the server, each with its policy version.
        nodes: Vec<String>,
    },
    /// Not every node has the policy.
    #[error("policy {version} is not active on {}", .nodes.join(", "))]
    NotInForce {
        version: u64,
        /// The nodes that lack the policy, each with the reason.
        nodes: Vec<String>,
    },
    /// Fewer nodes have the policy than the quorum requires.
    #[error(
        "policy {version} is stored, but active on only {found} of the {needed} nodes that the quorum requires"
    )]
    NoQuorum {
        version: u64,
        /// The number of nodes that the quorum requires.
        needed: usize,
        /// The number of nodes that have the policy.
        found: usize,
    },
    /// Some nodes have not confirmed that a node was removed or quarantined.
    #[error("{change}, but not yet rejected by {}", .nodes.join(", "))]
    NotRejected {
        /// The change in words, such as "`colby` is removed".
        change: String,
        nodes: Vec<String>,
    },
    /// Some addresses of a removed or quarantined node are not blocked.
    #[error("{change}, but it still counts as `outside` at {}", .addresses.join(", "))]
    StillOutside {
        /// The change in words.
        change: String,
        addresses: Vec<String>,
    },
    /// Fewer nodes reject a removed or quarantined node than the quorum requires.
    #[error(
        "{change}, but rejected by only {found} of the {needed} nodes that the quorum requires"
    )]
    RejectedByTooFew {
        /// The change in words.
        change: String,
        needed: usize,
        found: usize,
    },
    /// Some connected nodes have not confirmed that a node was restored.
    #[error("`{name}` is restored, but still rejected by {}", .nodes.join(", "))]
    StillRejected { name: String, nodes: Vec<String> },
    /// Some nodes have not confirmed the new phase.
    #[error("not yet in phase {phase}: {}", .nodes.join(", "))]
    NotInPhaseYet { phase: String, nodes: Vec<String> },
    /// The command needs the whole policy.
    #[error("this needs the whole policy, but you are limited to some zones")]
    Limited,
    /// A server of release 1.1.0 would ignore a limit, and grant all zones.
    #[error("the servers are too old to limit administrators to zones; upgrade them to 2.0.0")]
    OldServers,
    /// A change of the zones in quarantine has not taken effect on these nodes.
    #[error("the change is stored, but not in force on {}", .nodes.join(", "))]
    QuarantineNotInForce { nodes: Vec<String> },
    /// Nodes have not confirmed a change of addresses or network settings.
    #[error("the change is stored, but not yet applied on {}", .nodes.join(", "))]
    NotAppliedYet { nodes: Vec<String> },
    /// Labelled packets do not arrive on some network paths between nodes.
    #[error("labelled packets do not arrive on {count} of the paths")]
    PathsFailed {
        /// The number of failed paths.
        count: usize,
    },
    /// Connected nodes have not measured their network paths in time.
    #[error("no measurements from {}", .nodes.join(", "))]
    PathsUnanswered { nodes: Vec<String> },
    /// The key rotation has not finished.
    #[error("the new keys are not yet in use on {}", .nodes.join(", "))]
    KeysNotInUse { nodes: Vec<String> },
    /// A node that the cluster does not have.
    #[error("unknown node `{name}`")]
    UnknownNode {
        /// The node's name as it was typed.
        name: String,
    },
    /// No removed node of this name has blocked addresses.
    #[error("no removed node `{name}` has blocked addresses")]
    NotBlocked { name: String },
    /// A release names a node that has not been removed.
    #[error(
        "SnID {snid} is the member `{name}`; to release it, run `dsictl node remove {name} --release FILE`"
    )]
    StillAMember { name: String, snid: u32 },
    /// A filter on the command line is invalid.
    #[error("invalid {option}: {problem}")]
    Filter {
        /// The command-line option with the invalid value.
        option: &'static str,
        /// What is wrong with the option's value, and the fix.
        problem: String,
    },
    /// A ScID was given by name, but there is no policy to look the name up in.
    #[error("cannot resolve the name `{name}` to a ScID without a policy")]
    NameWithoutPolicy { name: String },
    /// A zone that has no SPIFFE identity.
    #[error("no zone `{name}` has an identity")]
    NoIdentity {
        /// The zone's name or ScID.
        name: String,
    },
    /// A zone name that the policy does not declare.
    #[error("{} declares no zone `{name}`", policy.display())]
    UnknownName {
        name: String,
        policy: PathBuf,
        /// The names that the policy declares.
        known: Vec<String>,
    },
    /// `policy infer --unit` names no installed service.
    #[error("no installed service is called `{name}`")]
    UnknownService { name: String },
    /// No policy can be inferred.
    #[error(transparent)]
    Infer(#[from] InferError),
    /// NetworkPolicy files cannot be translated.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// A system call failed.
    #[error("{action}: {source}")]
    System {
        /// The operation that failed, in words.
        action: &'static str,
        source: io::Error,
    },
    /// `run`: the program cannot be executed.
    #[error("{command}: {source}")]
    Execute { command: String, source: io::Error },
    /// The cluster could not be created.
    #[error("creating the cluster: {0}")]
    Bootstrap(#[from] InitError),
    /// `bench` has no measurement.
    #[error(transparent)]
    Bench(#[from] BenchError),
}

impl Failure {
    /// The error for a profile whose key belongs to none of `signers`.
    pub fn not_a_signer(signers: &Signers) -> Self {
        Self::NotASigner {
            known: signers.list().iter().map(|s| s.name.clone()).collect(),
        }
    }

    /// The error for a key in a PKCS #11 token that cannot be used.
    pub fn token(error: TokenError) -> Self {
        Self::Token(Box::new(error))
    }

    /// Makes an error say that `change` is stored, unless it does already.
    pub fn after_storing(change: &str) -> impl FnOnce(Self) -> Self {
        move |cause| match cause.exit() {
            Exit::NotInForce => cause,
            _ => Self::AfterStoring {
                change: change.to_owned(),
                cause: Box::new(cause),
            },
        }
    }

    /// Whether the leader has become unreachable, or has stepped down.
    pub fn is_lost_connection(&self) -> bool {
        matches!(self, Self::Server { status, .. } if status.code() == tonic::Code::Unavailable)
    }

    /// Converts the server's refusal of `action`.
    pub fn server(action: &'static str) -> impl FnOnce(tonic::Status) -> Self {
        move |status| Self::Server { action, status }
    }
}
