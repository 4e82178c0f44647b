//! Tests of what a manager is sent, and in which order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::v1::{self, to_manager};
use tokio::sync::{mpsc, watch};
use tonic::Status;
use uuid::Uuid;

use super::lifecycle::OUT_QUEUE;
use super::outbound::send;
use super::pacing::Pacer;
use super::progress::{Due, Policy, SentState};
use crate::audit::{Audit, AuditLimits};
use crate::clock::Clock;
use crate::context::Context;
use crate::distribution::contacts::Contacts;
use crate::distribution::delivery::Deliveries;
use crate::distribution::encode::Encoded;
use crate::distribution::label_keys::{self, SipHash};
use crate::distribution::limits::ConcurrencyLimits;
use crate::distribution::node_map::{NodeMapHistory, Tag};
use crate::distribution::registry::ManagerRegistry;
use crate::metrics::Metrics;
use crate::state::zone_quarantine::ZoneQuarantines;
use crate::state::{
    Canary, Change, Cluster, Deadline, KeyEpochs, Node, NodeSecret, Pending, PolicyRecord,
    Standing, State,
};
use crate::store::tests::slow_store::SlowStore;

/// A manager that has the node map and a policy.
fn has(node_map_version: Option<u64>, policy_version: u64) -> SentState {
    SentState {
        node_map_version,
        peers: Tag::default(),
        policy_version,
        rollback: 0,
        signers_version: 0,
        base: Some(policy_version),
        as_delta: None,
        has_relay: false,
        missed: false,
    }
}

fn state(nodes: u32, policy: u64) -> State {
    let mut state = State::new(Cluster {
        name: "t".into(),
        uuid: Uuid::from_u128(1),
        anchor_der: vec![],
    });
    for snid in 1..=nodes {
        for change in joined(snid) {
            state.absorb(change);
        }
    }
    if policy > 0 {
        state.absorb(Change::PutPolicy(record(policy)));
    }
    state
}

fn joined(snid: u32) -> [Change; 2] {
    let node = Node {
        name: format!("n{snid}"),
        snid,
        addresses: vec![[192, 0, 2, snid as u8].into()],
        secrets: BTreeMap::from([(1, NodeSecret::new([snid as u8; 16]))]),
        joined_unix_ms: 0,
        demands: Default::default(),
        verifies_epoch: 0,
        sends_epoch: 0,
        phase: dsi_engine::Phase::Execution,
        quarantine: None,
        certificate: None,
    };
    [Change::PutNode(node), Change::NodeMapVersion(snid.into())]
}

fn record(version: u64) -> PolicyRecord {
    PolicyRecord {
        version,
        enforcing: true,
        label: String::new(),
        comment: String::new(),
        applied_by: String::new(),
        applied_unix_ms: 0,
        rules: 0,
        image_bytes: 0,
        source_sha256: [0; 32],
        signers_version: 0,
        standing: Standing::Plain,
        quarantine: false,
    }
}

#[test]
fn pending_policy_is_never_sent_without_its_rollback_policy() {
    let mut state = state(1, 5);
    let pending = Pending {
        version: 6,
        way_back: 7,
        deadline: Deadline {
            boot: "1".into(),
            since_boot_ms: 1,
        },
        canary: None,
    };
    for change in [
        Change::PutPolicy(record(6)),
        Change::PutPolicy(record(7)),
        Change::Pending(Some(pending.clone())),
    ] {
        state.absorb(change);
    }
    let due = |sent: SentState| sent.due(&state, 1);
    let trial = Some(Due::Policy(Policy::Trial(pending)));
    assert_eq!(due(has(Some(1), 5)), trial);
    // The manager has the policy, but has lost the rollback policy.
    assert_eq!(due(has(Some(1), 6)), trial);
    let whole = SentState {
        rollback: 7,
        ..has(Some(1), 6)
    };
    assert_eq!(due(whole), None);
    // Nodes outside the canary do not get the pending policy.
    let canary = Pending {
        canary: Some(Canary {
            nodes: [2].into(),
            abandon_after: 0,
        }),
        ..state.pending().unwrap().clone()
    };
    let mut with_canary = state.clone();
    with_canary.absorb(Change::Pending(Some(canary.clone())));
    assert_eq!(with_canary.newest_policy(), 5);
    assert_eq!(has(Some(1), 5).due(&with_canary, 1), None);
    assert_eq!(
        has(Some(1), 4).due(&with_canary, 1),
        Some(Due::Policy(Policy::Plain(5)))
    );
    // A node outside the canary that was offline never gets an unused rollback policy.
    let mut unneeded = with_canary.clone();
    unneeded.absorb(Change::PutPolicy(PolicyRecord {
        standing: Standing::WayBack {
            of: 4,
            taken: false,
        },
        ..record(5)
    }));
    let offline = has(Some(1), 2);
    assert_eq!(offline.due(&unneeded, 1), None);
    unneeded.absorb(Change::PutPolicy(record(3)));
    assert_eq!(
        offline.due(&unneeded, 1),
        Some(Due::Policy(Policy::Plain(3)))
    );
    let second = has(Some(1), 5).due(&with_canary, 2);
    assert_eq!(second, Some(Due::Policy(Policy::Trial(canary))));
    // The manager has already rolled back.
    assert_eq!(due(has(Some(1), 7)), None);
    // After the rollback, all managers get the rollback policy.
    state.absorb(Change::Pending(None));
    for (version, due) in [(5, 7), (6, 7)] {
        let sent = has(Some(1), version);
        assert_eq!(sent.due(&state, 1), Some(Due::Policy(Policy::Plain(due))));
    }
}

