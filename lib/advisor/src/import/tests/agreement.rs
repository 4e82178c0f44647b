// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine's verdicts under imported policies with those of the independent evaluator.

use dsi_engine::{
    Image, Peer, Policy, Remote, ScId, SnId,
    container::{self, Container, Placement},
    outside::Address,
};
use fastrand::Rng;

use super::{
    compile,
    evaluator::{Connection, Endpoint, Host},
    generator::{self, PORTS},
    run,
};
use crate::import::Options;

/// The source port of every client in the test. No rule names this port.
const EPHEMERAL: u16 = 40_000;

fn peer(image: &Image<'_>, endpoint: &Endpoint) -> Peer {
    let (scid, node) = match &endpoint.host {
        Host::External => return Peer::OUTSIDE,
        Host::Node(node) => (ScId::DEFAULT, *node),
        Host::Pod(pod) => {
            let labels: Vec<_> = pod
                .labels
                .iter()
                .map(|(key, value)| (&**key, &**value))
                .collect();
            let container = Container {
                pod: Some(container::Pod {
                    namespace: &pod.namespace,
                    labels: &labels,
                }),
                ..Container::default()
            };
            match image.place(&container) {
                Placement::Zone { zone, .. } => (zone, pod.node),
                other => panic!("{pod:?}: {other:?}"),
            }
        }
    };
    Peer {
        scid,
        snid: SnId::from_u16(node),
    }
}

/// The engine's verdict. The reply to an allowed UDP request must pass too.
fn engine_allows(policy: &Policy<'_>, from: Peer, to: Peer, connection: Connection<'_>) -> bool {
    let (other, port, own_port) = match to == Peer::OUTSIDE {
        true => (connection.to, connection.port, EPHEMERAL),
        false => (connection.from, EPHEMERAL, connection.port),
    };
    let remote = Remote {
        address: Address::of(other.address),
        port,
        own_port,
    };
    if connection.protocol == "TCP" {
        return policy.network_connect(from, to, &remote).permit;
    }
    let request = policy.network_datagram(from, to, &remote).permit;
    let reply = policy
        .network_reply(to, from, &remote.back(from, to))
        .permit;
    assert!(reply || !request, "no reply to {connection:?}");
    request
}

/// Compares the engine's verdicts with the evaluator's for one random cluster. Returns how many denied and how many
/// allowed connections had to agree and did.
fn compare(seed: u64) -> [usize; 2] {
    let rng = &mut Rng::with_seed(seed);
    let case = generator::case(rng);
    let options = Options {
        namespace: None,
        allow_from_nodes: rng.u8(..4) == 0,
        allow_within_zones: rng.u8(..4) == 0,
    };
    let imported = run(&case.text, &options)
        .unwrap_or_else(|error| panic!("seed {seed}: {error}\n{}", case.text));
    let compiled = compile(&imported);
    let (image, policy) = (
        Image::validate(compiled.image()).unwrap(),
        compiled.policy(),
    );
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
        .map(|end| (end, peer(&image, end)))
        .collect();
    let mut equal = [0, 0];
    for (&(from, client), &(to, server)) in
        ends.iter().flat_map(|a| ends.iter().map(move |b| (a, b)))
    {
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
        for protocol in ["TCP", "TCP", "UDP", "UDP"] {
            let port = PORTS[rng.usize(..PORTS.len())];
            let connection = Connection {
                from,
                to,
                protocol,
                port,
            };
            let expected = case.cluster.allows(connection);
            let actual = engine_allows(&policy, client, server, connection);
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
    let cases = std::env::var("DSI_IMPORT_CASES").map_or(200, |cases| cases.parse().unwrap());
    let [denied, allowed] = (0..cases)
        .map(compare)
        .fold([0, 0], |sum, one| [sum[0] + one[0], sum[1] + one[1]]);
    println!("{cases} cases: {denied} denied and {allowed} allowed connections agree");
    assert!(
        denied > allowed / 20 && allowed > denied / 20,
        "{denied} {allowed}"
    );
}
