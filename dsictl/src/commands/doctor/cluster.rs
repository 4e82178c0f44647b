// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The checks of the cluster. They evaluate what `status`, `server ls`, `ca ls` and `node list` show.

use dsi_advisor::time::{self, moment_ms};
use dsi_api::v1;

use super::findings::{Findings, Severity, Subject};
use crate::{
    client::session::Session,
    commands::{
        shared::{
            nodes::NodeReport,
            recovery::RecoveryReport,
            unconfined::Unconfined,
            zones::{SELECTS_NOTHING, UNSELECTED},
        },
        status::{self, ClusterStatus, network::NodeNetwork},
    },
    failure::Failure,
    output::left_in_words,
};

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The number of Raft log entries that a server may lack because they are still in transit.
const IN_FLIGHT: u64 = 64;

/// Checks the cluster through its leader.
pub fn check(session: &Session, found: &mut Findings) {
    match try_check(session, found) {
        Ok(()) => found.checked.push("cluster"),
        Err(failure) => unavailable(&failure, found),
    }
}

/// Records why the cluster cannot be checked.
pub fn unavailable(failure: &Failure, found: &mut Findings) {
    let fix = failure.help().unwrap_or_else(|| {
        "check the profile and its roles, and `journalctl -u ssd` on each server".to_owned()
    });
    found
        .about("cluster")
        .problem("cluster-unavailable", failure, fix);
}

fn try_check(session: &Session, found: &mut Findings) -> Result<(), Failure> {
    let status = status::fetch(session)?;
    check_policy_and_keys(&status, &mut found.about("cluster"));
    if let Some(recovery) = &status.recovery {
        check_recovery(recovery, &status, &mut found.about("cluster"));
    }
    status.concerns.iter().for_each(|it| found.concern(it));
    for node in &status.nodes {
        check_node(node, &mut found.about(format!("node {}", node.name)));
    }
    for network in &status.node_networks {
        check_network(network, &mut found.about(format!("node {}", network.node)));
    }
    for scan in &status.unconfined {
        check_scan(scan, &mut found.about(format!("node {}", scan.node)));
    }
    for it in &status.zone_findings {
        let severity = match it.code {
            SELECTS_NOTHING | UNSELECTED => Severity::Warning,
            _ => Severity::Problem,
        };
        let mut subject = match it.node.as_str() {
            "" => found.about("policy"),
            node => found.about(format!("node {node}")),
        };
        subject.add(severity, it.code, &it.message, &it.fix);
    }
    let (servers, roots) = session.with_leader(async |mut client| {
        let servers = client.list_servers(v1::ListServersRequest {}).await;
        let servers = servers.map_err(Failure::server("listing the servers"))?;
        let roots = client.list_roots(v1::ListRootsRequest {}).await;
        let roots = roots.map_err(Failure::server("listing the roots"))?;
        Ok((servers.into_inner().servers, roots.into_inner().roots))
    })?;
    check_servers(&servers, found);
    let now_ms = i64::try_from(time::now()).map_or(i64::MAX, |now| now.saturating_mul(1000));
    check_roots(&roots, now_ms, found);
    for newcomer in session.list_nodes()?.newcomers {
        found.about(format!("node {}", newcomer.name)).warning(
            "node-unapproved",
            format!(
                "it has awaited approval since {}",
                moment_ms(newcomer.since_unix_ms)
            ),
            "compare its key in `dsictl node list`, then run `dsictl node approve`",
        );
    }
    Ok(())
}

fn check_policy_and_keys(status: &ClusterStatus, cluster: &mut Subject<'_>) {
    if status.policy_version == 0 {
        cluster.warning(
            "no-policy",
            "there is no policy",
            "run `dsictl policy apply FILE`",
        );
    } else if status.mode == "permissive" {
        cluster.warning(
            "policy-permissive",
            format!(
                "policy {} is permissive, so it denies nothing",
                status.policy_version
            ),
            "apply it with mode=\"enforcing\" when `dsictl policy learn` proposes no rule, and names nothing to check",
        );
    } else if !status.permissive_zones.is_empty() {
        cluster.warning(
            "zones-permissive",
            format!(
                "these zones are permissive, so they need no rule to talk to outside: {}",
                status.permissive_zones.join(", ")
            ),
            "add the rules that `dsictl policy learn` proposes, and remove the zones' mode=\"permissive\"",
        );
    }
    if let Some(former) = &status.former_defaults {
        cluster.warning(former.code, &former.message, &former.help);
    }
    if let Some(pending) = &status.unconfirmed {
        let left = left_in_words(pending.left_seconds.saturating_mul(1000));
        cluster.warning(
            "policy-unconfirmed",
            format!("policy {} will be rolled back in {left}", pending.version),
            "run `dsictl policy confirm` or `dsictl policy rollback`",
        );
    }
    if let Some(epoch) = status.next_key_epoch {
        cluster.warning(
            "key-rotation",
            format!("the keys of epoch {epoch} are still being distributed"),
            "if this persists, fix the nodes' errors, or run `dsictl key rotate --force`",
        );
    }
}

