//! Tests of the detectors and the table of alarms.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::Duration;

use dsi_api::v1::{Alarm, AuditEvent, Flow, FlowVerdict, Severity};

use super::finding::Subject;
use super::table::{AlarmTable, MAX_ACKNOWLEDGED, MAX_SUBJECTS, MAX_SUBMITTED};
use super::window::{self, Threshold};
use super::*;
use crate::distribution::registry::Health;

const NOW: i64 = 1_800_000_000_000;
const OUTSIDE: u32 = u32::MAX;
const ZONE: Subject = Subject::Zone(1, 10);

fn detectors() -> Detectors {
    Detectors::new(&DetectionSettings::default())
}

impl Detectors {
    fn feed(&mut self, bodies: impl Iterator<Item = Body>) -> Vec<(&'static str, Subject, bool)> {
        let records: Vec<_> = bodies.map(|it| HistoryRecord { body: Some(it) }).collect();
        let found = self.observe(&records, NOW).into_iter();
        found
            .map(|it| (it.kind, it.subject, it.authenticated))
            .collect()
    }

    fn flows(
        &mut self,
        count: u32,
        of: impl Fn(u32) -> Flow,
    ) -> Vec<(&'static str, Subject, bool)> {
        self.feed((0..count).map(of).map(Body::Flow))
    }

    fn events(
        &mut self,
        count: u32,
        of: impl Fn(u32) -> AuditEvent,
    ) -> Vec<(&'static str, Subject, bool)> {
        self.feed((0..count).map(|n| Body::Event(of(n).into())))
    }
}

/// A TCP flow from [`ZONE`] to node 2.
fn flow(verdict: FlowVerdict, port: u32) -> Flow {
    Flow {
        last_unix_ms: NOW,
        sscid: 10,
        ssnid: 1,
        tsnid: 2,
        protocol: 6,
        port,
        verdict: verdict.into(),
        count: 1,
        ..Flow::default()
    }
}

fn closed(port: u32) -> Flow {
    flow(FlowVerdict::Closed, port)
}

fn from_outside(address: u32, port: u32) -> Flow {
    Flow {
        sscid: OUTSIDE,
        ssnid: 0,
        address: Ipv4Addr::from(address).to_string(),
        ..closed(port)
    }
}

/// A denial on node 2 whose source is zone 10 on node 1.
fn denial(class: &str, permission: &str, reason: &str) -> AuditEvent {
    AuditEvent {
        node_snid: 2,
        time_unix_ns: NOW * 1_000_000,
        enforced: true,
        class: class.into(),
        permission: permission.into(),
        reason: reason.into(),
        sscid: 10,
        ssnid: 1,
        ..AuditEvent::default()
    }
}

#[test]
fn port_scan_is_counted_across_nodes_and_verdicts_up_to_the_threshold() {
    use FlowVerdict::{Closed, Denied, Filtered, WouldDeny};
    let probe = |n: u32| Flow {
        tsnid: n % 3 + 1,
        ..flow([Closed, Denied, Filtered, WouldDeny][n as usize % 4], n)
    };
    let mut detectors = detectors();
    assert_eq!(detectors.flows(29, probe), []);
    assert_eq!(detectors.flows(29, probe), [], "the same ports again");
    assert_eq!(
        detectors.flows(1, |_| probe(29)),
        [("port-scan", ZONE, true)]
    );
}

#[test]
fn port_scan_counts_sctp_but_no_protocol_without_ports() {
    let probes = |protocol| {
        detectors().flows(30, |n| Flow {
            protocol,
            ..closed(n + 1)
        })
    };
    assert_eq!(probes(132), [("port-scan", ZONE, true)]);
    assert_eq!(probes(112), []);
}

