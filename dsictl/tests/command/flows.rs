// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! `dsictl flows` with a server's history.

use std::time::UNIX_EPOCH;

use dsi_api::v1::{self, FlowVerdict, from_manager::Body};

use crate::common::{
    example,
    world::{Temper, World},
};

#[test]
fn flows_have_names_and_what_is_missing_is_stated() {
    let world = World::start();
    let _colby = world.join("colby", 1, Temper::Willing);
    let munster = world.join("munster", 2, Temper::Willing);
    let apply = ["policy", "apply", &example("two-operators.xml")];
    world.dsictl(&apply).ends(0);
    let now = UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
    let flow = |port, verdict: FlowVerdict, count, reply| v1::Flow {
        first_unix_ms: now,
        last_unix_ms: now,
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: 17,
        port,
        verdict: verdict.into(),
        rule: 1,
        policy_version: 1,
        count,
        reply,
        ..v1::Flow::default()
    };
    let report = v1::FlowReport {
        flows: vec![
            flow(9001, FlowVerdict::Allowed, 9, false),
            flow(9002, FlowVerdict::Denied, 3, true),
            flow(9003, FlowVerdict::Allowed, 1, true),
        ],
        lost: 40,
        ..v1::FlowReport::default()
    };
    let batch = v1::AuditBatch {
        flows: Some(report),
        stream: 1,
        sequence: 1,
        ..v1::AuditBatch::default()
    };
    munster.send(&world, Body::Audit(batch));

    let text = world.poll(&["flows"], |run| run.stdout.contains("udp/9001"));
    for expected in [
        "phonemania@colby  ringbell@munster  udp/9001        allowed  9",
        "udp/9002 reply  denied   3",
        ", policy 1\n",
        "note: 40 flows on munster were not recorded",
    ] {
        assert!(text.stdout.contains(expected), "{expected}: {text:?}");
    }
    let query = |filter: &str| {
        let arguments = format!("--json flows {filter}");
        let arguments: Vec<_> = arguments.split_whitespace().collect();
        world.dsictl(&arguments).ends(0).json()
    };
    for (filter, expected) in [
        ("", &[9001, 9002][..]),
        (
            "--replies --zone ringbell --node colby",
            &[9001, 9002, 9003],
        ),
        ("--from phonemania --to 20 --verdict denied,closed", &[9002]),
        ("--port 9001 --protocol udp", &[9001]),
        ("--from ringbell", &[]),
        ("--since 2020-01-01T00:00:00Z --until 1d", &[]),
    ] {
        let found = query(filter);
        let flows = found["flows"].as_array().unwrap().iter();
        let ports: Vec<_> = flows.map(|it| it["port"].as_u64().unwrap()).collect();
        assert_eq!(ports, expected, "{filter}");
    }
    let limited = query("--limit 1");
    assert_eq!(limited["omitted_records"], 2);
    assert_eq!(limited["losses"][0]["lost_flows"], 40);
    assert_eq!(limited["complete"], false);

    for (option, value) in [
        ("--zone", "nowhere"),
        ("--to", "4294967296"),
        ("--node", "nowhere"),
        ("--port", "65536"),
        ("--protocol", "quic"),
        ("--verdict", "dropped"),
        ("--since", "yesterday"),
        ("--until", "2h"),
    ] {
        let run = world.dsictl(&["flows", option, value]).ends(2);
        assert!(run.stderr.contains(option), "{run:?}");
    }
}
