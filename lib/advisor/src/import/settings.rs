// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! All choices of an import.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::Options;

/// The [`Options`] of an import, and the choices that other policy languages need.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub(super) options: Options,
    pub(super) pod_networks: Vec<IpNet>,
    pub(super) node_networks: Vec<IpNet>,
    pub(super) allow_subdomains: bool,
    pub(super) allow_any_request: bool,
    pub(super) skipped: BTreeSet<String>,
}

impl Settings {
    /// Settings with only these options.
    pub fn new(options: Options) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Sets the networks that hold all addresses of pods. Without any, pods may have any private address.
    pub fn pod_networks(mut self, networks: &[IpNet]) -> Self {
        self.pod_networks = networks.iter().map(IpNet::trunc).collect();
        self
    }

    /// Sets the networks that hold all addresses of nodes. Without any, nodes may have any private address.
    pub fn node_networks(mut self, networks: &[IpNet]) -> Self {
        self.node_networks = networks.iter().map(IpNet::trunc).collect();
        self
    }

    /// Lets Cilium's `*.example.com` match any number of labels instead of one.
    pub fn allow_subdomains(mut self, allow: bool) -> Self {
        self.allow_subdomains = allow;
        self
    }

    /// Allows every request on a port on which a rule allows only some, as HTTP rules do.
    pub fn allow_any_request(mut self, allow: bool) -> Self {
        self.allow_any_request = allow;
        self
    }

    /// Leaves out the policies with these names, each `NAMESPACE/NAME` or, without a namespace, `NAME`.
    pub fn skip(mut self, names: &[String]) -> Self {
        self.skipped = names.iter().cloned().collect();
        self
    }
}