/// A manager with policy 1 that is being sent policy 2, which has to be confirmed. The rollback policy is 3.
struct PendingDelivery {
    store: Arc<SlowStore>,
    received: mpsc::Receiver<Result<Encoded, Status>>,
    missed: watch::Sender<u64>,
    limits: Arc<ConcurrencyLimits>,
    _directory: tempfile::TempDir,
}

impl PendingDelivery {
    async fn start() -> Self {
        Self::with(None).await
    }

    /// With `contacts`, the manager gets label keys on demand.
    async fn with(contacts: Option<Arc<Contacts>>) -> Self {
        let store = Arc::new(SlowStore::new(3, |_| String::new()));
        let clock = Clock::system();
        let pending = Pending {
            version: 2,
            way_back: 3,
            deadline: clock.deadline(Duration::from_secs(3600)),
            canary: None,
        };
        store.change(
            joined(1)
                .into_iter()
                .chain([Change::Pending(Some(pending))]),
        );
        let directory = tempfile::tempdir().unwrap();
        let metrics = Metrics::new().0;
        let limits = AuditLimits {
            ring: 1,
            file_bytes: 1 << 20,
        };
        let history = crate::history::History::open(directory.path());
        let context = Context {
            vitals: Default::default(),
            introductions: Arc::default(),
            scopes: Arc::default(),
            changes: Arc::new(NodeMapHistory::new(if contacts.is_some() {
                0
            } else {
                100
            })),
            limits: Arc::default(),
            reports: Arc::default(),
            inspections: Arc::default(),
            zones: Arc::default(),
            hosts: Arc::default(),
            pods: Arc::default(),
            snapshots: Arc::default(),
            presence: Arc::default(),
            trust_domains: watch::Sender::default(),
            store: store.clone(),
            deliveries: Deliveries::new(store.clone(), metrics.clone(), Duration::MAX),
            managers: ManagerRegistry::new(metrics.clone()),
            key_lease: Duration::ZERO,
            fail_safe_ports: Arc::default(),
            audit: Audit::start(directory.path(), &limits, history.clone(), metrics).unwrap(),
            history,
            clock,
        };
        let (outgoing, received) = mpsc::channel(OUT_QUEUE);
        let (missed, misses) = watch::channel(0);
        let limits = context.limits.clone();
        let sent = has(Some(1), 1);
        tokio::spawn(async move {
            send(
                &context,
                1,
                sent,
                &contacts.unwrap_or_default(),
                misses,
                &outgoing,
            )
            .await;
        });
        store.until_asked(1).await;
        Self {
            store,
            received,
            missed,
            limits,
            _directory: directory,
        }
    }

    async fn received(&mut self) -> to_manager::Body {
        let received = dsi_testing::within("something is sent", self.received.recv()).await;
        let received = received.unwrap().unwrap();
        received.read()
    }
}