fn check_recovery(recovery: &RecoveryReport, status: &ClusterStatus, cluster: &mut Subject<'_>) {
    if !recovery.suspended.is_empty() {
        cluster.warning(
            "restore-unconfirmed",
            format!("a restore has suspended {}", recovery.suspended.join("; ")),
            "run `ssd confirm` on a server, and remove what you do not confirm",
        );
    }
    if recovery.code.is_none() {
        return cluster.warning(
            "no-recovery-code",
            "there is no recovery code, so only a backup survives the loss of the servers or the signing key",
            "run `dsictl recovery create`",
        );
    }
    if !recovery.replaces_signers && recovery.signatures == 1 {
        cluster.warning(
            "recovery-code-cannot-sign",
            "the recovery code cannot replace a lost signing key",
            "as a signer, run `dsictl recovery create --replace`",
        );
    }
    let is_exposed = recovery
        .snapshot
        .as_ref()
        .is_none_or(|snapshot| snapshot.only_on_leader);
    if is_exposed && !status.nodes.is_empty() {
        cluster.warning(
            "no-snapshot",
            "no node but the leader's machine holds a snapshot, so the recovery code would not survive its loss",
            "connect a node on another machine, or keep a `dsictl server backup`",
        );
    }
}

fn check_node(node: &NodeReport, subject: &mut Subject<'_>) {
    const ON_NODE: &str = "on that node, run `dsictl doctor --local` and see `journalctl -u smd`";
    let name = &node.name;
    if let Some(quarantine) = &node.quarantine {
        let fix = format!("run `dsictl node restore {name}` or `dsictl node remove {name}`");
        return subject.warning("node-quarantined", quarantine, fix);
    }
    if let Some(error) = &node.certificate_fault {
        let fix = format!(
            "a connected manager renews it; after expiry, re-enrol it with `dsictl node join-token {name} --again`"
        );
        subject.problem("node-certificate", error, fix);
    }
    if !node.is_connected() {
        let message = match node.last_seen.as_str() {
            "-" => "its manager is offline".to_owned(),
            seen => format!("its manager is offline, and was last seen at {seen}"),
        };
        let fix = format!("{ON_NODE}; if it is gone for good, run `dsictl node remove {name}`");
        return subject.problem("node-offline", message, fix);
    }
    if let Some(error) = &node.last_error {
        subject.problem("node-error", error, ON_NODE);
    }
    match node.mode.as_str() {
        "" => subject.problem(
            "node-no-module",
            "its manager reports no kernel module, so it enforces nothing",
            ON_NODE,
        ),
        "closed" => subject.problem(
            "node-closed",
            "it has no policy, and denies everything but management",
            ON_NODE,
        ),
        _ if node.lags() => {
            subject.problem(
                "node-lags",
                format!(
                    "it has policy {}, which is not the current one",
                    node.policy_version
                ),
                ON_NODE,
            );
        }
        _ => {}
    }
}

fn check_network(network: &NodeNetwork, subject: &mut Subject<'_>) {
    let name = &network.node;
    for refused in &network.refused_addresses {
        let message = format!(
            "its address {} is refused, so it is not in the node map",
            refused.address
        );
        subject.problem("address-refused", message, &refused.reason);
    }
    if !network.tunnel_error.is_empty() {
        subject.problem(
            "tunnel-error",
            &network.tunnel_error,
            "on that node, see `journalctl -u smd`",
        );
    }
    if network.failed > 0 {
        let failure = Failure::PathsFailed {
            count: network.failed as usize,
        };
        let example = network.paths.iter().find(|it| it.transport == "failed");
        let example = example
            .map(|it| format!("; to {}: {}", it.to, it.reason))
            .unwrap_or_default();
        subject.problem(
            "paths-failed",
            format!("{} of its paths have failed{example}", network.failed),
            format!(
                "measure them with `dsictl net check {name}`; {}",
                failure.help().unwrap_or_default()
            ),
        );
    }
}

