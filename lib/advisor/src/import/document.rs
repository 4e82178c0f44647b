// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes the imported policy as XML. Attributes need no escaping, because the syntax of all names and labels is checked.

use std::{
    collections::{BTreeSet, HashMap},
    fmt::Write,
};

use dsi_engine::container::{Container, Pod, Selector};
use dsp_schema::NAMESPACE;

use super::{
    Remarks, Zone,
    classes::Class,
    ports::{PING, Ports, SCTP},
    rules::{Access, MAX_LISTED, Peer, Rules},
    scopes::SYSTEM,
    some_of,
};
use crate::text::xml_comment;

/// The name of the group of all zones. It cannot clash, because a zone's name has a dot or is much longer.
const ALL: &str = "all_pods";

/// How the comments around the imported section begin. Stored policies have them, so they must not change.
pub(super) const SECTION_START: &str = "Start of the imported section";
pub(super) const SECTION_END: &str = "End of the imported section";
/// What follows [`SECTION_START`] if the zones are those of the input's workloads.
pub(super) const BY_WORKLOADS: &str = ", with zones for the existing workloads";

const NODES: &str = r#"  <!-- NetworkPolicy does not restrict the nodes' own processes. -->
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default"/>
"#;

pub(super) struct Document<'a> {
    pub classes: &'a [Class<'a>],
    pub zones: &'a [Zone],
    pub rules: &'a Rules,
    pub is_by_workloads: bool,
}

