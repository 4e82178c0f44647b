//! Counts evidence by subject within a period, in bounded memory.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::Hash;
use std::time::Duration;

/// The most subjects, such as zones or addresses, that one detector's counter tracks.
pub const MAX_SUBJECTS: usize = 4096;

/// A threshold that each subject `K` can reach, either with a sum or with different items `I`.
///
/// A subject's window opens with its first evidence. It closes after the period, or when it reaches the threshold.
pub struct Threshold<K, I = ()> {
    threshold: u64,
    period: Duration,
    windows: HashMap<K, Window<I>>,
}

struct Window<I> {
    opened_ms: i64,
    count: u64,
    items: HashSet<I>,
}

impl<I> Window<I> {
    fn new(opened_ms: i64) -> Self {
        Self {
            opened_ms,
            count: 0,
            items: HashSet::new(),
        }
    }

    /// Records of different nodes arrive out of order, so a window also covers one period before the time at which it
    /// opened.
    fn covers(&self, at_ms: i64, period: Duration) -> bool {
        u128::from(at_ms.abs_diff(self.opened_ms)) < period.as_millis()
    }
}

impl<K: Copy + Eq + Hash, I: Eq + Hash> Threshold<K, I> {
    /// A threshold of 0 is never reached.
    pub fn new(threshold: u64, period: Duration) -> Self {
        Self {
            threshold,
            period,
            windows: HashMap::new(),
        }
    }

    /// Adds to a subject's sum, and returns whether that reaches the threshold.
    pub fn add(&mut self, subject: K, count: u64, at_ms: i64) -> bool {
        self.update(subject, at_ms, |_| count)
    }

    /// Adds an item, and returns whether the subject's different items reach the threshold.
    pub fn add_distinct(&mut self, subject: K, item: I, at_ms: i64) -> bool {
        self.update(subject, at_ms, |items| items.insert(item).into())
    }

    fn update(&mut self, subject: K, at_ms: i64, add: impl FnOnce(&mut HashSet<I>) -> u64) -> bool {
        if self.threshold == 0 {
            return false;
        }
        if self.windows.len() >= MAX_SUBJECTS {
            self.make_room(at_ms);
        }
        let window = self.windows.entry(subject);
        let window = window.or_insert_with(|| Window::new(at_ms));
        if !window.covers(at_ms, self.period) {
            *window = Window::new(at_ms);
        }
        window.count = window.count.saturating_add(add(&mut window.items));
        let is_reached = window.count >= self.threshold;
        if is_reached {
            self.windows.remove(&subject);
        }
        is_reached
    }

    /// Keeps the half of the tracked subjects with the most evidence, so that a flood of one-time sources does not hide
    /// a scan.
    fn make_room(&mut self, at_ms: i64) {
        let mut windows: Vec<_> = self.windows.drain().collect();
        windows.retain(|(_, window)| window.covers(at_ms, self.period));
        windows.sort_unstable_by_key(|(_, window)| std::cmp::Reverse(window.count));
        windows.truncate(MAX_SUBJECTS / 2);
        self.windows.extend(windows);
    }

    #[cfg(test)]
    pub fn subjects(&self) -> usize {
        self.windows.len()
    }

    /// The threshold in words, such as `at least 30 ports within 1m`.
    pub fn describe(&self, things: impl fmt::Display) -> String {
        let period = humantime::format_duration(self.period);
        format!("at least {} {things} within {period}", self.threshold)
    }
}