#[tokio::test]
async fn policy_rolled_back_while_its_message_is_built_is_not_sent() {
    let mut manager = PendingDelivery::start().await;
    manager.store.open();
    let to_manager::Body::Trial(trial) = manager.received().await else {
        panic!("it is due")
    };
    assert_eq!((trial.deltas[0].version, trial.deltas[1].version), (2, 3));

    let mut manager = PendingDelivery::start().await;
    manager.store.change([Change::Pending(None)]);
    manager.store.open();
    let to_manager::Body::PolicyDelta(delta) = manager.received().await else {
        panic!("it does not have to be confirmed any more")
    };
    assert_eq!((delta.base_version, delta.version), (1, 3));
}

#[tokio::test]
async fn other_nodes_do_not_wait_behind_a_policy_whose_message_is_made() {
    let mut manager = PendingDelivery::start().await;
    manager.store.change(joined(2));
    let to_manager::Body::Peers(peers) = manager.received().await else {
        panic!("the policy's files cannot be read yet")
    };
    assert_eq!(peers.map().unwrap().nodes.len(), 2);
    manager.store.open();
    assert!(matches!(
        manager.received().await,
        to_manager::Body::Trial(_)
    ));
    // The manager could not use the delta.
    manager.missed.send_replace(2);
    let to_manager::Body::Trial(trial) = manager.received().await else {
        panic!("it is due again")
    };
    assert!(trial.deltas.is_empty() && trial.policy.is_some());
}

#[tokio::test]
async fn contact_waits_neither_for_a_policy_nor_for_the_keys_of_other_managers() {
    let contacts = Arc::new(Contacts::default());
    let mut manager = PendingDelivery::with(Some(contacts.clone())).await;
    let limits = manager.limits.clone();
    limits.keys.forget_permits(usize::MAX);
    manager.store.change(joined(2));
    for expected in [vec![], vec![2]] {
        contacts.request(&expected);
        let to_manager::Body::Peers(peers) = manager.received().await else {
            panic!("the policy's files cannot be read yet")
        };
        let keyed: Vec<_> = peers.keys[0].send.iter().map(|key| key.snid).collect();
        assert_eq!(keyed, expected);
    }
    manager.store.open();
    assert!(matches!(
        manager.received().await,
        to_manager::Body::Trial(_)
    ));
}

#[test]
fn unusable_delta_is_ignored_after_another_policy_was_sent_whole() {
    let state = state(1, 3);
    let mut sent = has(Some(1), 1);
    let (delta, whole) = (Some(true), Some(false));
    sent.policy_sent(&Policy::Plain(2), delta);
    sent.policy_sent(&Policy::Plain(3), whole);
    sent.lacks(2);
    assert_eq!((sent.due(&state, 1), sent.base()), (None, Some(3)));
    sent.policy_sent(&Policy::Plain(3), delta);
    sent.lacks(3);
    let due = Some(Due::Policy(Policy::Plain(3)));
    assert_eq!((sent.due(&state, 1), sent.base()), (due, None));
    // A policy that could not be sent does not become the base for deltas.
    let mut sent = has(Some(1), 1);
    sent.policy_sent(&Policy::Plain(3), None);
    assert_eq!((sent.due(&state, 1), sent.base()), (None, Some(1)));
}

#[test]
fn new_session_gets_peers_first_then_the_policy_then_nothing() {
    let state = state(2, 5);
    let mut sent = has(None, 0);
    assert_eq!(sent.due(&state, 1), Some(Due::Peers));
    sent.node_map_version = Some(2);
    assert_eq!(sent.due(&state, 1), Some(Due::Policy(Policy::Plain(5))));
    sent.policy_version = 5;
    assert_eq!(sent.due(&state, 1), None);
}

#[test]
fn burst_of_joins_is_merged_and_a_policy_waits_for_one_node_map() {
    let (start, mut sent) = (Instant::now(), has(Some(1), 5));
    let mut pacer = Pacer::new(start);
    let mut step = |now, nodes, policy| {
        let state = state(nodes, policy);
        let due = pacer.due(pacer.pause(now).is_some(), &sent, &state, 1);
        match &due {
            Some(Due::Peers) => {
                pacer.count(now, &sent, &state, 1);
                sent.node_map_version = Some(nodes.into());
            }
            Some(Due::Policy(policy)) => sent.policy_sent(policy, Some(true)),
            _ => {}
        }
        due
    };
    let updates = (2..100).filter_map(|nodes| step(start, nodes, 5));
    assert_eq!(updates.count(), 4);
    assert_eq!(step(start, 100, 6), Some(Due::Peers));
    assert_eq!(step(start, 101, 6), Some(Due::Policy(Policy::Plain(6))));
    assert_eq!(step(start, 102, 6), None);
    let later = start + Duration::from_millis(500);
    assert_eq!(step(later, 102, 6), Some(Due::Peers));
    assert_eq!(step(later, 103, 6), None);
}

