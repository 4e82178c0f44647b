// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `ps`, `flows`, `audit tail` and `explain` name containers, with a real server.

use std::time::UNIX_EPOCH;

use dsi_api::v1::{self, from_manager::Body};

use crate::common::Run;
use crate::common::world::{Manager, Temper, World};

const POLICY: &str = r#"<DSP xmlns="urn:dsi:dsp:1" mode="enforcing">
  <zone name="web" ScID="10"><workload image="nginx"/></zone>
  <zone name="db" ScID="20"><workload k8s_namespace="shop"/></zone>
  <zone name="mail" ScID="30"><workload unit="mail.service"/></zone>
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default"/>
</DSP>"#;

/// A process in a container, or in a service if `name` is empty.
fn process(scid: u32, name: &str, image: &str, namespace: &str) -> v1::ProcessContext {
    let container = (!name.is_empty()).then(|| v1::Container {
        runtime: "docker".into(),
        id: "3fa9c".into(),
        name: name.into(),
        image: format!("docker.io/library/{image}"),
        namespace: namespace.into(),
        pod: namespace.replace("shop", "db-0"),
    });
    let unit = container.as_ref().map(|_| "docker-3fa9c.scope");
    v1::ProcessContext {
        pid: scid,
        scid,
        comm: "sh".into(),
        unit: unit.unwrap_or("mail.service").into(),
        container: container.map(Box::new),
        ..v1::ProcessContext::default()
    }
}

/// Nodes 1 and 2 list their processes. Node 3 fails to.
fn cluster() -> (World, [Manager; 3]) {
    let world = World::start();
    world.set_up_kubernetes();
    let colby = world.join("colby", 1, Temper::Inspected);
    let munster = world.join("munster", 2, Temper::Inspected);
    let old = world.join("brie", 3, Temper::Willing);
    colby.processes.send_replace(vec![
        process(2, "stray\x1b[2J", "redis:7", ""),
        process(10, "front", "nginx:1.27", ""),
        process(30, "", "", ""),
    ]);
    let pod = process(20, "main", "postgres:17", "shop");
    munster.processes.send_replace(vec![pod]);
    let policy = world
        .cluster
        .first
        .directory
        .with_file_name("containers.xml");
    std::fs::write(&policy, POLICY).unwrap();
    let apply = ["policy", "apply", policy.to_str().unwrap()];
    world.dsictl(&apply).ends(0);
    (world, [colby, munster, old])
}

