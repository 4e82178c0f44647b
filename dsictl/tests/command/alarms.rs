// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl alarms` and the role `ids` against a server, with simulated managers.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use dsi_api::v1::{self, from_manager::Body};
use dsi_pki::{Authority, Identity, PrivateKey};
use dsi_testing::reserve;
use serde_json::{Value, json};
use ssd::{
    state::{
        Command,
        servers::{NewToken, ServersCommand},
    },
    store::{GroupStore, Store as _},
};
use tokio::runtime::Runtime;

use crate::{
    admin::Administrator,
    common::{
        example,
        world::{Manager, Temper, World, use_old_store},
    },
};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn alarms(world: &World, line: &str) -> Vec<Value> {
    let listed = world.dsictl(&words(line)).ends(0).json();
    listed["alarms"].as_array().unwrap().clone()
}

/// Waits for an open alarm of this kind and count.
fn await_alarm(world: &World, kind: &str, count: u64) -> Value {
    let find = |listed: Value| {
        let mut alarms = listed["alarms"].as_array().unwrap().iter();
        let is_it = |it: &&Value| it["kind"] == kind && it["count"] == count;
        alarms.find(is_it).cloned()
    };
    let run = world.poll(&["--json", "alarms"], |run| find(run.json()).is_some());
    find(run.json()).unwrap()
}

/// Reports that zone 10 on node 1 has tried 30 closed ports.
fn scan(world: &World, manager: &Manager, sequence: u64) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let flows = (1..=30).map(|port| v1::Flow {
        first_unix_ms: now.try_into().unwrap(),
        last_unix_ms: now.try_into().unwrap(),
        sscid: 10,
        ssnid: 1,
        tsnid: 1,
        protocol: 6,
        port,
        verdict: v1::FlowVerdict::Closed.into(),
        count: 1,
        ..v1::Flow::default()
    });
    let batch = v1::AuditBatch {
        flows: Some(v1::FlowReport {
            flows: flows.collect(),
            ..v1::FlowReport::default()
        }),
        stream: 1,
        sequence,
        ..v1::AuditBatch::default()
    };
    manager.send(world, Body::Audit(batch));
}

#[test]
fn scan_raises_one_alarm_until_it_is_acknowledged() {
    let mut world = World::start();
    let colby = world.join("colby", 1, Temper::Willing);
    let policy = example("two-operators.xml");
    world.dsictl(&["policy", "apply", &policy]).ends(0);
    assert_eq!(world.dsictl(&["alarms"]).ends(0).stdout, "no open alarms\n");

    scan(&world, &colby, 1);
    let first = await_alarm(&world, "port-scan", 1);
    assert_eq!(
        ["node", "zone", "severity", "authenticated"].map(|key| first[key].clone()),
        [
            json!("colby"),
            json!("phonemania"),
            json!("high"),
            json!(true)
        ]
    );
    let text = world.dsictl(&["alarms"]).ends(0).stdout;
    assert!(text.contains("phonemania@colby"), "{text}");
    assert!(text.contains("zone phonemania on node colby"), "{text}");
    scan(&world, &colby, 2);
    assert_eq!(await_alarm(&world, "port-scan", 2)["id"], first["id"]);

    let id = first["id"].as_str().unwrap();
    let unknown = world.dsictl(&["alarms", "ack", id, "other"]).ends(1);
    assert!(unknown.stderr.contains("`other` not found"), "{unknown:?}");
    let reader = Administrator::join(&world, "reader", "read");
    reader.dsictl(&["alarms", "ack", id]).ends(5);
    assert!(reader.dsictl(&["alarms"]).ends(0).stdout.contains(id));
    let ack = ["alarms", "ack", id, "--comment", "ticket\n4711"];
    world.dsictl(&ack).ends(0);
    assert!(alarms(&world, "--json alarms").is_empty());
    let journal = world.dsictl(&["journal", "ls"]).ends(0).stdout;
    let entry = format!("AcknowledgeAlarms comment=ticket\\n4711 ids={id}\n");
    assert!(journal.contains(&entry), "{journal}");

    scan(&world, &colby, 3);
    assert_ne!(await_alarm(&world, "port-scan", 1)["id"], first["id"]);
    world.restart(|_| ());
    let all = alarms(&world, "--json alarms --all");
    let stored = all.iter().find(|it| it["id"] == id).unwrap();
    assert_eq!(stored["comment"], "ticket 4711");
    assert_eq!(stored["count"], 2);
}

