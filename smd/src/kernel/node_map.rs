//! Loads the node map and the keys into the module. It sends only what differs from the last load.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use dsi_api::v1::Transport;
use dsi_daemon::watchdog::Progress;
use dsi_engine::label::OPTION_TYPE;
use dsi_engine::network::{MAX_BLOCKED, is_label_option, is_link_local};
use dsi_netlink::{NetlinkError, TxKey};
use ipnet::IpNet;
use rustix::io::Errno;

use super::access::Kernel;
use crate::peers::{Keys, NodeMap, Peers};

/// The most problems that the node's error names. The log has all of them.
const SHOWN: usize = 3;

/// The oldest policy image version under which link-local addresses matter. An older module would apply them to earlier
/// policies, and so change their meaning.
const FORMAT_WITH_LINK_LOCAL: u32 = 12;

/// An element of a node's `networks-set`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extra {
    Network(IpNet),
    Unlisted(IpAddr),
}

/// The node map as it was loaded into the module.
#[derive(Default)]
pub(super) struct LoadedMap {
    /// The module instance and the peers of the last complete load of the node map; `None` if the module's state has to
    /// be read again.
    last: Option<(u64, Arc<Peers>)>,
    addresses: BTreeMap<u32, Vec<IpAddr>>,
    /// The networks and unlisted addresses that the module has for each node. For a node that is missing here, they are
    /// unknown.
    extras: BTreeMap<u32, Vec<Extra>>,
    /// The nodes for which the module refused a request, and why. The next load tries them again.
    refused: BTreeMap<u32, String>,
    takes_link_local: bool,
    /// The blocked addresses and networks that the module has; `None` if they are unknown.
    blocked: Option<Vec<IpNet>>,
    /// The zones in quarantine that the module has; `None` if they are unknown.
    quarantined: Option<Vec<(u32, u32)>>,
    transport: Option<(u8, bool)>,
    /// Whether the module requests keys on demand.
    fetching: Option<bool>,
    /// The nodes for which the module has a key and this manager has none, because its stored map was lost or out of
    /// date.
    forgotten: BTreeSet<u32>,
    problems: Vec<String>,
    progress: Progress,
}

impl LoadedMap {
    /// Reports progress for each node, because a large map can take longer to load than the watchdog allows.
    pub(crate) fn new(progress: Progress) -> Self {
        Self {
            progress,
            ..Self::default()
        }
    }

