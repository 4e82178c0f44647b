// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `policy apply`, `show` and `history` against a server: delivery to the nodes, and what stops it.

use std::fs;

use ssd::{
    config,
    store::{GroupStore, Store as _},
};
use tokio::runtime::Runtime;

use crate::common::{
    example,
    world::{Temper, World},
};

#[test]
fn a_policy_goes_to_every_node_and_its_history_is_kept() {
    let world = World::start();
    let empty = world.dsictl(&["status"]).ends(0);
    assert!(empty.stdout.starts_with("cluster  telecom ("), "{empty:?}");
    assert!(empty.stdout.contains("policy   none\n"), "{empty:?}");
    let none = world.dsictl(&["policy", "show"]).ends(1);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );

    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let file = example("two-operators.xml");
    let applied = world
        .dsictl(&["policy", "apply", &file, "--comment", "ticket 4711"])
        .ends(0);
    assert!(
        applied
            .stdout
            .starts_with("policy 1 is signed and stored: enforcing, 24 rules"),
        "{applied:?}"
    );
    assert!(
        applied
            .stdout
            .ends_with("policy 1 is active on 2 of 2 connected nodes\n"),
        "{applied:?}"
    );

    let status = world.dsictl(&["--json", "status"]).ends(0).json();
    assert_eq!(
        (&status["policy_version"], &status["mode"]),
        (&1.into(), &"enforcing".into())
    );
    assert_eq!(
        (&status["connected"], &status["lagging"]),
        (&2.into(), &0.into())
    );

    // The second policy gets the next version, and the output lists the offline nodes.
    drop(munster);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 1);
    let applied = world
        .dsictl(&[
            "--json",
            "policy",
            "apply",
            &example("two-operators-permissive.xml"),
        ])
        .ends(6);
    let steps: Vec<serde_json::Value> = applied
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let (first, last) = (steps.first().unwrap(), steps.last().unwrap());
    assert_eq!(
        (&first["step"], &first["version"], &first["mode"]),
        (&"stored".into(), &2.into(), &"permissive".into())
    );
    assert_eq!(last["step"], "done");
    assert_eq!(
        (&last["in_force"], &last["away"]),
        (
            &serde_json::json!(["colby"]),
            &serde_json::json!(["munster"])
        )
    );

    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let versions: Vec<_> = history["policies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|p| p["version"].as_u64().unwrap())
        .collect();
    assert_eq!(versions, [2, 1]);
    assert_eq!(history["policies"][1]["comment"], "ticket 4711");
    assert_eq!(history["policies"][1]["applied_by"], "admin");

    let xml = world.dsictl(&["policy", "show", "1", "--xml"]).ends(0);
    assert_eq!(
        xml.stdout,
        fs::read_to_string(&file).unwrap(),
        "byte for byte"
    );
    let shown = world.dsictl(&["policy", "show", "1"]).ends(0);
    assert!(
        shown
            .stdout
            .contains("signed by  CN=DSI cluster telecom policy signer (verified)"),
        "{shown:?}"
    );
    world.dsictl(&["policy", "show", "9"]).ends(1);
}

