// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares generated tiers of Calico's policies with an evaluator that walks their rules for one connection.

use std::net::IpAddr;

use dsi_engine::Peer;
use fastrand::Rng;
use ipnet::IpNet;
use serde_json::{Value, json};

use super::{
    compare_generated, compile,
    engine::{self, End},
    run,
};
use crate::import::Settings;

/// A selector, and its meaning for a pod's namespace and label `app`.
type Selector = (&'static str, fn(&str, &str) -> bool);

const SELECTORS: [Selector; 7] = [
    ("all()", |_, _| true),
    ("app == 'web'", |_, app| app == "web"),
    ("app != \"db\"", |_, app| app != "db"),
    (
        "!has(app) || projectcalico.org/namespace in {'x'}",
        |namespace, app| app.is_empty() || namespace == "x",
    ),
    (
        "!(app not in {'web', 'db'} || projectcalico.org/namespace == 'x')",
        |namespace, app| !app.is_empty() && namespace != "x",
    ),
    // DSI cannot test the last two.
    ("app starts with 'w'", |_, app| app == "web"),
    (
        "!(app ends with 'b') && projectcalico.org/serviceaccount != 'x'",
        |namespace, app| app.is_empty() && namespace != "x",
    ),
];

/// Nested networks. The last one has some pods, which DSI cannot test.
const NETWORKS: [&str; 8] = [
    "0.0.0.0/0",
    "::/0",
    "198.51.100.0/24",
    "198.51.100.0/26",
    "198.51.100.7/32",
    "2001:db8::/32",
    "10.0.0.0/8",
    "10.244.1.0/24",
];
const OUTSIDE: [&str; 7] = [
    "198.51.100.7",
    "198.51.100.8",
    "198.51.100.200",
    "203.0.113.1",
    "10.1.1.1",
    "2001:db8::1",
    "2001:db9::1",
];
const NAME: &str = "api.example.com";
const SERVICES: [(&str, u16); 7] = [
    ("TCP", 80),
    ("TCP", 85),
    ("TCP", 443),
    ("UDP", 80),
    ("SCTP", 80),
    ("SCTP", 443),
    ("ping", 0),
];

#[derive(Clone, Copy, Debug)]
struct Endpoint {
    /// A pod's namespace and label `app`.
    pod: Option<(&'static str, &'static str)>,
    end: End<'static>,
}

fn rule(rng: &mut Rng, is_egress: bool, inexact: usize) -> Value {
    let action = ["Allow", "Allow", "Deny", "Pass"][rng.usize(..4)];
    let other = if is_egress { "destination" } else { "source" };
    let mut rule = json!({"action": action});
    let selector = SELECTORS[rng.usize(..5 + 2 * inexact)].0;
    let network = [NETWORKS[rng.usize(..7 + inexact)]];
    match rng.u8(..9) {
        0 | 1 => rule[other]["selector"] = selector.into(),
        2 => rule[other]["notSelector"] = selector.into(),
        3..=5 => rule[other]["nets"] = network.into(),
        6 => rule[other]["notNets"] = network.into(),
        7 if is_egress && action == "Allow" => rule[other]["domains"] = ["*.example.com"].into(),
        _ => {}
    }
    if rng.u8(..6) == 0 {
        rule[if is_egress { "source" } else { "destination" }]["selector"] = SELECTORS[1].0.into();
    }
    match rng.u8(..7) {
        0 => rule["notProtocol"] = ["TCP", "SCTP"][rng.usize(..2)].into(),
        1 => rule["protocol"] = "UDP".into(),
        kind @ 2..=4 => {
            rule["protocol"] = ["TCP", "TCP", "SCTP"][rng.usize(..3)].into();
            rule["destination"][if kind == 2 { "notPorts" } else { "ports" }] =
                [["80:80", "80:90", "85:443"][rng.usize(..3)]].into();
        }
        _ => {}
    }
    rule
}

/// Three tiers, in their order, each with its default action and its policies in their order.
fn tiers(rng: &mut Rng, inexact: usize) -> Vec<(&'static str, Vec<Value>)> {
    let tier = |tier| {
        let default = ["Deny", "Pass"][rng.usize(..2)];
        let policies = (0..rng.usize(1..3)).map(|order| {
            let [ingress, egress] = [false, true].map(|is_egress| Value::from_iter((0..rng.u8(..5)).map(|_| rule(rng, is_egress, inexact))));
            let types = [&["Ingress"][..], &["Egress"], &["Egress", "Ingress"]][rng.usize(..3)];
            let selector = SELECTORS[rng.usize(..5 + 2 * inexact)].0;
            json!({"tier": format!("t{tier}"), "order": order, "selector": selector, "types": types, "ingress": ingress, "egress": egress})
        });
        (default, policies.collect())
    };
    (0..3).map(tier).collect()
}

fn selects(selector: &Value, endpoint: &Endpoint) -> bool {
    let meaning = SELECTORS.iter().find(|it| selector == it.0).unwrap().1;
    endpoint
        .pod
        .is_some_and(|(namespace, app)| meaning(namespace, app))
}

fn matches(conditions: &Value, endpoint: &Endpoint, port: u16) -> bool {
    conditions
        .as_object()
        .into_iter()
        .flatten()
        .all(|(key, value)| {
            let (item, address) = (value[0].as_str().unwrap_or_default(), endpoint.end.address);
            match &**key {
                "selector" | "notSelector" => selects(value, endpoint) == (key == "selector"),
                "nets" | "notNets" => {
                    let network: IpNet = item.parse().unwrap();
                    network.addr().is_ipv4() == address.is_ipv4()
                        && network.contains(&address) == (key == "nets")
                }
                "domains" => endpoint.end.name.is_some(),
                _ => {
                    let (first, last) = item.split_once(':').unwrap();
                    (first.parse().unwrap()..=last.parse().unwrap()).contains(&port)
                        == (key == "ports")
                }
            }
        })
}

/// The verdict at the client if `is_egress`, and otherwise at the server.
fn side_allows(
    tiers: &[(&str, Vec<Value>)],
    [from, to]: [&Endpoint; 2],
    (protocol, port): (&str, u16),
    is_egress: bool,
) -> bool {
    let (own, side, list) = if is_egress {
        (from, "Egress", "egress")
    } else {
        (to, "Ingress", "ingress")
    };
    for (default, policies) in tiers {
        let applies = |it: &&Value| {
            selects(&it["selector"], own) && it["types"].as_array().unwrap().contains(&side.into())
        };
        let policies: Vec<_> = policies.iter().filter(applies).collect();
        let first = policies
            .iter()
            .flat_map(|it| it[list].as_array().unwrap())
            .find(|rule| {
                (rule["protocol"].is_null() || rule["protocol"] == protocol)
                    && rule["notProtocol"] != protocol
                    && matches(&rule["source"], from, 0)
                    && matches(&rule["destination"], to, port)
            });
        match first.map_or(*default, |it| it["action"].as_str().unwrap()) {
            "Allow" => return true,
            "Deny" if !policies.is_empty() => return false,
            _ => {}
        }
    }
    true
}

/// Returns how many denied and how many allowed connections had to agree and did. `workloads` has the namespace and label
/// `app` of the input's pods.
fn compare(seed: u64, workloads: &[(&str, &str)]) -> [usize; 2] {
    let tiers = tiers(
        &mut Rng::with_seed(seed),
        usize::from(seed.is_multiple_of(3)),
    );
    let mut objects = Vec::new();
    let mut add = |kind, name: String, spec: &Value| {
        objects.push(json!({"apiVersion": "projectcalico.org/v3", "kind": kind, "metadata": {"name": name}, "spec": spec}))
    };
    // The names and the order of the input are opposite to the order of evaluation.
    for (order, (default, policies)) in tiers.iter().enumerate().rev() {
        add(
            "Tier",
            format!("t{order}"),
            &json!({"order": order as f64 + 0.5, "defaultAction": default}),
        );
        for (index, spec) in policies.iter().rev().enumerate() {
            add("GlobalNetworkPolicy", format!("p{index}-{order}"), spec);
        }
    }
    for (namespace, app) in workloads {
        let labels = Value::from_iter((!app.is_empty()).then_some(("app", *app)));
        let metadata = json!({"namespace": namespace, "labels": labels});
        objects.push(json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}));
    }
    let is_known =
        |end: &Endpoint| workloads.is_empty() || end.pod.is_none_or(|pod| workloads.contains(&pod));
    let text = Value::from(objects).to_string();
    let settings = Settings {
        pod_networks: vec!["10.244.0.0/16".parse().unwrap()],
        node_networks: vec!["172.18.0.0/16".parse().unwrap()],
        pods_only: ["*".into()].into(),
        ..Settings::default()
    };
    let imported = run(&text, &settings).unwrap_or_else(|it| panic!("seed {seed}: {it}\n{text}"));
    let compiled = compile(&imported);
    let endpoint = |pod, peer, address: &str, name| {
        let address: IpAddr = address.parse().unwrap();
        Endpoint {
            pod,
            end: End {
                peer,
                address,
                name,
            },
        }
    };
    let mut all = vec![endpoint(None, engine::node(2), "172.18.0.2", None)];
    for (namespace, app) in ["x", "y"]
        .into_iter()
        .flat_map(|it| ["", "web", "db"].map(|app| (it, app)))
    {
        let peer = engine::pod(&compiled, namespace, &[("app", app)][..app.len().min(1)], 1);
        all.push(endpoint(
            Some((namespace, app)),
            peer,
            if app == "db" {
                "10.244.1.1"
            } else {
                "10.244.2.1"
            },
            None,
        ));
    }
    all.extend(OUTSIDE.map(|it| endpoint(None, Peer::OUTSIDE, it, None)));
    all.extend([0, 2, 3, 5].map(|it| endpoint(None, Peer::OUTSIDE, OUTSIDE[it], Some(NAME))));
    let gaps: Vec<_> = (imported.remarks.not_expressed.iter())
        .filter(|it| it.location.is_some())
        .collect();
    let mut equal = [0, 0];
    for (from, to) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
        let is_outward = to.end.peer == Peer::OUTSIDE;
        let is_excused = !is_known(from)
            || !is_known(to)
            || gaps
                .iter()
                .any(|it| it.code != "name-order" || to.end.name.is_some());
        for service in SERVICES
            .into_iter()
            .filter(|it| from.pod.or(to.pod).is_some() && (it.0 != "ping" || is_outward))
        {
            // Host names open no SCTP.
            let is_excused = is_excused || service.0 == "SCTP" && to.end.name.is_some();
            let expected = [true, false]
                .into_iter()
                .all(|it| side_allows(&tiers, [from, to], service, it));
            let actual = engine::allows(&compiled.policy(), from.end, to.end, service.0, service.1);
            assert!(
                actual == expected || expected && is_excused,
                "seed {seed}: expected {expected} for {service:?} from {from:?} to {to:?}\n{text}\n{}",
                imported.document
            );
            equal[usize::from(actual)] += usize::from(!is_excused);
        }
    }
    equal
}

#[test]
fn ordered_rules_agree_with_the_evaluator_and_are_never_wider() {
    compare_generated(200, |seed| compare(seed, &[]));
}

#[test]
fn ordered_rules_are_never_wider_for_pods_that_the_input_lacks() {
    compare_generated(60, |seed| {
        let mut pods = ["", "web", "db"]
            .map(|app| [("x", app), ("y", app)])
            .concat();
        let mut rng = Rng::with_seed(!seed);
        rng.shuffle(&mut pods);
        pods.truncate(rng.usize(1..=4));
        pods.extend(rng.bool().then_some(("kube-system", "")));
        compare(seed, &pods)
    });
}
