//! The nodes for which a manager gets keys when the cluster is too large to send all of them in advance.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::state::{MAX_SNID, SnId};

/// One session's contacts. The inbound side adds requests, and the outbound side serves them.
#[derive(Default)]
pub struct Contacts {
    sets: Mutex<Sets>,
    arrived: Notify,
}

#[derive(Default)]
struct Sets {
    /// In a small cluster, all sessions share one set.
    served: Arc<BTreeSet<SnId>>,
    requested: BTreeSet<SnId>,
}

/// The contacts that one update covers.
pub struct Wanted {
    /// All of the session's contacts.
    pub all: Arc<BTreeSet<SnId>>,
    /// The contacts for which the manager has no keys yet.
    pub new: BTreeSet<SnId>,
}

fn valid(snids: &[SnId]) -> impl Iterator<Item = SnId> {
    let snids = snids.iter().copied();
    snids.filter(|snid| (1..=MAX_SNID).contains(snid))
}

impl Contacts {
    /// The contacts of a manager that already has keys for the `served` nodes.
    pub fn new(served: &[SnId]) -> Self {
        let contacts = Self::default();
        contacts.sets.lock().served = Arc::new(valid(served).collect());
        contacts
    }

    /// Adds the contacts that are valid and new.
    pub fn request(&self, snids: &[SnId]) {
        let Sets { served, requested } = &mut *self.sets.lock();
        requested.extend(valid(snids).filter(|snid| !served.contains(snid)));
        if !requested.is_empty() {
            self.arrived.notify_one();
        }
    }

    /// Whether the manager waits for keys.
    pub fn is_waiting(&self) -> bool {
        !self.sets.lock().requested.is_empty()
    }

    /// Returns when the manager waits for keys.
    pub async fn until_waiting(&self) {
        while !self.is_waiting() {
            self.arrived.notified().await;
        }
    }

    /// The number of contacts that have been served.
    pub fn count(&self) -> usize {
        self.sets.lock().served.len()
    }

    /// Marks the requests as served.
    pub fn serve(&self) -> Wanted {
        let Sets { served, requested } = &mut *self.sets.lock();
        let new = std::mem::take(requested);
        if !new.is_empty() {
            Arc::make_mut(served).extend(&new);
        }
        let all = served.clone();
        Wanted { all, new }
    }

    /// Records that the manager has keys for all `admitted` nodes, and for no others.
    pub fn serve_all(&self, admitted: Arc<BTreeSet<SnId>>) {
        *self.sets.lock() = Sets {
            served: admitted,
            requested: BTreeSet::new(),
        };
    }
}
