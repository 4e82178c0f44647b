//! What a store keeps across restarts, crashes and releases.

use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dsi_api::journal::{Act, Head};
use dsi_api::peers;
use dsi_bundle::delta;
use prost::Message as _;
use redb::{Database, ReadableDatabase as _, ReadableTable as _, TableDefinition};
use uuid::Uuid;

use crate::error::StoreError;
use crate::identity::zone_roots;
use crate::state::identities::IdentityCommand;
use crate::state::network::NetworkCommand;
use crate::state::servers::{FIRST_SERVER, NewToken, Server, ServersCommand};
use crate::state::{
    Cluster, Command, Deadline, KeyEpochs, Node, NodeSecret, Outcome, PolicyRecord, Rejection,
    Standing, Trial,
};
use crate::store::disk::Disk;
use crate::store::disk::policies::LONG_CHAIN;
use crate::store::log::types::StateMeta;
use crate::store::log::wire;
use crate::store::snapshot::format::StateSnapshot;
use crate::store::{
    GroupStore, ImageError, NewFiles, PolicyFiles, ProposeError, Stopped, Store as _,
};

fn first() -> Server {
    Server {
        name: "ss".into(),
        address: "ss.example".parse().unwrap(),
        arbiter: false,
    }
}

pub(super) fn create(path: &Path) -> Result<(), StoreError> {
    GroupStore::create(path, &cluster(), &first())
}

pub(super) async fn open(path: &Path) -> Result<GroupStore, StoreError> {
    GroupStore::open(path, None, None).await
}

