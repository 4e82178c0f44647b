//! Decides which members of a pool have been offline for too long.

use std::collections::HashMap;
use std::time::Duration;

use crate::state::SnId;

/// A member: its SnID, and what tells it from the other holders of that.
type Member = (SnId, i64);

/// Since when this leader has seen each member offline. A new leader starts again, so an outage of the servers removes nobody.
#[derive(Default)]
pub(super) struct Offline {
    since: HashMap<Member, Duration>,
    /// When more than half of the members were last offline.
    cut_off: Duration,
}

impl Offline {
    /// Takes all members, each with whether it is connected, and returns those to remove.
    ///
    /// If more than half are offline, the network is the likelier cause. Nobody is removed then, and all get their full time
    /// again when it ends. The error is the number of offline members, once some would have been due.
    pub(super) fn due(
        &mut self,
        members: impl ExactSizeIterator<Item = (Member, bool)>,
        now: Duration,
        limit: Duration,
    ) -> Result<Vec<SnId>, usize> {
        let all = members.len();
        let offline = members.filter(|(_, is_connected)| !is_connected);
        let since = offline.map(|(it, _)| (it, self.since.get(&it).copied().unwrap_or(now)));
        self.since = since.collect();
        let is_due = |since: Duration| now.saturating_sub(since) >= limit;
        if 2 * self.since.len() > all {
            self.cut_off = now;
            return match self.since.values().any(|it| is_due(*it)) {
                true => Err(self.since.len()),
                false => Ok(Vec::new()),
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
        offline.due(members.into_iter(), minutes(minute), minutes(10))
    }

    #[test]
    fn a_member_is_due_after_the_limit_without_a_connection() {
        let offline = &mut Offline::default();
        assert_eq!(at(offline, 100, &[1, 2]), Ok(vec![]));
        assert_eq!(at(offline, 105, &[1]), Ok(vec![]));
        assert_eq!(at(offline, 110, &[1, 2]), Ok(vec![1]));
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