impl Document<'_> {
    /// Adds the notes that depend on the rules, too.
    pub(crate) fn write(&self, remarks: &mut Remarks) -> String {
        let mut resolvers = String::new();
        if self.rules.allows.iter().any(|rule| !rule.names.is_empty()) {
            let dns = Vec::from_iter(self.zones_of_system_pod("kube-dns")).join(" ");
            resolvers = format!(" resolvers=\"{dns} default\"");
            remarks.notes.push(format!(
                "host names open only public addresses, from the answers of {dns} and the nodes; add any other DNS server to `resolvers`"
            ));
        }
        let mut xml = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
             <!-- Translated from Kubernetes NetworkPolicy by `dsictl policy import`. Review it before you apply it. -->\n\
             <DSP xmlns=\"{NAMESPACE}\" mode=\"enforcing\"{resolvers} default=\"deny\">\n"
        );
        xml += NODES;
        xml.push('\n');
        let kind = if self.is_by_workloads {
            BY_WORKLOADS
        } else {
            ""
        };
        xml += &xml_comment(&format!(
            "{SECTION_START}{kind}. `dsictl policy drift` compares it with the cluster."
        ));
        for gap in &remarks.not_expressed {
            xml += &xml_comment(&format!("Not expressed ({}): {gap}", gap.code));
        }
        for widened in &remarks.widened {
            xml += &xml_comment(&format!("Wider than NetworkPolicy, on request: {widened}"));
        }
        xml += "\n  <!-- Of the workloads that match a pod, its own namespace's win, then the one with the most labels. -->\n";
        let proxy = self.zones_of_system_pod("kube-proxy");
        xml.extend((self.zones.iter()).map(|own| zone(own, proxy.contains(&*own.name))));

        let mut lists = self.lists(Some(Vec::new()));
        let mut body = String::from("\n");
        body.extend(self.rules.allows.iter().map(|rule| lists.allow(rule)));
        body.extend(self.rules.denies.iter().map(|rule| lists.deny(rule)));
        if let Some(rule) = self.probes() {
            body.push('\n');
            body += &lists.allow(&rule);
        }
        if !self.rules.within.is_empty() {
            body += "\n  <!-- A zone's processes may talk to each other unless denied. These rules also cover a pod's localhost. -->\n";
        }
        body.extend(self.within().map(|rule| lists.deny(&rule)));
        if let Some(groups) = lists.groups.filter(|groups| !groups.is_empty()) {
            let _ = writeln!(xml, "  <contexts>{}</contexts>", groups.join("\n    "));
        }
        body.push('\n');
        body += &xml_comment(&format!("{SECTION_END}. Add your own rules below."));
        body += "\n  <!-- kube-proxy needs the following rule. It lets the zone's pods reconfigure their node. -->\n";
        body += &xml_comment(&format!(
            "<allow from=\"{}\" kernel=\"net_admin sys_admin create_unmediated\"/>",
            Vec::from_iter(proxy).join(" ")
        ));
        xml + &body + "</DSP>\n"
    }

    /// The lines that add some zones, with all their traffic, to a document that has the others.
    pub(crate) fn additions(&self, is_new: impl Fn(&Zone) -> bool) -> String {
        let new = self.zones.iter().filter(|own| is_new(own));
        let mut xml: String = new.map(|own| zone(own, false)).collect();
        let is_new = |peer: &Peer| peer.zone().is_some_and(|zone| is_new(&self.zones[zone]));
        let parts = |rule: &Access| {
            let (new_clients, old_clients) = rule.from.iter().copied().partition(is_new);
            let new_servers = rule.to.iter().copied().filter(is_new).collect();
            let ends: [(Vec<_>, Vec<_>); 2] =
                [(new_clients, rule.to.clone()), (old_clients, new_servers)];
            let ends = (ends.into_iter()).filter(|(from, to)| !from.is_empty() && !to.is_empty());
            Vec::from_iter(ends.map(|(from, to)| Access {
                from,
                to,
                ..rule.clone()
            }))
        };
        let mut lists = self.lists(None);
        let allows = self.rules.allows.iter().cloned().chain(self.probes());
        xml.extend((allows.flat_map(|rule| parts(&rule))).map(|rule| lists.allow(&rule)));
        let denies = self.rules.denies.iter().cloned().chain(self.within());
        xml.extend((denies.flat_map(|rule| parts(&rule))).map(|rule| lists.deny(&rule)));
        xml
    }

    fn lists(&self, groups: Option<Vec<String>>) -> Lists<'_> {
        Lists {
            zones: self.zones,
            groups,
            group_names: HashMap::new(),
            omits_sctp: self.rules.omits_sctp,
        }
    }

    fn probes(&self) -> Option<Access> {
        (!self.rules.from_nodes.is_empty()).then(|| Access {
            from: vec![Peer::Default],
            to: self.rules.from_nodes.clone(),
            ports: Ports::all(),
            names: Vec::new(),
            policies: "the kubelet's probes".to_owned(),
        })
    }

    /// The denies between the pods of one zone.
    fn within(&self) -> impl Iterator<Item = Access> {
        self.rules.within.iter().map(|(zone, ports)| Access {
            from: vec![Peer::Zone(*zone)],
            to: vec![Peer::Zone(*zone)],
            ports: ports.clone(),
            names: Vec::new(),
            policies: String::new(),
        })
    }

    /// The zones of the pods in `kube-system` that have this label `k8s-app`.
    fn zones_of_system_pod(&self, app: &str) -> BTreeSet<&str> {
        const KEY: &str = "k8s-app";
        let zones = || self.zones.iter().filter(|zone| zone.namespace == SYSTEM);
        let has_pod = |zone: &&Zone| {
            let class = &self.classes[zone.classes[0]];
            let mut values = class.workloads.iter().filter_map(|pod| pod.labels.get(KEY));
            class.cells[0].labels.contains(&(KEY, Some(app))) || values.any(|value| value == app)
        };
        let known = zones().filter(|_| self.is_by_workloads).filter(has_pod);
        let mut names: BTreeSet<&str> = known.map(|zone| &*zone.name).collect();
        if names.is_empty() {
            let pod = Container {
                pod: Some(Pod {
                    namespace: SYSTEM,
                    labels: &[(KEY, app)],
                }),
                ..Container::default()
            };
            let ranks = zones().flat_map(|zone| {
                zone.labels.iter().filter_map(|labels| {
                    let selector = Selector {
                        namespace: SYSTEM,
                        labels,
                        ..Selector::default()
                    };
                    (selector.matches(&pod)).then(|| (selector.rank(), &*zone.name))
                })
            });
            names.extend(ranks.max().map(|(_, name)| name));
        }
        names
    }
}