/// Closes a store and opens it again.
pub(super) async fn reopen(store: GroupStore, path: &Path) -> GroupStore {
    store.close().await;
    drop(store);
    loop {
        match open(path).await {
            Ok(store) => return store,
            Err(StoreError::Database { source, .. })
                if matches!(*source, redb::Error::DatabaseAlreadyOpen) =>
            {
                tokio::task::yield_now().await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// A second server's store, filled from a snapshot of `store`.
pub(super) async fn from_snapshot(store: &GroupStore, path: &Path) -> GroupStore {
    let (meta, pieces) = sent(store);
    GroupStore::create_joined(path, &cluster(), 2).unwrap();
    let other = open(path).await.unwrap();
    let snapshot = received(&other, &pieces.concat()).unwrap();
    other.disk.import(&meta, snapshot).unwrap();
    other
}

pub(super) fn cluster() -> Cluster {
    Cluster {
        name: "test".into(),
        uuid: Uuid::from_u128(7),
        anchor_der: vec![1, 2, 3],
    }
}

pub(super) fn token(name: &str) -> Command {
    Command::CreateToken {
        name: name.into(),
        snid: None,
        hash: [7; 32],
        expires_unix_ms: 100,
        created_by: "anna".into(),
        again: false,
        approval: false,
        demands: Default::default(),
        now_unix_ms: 0,
    }
}

pub(super) fn join(name: &str, snid: u32) -> Command {
    Command::Join {
        name: name.into(),
        hash: [7; 32],
        snid,
        addresses: vec![std::net::Ipv4Addr::from_bits(0xC000_0200 + snid).into()],
        secret: NodeSecret::new([4; 16]),
        next_secret: NodeSecret::new([6; 16]),
        certificate: None,
        now_unix_ms: 1,
    }
}

fn record(version: u64) -> PolicyRecord {
    PolicyRecord {
        version,
        enforcing: true,
        label: "l".into(),
        comment: "c".into(),
        applied_by: "anna".into(),
        applied_unix_ms: 5,
        rules: 1,
        image_bytes: 3,
        source_sha256: [9; 32],
        signers_version: 0,
        standing: Standing::Plain,
        quarantine: false,
    }
}

fn files(version: u64) -> PolicyFiles {
    let part = |kind: u8| vec![kind, version as u8];
    PolicyFiles {
        image: part(1),
        source: part(2),
        signature: part(3),
    }
}

pub(super) fn policy(version: u64) -> (Command, NewFiles) {
    let command = Command::AddPolicy {
        record: record(version),
        cluster: cluster().uuid,
        trial: None,
        confirms: None,
    };
    (command, files(version).into())
}

/// A policy that must be confirmed, with its rollback policy.
fn trial(version: u64) -> (Command, NewFiles) {
    let trial = Trial {
        way_back: record(version + 1),
        deadline: Deadline {
            boot: "1".into(),
            since_boot_ms: 7,
        },
        canary: None,
    };
    let command = Command::AddPolicy {
        record: record(version),
        cluster: cluster().uuid,
        trial: Some(Box::new(trial)),
        confirms: None,
    };
    let files = NewFiles {
        policy: Arc::new(files(version)),
        way_back: Some(Arc::new(files(version + 1))),
        deltas: Vec::new(),
    };
    (command, files)
}

#[tokio::test]
async fn each_step_of_a_policy_that_has_to_be_confirmed_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let mut store = open(&path).await.unwrap();
    assert_eq!(store.state().pending(), None, "as in an earlier release");
    let plain = |version| {
        let (command, files) = policy(version);
        (command, Some(files))
    };
    let with_trial = |version| {
        let (command, files) = trial(version);
        (command, Some(files))
    };
    let confirm = |version, of| {
        let (
            Command::AddPolicy {
                record, cluster, ..
            },
            files,
        ) = policy(version)
        else {
            panic!("a policy is added")
        };
        let command = Command::AddPolicy {
            record,
            cluster,
            trial: None,
            confirms: Some(of),
        };
        (command, Some(files))
    };
    let take_back = Command::TakePolicyBack {
        version: 2,
        by: None,
        comment: String::new(),
        now_unix_ms: 1,
    };
    let steps = [
        (plain(1), 1, 1),
        (with_trial(2), 2, 3),
        ((take_back, None), 3, 3),
        (with_trial(4), 4, 5),
        (confirm(6, 4), 6, 6),
    ];
    for ((command, new), newest, highest) in steps {
        store.propose(command, new).await.unwrap();
        let before = store.state().clone();
        store = reopen(store, &path).await;
        assert_eq!(*store.state(), before);
        let found = (
            store.state().newest_policy(),
            store.state().highest_policy(),
        );
        assert_eq!(found, (newest, highest));
        // Read every policy twice: from the disk, and then from the cache if it is cached.
        for version in (1..=highest).chain(1..=highest) {
            let found = store.policy_files(version).await.unwrap().unwrap();
            assert_eq!(*found, files(version));
        }
    }
}

#[tokio::test]
async fn each_step_of_a_key_rotation_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let mut store = open(&path).await.unwrap();
    // A store of an earlier release has no record of the key epochs either.
    assert_eq!(store.state().key_epochs(), KeyEpochs::default());
    let secrets = [1, 2].map(|snid| (snid, NodeSecret::new([snid as u8; 16])));
    let steps = [
        token("a"),
        join("a", 1),
        token("b"),
        join("b", 2),
        Command::RotateKeys {
            secrets: secrets.into(),
            force: false,
        },
        Command::KeysTaken {
            snid: 1,
            verifies: 2,
            sends: 1,
        },
        Command::ActivateKeys { epoch: 2 },
        Command::RemoveNode { name: "b".into() },
    ];
    for step in steps {
        store.propose(step, None).await.unwrap();
        let before = store.state().clone();
        store = reopen(store, &path).await;
        assert_eq!(*store.state(), before);
    }
    let state = store.state();
    assert_eq!((state.key_epochs().active, state.nodes().len()), (2, 1));
    assert!(state.nodes()[&1].takes(2));
}

#[test]
fn node_of_an_earlier_release_is_read() {
    let secret = vec!["4"; 16].join(",");
    let row = format!(
        r#"{{"name":"a","snid":1,"addresses":["192.0.2.1"],"secrets":{{"1":[{secret}]}},"joined_unix_ms":1}}"#
    );
    let node: Node = serde_json::from_str(&row).unwrap();
    assert_eq!((node.verifies_epoch, node.sends_epoch), (0, 0));
    assert!(node.takes(1));
    assert_eq!(node.secrets[&1], NodeSecret::new([4; 16]));
}

#[tokio::test]
async fn acknowledged_commands_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    assert_eq!(
        std::fs::metadata(&path).unwrap().permissions().mode() & 0o777,
        0o600
    );

    let store = open(&path).await.unwrap();
    let mut revisions = store.revisions();
    assert_eq!(
        store.propose(token("munster"), None).await.unwrap(),
        Outcome::TokenCreated { snid: 1 }
    );
    store.propose(join("munster", 1), None).await.unwrap();
    for version in [3, 5] {
        let (command, files) = policy(version);
        store.propose(command, Some(files)).await.unwrap();
    }
    assert!(revisions.has_changed().unwrap());
    assert_eq!(*revisions.borrow_and_update(), 4);
    let before = store.state().clone();
    assert_eq!(*store.policy_files(3).await.unwrap().unwrap(), files(3));

    let store = reopen(store, &path).await;
    assert_eq!(*store.state(), before);
    assert_eq!(*store.policy_files(5).await.unwrap().unwrap(), files(5));
    assert_eq!(store.policy_files(4).await.unwrap(), None);
    let again = store.propose(join("munster", 1), None).await.unwrap_err();
    assert!(
        matches!(again, ProposeError::Rejected(Rejection::TokenSpent { .. })),
        "{again}"
    );
    assert_eq!(
        *store.revisions().borrow(),
        0,
        "a rejected command is no change"
    );
}

#[tokio::test]
async fn managers_are_not_woken_by_one_managers_report() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    store.propose(token("munster"), None).await.unwrap();
    let (mut revisions, mut news) = (store.revisions(), store.news());
    store.propose(join("munster", 1), None).await.unwrap();
    assert!(news.has_changed().unwrap(), "there is another node");
    revisions.mark_unchanged();
    news.mark_unchanged();
    let taken = Command::KeysTaken {
        snid: 1,
        verifies: 1,
        sends: 1,
    };
    store.propose(taken, None).await.unwrap();
    assert!(revisions.has_changed().unwrap() && !news.has_changed().unwrap());
    let (command, files) = policy(1);
    store.propose(command, Some(files)).await.unwrap();
    assert!(news.has_changed().unwrap());
}

