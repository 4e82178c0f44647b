// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl policy`: its subcommands and their dispatch.

mod answer;
mod apply;
mod can;
mod compile;
mod confirm;
pub mod defaults;
mod delivery;
pub(super) mod diff;
mod drift;
mod expectations;
mod exposure;
pub(super) mod history;
mod import;
mod infer;
mod learn;
mod live;
mod lockout;
pub(super) mod reach;
mod recorded;
mod retention;
mod rollback;
mod show;
mod sign;
pub(super) mod unused;
pub(super) mod validate;

use std::path::Path;

use clap::Subcommand;

use self::{
    apply::PolicyApply,
    can::PolicyCan,
    compile::PolicyCompile,
    confirm::PolicyConfirm,
    diff::PolicyDiff,
    drift::PolicyDrift,
    expectations::PolicyTest,
    exposure::PolicyExposure,
    history::PolicyHistory,
    import::PolicyImport,
    infer::PolicyInfer,
    learn::PolicyLearn,
    retention::PolicyRetention,
    rollback::{PolicyAbandon, PolicyRollback},
    show::PolicyShow,
    sign::PolicySign,
    unused::PolicyUnused,
    validate::PolicyValidate,
};
use crate::{exit::Exit, failure::Failure, output::Output};

/// `dsictl policy`
#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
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
    /// is given. It warns about a policy that cuts off DHCP or NTP, or flows that were live in the last 24 hours.
    #[command(
        after_help = "Examples:\n  dsictl policy apply telecom.xml\n  dsictl policy apply telecom.xml --comment 'ticket 4711' --timeout 10s\n  dsictl policy apply telecom.xml --confirm-within 2m && dsictl policy confirm\n  dsictl policy apply telecom.xml --canary munster,colby --abandon-after 5"
    )]
    Apply(PolicyApply),
    /// Sign a policy that needs several signatures; the last required signature applies it
    ///
    /// Prints the changes before signing. A boot policy is only signed, not applied.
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
    /// get an answer for each. System permissions and kernel interfaces take no OBJECT.
    ///
    /// There are four more queries. `execute` checks the transition of SUBJECT when it executes a binary labelled
    /// OBJECT. `host` checks whether node SUBJECT may send as zone OBJECT. `reply` checks whether SUBJECT may reply to
    /// a datagram from OBJECT. `default start` shows the zone that the workloads assign to a unit, cgroup, user or
    /// path.
    ///
    /// `read`, `write` and `execute` take a file's real path as OBJECT, as the host sees it. A strict zone reads a
    /// system file only if every user may. That is looked up if this machine has the file, and otherwise assumed.
    ///
    /// A query that omits the node, address or port covers all of them. If the answer depends on them, each case is
    /// shown.
    #[command(
        after_help = "Exits with 0 if the access is always allowed, 1 if it is denied in some or all cases, and 2 or more if there is no answer.\n\nExamples:\n  dsictl policy can web connect db --port 5432\n  dsictl policy can web unix_connect default --path /run/systemd/private\n  dsictl policy can web write /var/log/nginx/error.log\n  dsictl policy can mme sctp hss --port 3868\n  dsictl policy can default start --unit nginx.service\n  dsictl policy can phonemania@munster network:send ringbell@colby\n  dsictl policy can --policy shop.xml outside:198.51.100.7 connect shop --port 443\n  dsictl policy can --policy telecom.xml default execute phonemania\n  dsictl policy can phonemania net_admin"
    )]
    Can(PolicyCan),
    /// List the shortest chains by which one zone can reach or influence another
    ///
    /// A step is a port, a socket, a server's answers, a file that one zone writes and the other reads, a process or
    /// system permission, or `default`. Each step names its rules. Exits with 0 if there is a chain, and with 1 if there is
    /// none.
    #[command(
        after_help = "Examples:\n  dsictl policy reach shop bank\n  dsictl policy reach shop bank --except nginx,backup --policy hosting.xml\n  dsictl policy reach customers customers"
    )]
    Reach(reach::PolicyReach),
    /// Test a policy against files of expectations, without a cluster
    ///
    /// Each line holds one expectation: allow or deny, then a query as for `policy can`. Write `port N`, `from port N`
    /// and `becomes ZONE` instead of the options. A # starts a comment. An expectation must hold for every value of
    /// anything that it omits.
    #[command(
        after_help = "Exits with 0 if all expectations are met, 1 if any is not, and 2 or more if they could not be tested.\n\nExamples:\n  dsictl policy test --policy telecom.xml telecom.expect\n  dsictl --json policy test --policy shop.xml shop.expect | jq '.expectations[] | select(.met | not)'\n\nExample file:\n  allow phonemania@munster network:send ringbell@colby\n  deny  outside:198.51.100.0/24 connect shop port 443   # banned\n  allow default execute phonemania becomes phonemania\n  deny  phonemania load_module\n  deny  shop read /var/lib/postgresql"
    )]
    Test(PolicyTest),
    /// List every decision in which two policies differ
    ///
    /// With --in-force or --flows, also list the live flows that the new policy would cut off, with their counts and the
    /// rule that would deny them.
    ///
    /// With --recorded or --events, also count the logged denials that each change would have affected, including those
    /// of permissive mode.
    #[command(
        after_help = "Exits with 0 if no decision differs, 1 if any does, and 2 or more if the policies could not be compared.\n\nExamples:\n  dsictl policy diff old.xml new.xml\n  dsictl policy diff --in-force new.xml\n  dsictl policy diff --in-force new.xml --since 7d\n  dsictl policy diff --in-force new.xml --recorded\n  dsictl --json policy diff --in-force new.xml | jq '.changes[] | select(.now == \"allowed\")'"
    )]
    Diff(PolicyDiff),
    /// List what a zone could read, write and run on this machine, beyond the system's public files
    ///
    /// Each line covers its path and everything below it, except what a later line names. It shows what the policy
    /// allows once it is enforced. Unix permissions may allow less. The report also lists the zone's paths that do not
    /// exist, and the readable files that look like secrets. It never prints a file's contents.
    ///
    /// Run it as root on a node. It does not enter network file systems, and lists those that it has left out.
    #[command(
        after_help = "Examples:\n  dsictl policy exposure web\n  dsictl policy exposure --policy next.xml web /etc /srv\n  dsictl --json policy exposure web | jq '.secrets'"
    )]
    Exposure(PolicyExposure),
    /// Propose rules from the denials logged in permissive mode, or from live flows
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
    /// With --flows, dsictl learns from the flows that nodes have delivered, in enforcing mode too. It proposes rules for
    /// those that the policy does not allow, so use --replace, or a --policy without the broad rules.
    ///
    /// With --policy or --replace, the whole policy is printed, unchanged except for the added and replaced rules.
    /// Remarks go to standard error.
    #[command(
        after_help = "Examples:\n  dsictl policy learn\n  dsictl policy learn --policy telecom.xml > learned.xml\n  dsictl policy learn --policy telecom.xml --any-port --ipv4-networks 24 events.jsonl\n  dsictl policy learn --flows --since 7d --replace web-to-db > narrow.xml\n  dsictl --json policy learn | jq '.left_out'"
    )]
    Learn(PolicyLearn),
    /// List the rules of the active policy that have decided nothing for some time
    ///
    /// Rules are matched across policy versions by their content. Hosting rules, socket labels, workloads, rules that
    /// require encryption and grants between included files are never listed. A rule that is younger than the period is
    /// marked.
    ///
    /// An idle rule may still be needed. Some permissions are checked only when a program starts or opens a connection.
    #[command(
        after_help = "Examples:\n  dsictl policy unused --for 30d\n  dsictl --json policy unused | jq '.unused[] | select(.younger_than_period | not)'"
    )]
    Unused(PolicyUnused),
    /// Propose a first policy from the installed packages and services
    ///
    /// Prints a permissive policy with a zone for each systemd service, and rules for the ports and sockets that the
    /// service listens on. A well-known service also gets the rules of its recipe. Run it as root while the services
    /// are running. With --existing, prints that policy with the new zones, and opens no port that it closes. Nothing is
    /// applied.
    #[command(
        after_help = "Examples:\n  dsictl policy infer > policy.xml\n  dsictl policy infer --existing policy.xml > more.xml\n  dsictl policy infer --unit nginx php8.4-fpm > site.xml\n  dsictl policy infer --recipe postfix\n  dsictl policy infer --root /srv/image > image.xml\n  dsictl --json policy infer | jq '.left'"
    )]
    Infer(PolicyInfer),
    /// Translate the network policies of Kubernetes, Cilium or Calico into a policy, without a cluster
    ///
    /// Prints an enforcing policy with zones for the input's workloads, or else for all possible pods. It allows no TCP, UDP
    /// or SCTP that those policies deny, unless an option asks for it. Whatever it cannot express is listed on standard
    /// error and in comments. Most clusters need --allow-from-nodes and --allow-within-zones. Nothing is applied.
    #[command(
        after_help = "Exits with 0 if it printed a policy, and 2 or more if not. With --strict, exits with 1 if the policy does not express everything.\n\nExamples:\n  kubectl get networkpolicy,namespace,deploy,sts,ds,cronjob,pod -A -o yaml |\n    dsictl policy import --allow-from-nodes --allow-within-zones - > pods.xml\n  dsictl policy import --namespace shop policies/*.yaml > shop.xml\n  dsictl --json policy import policies.yaml | jq '.not_expressed'"
    )]
    Import(PolicyImport),
    /// Compare a Kubernetes cluster's current objects with the imported policy
    ///
    /// Imports the objects, and lists every decision that differs from the imported section of the active policy. Rules
    /// outside that section are not compared. Give the same options as to `policy import`. For workloads with a new
    /// combination of labels, prints the lines to add.
    ///
    /// If the input has Pod objects, also lists the pods that run in another zone than their labels select. Nothing is
    /// signed or applied.
    #[command(
        after_help = "Exits with 0 if nothing has drifted, 1 if anything has, and 2 or more if it could not tell.\n\nExamples:\n  kubectl get networkpolicy,namespace,deploy,sts,ds,cronjob,pod -A -o yaml |\n    dsictl policy drift --allow-from-nodes --allow-within-zones -\n  dsictl policy drift --policy pods.xml policies/*.yaml"
    )]
    Drift(PolicyDrift),
    /// List the policies stored on the server, newest first
    #[command(
        after_help = "Examples:\n  dsictl policy history\n  dsictl policy history --limit 20 --before 300"
    )]
    History(PolicyHistory),
    /// Show or set how many policy versions the servers keep
    #[command(
        after_help = "Examples:\n  dsictl policy retention\n  dsictl policy retention --keep 100"
    )]
    Retention(PolicyRetention),
}

