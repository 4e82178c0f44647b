//! Chooses the next command that brings the zones' stored identities closer to what the policy requires.

use std::collections::BTreeMap;
use std::time::SystemTime;

use dsi_pki::{BACKDATE, PkiError};

use super::wanted::Wanted;
use crate::config::identity::IdentitySettings;
use crate::identity::zone_roots;
use crate::state::SnId;
use crate::state::identities::{Identities, IdentityCommand, Root, Zone};

/// The maximum number of zones that get new keys in one Raft command. An administrator's command waits behind at most
/// one such command.
const KEYS: usize = 32;

/// The maximum number of nodes whose hosted zones change in one Raft command.
const NODES: usize = 128;

/// A zone's root with more than this many withdrawn CAs is rotated, which empties the CRL that every manager gets.
const MAX_WITHDRAWN: usize = 1000;

/// The limit on withdrawn CAs over all issuing roots, because a program gets every CRL in one message. About 700 KB.
const MAX_WITHDRAWN_IN_ALL: usize = 20_000;

/// An expired CA stays on record for at least a day, for verifiers whose clocks are behind.
const DAY: i64 = 24 * 60 * 60;

/// The longest time between two checks of the zones' identities, in seconds.
const MAX_IDLE_SECONDS: i64 = 60;

/// This leader's timers for the rotations of the zones' roots. A new leader starts them again, because nodes cannot
/// follow a rotation while no server answers.
#[derive(Default)]
pub(super) struct Planner {
    /// When each step of a root rotation was first seen, keyed by [`Zone::stepped`].
    steps: BTreeMap<u64, i64>,
    /// The period, in seconds since 1970, in which time alone makes no change of the zones' identities due.
    idle: std::ops::Range<i64>,
}

impl Planner {
    /// Whether the passing of time alone may have made a change of the zones' identities due.
    pub(super) fn is_due(&self, now: i64) -> bool {
        !self.idle.contains(&now)
    }