#[tokio::test]
async fn action_and_its_journal_entry_are_atomic() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    // Delete the journal table, which a store of an earlier release lacks.
    let database = Database::open(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let journal = TableDefinition::<u64, &[u8]>::new("journal");
    assert!(transaction.delete_table(journal).unwrap());
    transaction.commit().unwrap();
    drop(database);
    let store = open(&path).await.unwrap();
    assert_eq!(store.state().journal(), &Head::default());

    let act = || Act {
        by: "anna".into(),
        ..Act::default()
    };
    let remove = Command::RemoveNode { name: "a".into() };
    let refused = store.propose(Command::act(act(), None, remove), None).await;
    assert!(matches!(refused, Err(ProposeError::Rejected(_))));
    assert_eq!(store.state().journal().number, 0, "nothing was done");
    store
        .propose(Command::act(act(), None, token("a")), None)
        .await
        .unwrap();
    store
        .propose(Command::refused(act(), "no"), None)
        .await
        .unwrap();
    let (command, files) = policy(1);
    store
        .propose(Command::act(act(), None, command), Some(files))
        .await
        .unwrap();

    let before = store.state().clone();
    let store = reopen(store, &path).await;
    assert_eq!(*store.state(), before);
    assert!(store.policy_files(1).await.unwrap().is_some());
    let lines = store.journal(1, 9).await.unwrap();
    let texts: Vec<String> = lines.into_iter().map(|line| line.text).collect();
    let chain = dsi_api::journal::verify(&texts).unwrap();
    assert_eq!((chain.len(), &chain.head()), (3, before.journal()));
    assert_eq!(store.journal(2, 1).await.unwrap()[0].number, 2);
}

#[tokio::test]
async fn store_is_created_once_and_never_by_opening() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    assert!(matches!(open(&path).await, Err(StoreError::Missing { .. })));
    create(&path).unwrap();
    assert!(matches!(create(&path), Err(StoreError::Exists { .. })));
}

