// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `policy rollback`, `confirm`, `promote` and `abandon` against a server.

use std::fs;

use dsi_api::v1;
use dsi_testing::Cluster;
use dsi_transport::profile::Description;
use ssd::{
    config,
    state::{Command as StoreCommand, PolicyRecord, Standing},
    store::{GroupStore, PolicyFiles, Store as _},
};
use tokio::runtime::Runtime;

use crate::common::{
    example,
    world::{Temper, World, refusal},
};

#[test]
fn an_earlier_policy_is_restored_under_the_next_version() {
    let world = World::start();
    let none = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(
        none.stderr.contains("no policy has been applied yet"),
        "{none:?}"
    );
    let _colby = world.join("colby", 1, Temper::Willing);
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let none = world.dsictl(&["policy", "rollback"]).ends(1);
    assert!(
        none.stderr
            .contains("no policy before policy 1 has different content"),
        "{none:?}"
    );
    let comment = ["--comment", "ticket 4711"];
    world
        .dsictl(&["policy", "apply", &new, comment[0], comment[1]])
        .ends(0);

    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(
        run.stdout
            .starts_with("rolling back to version 1, applied 20"),
        "{run:?}"
    );
    for said in [
        "policy 2 -> policy 1: 2 allowed, 0 denied, 0 changed otherwise, 0 settings\n",
        "policy 3 is signed and stored: enforcing, 24 rules",
        "policy 3 is active on 1 of 1 connected nodes\n",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    world.dsictl(&question).ends(0);
    let xml = world.dsictl(&["policy", "show", "3", "--xml"]).ends(0);
    assert_eq!(xml.stdout, fs::read_to_string(&old).unwrap());

    // A second rollback undoes the first, and what the newer policy allowed is denied again.
    let run = world
        .dsictl(&["--json", "policy", "rollback", comment[0], comment[1]])
        .ends(0);
    let plan: serde_json::Value = serde_json::from_str(run.stdout.lines().next().unwrap()).unwrap();
    assert_eq!(
        (
            &plan["step"],
            &plan["to"],
            &plan["changes"]["denied"],
            &plan["same"]
        ),
        (&"plan".into(), &2.into(), &2.into(), &false.into())
    );
    assert_eq!(plan["comment"], "ticket 4711");
    world.dsictl(&question).ends(1);
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let comments: Vec<_> = history["policies"]
        .as_array()
        .unwrap()
        .iter()
        .rev()
        .collect();
    let comments: Vec<_> = comments
        .iter()
        .map(|p| p["comment"].as_str().unwrap())
        .collect();
    assert_eq!(
        comments,
        [
            "",
            "ticket 4711",
            "back to version 1",
            "back to version 2: ticket 4711"
        ]
    );

    // A policy that makes the same decisions is not applied without `--force`.
    for version in ["4", "2"] {
        let run = world.dsictl(&["policy", "rollback", version]).ends(0);
        assert!(
            run.stdout.contains("nothing was applied (--force"),
            "{run:?}"
        );
    }
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        4
    );
    world
        .dsictl(&["policy", "rollback", "2", "--force"])
        .ends(0);
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        5
    );
    // Versions 5 and 4 have the same source, so the rollback skips version 4.
    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(
        run.stdout.starts_with("rolling back to version 3, "),
        "{run:?}"
    );

    let none = world.dsictl(&["policy", "rollback", "99"]).ends(1);
    assert!(
        none.stderr.contains("policy version 99 not found"),
        "{none:?}"
    );
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        6
    );
}

