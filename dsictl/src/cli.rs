// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The top level of the command line: the global options, the nouns, and their dispatch to [`crate::commands`].

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::{
    client::login::{SYSTEM_PROFILE, default_profile, user_profile},
    commands::{
        admin::{self, AdminCommand},
        alarms::{self, Alarms},
        audit::{self, AuditCommand},
        bench::{self, BenchCommand},
        boot::{self, BootCommand},
        ca::{self, CaCommand},
        capture::{self, Capture},
        cluster::{self, ClusterCommand},
        doctor::{self, Doctor},
        explain::{self, Explain},
        flows::{self, Flows},
        identity::{self, IdentityCommand},
        journal::{self, JournalCommand},
        key::{self, KeyCommand},
        label::{self, LabelCommand},
        login::{self, Login},
        logins::{self, LoginsCommand},
        net::{self, NetCommand},
        node::{self, NodeCommand},
        phase::{self, PhaseCommand},
        policy::{self, PolicyCommand},
        pool::{self, PoolCommand},
        program::{self, ProgramCommand},
        provider::{self, ProviderCommand},
        ps::{self, Ps},
        recovery::{self, RecoveryCommand},
        report::{self, ReportArguments},
        run::{self, Run},
        server::{self, ServerCommand},
        signer::{self, SignerCommand},
        sockets::{self, Sockets},
        status::{self, Status},
        ui::{self, Ui},
        zone::{self, ZoneCommand},
    },
    exit::Exit,
    failure::Failure,
    output::Output,
    signing_key::{self, KEY_VARIABLE},
};

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the request was refused or failed
  2  usage error
  3  no server is reachable, or the kernel module is unavailable
  4  invalid policy
  5  permission denied
  6  the policy, quarantine or removal is stored, but not in force everywhere
  7  the policy or recovery code needs more signatures, and was only written to a file