#[test]
fn zone_quarantine_does_not_wait_for_the_end_of_a_pause() {
    let (pacer, sent) = (Pacer::new(Instant::now()), has(Some(2), 5));
    let due_with_quarantine_of = |version| {
        let mut state = state(3, 5);
        state.absorb(Change::ZoneQuarantines(ZoneQuarantines {
            version,
            ..ZoneQuarantines::default()
        }));
        pacer.due(true, &sent, &state, 1)
    };
    assert_eq!(due_with_quarantine_of(3), Some(Due::Peers));
    assert_eq!(due_with_quarantine_of(2), None, "the manager has it");
}

#[tokio::test]
async fn last_join_of_a_burst_arrives_without_a_further_change() {
    let mut manager = PendingDelivery::start().await;
    for snid in 2..=7 {
        manager.store.change(joined(snid));
        let to_manager::Body::Peers(peers) = manager.received().await else {
            panic!("the policy's files cannot be read yet")
        };
        assert_eq!(peers.map().unwrap().nodes.last().unwrap().snid, snid);
    }
}

#[test]
fn manager_that_has_the_policy_or_a_newer_one_is_not_sent_it() {
    let state = state(1, 5);
    for policy_version in [5, 6] {
        assert_eq!(has(Some(1), policy_version).due(&state, 1), None);
    }
}

fn keys_of(state: &State, snid: u32) -> Option<Vec<v1::Keys>> {
    let all: Vec<_> = state.admitted().collect();
    Some(label_keys::read(&label_keys::keys_of(state, snid, &all)?))
}

#[test]
fn keys_are_used_only_for_nodes_that_are_known_to_have_them() {
    let mut state = state(3, 0);
    let node = |state: &State, snid: u32, verifies_epoch| {
        let mut node = state.nodes()[&snid].clone();
        let secret = NodeSecret::new([0x20 | snid as u8; 16]);
        node.secrets.insert(2, secret);
        node.verifies_epoch = verifies_epoch;
        Change::PutNode(node)
    };
    let epochs = |active, next| {
        Change::KeyEpochs(KeyEpochs {
            active,
            next,
            renewal: None,
        })
    };
    for (snid, verifies) in [(1, 2), (2, 2), (3, 1)] {
        state.absorb(node(&state, snid, verifies));
    }
    let received = |state: &State| -> Vec<(u32, bool, Vec<u32>)> {
        let keys = keys_of(state, 1).unwrap();
        let to = |keys: &v1::Keys| keys.send.iter().map(|pair| pair.snid).collect();
        keys.iter()
            .map(|keys| (keys.epoch, keys.active, to(keys)))
            .collect()
    };
    state.absorb(epochs(1, Some(2)));
    assert_eq!(
        received(&state),
        [(1, true, vec![2, 3]), (2, false, vec![])]
    );
    state.absorb(epochs(2, None));
    assert_eq!(
        received(&state),
        [(2, true, vec![2]), (1, false, vec![2, 3])]
    );
    state.absorb(node(&state, 3, 2));
    assert_eq!(
        received(&state),
        [(2, true, vec![2, 3]), (1, false, vec![2, 3])]
    );
}

#[test]
fn sender_and_receiver_derive_the_same_pair_key_and_no_other() {
    let state = state(3, 0);
    let keys = |snid| keys_of(&state, snid).unwrap().remove(0);
    let send = |from: u32, to: u32| {
        keys(from)
            .send
            .iter()
            .find(|key| key.snid == to)
            .unwrap()
            .key
            .clone()
    };
    let secret: [u8; 16] = keys(2).receive_secret.try_into().unwrap();
    let derived =
        dsi_engine::label::pair_key::<SipHash>(&secret, dsi_engine::SnId::node(1).unwrap());
    assert_eq!(send(1, 2), derived);
    assert_ne!(send(1, 2), send(2, 1), "keys are directed");
    assert_ne!(send(1, 2), send(3, 2), "each sender has its own");
    assert!(keys_of(&state, 9).is_none());
}
