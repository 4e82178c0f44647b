// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! What can go wrong, said once: the sentence, what to do about it, and the exit code.

use std::{io, net::IpAddr, path::PathBuf, process::ExitCode};

use dsi_proto::{
    files::FileError,
    netlink::NetlinkError,
    pki::PkiError,
    policy::PolicyFault,
    profile::ProfileError,
    signature::SignatureError,
    signers::{Signers, SignersFault},
    tls::ConnectError,
};
use dsp_schema::{
    CompileError, Faults,
    foresight::{CutOff, ForesightError, ProposalError},
};
use ssd::{
    bootstrap::InitError,
    journal::{Fault, NoHead},
};
use tonic::Code;

use crate::{event::NotARefusal, infer::InferError, label::LabelError, token::TokenError};

/// The exit codes that scripts rely on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Done.
    Ok = 0,
    /// Refused or failed.
    Failed = 1,
    /// The command line is wrong. Of `policy can`, `test` and `diff` also that there is no answer.
    Usage = 2,
    /// No server, or no module, could be reached.
    Unreachable = 3,
    /// The policy is invalid.
    InvalidPolicy = 4,
    /// Not permitted.
    NotPermitted = 5,
    /// `run`: the command was found but could not be executed.
    CannotExecute = 126,
    /// `run`: the command was not found.
    NoCommand = 127,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// The request to apply a policy, in whose refusals an invalid argument is an invalid policy.
pub const APPLYING: &str = "applying the policy";

/// The request for one event.
pub const EXPLAINING: &str = "looking the event up";