fn zone(zone: &Zone, has_proxy: bool) -> String {
    let Zone {
        name,
        scid,
        namespace,
        ..
    } = zone;
    let mut xml = String::new();
    if !zone.workloads.is_empty() {
        xml = xml_comment(&some_of(&zone.workloads));
    }
    let comment = comment(&some_of(&zone.policies));
    let _ = writeln!(xml, "  <zone name=\"{name}\" ScID=\"{scid}\"{comment}>");
    for labels in &zone.labels {
        let _ = write!(xml, "    <workload k8s_namespace=\"{namespace}\"");
        if !labels.is_empty() {
            let _ = write!(xml, " k8s_labels=\"{labels}\"");
        }
        xml += "/>\n";
    }
    if has_proxy {
        xml += "    <files write=\"/run/xtables.lock /sys/module/nf_conntrack/parameters\" comment=\"kube-proxy\"/>\n";
    }
    xml + "  </zone>\n"
}

fn comment(policies: &str) -> String {
    match policies {
        "" => String::new(),
        _ => format!(" comment=\"{policies}\""),
    }
}

fn ports(ports: &Ports) -> String {
    let mut xml = String::new();
    if *ports == Ports::all() {
        return xml;
    }
    for (protocol, ranges) in ["tcp", "udp", "sctp"].into_iter().zip(&ports.0) {
        let ranges = ranges.iter().map(|(first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        });
        let list = ranges.collect::<Vec<_>>().join(" ");
        if !list.is_empty() {
            let _ = write!(xml, " {protocol}=\"{list}\"");
        }
    }
    if !ports.0[PING].is_empty() {
        xml += " icmp=\"echo\"";
    }
    xml
}

/// Writes lists of peers.
struct Lists<'a> {
    zones: &'a [Zone],
    /// The `<group>`s that the lists use; `None` if they may use none.
    groups: Option<Vec<String>>,
    group_names: HashMap<Vec<Peer>, String>,
    omits_sctp: bool,
}

impl Lists<'_> {
    /// An `<allow>` without ports grants no SCTP, so that gets a second one.
    fn allow(&mut self, rule: &Access) -> String {
        if !rule.ports.has_all_but_sctp() {
            return self.rule("allow", rule, &rule.ports);
        }
        let mut xml = self.rule("allow", rule, &Ports::all());
        let sctp = &rule.ports.0[SCTP];
        if !(sctp.is_empty() || self.omits_sctp && rule.ports == Ports::all()) {
            xml += &self.rule("allow", rule, &Ports::default().with(SCTP, sctp.clone()));
        }
        xml
    }

    fn deny(&mut self, rule: &Access) -> String {
        self.rule("deny", rule, &rule.ports)
    }

    fn rule(&mut self, element: &str, rule: &Access, listed: &Ports) -> String {
        let (from, to) = (self.text(&rule.from), self.text(&rule.to));
        let (ports, comment) = (ports(listed), comment(&rule.policies));
        let names = match rule.names.is_empty() {
            true => String::new(),
            false => format!(" names=\"{}\"", rule.names.join(" ")),
        };
        format!("  <{element} from=\"{from}\" to=\"{to}\"{names}{ports}{comment}/>\n")
    }

    fn text(&mut self, peers: &[Peer]) -> String {
        // The list of peers is sorted with the zones first.
        let (zones, others) = peers.split_at(peers.partition_point(|peer| peer.zone().is_some()));
        match self.group(zones) {
            Some(name) if others.is_empty() => name,
            Some(name) => format!("{name} {}", spell(self.zones, others)),
            None => spell(self.zones, peers),
        }
    }

    /// The name of the group for a long list of zones, or for all.
    fn group(&mut self, members: &[Peer]) -> Option<String> {
        let is_all = members.len() == self.zones.len();
        let groups = (self.groups.as_mut()).filter(|_| is_all || members.len() > MAX_LISTED)?;
        let name = self.group_names.entry(members.to_vec()).or_insert_with(|| {
            let name = if is_all {
                ALL.to_owned()
            } else {
                format!("pods_{}", groups.len() + 1)
            };
            let members = spell(self.zones, members);
            groups.push(format!("<group name=\"{name}\">{members}</group>"));
            name
        });
        Some(name.clone())
    }
}

fn spell(zones: &[Zone], peers: &[Peer]) -> String {
    let items = peers.iter().map(|peer| match peer {
        Peer::Zone(zone) => zones[*zone].name.clone(),
        Peer::Default => "default".to_owned(),
        Peer::Outside => "outside".to_owned(),
        Peer::Network(network) => network.to_string(),
    });
    items.collect::<Vec<_>>().join(" ")
}
