//! The simulated servers and their disks: starts, power failures and reverted copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use openraft::SnapshotPolicy;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::network::{Net, Reverted, Shared, Up, Ways};
use super::{ARBITER, DEADLINE, HEARTBEAT, PATIENCE, Shape};
use crate::state::Cluster;
use crate::state::servers::{Server, ServerId};
use crate::store::disk::Disk;
use crate::store::disk::create::InitialState;
use crate::store::log::types::{Raft, Vote};
use crate::store::raft::election::{self, Elections};
use crate::store::raft::handover;
use crate::store::raft::storage::RaftStorage;
use crate::store::tests::memory_file::MemoryFile;

pub struct Group {
    pub net: Net,
    /// Holds the temporary files of snapshot transfers.
    directory: tempfile::TempDir,
    pub files: Mutex<BTreeMap<ServerId, MemoryFile>>,
    /// The server whose disk was reverted last, until it has its Raft log entries back.
    unrepaired: Mutex<Option<Reverted>>,
}

/// The content of a new server's database file.
fn beginning(id: ServerId, is_arbiter: bool) -> Vec<u8> {
    static FILES: LazyLock<[Vec<u8>; 6]> = LazyLock::new(|| {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster {
            name: "test".into(),
            uuid: uuid::Uuid::from_u128(7),
            anchor_der: vec![1],
        };
        let first = server(1, false);
        let beginnings = [
            InitialState::Arbiter(ARBITER),
            InitialState::Founder(&first),
            InitialState::Joined(2),
            InitialState::Joined(3),
            InitialState::Joined(4),
            InitialState::Joined(5),
        ];
        let path = directory.path().join("new");
        beginnings.map(|beginning| {
            Disk::create(&path, &cluster, &beginning).unwrap();
            let file = std::fs::read(&path).unwrap();
            std::fs::remove_file(&path).unwrap();
            file
        })
    });
    FILES[if is_arbiter { 0 } else { id as usize }].clone()
}

fn server(id: ServerId, arbiter: bool) -> Server {
    Server {
        name: format!("s{id}"),
        address: format!("s{id}").parse().unwrap(),
        arbiter,
    }
}

impl Group {
    /// A running group whose members all vote.
    pub async fn new(seed: u64, shape: Shape, is_calm: bool) -> Self {
        let net = Net(Arc::new(Mutex::new(Shared {
            shape,
            is_calm,
            ..Shared::default()
        })));
        let file = |id| (id, MemoryFile::new(beginning(id, net.is_arbiter(id))));
        let group = Self {
            files: Mutex::new(shape.ids().map(file).collect()),
            directory: tempfile::tempdir().unwrap(),
            unrepaired: Mutex::default(),
            net,
        };
        // Seed the random generator after creating the directories, because their names also use it.
        fastrand::seed(seed);
        for id in shape.ids() {
            group.start(id).await;
        }
        group.gather().await;
        group
    }

    /// A copy of a server's disk, as a snapshot of its virtual machine takes it.
    pub fn copy(&self, id: ServerId, random: &mut fastrand::Rng) -> MemoryFile {
        self.files.lock()[&id].after_power_loss(random)
    }

    /// Restarts a running server from an earlier copy of its disk, unless the last reverted server still lacks log
    /// entries.
    pub async fn revert(&self, id: ServerId, copy: MemoryFile, random: &mut fastrand::Rng) {
        let up = self.net.0.lock().up.get(&id).cloned();
        let Some(Up { disk, .. }) = up.filter(|_| self.is_repaired()) else {
            return;
        };
        self.stop(id, random).await;
        let vote = disk.vote().unwrap().unwrap_or(Vote::new(0, id));
        let last = disk.log_state().unwrap().1;
        let reverted = Some(Reverted { id, vote, last });
        self.net.0.lock().reverted = reverted;
        *self.unrepaired.lock() = reverted;
        self.files.lock().insert(id, copy);
        self.start(id).await;
    }

    /// Whether the last reverted server has its log entries back. Until then another server may hold their only copy.
    pub fn is_repaired(&self) -> bool {
        let (shared, mut unrepaired) = (self.net.0.lock(), self.unrepaired.lock());
        let last = |id| shared.up.get(&id)?.disk.log_state().unwrap().1;
        unrepaired.take_if(|it| shared.reverted.is_none() && last(it.id) >= it.last);
        unrepaired.is_none()
    }

    /// Makes all servers voters, through the leader. It retries, because a change is rejected while the previous one is
    /// in progress, and the leader can change on a busy machine.
    async fn gather(&self) {
        let until = Instant::now() + DEADLINE;
        let all = BTreeSet::from_iter(self.net.ids());
        loop {
            for Up { raft, .. } in self.net.up() {
                let known = raft.metrics().borrow_watched().membership_config.clone();
                let sets = known.membership().get_joint_config();
                if *sets == [all.clone()] {
                    return;
                }
                for id in self.net.ids() {
                    if known.membership().get_node(&id).is_none() {
                        let server = server(id, self.net.is_arbiter(id));
                        let added = raft.add_learner(id, Some(server), true);
                        let _ = timeout(PATIENCE, added).await;
                    }
                }
                let _ = timeout(PATIENCE, raft.change_membership(all.clone(), false)).await;
            }
            assert!(Instant::now() < until, "the servers do not come together");
            sleep(Duration::from_millis(20)).await;
        }
    }

    pub async fn start(&self, id: ServerId) {
        let file = self.files.lock()[&id].clone();
        let database = redb::Builder::new().create_with_backend(file).unwrap();
        // Each server has a directory of its own.
        let directory = self.directory.path().join(id.to_string());
        std::fs::create_dir_all(&directory).unwrap();
        let disk = Disk::read_from(&directory.join("store.redb"), database, None).unwrap();
        let disk = Arc::new(disk);
        let is_arbiter = disk.is_arbiters();
        let config = openraft::Config {
            // Snapshot and purge early, so that snapshots are sent often.
            snapshot_policy: match is_arbiter {
                true => SnapshotPolicy::Never,
                false => SnapshotPolicy::LogsSinceLast(8),
            },
            max_in_snapshot_log_to_keep: 2,
            replication_lag_threshold: 4,
            ..election::config(HEARTBEAT)
        };
        let life = {
            let mut shared = self.net.0.lock();
            shared.lives += 1;
            shared.lives
        };
        let (ways, storage) = (
            Ways(self.net.clone(), (id, life)),
            RaftStorage(disk.clone()),
        );
        let raft = Raft::new(
            id,
            Arc::new(config),
            ways.clone(),
            storage.clone(),
            storage.clone(),
        );
        let raft = raft.await.unwrap();
        let elections = Elections::new(raft.clone(), storage).await.unwrap();
        if !is_arbiter {
            tokio::spawn(handover::take_over(raft.clone()));
        }
        let up = Up {
            life,
            raft: raft.clone(),
            disk,
            elections: elections.clone(),
            confirmed: Arc::default(),
        };
        self.net.0.lock().up.insert(id, up);
        tokio::spawn(elections.run(ways.clone()));
        tokio::spawn(ways.ping(raft));
    }

    /// Cuts the power of a server. Nothing that it still does has any effect.
    pub async fn stop(&self, id: ServerId, random: &mut fastrand::Rng) {
        let stopped = self.net.0.lock().up.remove(&id);
        if let Some(up) = stopped {
            let left = self.files.lock()[&id].after_power_loss(random);
            self.files.lock().insert(id, left);
            up.raft.shutdown().await.unwrap();
        }
    }
}
