// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The journal of administrators' actions, with a real server: what it records, and that any later tampering is detected.

use std::fs;

use crate::common::{
    Run, example,
    world::{Temper, World},
};

/// The journal entries that the server has, as they are hashed.
fn entries(world: &World) -> Vec<String> {
    let listed = world.dsictl(&["--json", "journal", "ls"]).ends(0);
    listed.stdout.lines().map(str::to_owned).collect()
}

/// Verifies journal entries that are kept in a file.
fn verify(world: &World, lines: &[String], more: &[&str]) -> Run {
    let file = world.cluster.file("copy.jsonl");
    fs::write(&file, lines.join("\n")).unwrap();
    let file = file.display().to_string();
    world.dsictl(&[&["journal", "verify", &file], more].concat())
}

fn head(world: &World) -> String {
    let status = world.dsictl(&["--json", "status"]).ends(0).json();
    status["journal"].as_str().unwrap().to_owned()
}

#[test]
fn the_journal_records_every_action_with_its_administrator_and_refusals() {
    let world = World::start();
    world.dsictl(&["journal", "verify"]).ends(0);
    let made = world.dsictl(&["node", "join-token", "colby"]).ends(0);
    let _munster = world.join("munster", 7, Temper::Willing);
    world
        .dsictl(&[
            "policy",
            "apply",
            &example("two-operators.xml"),
            "--comment",
            "ticket 4711",
        ])
        .ends(0);
    world.dsictl(&["node", "remove", "nobody"]).ends(1);
    // Read-only commands leave no journal entry.
    world.dsictl(&["node", "list"]).ends(0);
    world.dsictl(&["policy", "show", "9"]).ends(1);

    let lines = entries(&world);
    let all = lines.join("\n");
    assert!(!all.contains(made.stdout.trim()), "no secret: {all}");
    let entries: Vec<serde_json::Value> = lines
        .iter()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let found: Vec<(&str, &str)> = entries
        .iter()
        .map(|entry| {
            (
                entry["by"].as_str().unwrap(),
                entry["does"].as_str().unwrap(),
            )
        })
        .collect();
    let expected = [
        ("admin", "FirstAdministrator"),
        ("admin", "CreateJoinToken"),
        ("admin", "CreateJoinToken"),
        ("munster", "Join"),
        ("admin", "ApplyPolicy"),
        ("admin", "RemoveNode"),
    ];
    assert_eq!(found, expected, "{all}");
    let applied = &entries[4];
    assert_eq!(applied["with"]["version"], "1");
    assert_eq!(applied["with"]["comment"], "ticket 4711");
    assert_eq!(applied["from"], "127.0.0.1");
    assert_eq!(applied["key"].as_str().unwrap().len(), 64);
    assert_eq!(applied["key"], entries[0]["key"], "the same administrator");
    assert_eq!(applied.get("refused"), None);
    let refused = entries[5]["refused"].as_str().unwrap();
    assert!(refused.contains("node `nobody` not found"), "{refused}");

    let shown = world.dsictl(&["journal", "ls", "--from", "6"]).ends(0);
    assert_eq!(shown.stdout.lines().count(), 1, "{shown:?}");
    assert!(
        shown
            .stdout
            .contains("admin  RemoveNode name=nobody  refused: "),
        "{shown:?}"
    );
    let head = head(&world);
    let verified = world
        .dsictl(&["journal", "verify", "--head", &head])
        .ends(0);
    assert!(verified.stdout.contains("entries  6"), "{verified:?}");
    assert!(verified.stdout.contains(&head), "{verified:?}");
}

#[test]
fn an_edited_truncated_or_reordered_journal_is_detected_and_the_entry_is_named() {
    let world = World::start();
    for name in ["a", "b", "c", "d"] {
        world.dsictl(&["node", "join-token", name]).ends(0);
    }
    let (lines, head) = (entries(&world), head(&world));
    verify(&world, &lines, &["--head", &head]).ends(0);

    let says = |lines: &[String], more: &[&str], expected: &str| {
        let run = verify(&world, lines, more).ends(1);
        assert!(run.stderr.contains(expected), "{expected}: {run:?}");
    };
    let mut edited = lines.clone();
    edited[2] = edited[2].replace("\"admin\"", "\"bert\"");
    says(&edited, &[], "journal entry 3 was modified");
    let mut cut = lines.clone();
    cut.remove(1);
    says(&cut, &[], "journal entry 2 is missing");
    let mut swapped = lines.clone();
    swapped.swap(1, 2);
    says(&swapped, &[], "journal entry 3 is out of order");

    // A truncated journal is detected only if the number and hash of its last entry are known.
    let short = &lines[..3];
    verify(&world, short, &[]).ends(0);
    says(short, &["--head", &head], "ends at entry 3, but entry 5");
    let mut last = lines.clone();
    last[4] = last[4].replace("\"admin\"", "\"bert\"");
    verify(&world, &last, &[]).ends(0);
    says(
        &last,
        &["--head", &head],
        "journal entry 5 does not match the known head",
    );
}

#[test]
fn a_server_rollback_is_detected_by_the_journal_head_saved_in_the_profile() {
    let mut world = World::start();
    world.dsictl(&["node", "join-token", "a"]).ends(0);
    let (store, copy) = ("store.redb", "store.copy");
    world.restart(|cluster| {
        fs::copy(
            cluster.first.directory.join(store),
            cluster.first.directory.join(copy),
        )
        .unwrap();
    });
    world.dsictl(&["journal", "verify"]).ends(0);
    world.dsictl(&["node", "join-token", "b"]).ends(0);
    let verified = world.dsictl(&["journal", "verify"]).ends(0);
    assert!(verified.stdout.contains("entries  3"), "{verified:?}");

    world.restart(|cluster| {
        fs::rename(
            cluster.first.directory.join(copy),
            cluster.first.directory.join(store),
        )
        .unwrap();
    });
    for _ in 0..2 {
        let found = world.dsictl(&["journal", "verify"]).ends(1);
        assert!(
            found.stderr.contains("ends at entry 2, but entry 3"),
            "{found:?}"
        );
        assert!(found.stderr.contains("journal.head"), "{found:?}");
    }
    // A new journal entry with the same number does not hide that the server's state was rolled back.
    world.dsictl(&["node", "join-token", "c"]).ends(0);
    let found = world.dsictl(&["journal", "verify"]).ends(1);
    assert!(
        found
            .stderr
            .contains("journal entry 3 does not match the known head"),
        "{found:?}"
    );
    fs::remove_file(world.cluster.file("journal.head")).unwrap();
    world.dsictl(&["journal", "verify"]).ends(0);
}