    /// The next command that updates the zones' identities; `None` if nothing is left to do.
    ///
    /// Zones are dropped before the nodes that host them change, and created afterwards, so that no node is ever the
    /// holder of a zone that it has not hosted.
    pub(super) fn next(
        &mut self,
        cluster: &str,
        wanted: &Wanted,
        current: &Identities,
        settings: &IdentitySettings,
        time: SystemTime,
    ) -> Result<Option<IdentityCommand>, PkiError> {
        let now = dsi_time::seconds(time);
        let zones = || current.zones.iter().map(|(scid, zone)| (*scid, &**zone));
        let select = |is_selected: &dyn Fn(&Zone) -> bool| -> Vec<_> {
            let selected = zones().filter(|(_, zone)| is_selected(zone)).take(KEYS);
            selected.map(|(scid, it)| (scid, it.name.clone())).collect()
        };
        let create = |zones| zone_roots::create(cluster, zones, time, settings.root_lifetime);

        let gone = zones().filter(|(scid, zone)| wanted.zones.get(scid) != Some(&zone.name));
        if let Some(scids) = any(gone.map(|(scid, _)| scid))
            && !wanted.is_unconfirmed
        {
            tracing::info!(?scids, "deleting the identities of zones");
            return Ok(Some(IdentityCommand::Drop(scids)));
        }
        if let Some(nodes) = any(host_changes(wanted, current).take(NODES)) {
            return Ok(Some(IdentityCommand::Host(nodes)));
        }
        let missing = wanted.zones.iter();
        let missing = missing.filter(|(scid, _)| !current.zones.contains_key(scid));
        if let Some(zones) = any(missing.take(KEYS).map(|(scid, it)| (*scid, it.clone()))) {
            tracing::info!(?zones, "creating the identities of zones");
            return Ok(Some(IdentityCommand::Create(create(zones)?)));
        }
        if let Some(zones) = any(select(&|zone| zone.roots().any(|root| root.exposed))) {
            tracing::info!(?zones, "replacing token keys that a former host has");
            let key = |(scid, _)| Ok((scid, zone_roots::token_key()?));
            let keys: Result<_, PkiError> = zones.into_iter().map(key).collect();
            return Ok(Some(IdentityCommand::ReplaceTokenKeys(keys?)));
        }
        if let Some(zones) = any(select(&|zone| zone.roots().all(|it| it.expires <= now))) {
            tracing::warn!(?zones, "replacing roots that have expired");
            return Ok(Some(IdentityCommand::Replace(create(zones)?)));
        }
        let most = match zones().map(|(_, zone)| zone.root.withdrawn.len()).sum() {
            ..=MAX_WITHDRAWN_IN_ALL => MAX_WITHDRAWN,
            // Rotate every root whose CRL has at least the average length.
            total => MAX_WITHDRAWN.min(total / current.zones.len() - 1),
        };
        let needs_rotation =
            |zone: &Zone| zone.other.is_none() && needs_rotation(&zone.root, now, most);
        if let Some(zones) = any(select(&needs_rotation)) {
            tracing::info!(?zones, "starting to rotate the roots of zones");
            return Ok(Some(IdentityCommand::Rotate(create(zones)?)));
        }
        if let Some(steps) = any(self.due_steps(current, settings, now)) {
            tracing::info!(zones = steps.len(), "taking the next step of a rotation");
            return Ok(Some(IdentityCommand::Advance(steps)));
        }
        if let Some(zones) = any(select(&|zone| zone.roots().any(|it| is_early(it, now)))) {
            tracing::warn!(
                ?zones,
                "roots are not valid yet; correct this server's clock, or run `dsictl identity rotate --now` if it is right"
            );
        }
        // Nodes renew their CAs by their own clocks, and pruning follows the newest CA, so a jump of this server's
        // clock alone prunes no CA.
        let cas = current.holders.values().flat_map(|holder| &holder.cas);
        let reached = cas.map(|ca| ca.issued).max().unwrap_or(0).min(now);
        // Prune expired CAs once a day, because each changed CRL goes to all managers.
        let before = (reached / DAY - 1) * DAY;
        let prune = current.has_expired(before);
        Ok(prune.then_some(IdentityCommand::Prune(before)))
    }

    /// Returns the root rotations whose current step has lasted long enough, and sets the time of the next check.
    fn due_steps(
        &mut self,
        current: &Identities,
        settings: &IdentitySettings,
        now: i64,
    ) -> Vec<(u32, u64)> {
        let (former, mut due) = (std::mem::take(&mut self.steps), Vec::new());
        self.idle = now..now + MAX_IDLE_SECONDS;
        for (&scid, zone) in current.zones.iter().filter(|(_, it)| it.other.is_some()) {
            let began = former.get(&zone.stepped).map_or(now, |at| now.min(*at));
            self.steps.insert(zone.stepped, began);
            let delay = match zone.has_next_root() {
                true => settings.trust_delay,
                false => settings.retire_delay,
            };
            // Both steps of a rotation must fit into the last third of a root's life.
            let longest = (zone.root.expires - zone.root.created) / 8;
            let delay = delay.as_secs().cast_signed().min(longest);
            // Add one second to the delay, because `began` is rounded down.
            let ends = (began + delay + 1).min(zone.root.expires);
            self.idle.end = self.idle.end.min(ends);
            due.extend((ends <= now).then_some((scid, zone.stepped)));
        }
        due
    }
}

/// Collects the items into a vector; `None` if there are no items.
fn any<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|items| !items.is_empty())
}

