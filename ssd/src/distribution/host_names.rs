//! The names that the nodes' zones have looked up for the addresses in their flows. They are kept in memory only, and a
//! manager sends its latest ones to each new leader.

use std::collections::HashMap;
use std::net::IpAddr;

use dsi_api::v1::Host;
use dsi_api::zones::{MAX_HOST_NAMES, MAX_HOSTS};
use dsi_engine::host::is_name;
use parking_lot::Mutex;

/// The most addresses of all nodes. Each node has an equal share, which does not fall below [`LEAST_SHARE`].
const MAX_ADDRESSES: usize = 1 << 17;
const LEAST_SHARE: usize = 64;

/// The names of each zone and address, with the number of the report that had them last.
type OfNode = HashMap<(u32, IpAddr), (Vec<String>, u64)>;

/// The names by node.
#[derive(Default)]
pub struct HostNames(Mutex<(HashMap<u32, OfNode>, u64)>);

impl HostNames {
    /// Adds a node's report. A node that exceeds its share loses the older half.
    pub fn store(&self, snid: u32, hosts: Vec<Host>) {
        let (nodes, count) = &mut *self.0.lock();
        let share = (MAX_ADDRESSES / nodes.len().max(1)).max(LEAST_SHARE);
        let known = nodes.entry(snid).or_default();
        for mut host in hosts.into_iter().take(MAX_HOSTS) {
            host.names.retain(|name| is_name(name.as_bytes()));
            host.names.truncate(MAX_HOST_NAMES);
            host.names.shrink_to_fit();
            if let Ok(address) = host.address.parse() {
                *count += 1;
                known.insert((host.scid, address), (host.names, *count));
            }
        }
        if known.len() > share {
            let mut ages = Vec::from_iter(known.values().map(|(_, number)| *number));
            let (_, oldest, _) = ages.select_nth_unstable(known.len() - share / 2);
            known.retain(|_, (_, number)| number >= oldest);
            known.shrink_to_fit();
        }
    }

    /// Those of these addresses whose names are known.
    pub fn find(&self, mut hosts: Vec<Host>) -> Vec<Host> {
        let (nodes, _) = &*self.0.lock();
        hosts.truncate(MAX_HOSTS);
        let named = hosts.into_iter().filter_map(|mut host| {
            let key = (host.scid, host.address.parse().ok()?);
            let names = nodes.get(&host.snid)?.get(&key)?.0.clone();
            host.names = names;
            Some(host)
        });
        named.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(snid: u32, n: u32, names: &[&str]) -> Host {
        let names = names.iter().map(|it| (*it).to_owned()).collect();
        Host::new(snid, 10, std::net::Ipv4Addr::from_bits(n).into(), names)
    }

    #[test]
    fn a_node_names_only_its_own_addresses_with_valid_names_and_displaces_no_other() {
        let all = HostNames::default();
        all.store(1, vec![host(2, 7, &["a.example", "\u{1b}[2J", "A B"])]);
        let reported = 2 * MAX_ADDRESSES as u32;
        for first in (0..reported).step_by(MAX_HOSTS) {
            let numbers = first..first + MAX_HOSTS as u32;
            all.store(2, numbers.map(|n| host(2, n, &["b.example"])).collect());
            assert!(all.0.lock().0[&2].len() <= MAX_ADDRESSES / 2);
        }
        let found = all.find(vec![
            host(1, 7, &[]),
            host(2, 7, &[]),
            host(2, reported - 1, &[]),
        ]);
        assert_eq!(
            found,
            [
                host(1, 7, &["a.example"]),
                host(2, reported - 1, &["b.example"])
            ]
        );
    }
}
