//! Finds out whether a node's open stream is alive, so that a copy of the node cannot take its place.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use dsi_api::v1::{Heartbeat, to_manager};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::Status;

use super::encode::Encoded;
use crate::state::SnId;

/// How long a manager has to answer. A node whose address has changed waits that long for its new stream.
const PATIENCE: Duration = Duration::from_secs(5);

/// How long a manager may need to find a new leader.
const RECONNECT: Duration = Duration::from_secs(35);

/// A manager's stream.
pub(crate) struct Stream {
    outgoing: mpsc::WeakSender<Result<Encoded, Status>>,
    answers: watch::Sender<()>,
}

impl Stream {
    pub(crate) fn note_answer(&self) {
        self.answers.send_replace(());
    }
}

#[derive(Default)]
pub(crate) struct Presence {
    streams: Mutex<HashMap<SnId, Weak<Stream>>>,
    term_began: Mutex<Option<Instant>>,
    /// When each node was first found gone since its last connection, by the server's clock.
    missed: Mutex<HashMap<SnId, Duration>>,
}

impl Presence {
    /// Registers a node's stream, for as long as the result lives.
    pub(crate) fn connect(
        &self,
        snid: SnId,
        outgoing: &mpsc::Sender<Result<Encoded, Status>>,
    ) -> Arc<Stream> {
        let stream = Arc::new(Stream {
            outgoing: outgoing.downgrade(),
            answers: watch::Sender::new(()),
        });
        self.missed.lock().remove(&snid);
        self.streams.lock().insert(snid, Arc::downgrade(&stream));
        stream
    }

    /// Sends a heartbeat to a node, and returns whether it answers.
    pub(crate) async fn answers(&self, snid: SnId) -> bool {
        let ask = async {
            let stream = self.streams.lock().get(&snid)?.upgrade()?;
            let (outgoing, mut answers) = (stream.outgoing.upgrade()?, stream.answers.subscribe());
            // So that the wait ends with the stream.
            drop(stream);
            let heartbeat = Encoded::message(to_manager::Body::Heartbeat(Heartbeat {}));
            outgoing.send(Ok(heartbeat)).await.ok()?;
            drop(outgoing);
            answers.changed().await.ok()
        };
        matches!(timeout(PATIENCE, ask).await, Ok(Some(())))
    }

    /// Notes that this server has become the leader.
    pub(crate) fn begin_term(&self) {
        *self.term_began.lock() = Some(Instant::now());
        self.missed.lock().clear();
    }

    /// For how long a node is known not to answer, although it has had the time to find this leader. `None` if it may be alive.
    pub(crate) async fn gone_for(&self, snid: SnId, now: Duration) -> Option<Duration> {
        let began = *self.term_began.lock();
        if began.is_none_or(|it| it.elapsed() <= RECONNECT) || self.answers(snid).await {
            self.missed.lock().remove(&snid);
            return None;
        }
        Some(now.saturating_sub(*self.missed.lock().entry(snid).or_insert(now)))
    }
}
