// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Runs the tables of expected verdicts in `cases/` through the import, the compiler and the engine.
//!
//! Each case has the same cluster: the namespaces `w` to `z` with the label `ns`, each with the pods `a` to `c` with the
//! label `pod`. The pod `y/b` has the address 10.244.3.2, and so on, and the node has 172.18.0.2. Its name is `default`,
//! and it has no host endpoints. A case whose input has no pods runs a second time with all of them.

use std::collections::{BTreeMap, BTreeSet};

use dsi_engine::Peer;
use dsp_schema::analysis::Compiled;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    compile,
    engine::{self, End},
    run,
};
use crate::import::Settings;

const NAMESPACES: [&str; 4] = ["w", "x", "y", "z"];
const PODS: [&str; 3] = ["a", "b", "c"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    /// `networks` gives the import the networks of pods and nodes; the others are the `--allow` options.
    #[serde(default)]
    options: Vec<String>,
    /// Further labels, by namespace or `NAMESPACE/POD`.
    #[serde(default)]
    labels: BTreeMap<String, BTreeMap<String, String>>,
    /// Each `spec`, under `KIND [NAMESPACE/]NAME [KEY=VALUE]`.
    objects: BTreeMap<String, Value>,
    /// The named ports of the pods, as `NAME=PROTOCOL/PORT`, by a list of pods. Only with these does the input need pods.
    #[serde(default)]
    ports: BTreeMap<String, Vec<String>>,
    /// Lines of `allow|deny CLIENTS SERVERS PROTOCOL/PORT...`. A later line overrides an earlier one.
    expect: Vec<String>,
    /// The codes of all gaps that have a place in the input.
    #[serde(default)]
    gaps: BTreeSet<String>,
    /// How many of the expected allows these gaps turn into denials.
    #[serde(default)]
    stricter: usize,
}

/// Which API a case's `Admin` and `Baseline` objects are written in.
#[derive(Clone, Copy, PartialEq)]
enum Api {
    ClusterNetworkPolicy,
    AdminNetworkPolicy,
}

impl Case {
    fn labels(&self, name: &str, key: &str, value: &str) -> BTreeMap<String, String> {
        let mut labels = BTreeMap::from([(key.to_owned(), value.to_owned())]);
        labels.extend(self.labels.get(name).cloned().unwrap_or_default());
        labels
    }

