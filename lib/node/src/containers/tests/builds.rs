//! Tests of recognising the steps of image builds.

use std::time::Instant;

use super::node::{DAEMON, Node, Process, contained, policy};
use crate::containers::Membership;

const STEP: &str = "/system.slice/system.slice:docker:yrhf9d4mq5raojq1eyt6baq6s";

/// A node on which each of these processes has started the next. Returns it with the last one's pid.
fn chain(processes: &[Process<'_>]) -> (Node, u32) {
    let (node, mut parent) = (Node::new(), 1);
    for (pid, process) in (10..).zip(processes) {
        node.spawn(pid, Process { parent, ..*process });
        parent = pid;
    }
    (node, parent)
}

fn run(program: &str) -> Process<'_> {
    Process { program, ..DAEMON }
}

#[test]
fn step_is_a_container_without_a_name_or_an_image() {
    let runc = run("/usr/sbin/runc");
    for builders in [
        &[run("/usr/sbin/dockerd (deleted)"), runc][..],
        &[run("/usr/local/bin/buildkitd"), runc],
        &[run("/usr/bin/podman"), run("/usr/bin/podman")],
        &[run("/usr/bin/buildah")],
    ] {
        let (node, parent) = chain(builders);
        node.spawn(20, contained(parent, STEP));
        let step = node.identifier.starting(20, STEP).unwrap().unwrap();
        for (selector, is_selected) in [
            (r#"image="*""#, true),
            (r#"container="*""#, true),
            (r#"container="build*""#, false),
            (r#"image="nginx""#, false),
        ] {
            let zone = format!(r#"<zone name="a" ScID="10"><workload {selector}/></zone>"#);
            let place = step.place(&policy(1, &zone).image()).unwrap();
            assert_eq!(place.is_some(), is_selected, "{selector}");
        }
        node.remove("proc/20");
        let ended = node.identifier.running(20, STEP, Instant::now());
        assert_eq!(ended.unwrap().unwrap().description, step.description);
    }
}

#[test]
fn scan_finds_the_children_of_a_step_and_leaves_its_builders_helpers_alone() {
    let step = contained(0, DAEMON.cgroup);
    let (node, child) = chain(&[run("/usr/bin/podman"), step, step, step]);
    let membership = |pid| node.identifier.membership(pid, DAEMON.cgroup);
    assert!(matches!(membership(child), Membership::Container(_)));
    let helper = Process {
        program: "/proc/self/exe",
        ..contained(10, DAEMON.cgroup)
    };
    node.spawn(20, helper);
    node.write("proc/20/mountinfo", "4000000000 0 0:46 / / rw\n");
    assert!(matches!(membership(20), Membership::Starting));
    // The builder shares the step's cgroup.
    let builder = node.identifier.running(10, DAEMON.cgroup, Instant::now());
    assert!(builder.unwrap().is_none());
}

#[test]
fn only_a_builder_that_root_runs_on_the_host_has_steps() {
    let (docker, runc) = (run("/usr/sbin/dockerd"), run("/usr/sbin/runc"));
    let podman = run("/usr/bin/podman");
    let rootless = Process {
        user: 1000,
        ..podman
    };
    let in_snap = Process {
        own_root: true,
        ..docker
    };
    let in_machine = Process {
        own_pids: true,
        ..podman
    };
    for ancestors in [
        &[rootless][..],
        &[in_snap, runc],
        &[in_machine],
        &[run("/usr/bin/systemd-nspawn")],
        &[run("/bin/sh"), runc],
        &[docker, runc, run("/usr/bin/nvidia-container-cli")],
    ] {
        let (node, parent) = chain(ancestors);
        assert_eq!(node.ask(20, contained(parent, STEP)), Ok(None));
    }
}