#[test]
fn refused_address_and_silent_node_raise_alarms() {
    let world = World::start_configured("[detection]\nsilent_after = \"1s\"\n", |_| ());
    let format = dsi_engine::image::FORMAT;
    let _munster = world.join_at("munster", &["192.0.2.1"], format);
    let colby = world.join_at("colby", &["192.0.2.2"], format);
    // Only a node that has received label keys is expected to be connected.
    world.poll(&["--json", "status"], |run| {
        run.json()["nodes"][1]["key_epoch"] == 1
    });
    crate::net::report(&world, &colby, &["192.0.2.2/24", "192.0.2.1/24"]);
    let refused = await_alarm(&world, "address-refused", 1);
    assert_eq!(refused["node"], "colby");
    let summary = refused["summary"].as_str().unwrap();
    assert!(summary.contains("192.0.2.1"), "{summary}");

    drop(colby);
    assert_eq!(await_alarm(&world, "node-silent", 1)["node"], "colby");
    assert_eq!(alarms(&world, "--json alarms ls").len(), 2);
}

#[test]
fn external_detector_submits_and_renews_and_does_nothing_else() {
    let mut world = World::start();
    let ids = Administrator::join(&world, "suricata", "ids");
    let submit = |more: &str| ids.dsictl(&words(&format!("--json alarms submit {more}")));
    let line = "--kind sqli --address 198.51.100.7 <b>\u{1b}[2J";
    let first = submit(line).ends(0).json()["alarms"][0].clone();
    assert_eq!(first["summary"], "<b> [2J");
    assert_eq!(first["submitted_by"], "suricata");
    assert_eq!(first["authenticated"], false);
    assert_eq!(submit(line).ends(0).json()["alarms"][0]["id"], first["id"]);
    let too_long = format!("--kind a {}", "x".repeat(513));
    for (more, field) in [
        ("--kind SQL x", "`kind`"),
        ("--kind a --snid 9 x", "`snid`"),
        (too_long.as_str(), "`summary`"),
    ] {
        assert!(submit(more).ends(1).stderr.contains(field), "{more}");
    }
    let ack = format!("alarms ack {}", first["id"].as_str().unwrap());
    for line in ["alarms", "status", "journal ls", "key rotate", &ack] {
        ids.dsictl(&words(line)).ends(5);
    }
    let officer = world.dsictl(&words("alarms submit --kind a x")).ends(5);
    assert!(officer.stderr.contains("role `ids`"), "{officer:?}");

    let server = |name: &str| fs::read(world.cluster.first.directory.join(name)).unwrap();
    let ca = dsi_pki::certificate_from_pem(&server("ca.pem")).unwrap();
    let ca = Authority::load(ca, PrivateKey::from_pem(&server("ca.key")).unwrap()).unwrap();
    let own = |name: &str| fs::read(ids.profile().join(name)).unwrap();
    let certificate = dsi_pki::certificate_from_pem(&own("admin.pem")).unwrap();
    let identity = Identity::of_certificate(&certificate).unwrap();
    let key = PrivateKey::from_pem(&own("admin.key")).unwrap();
    let then = SystemTime::now() - Duration::from_secs(300 * 24 * 60 * 60);
    let old = dsi_pki::certificate_pem(&ca.issue_client(&identity, &key, then).unwrap());
    fs::write(ids.profile().join("admin.pem"), &old).unwrap();
    assert_eq!(submit(line).ends(0).stderr, "");
    assert_ne!(own("admin.pem"), old.as_bytes());

    world
        .dsictl(&words("admin set suricata --role ids,read"))
        .ends(0);
    ids.dsictl(&["alarms"]).ends(0);
    world.restart(|_| ());
    assert_eq!(alarms(&world, "--json alarms")[0]["id"], first["id"]);
}

#[test]
fn role_ids_is_granted_on_an_old_store_while_a_server_is_offline() {
    let (_port, offline) = reserve();
    // The server's store is as earlier releases create it, with a second server that has not answered since the
    // upgrade.
    let world = World::start_with(|made| {
        use_old_store(made);
        let path = made.first.directory.join(ssd::config::STORE);
        let token = ServersCommand::CreateToken(NewToken {
            name: "b".into(),
            hash: [7; 32],
            expires_unix_ms: 100,
            created_by: "anna".into(),
            now_unix_ms: 0,
        });
        let join = ServersCommand::Join {
            name: "b".into(),
            hash: [7; 32],
            address: offline.to_string().parse().unwrap(),
            now_unix_ms: 1,
        };
        Runtime::new().unwrap().block_on(async {
            let store = GroupStore::open(&path, None, None).await.unwrap();
            for command in [token, join] {
                store
                    .propose(Command::Servers(command), None)
                    .await
                    .unwrap();
            }
            store.close().await;
        });
    });
    let _bert = Administrator::join(&world, "bert", "read");
    for line in [
        "admin add snort --role ids",
        "admin set bert --role read,ids",
    ] {
        world.dsictl(&words(line)).ends(0);
    }
}