#[tokio::test]
async fn file_that_is_not_a_store_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    std::fs::write(&path, vec![0x5a; 8192]).unwrap();
    assert!(matches!(open(&path).await, Err(StoreError::Corrupt { .. })));
    let database = Database::create(directory.path().join("other.redb")).unwrap();
    drop(database);
    assert!(open(&directory.path().join("other.redb")).await.is_err());
}

/// The table of singleton records, which is the same in every format.
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// A store from the release before replication, with a node, its token and a policy.
fn store_of_format_1(path: &Path) {
    let database = Database::create(path).unwrap();
    let transaction = database.begin_write().unwrap();
    {
        let mut meta = transaction.open_table(META).unwrap();
        let cluster = serde_json::to_vec(&cluster()).unwrap();
        for (key, value) in [
            ("format", &b"1"[..]),
            ("cluster", &cluster),
            ("node-map-version", b"4"),
        ] {
            meta.insert(key, value).unwrap();
        }
        let secret = vec!["4"; 16].join(",");
        let node = format!(
            r#"{{"name":"a","snid":1,"addresses":["192.0.2.1"],"secrets":{{"1":[{secret}]}},"joined_unix_ms":1}}"#
        );
        let hash = vec!["7"; 32].join(",");
        let token = format!(
            r#"{{"hash":[{hash}],"snid":1,"expires_unix_ms":100,"created_by":"anna","spent":true}}"#
        );
        let policy = serde_json::to_vec(&record(3)).unwrap();
        let numbers = |name| TableDefinition::<u32, &[u8]>::new(name);
        let mut nodes = transaction.open_table(numbers("nodes")).unwrap();
        nodes.insert(1, node.as_bytes()).unwrap();
        let tokens = TableDefinition::<&str, &[u8]>::new("tokens");
        let mut tokens = transaction.open_table(tokens).unwrap();
        tokens.insert("a", token.as_bytes()).unwrap();
        let snids = TableDefinition::<u32, ()>::new("snids");
        transaction
            .open_table(snids)
            .unwrap()
            .insert(1, ())
            .unwrap();
        let files = files(3);
        for (name, bytes) in [
            ("policies", &policy),
            ("policy-images", &files.image),
            ("policy-sources", &files.source),
            ("policy-signatures", &files.signature),
        ] {
            let table = TableDefinition::<u64, &[u8]>::new(name);
            let mut table = transaction.open_table(table).unwrap();
            table.insert(3, bytes.as_slice()).unwrap();
        }
    }
    transaction.commit().unwrap();
}

#[tokio::test]
async fn store_of_format_1_is_migrated_to_a_raft_group() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    store_of_format_1(&path);
    let refused = open(&path).await.err().unwrap();
    assert!(refused.to_string().contains("format 1"), "{refused}");

    let server = first();
    let store = GroupStore::open(&path, Some(&server), None).await.unwrap();
    let check = async |store: &GroupStore| {
        let state = store.state().clone();
        assert_eq!((state.node_map_version(), state.newest_policy()), (4, 3));
        assert_eq!(state.nodes()[&1].name, "a");
        assert!(state.token("a").unwrap().spent);
        assert_eq!(*store.policy_files(3).await.unwrap().unwrap(), files(3));
        let servers: Vec<_> = state.servers().members().iter().collect();
        assert_eq!(servers, [(&FIRST_SERVER, &server)]);
    };
    check(&store).await;
    // After the migration, the store behaves like any other.
    let store = reopen(store, &path).await;
    check(&store).await;
    let (command, files) = policy(4);
    store.propose(command, Some(files)).await.unwrap();
    let store = reopen(store, &path).await;
    assert_eq!(store.state().newest_policy(), 4);
}

#[tokio::test]
async fn acknowledged_command_is_in_a_copy_that_is_made_while_the_store_is_open() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    for version in [1, 2] {
        let (command, files) = policy(version);
        store.propose(command, Some(files)).await.unwrap();
        // A copy of the open file is what a crash would leave.
        let copy = directory.path().join(format!("{version}.redb"));
        std::fs::copy(&path, &copy).unwrap();
        let crashed = open(&copy).await.unwrap();
        assert_eq!(*crashed.state(), *store.state());
        assert_eq!(crashed.state().newest_policy(), version);
        let (command, files) = policy(9);
        crashed.propose(command, Some(files)).await.unwrap();
        assert_eq!(store.state().newest_policy(), version, "they are two");
    }
}

