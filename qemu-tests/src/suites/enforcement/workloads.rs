//! Checks that the kernel enforces the short policy form. Selectors put processes into zones without opening a path
//! between zones. Rules apply by port and by socket path. UDP replies pass without opening the reverse direction.
//!
//! The guests have no systemd, so the tests create cgroups as systemd would. The suite `services` covers what needs
//! real systemd.

mod permissive;
mod protocols;
mod rules;
mod selection;

use crate::support::probe::{self, GO};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::node::{Node, Output, Process};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

/// The suite.
pub const SUITE: Suite = Suite {
    name: "workloads",
    proves: "selectors assign zones, and rules apply by port, by socket path and to replies",
    nodes: &[NodeSpec::new("munster"), NodeSpec::new("colby")],
    needs: &[Need::Module],
    setup,
    tests: tests! {
        "selected-by-unit-template-cgroup-and-user-ok" => selection::by_process,
        "selected-by-node-ok" => selection::by_node,
        "selected-by-path-also-after-an-upgrade-ok" => selection::by_path,
        "selected-by-path-that-the-caller-cannot-search-ok" => selection::private_directory,
        "entry-by-path-that-cannot-be-resolved-denied-that-is-absent-ok" => selection::unresolved,
        "selected-by-path-of-a-script-ok" => selection::script,
        "selected-by-unit-in-a-sandbox-ok" => selection::sandboxed_unit,
        "entry-by-path-in-the-callers-sandbox-denied" => selection::sandboxed_path,
        "entry-by-path-of-a-script-by-a-user-denied" => selection::script_of_a_user,
        "entry-by-path-of-another-mount-namespace-denied" => selection::other_namespace,
        "entry-while-traced-denied" => selection::traced,
        "entry-from-another-zone-denied" => selection::from_another_zone,
        "staying-out-as-a-false-executor-denied" => selection::false_executor,
        "transition-after-chroot-denied-chroot-ok" => selection::chroot,
        "label-of-a-replaced-program-kept-ok" => |c| selection::replaced(c, "", true),
        "label-of-a-program-replaced-by-a-zone-denied" => |c| selection::replaced(c, APP, false),
        "running-process-adopted-with-its-listener-ok" => selection::adopted,
        "running-process-of-another-zone-or-with-mptcp-adopted-denied" => selection::not_adopted,
        "signal-to-an-older-process-of-another-unit-denied-of-the-own-ok" => selection::stop_command,
        "look-at-a-zone-by-a-user-or-a-container-denied-by-root-ok" => selection::look,
        "tcp-to-listed-ports-ok" => rules::tcp_allowed,
        "tcp-to-another-port-or-backwards-denied" => rules::tcp_denied,
        "nodes-of-a-rule-others-denied-listed-ok" => rules::by_nodes,
        "tcp-stream-whose-port-is-withdrawn-aborted-its-twin-ok" => rules::tcp_revoked,
        "udp-request-and-reply-ok" => |c| rules::exchange(c, ""),
        "udp-reply-despite-a-deny-of-that-direction-ok" => |c| rules::exchange(c, rules::NOT_BACKWARDS),
        "udp-unsolicited-from-the-servers-port-denied" => rules::unsolicited,
        "udp-reply-after-its-rule-is-withdrawn-denied" => rules::reply_revoked,
        "udp-request-after-its-rule-is-withdrawn-denied" => rules::request_revoked,
        "udp-former-client-denied-its-replies-ok" => rules::roles_swapped,
        "udp-replies-to-fifty-thousand-sockets-ok" => rules::many_pending,
        "udp-reply-during-a-flood-of-requests-that-evicts-flows-ok" => rules::flooded,
        "udp-former-client-outside-denied-its-replies-ok" => rules::outside_roles_swapped,
        "udp-replies-from-and-to-outside-ok" => rules::outside_replies,
        "udp-unsolicited-to-outside-denied" => rules::unsolicited_to_outside,
        "ping-to-outside-by-rule-ok" => rules::ping_allowed,
        "ping-to-outside-without-rule-denied" => rules::ping_denied,
        "unix-listed-paths-ok" => rules::unix_allowed,
        "unix-other-path-or-owner-denied" => rules::unix_denied,
        "unix-under-a-deny-with-two-ends-denied-the-journal-ok" => rules::unix_closed,
        "unix-datagram-to-another-socket-denied-reply-ok" => rules::unix_replies,
        "unix-connection-whose-path-is-withdrawn-denied" => rules::unix_revoked,
        "unix-relative-name-elsewhere-denied-in-the-listed-directory-ok" => rules::unix_relative,
        "permissive-zone-with-outside-ok" => permissive::with_outside,
        "permissive-zone-with-another-ok" => permissive::with_another,
        "permissive-zone-with-enforcing-zones-or-against-a-deny-denied" => permissive::enforced,
        "permissive-zone-that-becomes-enforcing-denied-its-connection-aborted" => permissive::ended,
        "protocol-vrrp-with-outside-denied-with-nodes-ok" => protocols::vrrp,
        "protocol-rule-other-sockets-denied-announcement-ok" => protocols::other_sockets,
        "protocol-sctp-backwards-denied-forwards-ok" => protocols::sctp,
        "management-reaches-a-local-resolver-ok" => rules::management_asks,
        "management-reaches-a-resolver-outside-ok" => rules::management_leaves,
        "management-answers-default-and-a-zone-by-rule-ok" => rules::management_answers,
        "management-answers-a-zone-without-rule-denied" => rules::management_denied,
    },
};

