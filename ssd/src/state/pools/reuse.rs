//! When the SnID of a former member is free again.
//!
//! The key with which a node labels its packets derives from the receiver's secret and the node's SnID. So the former holder
//! can pose as the next one until every node has dropped the secrets of that time, which takes two rotations.

use serde::{Deserialize, Serialize};

use super::Pool;
use super::command::Decided;
use crate::state::{Change, Node, Rejection, SnId, State};

/// How long an SnID waits at least, so that its next holder's certificate is newer than all of the former one's. A server may
/// date a renewed certificate some seconds ahead.
const PAUSE_SECONDS: i64 = 30;

/// SnIDs that wait together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Retired {
    snids: Vec<SnId>,
    /// The newest epoch whose keys their holders may have had.
    epoch: u32,
    /// When the wait began, in seconds since 1970.
    pub(crate) since: i64,
}

impl Retired {
    /// The epoch that all nodes must reach. A kernel accepts two.
    fn needed_epoch(&self) -> u32 {
        self.epoch.saturating_add(2)
    }
}

impl State {
    pub(crate) fn free_snids(&self, pool: &Pool) -> impl Iterator<Item = SnId> + use<'_> {
        let all = pool.settings.snids.clone();
        all.filter(|snid| !self.used_snids.contains(snid))
    }

    /// The SnIDs that no member has, and that are not free.
    pub(crate) fn waiting_snids(&self, pool: &Pool) -> impl Iterator<Item = SnId> + use<'_> {
        let used = self.used_snids.range(pool.settings.snids.clone()).copied();
        used.filter(|snid| !self.nodes.contains_key(snid))
    }

    /// Whether at least as many SnIDs wait as are free. A rotation involves every node, so it serves many SnIDs at once.
    pub(crate) fn should_retire(&self, pool: &Pool) -> bool {
        let waiting = self.waiting_snids(pool).count();
        pool.retired.is_none() && waiting > 0 && self.free_snids(pool).nth(waiting).is_none()
    }

    pub(crate) fn needs_rotation(&self, retired: &Retired) -> bool {
        self.epochs.next.is_none() && self.epochs.active < retired.needed_epoch()
    }

    /// The names of the nodes that keep a rotation from starting or ending, or the SnIDs from being released.
    pub(crate) fn delaying(&self, retired: &Retired) -> Vec<String> {
        let epoch = self.epochs.next.unwrap_or(retired.needed_epoch());
        match self.epochs.next.is_none() && self.epochs.active < epoch {
            true => self.lagging(),
            false => {
                self.names_of(|it: &Node| it.verifies_epoch < epoch && it.has_older_than(epoch))
            }
        }
    }

    pub(crate) fn can_release(&self, retired: &Retired, now_unix_ms: i64) -> bool {
        let canary = self.pending.as_ref().and_then(|it| it.canary.as_ref());
        self.epochs.active >= retired.needed_epoch()
            && canary.is_none_or(|it| !retired.snids.iter().any(|snid| it.nodes.contains(snid)))
            && now_unix_ms / 1000 > retired.since + PAUSE_SECONDS
            && !self.trusts_token_key_of(retired.since)
            && self.delaying(retired).is_empty()
    }

    pub(super) fn retire(&self, name: &str, now_unix_ms: i64) -> Decided {
        let mut pool = self.pools.named(name)?.clone();
        pool.retired = Some(Retired {
            snids: self.waiting_snids(&pool).collect(),
            epoch: self.epochs.next.unwrap_or(self.epochs.active),
            since: (now_unix_ms / 1000).max(pool.certified_until),
        });
        Ok(vec![Change::Pool(name.to_owned(), Some(pool))])
    }

    pub(super) fn release(&self, name: &str, now_unix_ms: i64) -> Decided {
        let mut pool = self.pools.named(name)?.clone();
        let retired = pool.retired.take_if(|it| self.can_release(it, now_unix_ms));
        let Retired { snids, since, .. } = retired.ok_or(Rejection::NodesChanged)?;
        pool.certified_until = since + PAUSE_SECONDS;
        let mut changes = Vec::from_iter(snids.iter().map(|&snid| Change::ReleaseSnId { snid }));
        // The next holders must not inherit audit levels.
        let levels = Vec::from_iter(self.audit_levels().copied());
        changes.extend((levels != self.audit_levels).then_some(Change::AuditLevels(levels)));
        changes.extend(snids.iter().map(|&snid| Change::Holder(snid, None)));
        changes.push(Change::Pool(name.to_owned(), Some(pool)));
        Ok(changes)
    }

    /// What a restore changes. Any SnID may have had a holder since the backup was made, so all wait again.
    pub(crate) fn restored_pools(&self) -> Vec<Change> {
        let pools = &self.pools.by_name;
        let free = pools.values().flat_map(|pool| self.free_snids(pool));
        let reset = |(name, pool): (&String, &Pool)| {
            let pool = Pool {
                retired: None,
                ..pool.clone()
            };
            Change::Pool(name.clone(), Some(pool))
        };
        let changes = free.map(|snid| Change::UseSnId { snid });
        changes.chain(pools.iter().map(reset)).collect()
    }
}
