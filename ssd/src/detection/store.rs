//! Shares the table of alarms between the detectors and the API, and keeps it in the history.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::{Alarm, HistoryRecord, Severity, history_record::Body};
use parking_lot::Mutex;

use super::table::{AlarmTable, MAX_SUBMITTED};
use crate::clock::Clock;
use crate::history::{History, HistoryError};
use crate::metrics::{AlarmLabels, Metrics};

/// How often the stored alarms are read from the history again. A previous leader may deliver its last alarms late.
const RELOAD: Duration = Duration::from_secs(30);

/// Why alarms were not read or changed.
#[derive(Debug, thiserror::Error)]
pub enum AlarmError {
    /// No alarm has the requested ID.
    #[error("alarm `{}` not found; see `dsictl alarms`", .0.escape_debug())]
    NotFound(String),
    /// External detectors have reached their limit of open alarms.
    #[error(
        "external detectors have {MAX_SUBMITTED} open alarms, which is the limit; acknowledge some with `dsictl alarms ack`"
    )]
    Full,
    /// The history, which stores the alarms, cannot be read or written.
    #[error("cannot access the stored alarms: {0}")]
    History(#[from] HistoryError),
    /// The server is shutting down.
    #[error("the server is shutting down")]
    Stopped,
}

/// The leader's alarms. Clones share them.
#[derive(Clone)]
pub struct AlarmStore(Arc<Shared>);

struct Shared {
    history: History,
    clock: Clock,
    metrics: Arc<Metrics>,
    /// This lock is never held during I/O, so that the detectors do not wait for the disk.
    term: Mutex<Term>,
    /// Held during I/O, so that the history gets an alarm's states in order. Callers wait for it without a thread,
    /// because the Raft log needs the same pool of threads.
    io: Arc<tokio::sync::Mutex<()>>,
}

/// The alarms that this server has loaded or raised since it became the leader.
#[derive(Default)]
struct Term {
    table: AlarmTable,
    loaded: Option<Instant>,
    /// The label sets of the alarm metrics that have had a value.
    exported: Vec<AlarmLabels>,
}

/// Forgets the alarms when dropped: another leader will change them.
pub(super) struct TermGuard<'a>(&'a Shared);

impl Drop for TermGuard<'_> {
    fn drop(&mut self) {
        *self.0.term.lock() = Term::default();
        self.0.metrics.alarms_open.clear();
        self.0.metrics.detection_running.set(0);
    }
}

impl AlarmStore {
    /// Creates the alarm store. The history is not read until the store is used.
    pub fn new(history: History, clock: Clock, metrics: Arc<Metrics>) -> Self {
        Self(Arc::new(Shared {
            history,
            clock,
            metrics,
            term: Mutex::default(),
            io: Arc::default(),
        }))
    }

