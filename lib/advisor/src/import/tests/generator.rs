// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Random clusters. Names, ports and networks come from small sets, so that selectors and rules overlap.

use fastrand::Rng;
use serde_json::{Value, json};

use super::evaluator::{Cluster, Endpoint, Host, Labels, Pod};

const NAME: &str = "kubernetes.io/metadata.name";
/// The namespaces of a random cluster. NetworkPolicies are only in the first three, and selectors name only the first
/// four.
const NAMESPACES: [&str; 6] = [
    "shop",
    "default",
    "9lives",
    "kube-system",
    "quiet",
    "unnamed",
];
const POD_KEYS: [&str; 3] = ["app", "tier", "example.com/canary"];
const NAMESPACE_KEYS: [&str; 2] = ["team", "env"];
/// The values of random labels. Selectors never use the last value.
const VALUES: [&str; 5] = ["a", "b", "true", "", "unlisted"];
const RULE_PORTS: [u16; 6] = [1, 53, 80, 81, 8080, 65535];
/// The ports to probe: the ends of all generated port ranges, and the ports next to those ends.
pub const PORTS: [u16; 13] = [1, 2, 52, 53, 54, 79, 80, 81, 82, 8079, 8080, 8081, 65535];
const BLOCKS: [(&str, &[&str]); 7] = [
    (
        "0.0.0.0/0",
        &["10.0.0.0/8", "192.0.2.128/25", "192.0.2.7/32"],
    ),
    (
        "192.0.2.0/24",
        &["192.0.2.128/25", "192.0.2.6/31", "192.0.2.192/26"],
    ),
    ("192.0.2.130/25", &["192.0.2.192/26"]),
    ("192.0.2.7/32", &[]),
    ("10.0.0.0/8", &["10.244.0.0/16", "10.0.0.1/32"]),
    ("::/0", &["2001:db8::/32", "::1/128"]),
    ("2001:db8::/32", &["2001:db8:1::/48"]),
];
const EXTERNAL: [&str; 10] = [
    "192.0.2.5",
    "192.0.2.6",
    "192.0.2.7",
    "192.0.2.128",
    "192.0.2.255",
    "198.51.100.1",
    "10.9.9.9",
    "2001:db8::1",
    "2001:db8:1::1",
    "2001:db9::1",
];

pub struct Case {
    pub cluster: Cluster,
    pub endpoints: Vec<Endpoint>,
    /// The importer's input: the NetworkPolicies and some or all of the Namespace objects.
    pub text: String,
}

pub fn case(rng: &mut Rng) -> Case {
    let mut cluster = Cluster {
        namespaces: Default::default(),
        policies: (0..rng.usize(1..7))
            .map(|number| policy(rng, number))
            .collect(),
    };
    let mut objects = cluster.policies.clone();
    let is_export = rng.bool();
    for name in NAMESPACES {
        let mut labels = labels(rng, &NAMESPACE_KEYS);
        if is_export || name != "kube-system" && rng.bool() {
            objects.push(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}}));
        }
        labels.insert(NAME.into(), name.into());
        cluster.namespaces.insert(name.into(), labels);
    }
    rng.shuffle(&mut objects);
    let yaml = |object: &Value| serde_saphyr::to_string(object).unwrap();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let text = match rng.u8(..3) {
        0 => serde_json::to_string_pretty(&list).unwrap(),
        1 => yaml(&list),
        _ => objects.iter().map(yaml).collect::<Vec<_>>().join("\n---\n"),
    };
    let endpoint = |host, address: &str| Endpoint {
        host,
        address: address.parse().unwrap(),
    };
    let mut endpoints: Vec<_> = EXTERNAL
        .iter()
        .map(|address| endpoint(Host::External, address))
        .collect();
    endpoints.extend([1, 2].map(|node| endpoint(Host::Node(node), &format!("10.0.0.{node}"))));
    for number in 0..24 {
        let pod = Pod {
            namespace: pick(rng, &NAMESPACES[..if number < 18 { 3 } else { 6 }]).into(),
            labels: labels(rng, &POD_KEYS),
            node: rng.u16(1..=2),
            http: pick(rng, &[80, 8080]),
        };
        endpoints.push(endpoint(Host::Pod(pod), &format!("10.244.0.{number}")));
    }
    Case {
        cluster,
        endpoints,
        text,
    }
}

