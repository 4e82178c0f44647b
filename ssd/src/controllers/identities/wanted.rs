//! The zones that the active policy gives an identity, and those that each node may host. Both are evaluated again only
//! when the policy changes, one of its rules expires, or a node is new or in another phase.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dsi_engine::{Image, Moment, Phase, Policy, PolicyMeta};
use tokio::task::spawn_blocking;

use super::UpdateError;
use crate::distribution::policy_check::PolicyChecker;
use crate::state::SnId;
use crate::state::identities::Identities;
use crate::store::{PolicyFiles, Store};
use dsp_schema::analysis::identities::{self, MAX_ZONES};

/// Which zones should have an identity, and which nodes should host them, according to the active policy.
#[derive(Default)]
pub(super) struct Wanted {
    /// The names of the zones that should have an identity, by ScID.
    pub(super) zones: BTreeMap<u32, String>,
    /// The number of zones that get no identity because [`MAX_ZONES`] is reached.
    pub(super) left_out: usize,
    /// Whether the policy may still be rolled back. Zones that it drops then keep their roots, but no node hosts them.
    pub(super) is_unconfirmed: bool,
    /// The admitted nodes: the phase in which each was evaluated, and the ScIDs of the zones that it may host.
    pub(super) nodes: BTreeMap<SnId, (Phase, Vec<u32>)>,
    version: u64,
    /// The active policy, if it gives any zone an identity.
    policy: Option<(Arc<PolicyFiles>, PolicyMeta)>,
    /// When the policy's next rule expires, in seconds since 1970.
    until: Option<u64>,
}

impl Wanted {
    /// Whether a rule has expired since the policy was evaluated.
    pub(super) fn has_expired(&self, now: i64) -> bool {
        self.until.is_some_and(|until| until <= now.unsigned_abs())
    }

    /// Evaluates the policy and the nodes again where they have changed.
    pub(super) async fn refresh(
        &mut self,
        store: &Arc<dyn Store>,
        checker: &Arc<PolicyChecker>,
        now: i64,
    ) -> Result<(), UpdateError> {
        let (policy @ (version, _), time) = {
            let state = store.state();
            let policy = (state.newest_policy(), state.pending().is_some());
            (policy, now.unsigned_abs())
        };
        if version != self.version || self.has_expired(now) {
            let files = store.policy_files(version).await?;
            let (files, checker) = (files.ok_or(UpdateError::Source)?, checker.clone());
            let current = store.state().identities().clone();
            let read = move || Self::read(policy, files, &checker, &current, time);
            *self = spawn_blocking(read).await??;
        }
        let Some((files, meta)) = self.policy.clone() else {
            return Ok(());
        };
        let phases: BTreeMap<SnId, Phase> = {
            let state = store.state();
            state.admitted().map(|it| (it.snid, it.phase)).collect()
        };
        let nodes = &mut self.nodes;
        nodes.retain(|snid, (phase, _)| phases.get(snid) == Some(phase));
        let new = phases.into_iter();
        let new: Vec<_> = new.filter(|(snid, _)| !nodes.contains_key(snid)).collect();
        let scids: Vec<u32> = self.zones.keys().copied().collect();
        let evaluate = move |(snid, phase)| {
            let policy = Policy::from_validated(&files.image, &meta).at(Moment { phase, time });
            let hosted = identities::hosted(&policy, scids.iter().copied(), snid);
            (snid, (phase, hosted))
        };
        let evaluated = spawn_blocking(move || new.into_iter().map(evaluate).collect::<Vec<_>>());
        nodes.extend(evaluated.await?);
        Ok(())
    }

    fn read(
        (version, is_unconfirmed): (u64, bool),
        files: Arc<PolicyFiles>,
        checker: &PolicyChecker,
        current: &Identities,
        time: u64,
    ) -> Result<Self, UpdateError> {
        let image = Image::validate(&files.image).map_err(UpdateError::Image)?;
        let named = || checker.inspect(&files, dsp_schema::Policy::named_zones);
        let zones = identities::eligible(&image, time, || named().ok_or(UpdateError::Source));
        let mut zones = zones?;
        let mut room = MAX_ZONES;
        if is_unconfirmed {
            let mut kept = BTreeMap::from_iter(current.zones.iter().map(|(s, it)| (&it.name, *s)));
            kept.retain(|name, scid| !zones.iter().any(|it| it.0 == *scid && it.1 == **name));
            // A new zone gets no identity until no other zone's identity has its name or its ScID.
            let scids = BTreeSet::from_iter(kept.values());
            zones.retain(|(scid, name)| !scids.contains(scid) && !kept.contains_key(name));
            room = room.saturating_sub(kept.len());
        }
        // If there are too many zones, a zone that has an identity keeps it.
        zones.sort_by_key(|(scid, name)| current.zones.get(scid).is_none_or(|it| it.name != *name));
        let left_out = zones.len().saturating_sub(room);
        zones.truncate(room);
        let (meta, until) = (*image.policy().meta(), image.policy().next_end(time));
        Ok(Self {
            policy: (!zones.is_empty()).then_some((files, meta)),
            zones: zones.into_iter().collect(),
            left_out,
            is_unconfirmed,
            nodes: BTreeMap::new(),
            version,
            until,
        })
    }
}
