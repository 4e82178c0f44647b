//! Tests of the state machine. `World` simulates the kernel and the disk, and asserts the invariants at every step.

mod delivery;
mod kernel;
mod peers;
mod policy;
mod random;
mod rollback;
mod session;
mod storage;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use dsi_api::v1::{ToManager, from_manager, to_manager};
use dsi_bundle::signature::{self, Signer};
use dsi_netlink::{NetlinkError, Notice, Status};
use dsi_node::files::NodeDescription;
use dsp_schema::CompileInput;
use prost::Message as _;
use uuid::Uuid;

use super::*;
use crate::kernel::operations::{BroughtUp, Operation, OperationError, Outcome};
use crate::store::rollback::StoredRollback;

const SOURCE: &str = r#"<DSP xmlns="urn:dsi:dsp:1" version_label="t" mode="enforcing" default="deny">
<contexts><context ScID="10" name="a"/></contexts>
<rules><transition><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition></rules>
</DSP>"#;

const CLUSTER: Uuid = Uuid::from_u128(7);

fn bundle(signer: &Signer, version: u64, cluster: Uuid) -> v1::PolicyBundle {
    let document = dsp_schema::Policy::parse("t.xml", SOURCE.as_bytes()).unwrap();
    let input = CompileInput {
        cluster_uuid: *cluster.as_bytes(),
        version,
    };
    let image = document.compile(&input).unwrap();
    let signature = signature::sign_detached(signer, &image).unwrap();
    v1::PolicyBundle {
        version,
        image,
        source: SOURCE.into(),
        signature,
    }
}

fn node_map(version: u64, nodes: &[u32]) -> v1::Peers {
    let nodes = nodes.iter().map(|&snid| v1::Node {
        snid,
        addresses: vec![format!("192.0.2.{snid}")],
        ..v1::Node::default()
    });
    let map = v1::NodeMap {
        version,
        nodes: nodes.collect(),
        self_snid: 1,
        network: None,
    };
    v1::Peers {
        nodes: map.encode_to_vec().into(),
        self_snid: 1,
        ..v1::Peers::default()
    }
}

fn peers_message(peers: v1::Peers) -> ToManager {
    ToManager {
        body: Some(to_manager::Body::Peers(peers)),
    }
}

/// A whole node map without keys.
fn map(version: u64, nodes: &[u32]) -> ToManager {
    peers_message(node_map(version, nodes))
}

/// A whole node map with the keys of one epoch.
fn keyed_map(version: u64, nodes: &[u32], epoch: u32) -> ToManager {
    let keys = v1::Keys {
        epoch,
        receive_secret: vec![1; 16],
        active: true,
        ..v1::Keys::default()
    };
    peers_message(v1::Peers {
        keys: vec![keys],
        ..node_map(version, nodes)
    })
}

fn policy(bundle: v1::PolicyBundle) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::Policy(bundle)),
    })
}

/// The delta that a server sends to a node that has `base`.
fn delta(base: &v1::PolicyBundle, new: &v1::PolicyBundle) -> v1::PolicyDelta {
    dsi_bundle::delta::make(base.into(), new.into()).unwrap()
}

fn policy_delta(delta: v1::PolicyDelta) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::PolicyDelta(delta)),
    })
}

/// A state machine with a simulated kernel and disk, which execute its actions.
struct World {
    machine: Machine,
    signer: Signer,
    start: Instant,
    now: Instant,
    boot: u32,
    kernel: Option<Status>,
    kernel_refuses: Option<&'static str>,
    operation: Option<Operation>,
    disk_policy: u64,
    disk_bundle: Option<v1::PolicyBundle>,
    disk_rollback: Option<StoredRollback>,
    disk_full: bool,
    /// Whether the disk has the policy that was stored last.
    policy_stored: bool,
    /// The number of attempted writes to the simulated disk.
    writes: usize,
    /// The policy versions that the kernel may have only while a rollback policy is on disk.
    unconfirmed_versions: BTreeSet<u64>,
    disk_peers: u64,
    disk_stored_peers: StoredPeers,
    /// The peers that were last loaded into the kernel.
    peers: Option<Arc<Peers>>,
    connects: Vec<v1::Hello>,
    disconnects: usize,
    installed: Vec<u64>,
    ready: usize,
}

