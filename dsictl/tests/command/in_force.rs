// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Exit code 0 means that a change is in force, and 6 that it is only stored.

use std::{fs::File, io, process::Stdio};

use dsi_enrolment::token::{JoinToken, Joining};

use crate::common::{
    Run, command, example, shows,
    world::{Manager, Temper, World, join},
};

/// Runs `dsictl` with the words of a line. `A` and `B` stand for two policies.
fn run_with(world: &World, line: &str, stdout: Stdio) -> Run {
    let words = line.split(' ').map(|word| match word {
        "A" => example("two-operators.xml"),
        "B" => example("two-operators-permissive.xml"),
        word => word.to_owned(),
    });
    let mut dsictl = command(&Vec::from_iter(words));
    dsictl.env("DSI_PROFILE", &world.cluster.profile_directory);
    dsictl.stdout(stdout).output().unwrap().into()
}

fn run(world: &World, line: &str) -> Run {
    run_with(world, line, Stdio::piped())
}

/// A cluster with policy 1, in which colby is connected and munster is offline.
fn with_offline_node() -> (World, Manager) {
    let world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    run(&world, "policy apply A").ends(0);
    drop(munster);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 1);
    (world, colby)
}

#[test]
fn an_offline_node_fails_a_policy_unless_a_quorum_accepts_that() {
    let (world, _colby) = with_offline_node();
    for (line, code) in [
        ("policy apply A --if-changed", 0),
        ("policy apply B --dry-run", 0),
        ("policy apply B", 6),
        ("policy apply B --if-changed", 6),
        ("policy rollback 2", 6),
        ("policy apply B --if-changed --quorum 1", 0),
        ("policy rollback", 6),
        ("policy rollback --quorum 50%", 0),
        ("policy apply A --canary colby", 0),
        ("policy promote", 6),
        ("policy apply B --confirm-within 1h", 6),
        ("policy rollback", 6),
        ("policy apply B --no-wait", 0),
    ] {
        let run = run(&world, line);
        assert_eq!(run.code, code, "{line}: {run:?}");
        assert_eq!(
            run.stderr.contains("munster (offline)"),
            code == 6,
            "{line}: {run:?}"
        );
    }
    run(&world, "policy apply A --quorum 2").ends(6);
}

#[test]
fn an_offline_node_fails_a_quarantine_or_removal_unless_a_quorum_accepts_that() {
    let (world, _colby) = with_offline_node();
    for (snid, command) in [(10, "quarantine"), (20, "remove")] {
        for (snid, (options, code, message)) in (snid..).zip([
            ("", 6, "not yet rejected by munster (offline)"),
            (" --quorum 100%", 6, "only 1 of the 2 nodes"),
            (" --quorum 1", 0, ""),
        ]) {
            let _manager = world.join(&format!("n{snid}"), snid, Temper::Willing);
            let run = run(&world, &format!("node {command} n{snid}{options}"));
            shows(&run.ends(code).stderr, &[message]);
        }
    }
}

#[test]
fn quarantined_nodes_and_offline_members_of_pools_fail_nothing() {
    let (world, _colby) = with_offline_node();
    run(&world, "pool create web --snids 100-999").ends(0);
    let made = run(&world, "pool token web --json").ends(0).json();
    let mut token = JoinToken::read(made["token"].as_str().unwrap(), Joining::Node).unwrap();
    token.name = "member".into();
    world.runtime.block_on(join(&token));
    shows(
        &run(&world, "node quarantine munster").ends(0).stdout,
        &["member"],
    );
    shows(&run(&world, "policy apply B").ends(0).stdout, &["member"]);
    run(&world, "node remove munster").ends(0);
}

#[test]
fn a_full_or_closed_output_does_not_change_the_exit_code() {
    let (world, _colby) = with_offline_node();
    let full = || Stdio::from(File::create("/dev/full").unwrap());
    let closed = || Stdio::from(io::pipe().unwrap().1);
    run_with(&world, "policy apply B --dry-run", full()).ends(1);
    let stored = run_with(&world, "policy apply B --quorum 1", full()).ends(0);
    shows(&stored.stderr, &["cannot write to standard output"]);
    run_with(&world, "policy rollback --quorum 1", full()).ends(0);
    run_with(&world, "policy rollback", closed()).ends(6);
    let status = run(&world, "--json status").json();
    assert_eq!(status["policy_version"], 4);
    run_with(&world, "node quarantine munster", full()).ends(0);
    run_with(&world, "node remove munster", full()).ends(0);
}
