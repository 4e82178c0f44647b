// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads the short form: `<zone>`, `<workload>` and `<program>`, and the lists in attributes.

use super::elements::Value;
use super::groups::range_of;
use super::reader::Reader;
use super::values::{Zone, is_netmask};
use crate::diagnostics::{Id, MAX_ERRORS, Problem, nearest, shown};
use crate::policy::{
    Body, ContainerSelector, Context, Nodes, Peers, ProgramDigest, Selector, Zones, host_pattern,
    is_program_path,
};
use dsi_engine::{Mode, ScId};
use roxmltree::Node;
use std::collections::HashSet;
use std::net::IpAddr;

impl Reader<'_> {
    /// Declares the context of a `<zone>`. Its rule is read later, when all names are known.
    pub(super) fn zone_context(&mut self, node: Node<'_, '_>) -> Option<Context> {
        let number = self.required_attribute(node, "ScID");
        let name = self.required_attribute(node, "name");
        let name = name.and_then(|name| self.name(name));
        let span = number.as_ref().map(|number| number.span.clone());
        let is_range = number
            .as_ref()
            .is_some_and(|it| range_of(&it.text).is_some());
        let Some(context) = self.context(node, name, number) else {
            // A `<zone>` cannot have a range of ScIDs, so that is reported even if the range has other errors.
            let span = span.filter(|_| is_range)?;
            return self.none(zone_with_range(), span);
        };
        if context.scid != context.last {
            self.fault(zone_with_range(), span?);
        } else if context.scid == ScId::DEFAULT {
            let message = "ScID 2 is default, which cannot be a <zone>";
            let help = "choose a ScID of 3 or higher";
            self.fault(Problem::new("bad-zone", message, help), span?);
        }
        Some(context)
    }

    /// The zone that a `<zone>` has declared; `None` if its declaration was invalid.
    fn declared_zone(&mut self, node: Node<'_, '_>) -> Option<ScId> {
        let name = self.attribute(node, "name")?;
        self.declared.zones_of.get(&name.text)?.only()
    }

    pub(super) fn zone(&mut self, node: Node<'_, '_>) -> Option<Body> {
        let signed = self.attribute(node, "programs").is_some_and(|value| {
            self.keyword(&value, "value of programs", &["signed"])
                .is_some()
        });
        let (mode, file_mode) = (self.zone_mode(node), self.zone_file_mode(node));
        let nodes = match self.attribute(node, "nodes") {
            Some(list) => self.node_list("nodes", &list)?,
            None => Nodes::any(),
        };
        let zone = self.declared_zone(node)?;
        self.file_modes.extend(file_mode.map(|it| (zone, it)));
        let name = self.attribute(node, "name")?;
        Some(Body::Zone {
            zone,
            accounts: self.declared.accounts.get(&name.text).copied(),
            nodes,
            signed,
            mode,
        })
    }

    /// Reads the attribute `mode` of a `<zone>`.
    fn zone_mode(&mut self, node: Node<'_, '_>) -> Option<Mode> {
        let value = self.attribute(node, "mode")?;
        let modes = [Mode::Enforcing, Mode::Permissive];
        let word = self.keyword(&value, "mode", &modes.map(Mode::name))?;
        let mode = modes.into_iter().find(|mode| mode.name() == word);
        if self.part != 0 && mode == Some(Mode::Permissive) {
            let message = "an included file cannot make a zone permissive";
            let help = "remove the attribute, and get the zone's rules from `dsictl policy learn --enforced`";
            self.fault(Problem::new("not-delegated", message, help), value.span);
        }
        mode
    }

    /// Reads a `<program>`. `zone` is `None` if the zone's declaration was invalid.
    pub(super) fn program(&mut self, node: Node<'_, '_>, zone: Option<ScId>) -> Option<Body> {
        self.children::<0>(node, &[], []);
        let value = self.required_attribute(node, "sha256")?;
        let Some(sha256) = ProgramDigest::from_hex(&value.text) else {
            let length = value.text.chars().count();
            let message = match value.text.chars().find(|c| !c.is_ascii_hexdigit()) {
                Some(stray) => {
                    format!("the SHA-256 contains {stray:?}, which is not a hexadecimal digit")
                }
                None => format!("a SHA-256 has 64 hexadecimal digits, and this one has {length}"),
            };
            let help = "`dsictl program pin FILE` prints the element for a program";
            return self.none(Problem::new("bad-digest", message, help), value.span);
        };
        Some(Body::Program {
            zone: zone?,
            sha256,
        })
    }

    /// Reads a `<workload>`. `zone` is `None` if the zone's declaration was invalid.
    pub(super) fn workload(&mut self, node: Node<'_, '_>, zone: Option<ScId>) -> Option<Body> {
        self.children::<0>(node, &[], []);
        let nodes = self.attribute(node, "nodes");
        let nodes = nodes
            .and_then(|it| self.node_list("nodes", &it))
            .unwrap_or_default();
        let mut attributes = ContainerSelector::ATTRIBUTES.into_iter();
        if let Some(first) = attributes.find(|name| node.has_attribute(*name)) {
            let selector = Box::new(self.container_selector(node, first)?);
            return Some(Body::Container {
                zone: zone?,
                selector,
                nodes,
            });
        }
        let whose = self.whose(node);
        let path = match self.attribute(node, "path") {
            Some(path) if is_program_path(&path.text) => path.text,
            Some(path) => return self.bad_path(&path, false),
            None => String::new(),
        };
        let whose = whose?;
        if let Some(cgroup) = self.attribute(node, "cgroup") {
            self.possible_cgroup(&cgroup)?;
        }
        if whose.is_any() && path.is_empty() {
            let message = "the <workload> has no unit, cgroup, user or path, and no container, image or k8s_namespace";
            let help = "specify which processes it selects: <workload unit=\"shop.service\"/>";
            let problem = Problem::new("empty-workload", message, help);
            return self.none(problem, self.tag(node));
        }
        Some(Body::Workload {
            zone: zone?,
            selector: Box::new(Selector { whose, path }),
            nodes,
        })
    }

    /// Reads each distinct item of a list attribute. An empty list is an error: left out, it may mean "all".
    pub(super) fn items<T>(
        &mut self,
        attribute: &'static str,
        list: &Value,
        mut read: impl FnMut(&mut Self, &Value) -> Option<T>,
    ) -> Option<Vec<T>> {
        let (mut seen, mut items) = (HashSet::new(), Vec::new());
        for (word, span) in self.words(list).filter(|(word, _)| seen.insert(*word)) {
            let text = word.to_owned();
            items.extend(read(self, &Value { text, span }));
        }
        if seen.is_empty() {
            let message = format!("the list {attribute} is empty");
            let help = format!("list at least one item in {attribute}");
            return self.none(Problem::new("empty", message, help), list.span.clone());
        }
        (items.len() == seen.len()).then_some(items)
    }

    pub(crate) fn bad_path<T>(&mut self, value: &Value, socket: bool) -> Option<T> {
        let found = shown(&value.text);
        let (message, help) = if socket {
            (
                format!("{found} is not the name of an AF_UNIX socket"),
                "write /run/shop/socket, /run/shop/* for everything below a directory, or @name for \
                    an abstract socket; at most 108 bytes, without spaces, commas, . or ..",
            )
        } else {
            (
                format!("{found} is not the absolute path of a program"),
                "write a path like /usr/sbin/nginx: at most 512 bytes, without *, . or ..",
            )
        };
        self.none(Problem::new("bad-path", message, help), value.span.clone())
    }

    pub(super) fn peers(&mut self, attribute: &'static str, list: &Value) -> Option<Peers> {
        let (mut peers, mut zones) = (Peers::default(), Vec::new());
        self.items(attribute, list, |reader, item| {
            if item.text == "outside" {
                peers.outside = true;
            } else if is_address(&item.text)
                || reader.declared.sets.addresses.contains_key(&item.text)
            {
                let networks = reader.members(item, Self::listed_network)?;
                peers.networks.extend_from_slice(&networks);
            } else if attribute == "to" && reader.is_host_name(&item.text) {
                let message = format!(
                    "{} is not a zone, and looks like a host name",
                    shown(&item.text)
                );
                let help = format!(
                    "to allow it, write to=\"outside\" names=\"{}\"",
                    shown(&item.text)
                );
                return reader.none(
                    Problem::new("unknown-name", message, help),
                    item.span.clone(),
                );
            } else {
                zones.push(reader.listed_zones(item)?);
            }
            Some(())
        })?;
        peers.zones = match zones.as_slice() {
            [] | [_] => zones.pop(),
            _ => Some(Zones::of(self.copied(zones.iter().map(Zones::runs), list)?)),
        };
        peers.networks.sort_unstable();
        peers.networks.dedup();
        Some(peers)
    }

    /// Whether a word names nothing in the policy, resembles none of its zones, and is a host name under a known suffix.
    fn is_host_name(&self, word: &str) -> bool {
        let zones = &self.declared.zones_of;
        !zones.contains_key(word)
            && word.contains('.')
            && psl::suffix(word.as_bytes()).is_some_and(|suffix| suffix.is_known())
            && host_pattern(word).is_some()
            && self.faults.len() <= MAX_ERRORS
            && nearest(word, zones.keys().map(String::as_str)).is_none()
    }

    pub(super) fn listed_network(&mut self, item: &Value) -> Option<(IpAddr, u8)> {
        match self.network(item)? {
            // 255.255.255.255 is the broadcast address, and no other address begins with 255.
            (IpAddr::V4(mask), 32)
                if mask.octets()[0] == 255 && !mask.is_broadcast() && is_netmask(mask) =>
            {
                let message = format!("{mask} is a netmask, but is listed as an address");
                let help = format!("join it to its address with a slash: ADDRESS/{mask}");
                let problem = Problem::new("bad-netmask", message, help);
                self.none(problem, item.span.clone())
            }
            network => Some(network),
        }
    }

    /// Resolves one item of a list of zones: a name, a ScID, or a range of ScIDs. The zones must be declared.
    fn listed_zones(&mut self, item: &Value) -> Option<Zones> {
        let Some((first, last)) = range_of(&item.text) else {
            return self.zones_of(item, Zone::InsideOrOutside, "");
        };
        let (first, last) = self.bounds(Id::ScId, first, last, item)?;
        match self.declared.all().first_missing(first, last) {
            Some(found) => self.none(Problem::undeclared(found), item.span.clone()),
            None => Some(Zones::of(vec![(first, last)])),
        }
    }

    pub(super) fn node_list(&mut self, attribute: &'static str, list: &Value) -> Option<Nodes> {
        let nodes = self.items(attribute, list, |reader, item| match range_of(&item.text) {
            Some((first, last)) => Some(Nodes::of(vec![reader.bounds(
                Id::SnId,
                first,
                last,
                item,
            )?])),
            None => reader.nodes_of(item),
        })?;
        match nodes.as_slice() {
            [one] => Some(one.clone()),
            _ => Some(Nodes::of(self.copied(nodes.iter().map(Nodes::runs), list)?)),
        }
    }

    /// The ranges of the items of a list, concatenated. The copies are counted before they are made.
    fn copied<'r>(
        &mut self,
        items: impl Iterator<Item = &'r [(u32, u32)]> + Clone,
        list: &Value,
    ) -> Option<Vec<(u32, u32)>> {
        let copies = items.clone().map(|runs| runs.len().saturating_sub(1));
        self.copy(copies.sum(), list)?;
        Some(items.flatten().copied().collect())
    }
}

/// Whether a word is meant as an address: a name has no colon and does not begin with a digit.
fn is_address(word: &str) -> bool {
    let is_numeric = word.starts_with(|c: char| c.is_ascii_digit());
    word.contains(':') || (is_numeric && word.contains(['.', '/']))
}

fn zone_with_range() -> Problem {
    let help = "write a <zone> for each ScID, or declare the range with a <context>";
    Problem::new("bad-zone", "a <zone> has one ScID, not a range", help)
}
