//! A fake store that returns the files of policies only when the test allows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dsp_schema::{CompileInput, compile, parse};
use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::{Semaphore, watch};
use uuid::Uuid;

use crate::error::StoreError;
use crate::state::{Change, Cluster, Command, Outcome, PolicyRecord, Standing, State};
use crate::store::{NewFiles, PolicyFiles, ProposeError, Revision, Store};

/// A store of some policies that takes no commands.
pub struct SlowStore {
    state: RwLock<State>,
    revision: watch::Sender<Revision>,
    /// What stands in a comment in the policy of a version.
    comment: fn(u64) -> String,
    asked: AtomicUsize,
    /// Each permit lets one policy's files come.
    gate: Semaphore,
    /// Whether no files can be read.
    pub broken: AtomicBool,
}

impl SlowStore {
    /// With the policies from 1 to `newest`.
    pub fn new(newest: u64, comment: fn(u64) -> String) -> Self {
        let mut state = State::new(Cluster {
            name: "t".into(),
            uuid: Uuid::from_u128(1),
            anchor_der: vec![],
        });
        for version in 1..=newest {
            state.absorb(Change::PutPolicy(PolicyRecord {
                version,
                enforcing: true,
                label: String::new(),
                comment: String::new(),
                applied_by: String::new(),
                applied_unix_ms: 0,
                rules: 0,
                image_bytes: 0,
                source_sha256: [0; 32],
                signers_version: 0,
                standing: Standing::Plain,
                quarantine: false,
            }));
        }
        Self {
            state: RwLock::new(state),
            revision: watch::channel(0).0,
            comment,
            asked: AtomicUsize::new(0),
            gate: Semaphore::new(0),
            broken: AtomicBool::new(false),
        }
    }

    /// Changes the state, all at once.
    pub fn change(&self, changes: impl IntoIterator<Item = Change>) {
        let mut state = self.state.write();
        for change in changes {
            state.absorb(change);
        }
        drop(state);
        self.revision.send_modify(|revision| *revision += 1);
    }

    /// How often files were asked for.
    pub fn asked(&self) -> usize {
        self.asked.load(Ordering::Relaxed)
    }

    /// Waits until files were asked for so often.
    pub async fn until_asked(&self, times: usize) {
        dsi_testing::until_true("files are asked for", async || self.asked() >= times).await;
    }

    /// From now on all files come at once.
    pub fn open(&self) {
        self.gate.add_permits(Semaphore::MAX_PERMITS / 2);
    }
}

#[tonic::async_trait]
impl Store for SlowStore {
    async fn propose(&self, _: Command, _: Option<NewFiles>) -> Result<Outcome, ProposeError> {
        Err(StoreError::Stopped.into())
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    fn revisions(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    fn news(&self) -> watch::Receiver<Revision> {
        self.revisions()
    }

    async fn policy_files(&self, version: u64) -> Result<Option<Arc<PolicyFiles>>, StoreError> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        // There is a gate as long as the store is.
        self.gate.acquire().await.unwrap().forget();
        if self.broken.load(Ordering::Relaxed) {
            return Err(StoreError::Stopped);
        }
        let source = format!(
            "<DSP xmlns=\"urn:dsi:dsp:1\" mode=\"enforcing\"><!--{}--><contexts/><rules/></DSP>",
            (self.comment)(version)
        );
        let input = CompileInput {
            cluster_uuid: [1; 16],
            version,
        };
        let image = compile(&parse("t.xml", source.as_bytes()).unwrap(), &input).unwrap();
        Ok(Some(Arc::new(PolicyFiles {
            image,
            source: source.into(),
            signature: vec![0; 64],
        })))
    }
}
