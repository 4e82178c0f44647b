// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! A rule in one line, made from the model. Unlike the rule's source, it has nothing that a [`Scope`] may not see.

use super::access::{Access, Peers, spell_protocol};
use super::members::Zones;
use super::names::Names;
use super::rule::{Body, Rule};
use super::scope::{FOREIGN_NAME, Scope};
use super::sets::{Network, PortRange};
use super::whole::Policy;
use dsi_engine::ScId;
use dsi_engine::image::FileRole;
use dsi_engine::instance::ANY_USER;

/// A longer run of zones is shown as a range of ScIDs.
const MAX_NAMED: u32 = 16;

/// A rule as a scope sees it.
pub(super) struct Summary {
    pub(super) text: String,
    /// Whether the scope's own operator wrote the rule, so that its id, comment and file may be shown.
    pub(super) is_whole: bool,
}

struct Writer<'a> {
    names: &'a Names,
    scope: &'a Scope,
    /// Whether the rule has named one of the scope's own zones.
    is_own: bool,
    /// Whether the scope's own operator wrote the rule.
    is_whole: bool,
}

impl Policy {
    /// The summary of a rule; `None` if it names none of the scope's zones.
    pub(super) fn summary_within(
        &self,
        rule: &Rule,
        names: &Names,
        scope: &Scope,
    ) -> Option<Summary> {
        let mut writer = Writer {
            names,
            scope,
            is_own: false,
            // The comment of a rule in the main document may be about anybody.
            is_whole: scope.has_written(rule),
        };
        let text = format!("{} {}", rule.body.kind(), writer.body(&rule.body));
        let is_whole = writer.is_whole;
        writer.is_own.then_some(Summary { text, is_whole })
    }
}

impl Writer<'_> {
    fn body(&mut self, body: &Body) -> String {
        match body {
            Body::Access(access) => self.access(access),
            Body::Kernel(rule) => {
                let rights = rule.rights.iter().map(|right| right.name());
                format!(
                    "from {}: kernel {}",
                    self.zones(&rule.zones),
                    joined(rights)
                )
            }
            Body::Permission(permission) => {
                let source = self.zones(&permission.ends.source);
                format!("from {source} to {}", self.zones(&permission.ends.target))
            }
            Body::SocketLabel {
                protocol,
                ports,
                new,
            } => {
                let ports = joined(ports.iter().map(port_range));
                format!("{}: {} {ports}", self.zone(*new), spell_protocol(*protocol))
            }
            Body::Transition { parent, new, .. } => {
                let parent = self.zones(parent);
                format!("from {parent} to {}", self.zone(*new))
            }
            Body::Hosting { zones, .. } => self.zones(zones),
            Body::Zone { zone, .. } => self.zone(*zone),
            Body::Program { zone, sha256 } => format!("of {}: {sha256}", self.zone(*zone)),
            Body::Container { zone, selector, .. } => {
                format!("of {}: {selector}", self.zone(*zone))
            }
            Body::Workload { zone, selector, .. } => {
                let user = (selector.whose.user != ANY_USER)
                    .then(|| format!("user {}", selector.whose.user));
                let conditions = [selector.whose.name.clone(), selector.path.clone()];
                let conditions = conditions
                    .into_iter()
                    .chain(user)
                    .filter(|text| !text.is_empty());
                format!("of {}: {}", self.zone(*zone), joined(conditions))
            }
            Body::Files { zone, paths } => {
                let paths = paths
                    .iter()
                    .map(|listed| format!("{} {}", role_name(listed.role), listed.path));
                format!(
                    "of {}: {}",
                    self.zone(*zone),
                    Vec::from_iter(paths).join(", ")
                )
            }
        }
    }

    fn access(&mut self, access: &Access) -> String {
        // Networks and host names belong to the zones at the other end.
        let is_own = |peers: &Peers| {
            let zones = peers
                .zones
                .as_ref()
                .map(|zones| self.names.with_accounts(zones));
            self.is_whole
                || zones.is_some_and(|zones| !self.scope.own.intersection(&zones).is_empty())
        };
        let (is_client, is_server) = (is_own(&access.from), is_own(&access.to));
        let from = self.peers(&access.from, is_server);
        let to = self.peers(&access.to, is_client);
        let traffic = &access.traffic;
        // A socket's name belongs to its server.
        let servers = access.to.zones.as_ref();
        let sockets = if servers.is_some_and(|zones| self.scope.visible(zones) != *zones) {
            joined(traffic.unix.first().map(|_| "…"))
        } else {
            joined(&traffic.unix)
        };
        let lists = [
            ("names", joined(access.names.iter().filter(|_| is_client))),
            ("tcp", joined(traffic.tcp.iter().map(port_range))),
            ("udp", joined(traffic.udp.iter().map(port_range))),
            ("sctp", joined(traffic.sctp.iter().map(port_range))),
            ("icmp", joined(traffic.echo.then_some("echo"))),
            ("unix", sockets),
            (
                "protocols",
                joined(traffic.protocols.iter().copied().map(spell_protocol)),
            ),
        ];
        let lists = lists.iter().filter(|(_, items)| !items.is_empty());
        let lists = lists.map(|(name, items)| format!(", {name} {items}"));
        format!("from {from} to {to}{}", String::from_iter(lists))
    }

    fn peers(&mut self, peers: &Peers, has_networks: bool) -> String {
        let zones = peers.zones.as_ref().map(|zones| self.zones(zones));
        let outside = peers.outside.then(|| "outside".to_owned());
        joined(
            zones
                .into_iter()
                .chain(outside)
                .chain(peers.networks.iter().filter(|_| has_networks).map(network)),
        )
    }

    fn zone(&mut self, zone: ScId) -> String {
        self.zones(&Zones::one(zone))
    }

    fn zones(&mut self, zones: &Zones) -> String {
        // The rules of a class apply to each of its accounts.
        let with_accounts = self.names.with_accounts(zones);
        self.is_own |= !self.scope.own.intersection(&with_accounts).is_empty();
        let visible = self.scope.visible(&with_accounts);
        let has_hidden = visible != with_accounts;
        let implied = self
            .names
            .with_accounts(&visible.intersection(zones))
            .minus(zones);
        let mut words = Vec::new();
        for &(first, last) in visible.minus(&implied).runs() {
            if last - first < MAX_NAMED {
                words.extend((first..=last).map(|scid| self.names.spell_context(scid)));
            } else {
                words.push(format!("{first}-{last}"));
            }
        }
        joined(
            words
                .into_iter()
                .chain(has_hidden.then(|| format!("({FOREIGN_NAME})"))),
        )
    }
}

fn joined(items: impl IntoIterator<Item: ToString>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(" ")
}

fn port_range(&(first, last): &PortRange) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first}-{last}")
    }
}

fn network((address, bits): &Network) -> String {
    format!("{address}/{bits}")
}

fn role_name(role: FileRole) -> &'static str {
    match role {
        FileRole::Private => "private",
        FileRole::Write => "write",
        FileRole::Read => "read",
        FileRole::Execute => "execute",
        FileRole::Own => "own",
        _ => "path",
    }
}
