// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `node` and `status` against a server: enrolment, removal, quarantine, and what a node reports.

use std::fs;

use dsi_api::v1::{self, FromManager, from_manager::Body};
use dsi_enrolment::token::{JoinToken, Joining};
use dsi_pki::PrivateKey;
use dsi_testing::block_until;

use crate::common::{
    example,
    world::{Manager, Temper, World, join, join_as},
};

#[test]
fn node_that_waits_is_listed_with_its_key_and_approved_by_it() {
    let world = World::start();
    let made = world
        .dsictl(&["node", "join-token", "munster", "--approval"])
        .ends(0);
    let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
    let key = PrivateKey::generate().unwrap();
    let joined = || world.runtime.block_on(join_as(&token, &key));
    assert!(joined().waits);
    let print = key.fingerprint().unwrap();
    let listed = world.dsictl(&["node", "list"]).ends(0);
    let fix = format!("dsictl node approve munster --key {print}");
    assert!(listed.stdout.contains(&fix), "{listed:?}");
    let other = world.dsictl(&[
        "node",
        "approve",
        "munster",
        "--key",
        "00112233445566778899",
    ]);
    assert!(other.ends(1).stderr.contains(&print));
    assert!(joined().waits);
    world
        .dsictl(&["node", "approve", "munster", "--key", &print[..16]])
        .ends(0);
    let joined = joined();
    assert!(!joined.waits && !joined.certificate_der.is_empty());
    let listed = world.dsictl(&["--json", "node", "list"]).ends(0);
    let listed: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap();
    assert_eq!(listed["nodes"][0]["name"], "munster");
    assert_eq!(listed["newcomers"], serde_json::json!([]));
}

#[test]
fn a_node_is_numbered_before_it_joins_and_its_token_stays_private() {
    let world = World::start();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("token").display().to_string();
    let made = world
        .dsictl(&[
            "--json",
            "node",
            "join-token",
            "colby",
            "--ttl",
            "10m",
            "--out",
            &file,
        ])
        .ends(0)
        .json();
    assert_eq!(
        (&made["name"], &made["file"]),
        (&"colby".into(), &file.clone().into())
    );
    assert!(
        made.get("token").is_none(),
        "a secret in a file is not printed as well"
    );
    use std::os::unix::fs::PermissionsExt;
    assert_eq!(
        fs::metadata(&file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let moved = world
        .dsictl(&["--json", "node", "set-id", "colby", "77"])
        .ends(0)
        .json();
    assert_eq!(moved, serde_json::json!({ "name": "colby", "snid": 77 }));
    let token = JoinToken::read(&fs::read_to_string(&file).unwrap(), Joining::Node).unwrap();
    let manager = world
        .runtime
        .block_on(Manager::connect(token, Temper::Willing));
    world.poll(&["--json", "node", "list"], |run| {
        run.json()["nodes"][0]["connected"] == true
    });
    assert_eq!(
        world.dsictl(&["--json", "node", "list"]).json()["nodes"][0]["snid"],
        77
    );

    // The node's certificate now fixes its SnID.
    let run = world.dsictl(&["node", "set-id", "colby", "78"]).ends(1);
    assert!(
        run.stderr.contains("its certificate is bound to SnID 77"),
        "{run:?}"
    );
    world.dsictl(&["node", "set-id", "nowhere", "78"]).ends(1);
    drop(manager);
}

#[test]
fn a_removed_node_is_rejected_by_all_nodes_that_confirm() {
    let world = World::start();
    let run = world.dsictl(&["node", "remove", "nowhere"]).ends(1);
    assert!(run.stderr.contains("node `nowhere` not found"), "{run:?}");
    let colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let limerick = world.join("limerick", 3, Temper::Willing);
    let run = world.dsictl(&["node", "remove", "munster"]).ends(0);
    assert_eq!(
        run.stdout,
        "munster: SnID 2 is removed, and rejected by 2 of 2 connected nodes\n"
    );
    block_until("its stream ends", || munster.out.is_closed());
    world.dsictl(&["node", "remove", "munster"]).ends(1);
    let run = world
        .dsictl(&["node", "join-token", "munster", "--snid", "2"])
        .ends(1);
    assert!(run.stderr.contains("cannot be reused"), "{run:?}");

    // The node to be removed is offline.
    drop((limerick, world.join("dublin", 5, Temper::Willing)));
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 1);
    let run = world
        .dsictl(&["--json", "node", "remove", "dublin"])
        .ends(6);
    let expected = serde_json::json!({
        "name": "dublin", "snid": 5, "refused_by": ["colby"], "waiting": [], "away": ["limerick"],
    });
    assert_eq!(run.json(), expected);

    // The only connected node never confirms the change, so the length of the timeout does not matter.
    drop(colby);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 0);
    let _cork = world.join("cork", 4, Temper::Silent);
    let run = world
        .dsictl(&["--json", "node", "remove", "colby", "--timeout", "1ms"])
        .ends(6);
    let expected = serde_json::json!({
        "name": "colby", "snid": 1, "refused_by": [], "waiting": ["cork"], "away": ["limerick"],
    });
    assert_eq!(run.json(), expected);
    assert!(
        run.stderr
            .contains("`colby` is removed, but not yet rejected by cork"),
        "{run:?}"
    );
}