fn words(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn ps_and_flows_name_containers_and_their_images() {
    let (world, [_colby, munster, _old]) = cluster();
    let run = |line: &str| world.dsictl(&line.split(' ').collect::<Vec<_>>());
    let text = words(&run("ps --node colby").ends(0).stdout);
    let expected = "PID ScID NAME USER UNIT CONTAINER IMAGE PROGRAM COMMAND 10 10 web 0 - front nginx:1.27 - \
                    30 30 mail 0 mail.service - - -";
    assert_eq!(text, expected);
    let text = words(&run("ps --node colby --containers").ends(0).stdout);
    assert!(
        text.contains("default 0 - stray\\u{1b}[2J redis:7"),
        "{text}"
    );
    assert!(text.contains("front") && !text.contains("mail"), "{text}");
    let listed = &run("--json ps --node munster").ends(0).json()["processes"][0];
    assert_eq!(listed["container"]["pod"], "db-0");
    assert_eq!(listed["unit"], "docker-3fa9c.scope");

    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let flow = |(sscid, ssnid, tscid, port)| v1::Flow {
        last_unix_ms: now,
        sscid,
        ssnid,
        tscid,
        tsnid: 2,
        protocol: 6,
        port,
        verdict: v1::FlowVerdict::Allowed.into(),
        policy_version: 1,
        count: (100 - port).into(),
        ..v1::Flow::default()
    };
    let flows = [
        (10, 1, 20, 1),
        (10, 3, 20, 2),
        (30, 1, 10, 3),
        (30, 1, 2, 4),
    ];
    let batch = v1::AuditBatch {
        flows: Some(v1::FlowReport {
            flows: flows.map(flow).into(),
            ..v1::FlowReport::default()
        }),
        stream: 1,
        sequence: 1,
        ..v1::AuditBatch::default()
    };
    munster.send(&world, Body::Audit(batch));
    // A node that answers too late is left out of the container list, so all output that depends on an answer is polled
    // for.
    let expected = [
        "tcp/4",
        "IMAGE web@colby front nginx:1.27 db@munster shop/db-0/main postgres:17 note:",
        "note: cannot list the containers of brie",
    ];
    world.poll(&["flows"], |run| {
        expected.iter().all(|it| words(&run.stdout).contains(it))
    });
    let without = run("flows --port 4").ends(0).stdout;
    assert!(!without.to_lowercase().contains("container"), "{without}");
    for (filter, expected) in [
        ("--container fr*", &[1][..]),
        ("--image nginx", &[1]),
        ("--container db-0", &[1, 2]),
        ("--container shop/* --image postgres:17 --port 2", &[2]),
    ] {
        let line = format!("--json flows {filter}");
        let ports = |run: &Run| -> Vec<_> {
            let found = run.json();
            let flows = found["flows"].as_array().unwrap().iter();
            flows.map(|it| it["port"].as_u64().unwrap()).collect()
        };
        let arguments: Vec<_> = line.split(' ').collect();
        let found = world.poll(&arguments, |run| run.code == 0 && ports(run) == expected);
        assert_eq!(
            found.json()["containers"][0]["container"]["runtime"],
            "docker"
        );
    }
    for filter in ["--image nginx:2", "--container front --node munster"] {
        let error = run(&format!("flows {filter}")).ends(2).stderr;
        assert!(words(&error).contains("no running container"), "{error}");
    }
}

#[test]
fn denial_names_both_containers_and_explain_proposes_a_selector() {
    let (world, [colby, ..]) = cluster();
    let event = v1::AuditEvent {
        id: "1-0badcafe-1".into(),
        time_unix_ns: UNIX_EPOCH.elapsed().unwrap().as_nanos() as i64,
        enforced: true,
        reason: "no-permission".into(),
        class: "network".into(),
        permission: "connect".into(),
        protocol: "tcp".into(),
        sscid: 2,
        ssnid: 1,
        tscid: 10,
        tsnid: 1,
        source_port: 40_000,
        target_port: 80,
        policy_version: 1,
        source_process: Some(process(2, "shop-cache-1", "redis:7", "")),
        target_process: Some(process(10, "front", "nginx:1.27", "")),
        ..v1::AuditEvent::default()
    };
    let batch = v1::AuditBatch {
        events: vec![event],
        stream: 1,
        sequence: 1,
        ..v1::AuditBatch::default()
    };
    colby.send(&world, Body::Audit(batch));
    let text = world.poll(&["explain", "1-0badcafe-1"], |run| run.code == 0);
    for expected in [
        "container shop-cache-1, image redis:7",
        "container front, image nginx:1.27",
        "add <workload container=\"shop-cache-*\"/> to a <zone>",
    ] {
        assert!(text.stdout.contains(expected), "{expected}: {text:?}");
    }
    let tail = ["--json", "audit", "tail", "--replay", "1", "--count", "1"];
    let line = world.dsictl(&tail).ends(0).stdout;
    // The printed audit event keeps the container details that `explain` needs.
    let explained = world
        .dsictl(&["--json", "explain", line.trim()])
        .ends(0)
        .json();
    assert_eq!(explained["whom"]["process"]["container"]["name"], "front");
    assert_eq!(explained["hints"].as_array().unwrap().len(), 1);
}

#[test]
fn can_and_ps_name_the_zone_of_unselected_containers() {
    let (world, [colby, ..]) = cluster();
    let ask = |zone| world.dsictl(&["policy", "can", zone, "connect", "default", "--port", "22"]);
    ask("default").ends(0);
    let denied = ask("dsi/unselected").ends(1).stdout;
    let rule = r#"<allow from="dsi/unselected" to="default" tcp="22"/>"#;
    assert!(denied.contains(rule), "{denied}");
    let renamed = process(u32::MAX - 1, "renamed", "redis:7", "");
    colby.processes.send_replace(vec![renamed]);
    let listed = world.dsictl(&["ps", "--node", "colby"]).stdout;
    assert!(listed.contains("dsi/unselected"), "{listed}");
}
