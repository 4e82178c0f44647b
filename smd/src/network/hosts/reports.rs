//! The names of the addresses in this node's flows, for the server.

use std::net::IpAddr;

use dsi_api::v1::Host;
use dsi_api::zones::MAX_HOSTS;

use crate::runtime::recent::Recent;

/// The most addresses in one report. A server accepts that many with the longest names.
const BATCH: usize = 128;

/// The latest names, each with the number of the change that has set them.
#[derive(Default)]
pub(crate) struct Reported {
    hosts: Recent<(u32, IpAddr), (Vec<String>, u64), { MAX_HOSTS / 2 }>,
    changes: u64,
}

impl Reported {
    /// Returns whether the names are new.
    pub(super) fn add(&mut self, zone: u32, address: IpAddr, names: Vec<String>) -> bool {
        if names.is_empty() {
            return false;
        }
        let known = self.hosts.remove(&(zone, address));
        let known = known.filter(|(known, _)| names.iter().all(|it| known.contains(it)));
        let is_new = known.is_none();
        self.changes += u64::from(is_new);
        self.hosts
            .insert((zone, address), known.unwrap_or((names, self.changes)));
        is_new
    }

    /// The next changes after the one with this number, and the number of the last of them.
    pub(crate) fn since(&self, change: u64) -> (Vec<Host>, u64) {
        let mut new = Vec::from_iter(self.hosts.iter().filter(|(_, (_, it))| *it > change));
        new.sort_unstable_by_key(|(_, (_, it))| *it);
        new.truncate(BATCH);
        let last = new.last().map_or(change, |(_, (_, it))| *it);
        let hosts = new
            .into_iter()
            .map(|((scid, address), (names, _))| Host::new(0, *scid, *address, names.clone()));
        (hosts.collect(), last)
    }
}
