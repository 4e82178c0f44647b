//! The nodes for which a manager gets label keys when the cluster is too large to send all of them in advance.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::state::{MAX_SNID, SnId};

/// One manager's contacts: the nodes for which it gets label keys. The inbound side of its session adds requests, and
/// the outbound side serves them.
#[derive(Default)]
pub struct Contacts {
    sets: Mutex<Sets>,
    arrived: Notify,
}

#[derive(Default)]
struct Sets {
    /// The nodes for which the manager has been sent label keys. In a small cluster, all sessions share one set.
    served: Arc<BTreeSet<SnId>>,
    requested: BTreeSet<SnId>,
}

/// The nodes whose label keys one node map update covers.
pub struct Wanted {
    /// All nodes for which this session's manager gets label keys.
    pub all: Arc<BTreeSet<SnId>>,
    /// The contacts for which the manager has no label keys yet.
    pub new: BTreeSet<SnId>,
}

fn valid(snids: &[SnId]) -> impl Iterator<Item = SnId> {
    let snids = snids.iter().copied();
    snids.filter(|snid| (1..=MAX_SNID).contains(snid))
}

impl Contacts {
    /// The contacts of a manager that already has label keys for the `served` nodes.
    pub fn new(served: &[SnId]) -> Self {
        let contacts = Self::default();
        contacts.sets.lock().served = Arc::new(valid(served).collect());
        contacts
    }

    /// Adds these nodes to the manager's requests for label keys, except invalid SnIDs and nodes that are already
    /// served.
    pub fn request(&self, snids: &[SnId]) {
        let Sets { served, requested } = &mut *self.sets.lock();
        requested.extend(valid(snids).filter(|snid| !served.contains(snid)));
        if !requested.is_empty() {
            self.arrived.notify_one();
        }
    }

    /// Whether the manager waits for the label keys of a node that it has requested.
    pub fn is_waiting(&self) -> bool {
        !self.sets.lock().requested.is_empty()
    }

    /// Returns when the manager waits for the label keys of a node that it has requested.
    pub async fn until_waiting(&self) {
        while !self.is_waiting() {
            self.arrived.notified().await;
        }
    }

    /// The number of nodes for which the manager has been sent label keys.
    pub fn count(&self) -> usize {
        self.sets.lock().served.len()
    }

    /// Marks the manager's requests for label keys as served, and returns the nodes to send keys for.
    pub fn serve(&self) -> Wanted {
        let Sets { served, requested } = &mut *self.sets.lock();
        let new = std::mem::take(requested);
        if !new.is_empty() {
            Arc::make_mut(served).extend(&new);
        }
        let all = served.clone();
        Wanted { all, new }
    }

    /// Records that the manager has label keys for all `admitted` nodes, and for no others.
    pub fn serve_all(&self, admitted: Arc<BTreeSet<SnId>>) {
        *self.sets.lock() = Sets {
            served: admitted,
            requested: BTreeSet::new(),
        };
    }
}