#[test]
fn zone_scan_counts_zones_and_nodes() {
    let zones = |n| Flow {
        tscid: 100 + n,
        ..flow(FlowVerdict::Denied, 80)
    };
    let nodes = |n| Flow {
        tsnid: n,
        ..closed(22)
    };
    assert_eq!(detectors().flows(24, zones), []);
    assert_eq!(detectors().flows(25, zones), [("zone-scan", ZONE, true)]);
    assert_eq!(detectors().flows(25, nodes), [("zone-scan", ZONE, true)]);
}

#[test]
fn ordinary_flows_are_no_scan() {
    let udp = |flow| Flow {
        protocol: 17,
        ..flow
    };
    let changes: [fn(&mut Flow); 5] = [
        |it| it.set_verdict(FlowVerdict::Allowed),
        |it| it.reply = true,
        |it| it.multicast = true,
        |it| it.count = 0,
        // A backlog with one failed port a minute is too slow to be a scan.
        |it| it.last_unix_ms -= (1000 - i64::from(it.port)) * 60_000,
    ];
    for change in changes {
        let found = detectors().flows(100, |port| {
            let mut flow = closed(port);
            change(&mut flow);
            flow
        });
        assert_eq!(found, []);
    }
    let many_clients = |n| from_outside(n, 443);
    assert_eq!(detectors().flows(10_000, many_clients), []);

    // Health checks of services that have stopped on many nodes are not a scan.
    let mut monitored = detectors();
    assert_eq!(monitored.flows(50, |n| flow(FlowVerdict::Allowed, n)), []);
    assert_eq!(
        monitored.flows(50, |n| Flow {
            tsnid: n,
            ..closed(n)
        }),
        []
    );
    assert_eq!(monitored.flows(30, |n| closed(50 + n)).len(), 1);

    // A name server's late answers to closed client ports are not a scan.
    let mut answering = detectors();
    assert_eq!(answering.flows(30, |n| udp(closed(2000 + n))).len(), 1);
    answering.flows(1, |_| Flow {
        reply: true,
        ..udp(flow(FlowVerdict::Allowed, 53))
    });
    assert_eq!(answering.flows(100, |n| udp(closed(2000 + n))), []);
    assert_eq!(answering.flows(30, |n| udp(closed(n))).len(), 1);
}

#[test]
fn configured_scanners_and_a_threshold_of_zero_raise_nothing() {
    let mut detectors = Detectors::new(&DetectionSettings {
        scanner_networks: vec!["0.0.0.0/24".parse().unwrap()],
        scanner_zones: vec![10],
        denial_burst: 0,
        ..DetectionSettings::default()
    });
    assert_eq!(detectors.flows(30, closed), []);
    assert_eq!(detectors.flows(30, |port| from_outside(255, port)), []);
    assert_eq!(detectors.flows(30, |port| from_outside(256, port)).len(), 1);
    let denied = |_| denial("network", "send", "no-permission");
    assert_eq!(detectors.events(1000, denied), []);
}

#[test]
fn flood_of_spoofed_addresses_is_bounded_and_hides_no_scan() {
    let mut detectors = detectors();
    assert_eq!(detectors.flows(1, closed), []);
    assert_eq!(detectors.flows(29, |port| from_outside(1, port)), []);
    assert_eq!(detectors.flows(20_000, |n| from_outside(2 + n, 80)), []);
    let scanner = Subject::Outside(Some(Ipv4Addr::from(1).into()));
    let last = |_| from_outside(1, 29);
    assert_eq!(detectors.flows(1, last), [("port-scan", scanner, false)]);
    assert_eq!(detectors.flows(29, |port| closed(1 + port)).len(), 1);

    let mut counter = Threshold::<u32>::new(2, Duration::from_secs(60));
    assert!((0..20_000).all(|subject| !counter.add(subject, 1, NOW)));
    assert!(counter.subjects() <= window::MAX_SUBJECTS);
}