impl World {
    fn new() -> Self {
        let signer = signature::generate_signer("signer").unwrap();
        let now = Instant::now();
        let moment = Now {
            at: now,
            since_boot: Duration::ZERO,
        };
        Self {
            machine: machine(&signer, 0, moment),
            signer,
            start: now,
            now,
            boot: 0,
            kernel: Some(fresh_module()),
            kernel_refuses: None,
            operation: None,
            disk_policy: 0,
            disk_bundle: None,
            disk_rollback: None,
            disk_full: false,
            policy_stored: true,
            writes: 0,
            unconfirmed_versions: BTreeSet::new(),
            disk_peers: 0,
            disk_stored_peers: StoredPeers::default(),
            peers: None,
            connects: Vec::new(),
            disconnects: 0,
            installed: Vec::new(),
            ready: 0,
        }
    }

    /// The current time, on a host that booted when the world was created.
    fn moment(&self) -> Now {
        Now {
            at: self.now,
            since_boot: self.now - self.start,
        }
    }

    /// Kills and restarts the manager, which keeps only what is on disk.
    fn restart(&mut self) {
        self.operation = None;
        self.policy_stored = true;
        self.machine = machine(&self.signer, self.boot, self.moment());
        self.start(Stored {
            policy: self.disk_bundle.clone(),
            trial: self.disk_rollback.clone(),
            peers: self.disk_stored_peers.clone(),
            ..Stored::default()
        });
    }

    /// Reboots the host: the module is fresh, and the manager restarts.
    fn reboot(&mut self) {
        self.boot += 1;
        self.kernel = Some(fresh_module());
        self.restart();
    }

    /// A policy that requires confirmation, with its rollback policy.
    fn trial(&mut self, version: u64, left: Duration) -> v1::Trial {
        self.unconfirmed_versions.insert(version);
        v1::Trial {
            policy: Some(self.bundle(version)),
            way_back: Some(self.bundle(version + 1)),
            left_ms: left.as_millis().try_into().unwrap(),
            ..v1::Trial::default()
        }
    }

    fn try_out(&mut self, version: u64, left: Duration) {
        let trial = self.trial(version, left);
        self.feed(on_unconfirmed(trial));
    }

    /// Advances the time, and delivers every tick that falls due.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        self.settle();
        while self.machine.next_tick().is_some_and(|tick| tick <= end) {
            self.tick();
        }
        self.now = end;
        self.feed(Event::Tick);
        self.settle();
    }

    fn in_force(&self) -> u64 {
        self.kernel
            .as_ref()
            .map_or(0, |kernel| kernel.policy_version)
    }
}

fn on_unconfirmed(trial: v1::Trial) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::Trial(trial)),
    })
}

fn machine(signer: &Signer, boot: u32, now: Now) -> Machine {
    let node = NodeDescription {
        name: "munster".into(),
        snid: 1,
        cluster: CLUSTER,
        servers: vec!["ss.example".parse().unwrap()],
        addresses: vec!["192.0.2.1".parse().unwrap()],
    };
    let identity = Identity {
        node,
        anchor_der: signer.certificate_der().to_vec(),
    };
    Machine::new(identity, format!("{boot:08}"), Timing::default(), 1, now)
}

impl World {
    fn bundle(&self, version: u64) -> v1::PolicyBundle {
        bundle(&self.signer, version, CLUSTER)
    }