#[tokio::test]
async fn long_files_are_stored_whole_without_parts_of_earlier_ones() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let mut store = open(&path).await.unwrap();
    let long = |version: u64, length: usize| PolicyFiles {
        image: (0..length)
            .map(|at| (at as u64 % (250 + version)) as u8)
            .collect(),
        source: vec![version as u8; length / 2],
        signature: vec![1],
    };
    let lengths = [(1, 3 << 20), (2, 7), (3, 600 << 10), (4, 1 << 20)];
    for (version, length) in lengths {
        let (command, _) = policy(version);
        let files = NewFiles::from(long(version, length));
        store.propose(command, Some(files)).await.unwrap();
    }
    for _ in 0..2 {
        for (version, length) in lengths {
            let found = store.policy_files(version).await.unwrap().unwrap();
            assert!(*found == long(version, length), "policy {version}");
        }
        store = reopen(store, &path).await;
    }
    // The log entries with parts of a rejected policy's files do not affect the next policy.
    let (command, _) = policy(2);
    let refused = store.propose(command, Some(long(2, 2 << 20).into())).await;
    assert!(matches!(refused, Err(ProposeError::Rejected(_))));
    let (command, _) = policy(5);
    store
        .propose(command, Some(long(5, 1 << 20).into()))
        .await
        .unwrap();
    let found = store.policy_files(5).await.unwrap().unwrap();
    assert!(*found == long(5, 1 << 20));
}

#[tokio::test]
async fn log_does_not_grow_for_ever() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    for _ in 0..700 {
        store.propose(token("a"), None).await.unwrap();
    }
    store.close().await;
    drop(store);
    let database = loop {
        match Database::open(&path) {
            Ok(database) => break database,
            Err(redb::DatabaseError::DatabaseAlreadyOpen) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    };
    let transaction = database.begin_read().unwrap();
    let log = TableDefinition::<u64, &[u8]>::new("log");
    let log = transaction.open_table(log).unwrap();
    let kept = log.iter().unwrap().count();
    assert!((1..=550).contains(&kept), "{kept} entries");
}

