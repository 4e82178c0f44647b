// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! NetworkPolicy as the Kubernetes documentation and API reference define it, for one connection in a known cluster. It
//! works on the raw objects and must not use anything of the importer.

use std::{collections::BTreeMap, net::IpAddr};

use serde_json::Value;

pub type Labels = BTreeMap<String, String>;

#[derive(Debug)]
pub struct Cluster {
    /// The labels of every namespace, including `kubernetes.io/metadata.name`.
    pub namespaces: BTreeMap<String, Labels>,
    pub policies: Vec<Value>,
}

#[derive(Debug, PartialEq)]
pub struct Pod {
    pub namespace: String,
    pub labels: Labels,
    pub node: u16,
    /// The number of the pod's TCP port named `http`.
    pub http: u16,
}

#[derive(Debug, PartialEq)]
pub enum Host {
    Pod(Pod),
    Node(u16),
    External,
}

#[derive(Debug, PartialEq)]
pub struct Endpoint {
    pub host: Host,
    pub address: IpAddr,
}

#[derive(Clone, Copy, Debug)]
pub struct Connection<'a> {
    pub from: &'a Endpoint,
    pub to: &'a Endpoint,
    pub protocol: &'a str,
    pub port: u16,
}

impl Cluster {
    pub fn allows(&self, connection: Connection<'_>) -> bool {
        let Connection { from, to, .. } = connection;
        // A pod cannot block access to itself.
        if from == to {
            return true;
        }
        let leaves = match &from.host {
            Host::Pod(pod) => self.side_allows(pod, "Egress", to, connection),
            _ => true,
        };
        let enters = match &to.host {
            Host::Pod(pod) => {
                from.host == Host::Node(pod.node)
                    || self.side_allows(pod, "Ingress", from, connection)
            }
            _ => true,
        };
        leaves && enters
    }

    /// Whether a policy selects only one of two pods, or a rule names either of them and no peer of it names both.
    pub fn tells_apart(&self, ends: [&Endpoint; 2]) -> bool {
        self.policies.iter().any(|policy| {
            let spec = &policy["spec"];
            let namespace = policy["metadata"]["namespace"].as_str().unwrap();
            let own = serde_json::json!({"podSelector": spec["podSelector"]});
            let mut lists = vec![std::slice::from_ref(&own)];
            for (side, rules, peers) in [("Ingress", "ingress", "from"), ("Egress", "egress", "to")]
            {
                let rules = items(&spec[rules]).iter().filter(|_| has_type(spec, side));
                lists.extend(rules.map(|rule| items(&rule[peers])));
            }
            lists.into_iter().any(|peers| {
                let selectors = peers.iter().filter(|peer| peer["ipBlock"].is_null());
                let named = |peer| {
                    ends.iter()
                        .filter(|it| self.is_peer(peer, namespace, it))
                        .count()
                };
                selectors.map(named).max() == Some(1)
            })
        })
    }

    fn side_allows(
        &self,
        pod: &Pod,
        side: &str,
        other: &Endpoint,
        connection: Connection<'_>,
    ) -> bool {
        let (rules, peers) = if side == "Ingress" {
            ("ingress", "from")
        } else {
            ("egress", "to")
        };
        let mut is_isolated = false;
        for policy in &self.policies {
            let spec = &policy["spec"];
            if !has_type(spec, side)
                || policy["metadata"]["namespace"] != *pod.namespace
                || !selects(&spec["podSelector"], &pod.labels)
            {
                continue;
            }
            is_isolated = true;
            for rule in items(&spec[rules]) {
                let (peers, ports) = (items(&rule[peers]), items(&rule["ports"]));
                if (peers.is_empty()
                    || peers
                        .iter()
                        .any(|peer| self.is_peer(peer, &pod.namespace, other)))
                    && (ports.is_empty() || ports.iter().any(|port| is_port(port, connection)))
                {
                    return true;
                }
            }
        }
        !is_isolated
    }

    fn is_peer(&self, peer: &Value, own_namespace: &str, other: &Endpoint) -> bool {
        let block = &peer["ipBlock"];
        if !block.is_null() {
            let is_excepted = items(&block["except"])
                .iter()
                .any(|cidr| contains(cidr, other.address));
            return contains(&block["cidr"], other.address) && !is_excepted;
        }
        let Host::Pod(pod) = &other.host else {
            return false;
        };
        let in_namespace = match &peer["namespaceSelector"] {
            Value::Null => pod.namespace == own_namespace,
            selector => selects(selector, &self.namespaces[&pod.namespace]),
        };
        in_namespace && selects(&peer["podSelector"], &pod.labels)
    }
}

fn has_type(spec: &Value, side: &str) -> bool {
    match items(&spec["policyTypes"]) {
        [] => side == "Ingress" || !items(&spec["egress"]).is_empty(),
        types => types.iter().any(|name| name == side),
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn selects(selector: &Value, labels: &Labels) -> bool {
    let mut wanted = selector["matchLabels"].as_object().into_iter().flatten();
    wanted.all(|(key, value)| labels.get(key).is_some_and(|own| value == own))
        && items(&selector["matchExpressions"])
            .iter()
            .all(|expression| {
                let own = labels.get(expression["key"].as_str().unwrap());
                let is_in = own.is_some_and(|own| {
                    items(&expression["values"])
                        .iter()
                        .any(|value| value == own)
                });
                match expression["operator"].as_str().unwrap() {
                    "In" => is_in,
                    "NotIn" => !is_in,
                    "Exists" => own.is_some(),
                    "DoesNotExist" => own.is_none(),
                    other => panic!("{other}"),
                }
            })
}

fn is_port(item: &Value, connection: Connection<'_>) -> bool {
    let port = u64::from(connection.port);
    item["protocol"].as_str().unwrap_or("TCP") == connection.protocol
        && match (&item["port"], &connection.to.host) {
            (Value::Null, _) => true,
            (Value::String(name), Host::Pod(pod)) => {
                name == "http" && connection.protocol == "TCP" && pod.http == connection.port
            }
            (Value::String(_), _) => false,
            (first, _) => {
                let first = first.as_u64().unwrap();
                first <= port && port <= item["endPort"].as_u64().unwrap_or(first)
            }
        }
}

fn contains(cidr: &Value, address: IpAddr) -> bool {
    let bits = |address| match address {
        IpAddr::V4(v4) => format!("4{:032b}", u32::from(v4)),
        IpAddr::V6(v6) => format!("6{:0128b}", u128::from(v6)),
    };
    let (network, length) = cidr.as_str().unwrap().split_once('/').unwrap();
    let length = 1 + length.parse::<usize>().unwrap();
    bits(address).starts_with(&bits(network.parse().unwrap())[..length])
}