/// Puts a signed policy that does not compile into the store of a stopped server. An earlier release may have accepted
/// such a policy.
fn outdated_policy(cluster: &Cluster) {
    let rules: String = (1..=1025)
        .map(|port| {
            format!(
                "<network_permission><source_ScID>outside</source_ScID><target_ScID>2</target_ScID>\
                 <port>{port}</port><grant>connect</grant></network_permission>"
            )
        })
        .collect();
    let text = format!(
        r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing" default="deny"><rules>{rules}</rules></DSP>"#
    );
    let good = text.replacen("<rules>", "<rules/>", 1);
    let good = format!("{}</DSP>", &good[..good.find("<rules/>").unwrap() + 8]);
    let parse = |text: &str| dsp_schema::Policy::parse("policy", text.as_bytes()).unwrap();
    let description: Description =
        serde_json::from_slice(&fs::read(cluster.file("cluster.json")).unwrap()).unwrap();
    let input = dsp_schema::CompileInput {
        cluster_uuid: description.uuid.into_bytes(),
        version: 1,
    };
    assert!(dsp_schema::Policy::parse("policy", text.as_bytes()).is_err());
    let text_hash: [u8; 32] = <sha2::Sha256 as sha2::Digest>::digest(&text).into();
    let mut image = parse(&good).compile(&input).unwrap();
    let hash = parse(&good).source_sha256;
    let at = image.windows(32).position(|bytes| bytes == hash).unwrap();
    image[at..at + 32].copy_from_slice(&text_hash);
    let signer = dsi_bundle::signature::load_signer(
        &fs::read_to_string(cluster.file("signer.key")).unwrap(),
        &fs::read(cluster.file("anchor.der")).unwrap(),
    )
    .unwrap();
    let record = PolicyRecord {
        version: 1,
        enforcing: true,
        label: String::new(),
        comment: String::new(),
        applied_by: "admin".to_owned(),
        applied_unix_ms: 1_700_000_000_000,
        rules: 65,
        image_bytes: image.len() as u64,
        source_sha256: text_hash,
        signers_version: 0,
        standing: Standing::Plain,
        quarantine: false,
    };
    let files = PolicyFiles {
        signature: dsi_bundle::signature::sign_detached(&signer, &image).unwrap(),
        image,
        source: text.into_bytes(),
    };
    let command = StoreCommand::AddPolicy {
        record,
        cluster: description.uuid,
        trial: None,
        confirms: None,
    };
    Runtime::new().unwrap().block_on(async {
        let path = cluster.first.directory.join(config::STORE);
        let store = GroupStore::open(&path, None, None).await.unwrap();
        store.propose(command, Some(files.into())).await.unwrap();
        store.close().await;
    });
}

#[test]
fn a_policy_that_no_longer_compiles_is_not_restored() {
    let world = World::start_with(outdated_policy);
    world
        .dsictl(&["policy", "apply", &example("two-operators.xml")])
        .ends(0);
    for arguments in [&["policy", "rollback"][..], &["policy", "rollback", "1"]] {
        let run = world.dsictl(arguments).ends(4);
        for said in [
            "this release of dsictl cannot compile policy 1; nothing was applied",
            "dsictl policy show 1 --xml > 1.xml",
        ] {
            assert!(run.stderr.contains(said), "{said}: {run:?}");
        }
    }
    let run = world.dsictl(&["--json", "policy", "rollback"]).ends(4);
    assert_eq!(run.error_json()["errors"][0]["code"], "too-many-ports");
    assert_eq!(
        world.dsictl(&["--json", "status"]).json()["policy_version"],
        2
    );
}

/// The versions of the history with their states, newest first.
fn states(world: &World) -> Vec<(u64, String)> {
    let history = world
        .dsictl(&["--json", "policy", "history"])
        .ends(0)
        .json();
    let policies = history["policies"].as_array().unwrap().iter();
    policies
        .map(|policy| {
            let state = policy["state"].as_str().unwrap_or_default().to_owned();
            (policy["version"].as_u64().unwrap(), state)
        })
        .collect()
}

