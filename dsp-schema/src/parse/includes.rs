// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Reads `<includes>`: the zones that are delegated to each part. Checks that a part declares only those.

use super::declarations::Read;
use super::elements::Value;
use super::groups::{self, range_of};
use super::reader::Reader;
use super::values::{Numeral, is_name, numeral};
use crate::diagnostics::{Id, Problem, shown};
use crate::input::files::{MAX_INCLUDES, is_href};
use crate::policy::{Context, Delegated, FilePath, Group, Part};
use crate::policy::{Zones, members::join};
use crate::text::is_separator;
use dsi_engine::ScId;
use roxmltree::Node;
use std::collections::HashMap;
use std::ops::Range;

/// An `<include>` as it was written.
pub(super) struct Include {
    pub(super) href: Value,
    pub(super) contexts: Value,
    reach: Option<Value>,
    /// The main document's name for all zones that the include delegates.
    name: Option<Value>,
    workloads: Delegated,
    paths: Vec<FilePath>,
}

impl Reader<'_> {
    pub(super) fn includes(&mut self, section: Node<'_, '_>) -> Vec<Include> {
        self.attributes(section, &[]);
        let mut includes: Vec<Include> = Vec::new();
        let mut seen: HashMap<String, Range<usize>> = HashMap::new();
        for (n, node) in self.elements(section, &["include"]).into_iter().enumerate() {
            if n == MAX_INCLUDES {
                self.fault(
                    Problem::too_many("included files", MAX_INCLUDES),
                    self.tag(node),
                );
                break;
            }
            self.attributes(
                node,
                &[
                    "href",
                    "contexts",
                    "reach",
                    "name",
                    "units",
                    "cgroups",
                    "users",
                    "containers",
                    "k8s_namespaces",
                    "paths",
                ],
            );
            self.children::<0>(node, &[], []);
            let href = self.required_attribute(node, "href");
            let contexts = self.required_attribute(node, "contexts");
            let reach = self.attribute(node, "reach");
            let name = self.attribute(node, "name");
            let name = name.and_then(|name| self.name(name));
            let name = name.filter(|name| self.not_reserved(Id::ScId, name).is_some());
            if let Some(name) = &name {
                self.zone_name(name);
            }
            let lists = [contexts.as_ref(), reach.as_ref()];
            for empty in lists
                .into_iter()
                .flatten()
                .filter(|v| v.text.chars().all(is_separator))
            {
                self.fault(Problem::empty_element("include"), empty.span.clone());
            }
            let (workloads, paths) = (self.delegated(node), self.delegated_paths(node));
            let (Some(href), Some(contexts)) = (href, contexts) else {
                continue;
            };
            if !is_href(&href.text) {
                let found = shown(&href.text);
                let message = format!("{found:?} is not a path below the document's directory");
                let help = "write a path like ringbell.xml or parts/ringbell.xml: letters, digits, _ . and -, no .. \
                            and no URL";
                self.fault(Problem::new("bad-href", message, help), href.span);
                continue;
            }
            if let Some(first) = seen.get(&href.text) {
                let message = format!("{} is included twice", href.text);
                let help = "keep one <include>; it can delegate several zones";
                let problem = Problem::new("included-twice", message, help);
                self.faults
                    .push(problem.at(href.span).with(first.clone(), "the first one"));
                continue;
            }
            seen.insert(href.text.clone(), href.span.clone());
            includes.push(Include {
                href,
                contexts,
                reach,
                name,
                workloads,
                paths,
            });
        }
        includes
    }

    /// The processes and containers that an `<include>` delegates.
    fn delegated(&mut self, node: Node<'_, '_>) -> Delegated {
        let [units, cgroups, users, containers, namespaces] =
            ["units", "cgroups", "users", "containers", "k8s_namespaces"]
                .map(|name| self.attribute(node, name));
        let units = units.and_then(|list| self.items("units", &list, Self::unit));
        let cgroups = cgroups.and_then(|list| self.items("cgroups", &list, Self::cgroup));
        let users = users.and_then(|list| self.items("users", &list, Self::users));
        let containers =
            containers.and_then(|list| self.items("containers", &list, Self::container_name));
        let namespaces =
            namespaces.and_then(|list| self.items("k8s_namespaces", &list, Self::namespace));
        Delegated {
            names: units.into_iter().chain(cgroups).flatten().collect(),
            users: join(users.unwrap_or_default()),
            containers: containers.unwrap_or_default(),
            namespaces: namespaces.unwrap_or_default(),
        }
    }

    /// A uid, or a range of uids.
    pub(super) fn users(&mut self, item: &Value) -> Option<(u32, u32)> {
        let (first, last) = range_of(&item.text).unwrap_or((&item.text, &item.text));
        let mut user = |text: &str| {
            self.user(&Value {
                text: text.to_owned(),
                span: item.span.clone(),
            })
        };
        let (first, last) = (user(first)?, user(last)?);
        if first > last {
            return self.none(Problem::range_reversed(first, last), item.span.clone());
        }
        Some((first, last))
    }

    /// Resolves the zones that are delegated to each part, and their names. A delegation may name only the main
    /// document's contexts, and its groups that contain no part's name at any depth. So no part can choose what it or
    /// another part gets.
    pub(super) fn parts(
        &mut self,
        includes: Vec<Include>,
        main: &Read,
    ) -> (Vec<Part>, Vec<Group<Zones>>) {
        let declared = Zones::of(main.contexts.iter().map(|c| (c.scid.0, c.last.0)).collect());
        let contexts = main.contexts.iter();
        let mut named: HashMap<&str, Zones> =
            contexts.map(|c| (c.name.as_str(), c.zones())).collect();
        for name in groups::of_themselves(&main.groups, &named) {
            let zones = self.declared.zones_of.get(name);
            if let Some(zones) = zones.filter(|zones| declared.covers(zones)) {
                named.insert(name, zones.clone());
            }
        }
        let mut parts: Vec<Part> = Vec::new();
        let mut called = Vec::new();
        for include in includes {
            let span = include.contexts.span.clone();
            let zones = Zones::of(self.given(&include.contexts, &named, false));
            if zones.contains(ScId::DEFAULT) {
                let problem = Problem::not_grantable(ScId::DEFAULT.0);
                self.fault(problem, span.clone());
            }
            for other in &parts {
                if let Some(found) = zones.intersection(&other.zones).first() {
                    let message =
                        format!("ScID {} is already delegated to {}", found.0, other.name);
                    let help = "delegate each zone to only one part";
                    self.fault(Problem::new("not-grantable", message, help), span.clone());
                }
            }
            let reach = include
                .reach
                .map(|reach| Zones::of(self.given(&reach, &named, true)));
            if let Some(name) = include.name {
                self.declared
                    .zones_of
                    .entry(name.text.clone())
                    .or_insert(zones.clone());
                called.push(Group {
                    name: name.text,
                    members: zones.clone(),
                    part: 0,
                    span: name.span,
                    used: true,
                });
            }
            parts.push(Part {
                name: include.href.text,
                zones,
                reach,
                workloads: include.workloads,
                paths: include.paths,
                span: include.href.span,
            });
        }
        (parts, called)
    }

    /// The zones of a list of numbers, ranges and names.
    fn given(
        &mut self,
        list: &Value,
        named: &HashMap<&str, Zones>,
        reach: bool,
    ) -> Vec<(u32, u32)> {
        let mut runs = Vec::new();
        for (word, span) in self.words(list) {
            let value = Value {
                text: word.to_owned(),
                span,
            };
            if let Some((first, last)) = range_of(&value.text) {
                runs.extend(self.bounds(Id::ScId, first, last, &value));
                continue;
            }
            match numeral(&value.text) {
                Numeral::Not => match (value.text.as_str(), named.get(value.text.as_str())) {
                    ("default", _) => runs.push((ScId::DEFAULT.0, ScId::DEFAULT.0)),
                    ("outside", _) if reach => runs.push((ScId::OUTSIDE.0, ScId::OUTSIDE.0)),
                    ("outside", _) => {
                        let problem = Problem::not_grantable(ScId::OUTSIDE.0);
                        self.fault(problem, value.span.clone());
                    }
                    (_, Some(zones)) => {
                        self.declared.note_use(Id::ScId, &value.text);
                        runs.extend_from_slice(zones.runs());
                    }
                    (name, None) if is_name(name) && self.declared.zones_of.contains_key(name) => {
                        let problem = Problem::not_grantable(
                            self.declared.zones_of[name].first().map_or(0, |z| z.0),
                        );
                        self.fault(problem, value.span.clone());
                    }
                    _ => {
                        self.unknown_name::<()>(Id::ScId, &value);
                    }
                },
                Numeral::Number(found @ 0..=1) => {
                    self.fault(Problem::reserved_scid(found), value.span.clone());
                }
                number => {
                    let scid = self.in_range(Id::ScId, number, &value);
                    runs.extend(scid.map(|scid| (scid, scid)));
                }
            }
        }
        runs
    }

    /// Reports what a part declares beyond its own zones.
    pub(super) fn declared_within(
        &mut self,
        part: &Part,
        contexts: &[Context],
        groups: &[Group<Zones>],
    ) {
        let contexts = contexts.iter().map(|c| (c.zones(), &c.span));
        let groups = groups.iter().map(|g| (g.members.clone(), &g.span));
        for (zones, span) in contexts.chain(groups) {
            if let Some(found) = zones.minus(&part.zones).first() {
                let problem = Problem::not_own(found.0, &part.name);
                self.faults.push(
                    problem
                        .at(span.clone())
                        .with(part.span.clone(), "the part's delegation"),
                );
            }
        }
    }
}