    pub(super) fn begin_term(&self) -> TermGuard<'_> {
        self.0.term.lock().loaded = None;
        self.0.metrics.detection_running.set(1);
        TermGuard(&self.0)
    }

    /// Records a detector's finding. [`Self::synchronize`] stores it.
    pub(crate) fn raise(&self, alarm: Alarm) {
        // Raising cannot fail here, because only the alarms of external detectors can be refused.
        let _ = self.0.raise(alarm);
    }

    /// Records an alarm that is about no node or zone. `address` may be empty.
    pub(crate) fn raise_about(
        &self,
        kind: &str,
        severity: Severity,
        address: &str,
        summary: String,
    ) {
        self.raise(Alarm {
            kind: kind.to_owned(),
            severity: severity.into(),
            authenticated: true,
            address: address.to_owned(),
            summary,
            ..Alarm::default()
        });
    }

    /// Stores the alarms whose state is due to be written to the history.
    pub(super) async fn synchronize(&self) -> Result<(), AlarmError> {
        self.with_history(Shared::store_due).await
    }

    pub(super) fn update_metrics(&self) {
        let term = &mut *self.0.term.lock();
        let mut counts: HashMap<_, i64> = term.exported.drain(..).map(|it| (it, 0)).collect();
        for alarm in term.table.open() {
            *counts.entry(labels(alarm)).or_default() += 1;
        }
        for (labels, count) in counts {
            self.0.metrics.alarms_open.get_or_create(&labels).set(count);
            term.exported.push(labels);
        }
    }

    /// The open alarms, and the most recently acknowledged ones if requested.
    ///
    /// # Errors
    /// The history cannot be read.
    pub async fn list(&self, acknowledged_too: bool) -> Result<Vec<Alarm>, AlarmError> {
        self.with_history(move |shared| Ok(shared.term.lock().table.list(acknowledged_too)))
            .await
    }

    /// Records an external detector's alarm. A new alarm is stored before this returns.
    ///
    /// # Errors
    /// The limit on open alarms is reached, or the history has failed.
    pub async fn submit(&self, alarm: Alarm) -> Result<Alarm, AlarmError> {
        self.with_history(|shared| {
            let alarm = shared.raise(alarm)?;
            shared.store_due()?;
            Ok(alarm)
        })
        .await
    }

    /// Checks that all these alarms exist.
    ///
    /// # Errors
    /// An alarm does not exist, or the history cannot be read.
    pub async fn check(&self, ids: BTreeSet<String>) -> Result<(), AlarmError> {
        self.with_history(move |shared| shared.find(&ids).map(drop))
            .await
    }

    /// Acknowledges all these alarms or none, and returns them. An earlier acknowledgement is kept.
    ///
    /// # Errors
    /// An alarm does not exist, or the history has failed.
    pub async fn acknowledge(
        &self,
        ids: BTreeSet<String>,
        by: String,
        comment: String,
    ) -> Result<Vec<Alarm>, AlarmError> {
        self.with_history(move |shared| {
            let (mut alarms, mut changed) = (shared.find(&ids)?, Vec::new());
            for alarm in alarms.iter_mut().filter(|it| it.acknowledged_by.is_empty()) {
                alarm.acknowledged_by.clone_from(&by);
                alarm.acknowledged_unix_ms = shared.clock.unix_ms().max(alarm.last_unix_ms);
                alarm.comment.clone_from(&comment);
                changed.push(alarm.clone());
            }
            shared.store(changed)?;
            Ok(alarms)
        })
        .await
    }

    /// Runs `work` on the table of alarms once it is loaded, in a thread of its own. Once begun, it finishes even if
    /// the caller is cancelled.
    async fn with_history<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> Result<T, AlarmError> + Send + 'static,
    ) -> Result<T, AlarmError> {
        let shared = self.0.clone();
        let io = shared.io.clone().lock_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            let _io = io;
            shared.load()?;
            work(&shared)
        });
        done.await.map_err(|_| AlarmError::Stopped)?
    }
}

impl Shared {
    fn load(&self) -> Result<(), AlarmError> {
        let loaded = self.term.lock().loaded;
        if loaded.is_none_or(|at| at.elapsed() >= RELOAD) {
            let stored = self.history.alarms()?;
            let mut term = self.term.lock();
            term.table.merge(stored, self.clock.unix_ms());
            term.loaded = Some(Instant::now());
        }
        Ok(())
    }

    fn raise(&self, alarm: Alarm) -> Result<Alarm, AlarmError> {
        let now_ms = self.clock.unix_ms();
        let alarm = self.term.lock().table.raise(alarm, now_ms).cloned();
        let alarm = alarm.ok_or(AlarmError::Full)?;
        if alarm.count == 1 {
            let labels = labels(&alarm);
            self.metrics.alarms_raised.get_or_create(&labels).inc();
            tracing::warn!(
                id = alarm.id,
                kind = alarm.kind,
                severity = labels.severity,
                summary = alarm.summary,
                "alarm raised"
            );
        }
        Ok(alarm)
    }

    fn find(&self, ids: &BTreeSet<String>) -> Result<Vec<Alarm>, AlarmError> {
        let term = self.term.lock();
        let find = |id: &String| {
            let alarm = term.table.get(id).cloned();
            alarm.ok_or_else(|| AlarmError::NotFound(id.chars().take(64).collect()))
        };
        ids.iter().map(find).collect()
    }

    fn store_due(&self) -> Result<(), AlarmError> {
        let due = self.term.lock().table.due(self.clock.unix_ms());
        self.store(due)
    }

    fn store(&self, alarms: Vec<Alarm>) -> Result<(), AlarmError> {
        if !alarms.is_empty() {
            let records = alarms.iter().map(|alarm| HistoryRecord {
                body: Some(Body::Alarm(alarm.clone())),
            });
            self.history.append(records.collect())?;
            self.term.lock().table.merge(alarms, self.clock.unix_ms());
        }
        Ok(())
    }
}

/// An alarm's metric labels. External detectors choose their own kinds, so these share one label to bound the series.
fn labels(alarm: &Alarm) -> AlarmLabels {
    let severity = alarm.severity().as_str_name();
    AlarmLabels {
        kind: match alarm.submitted_by.is_empty() {
            true => alarm.kind.clone(),
            false => "external".to_owned(),
        },
        severity: severity.trim_start_matches("SEVERITY_").to_lowercase(),
    }
}