    fn feed(&mut self, event: Event) {
        let mut then = Vec::new();
        for action in self.machine.on(event, self.moment()) {
            match action {
                Action::StoreTrial(trial) => {
                    if !self.disk_full {
                        self.disk_rollback = Some(trial);
                    }
                    then.push(Event::TrialStored(match self.disk_full {
                        false => Ok(()),
                        true => Err("the disk is full".into()),
                    }));
                }
                Action::ForgetTrial => {
                    assert!(self.policy_stored, "what came instead is on the disk");
                    self.disk_rollback = None;
                }
                Action::Operate(operation) => {
                    assert!(
                        self.operation.replace(operation).is_none(),
                        "one operation at a time"
                    );
                }
                Action::Connect(hello) => self.connects.push(hello),
                Action::Fetch(_) => {}
                Action::Disconnect => self.disconnects += 1,
                Action::StorePolicy(policy) => {
                    assert!(policy.version() > self.disk_policy, "what is stored rises");
                    let kept = self.disk_rollback.as_ref();
                    let kept = kept.and_then(|trial| trial.way_back.as_ref());
                    assert!(
                        self.installed.contains(&policy.version())
                            || kept.is_some_and(|way_back| way_back.version == policy.version()),
                        "the kernel has taken what is stored, or it is a way back that it has gone beyond"
                    );
                    let stored = self.write();
                    self.policy_stored = stored.is_ok();
                    if stored.is_ok() {
                        self.disk_policy = policy.version();
                        self.disk_bundle = Some(policy.bundle().clone());
                    }
                    then.push(Event::Stored(StateFile::Policy, stored));
                }
                Action::StoreSigners(_) => {
                    let stored = self.write();
                    then.push(Event::Stored(StateFile::Signers, stored));
                }
                Action::StorePeers(peers) => {
                    let stored = self.write();
                    if stored.is_ok() {
                        self.disk_peers = peers.map.as_ref().map_or(0, |map| map.version);
                        self.disk_stored_peers = peers;
                    }
                    then.push(Event::Stored(StateFile::Peers, stored));
                }
                Action::Listen => {}
                Action::Ready => self.ready += 1,
            }
        }
        for event in then {
            self.feed(event);
        }
    }

    fn write(&mut self) -> Result<(), String> {
        self.writes += 1;
        match self.disk_full {
            false => Ok(()),
            true => Err("the disk is full".into()),
        }
    }

    /// Records that the kernel has installed a policy, and checks that any rollback policy was stored first.
    fn install(&mut self, version: u64) {
        let trial = self.disk_rollback.as_ref();
        assert!(
            !self.unconfirmed_versions.contains(&version)
                || trial.is_some_and(|trial| trial.version >= version),
            "the way back is on the disk before the kernel gets the policy"
        );
        self.installed.push(version);
    }

    /// Runs the pending kernel operation, and restarts the manager before it gets the outcome.
    fn execute_and_restart(&mut self) {
        let operation = self.operation.take().expect("something is under way");
        self.operate(operation);
        self.restart();
    }

    /// Runs the pending kernel operation, and all those that follow from it.
    fn settle(&mut self) {
        while let Some(operation) = self.operation.take() {
            let outcome = self.operate(operation);
            self.feed(Event::Kernel(outcome));
        }
    }

    fn operate(&mut self, operation: Operation) -> Outcome {
        let mut got = None;
        let outcome = self.carry_out(operation, &mut got);
        if let Some(version) = got {
            self.install(version);
        }
        outcome
    }