#[test]
fn a_policy_that_has_to_be_confirmed_waits_and_stays_once_it_is() {
    let world = World::start();
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    let within =
        |file: &str, time: &str| world.dsictl(&["policy", "apply", file, "--confirm-within", time]);
    for time in ["0s", "500ms", "25h", "soon"] {
        within(&new, time).ends(2);
    }
    let run = within(&old, "10m").ends(1);
    assert!(
        run.stderr.contains("no active policy to roll back to"),
        "{run:?}"
    );
    let none = world.dsictl(&["policy", "confirm"]).ends(1);
    assert!(
        none.stderr.contains("no policy is awaiting confirmation"),
        "{none:?}"
    );

    let _colby = world.join("colby", 1, Temper::Willing);
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let run = within(&new, "10m").ends(0);
    assert!(
        run.stdout.contains(
            "policy 2 must be confirmed within 10m: run `dsictl policy confirm 2`, or every node rolls back to the \
             content of policy 1, as policy 3\n"
        ),
        "{run:?}"
    );
    // The reminder to confirm the policy is printed once before waiting for the nodes, and once at the end.
    assert_eq!(
        run.stdout.matches("`dsictl policy confirm 2`").count(),
        2,
        "{run:?}"
    );
    assert!(
        run.stdout.contains("policy 2 is active on 1 of 1"),
        "{run:?}"
    );
    let status = world.dsictl(&["status"]).ends(0);
    assert!(
        status
            .stdout
            .contains("policy   2, enforcing; unconfirmed, "),
        "{status:?}"
    );
    assert!(
        status.stdout.contains(" left until rollback to policy 3\n"),
        "{status:?}"
    );
    let json = world.dsictl(&["--json", "status"]).json();
    assert_eq!(json["unconfirmed"]["way_back"], 3);
    assert!(json["unconfirmed"]["left_seconds"].as_u64().unwrap() <= 600);
    let found = states(&world);
    assert_eq!(found[0], (3, "way back from 2, not used".to_owned()));
    assert!(
        found[1].0 == 2 && found[1].1.starts_with("unconfirmed, "),
        "{found:?}"
    );
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    let run = world.dsictl(&question).ends(1);
    assert!(
        run.stdout.contains("denied"),
        "policy 2 is the newest: {run:?}"
    );

    // No other policy can be applied until this one is confirmed.
    for other in [&["policy", "apply", &old][..], &["policy", "rollback", "1"]] {
        let run = world.dsictl(other).ends(1);
        assert!(
            run.stderr.contains("policy 2 is awaiting confirmation"),
            "{run:?}"
        );
    }
    let run = world.dsictl(&["policy", "confirm", "3"]).ends(1);
    assert!(
        run.stderr
            .contains("policy 3 is not awaiting confirmation, but policy 2 is"),
        "{run:?}"
    );
    let run = world
        .dsictl(&["policy", "confirm", "2", "--comment", "ticket 4711"])
        .ends(0);
    assert!(
        run.stdout.starts_with("policy 4 is signed and stored"),
        "a version that was given is not printed: {run:?}"
    );
    assert!(
        run.stdout.contains("policy 4 is active on 1 of 1"),
        "{run:?}"
    );
    assert!(!world.dsictl(&["status"]).stdout.contains("unconfirmed"));
    let said = |text: &str| text.to_owned();
    let confirmed = [
        (4, said("confirms 2")),
        (3, said("way back from 2, not used")),
        (2, said("confirmed by 4")),
        (1, String::new()),
    ];
    assert_eq!(states(&world), confirmed);
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history.stdout.contains("version 2 confirmed: ticket 4711"),
        "{history:?}"
    );
    let xml = |version: &str| {
        world
            .dsictl(&["policy", "show", version, "--xml"])
            .ends(0)
            .stdout
    };
    assert_eq!(xml("4"), fs::read_to_string(&new).unwrap());
    assert_eq!(xml("3"), fs::read_to_string(&old).unwrap());
    world.dsictl(&["policy", "confirm"]).ends(1);
    // A rollback from policy version 4 skips version 2, which has the same source, and version 3, which was never
    // active.
    let run = world.dsictl(&["policy", "rollback"]).ends(0);
    assert!(
        run.stdout.starts_with("rolling back to version 1, "),
        "{run:?}"
    );
    assert!(
        run.stdout.contains("policy 5 is active on 1 of 1"),
        "{run:?}"
    );

    // If the server chooses the policy version to confirm, the administrator is shown what they sign.
    let again = ["--confirm-within", "10m", "--comment", "ticket 4713"];
    world
        .dsictl(&[&["policy", "apply", &new][..], &again].concat())
        .ends(0);
    let run = world.dsictl(&["policy", "confirm"]).ends(0);
    assert!(
        run.stdout.starts_with("confirming version 6, applied 20"),
        "{run:?}"
    );
    for said in [
        " by admin (ticket 4713)\n",
        "policy 7 -> policy 6: 0 allowed, 2 denied, 0 changed otherwise, 0 settings\n",
        "policy 8 is active on 1 of 1",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
}