    fn input(&self, api: Api, has_all_pods: bool) -> String {
        let namespace = |name: &str| json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": self.labels(name, "ns", name)}});
        let mut items: Vec<_> = NAMESPACES
            .into_iter()
            .chain(["kube-system"])
            .map(namespace)
            .collect();
        let without_ports = BTreeMap::from([(NAMESPACES.join(","), Vec::new())]);
        let pods = if has_all_pods {
            &without_ports
        } else {
            &self.ports
        };
        for (pods, ports) in pods {
            let ports = Value::from_iter(ports.iter().map(|it| {
                let words: Vec<_> = it.split(['=', '/']).collect();
                json!({"name": words[0], "protocol": words[1], "containerPort": words[2].parse::<u16>().unwrap()})
            }));
            for pod in ends(pods) {
                let (namespace, name) = pod.split_once('/').unwrap();
                let metadata = json!({"namespace": namespace, "name": name, "labels": self.labels(&pod, "pod", name)});
                let template =
                    json!({"metadata": metadata, "spec": {"containers": [{"ports": ports}]}});
                items.push(match name {
                    "a" => json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"template": template}}),
                    _ => json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"]}),
                });
            }
        }
        items.extend(
            self.objects
                .iter()
                .map(|(head, spec)| object(head, spec, api)),
        );
        format!(
            "{:#}",
            json!({"apiVersion": "v1", "kind": "List", "items": items})
        )
    }

    fn settings(&self) -> Settings {
        let has = |option: &str| self.options.iter().any(|it| it == option);
        let network = |text: &str| Vec::from_iter(has("networks").then(|| text.parse().unwrap()));
        Settings {
            pod_networks: network("10.244.0.0/16"),
            node_networks: network("172.18.0.0/16"),
            allow_subdomains: has("subdomains"),
            allow_any_request: has("any-request"),
            pods_only: ["*".into()].into(),
            cluster_name: Some("default".to_owned()),
            ..Settings::default()
        }
    }

    /// The expected verdict for each client, server and service. A pod's connections to itself are left out.
    fn table(&self) -> BTreeMap<(String, String, &str), bool> {
        let mut table = BTreeMap::new();
        for line in &self.expect {
            let words: Vec<_> = line.split(' ').collect();
            assert!(
                ["allow", "deny"].contains(&words[0]) && words.len() > 3,
                "{line}"
            );
            for (from, service) in ends(words[1])
                .iter()
                .flat_map(|from| words[3..].iter().map(move |it| (from, *it)))
            {
                for to in ends(words[2]).into_iter().filter(|to| to != from) {
                    table.insert((from.clone(), to, service), words[0] == "allow");
                }
            }
        }
        table
    }

    /// A pod, `node`, an address outside, or `NAME[@ADDRESS]`.
    fn end<'a>(&self, compiled: &Compiled, text: &'a str) -> End<'a> {
        let (peer, address, name) = match text.split_once(['/', '@']) {
            Some((namespace, pod)) if text.contains('/') => {
                let labels = self.labels(text, "pod", pod);
                let labels: Vec<_> = labels.iter().map(|(key, it)| (&**key, &**it)).collect();
                (
                    engine::pod(compiled, namespace, &labels, 1),
                    "10.244.0.1",
                    None,
                )
            }
            Some((name, address)) => (Peer::OUTSIDE, address, Some(name)),
            None if text == "node" => (engine::node(2), "172.18.0.2", None),
            None if text.ends_with(".example") => (Peer::OUTSIDE, "203.0.113.200", Some(text)),
            None => (Peer::OUTSIDE, text, None),
        };
        let address = address.parse().unwrap();
        End {
            peer,
            address,
            name,
        }
    }

    /// Returns the number of verdicts.
    fn check(&self, api: Api, has_all_pods: bool) -> usize {
        let name = &self.name;
        let imported = run(&self.input(api, has_all_pods), &self.settings())
            .unwrap_or_else(|it| panic!("{name}: {it}"));
        let (compiled, table, document) = (compile(&imported), self.table(), &imported.document);
        let gaps = imported
            .remarks
            .not_expressed
            .iter()
            .filter(|it| it.location.is_some());
        let gaps: BTreeSet<_> = gaps.map(|it| it.code.to_owned()).collect();
        assert_eq!(gaps, self.gaps, "{name}\n{document}");
        let is_widened = self.options.iter().any(|it| it != "networks");
        assert_eq!(!imported.remarks.widened.is_empty(), is_widened, "{name}");
        let (mut known, mut stricter) = (BTreeMap::new(), Vec::new());
        for ((from, to, service), expected) in &table {
            let [client, server] =
                [from, to].map(|it| *known.entry(it).or_insert_with(|| self.end(&compiled, it)));
            let (protocol, port) = service.split_once('/').unwrap_or((service, "0"));
            let actual = engine::allows(
                &compiled.policy(),
                client,
                server,
                protocol,
                port.parse().unwrap(),
            );
            assert!(
                *expected || !actual,
                "{name}: allows {from} {to} {service}\n{document}"
            );
            stricter.extend((actual != *expected).then_some((from, to, service)));
        }
        assert_eq!(
            stricter.len(),
            self.stricter,
            "{name}: denies {stricter:?}\n{document}"
        );
        assert!(!gaps.is_empty() || stricter.is_empty(), "{name}");
        table.len()
    }
}

/// Expands a list with commas. `*` stands for the pods of `x`, `y` and `z`, and a namespace for its pods.
fn ends(list: &str) -> Vec<String> {
    let expand = |item: &str| match item {
        "*" => ends("x,y,z"),
        _ if NAMESPACES.contains(&item) => PODS.map(|pod| format!("{item}/{pod}")).into(),
        _ => vec![item.to_owned()],
    };
    list.split(',').flat_map(expand).collect()
}

fn object(head: &str, spec: &Value, api: Api) -> Value {
    let words: Vec<_> = head.split(' ').collect();
    let (namespace, name) = words[1].split_once('/').unwrap_or(("", words[1]));
    let is_global = namespace.is_empty();
    let (version, kind) = match (words[0], api) {
        ("NetworkPolicy", _) => ("networking.k8s.io/v1", "NetworkPolicy"),
        ("Admin" | "Baseline", Api::ClusterNetworkPolicy) => {
            ("policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy")
        }
        ("Admin", _) => ("policy.networking.k8s.io/v1alpha1", "AdminNetworkPolicy"),
        ("Baseline", _) => (
            "policy.networking.k8s.io/v1alpha1",
            "BaselineAdminNetworkPolicy",
        ),
        ("Cilium", _) if is_global => ("cilium.io/v2", "CiliumClusterwideNetworkPolicy"),
        ("Cilium", _) => ("cilium.io/v2", "CiliumNetworkPolicy"),
        ("CiliumCIDRGroup", _) => ("cilium.io/v2", "CiliumCIDRGroup"),
        ("Calico", _) if is_global => ("projectcalico.org/v3", "GlobalNetworkPolicy"),
        ("Calico", _) => ("projectcalico.org/v3", "NetworkPolicy"),
        ("StoredCalico", _) => ("crd.projectcalico.org/v1", "NetworkPolicy"),
        (kind, _) => ("crd.projectcalico.org/v1", kind),
    };
    let spec = match words[0] {
        tier @ ("Admin" | "Baseline") => admin_spec(tier, spec, api),
        _ => spec.clone(),
    };
    let labels: BTreeMap<_, _> = words[2..]
        .iter()
        .filter_map(|it| it.split_once('='))
        .collect();
    let mut metadata = json!({"namespace": namespace, "name": name});
    match kind {
        "GlobalNetworkSet" => {
            metadata["annotations"] =
                json!({"projectcalico.org/metadata": json!({"labels": labels}).to_string()})
        }
        _ => metadata["labels"] = json!(labels),
    }
    json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec})
}