#[test]
fn a_node_is_quarantined_with_its_reason_and_restored() {
    let world = World::start();
    let run = world.dsictl(&["node", "quarantine", "nowhere"]).ends(1);
    assert!(run.stderr.contains("node `nowhere` not found"), "{run:?}");
    let colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let run = world
        .dsictl(&["node", "quarantine", "munster", "--reason", "it scans"])
        .ends(0);
    assert_eq!(
        run.stdout,
        "munster: SnID 2 is quarantined, and rejected by 1 of 1 connected nodes\n"
    );
    block_until("its stream ends", || munster.out.is_closed());
    let run = world.dsictl(&["node", "list"]).ends(0);
    let row = run.stdout.lines().find(|line| line.contains("munster"));
    let row = row.expect("it is still a member");
    assert!(
        row.contains("QUARANTINED") && row.ends_with("by admin: it scans"),
        "{row}"
    );

    let run = world
        .dsictl(&["--json", "node", "restore", "munster"])
        .ends(0);
    let expected = serde_json::json!({
        "name": "munster", "snid": 2, "known_to": ["colby"], "waiting": [], "away": [],
    });
    assert_eq!(run.json(), expected);

    // The only connected node never confirms the change, so the length of the timeout does not matter.
    world.dsictl(&["node", "quarantine", "munster"]).ends(0);
    drop(colby);
    world.poll(&["--json", "status"], |run| run.json()["connected"] == 0);
    let _cork = world.join("cork", 3, Temper::Silent);
    let run = world
        .dsictl(&["--json", "node", "restore", "munster", "--timeout", "1ms"])
        .ends(1);
    let expected = serde_json::json!({
        "name": "munster", "snid": 2, "known_to": [], "waiting": ["cork"], "away": ["colby"],
    });
    assert_eq!(run.json(), expected);
    let message = "`munster` is restored, but still rejected by cork";
    assert!(run.stderr.contains(message), "{run:?}");
}

#[test]
fn status_names_unconfined_units_with_their_zones_and_the_fix() {
    let world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let file = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &file]).ends(0);
    let status = world.dsictl(&["--json", "status"]).ends(0).json();
    assert_eq!(status.get("unconfined"), None);

    let unit = v1::UnconfinedUnit {
        unit: "shop.service".to_owned(),
        pid: 42,
        comm: "a\nb".to_owned(),
        scid: 10,
        current_scid: 2,
        processes: 2,
        cause: v1::UnconfinedCause::Connected.into(),
        rule: 1,
        container: None,
    };
    let state = Body::State(v1::State {
        policy_version: 1,
        scan: Some(v1::ProcessScan {
            policy_version: 1,
            processes: 5,
            units: vec![unit],
            error: String::new(),
        }),
        ..v1::State::default()
    });
    let sent = colby.out.send(FromManager { body: Some(state) });
    world.runtime.block_on(sent).unwrap();
    world.poll(&["--json", "status"], |run| {
        run.json()["unconfined"][0]["units"][0]["cause"] == "connected"
    });
    let text = world.dsictl(&["status"]).ends(0).stdout;
    let expected = "colby: UNCONFINED: shop.service (a\u{fffd}b[42] and 1 more) runs in default instead of phonemania: \
                    it has established TCP connections; run `systemctl restart shop.service`\n\
                    colby: UNCONFINED: 3 more processes\n";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn a_manager_is_no_administrator() {
    let world = World::start();
    let made = world.dsictl(&["node", "join-token", "colby"]).ends(0);
    let token = JoinToken::read(&made.stdout, Joining::Node).unwrap();
    let (joined, key) = world.runtime.block_on(join(&token));
    // Uses the manager's credentials in an administrator's profile.
    let pem = dsi_pki::certificate_pem(&joined.certificate_der);
    fs::write(world.cluster.file("admin.pem"), pem).unwrap();
    fs::write(world.cluster.file("admin.key"), key.to_pem().as_bytes()).unwrap();
    for command in [
        &["status"][..],
        &["node", "list"],
        &["policy", "history"],
        &["node", "join-token", "mole"],
    ] {
        world.dsictl(command).ends(5);
    }
}

#[test]
fn snid_that_an_unused_token_gives_up_is_free_again() {
    let world = World::start();
    world
        .dsictl(&["node", "join-token", "colby", "--snid", "5"])
        .ends(0);
    let take = ["node", "join-token", "munster", "--snid", "5"];
    world.dsictl(&take).ends(1);
    world.dsictl(&["node", "set-id", "colby", "6"]).ends(0);
    world.dsictl(&take).ends(0);
}