#[test]
fn a_policy_of_several_files_comes_back_byte_for_byte() {
    let world = World::start();
    let names = ["main.xml", "phonemania.xml", "ringbell.xml", "tenderly.xml"];
    let source = |name: &str| example(&format!("three-operators/{name}"));
    let main = source("main.xml");
    world.dsictl(&["policy", "apply", &main]).ends(0);

    let run = world.dsictl(&["policy", "show", "1", "--xml"]).ends(0);
    assert_eq!(run.stdout, fs::read_to_string(&main).unwrap());
    assert!(
        run.stderr
            .contains("includes phonemania.xml, ringbell.xml, tenderly.xml; --out DIR"),
        "{run:?}"
    );
    let json = world
        .dsictl(&["--json", "policy", "show", "--xml"])
        .ends(0)
        .json();
    assert_eq!(json["files"].as_array().unwrap().len(), 4);
    assert_eq!(
        json["files"][2]["text"],
        fs::read_to_string(source("ringbell.xml")).unwrap()
    );

    let directory = tempfile::tempdir().unwrap();
    let out = directory.path().join("out");
    let out_text = out.display().to_string();
    let write = ["policy", "show", "1", "--xml", "--out", &out_text];
    world.dsictl(&write).ends(0);
    for name in names {
        assert_eq!(
            fs::read(out.join(name)).unwrap(),
            fs::read(source(name)).unwrap(),
            "{name}"
        );
    }
    let again = world.dsictl(&write).ends(1);
    assert!(again.stderr.contains("already exists"), "{again:?}");

    // The exported files make the same decisions as the active policy. A changed comment in one file makes another
    // policy, though no decision changes.
    let written = out.join("main.xml").display().to_string();
    world
        .dsictl(&["policy", "diff", "--in-force", &written])
        .ends(0);
    world.dsictl(&["policy", "apply", &written]).ends(0);
    let text = fs::read_to_string(out.join("tenderly.xml")).unwrap();
    fs::write(out.join("tenderly.xml"), text + "<!-- more -->").unwrap();
    world
        .dsictl(&["policy", "diff", "--in-force", &written])
        .ends(0);
    world.dsictl(&["policy", "apply", &written]).ends(0);
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let hash = |version: u64| {
        let policies = history["policies"].as_array().unwrap();
        let found = policies.iter().find(|policy| policy["version"] == version);
        found.unwrap()["source_sha256"].as_str().unwrap().to_owned()
    };
    assert_eq!(hash(1), hash(2));
    assert_ne!(hash(2), hash(3));
    let asked = world
        .dsictl(&[
            "policy",
            "can",
            "phonemania@5",
            "network:send",
            "ringbell@5",
        ])
        .ends(0);
    assert!(
        asked.stdout.contains("\"peering\" (phonemania.xml:"),
        "{asked:?}"
    );
    world
        .dsictl(&[
            "policy",
            "can",
            "phonemania@5",
            "network:connect",
            "ringbell@5",
        ])
        .ends(1);
}

#[test]
fn newer_policy_on_a_node_requires_force_and_a_false_version_does_not_count_as_active() {
    let world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let file = example("two-operators.xml");
    let apply = ["policy", "apply", &file];
    world.dsictl(&apply).ends(0);
    // Simulates a server that was restored from a backup.
    colby.has_policy(&world, 9);
    let run = world.dsictl(&apply).ends(1);
    assert!(run.stderr.contains("newest policy is 1"), "{run:?}");
    assert!(run.stderr.contains("colby (policy 9, 8 ahead)"), "{run:?}");
    assert!(
        run.stderr
            .contains("from the nodes' version with policy 10"),
        "{run:?}"
    );
    let run = world.dsictl(&[&apply[..], &["--force"]].concat()).ends(0);
    let all = "policy 10 is active on 1 of 1 connected nodes";
    assert!(run.stdout.contains(all), "{run:?}");
    world.dsictl(&apply).ends(0);

    // A node that reports a false policy version blocks nothing, does not use up the versions, and does not count as
    // enforcing.
    let munster = world.join("munster", 2, Temper::Silent);
    munster.has_policy(&world, u64::MAX);
    let run = world.dsictl(&apply).ends(6);
    let one = "policy 12 is active on 1 of 2 connected nodes";
    assert!(run.stdout.contains(one), "{run:?}");
    assert!(run.stderr.contains("not active on munster"), "{run:?}");
}

#[test]
fn a_node_that_refuses_or_is_silent_is_named() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let _munster = world.join("munster", 2, Temper::Refusing);
    let file = example("two-operators.xml");
    let run = world.dsictl(&["policy", "apply", &file]).ends(6);
    assert!(
        run.stdout
            .contains("munster: rejected: policy-commit: the kernel has no memory"),
        "{run:?}"
    );
    assert!(
        run.stdout.contains("active on 1 of 2 connected nodes"),
        "{run:?}"
    );
    assert!(
        run.stderr
            .contains("policy 1 is not active on munster (policy-commit"),
        "{run:?}"
    );
    let status = world.dsictl(&["status"]).ends(0);
    assert!(status.stdout.contains("LAGS"), "{status:?}");

    let _limerick = world.join("limerick", 3, Temper::Silent);
    let run = world
        .dsictl(&["policy", "apply", &file, "--timeout", "1ms"])
        .ends(6);
    assert!(
        run.stderr.contains("limerick (still at policy 0)"),
        "{run:?}"
    );
    // With `--no-wait`, the command reports no node and succeeds.
    let run = world
        .dsictl(&["policy", "apply", &file, "--no-wait"])
        .ends(0);
    assert_eq!(run.stdout.lines().count(), 1, "{run:?}");
}

