//! Allocation of node ids (SnIDs). Only [pools](super::pools) reuse the id of a node.

use super::{Change, Command, Rejection, State};

/// A node's id; valid ones are 1 to 65,535.
pub type SnId = u32;

/// Largest valid [`SnId`].
pub const MAX_SNID: SnId = 65_535;

/// How many SnIDs a restore skips, because they may have been assigned since the backup was made.
const SNID_GAP: SnId = 1_000;

impl State {
    pub(super) fn free_snid(&self, snid: SnId) -> Result<SnId, Rejection> {
        if !(1..=MAX_SNID).contains(&snid) {
            return Err(Rejection::SnIdRange { snid });
        }
        if !self.is_assignable(snid) {
            return Err(Rejection::SnIdUsed { snid });
        }
        Ok(snid)
    }

    /// The SnID that a restore marks as used, so that automatic assignment continues above it. Lower ones may belong to
    /// nodes that joined after the backup was made.
    pub(crate) fn skip_snids(&self) -> Option<SnId> {
        (self.last_assigned() + SNID_GAP..=MAX_SNID).find(|snid| self.is_assignable(*snid))
    }

    /// Whether [`Command::ReleasingSnIds`] would make a difference to a command.
    pub(crate) fn abandons_snids(&self, command: &Command) -> bool {
        let decided = self.decide(command);
        decided.is_ok_and(|(_, changes)| !self.released_snids(&changes).is_empty())
    }

    /// Releases the SnIDs that these changes take from join tokens, if no node ever had them.
    pub(super) fn released_snids(&self, changes: &[Change]) -> Vec<Change> {
        let released = changes.iter().filter_map(|change| {
            let (name, kept) = match change {
                Change::DropToken { name } => (name, None),
                Change::PutToken { name, token } => (name, Some(token.snid)),
                _ => return None,
            };
            let old = self.tokens.get(name)?;
            // An unspent token for a member re-enrols it, and is dropped when the member is removed.
            let is_unused = !old.spent && !self.nodes.contains_key(&old.snid);
            (is_unused && kept != Some(old.snid)).then_some(Change::ReleaseSnId { snid: old.snid })
        });
        released.collect()
    }

    pub(super) fn next_snid(&self) -> Result<SnId, Rejection> {
        let last = self.last_assigned();
        (last + 1..=MAX_SNID)
            .chain(1..last)
            .find(|snid| self.is_assignable(*snid))
            .ok_or(Rejection::SnIdsExhausted)
    }

    /// Whether a token for one node can get this SnID.
    fn is_assignable(&self, snid: SnId) -> bool {
        !self.used_snids.contains(&snid) && self.pools.of(snid).is_none()
    }

    /// The highest SnID that was assigned outside the pools, or 0.
    fn last_assigned(&self) -> SnId {
        let mut used = self.used_snids.iter().copied();
        used.rfind(|snid| self.pools.of(*snid).is_none())
            .unwrap_or(0)
    }
}
