//! Writes that the store splits into several transactions.

use std::io::Write as _;

use super::durability::{cluster, create, join, open, reopen, token};
use crate::state::{Command, NODES_AT_ONCE, NodeSecret};
use crate::store::Store as _;
use crate::store::arbiter::ArbiterStore;
use crate::store::disk::Disk;
use crate::store::log::types::{LeaderId, LogId, StateMeta};
use crate::store::snapshot::format::StateSnapshot;

#[tokio::test]
async fn key_rotation_is_stored_whole_and_gives_the_same_result_after_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let (store, snids) = (open(&path).await.unwrap(), 1..=NODES_AT_ONCE as u32 + 3);
    for snid in snids.clone() {
        for step in [token(&format!("n{snid}")), join(&format!("n{snid}"), snid)] {
            store.propose(step, None).await.unwrap();
        }
    }
    let secrets = snids
        .map(|snid| (snid, NodeSecret::new([snid as u8; 16])))
        .collect();
    let rotate = Command::RotateKeys {
        secrets,
        force: false,
    };
    let mut crashed = store.state().clone();
    let (_, changes) = crashed.decide(&rotate).unwrap();
    changes
        .iter()
        .take(500)
        .for_each(|it| crashed.absorb(it.clone()));
    assert_eq!(crashed.decide(&rotate).unwrap().1, changes);

    store.propose(rotate, None).await.unwrap();
    let before = store.state().clone();
    assert!(
        before
            .nodes()
            .values()
            .all(|it| it.secrets.contains_key(&2))
    );
    assert_eq!(*reopen(store, &path).await.state(), before);
}

#[test]
fn arbiter_keeps_exactly_the_newest_whole_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    ArbiterStore::create(&path, &cluster(), 3).unwrap();
    let disk = Disk::open(&path, None).unwrap();
    let keep = |index: u8, count: u8| {
        let pieces: Vec<_> = (0..count).map(|it| vec![index, it]).collect();
        let mut file = disk.scratch().unwrap();
        for piece in &pieces {
            file.write_all(&[&[2, 0, 0, 0], &piece[..]].concat())
                .unwrap();
        }
        let meta = StateMeta {
            last_log_id: Some(LogId::new(
                LeaderId {
                    term: 1,
                    node_id: 1,
                },
                index.into(),
            )),
            ..StateMeta::default()
        };
        disk.import(&meta, disk.received(file).unwrap()).unwrap();
        pieces
    };
    let kept = |(_, snapshot): (StateMeta, StateSnapshot)| {
        let mut pieces = Vec::new();
        let take = |piece| {
            pieces.push(piece);
            true
        };
        snapshot.send(take).unwrap();
        pieces
    };
    let stored = || disk.export().unwrap().unwrap();

    let long = keep(5, 40);
    let being_sent = stored();
    keep(4, 50);
    assert_eq!(kept(stored()), long);
    let short = keep(6, 32);
    assert_eq!(kept(stored()), short);
    assert_eq!(kept(being_sent), long);
}