    /// Brings the module's phase, transport, node map and keys to what is wanted. An entry that the module refuses is
    /// left out, and shows in [`Self::problems`].
    pub(crate) fn load(
        &mut self,
        kernel: &mut dyn Kernel,
        own: u32,
        wanted: &Arc<Peers>,
    ) -> Result<(), NetlinkError> {
        let status = kernel.status()?;
        let phase_set = if status.phase == Some(wanted.map.phase) {
            Ok(())
        } else {
            kernel.set_phase(wanted.map.phase)
        };
        // A module that refuses the phase still gets the map, because a node may have been removed.
        let phase_refused = refusal(phase_set)?;
        let is_intact = status.nodes as usize == self.addresses.len();
        let last = self.last.take();
        let last = last.filter(|(instance, _)| *instance == status.instance && is_intact);
        let last = last.map(|(_, peers)| peers);
        if last.is_none() {
            let nodes = kernel.nodes()?;
            let keyed = nodes.iter().filter(|it| it.key_epoch != 0);
            *self = Self {
                forgotten: keyed.map(|it| it.snid).filter(|it| *it != own).collect(),
                addresses: (nodes.into_iter().map(|it| (it.snid, it.addresses))).collect(),
                takes_link_local: kernel.image_format()? >= FORMAT_WITH_LINK_LOCAL,
                ..Self::new(self.progress.clone())
            };
        }
        let mut problems: Vec<_> = wanted.map.skipped.iter().map(ToString::to_string).collect();
        // Without the quarantine, the map must not count as loaded. A node may have been removed, so it is loaded anyway.
        let quarantine_refused = match self.set_quarantine(kernel, &wanted.map)? {
            // The module of release 1.1.0 lacks the command, which the servers know.
            Some(error) if error.errno() == Some(Errno::OPNOTSUPP.raw_os_error()) => {
                let text = "the kernel module is too old to quarantine zones; upgrade dsm.ko";
                problems.extend(wanted.map.quarantine.pairs.first().map(|_| text.to_owned()));
                None
            }
            refused => refused,
        };
        problems.extend(self.set_transport(kernel, &wanted.map)?);
        // Key fetching must be on whenever the module has a node without a key.
        if wanted.map.on_demand {
            problems.extend(self.set_fetching(kernel, true)?);
        }
        kernel.begin_batch()?;
        // A node is blocked before it is deleted, so that it is never `outside`.
        let loaded = self
            .set_blocked(kernel, &wanted.map.blocked)
            .and_then(|problem| {
                problems.extend(problem);
                self.set_nodes(kernel, own, last.as_deref(), wanted)
            });
        loaded.and(kernel.end_batch())?;
        if !wanted.map.on_demand {
            self.set_fetching(kernel, false)?;
        }
        self.forgotten.retain(|snid| {
            let has_key = wanted.keys.iter().any(|it| it.send.contains_key(snid));
            wanted.map.on_demand && wanted.map.nodes.contains_key(snid) && !has_key
        });
        let refused = self.refused.iter();
        problems.extend(refused.map(|(snid, why)| format!("node {snid}: {why}")));
        if problems != self.problems {
            for problem in &problems {
                tracing::error!(problem, "part of the node map is not loaded");
            }
            self.problems = problems;
        }
        self.last = Some((status.instance, wanted.clone()));
        phase_refused.or(quarantine_refused).map_or(Ok(()), Err)
    }

    /// The error text for the node map entries that the last load left out; empty if there are none.
    pub(crate) fn problems(&self) -> String {
        let (shown, rest) = self.problems.split_at(self.problems.len().min(SHOWN));
        match rest.len() {
            0 => shown.join("; "),
            more => format!("{}; {more} more in smd's log", shown.join("; ")),
        }
    }

    /// The nodes whose label keys this manager must request again, because the module has a key for them and the
    /// manager has none.
    pub(crate) fn forgotten_contacts(&self) -> Vec<u32> {
        self.forgotten.iter().copied().collect()
    }

    /// Loads the zones in quarantine. Returns the module's refusal.
    fn set_quarantine(
        &mut self,
        kernel: &mut dyn Kernel,
        map: &NodeMap,
    ) -> Result<Option<NetlinkError>, NetlinkError> {
        let wanted = map.quarantined();
        if self.quarantined.as_ref() == Some(&wanted) {
            return Ok(None);
        }
        let refused = refusal(kernel.set_quarantine(&wanted))?;
        self.quarantined = refused.is_none().then_some(wanted);
        Ok(refused)
    }

    /// Loads the addresses of quarantined and removed nodes. Returns why some of them are not blocked.
    fn set_blocked(
        &mut self,
        kernel: &mut dyn Kernel,
        wanted: &[IpNet],
    ) -> Result<Option<String>, NetlinkError> {
        let (taken, rest) = wanted.split_at(wanted.len().min(MAX_BLOCKED));
        if self.blocked.as_deref() != Some(taken) {
            match refusal(kernel.set_blocked(taken))? {
                Some(error) if error.errno() != Some(Errno::OPNOTSUPP.raw_os_error()) => {
                    return Ok(Some(error.to_string()));
                }
                // The module of release 1.1.0 lacks the command.
                Some(_) if !taken.is_empty() => {
                    let text = "the kernel module is too old to block quarantined and removed nodes; upgrade dsm.ko";
                    return Ok(Some(text.to_owned()));
                }
                _ => self.blocked = Some(taken.to_vec()),
            }
        }
        Ok((!rest.is_empty()).then(|| {
            format!(
                "only {MAX_BLOCKED} addresses of quarantined and removed nodes are blocked; free those of machines \
                 that are gone with `dsictl node unblock`"
            )
        }))
    }

