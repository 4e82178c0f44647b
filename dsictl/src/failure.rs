// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The errors of all commands, with their messages. `exit_code` gives each its exit code, and `help` its advice.

mod exit_code;
mod help;

use std::{io, net::IpAddr, path::PathBuf};

use dsi_advisor::{
    event::denial::EventError, import::ImportError, infer::InferError, policy::AnalysisError,
};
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
use ssd::{
    ops::bootstrap::InitError,
    state::journal::{JournalError, NoHead},
};

use crate::{exit::Exit, file_label::LabelError, pkcs11::TokenError};

/// The request to apply a policy, in whose refusals an invalid argument is an invalid policy.
pub const APPLYING: &str = "applying the policy";

/// The request for one event.
pub const EXPLAINING: &str = "looking up the event";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The kernel module refused or is not there.
    #[error(transparent)]
    Module(#[from] NetlinkError),
    /// The profile cannot be used.
    #[error("{source}")]
    Profile {
        /// Its directory.
        directory: PathBuf,
        /// Why.
        source: ProfileError,
    },
    /// A file of the policy signer cannot be read.
    #[error("policy signer: {source}")]
    SignerFile {
        /// Why.
        source: FileError,
    },
    /// The policy signer cannot be used.
    #[error("{}: {source}", path.display())]
    Signer {
        /// File of its key.
        path: PathBuf,
        /// Why.
        source: SignatureError,
    },
    /// A signer's key in a token cannot be used.
    #[error("policy signer: {0}")]
    Token(Box<TokenError>),
    /// The signer's key is in a token, and a new one is not made there.
    #[error("the signer's key is in a PKCS #11 token, where dsictl cannot generate a new one")]
    KeyInToken,
    /// The profile's key was to be changed, and another one is named.
    #[error(
        "`signer rotate` replaces the profile's key, but a different signing key was specified"
    )]
    OtherKey,
    /// A root's key would be overwritten.
    #[error("{}: a root already exists; choose another directory", path.display())]
    RootExists {
        /// Its key.
        path: PathBuf,
    },
    /// A certificate cannot be read.
    #[error("{}: {source}", path.display())]
    Certificate {
        /// Its file.
        path: PathBuf,
        /// Why.
        source: PkiError,
    },
    /// Who signs policies by the server's word does not follow from the anchor.
    #[error("cannot trust the policy signers that the server reports: {source}")]
    SignersUntrusted {
        /// Why.
        source: SignersError,
    },
    /// The signers cannot be changed like this.
    #[error(transparent)]
    Signers(SignersError),
    /// A signer that the cluster does not have.
    #[error("unknown policy signer `{name}`; the cluster's signers are: {}", .known.join(", "))]
    UnknownSigner {
        /// As it was written.
        name: String,
        /// Those that it has.
        known: Vec<String>,
    },
    /// A name that another signer has.
    #[error("policy signer `{name}` already exists")]
    SignerNamed {
        /// The name.
        name: String,
    },
    /// The profile's key signs no policies of the cluster.
    #[error("this profile's key is not a policy signer; the cluster's signers are: {}", .known.join(", "))]
    NotASigner {
        /// Those that it has.
        known: Vec<String>,
    },
    /// A policy lacks signatures, and `--require-applied` was given.
    #[error("policy {version} was not applied, because it needs more signatures")]
    NeedsSignatures {
        /// Its version.
        version: u64,
    },
    /// The last signer may not submit what they signed.
    #[error("all signatures are saved in {}, but the server refused it: {}", file.display(), .status.message())]
    NotSubmitted {
        /// The command whose `sign` submits the file.
        noun: &'static str,
        /// The signed file.
        file: PathBuf,
        /// The refusal.
        status: tonic::Status,
    },
    /// The server would take a canary for all nodes.
    #[error(
        "the server's release does not support canaries and would send the policy to all nodes; nothing was applied"
    )]
    NoCanaries,
    /// The server has made a token for a server.
    #[error(
        "the server's release does not support arbiters; it created a token for a full server, which was discarded"
    )]
    NoArbiters,
    /// A file holds nothing that can be signed.
    #[error("{}: {detail}", path.display())]
    NothingToSign {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        detail: String,
    },
    /// Not every connected node's kernel knows the new signers.
    #[error("the new policy signers have not yet reached {}", .nodes.join(", "))]
    SignersNotKnown {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// The server's policy is not one that the policy signers signed.
    #[error("cannot trust policy {version} as received from the server: {source}")]
    Untrusted {
        /// Its version.
        version: u64,
        /// Why.
        source: PolicyError,
    },
    /// The administrator's certificate is over.
    #[error("your certificate expired at {ended}, so the servers no longer accept it")]
    CertificateEnded {
        /// When, RFC 3339.
        ended: String,
    },
    /// No server answered.
    #[error("{source}")]
    Unreachable {
        /// Why.
        source: ConnectError,
        /// Why the connection was not management's, if it was not.
        management: Option<String>,
    },
    /// The server refused.
    #[error("{action}: {}", .status.message())]
    Server {
        /// What was asked.
        action: &'static str,
        /// Its answer.
        status: tonic::Status,
    },
    /// The server answered what cannot be.
    #[error("unexpected response from the server: {detail}")]
    Protocol {
        /// What is wrong with it.
        detail: String,
    },
    /// A label cannot be read or changed.
    #[error(transparent)]
    Label(#[from] LabelError),
    /// Some files of several could not be handled; each was reported.
    #[error("{failed} of {total} files failed")]
    SomeFiles {
        /// How many failed.
        failed: usize,
        /// Of how many.
        total: usize,
        /// The gravest of their exit codes.
        exit: Exit,
    },
    /// Two arguments are `-`.
    #[error("`-` was given twice, but standard input can be read only once")]
    StdinTwice,
    /// An included file is somewhere else.
    #[error("{}: resolves to a file outside the directory of the policy that includes it", path.display())]
    IncludeOutside {
        /// Its path.
        path: PathBuf,
    },
    /// A file is where one is to be written.
    #[error("{}: already exists", path.display())]
    InTheWay {
        /// Its path.
        path: PathBuf,
    },
    /// The policy has faults.
    #[error("{0}")]
    Diagnostics(Box<Diagnostics>),
    /// A question, or a file of expectations, has faults.
    #[error("{0}")]
    Questions(Box<Diagnostics>),
    /// What is to be explained is no refusal.
    #[error("{0}")]
    NotARefusal(EventError),
    /// A line of a file of events is none.
    #[error("{}:{line}: {fault}", file.display())]
    NoEvent {
        /// The file.
        file: PathBuf,
        /// The line.
        line: usize,
        /// What is wrong with it.
        fault: EventError,
    },
    /// A token to join with is none.
    #[error(transparent)]
    JoinToken(dsi_enrolment::token::TokenError),
    /// A key or its request could not be made.
    #[error(transparent)]
    Key(PkiError),
    /// The journal is not what it was.
    #[error("{0}")]
    Journal(JournalError),
    /// What the profile remembers of the journal is damaged.
    #[error("{}: {source}", file.display())]
    JournalHead {
        /// The file.
        file: PathBuf,
        /// What is wrong with it.
        source: NoHead,
    },
    /// The rules that were learned are none that can be proposed.
    #[error("{policy}: {source}")]
    Proposal {
        /// The policy that they are for.
        policy: String,
        /// Why not.
        source: Box<ProposalError>,
    },
    /// The policy cannot be asked.
    #[error(transparent)]
    Analysis(#[from] AnalysisError),
    /// Why a command has no answer, of those that end with 1 to say no.
    #[error(transparent)]
    Unanswered(Box<Failure>),
    /// The policy gives no image.
    #[error("{}: {source}", file.display())]
    Compile {
        /// The policy.
        file: PathBuf,
        /// Why.
        source: CompileError,
    },
    /// A policy of the server is none any more.
    #[error("this release of dsictl cannot compile policy {version}; nothing was applied")]
    NoLongerCompiles {
        /// Its version.
        version: u64,
        /// Its faults, or why it gives no image.
        cause: Box<Failure>,
    },
    /// A policy would cut off the administrator who applies it.
    #[error(
        "{policy} would cut off this SSH session, from {client} to {server}:\n  {}",
        .reasons.join("\n  ")
    )]
    CutsOff {
        /// What the policy is called.
        policy: String,
        /// Where he is.
        client: IpAddr,
        /// Where the session ends.
        server: String,
        /// What it lacks.
        reasons: Vec<String>,
        /// Rules that would give it.
        rules: Vec<String>,
    },
    /// A policy would put login services in a zone.
    #[error("{policy} would put a login service in a zone:\n  {}", .workloads.join("\n  "))]
    ConfinesLogin {
        /// What the policy is called.
        policy: String,
        /// The workloads that select one.
        workloads: Vec<String>,
    },
    /// A policy would cut off ports that none may.
    #[error(
        "{policy} would cut off a fail-safe port of the cluster:\n  {}",
        .found.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n  ")
    )]
    CutsOffPorts {
        /// What the policy is called.
        policy: String,
        /// The ports.
        found: Vec<CutOff>,
    },
    /// A policy would cut off live flows, and `--keep-flows` was given.
    #[error("{flows}")]
    CutsOffFlows {
        /// The report.
        flows: String,
    },
    /// The history cannot show all allowed flows, and `--keep-flows` was given.
    #[error("--keep-flows: {gaps}")]
    UncheckedFlows {
        /// What the history lacks.
        gaps: String,
    },
    /// `policy learn --replace` names a rule that it cannot replace.
    #[error("--replace: {0}")]
    Replace(#[from] dsi_advisor::rule_text::ReplaceError),
    /// A policy has to be confirmed or taken back first.
    #[error("policy {version} is awaiting confirmation")]
    Unconfirmed {
        /// Its version.
        version: u64,
    },
    /// The time to confirm it is out, or it was taken back.
    #[error(
        "policy {version} was rolled back at {since}: policy {way_back} restored the previous content"
    )]
    TakenBack {
        /// Its version.
        version: u64,
        /// The version in its place.
        way_back: u64,
        /// RFC 3339.
        since: String,
    },
    /// No policy waits, or another one.
    #[error("{}", match (.version, .waits) {
        (Some(version), Some(waits)) => {
            format!("policy {version} is not awaiting confirmation, but policy {waits} is")
        }
        (Some(version), None) => format!("policy {version} is not awaiting confirmation"),
        (None, _) => "no policy is awaiting confirmation".to_owned(),
    })]
    NothingToConfirm {
        /// The version that was named.
        version: Option<u64>,
        /// The one that waits.
        waits: Option<u64>,
    },
    /// No policy is tried out by some nodes.
    #[error("no canary is in progress")]
    NoCanary,
    /// The first policy cannot be one that has to be confirmed.
    #[error("there is no active policy to roll back to")]
    NoWayBack,
    /// There is no policy to go back to.
    #[error("{}", match .newest {
        Some(newest) => format!("no policy before policy {newest} has different content"),
        None => "no policy has been applied yet".to_owned(),
    })]
    NothingEarlier {
        /// The newest, if there is one.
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
        /// The newest of the server.
        newest: u64,
        /// The version above those of the nodes.
        next: u64,
        /// The nodes, each with its policy.
        nodes: Vec<String>,
    },
    /// Not every connected node has the policy.
    #[error("policy {version} is not active on {}", .nodes.join(", "))]
    NotInForce {
        /// Its version.
        version: u64,
        /// The nodes, each with its reason.
        nodes: Vec<String>,
    },
    /// Fewer have it than were asked for.
    #[error(
        "policy {version} is stored, but active on only {found} of the {needed} nodes that the quorum requires"
    )]
    NoQuorum {
        /// Its version.
        version: u64,
        /// So many were asked for.
        needed: usize,
        /// So many have it.
        found: usize,
    },
    /// Not every connected node has heard that one was expelled, held off or taken back.
    #[error("`{name}` {standing} by {}", .nodes.join(", "))]
    NotToldYet {
        /// Its name.
        name: String,
        /// What it is, and not yet.
        standing: &'static str,
        /// The nodes.
        nodes: Vec<String>,
    },
    /// Nodes have not said that they are in the phase.
    #[error("not yet in phase {phase}: {}", .nodes.join(", "))]
    NotInPhaseYet {
        /// The phase.
        phase: String,
        /// The nodes.
        nodes: Vec<String>,
    },
    /// Nodes have not confirmed a change of addresses or network settings.
    #[error("the change is stored, but not yet applied on {}", .nodes.join(", "))]
    NotAppliedYet {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// Labelled packets do not arrive on some paths.
    #[error("labelled packets do not arrive on {count} of the paths")]
    PathsFailed {
        /// How many.
        count: usize,
    },
    /// Connected nodes have not measured their paths in time.
    #[error("no measurements from {}", .nodes.join(", "))]
    PathsUnanswered {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// The change of keys has not come to its end.
    #[error("the new keys are not yet in use on {}", .nodes.join(", "))]
    KeysNotInUse {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// A node that the cluster does not have.
    #[error("unknown node `{name}`")]
    UnknownNode {
        /// As it was written.
        name: String,
    },
    /// A filter on the command line is invalid.
    #[error("invalid {option}: {problem}")]
    Filter {
        /// The option.
        option: &'static str,
        /// What is wrong with its value, and the fix.
        problem: String,
    },
    /// A ScID by name, without the policy that names it.
    #[error("cannot resolve the name `{name}` to a ScID without a policy")]
    NameWithoutPolicy {
        /// The name.
        name: String,
    },
    /// A zone that is not among those with an identity.
    #[error("no zone `{name}` has an identity")]
    NoIdentity {
        /// Its name or ScID.
        name: String,
    },
    /// A name that the policy does not give.
    #[error("{} declares no zone `{name}`", policy.display())]
    UnknownName {
        /// The name.
        name: String,
        /// The policy.
        policy: PathBuf,
        /// Names that it gives.
        known: Vec<String>,
    },
    /// No policy can be inferred.
    #[error(transparent)]
    Infer(#[from] InferError),
    /// NetworkPolicy files cannot be translated.
    #[error(transparent)]
    Import(#[from] ImportError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The operating system refused.
    #[error("{action}: {source}")]
    System {
        /// What was attempted.
        action: &'static str,
        /// Why.
        source: io::Error,
    },
    /// `run`: the program cannot be executed.
    #[error("{command}: {source}")]
    Execute {
        /// The program.
        command: String,
        /// Why.
        source: io::Error,
    },
    /// The cluster could not be made.
    #[error("creating the cluster: {0}")]
    Bootstrap(#[from] InitError),
}

impl Failure {
    /// The profile's signer is none of these.
    pub fn not_a_signer(signers: &Signers) -> Self {
        Self::NotASigner {
            known: signers.list().iter().map(|s| s.name.clone()).collect(),
        }
    }

    /// A key in a token that cannot be used.
    pub fn token(error: TokenError) -> Self {
        Self::Token(Box::new(error))
    }

    /// A refusal by the server.
    pub fn server(action: &'static str) -> impl FnOnce(tonic::Status) -> Self {
        move |status| Self::Server { action, status }
    }
}