/// The nodes whose recorded zones differ from those that the policy lets them host.
fn host_changes<'a>(
    wanted: &'a Wanted,
    current: &'a Identities,
) -> impl Iterator<Item = (SnId, Vec<u32>)> + 'a {
    let held = |snid| current.holders.get(snid).map_or(&[][..], |it| &it.scids);
    let nodes = wanted.nodes.iter();
    let changed = nodes.filter(move |(snid, (_, scids))| held(snid) != scids);
    // If no zone is wanted, `wanted.nodes` is empty, so clear the zones of all nodes that host any.
    let holders = current.holders.keys();
    let idle = holders.filter(|_| wanted.zones.is_empty());
    changed
        .map(|(snid, (_, scids))| (*snid, scids.clone()))
        .chain(idle.map(|snid| (*snid, Vec::new())))
}

fn is_early(root: &Root, now: i64) -> bool {
    now < root.created - BACKDATE.as_secs().cast_signed()
}

/// Whether two thirds of a root's lifetime have passed, or its CRL has more than `most` entries.
fn needs_rotation(root: &Root, now: i64, most: usize) -> bool {
    let left = root.expires - now;
    left <= (root.expires - root.created) / 3 || root.withdrawn.len() > most
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;
    use crate::state::identities::{Holder, NodeCa};

    const START: i64 = 20_000 * DAY;

    fn time(day: i64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs((START + day * DAY).unsigned_abs())
    }

    fn ca(day: i64) -> NodeCa {
        NodeCa {
            serial: Default::default(),
            issued: START + day * DAY,
            expires: START + (day + 28) * DAY,
            epoch: 1,
        }
    }

    /// Test identities for zones that were created on day 0, with CRLs of these lengths.
    fn zones(lengths: &[usize]) -> Identities {
        let lifetime = IdentitySettings::default().root_lifetime;
        let new = zone_roots::create("test", [(0, "z".into())], time(0), lifetime).unwrap();
        let zone = |length: &usize| {
            let mut root = new[0].root.clone();
            root.withdrawn = vec![ca(0); *length];
            Arc::new(Zone {
                name: "z".into(),
                root,
                other: None,
                stepped: 1,
            })
        };
        Identities {
            zones: (0..).zip(lengths.iter().map(zone)).collect(),
            ..Identities::default()
        }
    }

    fn next(current: &Identities, day: i64) -> Option<IdentityCommand> {
        let (mut wanted, settings) = (Wanted::default(), IdentitySettings::default());
        let scids = current.zones.keys();
        wanted.zones = scids.map(|scid| (*scid, "z".into())).collect();
        for (snid, holder) in &current.holders {
            let hosted = (dsi_engine::Phase::Execution, holder.scids.clone());
            wanted.nodes.insert(*snid, hosted);
        }
        let next = Planner::default().next("test", &wanted, current, &settings, time(day));
        next.unwrap()
    }

    #[test]
    fn long_crls_are_rotated_when_all_together_are_too_long() {
        let mut lengths = vec![1000; 20];
        assert_eq!(next(&zones(&lengths), 0), None);
        lengths.push(1);
        let Some(IdentityCommand::Rotate(roots)) = next(&zones(&lengths), 0) else {
            panic!("no rotation");
        };
        assert!(roots.iter().map(|root| root.scid).eq(0..20));
    }

    #[test]
    fn root_is_replaced_when_it_has_expired_but_not_before_it_is_valid() {
        assert_eq!(next(&zones(&[0]), -365), None);
        let expired = next(&zones(&[0]), 3650);
        assert!(matches!(expired, Some(IdentityCommand::Replace(_))));
    }

    #[test]
    fn expired_cas_are_forgotten_only_after_a_node_has_renewed() {
        let mut current = zones(&[1]);
        for (cas, is_pruned) in [(vec![ca(0)], false), (vec![ca(0), ca(30)], true)] {
            let (scids, since) = (vec![0], 1);
            let holder = Arc::new(Holder { scids, since, cas });
            current.holders.insert(1, holder);
            let prune = IdentityCommand::Prune(START + 29 * DAY);
            assert_eq!(next(&current, 365), is_pruned.then_some(prune));
        }
    }
}
