//! Makes contacts mutual: when one node asks for another's label key, the other gets the first node's key too. A node
//! that only receives still needs the sender's tunnel end, has to answer its probes, and opens the tunnel itself if it
//! is behind NAT.
//!
//! Nothing here is stored: managers report their contacts to each new leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::contacts::Contacts;
use crate::state::{MAX_SNID, SnId};

/// Which nodes have which other nodes as contacts, that is, get label keys for them on demand.
#[derive(Default)]
pub struct Introductions(Mutex<BTreeMap<SnId, Entry>>);

#[derive(Default)]
struct Entry {
    session: Weak<Contacts>,
    /// The nodes that have this node as a contact, sorted.
    known_to: Vec<SnId>,
}

impl Entry {
    fn request(&self, snids: &[SnId]) {
        if let Some(contacts) = self.session.upgrade() {
            contacts.request(snids);
        }
    }
}

impl Introductions {
    /// Registers a manager's new session.
    pub fn connect(&self, snid: SnId, contacts: &Arc<Contacts>, is_large: bool) {
        let mut nodes = self.0.lock();
        let entry = nodes.entry(snid).or_default();
        entry.session = Arc::downgrade(contacts);
        if is_large {
            entry.request(&entry.known_to);
        }
    }

    /// Makes a node a contact of each of its own contacts, now or when they connect.
    pub fn introduce(&self, snid: SnId, to: &[SnId]) {
        let mut nodes = self.0.lock();
        for other in to.iter().filter(|it| **it != snid && **it <= MAX_SNID) {
            let entry = nodes.entry(*other).or_default();
            if let Err(at) = entry.known_to.binary_search(&snid) {
                entry.known_to.insert(at, snid);
            }
            // Request the node's label key even if the contact is already recorded: a session forgets a quarantined
            // node while the cluster is small.
            entry.request(&[snid]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connect(graph: &Introductions, snid: SnId) -> Arc<Contacts> {
        let contacts = Arc::default();
        graph.connect(snid, &contacts, true);
        contacts
    }

    fn requested(contacts: &Contacts) -> Vec<SnId> {
        contacts.serve().new.into_iter().collect()
    }

    #[test]
    fn a_contact_learns_of_the_node_now_or_when_it_connects() {
        let graph = Introductions::default();
        let (online, bystander) = (connect(&graph, 2), connect(&graph, 4));
        graph.introduce(1, &[2, 3]);
        assert_eq!(requested(&online), [1]);
        assert_eq!(requested(&connect(&graph, 3)), [1]);
        assert!(!bystander.is_waiting());
        online.serve_all(Arc::default());
        graph.introduce(1, &[2]);
        assert_eq!(requested(&online), [1]);
    }
}