    /// The networks and unlisted addresses of a node that the module gets.
    fn extras_of(&self, map: &NodeMap, snid: u32) -> Vec<Extra> {
        let networks = map.networks.get(&snid).into_iter().flatten().copied();
        let unlisted = map.unlisted.get(&snid).into_iter().flatten().copied();
        let unlisted = unlisted.filter(|address| self.takes_link_local || !is_link_local(*address));
        networks
            .map(Extra::Network)
            .chain(unlisted.map(Extra::Unlisted))
            .collect()
    }

    fn set_fetching(
        &mut self,
        kernel: &mut dyn Kernel,
        fetching: bool,
    ) -> Result<Option<String>, NetlinkError> {
        if self.fetching != Some(fetching)
            && let Some(error) = refusal(kernel.set_fetching(fetching))?
        {
            return Ok(Some(error.to_string()));
        }
        self.fetching = Some(fetching);
        Ok(None)
    }

    /// Gives the module the cluster's network settings. This must precede the first label key, so that a module that
    /// probes never labels packets on an unverified path.
    fn set_transport(
        &mut self,
        kernel: &mut dyn Kernel,
        map: &NodeMap,
    ) -> Result<Option<String>, NetlinkError> {
        let settings = map.network.unwrap_or_default();
        let number = settings.label_option;
        let option = u8::try_from(number)
            .ok()
            .filter(|_| is_label_option(number));
        let probing = settings.transport != Transport::Direct as i32;
        let wanted = (option.unwrap_or(OPTION_TYPE), probing);
        if self.transport != Some(wanted) {
            if let Some(error) = refusal(kernel.set_transport(wanted.0, probing))? {
                return Ok(Some(error.to_string()));
            }
            self.transport = Some(wanted);
        }
        let is_invalid = option.is_none() && number != 0;
        Ok(
            is_invalid
                .then(|| format!("labels cannot use IP option {number}; using {OPTION_TYPE}")),
        )
    }

    /// Loads the nodes and their label keys. Removed nodes are deleted first, and then addresses that move are
    /// released. The active key epoch is loaded first, because the module keeps two epochs and drops the older one for
    /// a third. Without a node's key of the active epoch, the module sends with the key that it has.
    fn set_nodes(
        &mut self,
        kernel: &mut dyn Kernel,
        own: u32,
        last: Option<&Peers>,
        wanted: &Peers,
    ) -> Result<(), NetlinkError> {
        let map = &wanted.map;
        let last = last.filter(|last| same_epochs(&last.keys, &wanted.keys));
        let retried = std::mem::take(&mut self.refused);
        let is_next = last.is_some_and(|last| last.map.revision + 1 == map.revision);
        let scope: BTreeSet<u32> = match map.changed.as_ref().filter(|_| is_next) {
            Some(changed) => changed.iter().chain(retried.keys()).copied().collect(),
            None => (self.addresses.keys().chain(map.nodes.keys()).copied()).collect(),
        };
        for snid in scope.iter().filter(|it| !map.nodes.contains_key(it)) {
            self.delete(kernel, *snid)?;
        }
        let mut epochs: Vec<_> = wanted.keys.iter().collect();
        epochs.sort_by_key(|keys| !keys.active);
        if last.is_none() {
            for keys in &epochs {
                kernel.set_key(keys.epoch, Some(&keys.secret), keys.active)?;
            }
        }
        self.release_addresses(kernel, map, &scope)?;
        for (&snid, addresses) in scope.iter().filter_map(|it| map.nodes.get_key_value(it)) {
            self.progress.report();
            let is_new = !self.addresses.contains_key(&snid);
            self.set_addresses(kernel, snid, addresses)?;
            if is_new && self.addresses.contains_key(&snid) {
                self.extras.insert(snid, Vec::new());
            }
            let differ = |(old, new): (&Keys, &Keys)| old.send.get(&snid) != new.send.get(&snid);
            let has_new_keys = last.is_none_or(|it| it.keys.iter().zip(&wanted.keys).any(differ));
            if addresses.is_empty() && !self.extras_of(map, snid).is_empty() {
                let why = "it has no accepted address; see `dsictl node address ls`";
                self.refused.insert(snid, why.to_owned());
            }
            // The module derives the label key for packets to its own node from its receive secret.
            if snid != own && (is_new || has_new_keys || retried.contains_key(&snid)) {
                self.set_keys(kernel, snid, &epochs)?;
            }
        }
        // Update a node that gains a network before the node that loses it, so that the network always has an owner.
        let mut changed: Vec<_> = (scope.iter().filter(|it| self.addresses.contains_key(it)))
            .map(|&snid| (snid, self.extras_of(map, snid)))
            .filter(|(snid, wanted)| self.extras.get(snid) != Some(wanted))
            .collect();
        changed.sort_by_cached_key(|(snid, wanted)| {
            let loaded = self.extras.get(snid);
            let loses = loaded.is_none_or(|all| all.iter().any(|it| !wanted.contains(it)));
            (loses, wanted.is_empty())
        });
        changed.iter().try_for_each(|(snid, wanted)| {
            self.progress.report();
            self.set_extras(kernel, *snid, wanted)
        })
    }

