//! Which nodes changed in the recent versions of the node map, so that a reader need not compare all of them.

use std::collections::{BTreeSet, VecDeque};

use super::{SnId, State};

/// How many changes of nodes are kept.
const KEPT: usize = 4096;

/// The recently changed nodes. This is a hint that is not stored and affects no decision, so any two values of this
/// type compare as equal.
#[derive(Clone, Debug, Default)]
pub(super) struct Touched {
    /// Each changed node, with the version of the node map before its change; the newest last.
    nodes: VecDeque<(u64, SnId)>,
    /// The oldest node map version since which `nodes` is complete.
    complete_since: u64,
}

impl PartialEq for Touched {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Touched {}

impl State {
    /// At least the nodes that changed since a version of the node map; none if that is no longer known.
    pub(crate) fn touched_since(&self, version: u64) -> Option<BTreeSet<SnId>> {
        let is_known = (self.touched.complete_since..=self.node_map_version).contains(&version);
        let newest_first = self.touched.nodes.iter().rev();
        let later = newest_first.take_while(|(at, _)| *at >= version);
        is_known.then(|| later.map(|(_, snid)| *snid).collect())
    }

    pub(super) fn touch(&mut self, snid: SnId) {
        let touched = &mut self.touched;
        if touched.nodes.len() == KEPT
            && let Some((version, _)) = touched.nodes.pop_front()
        {
            touched.complete_since = version + 1;
        }
        touched.nodes.push_back((self.node_map_version, snid));
    }

    pub(super) fn set_node_map_version(&mut self, version: u64) {
        // A state that is being loaded skips node map versions, so the list of changed nodes starts again.
        if version.checked_sub(self.node_map_version) > Some(1) || version < self.node_map_version {
            self.touched = Touched {
                nodes: VecDeque::new(),
                complete_since: version,
            };
        }
        self.node_map_version = version;
    }
}
