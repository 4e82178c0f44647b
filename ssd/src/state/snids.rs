//! Allocation of node ids (SnIDs). The id of a node is never reused.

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
        if self.used_snids.contains(&snid) {
            return Err(Rejection::SnIdUsed { snid });
        }
        Ok(snid)
    }

    /// The SnID that a restore marks as used, so that automatic assignment continues above it. Lower ones may belong to
    /// nodes that joined after the backup was made.
    pub fn skip_snids(&self) -> Option<SnId> {
        let far = self.used_snids.last().copied().unwrap_or(0) + SNID_GAP;
        (far <= MAX_SNID).then_some(far)
    }

    /// Whether [`Command::ReleasingSnIds`] would make a difference to a command.
    pub fn abandons_snids(&self, command: &Command) -> bool {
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
        let above = self.used_snids.last().copied().unwrap_or(0) + 1;
        if above <= MAX_SNID {
            return Ok(above);
        }
        (1..=MAX_SNID)
            .find(|snid| !self.used_snids.contains(snid))
            .ok_or(Rejection::SnIdsExhausted)
    }
}
