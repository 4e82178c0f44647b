// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Warns of what is easy to overlook in a long list of networks.

use crate::diagnostics::{Collector, Problem};
use crate::policy::{Network, Policy};
use std::net::{IpAddr, Ipv4Addr};

/// Nobody reads a list with more networks.
const MOST_READ: usize = 100;

/// The private networks of RFC 1918, in ascending order.
const PRIVATE: [Network; 3] = [
    (IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    (IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    (IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
];

/// Some public block lists are meant for a border router, and have the private networks too.
pub(super) fn private_networks(policy: &Policy, found: &mut Collector) {
    for (rule, access) in policy.accesses().filter(|(_, access)| !access.allow) {
        let lists = [&access.from.networks, &access.to.networks].into_iter();
        let mut long = lists.filter(|networks| networks.len() > MOST_READ);
        let private = |networks: &Vec<Network>| {
            PRIVATE
                .into_iter()
                .find(|network| networks.binary_search(network).is_ok())
        };
        if let Some((address, bits)) = long.find_map(private) {
            let message = format!(
                "this long list also denies the private network {address}/{bits}, which may have your name servers and administrators"
            );
            let help =
                "remove the private networks from the list, or deny them in a rule of their own";
            found.push(Problem::new("private-in-list", message, help).at(rule.span.clone()));
        }
    }
}
