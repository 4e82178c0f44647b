//! Tests of the import of earlier releases' audit files, and of what a restarted server reads.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use dsi_api::v1::{AuditBatch, AuditEvent, TailAuditRequest};

use super::{Audit, AuditLimits};
use crate::history::{self, History, IMPORTED, Position};

/// A line as the first release writes it.
fn line(serial: usize) -> String {
    format!(
        r#"{{"id":"2-0badcafe-{serial}","node":"munster","node_snid":2,"time_unix_ns":7,"enforced":true,"reason":"no-permission","class":"network","permission":"send","sscid":10,"ssnid":1,"tscid":20,"tsnid":2,"protocol":"udp","source_address":"10.0.0.1","source_port":8800,"target_address":"10.0.0.2","target_port":9001,"pid":42,"comm":"ring","rule":0,"policy_version":1,"suppressed":0,"hook":""}}"#
    ) + "\n"
}

fn start(directory: &Path) -> (Audit, History) {
    let limits = AuditLimits {
        ring: 3,
        file_bytes: 1 << 30,
    };
    let history = History::open(directory);
    let audit = Audit::start(directory, &limits, history.clone(), Arc::default()).unwrap();
    (audit, history)
}

async fn take(audit: &Audit, serial: usize) {
    let event = AuditEvent {
        id: format!("2-0badcafe-{serial}"),
        ..AuditEvent::default()
    };
    let batch = AuditBatch {
        events: vec![event],
        sequence: serial as u64,
        ..AuditBatch::default()
    };
    audit.take(2, "munster", batch).await.unwrap();
}

fn serial(event: AuditEvent) -> usize {
    event.id.rsplit('-').next().unwrap().parse().unwrap()
}

fn stored(audit: &Audit) -> Vec<usize> {
    let mut serials = Vec::new();
    let read = audit.read(|event| {
        serials.push(serial(event));
        true
    });
    read.unwrap();
    serials
}

#[tokio::test]
async fn both_files_of_the_first_release_are_imported_once_and_are_no_news() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    fs::write(
        path("audit.jsonl.1"),
        String::from_iter((1..5000).map(line)),
    )
    .unwrap();
    fs::write(path("audit.jsonl"), line(5000) + "{\"id\":").unwrap();
    let (audit, history) = start(directory.path());
    let mut detection = history.subscribe();
    take(&audit, 5001).await;
    let found = audit.find("2-0badcafe-1").unwrap().unwrap();
    assert_eq!((&*found.node_name, found.target_port), ("munster", 9001));
    assert!(stored(&audit).into_iter().eq(1..=5001));
    let exported = history.read(&Position::default(), 9999).unwrap();
    assert_eq!((exported.records.len(), exported.lost), (1, 0));
    assert_eq!(detection.try_recv().unwrap().len(), 1);
    assert!(detection.is_empty());

    // An import that was interrupted before it wrote the mark is repeated.
    history.close();
    fs::remove_file(path(IMPORTED)).unwrap();
    let (audit, history) = start(directory.path());
    assert!(stored(&audit).into_iter().eq(1..=5001));

    // After that, the files do not bring back what the history no longer has.
    history.close();
    fs::remove_file(path(history::FILE)).unwrap();
    assert_eq!(stored(&start(directory.path()).0), [0; 0]);
}

#[tokio::test]
async fn a_damaged_history_is_filled_from_the_files() {
    let directory = tempfile::tempdir().unwrap();
    let (audit, history) = start(directory.path());
    take(&audit, 1).await;
    assert_eq!(stored(&audit), [1]);
    history.close();
    fs::write(directory.path().join(history::FILE), [7; 5000]).unwrap();
    assert_eq!(stored(&start(directory.path()).0), [1]);
}

#[tokio::test]
async fn only_what_the_history_lacks_is_imported_and_replay_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (audit, history) = start(directory.path());
    for serial in 2..=4 {
        take(&audit, serial).await;
    }
    history.close();
    fs::write(directory.path().join("audit.jsonl.1"), line(1)).unwrap();
    let (audit, _history) = start(directory.path());
    take(&audit, 5).await;
    assert_eq!(stored(&audit), [1, 2, 3, 4, 5]);

    audit.reload_recent().await;
    let request = TailAuditRequest {
        replay: 9,
        ..TailAuditRequest::default()
    };
    let mut tail = audit.subscribe(request).unwrap();
    let replayed = std::iter::from_fn(|| tail.try_recv().ok()).map(serial);
    assert_eq!(Vec::from_iter(replayed), [3, 4, 5]);
}