#[test]
fn burst_includes_suppressed_denials_and_not_those_of_a_permissive_policy() {
    let burst = |enforced, suppressed| {
        detectors().events(2, |_| AuditEvent {
            enforced,
            suppressed,
            ..denial("network", "send", "no-permission")
        })
    };
    assert_eq!(burst(true, 248), []);
    assert_eq!(burst(true, 249), [("denial-burst", Subject::Node(2), true)]);
    assert_eq!(burst(true, u64::MAX).len(), 2);
    assert_eq!(burst(false, 1000), []);

    // The kernel logs a repeated denial once in ten minutes, with the number of repeats.
    let repeats = |suppressed| {
        detectors().events(2, |n| AuditEvent {
            time_unix_ns: (NOW - 600_000 * i64::from(1 - n)) * 1_000_000,
            suppressed: suppressed * u64::from(n),
            ..denial("system", "net_admin", "no-permission")
        })
    };
    assert_eq!((repeats(4000).len(), repeats(5000).len()), (0, 1));
}

#[test]
fn forged_labels_are_not_attributed_to_the_node_that_they_name() {
    let forged =
        |count, class, reason| detectors().events(count, |_| denial(class, "send", reason));
    for reason in ["bad-mac", "wrong-source", "bad-label", "kernel-label"] {
        assert_eq!(forged(19, "network", reason), []);
        let receiver = ("forged-label", Subject::Node(2), false);
        assert_eq!(forged(20, "network", reason), [receiver]);
    }
    let verified = ("forged-label", ZONE, true);
    assert_eq!(forged(20, "network", "not-hosted"), [verified]);
    assert_eq!(forged(20, "network", "no-label"), []);
    let stray = |_| AuditEvent {
        suppressed: 100,
        ..denial("network", "send", "bad-mac")
    };
    assert_eq!(detectors().events(1, stray), []);
}

#[test]
fn repeated_attempts_to_leave_a_zone_are_detected() {
    for (class, permission, reason, is_escape) in [
        ("transition", "execute", "no-transition", true),
        ("transition", "execute", "unsafe-exec", true),
        ("process", "trace", "no-permission", true),
        ("process", "use_credentials", "no-permission", true),
        ("system", "label", "no-permission", true),
        ("system", "load_module", "denied-by-rule", true),
        ("system", "net_admin", "no-permission", false),
        ("system", "io_uring", "no-permission", false),
        ("process", "signal", "no-permission", false),
        ("network", "connect", "no-permission", false),
    ] {
        let attempt = |_| denial(class, permission, reason);
        let escape = is_escape.then_some(("zone-escape", Subject::Zone(2, 10), true));
        assert_eq!(detectors().events(4, attempt), []);
        assert_eq!(detectors().events(5, attempt), escape.as_slice());
        let unconfined = |n| AuditEvent {
            sscid: 2,
            ..attempt(n)
        };
        assert_eq!(detectors().events(5, unconfined), []);
    }
    let ps = |n| AuditEvent {
        tscid: 100 + n,
        ..denial("process", "trace", "no-permission")
    };
    assert_eq!(detectors().events(50, ps), []);
}

#[test]
fn node_is_silent_once_for_each_outage_after_the_grace_period() {
    let mut nodes = Nodes::new(&DetectionSettings::default());
    let mut at = |seconds, is_connected| {
        let health = Health {
            is_connected,
            ..Health::default()
        };
        // Node 2 has never been started.
        let members = [(1, true), (2, false)].into_iter();
        let health = BTreeMap::from([(1, health)]);
        let found = nodes.observe(members, &health, Duration::from_secs(seconds));
        Vec::from_iter(found.into_iter().map(|it| (it.kind, it.subject)))
    };
    let silent = [("node-silent", Subject::Node(1))];
    for (seconds, is_connected) in [(0, false), (299, false), (300, true), (301, false)] {
        assert_eq!(at(seconds, is_connected), []);
    }
    assert_eq!(at(601, false), silent);
    for (seconds, is_connected) in [(2000, false), (2001, true), (2002, false)] {
        assert_eq!(at(seconds, is_connected), []);
    }
    assert_eq!(at(2302, false), silent);
}

