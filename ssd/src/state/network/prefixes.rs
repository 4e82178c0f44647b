//! Addresses and networks as prefixes: which ones a node can have, and lookups by overlap.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;

/// Whether other nodes can reach a node at this address, or in this network.
pub(crate) fn is_usable(net: IpNet) -> bool {
    let is_unicast = |address: IpAddr| match address {
        IpAddr::V4(v4) => !v4.is_loopback() && (1..224).contains(&v4.octets()[0]),
        // A link-local address may be another node's on another link.
        IpAddr::V6(v6) => {
            let is_special = v6.is_unspecified() || v6.is_loopback() || v6.is_multicast();
            !is_special && !v6.is_unicast_link_local() && v6.to_ipv4_mapped().is_none()
        }
    };
    net.prefix_len() >= 8 && is_unicast(net.network()) && is_unicast(net.broadcast())
}

/// A map from IP networks to values. The networks' host bits must be zero.
#[derive(Debug)]
pub struct PrefixMap<T> {
    values: BTreeMap<IpNet, T>,
    lengths: BTreeSet<u8>,
}

impl<T> Default for PrefixMap<T> {
    fn default() -> Self {
        Self {
            values: BTreeMap::new(),
            lengths: BTreeSet::new(),
        }
    }
}

impl FromIterator<IpNet> for PrefixMap<()> {
    fn from_iter<I: IntoIterator<Item = IpNet>>(nets: I) -> Self {
        let mut map = Self::default();
        nets.into_iter().for_each(|net| map.insert(net, ()));
        map
    }
}

impl<T: Copy> PrefixMap<T> {
    /// Sets the value of a network.
    pub(crate) fn insert(&mut self, net: IpNet, value: T) {
        self.lengths.insert(net.prefix_len());
        self.values.insert(net, value);
    }

    /// The entries that contain `net` or equal it, the narrowest first.
    pub(crate) fn covering(&self, net: IpNet) -> impl Iterator<Item = (IpNet, T)> {
        let lengths = self.lengths.range(..=net.prefix_len()).rev();
        lengths.filter_map(move |length| {
            let wider = IpNet::new(net.addr(), *length).ok()?.trunc();
            Some((wider, *self.values.get(&wider)?))
        })
    }

    /// The entries that `net` contains or equals.
    pub fn within(&self, net: IpNet) -> impl Iterator<Item = (IpNet, T)> {
        let entries = self.values.range(net..=IpNet::from(net.broadcast()));
        entries.map(|(net, value)| (*net, *value))
    }

    /// The entries that share an address with `net`.
    pub(crate) fn overlapping(&self, net: IpNet) -> impl Iterator<Item = (IpNet, T)> {
        self.covering(net).chain(self.within(net))
    }
}
