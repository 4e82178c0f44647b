// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! Compares the engine's verdicts under imported policies with those of the independent evaluator.

use std::collections::BTreeSet;

use dsi_engine::Peer;
use dsp_schema::analysis::Compiled;
use fastrand::Rng;

use super::{
    compare_generated, compile,
    engine::{self, End},
    evaluator::{Connection, Endpoint, Host},
    generator::{self, Case, PORTS},
    run,
};
use crate::{
    import::{File, Imported, Settings, document::SECTION_END, drift::Cluster},
    policy::NamedPolicy,
};

/// `None` for a pod that cannot start.
fn end(compiled: &Compiled, endpoint: &Endpoint) -> Option<End<'static>> {
    let peer = match &endpoint.host {
        Host::External => Peer::OUTSIDE,
        Host::Node(node) => engine::node(*node),
        Host::Pod(pod) => {
            let labels: Vec<_> = pod.labels.iter().map(|(key, it)| (&**key, &**it)).collect();
            engine::started_pod(compiled, &pod.namespace, &labels, pod.node)?
        }
    };
    Some(End {
        peer,
        address: endpoint.address,
        name: None,
    })
}

/// A random cluster and the options of its import.
struct Trial {
    seed: u64,
    rng: Rng,
    case: Case,
    options: Settings,
    /// The endpoints that are pods and whose verdicts may be stricter, because the input has only other workloads.
    unknown: BTreeSet<usize>,
    /// Whether such a pod may share the zone of another application, or fail to start.
    is_lenient: bool,
}

impl Trial {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        Self {
            seed,
            case: generator::case(&mut rng),
            options: Settings {
                allow_from_nodes: rng.u8(..4) == 0,
                allow_within_zones: rng.u8(..4) == 0,
                ..Settings::default()
            },
            rng,
            unknown: BTreeSet::new(),
            is_lenient: false,
        }
    }

    /// The input has about half of the pods. All give the named port one number, which no import could know otherwise.
    fn with_workloads(seed: u64) -> Self {
        let mut trial = Self::new(seed);
        if seed.is_multiple_of(3) {
            trial.is_lenient = trial.case.pad(&mut trial.rng);
        }
        for (number, endpoint) in trial.case.endpoints.iter_mut().enumerate() {
            if let Host::Pod(pod) = &mut endpoint.host {
                pod.http = 80;
                trial.unknown.extend(trial.rng.bool().then_some(number));
            }
        }
        trial
    }

    fn import(&self, text: &str) -> Imported {
        run(text, &self.options)
            .unwrap_or_else(|error| panic!("seed {}: {error}\n{text}", self.seed))
    }

    fn import_known(&self) -> Imported {
        self.import(
            &self
                .case
                .with_pods(|number| !self.unknown.contains(&number)),
        )
    }
}

/// Compares the engine's verdicts with the evaluator's. Returns how many denied and how many allowed connections had to
/// agree and did.
fn compare(trial: Trial, imported: &Imported) -> [usize; 2] {
    let Trial {
        seed,
        mut rng,
        case,
        options,
        unknown,
        is_lenient,
    } = trial;
    let compiled = compile(imported);
    let policy = compiled.policy();
    let listed = |code| {
        imported
            .remarks
            .not_expressed
            .iter()
            .any(|gap| gap.code == code)
    };
    let is_widened = !imported.remarks.widened.is_empty();
    let mut ends = Vec::new();
    for (number, endpoint) in case.endpoints.iter().enumerate() {
        let is_known = !unknown.contains(&number);
        let end = end(&compiled, endpoint);
        assert!(
            end.is_some() || is_lenient && !is_known,
            "seed {seed}: {endpoint:?} cannot start"
        );
        ends.extend(end.map(|end| (endpoint, end, is_known)));
    }
    let mut equal = [0, 0];
    for (&(from, source, knows_client), &(to, target, knows_server)) in
        ends.iter().flat_map(|a| ends.iter().map(move |b| (a, b)))
    {
        let is_known = knows_client && knows_server;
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
                    && (listed("namespace-labels")
                        || is_lenient && !is_known
                        || !case.cluster.tells_apart([from, to])));
        let may_be_narrower = !is_known
            || from == to && listed("localhost")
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
    compare_generated(200, |seed| {
        let trial = Trial::new(seed);
        let imported = trial.import(&trial.case.text);
        compare(trial, &imported)
    });
}

#[test]
fn known_pods_get_their_verdicts_and_others_never_more() {
    compare_generated(60, |seed| {
        let trial = Trial::with_workloads(seed);
        let imported = trial.import_known();
        compare(trial, &imported)
    });
}

#[test]
fn the_lines_from_drift_give_new_pods_their_verdicts() {
    compare_generated(20, |seed| {
        let mut trial = Trial::with_workloads(seed);
        let earlier = trial.import_known().document;
        // The earlier pods must keep their zones when they are gone. Only they could give a named port its number.
        let has_named_port = trial.case.text.contains("http");
        let is_present = |number| has_named_port || trial.unknown.contains(&number);
        let text = trial.case.with_pods(is_present);
        let files = [File {
            name: "in.yaml".to_owned(),
            bytes: text.into_bytes(),
        }];
        let additions = |source: &str| {
            let model = dsp_schema::Policy::parse("p.xml", source.as_bytes()).unwrap();
            let policy = NamedPolicy::of("p.xml", source.into(), model).unwrap();
            let cluster = Cluster::read(&files, &trial.options, &policy).unwrap();
            let lines = cluster.imported().additions.clone();
            assert_eq!(
                lines.is_empty(),
                cluster.additions().is_empty(),
                "seed {seed}"
            );
            lines
        };
        let end = format!("<!-- {SECTION_END}");
        let document = earlier.replace(&end, &(additions(&earlier) + &end));
        assert_eq!(additions(&document), "", "seed {seed}");
        trial.unknown.clear();
        let imported = Imported {
            document,
            ..trial.import_known()
        };
        compare(trial, &imported)
    });
}
