//! Chooses the form in which a manager gets a policy: as a delta from the one that it has, or whole.
//!
//! A delta is computed once for all managers that need it, and only one at a time. A manager that keeps reconnecting,
//! or names other versions each time, costs no more than that: pending and finished deltas share a few slots, and
//! policies are sent whole while none is free.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{PolicyAnnounced, to_manager};
use dsi_bundle::delta;
use parking_lot::Mutex;
use prost::Message as _;
use prost::bytes::Bytes;
use tokio::sync::{Semaphore, watch};

use super::encode::{Delivery, Encoded};
use crate::metrics::{Form, Metrics};
use crate::store::{PolicyFiles, Store};

/// The number of newest policies, including rollback policies, that can be the base of a delta. A manager with an older
/// policy gets the next one whole.
const BASES: usize = 8;

/// The number of slots for deltas that are cached or being computed.
const SLOTS: usize = 8;

/// The base version and the target version of a delta.
type Pair = (u64, u64);

/// The result for a pair of policy versions: `None` while it is unknown, then the encoded delta, or `Some(None)` if
/// none is worth sending.
type Found = Option<Option<Bytes>>;

/// The cache slot for the delta between two policy versions, finished or pending.
struct Slot {
    pair: Pair,
    found: watch::Receiver<Found>,
}

impl Slot {
    /// Whether the delta's computation has finished or failed.
    fn is_over(&self) -> bool {
        self.found.borrow().is_some() || self.has_failed()
    }

    /// Whether the delta's computation ended without a result, so that the next request may try again.
    fn has_failed(&self) -> bool {
        // Check for a closed channel before the result, because the computing task sends its result before it drops the
        // sender.
        self.found.has_changed().is_err() && self.found.borrow().is_none()
    }
}

/// Chooses whether each manager gets a policy whole or as a delta, and caches the deltas.
#[derive(Clone)]
pub struct Deliveries {
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    slots: Arc<Mutex<VecDeque<Slot>>>,
    turn: Arc<Semaphore>,
    patience: Duration,
}