    /// Removes each address that moves from its former node's entry, because the module refuses an address that another
    /// entry has. Until the new entry is loaded, the address counts as a network of its former node.
    fn release_addresses(
        &mut self,
        kernel: &mut dyn Kernel,
        map: &NodeMap,
        scope: &BTreeSet<u32>,
    ) -> Result<(), NetlinkError> {
        let loaded = scope
            .iter()
            .filter_map(|it| self.addresses.get_key_value(it));
        let losers = loaded.map(|(&snid, loaded)| {
            let wanted = map.nodes.get(&snid).map_or(&[][..], Vec::as_slice);
            let (kept, lost): (Vec<IpAddr>, Vec<IpAddr>) =
                loaded.iter().partition(|it| wanted.contains(it));
            (snid, kept, lost)
        });
        let losers: Vec<_> = losers.filter(|(_, _, lost)| !lost.is_empty()).collect();
        if losers.is_empty() {
            return Ok(());
        }
        let staying: HashSet<IpNet> = scope.iter().flat_map(|snid| map.prefixes(*snid)).collect();
        for (snid, mut kept, mut lost) in losers {
            self.progress.report();
            lost.retain(|address| staying.contains(&IpNet::from(*address)));
            if lost.is_empty() {
                continue;
            }
            let mut parked = self
                .extras
                .remove(&snid)
                .unwrap_or_else(|| self.extras_of(map, snid));
            parked.extend(lost.into_iter().map(|it| Extra::Network(it.into())));
            refusal(send_extras(kernel, snid, &parked))?;
            if kept.is_empty() {
                // A node's entry cannot be empty, so it gets those of the node's new addresses that no other entry has.
                let taken: BTreeSet<&IpAddr> = self.addresses.values().flatten().collect();
                let wanted = map.nodes.get(&snid).into_iter().flatten();
                kept.extend(wanted.filter(|it| !taken.contains(it)));
            }
            if !kept.is_empty() && refusal(kernel.set_node(snid, Some(&kept), None))?.is_none() {
                self.addresses.insert(snid, kept);
            } else {
                self.delete(kernel, snid)?;
            }
        }
        Ok(())
    }

    fn delete(&mut self, kernel: &mut dyn Kernel, snid: u32) -> Result<(), NetlinkError> {
        self.progress.report();
        self.extras.remove(&snid);
        match self.addresses.remove(&snid) {
            Some(_) => kernel.delete_node(snid),
            None => Ok(()),
        }
    }