    fn carry_out(&mut self, operation: Operation, got: &mut Option<u64>) -> Outcome {
        let gone = || OperationError::from(NetlinkError::ModuleNotLoaded);
        match operation {
            Operation::BringUp { peers, policy, .. } => {
                self.peers.clone_from(&peers);
                Outcome::BroughtUp(match &mut self.kernel {
                    None => Err(gone()),
                    Some(kernel) => {
                        kernel.snid = 1;
                        kernel.cluster = Some(*CLUSTER.as_bytes());
                        if let Some(policy) =
                            policy.filter(|policy| policy.version() > kernel.policy_version)
                        {
                            kernel.policy_version = policy.version();
                            kernel.mode = Mode::Enforcing;
                            *got = Some(policy.version());
                        }
                        Ok(BroughtUp {
                            status: kernel.clone(),
                            taken: peers.map(|peers| peers.taken()),
                            relabelled: false,
                            configuration_fault: None,
                            peers_fault: None,
                            policy_fault: None,
                        })
                    }
                })
            }
            Operation::SetPeers(peers) => {
                self.peers = Some(peers.clone());
                let result = if self.kernel.is_some() {
                    Ok(())
                } else {
                    Err(gone())
                };
                Outcome::PeersSet(peers, result)
            }
            Operation::Install(policy) => {
                let result = match (&mut self.kernel, self.kernel_refuses) {
                    (None, _) => Err(gone()),
                    (Some(_), Some(why)) => Err(OperationError {
                        gone: false,
                        message: why.into(),
                    }),
                    (Some(kernel), None) => {
                        assert!(
                            policy.version() > kernel.policy_version,
                            "what the kernel is handed rises"
                        );
                        kernel.policy_version = policy.version();
                        kernel.mode = Mode::Enforcing;
                        *got = Some(policy.version());
                        Ok(kernel.clone())
                    }
                };
                Outcome::Installed(policy, result)
            }
            Operation::SetSigners(signers) => {
                Outcome::SignersSet(self.kernel.as_mut().ok_or_else(gone).map(|kernel| {
                    kernel.signers_version = signers.version();
                    kernel.clone()
                }))
            }
            Operation::Poll => Outcome::Polled(self.kernel.clone().ok_or_else(gone)),
        }
    }

    fn start(&mut self, stored: Stored) {
        self.feed(Event::Started(stored));
        self.settle();
    }

    fn started() -> Self {
        let mut world = Self::new();
        world.start(Stored::default());
        world.feed(Event::Connected);
        world
    }

    /// Lets time pass to the next tick.
    fn tick(&mut self) {
        self.now = self
            .machine
            .next_tick()
            .expect("something is waited for")
            .max(self.now);
        self.feed(Event::Tick);
        self.settle();
    }

    fn last_batch(&mut self) -> Option<v1::AuditBatch> {
        let mut last = None;
        while let Some(message) = self.machine.next_outgoing() {
            if let Some(from_manager::Body::Audit(batch)) = message.body {
                last = Some(batch);
            }
        }
        last
    }

    /// The policy version that the manager requests in full, and its last report.
    fn missed(&mut self) -> (Option<u64>, Option<v1::State>) {
        let (mut missed, mut last) = (None, None);
        while let Some(message) = self.machine.next_outgoing() {
            match message.body {
                Some(from_manager::Body::DeltaUnusable(unusable)) => {
                    missed = Some(unusable.version)
                }
                Some(from_manager::Body::State(state)) => last = Some(state),
                _ => {}
            }
        }
        (missed, last)
    }

    fn last_report(&mut self) -> Option<v1::State> {
        let mut last = None;
        while let Some(message) = self.machine.next_outgoing() {
            if let Some(from_manager::Body::State(state)) = message.body {
                last = Some(state);
            }
        }
        last
    }
}

/// Counts module loads, to give each a unique instance.
static LOADS: AtomicU64 = AtomicU64::new(1);

fn fresh_module() -> Status {
    Status {
        is_whole: true,
        module_version: "0.1.0".into(),
        mode: Mode::NoPolicy,
        policy_version: 0,
        policy_epoch: 0,
        snid: 0,
        cluster: None,
        key_epoch: 0,
        nodes: 0,
        tasks: 0,
        sockets: 0,
        anchor: false,
        hooks: vec![],
        counters: vec![],
        signers_version: 0,
        instance: LOADS.fetch_add(1, Ordering::Relaxed),
        phase: None,
    }
}

const MINUTE: Duration = Duration::from_secs(60);

/// A node that has installed policy 3 and then policy 5, which awaits confirmation.
fn waiting() -> World {
    let mut world = World::started();
    world.feed(policy(world.bundle(3)));
    world.settle();
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    assert!(world.disk_rollback.is_some());
    world
}