fn alarm(kind: &str, address: usize) -> Alarm {
    Alarm {
        kind: kind.into(),
        severity: Severity::Medium.into(),
        address: address.to_string(),
        ..Alarm::default()
    }
}

/// Marks the alarms that are due as stored, and returns them.
fn store_due(table: &mut AlarmTable, now_ms: i64) -> Vec<Alarm> {
    let due = table.due(now_ms);
    table.merge(due.clone(), now_ms);
    due
}

fn acknowledged(alarm: &Alarm) -> Alarm {
    Alarm {
        acknowledged_by: "anna".into(),
        ..alarm.clone()
    }
}

#[test]
fn recurring_alarm_is_stored_at_a_limited_rate_and_continued_by_the_next_leader() {
    let mut table = AlarmTable::default();
    table.raise(alarm("a", 1), NOW);
    let first = store_due(&mut table, NOW);
    table.raise(alarm("a", 1), NOW + 1);
    assert_eq!(store_due(&mut table, NOW + 59_999), []);
    let second = store_due(&mut table, NOW + 60_000);
    assert_eq!((&second[0].id, second[0].count), (&first[0].id, 2));
    assert_eq!(store_due(&mut table, NOW + 200_000), []);

    let mut next = AlarmTable::default();
    next.merge(second, NOW);
    let mut worse = alarm("a", 1);
    worse.set_severity(Severity::Critical);
    next.raise(worse, NOW);
    let third = store_due(&mut next, NOW);
    assert_eq!((&third[0].id, third[0].count), (&first[0].id, 3));

    // An older state that arrives late does not reopen an acknowledged alarm.
    next.merge(vec![acknowledged(&third[0]), first[0].clone()], NOW);
    assert_eq!((next.list(false).len(), next.list(true).len()), (0, 1));
    assert_ne!(next.raise(alarm("a", 1), NOW).unwrap().id, first[0].id);
}

#[test]
fn flood_of_one_kind_neither_displaces_nor_blocks_other_alarms() {
    let mut table = AlarmTable::default();
    let before = table.raise(alarm("b", 1), NOW).unwrap().id.clone();
    for address in 0..5000 {
        table.raise(alarm("a", address), NOW);
    }
    assert_eq!(table.open().count(), 1 + MAX_SUBJECTS + 1);
    let rest = table.open().find(|it| it.address.is_empty()).unwrap();
    assert_eq!(rest.count, 5000 - MAX_SUBJECTS as u64);
    assert!(table.get(&before).is_some());
    let authenticated = Alarm {
        authenticated: true,
        ..alarm("a", 6000)
    };
    assert_eq!(table.raise(authenticated, NOW).unwrap().address, "6000");

    let submitted = |n: usize| Alarm {
        submitted_by: "ids".into(),
        ..alarm(&n.to_string(), 1)
    };
    let accepted = (0..=MAX_SUBMITTED).filter(|n| table.raise(submitted(*n), NOW).is_some());
    assert_eq!(accepted.count(), MAX_SUBMITTED);
    assert_eq!(table.raise(submitted(0), NOW).unwrap().count, 2);
    assert_eq!(table.raise(alarm("c", 1), NOW).unwrap().count, 1);

    table.merge(table.list(false).iter().map(acknowledged).collect(), NOW);
    assert_eq!(table.list(true).len(), MAX_ACKNOWLEDGED);
}

#[test]
fn finding_about_another_node_has_its_reporter() {
    let probes = (0..30).map(|port| {
        Body::Flow(Flow {
            node_snid: 2,
            ..closed(port)
        })
    });
    let forged = (0..20).map(|_| Body::Event(denial("network", "send", "not-hosted").into()));
    let records = probes
        .chain(forged)
        .map(|it| HistoryRecord { body: Some(it) });
    let found = detectors().observe(&records.collect::<Vec<_>>(), NOW);
    let found: Vec<_> = found.iter().map(|it| (it.subject, it.reporter)).collect();
    assert_eq!(found, [(ZONE, Some(2)); 2]);
}