fn check_scan(scan: &Unconfined, subject: &mut Subject<'_>) {
    if !scan.error.is_empty() {
        let message = format!("it cannot check for unconfined processes: {}", scan.error);
        subject.problem(
            "scan-failed",
            message,
            "on that node, see `journalctl -u smd`",
        );
    }
    let mut unlisted = scan.processes;
    for unit in &scan.units {
        unlisted = unlisted.saturating_sub(unit.processes);
        subject.problem("unconfined", unit.describe(), &unit.fix);
    }
    if unlisted > 0 {
        let message = format!("{unlisted} more processes run outside their zones");
        subject.problem(
            "unconfined",
            message,
            "fix the listed units, and check again",
        );
    }
}

fn check_servers(servers: &[v1::ServerInfo], found: &mut Findings) {
    for server in servers {
        let (name, address) = (&server.name, &server.address);
        let mut subject = found.about(format!("server {name}"));
        if server.away || server.empty {
            subject.problem(
                "server-offline",
                format!("it does not respond at {address}"),
                format!("run `dsictl doctor --local` there, and check firewalls; if it is gone for good, run `dsictl server remove {name}`"),
            );
        } else if server.behind > IN_FLIGHT {
            subject.warning(
                "server-behind",
                format!("it lacks {} log entries", server.behind),
                "if it does not catch up, check its disk, its link and `journalctl -u ssd`",
            );
        }
    }
    let voters = servers.iter().filter(|it| it.votes).count();
    let reachable = servers.iter().filter(|it| it.votes && !it.away).count();
    let mut cluster = found.about("cluster");
    if voters < 3 {
        cluster.warning(
            "no-failover",
            "it does not survive the loss of its leader",
            "run three servers, or two and an arbiter; see `dsictl server add --help`",
        );
    } else if reachable <= voters / 2 + 1 {
        cluster.problem(
            "quorum-at-risk",
            format!(
                "{reachable} of {voters} voters respond, so one more loss would leave no leader"
            ),
            "start or replace the offline servers",
        );
    }
}

fn check_roots(roots: &[v1::Root], now_ms: i64, found: &mut Findings) {
    for root in roots {
        let (severity, verb) = match root.ends_unix_ms.saturating_sub(now_ms) {
            ..=0 => (Severity::Problem, "expired"),
            left if left < 30 * DAY_MS => (Severity::Problem, "expires"),
            left if left < 180 * DAY_MS => (Severity::Warning, "expires"),
            _ => continue,
        };
        found.about(format!("root {}", root.id)).add(
            severity,
            "root-expiry",
            format!("it {verb} at {}", moment_ms(root.ends_unix_ms)),
            "move to a new root with `dsictl ca create` and `dsictl ca add`, then run `dsictl ca retire`",
        );
    }
    if let [old, _] = roots {
        found.about(format!("root {}", old.id)).warning(
            "root-change",
            format!("a root change is unfinished: {} servers and {} nodes use this root", old.servers.len(), old.nodes.len()),
            format!("give each server its issuing CA with `ssd issuer request`, then run `dsictl ca retire {}`", old.id),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Severity::*, *};

    #[test]
    fn offline_voter_is_a_problem_and_endangers_a_quorum_of_three_but_not_of_five() {
        let codes = |voters, offline| {
            let server = |number| v1::ServerInfo {
                votes: true,
                away: number < offline,
                ..v1::ServerInfo::default()
            };
            let mut found = Findings::default();
            check_servers(&Vec::from_iter((0..voters).map(server)), &mut found);
            found.codes()
        };
        assert_eq!(codes(1, 0), [(Warning, "no-failover")]);
        assert_eq!(codes(3, 0), []);
        assert_eq!(
            codes(3, 1),
            [(Problem, "server-offline"), (Problem, "quorum-at-risk")]
        );
        assert_eq!(codes(5, 1), [(Problem, "server-offline")]);
    }

    #[test]
    fn root_is_a_warning_half_a_year_before_it_expires_and_a_problem_a_month_before() {
        let codes = |days: &[i64]| {
            let root = |days: &i64| v1::Root {
                ends_unix_ms: days * DAY_MS,
                ..v1::Root::default()
            };
            let mut found = Findings::default();
            check_roots(&Vec::from_iter(days.iter().map(root)), 0, &mut found);
            found.codes()
        };
        assert_eq!(codes(&[181]), []);
        assert_eq!(codes(&[179]), [(Warning, "root-expiry")]);
        assert_eq!(codes(&[29]), [(Problem, "root-expiry")]);
        assert_eq!(
            codes(&[-1, 3650]),
            [(Problem, "root-expiry"), (Warning, "root-change")]
        );
    }
}