#[test]
fn a_policy_of_a_foreign_signer_is_refused_and_nothing_changes() {
    let world = World::start();
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let stranger = dsi_bundle::signature::generate_signer("stranger").unwrap();
    fs::write(world.cluster.file("signer.key"), stranger.key_pem()).unwrap();
    let run = world.dsictl(&["policy", "apply", &file]).ends(1);
    assert!(
        run.stderr
            .contains("does not belong to the signer's certificate"),
        "{run:?}"
    );
    fs::write(world.cluster.file("anchor.der"), stranger.certificate_der()).unwrap();
    let run = world.dsictl(&["policy", "apply", &file]).ends(5);
    assert!(run.stderr.contains("CN=stranger"), "{run:?}");
    assert_eq!(
        world.dsictl(&["--json", "status"]).ends(0).json()["policy_version"],
        1
    );
    // An administrator with a foreign anchor does not trust the server's policy either.
    let run = world.dsictl(&["policy", "show"]).ends(1);
    assert!(run.stderr.contains("cannot trust"), "{run:?}");
}

#[test]
fn apply_succeeds_with_a_quorum_and_lists_the_remaining_nodes() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Silent);
    let policy = example("two-operators.xml");
    let apply = |quorum| {
        world.dsictl(&[
            "policy",
            "apply",
            &policy,
            "--timeout",
            "1h",
            "--quorum",
            quorum,
        ])
    };
    for enough in ["1", "50%"] {
        let run = apply(enough).ends(0);
        assert!(run.stdout.contains("not active on: munster"), "{run:?}");
    }
    drop(munster);
    let run = apply("51%").ends(6);
    assert!(
        run.stderr
            .contains("of the 2 nodes that the quorum requires")
            && run.stdout.contains("after reconnecting: munster"),
        "{run:?}"
    );
    apply("101%").ends(2);
}

#[test]
fn a_change_of_a_long_policy_is_sent_and_stored_as_a_delta() {
    let mut world = World::start();
    let file = world.cluster.file("long.xml");
    let text = fs::read_to_string(example("two-operators.xml")).unwrap();
    let text = |last: &str| format!("{text}<!--\n{}{last} -->\n", "a long story\n".repeat(9000));
    for last in ["begins", "ends"] {
        fs::write(&file, text(last)).unwrap();
        let apply = ["policy", "apply", file.to_str().unwrap()];
        world.dsictl(&apply).ends(0);
    }
    world.restart(|cluster| {
        Runtime::new().unwrap().block_on(async {
            let path = cluster.first.directory.join(config::STORE);
            let store = GroupStore::open(&path, None, None).await.unwrap();
            assert_eq!(store.policy_delta(1).await.unwrap(), None);
            assert!(store.policy_delta(2).await.unwrap().is_some());
            let files = store.policy_files(2).await.unwrap().unwrap();
            assert!(files.source == text("ends").as_bytes());
            store.close().await;
        });
    });
}