impl PolicyCommand {
    /// Whether the command changes the cluster's policy.
    fn is_change(&self) -> bool {
        match self {
            Self::Apply(arguments) => !arguments.dry_run,
            Self::Sign(arguments) => !arguments.show,
            Self::Confirm(_) | Self::Promote(_) | Self::Abandon(_) | Self::Rollback(_) => true,
            _ => false,
        }
    }
}

/// Runs a `dsictl policy` command.
pub fn run(command: PolicyCommand, profile: &Path, output: &Output) -> Result<Exit, Failure> {
    if command.is_change() {
        output.make_optional();
    }
    // `policy can`, `test`, `diff` and `drift` exit with 1 for a negative answer, so their failures need another exit code.
    let unanswered = |failure| Failure::Unanswered(Box::new(failure));
    match command {
        PolicyCommand::Reach(arguments) => {
            return reach::reach(&arguments, profile, output).map_err(unanswered);
        }
        PolicyCommand::Can(arguments) => {
            return can::can(&arguments, profile, output).map_err(unanswered);
        }
        PolicyCommand::Test(arguments) => {
            return expectations::test(&arguments, profile, output).map_err(unanswered);
        }
        PolicyCommand::Diff(arguments) => {
            return diff::diff(&arguments, profile, output).map_err(unanswered);
        }
        PolicyCommand::Import(arguments) => {
            return import::import(&arguments, output).map_err(unanswered);
        }
        PolicyCommand::Drift(arguments) => {
            return drift::drift(&arguments, profile, output).map_err(unanswered);
        }
        PolicyCommand::Validate(arguments) => validate::validate(&arguments, output)?,
        PolicyCommand::Compile(arguments) => compile::compile(&arguments, profile, output)?,
        PolicyCommand::Apply(arguments) => apply::apply(&arguments, profile, output)?,
        PolicyCommand::Sign(arguments) => sign::sign(&arguments, profile, output)?,
        PolicyCommand::Confirm(arguments) | PolicyCommand::Promote(arguments) => {
            confirm::confirm(&arguments, profile, output)?
        }
        PolicyCommand::Abandon(arguments) => rollback::abandon(&arguments, profile, output)?,
        PolicyCommand::Rollback(arguments) => rollback::rollback(&arguments, profile, output)?,
        PolicyCommand::Show(arguments) => show::show(&arguments, profile, output)?,
        PolicyCommand::Exposure(arguments) => exposure::exposure(&arguments, profile, output)?,
        PolicyCommand::Learn(arguments) => learn::learn(&arguments, profile, output)?,
        PolicyCommand::Unused(arguments) => unused::unused(&arguments, profile, output)?,
        PolicyCommand::Infer(arguments) => infer::infer(&arguments, output)?,
        PolicyCommand::Retention(arguments) => retention::retention(&arguments, profile, output)?,
        PolicyCommand::History(arguments) => history::history(&arguments, profile, output)?,
    }
    Ok(Exit::Ok)
}
