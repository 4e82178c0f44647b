// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Writes the imported policy as XML. Attributes need no escaping, because the syntax of all names and labels is checked.

use std::fmt::Write;

use dsi_engine::container::{Container, Pod, Selector};
use dsp_schema::NAMESPACE;

use super::{
    Remarks, Zone,
    classes::SYSTEM,
    ports::{PING, Ports, SCTP},
    rules::{Access, Peer, Rules},
    some_of,
};
use crate::text::xml_comment;

/// The name of the group of all zones. It cannot clash, because a zone's name has a dot or is much longer.
const ALL: &str = "all_pods";

/// How the comments around the imported section begin. Stored policies have them, so they must not change.
pub(super) const SECTION_START: &str = "Start of the imported section";
pub(super) const SECTION_END: &str = "End of the imported section";

const NODES: &str = r#"  <!-- NetworkPolicy does not restrict the nodes' own processes. -->
  <allow from="default" to="default outside"/>
  <allow from="outside" to="default"/>
"#;

/// Adds the notes that depend on the rules, too.
pub(super) fn write(zones: &[Zone], rules: &Rules, remarks: &mut Remarks) -> String {
    let mut resolvers = String::new();
    if rules.allows.iter().any(|it| !it.names.is_empty()) {
        let dns = zone_of_system_pod(zones, "kube-dns");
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
    xml += &xml_comment(&format!(
        "{SECTION_START}. `dsictl policy drift` compares it with the cluster."
    ));
    for gap in &remarks.not_expressed {
        xml += &xml_comment(&format!("Not expressed ({}): {gap}", gap.code));
    }
    for widened in &remarks.widened {
        xml += &xml_comment(&format!("Wider than NetworkPolicy, on request: {widened}"));
    }
    xml += "\n  <!-- Of the workloads that match a pod, its own namespace's win, then the one with the most labels. -->\n";
    let proxy = zone_of_system_pod(zones, "kube-proxy");
    xml.extend(zones.iter().map(|it| zone(it, it.name == proxy)));

    let mut lists = Lists {
        zones,
        uses_group: false,
        omits_sctp: rules.omits_sctp,
    };
    let mut body = String::from("\n");
    body.extend(rules.allows.iter().map(|it| lists.allow(it)));
    body.extend(
        rules
            .denies
            .iter()
            .map(|it| lists.rule("deny", it, &it.ports)),
    );
    if !rules.from_nodes.is_empty() {
        body.push('\n');
        body += &lists.allow(&Access {
            from: vec![Peer::Default],
            to: rules.from_nodes.clone(),
            ports: Ports::all(),
            names: Vec::new(),
            policies: "the kubelet's probes".to_owned(),
        });
    }
    if !rules.within.is_empty() {
        body += "\n  <!-- A zone's processes may talk to each other unless denied. These rules also cover a pod's localhost. -->\n";
    }
    for (zone, denied) in &rules.within {
        let name = &zones[*zone].name;
        let _ = writeln!(
            body,
            "  <deny from=\"{name}\" to=\"{name}\"{}/>",
            ports(denied)
        );
    }
    if lists.uses_group {
        let names: Vec<&str> = zones.iter().map(|zone| &*zone.name).collect();
        let names = names.join(" ");
        let _ = writeln!(
            xml,
            "  <contexts><group name=\"{ALL}\">{names}</group></contexts>"
        );
    }
    body.push('\n');
    body += &xml_comment(&format!("{SECTION_END}. Add your own rules below."));
    body += "\n  <!-- kube-proxy needs the following rule. It lets the zone's pods reconfigure their node. -->\n";
    body += &xml_comment(&format!(
        "<allow from=\"{proxy}\" kernel=\"net_admin sys_admin create_unmediated\"/>"
    ));
    xml + &body + "</DSP>\n"
}

/// The zone of the pods in `kube-system` that have this label `k8s-app`.
fn zone_of_system_pod<'a>(zones: &'a [Zone], app: &str) -> &'a str {
    let pod = Container {
        pod: Some(Pod {
            namespace: SYSTEM,
            labels: &[("k8s-app", app)],
        }),
        ..Container::default()
    };
    let ranks = zones.iter().flat_map(|zone| {
        zone.labels.iter().filter_map(|labels| {
            let selector = Selector {
                namespace: &zone.namespace,
                labels,
                ..Selector::default()
            };
            (selector.matches(&pod)).then(|| (selector.rank(), &*zone.name))
        })
    });
    ranks.max().map_or("", |(_, name)| name)
}

fn zone(zone: &Zone, has_proxy: bool) -> String {
    let Zone {
        name,
        scid,
        namespace,
        ..
    } = zone;
    let comment = comment(&some_of(&zone.policies));
    let mut xml = format!("  <zone name=\"{name}\" ScID=\"{scid}\"{comment}>\n");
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
    uses_group: bool,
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

    fn rule(&mut self, element: &str, rule: &Access, listed: &Ports) -> String {
        let (from, to) = (self.text(&rule.from), self.text(&rule.to));
        let (ports, comment) = (ports(listed), comment(&rule.policies));
        let names = match rule.names.is_empty() {
            true => String::new(),
            false => format!(" names=\"{}\"", rule.names.join(" ")),
        };
        format!("  <{element} from=\"{from}\" to=\"{to}\"{names}{ports}{comment}/>\n")
    }

    fn text(&mut self, mut peers: &[Peer]) -> String {
        let mut items = Vec::new();
        // The list of peers is sorted with the zones first, so one position shows whether it has all zones.
        let last = self.zones.len() - 1;
        if peers.get(last) == Some(&Peer::Zone(last)) {
            self.uses_group = true;
            items.push(ALL.to_owned());
            peers = &peers[last + 1..];
        }
        items.extend(peers.iter().map(|peer| match peer {
            Peer::Zone(zone) => self.zones[*zone].name.clone(),
            Peer::Default => "default".to_owned(),
            Peer::Outside => "outside".to_owned(),
            Peer::Network(network) => network.to_string(),
        }));
        items.join(" ")
    }
}
