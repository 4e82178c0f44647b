//! Tests of the audit log and its file.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use dsi_api::audit::CERTIFICATE;
use dsi_api::v1::{AuditBatch, AuditEvent, ProcessContext, TailAuditRequest};
use dsi_engine::Reason;
use tokio::sync::mpsc;

use super::import::AuditFiles;
use super::log::{MAX_READERS, READER_QUEUE};
use super::sanitize::{MAX_TEXT, sanitize_text};
use super::{Audit, AuditLimits};
use crate::history::History;
use crate::state::SnId;

fn tail(replay: u32, node_snid: SnId) -> TailAuditRequest {
    TailAuditRequest {
        replay,
        node_snid,
        ..TailAuditRequest::default()
    }
}

#[tokio::test]
async fn flood_drops_no_alarm_and_each_reader_gets_the_events_matching_its_filter() {
    let (_directory, audit) = audit(1, 1 << 20);
    let [mut all, mut alarms, mut zone] =
        [(false, None), (true, None), (false, Some(20))].map(|(alarms, scid)| {
            audit
                .subscribe(TailAuditRequest {
                    alarms,
                    scid,
                    ..tail(0, 0)
                })
                .unwrap()
        });
    let mut events = vec![AuditEvent::default(); 3 * READER_QUEUE];
    events[7].tscid = 20;
    events.last_mut().unwrap().reason = "bad-mac".into();
    let batch = AuditBatch {
        events,
        sequence: 1,
        ..AuditBatch::default()
    };
    audit.take(1, "munster", batch).await.unwrap();

    let last = std::iter::from_fn(|| all.try_recv().ok()).last().unwrap();
    assert_eq!(
        (&*last.reason, last.suppressed),
        ("bad-mac", 2 * READER_QUEUE as u64 - 1)
    );
    assert_eq!(alarms.try_recv().unwrap().reason, "bad-mac");
    assert_eq!((zone.len(), zone.try_recv().unwrap().tscid), (1, 20));
}

#[tokio::test]
async fn node_cannot_raise_a_server_alarm() {
    let (_directory, audit) = audit(2, 1 << 20);
    let mut all = audit.subscribe(tail(0, 0)).unwrap();
    let alarm = AuditEvent {
        class: CERTIFICATE.into(),
        reason: "replaced-certificate".into(),
        ..AuditEvent::default()
    };
    let batch = AuditBatch {
        events: vec![alarm.clone()],
        sequence: 1,
        ..AuditBatch::default()
    };
    audit.take(1, "munster", batch).await.unwrap();
    audit.note(alarm);
    let [claimed, own] = [(); 2].map(|()| all.try_recv().unwrap());
    assert_eq!(
        (&*claimed.class, claimed.is_alarm()),
        ("claimed-certificate", false)
    );
    assert!(own.is_alarm());
}

fn event(id: usize) -> AuditEvent {
    AuditEvent {
        id: id.to_string(),
        node_snid: 99,
        node_name: "liar".into(),
        ..AuditEvent::default()
    }
}

fn audit(ring: usize, file_bytes: u64) -> (tempfile::TempDir, Audit) {
    let directory = tempfile::tempdir().unwrap();
    let (audit, _) = start(directory.path(), ring, file_bytes);
    (directory, audit)
}

fn start(directory: &Path, ring: usize, file_bytes: u64) -> (Audit, History) {
    let limits = AuditLimits { ring, file_bytes };
    let history = History::open(directory);
    let audit = Audit::start(directory, &limits, history.clone(), Arc::default()).unwrap();
    (audit, history)
}

fn ids(events: &mut mpsc::Receiver<AuditEvent>) -> Vec<String> {
    std::iter::from_fn(|| events.try_recv().ok())
        .map(|event| event.id)
        .collect()
}

/// Stores events with these ids as a node's batch number `sequence`.
async fn take(audit: &Audit, snid: SnId, sequence: u64, ids: impl IntoIterator<Item = usize>) {
    let batch = AuditBatch {
        events: ids.into_iter().map(event).collect(),
        dropped: 0,
        stream: 1,
        sequence,
        flows: None,
    };
    audit.take(snid, "n", batch).await.unwrap();
}