#[tokio::test]
async fn survivor_continues_alone_with_its_whole_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    let (command, files) = policy(1);
    store.propose(command, Some(files)).await.unwrap();
    store.close().await;
    drop(store);
    let server = loop {
        match Stopped::open(&path).and_then(|store| store.stand_alone()) {
            Err(StoreError::Database { .. }) => tokio::task::yield_now().await,
            other => break other.unwrap(),
        }
    };
    assert_eq!(server, first());
    let store = open(&path).await.unwrap();
    let entry = store.journal(1, 1).await.unwrap().remove(0).text;
    assert!(entry.contains(r#""does":"Recover""#), "{entry}");
    assert_eq!(store.state().newest_policy(), 1);
    let (command, files) = policy(2);
    store.propose(command, Some(files)).await.unwrap();

    // A server that has joined but received nothing cannot continue alone.
    let path = directory.path().join("joined.redb");
    GroupStore::create_joined(&path, &cluster(), 2).unwrap();
    let refused = Stopped::open(&path).unwrap().stand_alone();
    let refused = refused.unwrap_err().to_string();
    assert!(
        refused.contains("has not received the cluster state"),
        "{refused}"
    );
}

/// A store's snapshot, in the pieces in which another server receives it.
pub(super) fn sent(store: &GroupStore) -> (StateMeta, Vec<Vec<u8>>) {
    let (meta, image) = store.disk.export().unwrap().unwrap();
    let mut pieces = Vec::new();
    image
        .send(|piece| {
            pieces.push(piece);
            true
        })
        .unwrap();
    (meta, pieces)
}

/// An encoded snapshot with one more row at its end.
pub(super) fn with_row(state: &[u8], table: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
    let lengths = [key, value].map(|part| (part.len() as u64).to_le_bytes());
    let row = [&[table][..], &lengths[0], &lengths[1], key, value, &[0]];
    [&state[..state.len() - 1], &row.concat()].concat()
}

pub(super) fn received(store: &GroupStore, bytes: &[u8]) -> Result<StateSnapshot, ImageError> {
    let mut file = store.disk.scratch().unwrap();
    file.write_all(bytes).unwrap();
    store.disk.received(file)
}

#[tokio::test]
async fn snapshot_is_sent_in_small_pieces_and_rejected_if_damaged() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("a.redb")).unwrap();
    let store = open(&path("a.redb")).await.unwrap();
    let (command, mut new) = policy(1);
    let image = vec![7; 3 << 20];
    new.policy = Arc::new(PolicyFiles { image, ..files(1) });
    store.propose(command, Some(new.clone())).await.unwrap();
    store.propose(token("munster"), None).await.unwrap();
    let (meta, pieces) = sent(&store);
    assert!(pieces.iter().all(|piece| piece.len() <= 64 << 10));
    let whole = pieces.concat();

    GroupStore::create_joined(&path("b.redb"), &cluster(), 2).unwrap();
    let other = open(&path("b.redb")).await.unwrap();
    let before = other.state().clone();
    let with = |table: u8, key: &[u8], value: &[u8]| with_row(&whole, table, key, value);
    let two = 2_u64.to_le_bytes();
    let unknown = serde_json::to_vec(&record(2)).unwrap();
    let foreign = Cluster {
        uuid: Uuid::from_u128(8),
        ..cluster()
    };
    let foreign = serde_json::to_vec(&foreign).unwrap();
    for (damaged, fault) in [
        (whole[..whole.len() - 1].to_vec(), "truncated or unreadable"),
        ([&whole[..], &[1]].concat(), "data after the end"),
        ([&b"x"[..], &whole].concat(), "header is invalid"),
        (with(42, b"", b""), "table 42"),
        // A snapshot must not contain the sender's format record.
        (with(1, b"format", b"1"), "table 1"),
        (with(2, &two, b"{}"), "record `2` of table `nodes`"),
        (with(5, &two, &unknown), "policy 2 is incomplete"),
        (with(1, b"cluster", &foreign), "belongs to another cluster"),
    ] {
        let refused = received(&other, &damaged).err().expect(fault).to_string();
        assert!(refused.contains(fault), "{fault}: {refused}");
    }
    assert_eq!(*other.state(), before);

    let image = received(&other, &whole).unwrap();
    assert_eq!(*other.state(), before, "it is only read");
    other.disk.import(&meta, image).unwrap();
    assert_eq!(*other.state(), *store.state());
    // A copy of the open file is what a crash would leave.
    std::fs::copy(path("b.redb"), path("crashed.redb")).unwrap();
    let crashed = Disk::open(&path("crashed.redb"), None).unwrap();
    assert_eq!(*crashed.state().read(), *store.state());
    let found = other.policy_files(1).await.unwrap().unwrap();
    assert!(found == new.policy);
}

/// A real compiled policy, with `comment` bytes of XML comment.
pub(super) fn compiled(version: u64, comment: usize) -> PolicyFiles {
    let source = format!(
        "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><!--{}-->\n<rules><socket_label><protocol>tcp</protocol>\
         <port>{version}</port><new_ScID>2</new_ScID></socket_label></rules></DSP>",
        "x".repeat(comment)
    );
    let input = dsp_schema::CompileInput {
        cluster_uuid: [1; 16],
        version,
    };
    let document = dsp_schema::Policy::parse("t.xml", source.as_bytes()).unwrap();
    PolicyFiles {
        image: document.compile(&input).unwrap(),
        source: source.into(),
        signature: vec![version as u8],
    }
}

/// The length of an XML comment that makes a test policy large enough to be stored as a delta.
pub(super) const LONG: usize = delta::SHORT_POLICY;

