//! Reconnecting, and the order of outgoing messages.

use super::*;
use crate::observe::audit::{Collected, Ends};

#[test]
fn reconnects_back_off_until_a_server_sends_a_message() {
    let mut world = World::started();
    let mut pauses = Vec::new();
    for _ in 0..12 {
        world.feed(Event::Disconnected("gone".into()));
        let before = world.connects.len();
        let lost = world.now;
        while world.connects.len() == before {
            world.tick();
        }
        pauses.push(world.now - lost);
    }
    let timing = Timing::default();
    assert!(pauses[0] <= timing.reconnect_first && pauses[0] >= timing.reconnect_first / 2);
    assert!(
        pauses
            .iter()
            .all(|pause| *pause <= timing.reconnect_longest)
    );
    assert!(pauses[11] >= timing.reconnect_longest / 2);
    world.feed(Event::Connected);
    world.feed(Event::Received(map(1, &[1])));
    world.settle();
    world.feed(Event::Disconnected("gone".into()));
    let pause = world.machine.next_tick().unwrap() - world.now;
    assert!(pause <= timing.reconnect_first, "{pause:?}");
}

#[test]
fn events_wait_for_a_server_and_come_after_the_report() {
    let mut world = World::new();
    world.start(Stored::default());
    let event = dsi_netlink::Event {
        id: 5,
        time_ns: 1,
        enforced: true,
        reason: dsi_netlink::Reason::NoPermission,
        class: dsi_netlink::Class::Network,
        permission: "send".into(),
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: 17,
        source: Some("192.0.2.1".parse().unwrap()),
        target: None,
        source_port: 1,
        target_port: 2,
        pid: 3,
        comm: "x".into(),
        rule: 0,
        policy_version: 3,
        suppressed: 0,
        hook: "h".into(),
        instance: 0x1234_5678_0bad_cafe,
        phase: Some(dsi_netlink::Phase::Installation),
        path: String::new(),
    };
    world.feed(Event::Collected(Collected {
        notices: vec![(Notice::Denial(Box::new(event)), Ends::default())],
        report: v1::FlowReport::default(),
    }));
    assert!(!world.machine.has_outgoing() && world.machine.next_outgoing().is_none());
    world.feed(Event::Connected);
    let bodies: Vec<_> = std::iter::from_fn(|| world.machine.next_outgoing())
        .map(|message| message.body)
        .collect();
    let [
        Some(from_manager::Body::State(_)),
        Some(from_manager::Body::Audit(batch)),
    ] = bodies.as_slice()
    else {
        panic!("{bodies:?}")
    };
    let sent = batch.clone();
    assert_eq!(batch.events[0].id, "1-0badcafe-5");
    assert_eq!(
        (
            batch.events[0].protocol.as_str(),
            batch.events[0].reason.as_str()
        ),
        ("udp", "no-permission")
    );

    // The connection is lost before the server has acknowledged the batch.
    world.feed(Event::Disconnected("gone".into()));
    world.feed(Event::Connected);
    assert_eq!(world.last_batch(), Some(sent.clone()));
    let sequence = sent.sequence;
    let taken = to_manager::Body::AuditTaken(v1::AuditTaken { sequence });
    world.feed(Event::Received(ToManager { body: Some(taken) }));
    world.feed(Event::Disconnected("gone".into()));
    world.feed(Event::Connected);
    assert_eq!(world.last_batch(), None);
}