#[test]
fn the_active_policy_is_queried_and_compared() {
    let world = World::start();
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    // Without a policy there is no answer, which differs from a negative answer.
    let none = world.dsictl(&question).ends(2);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let run = world.dsictl(&question).ends(0);
    assert!(
        run.stdout.contains("\"maintenance-ringbell\" (policy 1:"),
        "{run:?}"
    );
    world
        .dsictl(&["policy", "diff", "--in-force", &old])
        .ends(0);
    let run = world
        .dsictl(&["policy", "diff", "--in-force", &new])
        .ends(1);
    assert!(
        run.stdout
            .contains("- maintenance may no longer send datagrams to ringbell (network)\n"),
        "{run:?}"
    );
    world.dsictl(&["policy", "apply", &new]).ends(0);
    let run = world.dsictl(&question).ends(1);
    assert!(run.stdout.contains("denied: no rule grants it"), "{run:?}");
    let directory = tempfile::tempdir().unwrap();
    let expectations = directory.path().join("after.expect");
    fs::write(&expectations, "deny maintenance network:send ringbell\n").unwrap();
    let run = world
        .dsictl(&["policy", "test", &expectations.display().to_string()])
        .ends(0);
    assert_eq!(run.stdout, "policy 2: 1 passed, 0 failed\n");

    // A policy that the policy signers did not sign is not used for an answer.
    let stranger = dsi_bundle::signature::generate_signer("stranger").unwrap();
    fs::write(world.cluster.file("anchor.der"), stranger.certificate_der()).unwrap();
    let run = world.dsictl(&question).ends(2);
    assert!(run.stderr.contains("cannot trust"), "{run:?}");
}

#[test]
fn history_is_dropped_only_after_a_security_officer_sets_a_retention() {
    let world = World::start();
    let apply = [
        "policy",
        "apply",
        &example("two-operators.xml"),
        "--no-flows",
    ];
    let versions = |arguments: &[&str]| -> Vec<u64> {
        let history = world
            .dsictl(&[&["--json", "policy", "history"], arguments].concat())
            .ends(0)
            .json();
        let policies = history["policies"].as_array().unwrap().iter();
        policies.map(|it| it["version"].as_u64().unwrap()).collect()
    };
    for _ in 0..11 {
        world.dsictl(&apply).ends(0);
    }
    let (show, keep) = (
        ["--json", "policy", "retention"],
        ["policy", "retention", "--keep", "10"],
    );
    crate::admin::Administrator::join(&world, "bert", "policy")
        .dsictl(&keep)
        .ends(5);
    world
        .dsictl(&["policy", "retention", "--keep", "9"])
        .ends(2);
    assert!(world.dsictl(&show).ends(0).json()["keep"].is_null());
    assert_eq!(versions(&[]).len(), 11);

    assert_eq!(versions(&["--limit", "2"]), [11, 10]);
    assert_eq!(versions(&["--limit", "5", "--before", "3"]), [2, 1]);

    world.dsictl(&keep).ends(0);
    assert_eq!(world.dsictl(&show).ends(0).json()["keep"], 10);
    assert!(versions(&[]).into_iter().eq((2..=11).rev()));
    world.dsictl(&["policy", "show", "1"]).ends(1);
    world.dsictl(&["policy", "show", "2"]).ends(0);
    world
        .dsictl(&[&apply[..], &["--confirm-within", "10m"]].concat())
        .ends(0);
    assert!(versions(&[]).into_iter().eq((4..=13).rev()));
    world.dsictl(&["policy", "retention", "--keep-all"]).ends(0);
    world.dsictl(&["policy", "confirm"]).ends(0);
    assert_eq!(versions(&[]).len(), 11);
}

#[test]
fn if_changed_applies_a_policy_once_and_like_a_dry_run_needs_no_key() {
    let world = World::start();
    let file = world.cluster.file("policy.xml");
    let apply = |label: &str| {
        let text =
            format!(r#"<DSP xmlns="urn:dsi:dsp:1" mode="permissive" version_label="{label}"/>"#);
        std::fs::write(&file, text).unwrap();
        world.dsictl(&[
            "--json",
            "policy",
            "apply",
            "--if-changed",
            file.to_str().unwrap(),
        ])
    };
    for (label, step, version) in [
        ("a", "stored", 1),
        ("a", "unchanged", 1),
        ("b", "stored", 2),
    ] {
        let first = format!(r#"{{"step":"{step}","version":{version}"#);
        let run = apply(label).ends(0);
        assert!(run.stdout.starts_with(&first), "{run:?}");
    }
    std::fs::remove_file(world.cluster.file("signer.key")).unwrap();
    apply("b").ends(0);
    apply("c").ends(1);
    for _ in 0..2 {
        let run = world.dsictl(&["policy", "apply", "--dry-run", file.to_str().unwrap()]);
        assert_eq!(run.ends(0).stdout, "dry run: this would be policy 3\n");
    }
}
