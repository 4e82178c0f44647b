//! Merges the node map updates of a burst of joins, so that they neither occupy a manager nor hold up a policy. No I/O.

use std::time::{Duration, Instant};

use super::progress::{Due, SentState};
use crate::state::{SnId, State};

/// The time between two updates during a burst.
const PAUSE: Duration = Duration::from_millis(500);

/// After a quiet time, this many updates are sent without a pause.
const UNPACED: u32 = 4;

/// Decides when a manager gets its next node map.
pub(super) struct Pacer {
    /// When the updates so far would have been paid for, at one for each pause.
    paid: Instant,
    /// What else was due when the last update was made. It needs no newer map.
    preceded: Option<Due>,
}

impl Pacer {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            paid: now,
            preceded: None,
        }
    }

    /// The end of the current pause, if there is one.
    pub(super) fn pause(&self, now: Instant) -> Option<Instant> {
        let ahead = self.paid.saturating_duration_since(now);
        let left = ahead.saturating_sub(PAUSE * (UNPACED - 1));
        (!left.is_zero()).then(|| now + left)
    }

    /// What to send next. During a pause, a node map is sent only once before each policy, and for each change of the
    /// zones in quarantine.
    pub(super) fn due(
        &self,
        is_paused: bool,
        sent: &SentState,
        state: &State,
        snid: SnId,
    ) -> Option<Due> {
        let due = sent.due(state, snid);
        let is_urgent = Some(state.zone_quarantines().version) > sent.node_map_version;
        if !is_paused || is_urgent || due != Some(Due::Peers) {
            return due;
        }
        match sent.due_after_peers(state, snid) {
            next @ Some(Due::Policy(_)) if next != self.preceded => due,
            next => next,
        }
    }

    /// Records an update that is made from this state or a later one.
    pub(super) fn count(&mut self, now: Instant, sent: &SentState, state: &State, snid: SnId) {
        // Updates that cannot wait do not lengthen a pause.
        self.paid = (self.paid.max(now) + PAUSE).min(now + PAUSE * UNPACED);
        self.preceded = sent.due_after_peers(state, snid);
    }
}