`policy can`, `reach`, `test` and `diff` answer with exit code 0 or 1. Code 1 means that the access is denied, there is no chain, an expectation is not met, or a decision differs. Codes of 2 and above mean that there is no answer.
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
    /// Directory of the administrator's profile, as created by `cluster init`, `admin join` or `login`. Default:
    /// /etc/dsi/admin, or else the login in ~/.config/dsi
    #[arg(long, global = true, env = "DSI_PROFILE", value_name = "DIR")]
    pub profile: Option<PathBuf>,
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
    /// Create, describe or recover a cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Create, replace or check the recovery code
    #[command(subcommand)]
    Recovery(RecoveryCommand),
    /// Enrol, list, quarantine and remove nodes, and edit their addresses
    #[command(subcommand)]
    Node(NodeCommand),
    /// Quarantine and restore zones
    #[command(subcommand)]
    Zone(ZoneCommand),
    /// Manage pools, whose machines join and leave by themselves
    #[command(subcommand)]
    Pool(PoolCommand),
    /// Set and check the transport between nodes, and control which addresses nodes may take
    #[command(subcommand)]
    Net(NetCommand),
    /// Add, list, back up and remove security servers
    #[command(subcommand)]
    Server(ServerCommand),
    /// Move the cluster to a new root CA whose key is kept offline
    #[command(subcommand)]
    Ca(CaCommand),
    /// Manage administrators and their roles
    #[command(subcommand)]
    Admin(AdminCommand),
    /// Log in with your organisation's identity, for some hours
    ///
    /// Opens the provider's page in a browser, and stores a short-lived certificate in ~/.config/dsi, or in the profile
    /// that you name. A login cannot sign policies.
    #[command(
        after_help = "Examples:\n  dsictl login --cluster telecom.json\n  dsictl login --device\n  echo \"$ID_TOKEN\" | dsictl login --cluster telecom.json --token-file -"
    )]
    Login(Login),
    /// End your login
    #[command(after_help = "Examples:\n  dsictl logout")]
    Logout,
    /// List and revoke the logins of people and jobs
    #[command(subcommand)]
    Logins(LoginsCommand),
    /// Manage the OpenID Connect providers with which people and jobs log in
    #[command(subcommand)]
    Provider(ProviderCommand),
    /// Set and show the lifecycle phase of nodes, for rules that apply only in some phases
    #[command(subcommand)]
    Phase(PhaseCommand),
    /// Rotate the keys that authenticate packet labels
    #[command(subcommand)]
    Key(KeyCommand),
    /// Show and rotate the roots of the zones' SPIFFE identities
    #[command(subcommand)]
    Identity(IdentityCommand),
    /// Manage policy signers and the number of signatures that a policy needs
    #[command(subcommand)]
    Signer(SignerCommand),
    /// Manage the ScID labels of executables (security.dsi)
    #[command(subcommand)]
    Label(LabelCommand),
    /// Pin and sign the programs that a zone may execute
    #[command(subcommand)]
    Program(ProgramCommand),
    /// Validate, analyse, sign, apply and roll back policies
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Prepare the trusted boot of nodes
    #[command(subcommand)]
    Boot(BootCommand),
    /// Run a program under a ScID
    #[command(
        after_help = "Examples:\n  dsictl run --scid 10 -- ./PhoneManiaEP -p 8800\n  dsictl run --scid phonemania --policy telecom.xml -- ./PhoneManiaEP"
    )]
    Run(Run),
    /// Read the audit log of denials
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Show the flows between zones: who connects to whom, the verdict, and the deciding rule
    ///
    /// A flow is a TCP or SCTP connection attempt, or the datagrams from one socket to another. Each row sums up the flows of one
    /// kind. A filter can be repeated, or list several values with commas, and matches any of them.
    #[command(
        after_help = "Examples:\n  dsictl flows\n  dsictl flows --to db --verdict denied --since 2d\n  dsictl flows --follow --node munster --port 80,443\n  dsictl flows --by-zone --json | jq '.flows[]'"
    )]
    Flows(Flows),
    /// List and acknowledge alarms, or submit one for an external detector
    #[command(
        after_help = "Examples:\n  dsictl alarms\n  dsictl alarms --all\n  dsictl alarms ack 3f9c1a7e02b4 --comment 'ticket 4711'"
    )]
    Alarms(Alarms),
    /// Read and verify the journal of administrators' actions
    #[command(subcommand)]
    Journal(JournalCommand),
    /// Explain a denial: the subject, the object, the reason, the deciding rule, and a rule that would allow it
    ///
    /// EVENT is an event ID, which ends each line of `audit tail` and each denial in the kernel log. It can also be the
    /// whole kernel log line. Use - to read such lines, or the output of `audit tail --json`, from standard input. An
    /// ID is looked up in the servers' history.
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
    /// Check this machine and the cluster, and name each problem with its fix
    ///
    /// Exits with 1 if there is a problem. Warnings do not change the exit code. Run it as root on a node or server.
    #[command(
        after_help = "Examples:\n  dsictl doctor\n  dsictl doctor --local\n  dsictl --json doctor | jq '.findings[] | select(.severity == \"problem\")'"
    )]
    Doctor(Doctor),
    /// List a node's processes whose ScID is not the default (2)
    #[command(
        after_help = "Examples:\n  dsictl ps\n  dsictl ps --node munster\n  dsictl ps --policy telecom.xml"
    )]
    Ps(Ps),
    /// List a node's TCP, UDP and SCTP sockets, with their zones, their peers' zones and their processes
    #[command(
        after_help = "Examples:\n  dsictl sockets\n  dsictl sockets --node munster\n  dsictl --json sockets --node colby | jq '.sockets[] | select(.peer.zone == \"web\")'"
    )]
    Sockets(Sockets),
    /// Record one zone's packets on chosen nodes, as pcapng
    ///
    /// This needs the role security-officer. The journal records the zone, nodes, limits and reason before any node
    /// starts. Ctrl-C ends the capture and leaves a valid file.
    #[command(
        after_help = "Examples:\n  dsictl capture --zone web --node munster colby --duration 5m --reason 'ticket 4711' -o web.pcapng\n  dsictl capture --zone db --node colby --reason 'slow queries' -o - | wireshark -k -i -"
    )]
    Capture(Capture),
    /// Write the evidence for an audit as one HTML file, and as JSON
    ///
    /// It has the map of zones, each rule with its last use, the reach between operators, who signed each policy, and
    /// what each node enforced when.
    #[command(
        after_help = "Examples:\n  dsictl report --since 90d\n  dsictl report --since 2027-01-01T00:00:00Z --out q1.html"
    )]
    Report(ReportArguments),
    /// Serve a read-only web page with a map of zones and flows, and lists of nodes, alarms and policies
    ///
    /// The page is served on 127.0.0.1 only, until you press Ctrl-C. The printed URL contains a token that works once, in
    /// one browser tab. To use a browser on another machine, forward the port with `ssh -L`.
    #[command(
        after_help = "Examples:\n  dsictl ui\n  ssh -t -L 8700:127.0.0.1:8700 munster sudo dsictl ui --port 8700"
    )]
    Ui(Ui),
    /// Measure what DSI costs on the network between two machines
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Write the man pages and shell completions
    Manual(dsi_manual::Manual),
}