#[tokio::test]
async fn events_are_attributed_to_the_reporting_node() {
    let (_directory, audit) = audit(10, 1 << 20);
    let mut all = audit.subscribe(tail(0, 0)).unwrap();
    let batch = AuditBatch {
        events: vec![event(1)],
        dropped: 3,
        stream: 1,
        sequence: 1,
        flows: None,
    };
    audit.take(7, "munster", batch).await.unwrap();
    let shown = all.try_recv().unwrap();
    assert_eq!(
        (shown.node_snid, shown.node_name.as_str(), shown.suppressed),
        (7, "munster", 3)
    );
}

#[tokio::test]
async fn denials_under_a_policy_are_counted_but_staged_events_are_not() {
    let (_directory, audit) = audit(20, 1 << 20);
    let reported = |policy_version, reason: &str| AuditEvent {
        policy_version,
        reason: reason.into(),
        ..event(1)
    };
    let batch = |sequence| AuditBatch {
        events: vec![
            reported(3, "no-permission"),
            reported(3, Reason::StagedDeny.name()),
            reported(3, Reason::StagedGrant.name()),
            reported(2, "no-permission"),
        ],
        flows: None,
        dropped: 0,
        stream: 1,
        sequence,
    };
    let seven = BTreeSet::from([7]);
    for (sequence, snid) in [(1, 7), (2, 8)] {
        audit.take(snid, "n", batch(sequence)).await.unwrap();
    }
    assert_eq!(audit.refusals(3, &seven), 1);
    // Denials that arrive after the count was first queried are counted too.
    for snid in [7, 8] {
        audit.take(snid, "n", batch(3)).await.unwrap();
    }
    assert_eq!(audit.refusals(3, &seven), 2);
    assert_eq!(audit.refusals(3, &BTreeSet::new()), 4);
}

