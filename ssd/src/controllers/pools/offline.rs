//! Decides which members of a pool have been offline for too long.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use crate::state::SnId;

/// A member: its SnID, and what tells it from the other holders of that.
type Member = (SnId, i64);

/// While most members are offline, each gets this many times its limit, and at least a day.
const PATIENCE: u32 = 3;
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Since when this leader has seen each member offline. A new leader starts again, so an outage of the servers removes nobody.
#[derive(Default)]
pub(super) struct Offline {
    since: HashMap<Member, Duration>,
    /// When more than half of the members were last offline.
    cut_off: Duration,
    /// The members at the last look, and when a new one last appeared.
    known: Option<HashSet<Member>>,
    joined: Duration,
}

impl Offline {
    /// Takes all members, each with whether it is connected, and returns those to remove.
    ///
    /// If more than half are offline, the network is the likelier cause, unless a machine has joined since. They get longer
    /// then, and their full time again when it ends. The error is the number of offline members, while that delays a removal.
    pub(super) fn due(
        &mut self,
        members: &[(Member, bool)],
        now: Duration,
        limit: Duration,
    ) -> Result<Vec<SnId>, usize> {
        let all = HashSet::from_iter(members.iter().map(|(it, _)| *it));
        if self.known.as_ref().is_some_and(|it| !all.is_subset(it)) {
            self.joined = now;
        }
        let all = self.known.insert(all).len();
        let offline = members
            .iter()
            .copied()
            .filter(|(_, is_connected)| !is_connected);
        let since = offline.map(|(it, _)| (it, self.since.get(&it).copied().unwrap_or(now)));
        self.since = since.collect();
        let is_due = |since: Duration| now.saturating_sub(since) >= limit;
        if 2 * self.since.len() > all {
            self.cut_off = now;
            let longest = limit.saturating_mul(PATIENCE).max(DAY);
            let is_gone =
                |since: Duration| since < self.joined || now.saturating_sub(since) >= longest;
            let overdue = self.since.iter().filter(|(_, it)| is_due(**it));
            let (gone, delayed): (Vec<_>, Vec<_>) = overdue.partition(|(_, it)| is_gone(**it));
            return match gone.is_empty() && !delayed.is_empty() {
                true => Err(self.since.len()),
                false => Ok(gone.into_iter().map(|((snid, _), _)| *snid).collect()),
            };
        }
        let due = self
            .since
            .iter()
            .filter(|(_, it)| is_due(self.cut_off.max(**it)));
        Ok(due.map(|((snid, _), _)| *snid).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes four members, of which these are offline, under a limit of ten minutes.
    fn at(offline: &mut Offline, minute: u64, away: &[SnId]) -> Result<Vec<SnId>, usize> {
        let members = [1, 2, 3, 4].map(|snid| ((snid, 0), !away.contains(&snid)));
        let minutes = Duration::from_mins;
        offline.due(&members, minutes(minute), minutes(10))
    }

    #[test]
    fn a_member_is_due_after_the_limit_without_a_connection() {
        let offline = &mut Offline::default();
        assert_eq!(at(offline, 100, &[1, 2]), Ok(vec![]));
        assert_eq!(at(offline, 105, &[1]), Ok(vec![]));
        assert_eq!(at(offline, 110, &[1, 2]), Ok(vec![1]));
    }

    #[test]
    fn a_scale_in_is_cleaned_up_after_a_day_or_after_the_next_join() {
        let count = |due: Result<Vec<SnId>, usize>| due.map(|it| it.len());
        let offline = &mut Offline::default();
        assert_eq!(at(offline, 100, &[1, 2, 3]), Ok(vec![]));
        assert_eq!(at(offline, 1539, &[1, 2, 3]), Err(3));
        assert_eq!(count(at(offline, 1540, &[1, 2, 3])), Ok(3));

        let (offline, minutes) = (&mut Offline::default(), Duration::from_mins);
        assert_eq!(at(offline, 100, &[1, 2, 3]), Ok(vec![]));
        let grown = [1, 2, 3, 4, 5].map(|snid| ((snid, 0), snid > 3));
        assert_eq!(count(offline.due(&grown, minutes(105), minutes(10))), Ok(0));
        assert_eq!(count(offline.due(&grown, minutes(110), minutes(10))), Ok(3));
    }

    #[test]
    fn a_partition_removes_nobody_even_while_it_heals() {
        let offline = &mut Offline::default();
        assert_eq!(at(offline, 100, &[1, 2, 3, 4]), Ok(vec![]));
        assert_eq!(at(offline, 200, &[1, 2, 3]), Err(3));
        assert_eq!(at(offline, 201, &[1, 2]), Ok(vec![]));
        assert_eq!(at(offline, 210, &[2]), Ok(vec![2]));
    }
}