/// Why a command did not do what it was told.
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
    #[error("the signer's key is in a token, where dsictl makes none")]
    KeyInToken,
    /// The profile's key was to be changed, and another one is named.
    #[error(
        "`signer rotate` changes the key of the profile, and another key is named to sign with"
    )]
    OtherKey,
    /// A root's key would be overwritten.
    #[error("{}: there is a root already; name another directory", path.display())]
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
    #[error("the policy signers, as the server names them, are not to be trusted: {source}")]
    SignersUntrusted {
        /// Why.
        source: SignersFault,
    },
    /// The signers cannot be changed like this.
    #[error(transparent)]
    Signers(SignersFault),
    /// A signer that the cluster does not have.
    #[error("the cluster has no policy signer `{name}`: it has {}", .known.join(", "))]
    UnknownSigner {
        /// As it was written.
        name: String,
        /// Those that it has.
        known: Vec<String>,
    },
    /// A name that another signer has.
    #[error("the cluster has a policy signer `{name}` already")]
    SignerNamed {
        /// The name.
        name: String,
    },
    /// The profile's key signs no policies of the cluster.
    #[error("the signer of this profile is none of the cluster's: it has {}", .known.join(", "))]
    NotASigner {
        /// Those that it has.
        known: Vec<String>,
    },
    /// The server would take a canary for all nodes.
    #[error(
        "the server's release knows no canaries, and would give the policy to all nodes: nothing is applied"
    )]
    NoCanaries,
    /// The server has made a token for a server.
    #[error(
        "the server's release knows no arbiters, and has made a token for a server: it is not given out"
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
    #[error("the new policy signers are not known yet to {}", .nodes.join(", "))]
    SignersNotKnown {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// The server's policy is not one that the policy signers signed.
    #[error("policy {version}, as the server gave it, is not to be trusted: {source}")]
    Untrusted {
        /// Its version.
        version: u64,
        /// Why.
        source: PolicyFault,
    },
    /// The administrator's certificate is over.
    #[error("your certificate ended at {ended}, and no server takes it any more")]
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
    #[error("the server's answer is not understood: {detail}")]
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
    #[error("`-` is given twice, and standard input can be read only once")]
    StdinTwice,
    /// An included file is somewhere else.
    #[error("{}: leads out of the directory of the policy that includes it", path.display())]
    IncludeOutside {
        /// Its path.
        path: PathBuf,
    },
    /// A file is where one is to be written.
    #[error("{}: is there already", path.display())]
    InTheWay {
        /// Its path.
        path: PathBuf,
    },
    /// The policy has faults.
    #[error("{0}")]
    Faults(Box<Faults>),
    /// A question, or a file of expectations, has faults.
    #[error("{0}")]
    Questions(Box<Faults>),
    /// What is to be explained is no refusal.
    #[error("{0}")]
    NotARefusal(NotARefusal),
    /// A line of a file of events is none.
    #[error("{}:{line}: {fault}", file.display())]
    NoEvent {
        /// The file.
        file: PathBuf,
        /// The line.
        line: usize,
        /// What is wrong with it.
        fault: NotARefusal,
    },
    /// A token to join with is none.
    #[error(transparent)]
    JoinToken(dsi_proto::token::TokenError),
    /// A key or its request could not be made.
    #[error(transparent)]
    Key(PkiError),
    /// The journal is not what it was.
    #[error("{0}")]
    Journal(Fault),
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
    #[error("{policy}: {source}")]
    Foresight {
        /// What it is called.
        policy: String,
        /// Why.
        source: ForesightError,
    },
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
    #[error(
        "the content of policy {version} is refused by this release of dsictl; nothing was applied"
    )]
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
    /// A policy has to be confirmed or taken back first.
    #[error("policy {version} waits for its confirmation")]
    Unconfirmed {
        /// Its version.
        version: u64,
    },
    /// The time to confirm it is out, or it was taken back.
    #[error(
        "policy {version} was taken back: policy {way_back}, which says what was in force before it, is in its place \
         since {since}"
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
            format!("policy {version} does not wait for a confirmation, policy {waits} does")
        }
        (Some(version), None) => format!("policy {version} does not wait for a confirmation"),
        (None, _) => "no policy waits for a confirmation".to_owned(),
    })]
    NothingToConfirm {
        /// The version that was named.
        version: Option<u64>,
        /// The one that waits.
        waits: Option<u64>,
    },
    /// No policy is tried out by some nodes.
    #[error("no policy has a canary")]
    NoCanary,
    /// The first policy cannot be one that has to be confirmed.
    #[error("there is no policy in force to go back to")]
    NoWayBack,
    /// There is no policy to go back to.
    #[error("{}", match .newest {
        Some(newest) => format!("there is no policy with another content before policy {newest}"),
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
        "the server's newest policy is {newest}, and nodes have newer ones, which they would keep: {}",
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
    #[error("policy {version} is not in force on {}", .nodes.join(", "))]
    NotInForce {
        /// Its version.
        version: u64,
        /// The nodes, each with its reason.
        nodes: Vec<String>,
    },
    /// Fewer have it than were asked for.
    #[error("policy {version} is stored, and in force on {found} nodes; the quorum is {needed}")]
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
    #[error("not in phase {phase} yet: {}", .nodes.join(", "))]
    NotInPhaseYet {
        /// The phase.
        phase: String,
        /// The nodes.
        nodes: Vec<String>,
    },
    /// The change of keys has not come to its end.
    #[error("the new keys are not in use yet on {}", .nodes.join(", "))]
    KeysNotInUse {
        /// The nodes.
        nodes: Vec<String>,
    },
    /// A node that the cluster does not have.
    #[error("the cluster has no node `{name}`")]
    UnknownNode {
        /// As it was written.
        name: String,
    },
    /// A ScID by name, without the policy that names it.
    #[error("`{name}` is a name, and no policy says which ScID has it")]
    NameWithoutPolicy {
        /// The name.
        name: String,
    },
    /// A name that the policy does not give.
    #[error("{} names no context `{name}`", policy.display())]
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
    #[error("making the cluster: {0}")]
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

    /// How the program ends.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Module(error) => module_exit(error),
            Self::Profile {
                source: ProfileError::File(error),
                ..
            }
            | Self::SignerFile { source: error } => file_exit(error),
            Self::File(error) => file_exit(error),
            Self::Bootstrap(InitError::File(error)) => file_exit(error),
            Self::Bootstrap(InitError::Name(_)) => Exit::Usage,
            Self::CertificateEnded { .. } => Exit::NotPermitted,
            Self::Unreachable { .. } => Exit::Unreachable,
            Self::Server { action, status } => match status.code() {
                Code::Unavailable | Code::DeadlineExceeded => Exit::Unreachable,
                Code::InvalidArgument if *action == APPLYING => Exit::InvalidPolicy,
                Code::PermissionDenied | Code::Unauthenticated => Exit::NotPermitted,
                _ => Exit::Failed,
            },
            Self::Token(error) => match **error {
                TokenError::Uri { .. } => Exit::Usage,
                TokenError::WrongPin { .. } | TokenError::NoPin { .. } => Exit::NotPermitted,
                _ => Exit::Failed,
            },
            Self::KeyInToken | Self::OtherKey | Self::StdinTwice => Exit::Usage,
            Self::RootExists { .. } => Exit::Failed,
            Self::Label(error) => error.exit(),
            Self::SomeFiles { exit, .. } => *exit,
            Self::Faults(_)
            | Self::IncludeOutside { .. }
            | Self::Compile { .. }
            | Self::Foresight { .. }
            | Self::NoLongerCompiles { .. } => Exit::InvalidPolicy,
            Self::Unanswered(cause) => match cause.exit() {
                Exit::Failed => Exit::Usage,
                other => other,
            },
            Self::Questions(_)
            | Self::NotARefusal(_)
            | Self::NoEvent { .. }
            | Self::NameWithoutPolicy { .. }
            | Self::UnknownName { .. } => Exit::Usage,
            Self::Infer(InferError::Read { source, .. })
                if source.kind() == io::ErrorKind::PermissionDenied =>
            {
                Exit::NotPermitted
            }
            Self::Execute { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                Exit::NoCommand
            }
            Self::Execute { .. } => Exit::CannotExecute,
            Self::System { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                Exit::NotPermitted
            }
            Self::UnknownSigner { .. } | Self::SignerNamed { .. } => Exit::Usage,
            Self::NotASigner { .. } => Exit::NotPermitted,
            Self::Profile { .. }
            | Self::Signer { .. }
            | Self::Certificate { .. }
            | Self::SignersUntrusted { .. }
            | Self::Signers(_)
            | Self::NothingToSign { .. }
            | Self::SignersNotKnown { .. }
            | Self::Untrusted { .. }
            | Self::NothingEarlier { .. }
            | Self::CutsOff { .. }
            | Self::CutsOffPorts { .. }
            | Self::ConfinesLogin { .. }
            | Self::Unconfirmed { .. }
            | Self::TakenBack { .. }
            | Self::NothingToConfirm { .. }
            | Self::NoWayBack
            | Self::NoCanary
            | Self::NoCanaries
            | Self::NoArbiters
            | Self::Protocol { .. }
            | Self::Signing(_)
            | Self::InTheWay { .. }
            | Self::NodesAhead { .. }
            | Self::NotInForce { .. }
            | Self::NoQuorum { .. }
            | Self::NotToldYet { .. }
            | Self::NotInPhaseYet { .. }
            | Self::KeysNotInUse { .. }
            | Self::Proposal { .. }
            | Self::UnknownNode { .. }
            | Self::System { .. }
            | Self::Infer(_)
            | Self::JoinToken(_)
            | Self::Key(_)
            | Self::Journal(_)
            | Self::JournalHead { .. }
            | Self::Bootstrap(_) => Exit::Failed,
        }
    }

    /// What to do about it, if there is more to say than the sentence says.
    pub fn help(&self) -> Option<String> {
        let help = match self {
            Self::Module(NetlinkError::ModuleNotLoaded) => {
                "the module is built by `make module`; `lsmod | grep dsm` shows whether it is loaded".to_owned()
            }
            Self::Profile { directory, source: ProfileError::File(error) } if error.is_not_found() => format!(
                "`dsictl cluster init` makes a profile; if yours is not in {}, name it with --profile or DSI_PROFILE",
                directory.display()
            ),
            Self::SignerFile { source } if source.is_not_found() => {
                "only a profile that holds the policy signer's signer.key and anchor.der can sign policies".to_owned()
            }
            Self::Token(error) => return error.help(),
            Self::KeyInToken => {
                "make one there (`pkcs11-tool --login --keypairgen --key-type EC:prime256v1 --label NEW --id ID`, label and id \
                 being no other key's), and name it: `dsictl signer rotate --key 'pkcs11:object=NEW'`"
                    .to_owned()
            }
            Self::OtherKey => {
                "nothing was changed; leave out --signer-key, and unset DSI_SIGNER_KEY, to change the profile's own key; to have \
                 another one in the place of the named key, run it with the profile that this is the key of (--profile)"
                    .to_owned()
            }
            Self::CertificateEnded { .. } => {
                "take the profile's admin.pem to one of the servers, where root renews it (`ssd renew-administrator admin.pem`), and \
                 back; or have a security officer remove you and add you again (`dsictl admin`)"
                    .to_owned()
            }
            Self::Unreachable { management: Some(reason), .. } => format!(
                "the kernel module is loaded and may have refused the connection, for dsictl could not take \
                 management's ScID ({reason}); run it as root"
            ),
            Self::Unreachable { management: None, .. } => {
                "is ssd running there? `systemctl status ssd`, and its address in the profile's cluster.json".to_owned()
            }
            Self::Server { action, status } => match status.code() {
                Code::Unauthenticated => {
                    "this needs an administrator's certificate of this cluster (admin.pem of the profile)".to_owned()
                }
                Code::FailedPrecondition if *action == APPLYING => {
                    "`dsictl policy history` and `dsictl status` show what the server holds; then try again".to_owned()
                }
                Code::NotFound if *action == EXPLAINING => {
                    "`dsictl audit tail --replay 20` shows the newest with their ids; of older ones the server keeps two \
                     files ([audit] in ssd.toml). A line of the kernel's log is explained without the server having it: \
                     `journalctl -k | grep ID | dsictl explain -`"
                        .to_owned()
                }
                Code::Unavailable => "the connection broke; try again".to_owned(),
                _ => return None,
            },
            Self::IncludeOutside { .. } => {
                "put the file itself there, not a link: what is signed has to be what lies beside the policy".to_owned()
            }
            Self::InTheWay { .. } => "nothing was written; name an empty directory".to_owned(),
            Self::NotASigner { .. } => {
                "`dsictl signer create` makes a key, and a signer adds it with `dsictl signer add`".to_owned()
            }
            Self::SignersNotKnown { .. } => {
                "the server goes on telling them; `dsictl node list` shows what went wrong on a node".to_owned()
            }
            Self::Untrusted { .. } | Self::SignersUntrusted { .. } => {
                "do not use it; compare the profile's anchor.der with that of another administrator".to_owned()
            }
            Self::Proposal { source, .. } if matches!(**source, ProposalError::Foresight(_)) => {
                "there may be too many ports of one address: --any-port, --ipv4-networks and --ipv6-networks make fewer rules".to_owned()
            }
            Self::Journal(Fault::CutShort { .. } | Fault::Rewritten { .. }) => {
                "was the servers' store restored from a backup? Then what was done since is in nobody's journal: remove \
                 journal.head from the profile to go on from here; if it was not, somebody has tampered with it"
                    .to_owned()
            }
            Self::Journal(_) => {
                "somebody has tampered with it, or the file is damaged; compare it with what another server has, or with a \
                 copy of `dsictl --json journal ls`"
                    .to_owned()
            }
            Self::NotARefusal(_) => {
                "an event's id ends each line of `dsictl audit tail`; `journalctl -k | grep dsm:` shows the lines of this node".to_owned()
            }
            Self::Label(error) => return error.help(),
            Self::Infer(error) => error.help()?.to_owned(),
            Self::Unanswered(cause) => return cause.help(),
            Self::NoLongerCompiles { version, .. } => format!(
                "`dsictl policy show {version} --xml > {version}.xml`, mend it, and `dsictl policy apply {version}.xml`"
            ),
            Self::CutsOff { rules, .. } => {
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("this would keep it: {}; or ", rules.concat()),
                };
                format!(
                    "{add}let all nodes go back by themselves: --confirm-within 2m; --force applies it all the same"
                )
            }
            Self::CutsOffPorts { found, .. } => {
                let rules: Vec<&str> = found.iter().filter_map(|cut| cut.rule.as_deref()).collect();
                let add = match rules.as_slice() {
                    [] => String::new(),
                    rules => format!("this would keep it: {}; or ", rules.concat()),
                };
                format!(
                    "{add}narrow what denies it; --force applies the policy all the same; which ports they are says \
                     fail_safe_ports in the server's ssd.toml"
                )
            }
            Self::ConfinesLogin { .. } => {
                "sessions inherit the zone of their login service, so administrators would lose `default`; remove or \
                 narrow the workload, or apply the policy with --force"
                    .to_owned()
            }
            Self::Unconfirmed { .. } => {
                "`dsictl policy rollback` without a version takes it back, `dsictl policy confirm` keeps it".to_owned()
            }
            Self::TakenBack { version, .. } => {
                format!("`dsictl policy rollback {version}` brings it back under a new version")
            }
            Self::NoWayBack => {
                "apply a first policy without --confirm-within; in permissive mode it refuses nothing".to_owned()
            }
            Self::NoCanary | Self::NothingToConfirm { .. } | Self::NothingEarlier { .. } => "`dsictl policy history` lists what there is".to_owned(),
            Self::NoArbiters => "upgrade all servers first".to_owned(),
            Self::NoCanaries => {
                "bring the server up to date, or have all nodes go back by themselves: --confirm-within 2m".to_owned()
            }
            Self::NodesAhead { next, .. } => format!(
                "nothing was applied; its data are older than those of the nodes, as after an old backup: restore a newer one, \
                 or go on from the nodes' with --force, which makes this policy {next}"
            ),
            Self::NotInForce { .. } | Self::NoQuorum { .. } => {
                "`dsictl status` shows each node's state; a node that comes back gets the policy by itself".to_owned()
            }
            Self::NotToldYet { .. } | Self::NotInPhaseYet { .. } => {
                "the server goes on telling them; `dsictl node list` shows what went wrong on a node".to_owned()
            }
            Self::KeysNotInUse { .. } => {
                "the server goes on by itself; a node that stays silent is expelled with `dsictl node remove`, or left \
                 behind with `dsictl key rotate --force`"
                    .to_owned()
            }
            Self::UnknownNode { .. } => "`dsictl node list` shows the nodes".to_owned(),
            Self::NameWithoutPolicy { .. } => "give the number, or the policy with --policy FILE".to_owned(),
            Self::UnknownName { known, .. } if known.is_empty() => "it names no context at all".to_owned(),
            Self::UnknownName { known, .. } => format!("it names {}", known.join(", ")),
            Self::Bootstrap(InitError::Exists(_)) => {
                "a cluster's keys are never overwritten: --data-dir and --profile name other directories".to_owned()
            }
            Self::Execute { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                "if the file may be executed, then its label may not be under this ScID: `dsictl label get`, and the \
                 policy's transitions"
                    .to_owned()
            }
            _ => return None,
        };
        Some(help)
    }
}

fn module_exit(error: &NetlinkError) -> Exit {
    match error {
        NetlinkError::ModuleNotLoaded
        | NetlinkError::NoAnswer { .. }
        | NetlinkError::Socket { .. } => Exit::Unreachable,
        NetlinkError::Permission { .. } => Exit::NotPermitted,
        _ => Exit::Failed,
    }
}

fn file_exit(error: &FileError) -> Exit {
    match error {
        FileError::Io { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
            Exit::NotPermitted
        }
        FileError::NotPrivate { .. } => Exit::NotPermitted,
        _ => Exit::Failed,
    }
}