impl Deliveries {
    /// Delivers the policies in `store`. No message waits longer than `patience` for its deltas.
    pub fn new(store: Arc<dyn Store>, metrics: Arc<Metrics>, patience: Duration) -> Self {
        Self {
            patience,
            store,
            metrics,
            slots: Arc::default(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// The form in which these policies go to a manager that has `base`. Logs and returns `None` if one cannot be read.
    pub async fn find<const N: usize>(
        &self,
        base: Option<u64>,
        versions: [u64; N],
    ) -> Option<Delivery<N>> {
        if let Some(deltas) = self.deltas(base, versions).await {
            return Some(Delivery::Deltas(deltas));
        }
        let mut whole = versions.map(|_| Encoded::default());
        for (whole, version) in whole.iter_mut().zip(versions) {
            *whole = Encoded::bundle(version, &read(&*self.store, version).await?);
        }
        Some(Delivery::Whole(whole))
    }

    /// The deltas from policy `base` to each of these versions; `None` if any of them is better sent whole.
    async fn deltas<const N: usize>(
        &self,
        base: Option<u64>,
        versions: [u64; N],
    ) -> Option<[Bytes; N]> {
        let base = base.filter(|base| self.is_recent(*base))?;
        let slots = versions.map(|version| self.slot((base, version)));
        let all = async {
            let mut deltas = versions.map(|_| Bytes::new());
            for (delta, slot) in deltas.iter_mut().zip(slots) {
                // An error means that the task that computes the delta has failed.
                *delta = slot?.wait_for(Option::is_some).await.ok()?.clone()??;
            }
            Some(deltas)
        };
        tokio::time::timeout(self.patience, all).await.ok()?
    }

    /// The message that tells a manager to fetch a policy from its relay.
    pub async fn announce(&self, version: u64) -> Option<Encoded> {
        let signature = read(&*self.store, version).await?.signature.clone();
        self.metrics
            .policies_sent
            .get_or_create(&Form::ANNOUNCED)
            .inc();
        Some(Encoded::message(to_manager::Body::Announced(
            PolicyAnnounced { version, signature },
        )))
    }

    /// Counts policies that are sent.
    pub fn count<const N: usize>(&self, delivery: &Delivery<N>) {
        let form = match delivery {
            Delivery::Whole(_) => Form::WHOLE,
            Delivery::Deltas(_) => Form::DELTA,
        };
        let sent = self.metrics.policies_sent.get_or_create(&form);
        sent.inc_by(N as u64);
    }

    /// Whether `base` is one of the newest stored policies. A manager may name any version.
    fn is_recent(&self, base: u64) -> bool {
        let state = self.store.state();
        let mut newest = state.policies().keys().rev().take(BASES);
        newest.any(|version| *version == base)
    }

    /// Finds or starts the computation of the delta between two policy versions, and returns its receiver. `None` if
    /// all cache slots are busy.
    fn slot(&self, pair: Pair) -> Option<watch::Receiver<Found>> {
        let mut slots = self.slots.lock();
        slots.retain(|slot| !slot.has_failed());
        if let Some(slot) = slots.iter().find(|slot| slot.pair == pair) {
            return Some(slot.found.clone());
        }
        if slots.len() >= SLOTS {
            let oldest = slots.iter().position(Slot::is_over)?;
            slots.remove(oldest);
        }
        let (sender, found) = watch::channel(None);
        slots.push_back(Slot {
            pair,
            found: found.clone(),
        });
        // The task continues if the requesting manager disconnects, and the next manager uses its result.
        let (store, turn) = (self.store.clone(), self.turn.clone());
        tokio::spawn(async move {
            if let Some(made) = compute_delta(&*store, turn, pair).await {
                sender.send_replace(Some(made));
            }
        });
        Some(found)
    }
}

/// Returns the delta in which a policy was stored, or waits for the permit to compute a delta and computes one. Files
/// are read only with the permit, so that at most one pair's files are in memory for this. `None` if they cannot be
/// read.
async fn compute_delta(store: &dyn Store, turn: Arc<Semaphore>, (base, version): Pair) -> Found {
    if let Ok(Some(stored)) = store.policy_delta(version).await
        && stored.base_version == base
    {
        return Some(Some(stored.encode_to_vec().into()));
    }
    let turn = turn.acquire_owned().await.ok()?;
    let old = read(store, base).await?;
    let new = read(store, version).await?;
    let made = tokio::task::spawn_blocking(move || {
        // Hold the permit until the delta is computed, even if no manager waits for it any more.
        let _permit = turn;
        let new = new.parts(version);
        let delta = delta::make(old.parts(base), new)?;
        let (len, whole) = (delta.encoded_len(), new.size());
        tracing::debug!(base, version, len, whole, "policy delta computed");
        delta::is_worth_it(&delta, new).then(|| delta.encode_to_vec().into())
    });
    match made.await {
        Ok(made) => Some(made),
        Err(error) => {
            tracing::error!(base, version, %error, "failed to compute a delta; sending the full policy");
            Some(None)
        }
    }
}

/// Reads a policy's files. Logs and returns `None` if they cannot be read.
async fn read(store: &dyn Store, version: u64) -> Option<Arc<PolicyFiles>> {
    match store.policy_files(version).await {
        Ok(Some(files)) => Some(files),
        Ok(None) => {
            tracing::error!(version, "policy files are missing from the store");
            None
        }
        Err(error) => {
            tracing::error!(version, %error, "failed to read the policy files");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use dsi_api::v1::PolicyDelta;
    use dsi_bundle::delta::MAX_DELTA;

    use super::*;
    use crate::store::tests::slow_store::SlowStore;

    /// The version of the newest policy.
    const NEWEST: u64 = 20;

    fn start(comment: fn(u64) -> String) -> (Arc<SlowStore>, Deliveries) {
        let store = Arc::new(SlowStore::new(NEWEST, comment));
        let deliveries = Deliveries::new(store.clone(), Metrics::new().0, Duration::MAX);
        (store, deliveries)
    }

    #[tokio::test]
    async fn reconnecting_managers_cost_one_delta_computation_at_a_time_and_a_bounded_cache() {
        let (store, deliveries) = start(|_| String::new());
        let ask = async |(base, version)| {
            let asked = deliveries.deltas(Some(base), [version]);
            tokio::time::timeout(Duration::from_millis(1), asked).await
        };
        let bases = NEWEST - SLOTS as u64 / 2 - 1..;
        let pairs: Vec<Pair> = bases
            .take(SLOTS / 2)
            .flat_map(|base| [(base, NEWEST - 1), (base, NEWEST)])
            .collect();
        for _ in 0..10 {
            for pair in &pairs {
                assert!(ask(*pair).await.is_err(), "it is being looked for");
            }
        }
        let other = (NEWEST - 1, NEWEST);
        assert_eq!(
            ask(other).await,
            Ok(None),
            "no place is free: it goes whole"
        );
        assert_eq!(ask((99, NEWEST)).await, Ok(None), "there is no such policy");
        assert_eq!(store.asked(), 1);
        // The deltas are computed even though no manager waits for them.
        store.open();
        let (base, version) = pairs[SLOTS - 1];
        let found = deliveries.deltas(Some(base), [version]).await;
        let [delta] = found
            .unwrap()
            .map(|delta| PolicyDelta::decode(delta).unwrap());
        assert_eq!(delta.base_version, base);
        assert_eq!(store.asked(), 2 * SLOTS);
        // Finished deltas stay cached until their slots are needed for others.
        let (base, version) = pairs[0];
        assert!(deliveries.deltas(Some(base), [version]).await.is_some());
        assert_eq!(store.asked(), 2 * SLOTS);
        assert!(deliveries.deltas(Some(other.0), [other.1]).await.is_some());
        assert_eq!(deliveries.slots.lock().len(), SLOTS);
    }

    #[tokio::test]
    async fn only_the_last_few_policies_are_a_base() {
        let (store, deliveries) = start(|_| String::new());
        store.open();
        let oldest = NEWEST + 1 - BASES as u64;
        for base in [1, oldest - 1] {
            assert_eq!(deliveries.deltas(Some(base), [NEWEST]).await, None);
        }
        assert_eq!(store.asked(), 0);
        assert!(deliveries.deltas(Some(oldest), [NEWEST]).await.is_some());
    }

    /// Checks two deltas from the same base: the first is just short enough to be sent instead of the whole policy, and
    /// the second is not.
    async fn last_but_one_only(comment: fn(u64) -> String) {
        let (store, deliveries) = start(comment);
        store.open();
        let base = Some(NEWEST - 2);
        assert!(deliveries.deltas(base, [NEWEST - 1]).await.is_some());
        assert_eq!(deliveries.deltas(base, [NEWEST]).await, None);
        assert_eq!(deliveries.deltas(base, [NEWEST - 1, NEWEST]).await, None);
    }

    #[tokio::test]
    async fn delta_that_is_too_long_goes_whole() {
        last_but_one_only(|version| match version {
            NEWEST => "x".repeat(MAX_DELTA),
            _ if version == NEWEST - 1 => "x".repeat(MAX_DELTA - 1024),
            _ => String::new(),
        })
        .await;
    }

    #[tokio::test]
    async fn delta_is_computed_again_after_a_read_error() {
        let (store, deliveries) = start(|_| String::new());
        store.open();
        let base = Some(NEWEST - 1);
        store.broken.store(true, Ordering::Relaxed);
        assert_eq!(deliveries.deltas(base, [NEWEST]).await, None);
        store.broken.store(false, Ordering::Relaxed);
        assert!(deliveries.deltas(base, [NEWEST]).await.is_some());
    }
}