/// Adds a [`compiled`] policy and offers its delta from the previous version. Returns whether the delta was stored.
pub(super) async fn change(store: &GroupStore, version: u64, comment: usize) -> bool {
    let (base, new) = (
        compiled(version.max(2) - 1, comment),
        compiled(version, comment),
    );
    let delta = delta::make(base.parts(version - 1), new.parts(version));
    let files = NewFiles {
        deltas: delta.filter(|_| version > 1).into_iter().collect(),
        ..new.into()
    };
    store.propose(policy(version).0, Some(files)).await.unwrap();
    store.policy_delta(version).await.unwrap().is_some()
}

fn format_of(store: &GroupStore) -> Vec<u8> {
    let view = store.disk.view().unwrap();
    let meta = view.open_table(crate::store::schema::tables::META).unwrap();
    meta.get("format").unwrap().unwrap().value().to_vec()
}

#[tokio::test]
async fn policies_stored_as_deltas_are_rebuilt_locally_and_from_a_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("a.redb")).unwrap();
    let store = open(&path("a.redb")).await.unwrap();
    let last = LONG_CHAIN as u64 + 2;
    for version in 1..=last {
        assert_eq!(change(&store, version, LONG).await, version > 1);
        let is_long = version == LONG_CHAIN as u64 + 1;
        // The server's task that shortens delta chains does not run in this test.
        assert_eq!(store.disk.shorten_chain().unwrap(), is_long, "{version}");
    }
    let store = reopen(store, &path("a.redb")).await;
    let (meta, pieces) = sent(&store);
    let state = pieces.concat();
    assert!(state.len() < 4 * LONG, "two of them are there whole");

    GroupStore::create_joined(&path("b.redb"), &cluster(), 2).unwrap();
    let other = open(&path("b.redb")).await.unwrap();
    let of = |base_version| dsi_api::v1::PolicyDelta {
        version: 3,
        base_version,
        ..Default::default()
    };
    // A delta from a missing policy, a delta from the policy itself, and bytes that are not a delta.
    for delta in [of(0).encode_to_vec(), of(3).encode_to_vec(), vec![0xff]] {
        let state = with_row(&state, 11, &3_u64.to_le_bytes(), &delta);
        assert!(matches!(
            received(&other, &state),
            Err(ImageError::Policy(3))
        ));
    }
    assert_eq!(format_of(&other), b"2");
    let image = received(&other, &state).unwrap();
    other.disk.import(&meta, image).unwrap();
    for store in [&store, &other] {
        assert_eq!(format_of(store), b"3", "earlier releases refuse it");
        for version in 1..=last {
            let found = store.policy_files(version).await.unwrap().unwrap();
            assert!(*found == compiled(version, LONG), "policy {version}");
        }
        assert_eq!(store.policy_files(last + 1).await.unwrap(), None);
    }
}

/// The proposal is not polled once the policy's readers are woken, so it cannot finish before them.
#[tokio::test]
async fn reader_that_a_delta_wakes_gets_the_proposed_files_instead_of_rebuilding_them() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    change(&store, 1, LONG).await;
    for version in 2..12 {
        let (base, new) = (compiled(version - 1, LONG), compiled(version, LONG));
        let files = NewFiles {
            deltas: vec![delta::make(base.parts(version - 1), new.parts(version)).unwrap()],
            ..new.into()
        };
        let (proposed, mut news) = (files.policy.clone(), store.news());
        let mut proposal = store.propose(policy(version).0, Some(files));
        tokio::select! {
            biased;
            _ = news.wait_for(|_| store.state().newest_policy() == version) => {}
            // On a busy host, another thread can commit it within a single poll.
            outcome = &mut proposal => {
                outcome.unwrap();
                continue;
            }
        }
        let mut read = store.policy_files(version);
        let early = tokio::time::timeout(std::time::Duration::from_millis(200), &mut read).await;
        assert!(early.is_err(), "the reader did not wait for the proposer");
        proposal.await.unwrap();
        assert!(Arc::ptr_eq(&read.await.unwrap().unwrap(), &proposed));
        return;
    }
    panic!("the readers were never woken first");
}

