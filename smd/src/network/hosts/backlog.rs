//! DNS replies in one queue for each zone, so that a flood of answers delays only the zone that gets it.

use std::collections::{HashMap, VecDeque};

/// The bytes that one zone gets in a turn, and the most that wait for it.
const TURN: usize = 32 << 10;
const MOST: usize = 2 << 20;
/// An event counts for at least this many bytes.
const LEAST: usize = 256;

pub(super) struct Backlog<E>(HashMap<u32, Queue<E>>);

struct Queue<E> {
    bytes: usize,
    events: VecDeque<(usize, E)>,
}

impl<E> Default for Backlog<E> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<E> Backlog<E> {
    /// Queues an event of `bytes`. Returns false if its zone has no room.
    pub(super) fn push(&mut self, zone: u32, bytes: usize, event: E) -> bool {
        let (bytes, events) = (bytes.max(LEAST), VecDeque::new());
        let queue = self.0.entry(zone).or_insert(Queue { bytes: 0, events });
        let has_room = queue.bytes < MOST;
        if has_room {
            queue.bytes += bytes;
            queue.events.push_back((bytes, event));
        }
        has_room
    }

    /// Takes each zone's oldest events.
    pub(super) fn turn(&mut self) -> Vec<E> {
        let mut due = Vec::new();
        self.0.retain(|_, queue| {
            let before = queue.bytes;
            while before - queue.bytes < TURN
                && let Some((bytes, event)) = queue.events.pop_front()
            {
                queue.bytes -= bytes;
                due.push(event);
            }
            !queue.events.is_empty()
        });
        due
    }

    pub(super) fn has(&self, zone: u32) -> bool {
        self.0.contains_key(&zone)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_neither_delays_nor_displaces_the_events_of_another_zone() {
        let mut backlog = Backlog::default();
        let taken = (0..1000).filter(|n| backlog.push(10, 16_384, *n)).count();
        assert_eq!(taken, MOST / 16_384);
        assert!(backlog.push(11, 100, -1) && backlog.push(11, 0, -2));
        let mut first = backlog.turn();
        first.sort_unstable();
        assert_eq!(first, [-2, -1, 0, 1]);
        assert!(backlog.has(10) && !backlog.has(11));
        assert_eq!(backlog.turn(), [2, 3]);
    }
}
