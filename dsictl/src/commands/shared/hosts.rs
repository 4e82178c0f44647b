// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The names that zones have looked up for the addresses in flows.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
};

use dsi_api::{v1, zones::MAX_HOSTS};
use dsi_engine::host::is_name;

use crate::client::session::Session;

/// The names by the client's node and zone, and the server's address.
#[derive(Default)]
pub struct HostNames(HashMap<(u32, u32, IpAddr), Vec<String>>);

impl HostNames {
    /// Asks the leader about these flows. The names only add to them, so an earlier release's refusal is no error.
    pub async fn fetch(session: &Session, flows: &[v1::Flow]) -> Self {
        let servers = BTreeSet::from_iter(flows.iter().filter_map(v1::Flow::outside_server));
        let asked = Vec::from_iter(
            servers
                .into_iter()
                .map(|(snid, scid, address)| v1::Host::new(snid, scid, address, Vec::new())),
        );
        let mut found = HashMap::new();
        for hosts in asked.chunks(MAX_HOSTS).map(<[_]>::to_vec) {
            let Ok(answer) = session.zones().get_host_names(v1::Hosts::from(hosts)).await else {
                break;
            };
            found.extend(answer.into_inner().hosts.into_iter().filter_map(|mut it| {
                it.names.retain(|name| is_name(name.as_bytes()));
                Some(((it.snid, it.scid, it.address.parse().ok()?), it.names))
            }));
        }
        Self(found)
    }

    /// The names of a flow's server, the newest first.
    pub fn of(&self, flow: &v1::Flow) -> &[String] {
        let names = flow.outside_server().and_then(|it| self.0.get(&it));
        names.map_or(&[], Vec::as_slice)
    }
}