#[tokio::test]
async fn batch_is_in_the_file_when_it_is_taken_and_only_once() {
    let (directory, audit) = audit(10, 1 << 20);
    take(&audit, 1, 1, [0]).await;
    take(&audit, 1, 2, [1]).await;
    take(&audit, 1, 2, [1]).await;
    take(&audit, 2, 2, [2]).await;
    take(&audit, 1, 1, [0]).await;
    // A manager that has restarted numbers its batches from 1 again.
    let batch = AuditBatch {
        events: vec![event(3)],
        dropped: 0,
        stream: 2,
        sequence: 1,
        flows: None,
    };
    audit.take(1, "n", batch).await.unwrap();
    let file = std::fs::read_to_string(directory.path().join("audit.jsonl")).unwrap();
    let written: Vec<String> = file
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
        .map(|line| line["id"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(written, ["0", "1", "2", "3"]);
    assert_eq!(ids(&mut audit.subscribe(tail(9, 0)).unwrap()), written);
}

#[tokio::test]
async fn both_files_are_read_oldest_first_and_a_torn_line_is_skipped() {
    let (directory, audit) = audit(1, 1);
    for id in 0..4 {
        take(&audit, 1, 1 + id as u64, [id]).await;
    }
    let files = || AuditFiles::open(directory.path()).unwrap();
    let read = || {
        let mut ids = Vec::new();
        files()
            .each(|event| {
                assert_eq!((event.node_snid, event.node_name.as_str()), (1, "n"));
                ids.push(event.id);
                Ok(true)
            })
            .unwrap();
        ids
    };
    let all = read();
    assert_eq!(
        all,
        ["2", "3"],
        "each file holds one, and the oldest have gone"
    );
    let mut torn = OpenOptions::new()
        .append(true)
        .open(directory.path().join("audit.jsonl"))
        .unwrap();
    torn.write_all(b"{\"id\":\"4").unwrap();
    assert_eq!(read(), all);

    let mut first = Vec::new();
    files()
        .each(|event| {
            first.push(event.id);
            Ok(false)
        })
        .unwrap();
    assert_eq!(first, all[..1], "a reader gets no more than its limit");
    assert_eq!(audit.recent("3").unwrap().id, "3");
    assert!(audit.recent("2").is_none(), "one is kept in memory");
}

#[test]
fn event_round_trips_through_a_line_of_the_file() {
    let event = AuditEvent {
        id: "2-0badcafe-5".into(),
        node_snid: 2,
        node_name: "munster".into(),
        time_unix_ns: 7,
        enforced: true,
        reason: "no-permission".into(),
        class: "network".into(),
        permission: "send".into(),
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: "udp".into(),
        source_address: "10.0.0.1".into(),
        source_port: 8800,
        target_address: "10.0.0.2".into(),
        target_port: 9001,
        pid: 42,
        comm: "Ring\"BE\\".into(),
        rule: 3,
        policy_version: 4,
        suppressed: 5,
        hook: "socket_sock_rcv_skb".into(),
        phase: "installation".into(),
        path: r"/run/a\x20b".into(),
        source_process: Some(ProcessContext {
            pid: 41,
            comm: "Ring\"FE".into(),
            program: "/usr/bin/ring".into(),
            unit: "ring.service".into(),
            uid: 33,
            user: "www-data".into(),
            scid: 10,
            command: String::new(),
            container: None,
        }),
        target_process: None,
    };
    let line = serde_json::to_string(&event).unwrap();
    let keys = ["id", "node", "node_snid", "time_unix_ns"];
    let places = keys.map(|key| line.find(&format!("\"{key}\":")).expect(key));
    assert!(places.is_sorted(), "{line}");
    for absent in ["command", "container", "target_process"] {
        assert!(!line.contains(&format!("\"{absent}\":")), "{line}");
    }
    let read: AuditEvent = serde_json::from_str(&line).unwrap();
    assert_eq!(read, event);
}

#[tokio::test]
async fn replay_is_the_newest_in_order_and_filtered() {
    let (_directory, audit) = audit(4, 1 << 20);
    for id in 0..6 {
        take(&audit, 1 + id as u32 % 2, 1 + id as u64, [id]).await;
    }
    assert_eq!(
        ids(&mut audit.subscribe(tail(3, 0)).unwrap()),
        ["3", "4", "5"]
    );
    assert_eq!(
        ids(&mut audit.subscribe(tail(9, 0)).unwrap()),
        ["2", "3", "4", "5"]
    );
    assert_eq!(ids(&mut audit.subscribe(tail(9, 1)).unwrap()), ["2", "4"]);
}

#[tokio::test]
async fn replay_is_limited_only_by_the_events_in_memory() {
    let count = 2 * READER_QUEUE;
    let (_directory, audit) = audit(count, 1 << 20);
    take(&audit, 1, 1, 0..READER_QUEUE).await;
    take(&audit, 1, 2, READER_QUEUE..count).await;
    let mut events = audit.subscribe(tail(u32::MAX, 0)).unwrap();
    take(&audit, 1, 3, [count]).await;
    let expected = Vec::from_iter((0..=count).map(|id| id.to_string()));
    assert_eq!(ids(&mut events), expected);
}

#[tokio::test]
async fn slow_subscriber_loses_its_own_events_and_gets_their_count() {
    let (_directory, audit) = audit(4, 1 << 20);
    let mut slow = audit.subscribe(tail(0, 0)).unwrap();
    take(&audit, 1, 1, 0..READER_QUEUE + 5).await;
    assert_eq!(ids(&mut slow).len(), READER_QUEUE);
    take(&audit, 1, 2, [0]).await;
    assert_eq!(slow.try_recv().unwrap().suppressed, 5);
}

#[test]
fn readers_are_bounded_and_leave_room_when_they_go() {
    let (_directory, audit) = audit(4, 1 << 20);
    let readers: Vec<_> = (0..MAX_READERS)
        .map(|_| audit.subscribe(tail(0, 0)).unwrap())
        .collect();
    assert!(audit.subscribe(tail(0, 0)).is_err());
    drop(readers);
    assert!(audit.subscribe(tail(0, 0)).is_ok());
}

#[test]
fn text_is_truncated_and_has_no_control_characters() {
    let mut text = "a\u{1b}[2J\nb".to_owned();
    sanitize_text(&mut text, MAX_TEXT);
    assert_eq!(text, "a\u{fffd}[2J\u{fffd}b");
    let mut turned = "a\u{202e}b\u{200b}\u{feff}".to_owned();
    sanitize_text(&mut turned, MAX_TEXT);
    assert_eq!(turned, "a\u{fffd}b\u{fffd}\u{fffd}");
    let mut long = "x".repeat(10_000);
    sanitize_text(&mut long, MAX_TEXT);
    assert_eq!(long.len(), MAX_TEXT);
    for characters in [MAX_TEXT, MAX_TEXT + 1] {
        let mut wide = "é".repeat(characters);
        sanitize_text(&mut wide, MAX_TEXT);
        assert_eq!(wide, "é".repeat(MAX_TEXT));
    }
}

#[tokio::test]
async fn file_is_rotated_when_it_is_full() {
    let (directory, audit) = audit(1, 100);
    for id in 0..3 {
        take(&audit, 1, 1 + id as u64, [id]).await;
    }
    let read = |name| std::fs::read_to_string(directory.path().join(name)).unwrap();
    assert!(read("audit.jsonl").contains("\"id\":\"2\""));
    assert!(read("audit.jsonl.1").contains("\"id\":\"1\""));
    assert!(!directory.path().join("audit.jsonl.2").exists());
}

#[tokio::test]
async fn events_of_a_node_restored_to_an_earlier_state_are_accepted() {
    let (_directory, audit) = audit(10, 1 << 20);
    take(&audit, 1, 100, [0]).await;
    take(&audit, 1, 97, [1]).await;
    take(&audit, 1, 20, [2]).await;
    take(&audit, 1, 21, [3]).await;
    assert_eq!(
        ids(&mut audit.subscribe(tail(9, 0)).unwrap()),
        ["0", "2", "3"]
    );
}

#[tokio::test]
async fn history_keeps_a_loss_apart_from_the_denial_that_shows_it() {
    let (_directory, audit) = audit(10, 1 << 20);
    let batch = AuditBatch {
        events: vec![event(1)],
        dropped: 600,
        ..AuditBatch::default()
    };
    audit.take(1, "munster", batch).await.unwrap();
    let loss = "1-lost-0000000000000000-0";
    let stored = ["1", loss].map(|id| audit.find(id).unwrap().unwrap().suppressed);
    assert_eq!(stored, [0, 600]);
    let times = ["1", loss].map(|id| audit.find(id).unwrap().unwrap().time_unix_ns);
    assert_eq!(times[0], times[1]);
    assert_eq!(audit.recent("1").unwrap().suppressed, 600);
    assert_eq!(audit.recent(loss), None);
}

#[tokio::test]
async fn loss_alone_is_an_event() {
    let (directory, audit) = audit(10, 1 << 20);
    let batch = AuditBatch {
        events: vec![],
        dropped: 5,
        stream: 1,
        sequence: 1,
        flows: None,
    };
    audit.take(7, "munster", batch).await.unwrap();
    let file = std::fs::read_to_string(directory.path().join("audit.jsonl")).unwrap();
    let line: serde_json::Value = serde_json::from_str(&file).unwrap();
    assert_eq!(
        (&line["reason"], &line["suppressed"], &line["node"]),
        (&"lost".into(), &5.into(), &"munster".into())
    );
}

fn written(directory: &tempfile::TempDir) -> Vec<String> {
    let file = std::fs::read_to_string(directory.path().join("audit.jsonl")).unwrap();
    file.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn partial_line_from_a_killed_server_damages_no_other_line() {
    let (directory, audit) = audit(1, 1 << 20);
    std::fs::write(directory.path().join("audit.jsonl"), "{\"id\":").unwrap();
    take(&audit, 1, 1, [1]).await;
    take(&audit, 1, 2, [2]).await;
    let lines = written(&directory);
    assert_eq!((lines.len(), lines[0].as_str()), (3, "{\"id\":"));
    assert!(lines[1].contains("\"id\":\"1\"") && lines[2].contains("\"id\":\"2\""));
}

#[tokio::test]
async fn removed_file_is_created_again() {
    for limit in [1 << 20, 1] {
        let (directory, audit) = audit(1, limit);
        take(&audit, 1, 1, [0]).await;
        std::fs::remove_file(directory.path().join("audit.jsonl")).unwrap();
        take(&audit, 1, 2, [1]).await;
        let lines = written(&directory);
        assert!(
            lines.len() == 1 && lines[0].contains("\"id\":\"1\""),
            "{lines:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn batch_is_not_acknowledged_while_the_history_cannot_store_it() {
    let directory = tempfile::tempdir().unwrap();
    let (audit, history) = start(directory.path(), 1, 1 << 20);
    take(&audit, 1, 1, [0]).await;
    history.close();
    let hour = std::time::Duration::from_secs(60 * 60);
    let taken = tokio::time::timeout(hour, take(&audit, 1, 2, [1])).await;
    assert!(taken.is_err());
}