/// Makes `b` a server, with ID 2. It never runs.
pub(super) async fn add_server(store: &GroupStore) {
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
        address: "b.example".parse().unwrap(),
        now_unix_ms: 1,
    };
    for command in [token, join] {
        store
            .propose(Command::Servers(command), None)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn deltas_are_stored_only_for_large_policies_even_while_a_server_is_offline() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("short.redb")).unwrap();
    let store = open(&path("short.redb")).await.unwrap();
    assert!(!change(&store, 1, LONG / 2).await && !change(&store, 2, LONG / 2).await);
    assert_eq!(format_of(&store), b"2");

    create(&path("long.redb")).unwrap();
    let store = open(&path("long.redb")).await.unwrap();
    add_server(&store).await;
    assert!(!change(&store, 1, LONG).await);
    assert_eq!(format_of(&store), b"2");
    assert!(change(&store, 2, LONG).await);
    let last = store.disk.entries(.., false).unwrap().pop().unwrap();
    let Some(peers::entry::Payload::Proposal(last)) = wire::entry_to_wire(&last).payload else {
        panic!("it is a command")
    };
    assert!(last.command.starts_with(b"{\"WithDeltas\":"));
    let store = reopen(store, &path("long.redb")).await;
    assert!(change(&store, 3, LONG).await);
}

#[tokio::test]
async fn network_state_is_in_a_table_that_old_releases_refuse() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("a.redb")).unwrap();
    let store = open(&path("a.redb")).await.unwrap();
    add_server(&store).await;
    assert_eq!(format_of(&store), b"2");

    let enable = Command::Network(NetworkCommand::Enable);
    store.propose(enable, None).await.unwrap();
    let store = reopen(store, &path("a.redb")).await;
    let (meta, pieces) = sent(&store);
    GroupStore::create_joined(&path("b.redb"), &cluster(), 2).unwrap();
    let other = open(&path("b.redb")).await.unwrap();
    let image = received(&other, &pieces.concat()).unwrap();
    other.disk.import(&meta, image).unwrap();
    for store in [&store, &other] {
        assert!(store.state().network().is_some());
        assert_eq!(format_of(store), b"4");
    }
}

#[tokio::test]
async fn identities_are_in_a_table_that_old_releases_refuse() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    create(&path("a.redb")).unwrap();
    let store = open(&path("a.redb")).await.unwrap();
    add_server(&store).await;
    assert_eq!(format_of(&store), b"2");

    let (zones, life) = ([(10, "web".to_owned())], Duration::from_secs(3600));
    let roots = zone_roots::create("test", zones, SystemTime::now(), life).unwrap();
    let create = Command::Identity(IdentityCommand::Create(roots));
    store.propose(create, None).await.unwrap();
    let stored = store.state().identities().clone();
    assert_eq!(stored.zones[&10].name, "web");
    let store = reopen(store, &path("a.redb")).await;
    let (meta, pieces) = sent(&store);
    GroupStore::create_joined(&path("b.redb"), &cluster(), 2).unwrap();
    let other = open(&path("b.redb")).await.unwrap();
    let image = received(&other, &pieces.concat()).unwrap();
    other.disk.import(&meta, image).unwrap();
    for store in [&store, &other] {
        assert_eq!(*store.state().identities(), stored);
        assert_eq!(format_of(store), b"5");
    }
}

#[tokio::test]
async fn long_command_is_split_into_short_entries() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store.redb");
    create(&path).unwrap();
    let store = open(&path).await.unwrap();
    let long = Command::CreateToken {
        name: "munster".into(),
        snid: None,
        hash: [7; 32],
        expires_unix_ms: 100,
        created_by: "anna".repeat(100_000),
        again: false,
        approval: false,
        demands: Default::default(),
        now_unix_ms: 0,
    };
    store.propose(long, None).await.unwrap();
    let entries = store.disk.entries(.., false).unwrap();
    let longest = entries.iter().map(|entry| {
        let entry = wire::entry_to_wire(entry);
        entry.encoded_len()
    });
    assert!(longest.max().unwrap() < 65 << 10);
    let store = reopen(store, &path).await;
    assert!(store.state().token("munster").is_some());
}
