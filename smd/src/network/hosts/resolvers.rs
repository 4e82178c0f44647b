//! Decides whose answers count.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use dsi_engine::ScId;
use dsi_engine::image::Resolver;
use dsi_engine::outside::Address;
use serde::{Deserialize, Serialize};

use crate::network::hosts::is_within;

/// The machine's name servers, and those behind systemd-resolved, which container engines give to their containers.
const FILES: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
/// How long it is remembered that those have a name server, or that they lack it.
const FRESH: Duration = Duration::from_secs(5);
const FRESH_MISS: Duration = Duration::from_millis(100);

/// Where an answer comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Origin {
    /// A packet. `contained`: it arrived in a container's network namespace.
    Server {
        zone: u32,
        node: u32,
        address: IpAddr,
        contained: bool,
    },
    /// The machine's own way to resolve names, which runs in this zone.
    Machine(u32),
}

impl Origin {
    pub(super) fn zone(self) -> u32 {
        let (Self::Server { zone, .. } | Self::Machine(zone)) = self;
        zone
    }
}

/// What this node's configuration says about name servers.
pub(super) struct Resolvers {
    own_node: u32,
    pub(super) files: [PathBuf; 2],
    configured: Option<(Vec<IpAddr>, SystemTime)>,
}

impl Resolvers {
    pub(super) fn new(own_node: u32) -> Self {
        Self {
            own_node,
            files: FILES.map(PathBuf::from),
            configured: None,
        }
    }

    /// Whether an answer counts under a policy that has these `resolvers`.
    pub(super) fn trusts(&mut self, listed: &[Resolver], origin: Origin, now: SystemTime) -> bool {
        let (zone, node, address) = match origin {
            Origin::Machine(zone) => return listed.is_empty() || lists_zone(listed, zone),
            Origin::Server {
                zone,
                node,
                address,
                contained,
            } => {
                // A container has its own loopback addresses.
                let is_meant = !contained || !address.is_loopback();
                (zone, node, is_meant.then_some(address))
            }
        };
        if listed.is_empty() {
            return (zone, node) == (ScId::DEFAULT.0, self.own_node)
                || address.is_some_and(|it| self.is_configured(it, now));
        }
        let is_listed = |address| listed.iter().any(|it| it.contains(Address::of(address)));
        lists_zone(listed, zone) || address.is_some_and(is_listed)
    }

    fn is_configured(&mut self, address: IpAddr, now: SystemTime) -> bool {
        if let Some((servers, read)) = &self.configured {
            let is_found = servers.contains(&address);
            if is_within(now, *read, if is_found { FRESH } else { FRESH_MISS }) {
                return is_found;
            }
        }
        let texts = self.files.iter().filter_map(|it| std::fs::read(it).ok());
        let servers =
            texts.flat_map(|it| resolv_conf::Config::parse_with_errors(&it).0.nameservers);
        let mut servers = Vec::from_iter(servers.map(IpAddr::from));
        if servers.is_empty() {
            // As the C library does.
            servers.push(Ipv4Addr::LOCALHOST.into());
        }
        self.configured.insert((servers, now)).0.contains(&address)
    }
}

pub(super) fn lists_zone(listed: &[Resolver], zone: u32) -> bool {
    zone != ScId::OUTSIDE.0 && listed.iter().any(|it| it.zone.0 == zone)
}
