//! Retention: how many policy versions the history keeps. It keeps all until an administrator sets a number.

use dsi_api::MIN_KEPT;

use super::{Change, Outcome, Rejection, State};

impl State {
    /// How many of the newest policy versions are kept; none: all.
    pub(crate) fn retention(&self) -> Option<u32> {
        self.retention
    }

    pub(super) fn set_retention(
        &self,
        keep: Option<u32>,
    ) -> Result<(Outcome, Vec<Change>), Rejection> {
        if keep.is_some_and(|keep| keep < MIN_KEPT) {
            return Err(Rejection::RetentionTooShort);
        }
        let mut changes = vec![Change::Retention(keep)];
        changes.extend(self.excess_policies(keep, 0));
        Ok((Outcome::Noted, changes))
    }

    /// Drops the policy versions that are not among the newest `keep` after `added` new ones are stored.
    pub(super) fn excess_policies(&self, keep: Option<u32>, added: usize) -> Option<Change> {
        let excess = (self.policies.len() + added).checked_sub(keep? as usize)?;
        let before = *self.policies.keys().nth(excess)?;
        (excess > 0).then_some(Change::DropPolicies { before })
    }
}