/// Expands the short form of an administrator's policy, whose rules are `allow|deny|pass PEERS [PROTOCOL/PORT|NAME]...`.
fn admin_spec(tier: &str, short: &Value, api: Api) -> Value {
    let is_new = api == Api::ClusterNetworkPolicy;
    let mut spec = json!({"subject": admin_peer(short["subject"].as_str().unwrap())});
    if is_new {
        spec["tier"] = tier.into();
    }
    if is_new || tier == "Admin" {
        spec["priority"] = short["priority"].clone();
    }
    for (list, key) in [("ingress", "from"), ("egress", "to")] {
        let rules = short[list].as_array().into_iter().flatten().map(|line| {
            let words: Vec<_> = line.as_str().unwrap().split(' ').collect();
            let action = match words[0] {
                "allow" if is_new => "Accept",
                "allow" => "Allow",
                "deny" => "Deny",
                _ => "Pass",
            };
            let mut rule = json!({"action": action, key: Value::from_iter(words[1].split(',').map(admin_peer))});
            if words.len() > 2 {
                rule[if is_new { "protocols" } else { "ports" }] = words[2..].iter().map(|it| admin_port(it, is_new)).collect();
            }
            rule
        });
        spec[list] = rules.collect();
    }
    spec
}

/// `x` selects a namespace by name, `ns=x` by its label, and `x/a` or `x/` its pods.
fn admin_peer(text: &str) -> Value {
    let selector = |text: &str, key: &str| match text.split_once('=') {
        _ if text.is_empty() || text == "*" => json!({}),
        Some((key, value)) => json!({"matchLabels": {key: value}}),
        None => json!({"matchLabels": {key: text}}),
    };
    let namespaces = |text| selector(text, "kubernetes.io/metadata.name");
    match text.split_once('/') {
        _ if text.parse::<ipnet::IpNet>().is_ok() => json!({"networks": [text]}),
        _ if text.ends_with(".example") => json!({"domainNames": [text]}),
        Some(("nodes", labels)) => json!({"nodes": selector(labels, "")}),
        Some((namespace, pod)) => {
            json!({"pods": {"namespaceSelector": namespaces(namespace), "podSelector": selector(pod, "pod")}})
        }
        None => json!({"namespaces": namespaces(text)}),
    }
}

fn admin_port(text: &str, is_new: bool) -> Value {
    let Some((protocol, ports)) = text.split_once('/') else {
        return json!({if is_new { "destinationNamedPort" } else { "namedPort" }: text});
    };
    let ports: Vec<u16> = ports.split('-').map(|it| it.parse().unwrap()).collect();
    match (&ports[..], is_new) {
        ([start, end], true) => {
            json!({protocol.to_lowercase(): {"destinationPort": {"range": {"start": start, "end": end}}}})
        }
        ([start, end], false) => {
            json!({"portRange": {"protocol": protocol, "start": start, "end": end}})
        }
        (_, true) => json!({protocol.to_lowercase(): {"destinationPort": {"number": ports[0]}}}),
        (_, false) => json!({"portNumber": {"protocol": protocol, "port": ports[0]}}),
    }
}

fn check(file: &str, api: Api) {
    let cases: Vec<Case> = serde_saphyr::from_str(file).unwrap();
    let verdicts: usize = cases.iter().map(|it| it.check(api, false)).sum();
    for case in cases.iter().filter(|case| case.ports.is_empty()) {
        case.check(api, true);
    }
    let stricter: usize = cases.iter().map(|it| it.stricter).sum();
    let inexact = cases.iter().filter(|it| it.stricter > 0).count();
    println!(
        "{} cases, {verdicts} verdicts; {stricter} in {inexact} cases are stricter",
        cases.len()
    );
    assert!(verdicts > stricter);
}

#[test]
fn kubernetes_end_to_end_tests() {
    check(
        include_str!("cases/kubernetes.yaml"),
        Api::ClusterNetworkPolicy,
    );
}

#[test]
fn conformance_as_cluster_network_policy() {
    check(
        include_str!("cases/conformance.yaml"),
        Api::ClusterNetworkPolicy,
    );
}

#[test]
fn conformance_as_admin_network_policy() {
    check(
        include_str!("cases/conformance.yaml"),
        Api::AdminNetworkPolicy,
    );
}

#[test]
fn admin_policies_beyond_conformance() {
    for api in [Api::ClusterNetworkPolicy, Api::AdminNetworkPolicy] {
        check(include_str!("cases/admin.yaml"), api);
    }
}

#[test]
fn cilium() {
    check(include_str!("cases/cilium.yaml"), Api::ClusterNetworkPolicy);
}

#[test]
fn calico() {
    check(include_str!("cases/calico.yaml"), Api::ClusterNetworkPolicy);
}