#[test]
fn an_unconfirmed_policy_is_rolled_back() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let (old, new) = (
        example("two-operators.xml"),
        example("two-operators-changed.xml"),
    );
    world.dsictl(&["policy", "apply", &old]).ends(0);
    let question = ["policy", "can", "maintenance", "network:send", "ringbell"];
    let late = |version: u64| {
        // A rollback that comes just too late must fail, or it would restore the rolled-back policy permanently.
        for arguments in [
            &["policy", "confirm"][..],
            &["policy", "confirm", &version.to_string()],
            &["policy", "rollback"],
            &["policy", "rollback", "--force"],
        ] {
            let run = world.dsictl(arguments).ends(1);
            for said in [
                format!("policy {version} was rolled back at "),
                format!(": policy {} restored the previous content", version + 1),
                format!("`dsictl policy rollback {version}` applies it again"),
            ] {
                assert!(run.stderr.contains(&said), "{said}: {run:?}");
            }
        }
        world.dsictl(&question).ends(0);
    };
    // The administrator rolls back an unconfirmed policy before its deadline.
    world
        .dsictl(&["policy", "apply", &new, "--confirm-within", "10m"])
        .ends(0);
    let run = world
        .dsictl(&["policy", "rollback", "--comment", "ticket 4712"])
        .ends(0);
    for said in [
        "policy 2 -> policy 3: 2 allowed, 0 denied",
        "(rollback from 2 to 1)",
        "policy 2 was rolled back by policy 3\n",
        "policy 3 is active on 1 of 1",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    late(2);
    assert_eq!(states(&world)[0], (3, "way back from 2".to_owned()));
    assert_eq!(states(&world)[1], (2, "taken back by 3".to_owned()));
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history.stdout.contains("rollback from 2 to 1: ticket 4712"),
        "{history:?}"
    );
    // The deadline rolls back a policy that was itself applied by `policy rollback --confirm-within`.
    let run = world
        .dsictl(&[
            "policy",
            "rollback",
            "2",
            "--confirm-within",
            "10m",
            "--no-wait",
        ])
        .ends(0);
    assert!(
        run.stdout.contains("policy 4 must be confirmed within 10m"),
        "{run:?}"
    );
    world.poll(&["--json", "status"], |run| run.json()["lagging"] == 0);
    world
        .cluster
        .advance(std::time::Duration::from_secs(10 * 60));
    world.poll(&["--json", "status"], |run| {
        run.json()["policy_version"] == 5
    });
    world.poll(&["--json", "status"], |run| run.json()["lagging"] == 0);
    late(4);
    let history = world.dsictl(&["policy", "history"]).ends(0);
    assert!(
        history
            .stdout
            .contains("rollback from 4 to 3, which was not confirmed in time"),
        "{history:?}"
    );
    // The next policy gets a version that has never been used.
    let run = world.dsictl(&["policy", "rollback", "4"]).ends(0);
    assert!(
        run.stdout.contains("policy 6 is active on 1 of 1"),
        "{run:?}"
    );
    world.dsictl(&question).ends(1);
}

#[test]
fn a_canary_is_shown_with_its_denials_and_abandoned_or_promoted() {
    let world = World::start();
    let munster = world.join("munster", 1, Temper::Willing);
    let _colby = world.join("colby", 2, Temper::Willing);
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let none = world.dsictl(&["policy", "abandon"]).ends(1);
    assert!(none.stderr.contains("no canary is in progress"), "{none:?}");

    let apply = ["policy", "apply", &file, "--canary", "munster"];
    let run = world.dsictl(&apply).ends(0);
    for said in [
        "policy 2 is a canary on munster for 1day",
        "policy 2 is active on 1 of 1 connected nodes",
    ] {
        assert!(run.stdout.contains(said), "{said}: {run:?}");
    }
    munster.refused(
        &world,
        v1::AuditEvent {
            policy_version: 2,
            ..refusal(1)
        },
    );
    let status = world.poll(&["status"], |run| run.stdout.contains("1 denials"));
    for said in [
        "policy   1, ",
        "canary   2 on munster: 1 denials; ",
        "2 of 2 connected\n",
    ] {
        assert!(status.stdout.contains(said), "{said}: {status:?}");
    }
    let run = world.dsictl(&["policy", "abandon"]).ends(0);
    assert!(
        run.stdout.contains("policy 3 is active on 2 of 2"),
        "{run:?}"
    );

    let run = world
        .dsictl(&[&apply[..], &["--abandon-after", "5"]].concat())
        .ends(0);
    assert!(
        run.stdout.contains("policy 4 is a canary on munster for"),
        "{run:?}"
    );
    let run = world.dsictl(&["policy", "promote", "4"]).ends(0);
    assert!(
        run.stdout.contains("policy 6 is active on 2 of 2"),
        "{run:?}"
    );
}