/// The units of zones 30 and 40.
const APP: &str = "app.service";
const DB: &str = "db.service";
const PROBE: &str = "dsi-sock-probe";

fn setup(cluster: &mut Cluster) -> TestResult {
    probe::setup(cluster)?;
    selection::setup(cluster.node("munster")?)
}

/// Puts a policy in force with the zones `app` and `db`, and these elements.
fn enforce(cluster: &Cluster, elements: &str) -> TestResult {
    let policy = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" unload="permit">
             <zone name="app" ScID="30"><workload unit="{APP}"/></zone>
             <zone name="db" ScID="40"><workload unit="{DB}"/></zone>
             <allow from="default" to="default"/>
             {elements}
           </DSP>"#
    );
    probe::enforce(cluster, &policy)
}

/// Stands for a unit, to play a machine outside on an address that the node map lacks. Such a process has the
/// management's ScID, so its node neither labels nor checks its packets.
const STRANGER: &str = "stranger";

/// A script that executes a command in the cgroup of a unit, or without one where it is.
fn in_unit(unit: &str, command: &str) -> String {
    if unit == STRANGER {
        return crate::support::enrol::in_zone(1, &format!("exec {command}"));
    }
    if unit.is_empty() {
        return format!("exec {command}");
    }
    let cgroup = format!("/sys/fs/cgroup/system.slice/{unit}");
    format!(
        "{{ [ -d {cgroup} ] || mkdir -p {cgroup}; }} && echo $$ >{cgroup}/cgroup.procs && exec {command}"
    )
}

/// Runs steps of the probe in a unit.
fn run(node: &Node, unit: &str, steps: &str) -> Result<Output, Failure> {
    Ok(node.run(&["sh", "-c", &in_unit(unit, &format!("{PROBE} {steps}"))])?)
}

/// Starts them in the background, and waits for the step `say,ready`.
fn start(node: &Node, unit: &str, steps: &str) -> Result<Process, Failure> {
    spawn(node, &in_unit(unit, &format!("{PROBE} {steps}")))
}

fn spawn(node: &Node, script: &str) -> Result<Process, Failure> {
    static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let number = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    node.remove(GO)?;
    let process = node.spawn(&format!("probe-{number}"), &["sh", "-c", script])?;
    process.wait_line("say ok ready")?;
    Ok(process)
}
