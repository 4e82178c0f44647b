//! Tests that Debian's services run unchanged in zones, with one short-form policy, no file labels and no edits to
//! shipped units.
//!
//! munster and colby are full Debian machines. gateway is outside the cluster and serves DNS, DHCP and NTP. The
//! services start before there is a policy, as on a machine that is already in use. The policy and the machines'
//! configuration are in `qemu-tests/guest/services`.

mod activation;
mod alarms;
mod catalogue;
pub(super) mod denials;
mod files;
mod lifecycle;
mod system;

use crate::support::machines::{
    COLBY, MUNSTER, apply_before_restarts, form_cluster, in_parallel, provisioning,
};
use dsi_harness::cluster::{Cluster, NodeSpec};
use dsi_harness::fault::Failure;
use dsi_harness::images::GUEST_SERVICES;
use dsi_harness::node::{Node, Output};
use dsi_harness::suite::{Need, Suite, TestResult};
use dsi_harness::tests;

use catalogue::{DEBIAN, OWN};
use denials::{audited, audited_except};

/// The suite.
pub const SUITE: Suite = Suite {
    name: "services",
    proves: "Debian's services, unchanged, are confined by one short policy, and the system around them keeps working",
    nodes: &[MUNSTER, COLBY, NodeSpec::new("gateway")],
    needs: &[Need::Packages, Need::Machine],
    setup,
    tests: tests! {
        "services-older-than-the-policy-are-moved-or-named-ok" => lifecycle::older_than_the_policy,
        "file-rules-from-infer-and-one-learn-ok" => |c| audited(c, files::infer_and_learn),
        "strict-zones-from-infer-and-one-learn-ok" => |c| audited(c, files::make_strict),
        "nfs-mount-older-than-the-module-serves-a-zone-ok" => |c| audited(c, system::older_mount),
        "debian-services-serve-an-allowed-zone-ok" => |c| audited(c, |c| catalogue::serve(c, DEBIAN)),
        "debian-services-to-another-zone-denied" => |c| audited(c, |c| catalogue::refuse(c, DEBIAN)),
        "every-kind-of-unit-and-selector-serves-an-allowed-zone-ok" => |c| audited(c, |c| catalogue::serve(c, OWN)),
        "every-kind-of-unit-and-selector-to-another-zone-denied" => |c| audited(c, |c| catalogue::refuse(c, OWN)),
        "port-beside-the-rule-denied-that-of-the-rule-ok" => |c| audited(c, catalogue::other_port),
        "outside-to-the-web-server-denied-to-the-balancer-ok" => |c| audited(c, catalogue::from_outside),
        "first-connection-of-another-zone-denied-of-an-allowed-one-starts-the-service-ok" => |c| audited(c, activation::first_connection),
        "socket-unit-follows-a-changed-zone-ok" => activation::changed_zone,
        "instance-for-one-connection-is-in-its-zone-ok" => |c| audited(c, activation::instance),
        "script-by-a-hardened-units-process-denied-as-its-command-ok" => |c| audited(c, activation::script_of_a_hardened_unit),
        "job-of-a-timer-beyond-its-rule-denied-within-it-ok" => |c| audited(c, activation::timer),
        "ssh-nfs-and-cifs-in-default-ok" => |c| audited(c, system::logins_and_mounts),
        "nfs-server-to-a-zone-and-to-outside-denied" => |c| audited(c, system::kernel_listener),
        "command-to-systemd-denied-journal-ok" => |c| audited(c, system::journal_but_no_control),
        "metrics-to-another-zone-denied-on-loopback-ok" => |c| audited(c, system::metrics),
        "manager-finds-its-server-through-a-resolver-in-a-zone-ok" => |c| audited(c, system::local_resolver),
        "dhcp-and-dhcpv6-renewal-ok" => |c| audited(c, system::dhcp),
        "ntp-ok" => |c| audited(c, system::ntp),
        "policy-that-cuts-off-dhcp-and-ntp-warns-ok" => |c| audited(c, system::warnings),
        "policy-with-sshd-in-a-zone-refused" => |c| audited(c, system::login_service),
        "log-rotation-ok" => |c| audited(c, files::rotation),
        "escape-through-files-denied-in-an-open-zone-ok" => |c| audited(c, files::escapes),
        "strict-read-and-dropped-program-denied-what-exposure-lists-ok" => |c| audited_except(c, files::TRIED, files::exposure),
        "escape-by-a-link-for-logrotate-denied-directory-ok" => |c| audited_except(c, files::PLANTED, files::planted_link),
        "workloads-with-other-names-of-units-are-reported-ok" => lifecycle::other_names,
        "after-a-reinstall-another-zone-denied-an-allowed-one-ok" => |c| audited(c, lifecycle::reinstall),
        "file-label-under-hardening-and-across-a-reinstall-ok" => |c| audited(c, lifecycle::file_label),
        "after-a-reboot-another-zone-denied-an-allowed-one-ok" => |c| audited(c, lifecycle::reboot),
        "idle-nodes-log-no-denial-ok" => denials::idle,
        "services-of-zones-without-the-module-refused-with-it-ok" => |c| audited_except(c, lifecycle::OLDER_CONNECTION, lifecycle::without_module),
        "ordinary-services-raise-no-alarm-ok" => alarms::none,
    },
};

/// The zone from which the policy allows every service to be used.
const CLIENT: u64 = 10;
/// The zone from which it allows none.
const INTRUDER: u64 = 11;

/// The suite's policy on munster.
const POLICY: &str = "/root/policy.xml";

/// munster and colby.
fn machines(cluster: &Cluster) -> Result<[&Node; 2], Failure> {
    Ok([cluster.node("munster")?, cluster.node("colby")?])
}

/// Runs a shell script as root in a zone.
fn in_zone(node: &Node, zone: u64, script: &str) -> Result<Output, Failure> {
    let zone = zone.to_string();
    Ok(node.run(&["dsictl", "run", "--scid", &zone, "--", "sh", "-ec", script])?)
}

/// Writes the suite's policy as a `sed` script changes it, and returns the file's name.
fn policy_with(munster: &Node, change: &str) -> Result<&'static str, Failure> {
    const CHANGED: &str = "/root/changed.xml";
    let changed = munster.run(&["sed", change, POLICY])?.ok()?;
    munster.write(CHANGED, changed.stdout)?;
    Ok(CHANGED)
}

fn setup(cluster: &mut Cluster) -> TestResult {
    let [munster, colby] = machines(cluster)?;
    let gateway = format!("{GUEST_SERVICES}/gateway.sh");
    cluster
        .node("gateway")?
        .run(&["sh", "-e", &gateway])?
        .ok()?;
    let script = |node, scripts, in_default| {
        let (provisioning, units) = (provisioning(scripts), catalogue::units(node));
        format!("{provisioning}\nsystemctl enable --now {units} {in_default}")
    };
    let on_colby = "ssh nfs-server smbd dhcp-client";
    in_parallel(&[
        (munster, &script(munster, "web munster", "ssh")),
        (colby, &script(colby, "database colby", on_colby)),
    ])?;
    munster.sh(system::OLDER_MOUNT)?.ok()?;
    form_cluster([munster, colby], "dsi.shop.example")?;
    munster
        .sh(&format!("cp {GUEST_SERVICES}/policy.xml {POLICY}"))?
        .ok()?;
    let applied = apply_before_restarts(munster, POLICY)?;
    cluster.kept = Some(Box::new(applied));
    Ok(())
}