impl Case {
    /// Adds a policy with so many values and keys that the import needs a shorter form of selectors. Returns whether
    /// that form leaves out the labels that only add access.
    pub fn pad(&mut self, rng: &mut Rng) -> bool {
        let values: Vec<_> = (0..40).map(|number| format!("v{number}")).collect();
        let test = json!({"key": pick(rng, &POD_KEYS), "operator": "In", "values": values});
        let mut peers = vec![json!({"podSelector": {"matchExpressions": [test]}})];
        let has_many_keys = rng.bool();
        for number in (0..70).filter(|_| has_many_keys) {
            peers.push(json!({"podSelector": {"matchLabels": {format!("k{number}"): "a"}}}));
        }
        let mut padding = policy(rng, 99);
        padding["spec"] =
            json!({"podSelector": selector(rng, &POD_KEYS), "ingress": [{"from": peers}]});
        self.text += &format!("\n---\n{padding}");
        self.cluster.policies.push(padding);
        has_many_keys
    }

    /// The input with the pods of some endpoints.
    pub fn with_pods(&self, is_known: impl Fn(usize) -> bool) -> String {
        let mut text = self.text.clone();
        for (number, endpoint) in self.endpoints.iter().enumerate() {
            if let Host::Pod(pod) = &endpoint.host
                && is_known(number)
            {
                let metadata = json!({"namespace": pod.namespace, "name": format!("p{number}"), "labels": pod.labels});
                let spec = json!({"containers": [{"ports": [{"name": "http", "containerPort": pod.http}]}]});
                let pod =
                    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
                text += &format!("\n---\n{pod}");
            }
        }
        text
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

fn labels(rng: &mut Rng, keys: &[&str]) -> Labels {
    let label =
        |key: &&str| (rng.u8(..4) != 0).then(|| (key.to_string(), pick(rng, &VALUES).to_owned()));
    keys.iter().filter_map(label).collect()
}

/// Sets a field to a list, which may also be missing, null or empty.
fn list(rng: &mut Rng, object: &mut Value, key: &str, mut item: impl FnMut(&mut Rng) -> Value) {
    object[key] = match rng.u8(..12) {
        0 | 1 => return,
        2 => Value::Null,
        3 => json!([]),
        _ => (0..rng.usize(1..4)).map(|_| item(rng)).collect(),
    };
}

fn policy(rng: &mut Rng, number: usize) -> Value {
    let mut spec = json!({"podSelector": selector(rng, &POD_KEYS)});
    list(rng, &mut spec, "policyTypes", |rng| {
        json!(pick(rng, &["Ingress", "Egress"]))
    });
    for (rules, peers) in [("ingress", "from"), ("egress", "to")] {
        list(rng, &mut spec, rules, |rng| {
            let mut rule = json!({});
            list(rng, &mut rule, peers, peer);
            list(rng, &mut rule, "ports", port);
            rule
        });
    }
    let metadata = json!({"name": format!("p{number}"), "namespace": pick(rng, &NAMESPACES[..3])});
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec})
}

fn selector(rng: &mut Rng, keys: &[&str]) -> Value {
    let (mut selector, mut expressions) = (json!({}), Vec::new());
    for _ in 0..pick(rng, &[0, 1, 1, 1, 2, 3]) {
        let key = pick(rng, keys);
        let values = if key == NAME {
            &NAMESPACES[..4]
        } else {
            &VALUES[..4]
        };
        match pick(rng, &["", "", "", "In", "NotIn", "Exists", "DoesNotExist"]) {
            "" => selector["matchLabels"][key] = json!(pick(rng, values)),
            operator @ ("In" | "NotIn") => {
                let values = [pick(rng, values), pick(rng, values)];
                expressions.push(json!({"key": key, "operator": operator, "values": values}));
            }
            operator => expressions.push(json!({"key": key, "operator": operator})),
        }
    }
    if !expressions.is_empty() {
        selector["matchExpressions"] = expressions.into();
    }
    selector
}

fn peer(rng: &mut Rng) -> Value {
    let keys = [NAME, NAME, NAME, NAMESPACE_KEYS[0], NAMESPACE_KEYS[1]];
    match rng.u8(..7) {
        0..3 => json!({"podSelector": selector(rng, &POD_KEYS)}),
        3 => json!({"namespaceSelector": selector(rng, &keys), "podSelector": null}),
        4 | 5 => {
            json!({"namespaceSelector": selector(rng, &keys), "podSelector": selector(rng, &POD_KEYS)})
        }
        _ => {
            let (cidr, exceptions) = pick(rng, &BLOCKS);
            let except: Vec<_> = exceptions.iter().filter(|_| rng.bool()).collect();
            json!({"ipBlock": {"cidr": cidr, "except": except}})
        }
    }
}

fn port(rng: &mut Rng) -> Value {
    let (a, b) = (pick(rng, &RULE_PORTS), pick(rng, &RULE_PORTS));
    let mut port = match rng.u8(..60) {
        0 => json!({"port": "http"}),
        1..8 => json!({}),
        8..24 => json!({"port": a.min(b), "endPort": a.max(b)}),
        _ => json!({"port": a}),
    };
    if rng.u8(..3) != 0 {
        port["protocol"] = json!(pick(rng, &["TCP", "UDP", "SCTP"]));
    }
    port
}
