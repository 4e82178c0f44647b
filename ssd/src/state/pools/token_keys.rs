//! Replaces the zones' token keys after a member has left its pool, without invalidating the tokens of other nodes.
//!
//! All hosts of a zone sign with one key. Its successor is trusted for one step before it signs, and the former key for one
//! step afterwards. Each step serves all departures since the last.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::command::Decided;
use crate::state::identities::{Record, Root, Secret, Zone};
use crate::state::{Change, State};

/// The replacement of one root's token key. It is stored under that key's [`id`], so it is void once the key is replaced in
/// another way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rollover {
    scid: u32,
    /// When a member with the root's key first left, in seconds since 1970.
    left: Option<i64>,
    /// The key that will sign next; none until the leader has generated it.
    next: Option<Secret>,
    /// The key that signed before, and when a member with it first left.
    former: Option<(Secret, i64)>,
}

impl Rollover {
    /// Whether the first step is still to be taken, which publishes the next key.
    pub(crate) fn is_new(&self) -> bool {
        self.next.is_none()
    }
}

fn id(root: &Root) -> String {
    hex::encode(&Sha256::digest(&root.token_key.0)[..16])
}

impl State {
    /// The zone whose key a rollover replaces; none if the rollover is void.
    fn rolling_zone(&self, key: &str, rollover: &Rollover) -> Option<&Arc<Zone>> {
        let zone = self.identities.zones.get(&rollover.scid);
        zone.filter(|zone| zone.roots().any(|root| !root.exposed && id(root) == key))
    }

    fn rollovers(&self) -> impl Iterator<Item = &Rollover> {
        let all = self.pools.rollovers.iter();
        all.filter_map(|(key, it)| self.rolling_zone(key, it).and(Some(it)))
    }

    /// The token keys that are trusted besides those of the roots, by ScID.
    pub(crate) fn further_token_keys(&self) -> BTreeMap<u32, Vec<Secret>> {
        let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for rollover in self.rollovers() {
            let former = rollover.former.iter().map(|(key, _)| key);
            let of_zone = keys.entry(rollover.scid).or_default();
            of_zone.extend(rollover.next.iter().chain(former).cloned());
        }
        keys
    }

    /// Whether a member that had left by this second has a token key that is still trusted.
    pub(super) fn trusts_token_key_of(&self, left_by: i64) -> bool {
        let left = |it: &Rollover| it.former.as_ref().map(|(_, left)| *left).or(it.left);
        self.rollovers().filter_map(left).any(|it| it <= left_by)
    }

    /// Changes a node's removal so that it starts rollovers, instead of marking the token keys for immediate replacement.
    pub(super) fn start_rollovers(&self, changes: &mut [Change], now: i64) -> Vec<Change> {
        let mut started = Vec::new();
        for change in changes {
            let Change::Identity(Record::Zone(scid, Some(zone))) = change else {
                continue;
            };
            let before = self.identities.zones.get(scid).into_iter();
            let roots = Arc::make_mut(zone).roots_mut();
            for (root, before) in roots.zip(before.flat_map(|it| it.roots())) {
                root.exposed = before.exposed;
                let key = id(root);
                let mut rollover = self.pools.rollovers.get(&key).cloned().unwrap_or(Rollover {
                    scid: *scid,
                    left: None,
                    next: None,
                    former: None,
                });
                // No node has the key of a root that does not issue yet.
                if rollover.left.is_none() && root.issues_since.is_some() {
                    rollover.left = Some(now);
                    started.push(Change::Rollover(key, Some(rollover)));
                }
            }
        }
        started
    }

    /// Takes the next step of rollovers, each with a new key.
    pub(super) fn roll_over(&self, steps: &[(String, Secret)]) -> Decided {
        let (mut zones, mut changes) = (BTreeMap::new(), Vec::new());
        for (key, new) in steps {
            let Some(rollover) = self.pools.rollovers.get(key) else {
                continue;
            };
            let mut stepped = Rollover {
                next: Some(new.clone()),
                ..rollover.clone()
            };
            changes.push(Change::Rollover(key.clone(), None));
            match (
                self.rolling_zone(key, rollover),
                rollover.left,
                &rollover.next,
            ) {
                (Some(_), Some(_), None) => {
                    changes.push(Change::Rollover(key.clone(), Some(stepped)))
                }
                (Some(zone), Some(left), Some(next)) => {
                    let zone = zones.entry(rollover.scid).or_insert_with(|| zone.clone());
                    if let Some(root) = Arc::make_mut(zone).roots_mut().find(|it| id(it) == *key) {
                        let former = std::mem::replace(&mut root.token_key, next.clone());
                        (stepped.left, stepped.former) = (None, Some((former, left)));
                        changes.push(Change::Rollover(id(root), Some(stepped)));
                    }
                }
                _ => {}
            }
        }
        let zones = zones.into_iter();
        let records = zones.map(|(scid, zone)| Record::Zone(scid, Some(zone)));
        let records = records.chain([Record::Epoch(self.identities.epoch + 1)]);
        changes.extend(records.map(Change::Identity));
        Ok(changes)
    }
}
