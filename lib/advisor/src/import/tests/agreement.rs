// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine's verdicts under imported policies with those of the independent evaluator.

use dsi_engine::Peer;
use dsp_schema::analysis::Compiled;
use fastrand::Rng;

use super::{
    compare_generated, compile,
    engine::{self, End},
    evaluator::{Connection, Endpoint, Host},
    generator::{self, PORTS},
    run,
};
use crate::import::Settings;

fn end(compiled: &Compiled, endpoint: &Endpoint) -> End<'static> {
    let peer = match &endpoint.host {
        Host::External => Peer::OUTSIDE,
        Host::Node(node) => engine::node(*node),
        Host::Pod(pod) => {
            let labels: Vec<_> = pod.labels.iter().map(|(key, it)| (&**key, &**it)).collect();
            engine::pod(compiled, &pod.namespace, &labels, pod.node)
        }
    };
    End {
        peer,
        address: endpoint.address,
        name: None,
    }
}

/// Compares the engine's verdicts with the evaluator's for one random cluster. Returns how many denied and how many
/// allowed connections had to agree and did.
fn compare(seed: u64) -> [usize; 2] {
    let rng = &mut Rng::with_seed(seed);
    let case = generator::case(rng);
    let options = Settings {
        allow_from_nodes: rng.u8(..4) == 0,
        allow_within_zones: rng.u8(..4) == 0,
        ..Settings::default()
    };
    let imported = run(&case.text, &options)
        .unwrap_or_else(|error| panic!("seed {seed}: {error}\n{}", case.text));
    let compiled = compile(&imported);
    let policy = compiled.policy();
    let listed = |code| {
        imported
            .remarks
            .not_expressed
            .iter()
            .any(|gap| gap.code == code)
    };
    let is_widened = !imported.remarks.widened.is_empty();
    let ends: Vec<_> = case
        .endpoints
        .iter()
        .map(|it| (it, end(&compiled, it)))
        .collect();
    let mut equal = [0, 0];
    for (&(from, source), &(to, target)) in
        ends.iter().flat_map(|a| ends.iter().map(move |b| (a, b)))
    {
        let (client, server) = (source.peer, target.peer);
        if client == Peer::OUTSIDE && server == Peer::OUTSIDE {
            continue;
        }
        // A reported gap or an import option excuses differing verdicts only for the connections that it affects.
        let is_internal = client != Peer::OUTSIDE && server != Peer::OUTSIDE;
        let (from_node, own_node, between_pods) = match (&from.host, &to.host) {
            (Host::Node(node), Host::Pod(pod)) => (true, *node == pod.node, false),
            (Host::Pod(_), Host::Pod(_)) => (false, false, true),
            _ => (false, false, false),
        };
        let may_be_wider = is_widened
            && (options.allow_from_nodes && from_node
                || options.allow_within_zones
                    && between_pods
                    && client.scid == server.scid
                    && (listed("namespace-labels") || !case.cluster.tells_apart([from, to])));
        let may_be_narrower = from == to && listed("localhost")
            || own_node && listed("own-node")
            || between_pods && listed("namespace-labels")
            || is_internal && listed("cluster-addresses");
        for protocol in ["TCP", "TCP", "UDP", "UDP", "SCTP"] {
            let port = PORTS[rng.usize(..PORTS.len())];
            let connection = Connection {
                from,
                to,
                protocol,
                port,
            };
            let expected = case.cluster.allows(connection);
            let actual = engine::allows(&policy, source, target, protocol, port);
            let is_named =
                matches!(&to.host, Host::Pod(pod) if pod.http == port) && listed("named-port");
            let is_excused = if actual {
                may_be_wider
            } else {
                may_be_narrower || is_named
            };
            assert!(
                actual == expected || is_excused,
                "seed {seed}: expected {expected} for {connection:?}\n{}\n{}",
                case.text,
                imported.document
            );
            equal[usize::from(actual)] += usize::from(!is_excused);
        }
    }
    equal
}

#[test]
fn imported_policies_agree_with_the_evaluator() {
    compare_generated(compare);
}