impl Cli {
    /// Runs the command, and returns its exit code.
    pub fn run(self, output: &Output) -> Result<Exit, Failure> {
        if let Some(key) = self.signer_key {
            signing_key::sign_with(key);
        }
        let profile = &self.profile.unwrap_or_else(|| match &self.command {
            Command::Login(_) | Command::Logout => user_profile().unwrap_or_else(default_profile),
            Command::Cluster(ClusterCommand::Init(_) | ClusterCommand::Recover(_))
            | Command::Admin(AdminCommand::Join(_)) => SYSTEM_PROFILE.into(),
            _ => default_profile(),
        });
        match self.command {
            Command::Policy(command) => return policy::run(command, profile, output),
            Command::Doctor(arguments) => return doctor::run(&arguments, profile, output),
            Command::Recovery(command) => return recovery::run(command, profile, output),
            Command::Cluster(command) => cluster::run(command, profile, output)?,
            Command::Node(command) => node::run(command, profile, output)?,
            Command::Zone(command) => zone::run(command, profile, output)?,
            Command::Report(arguments) => report::run(&arguments, profile, output)?,
            Command::Net(command) => net::run(command, profile, output)?,
            Command::Server(command) => server::run(command, profile, output)?,
            Command::Boot(command) => boot::run(command, profile, output)?,
            Command::Ca(command) => ca::run(command, profile, output)?,
            Command::Admin(command) => admin::run(command, profile, output)?,
            Command::Login(arguments) => login::run(arguments, profile, output)?,
            Command::Logout => logins::log_out(profile, output)?,
            Command::Logins(command) => logins::run(command, profile, output)?,
            Command::Provider(command) => provider::run(command, profile, output)?,
            Command::Phase(command) => phase::run(command, profile, output)?,
            Command::Identity(command) => identity::run(command, profile, output)?,
            Command::Pool(command) => pool::run(command, profile, output)?,
            Command::Key(command) => key::run(command, profile, output)?,
            Command::Signer(command) => signer::run(command, profile, output)?,
            Command::Audit(command) => audit::run(command, profile, output)?,
            Command::Flows(arguments) => flows::flows(&arguments, profile, output)?,
            Command::Alarms(arguments) => alarms::run(arguments, profile, output)?,
            Command::Journal(command) => journal::run(command, profile, output)?,
            Command::Label(command) => label::run(command, output)?,
            Command::Program(command) => program::run(command, output)?,
            Command::Run(arguments) => run::run(&arguments)?,
            Command::Explain(arguments) => explain::explain(&arguments, profile, output)?,
            Command::Status(arguments) if arguments.local => status::local(output)?,
            Command::Status(_) => status::cluster(profile, output)?,
            Command::Ps(arguments) => ps::ps(&arguments, profile, output)?,
            Command::Sockets(arguments) => sockets::run(&arguments, profile, output)?,
            Command::Capture(arguments) => capture::run(&arguments, profile, output)?,
            Command::Ui(arguments) => ui::run(&arguments, profile, output)?,
            Command::Bench(command) => bench::run(command, output)?,
            Command::Manual(manual) => {
                manual
                    .write::<Self>("dsictl")
                    .map_err(|source| Failure::System {
                        action: "writing the man pages and completions",
                        source,
                    })?
            }
        }
        Ok(Exit::Ok)
    }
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
    fn released_commands_and_flags_exist() {
        dsi_reference::check_commands(&Cli::command());
    }

    #[test]
    fn reference_page_is_current() {
        let commands = dsi_reference::commands(Cli::command());
        dsi_reference::check("dsictl", "dsictl", &format!("## Commands\n\n{commands}"));
    }
}