    fn set_addresses(
        &mut self,
        kernel: &mut dyn Kernel,
        snid: u32,
        wanted: &[IpAddr],
    ) -> Result<(), NetlinkError> {
        let loaded = self.addresses.get(&snid).map_or(&[][..], Vec::as_slice);
        if loaded == wanted {
            return Ok(());
        }
        let (accepted, refused) = set_acceptable(loaded, wanted, |addresses| match addresses {
            [] => Ok(()),
            _ => kernel.set_node(snid, Some(addresses), None),
        })?;
        self.note(snid, refused);
        if accepted.is_empty() {
            return self.delete(kernel, snid);
        }
        self.addresses.insert(snid, accepted);
        Ok(())
    }

    fn set_keys(
        &mut self,
        kernel: &mut dyn Kernel,
        snid: u32,
        epochs: &[&Keys],
    ) -> Result<(), NetlinkError> {
        for Keys { epoch, send, .. } in epochs {
            if let Some(key) = send
                .get(&snid)
                .filter(|_| self.addresses.contains_key(&snid))
            {
                let key = TxKey { epoch: *epoch, key };
                let refused = refusal(kernel.set_node(snid, None, Some(key)))?;
                self.note(snid, refused);
            }
        }
        Ok(())
    }

    fn set_extras(
        &mut self,
        kernel: &mut dyn Kernel,
        snid: u32,
        wanted: &[Extra],
    ) -> Result<(), NetlinkError> {
        let loaded = self.extras.remove(&snid).unwrap_or_default();
        let (accepted, refused) =
            set_acceptable(&loaded, wanted, |extras| send_extras(kernel, snid, extras))?;
        self.note(snid, refused);
        self.extras.insert(snid, accepted);
        Ok(())
    }

    fn note(&mut self, snid: u32, refused: Option<NetlinkError>) {
        if let Some(error) = refused {
            self.refused.entry(snid).or_insert(error.to_string());
        }
    }
}

fn same_epochs(old: &[Keys], new: &[Keys]) -> bool {
    let same =
        |(a, b): (&Keys, &Keys)| (a.epoch, a.active) == (b.epoch, b.active) && a.secret == b.secret;
    old.len() == new.len() && old.iter().zip(new).all(same)
}

fn send_extras(kernel: &mut dyn Kernel, snid: u32, extras: &[Extra]) -> Result<(), NetlinkError> {
    let (mut networks, mut unlisted) = (Vec::new(), Vec::new());
    for extra in extras {
        match *extra {
            Extra::Network(network) => networks.push(network),
            Extra::Unlisted(address) => unlisted.push(address),
        }
    }
    kernel.set_networks(snid, &networks, &unlisted)
}

/// Replaces the list `loaded` with `wanted`. If the module refuses that, adds the new elements one at a time. Returns the
/// list that the module has, and its first refusal.
fn set_acceptable<T: Copy + PartialEq>(
    loaded: &[T],
    wanted: &[T],
    mut set: impl FnMut(&[T]) -> Result<(), NetlinkError>,
) -> Result<(Vec<T>, Option<NetlinkError>), NetlinkError> {
    let Some(error) = refusal(set(wanted))? else {
        return Ok((wanted.to_vec(), None));
    };
    let (mut accepted, new): (Vec<T>, Vec<T>) = wanted.iter().partition(|it| loaded.contains(it));
    if refusal(set(&accepted))?.is_some() {
        return Ok((loaded.to_vec(), Some(error)));
    }
    for element in new {
        accepted.push(element);
        if refusal(set(&accepted))?.is_some() {
            accepted.pop();
        }
    }
    let error = (accepted.len() < wanted.len()).then_some(error);
    Ok((accepted, error))
}

/// Separates the module's refusal of one request from an error that ends the load.
fn refusal(result: Result<(), NetlinkError>) -> Result<Option<NetlinkError>, NetlinkError> {
    match result {
        Err(error @ NetlinkError::Refused { .. }) => Ok(Some(error)),
        other => other.map(|()| None),
    }
}

#[cfg(test)]
mod tests;
