//! Makes contacts mutual: when one node asks for another's label key, the other gets the first node's key too. A node
//! that only receives still needs the sender's tunnel end, has to answer its probes, and opens the tunnel itself if it
//! is behind NAT.
//!
//! Nothing here is stored: managers report their contacts to each new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::contacts::Contacts;
use crate::state::{MAX_SNID, SnId};

/// Which nodes have which other nodes as contacts, that is, get label keys for them on demand.
#[derive(Default)]
pub struct Introductions(Mutex<Graph>);

#[derive(Default)]
struct Graph {
    nodes: BTreeMap<SnId, Entry>,
    /// The nodes whose managers get all label keys in advance, and so never name a contact.
    know_all: BTreeSet<SnId>,
}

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
    /// Registers a manager's new session, which has no `contacts` if its manager is too old to get label keys on
    /// demand.
    pub fn connect(&self, snid: SnId, contacts: Option<&Arc<Contacts>>, is_large: bool) {
        let Graph { nodes, know_all } = &mut *self.0.lock();
        let entry = nodes.entry(snid).or_default();
        entry.session = contacts.map(Arc::downgrade).unwrap_or_default();
        if contacts.is_some() {
            know_all.remove(&snid);
            if is_large {
                entry.request(&entry.known_to);
                entry.request(&Vec::from_iter(know_all.iter().copied()));
            }
        } else {
            know_all.insert(snid);
            if is_large {
                nodes.values().for_each(|entry| entry.request(&[snid]));
            }
        }
    }

    /// Makes a node a contact of each of its own contacts, now or when they connect.
    pub fn introduce(&self, snid: SnId, to: &[SnId]) {
        let nodes = &mut self.0.lock().nodes;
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
        graph.connect(snid, Some(&contacts), true);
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

    #[test]
    fn an_old_manager_is_everybodys_contact_until_it_is_upgraded() {
        let graph = Introductions::default();
        let earlier = connect(&graph, 2);
        graph.connect(1, None, true);
        assert_eq!(requested(&earlier), [1]);
        assert_eq!(requested(&connect(&graph, 3)), [1]);
        connect(&graph, 1);
        assert!(!connect(&graph, 4).is_waiting());
    }
}
