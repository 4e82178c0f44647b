//! The machine against every story that matters, and against random ones.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use dsi_proto::netlink::{NetlinkError, Status};
use dsi_proto::signature::{self, Signer};
use dsp_schema::CompileInput;
use proptest::prelude::*;
use prost::Message as _;
use uuid::Uuid;

use super::*;
use crate::persist::NodeDescription;

const SOURCE: &str = r#"<DSP xmlns="urn:dsi:dsp:1" version_label="t" mode="enforcing" default="deny">
<contexts><context ScID="10" name="a"/></contexts>
<rules><transition><parent_ScID>2</parent_ScID><binary_ScID>10</binary_ScID><new_ScID>10</new_ScID></transition></rules>
</DSP>"#;

const CLUSTER: Uuid = Uuid::from_u128(7);

fn bundle(signer: &Signer, version: u64, cluster: Uuid) -> v1::PolicyBundle {
    let document = dsp_schema::parse("t.xml", SOURCE.as_bytes()).unwrap();
    let input = CompileInput {
        cluster_uuid: *cluster.as_bytes(),
        version,
    };
    let image = dsp_schema::compile(&document, &input).unwrap();
    let signature = signature::sign_detached(signer, &image).unwrap();
    v1::PolicyBundle {
        version,
        image,
        source: SOURCE.into(),
        signature,
    }
}

fn map(version: u64, nodes: &[u32]) -> ToManager {
    let nodes = nodes.iter().map(|&snid| v1::Node {
        snid,
        addresses: vec![format!("192.0.2.{snid}")],
        ..v1::Node::default()
    });
    let map = v1::NodeMap {
        version,
        nodes: nodes.collect(),
        self_snid: 1,
    };
    ToManager {
        body: Some(to_manager::Body::Nodes(map)),
    }
}

fn keys(epoch: u32) -> ToManager {
    let keys = v1::Keys {
        epoch,
        receive_secret: vec![1; 16],
        send: vec![],
        active: true,
    };
    ToManager {
        body: Some(to_manager::Body::Keys(keys)),
    }
}

fn policy(bundle: v1::PolicyBundle) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::Policy(bundle)),
    })
}

/// What the server sends to one that has `base`.
fn delta(base: &v1::PolicyBundle, new: &v1::PolicyBundle) -> v1::PolicyDelta {
    dsi_proto::delta::make(base.into(), new.into()).unwrap()
}

fn policy_delta(delta: v1::PolicyDelta) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::PolicyDelta(delta)),
    })
}

/// A machine with a world around it that does what the machine says.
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
    disk_trial: Option<StoredTrial>,
    disk_full: bool,
    /// Whether the disk has the policy that was stored last.
    policy_stored: bool,
    /// How often something was to be stored.
    writes: usize,
    /// Policies that the kernel may have only with a way back on the disk.
    trials: BTreeSet<u64>,
    disk_peers: u64,
    disk_told: StoredPeers,
    /// What the kernel was told of the others last.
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
            disk_trial: None,
            disk_full: false,
            policy_stored: true,
            writes: 0,
            trials: BTreeSet::new(),
            disk_peers: 0,
            disk_told: StoredPeers::default(),
            peers: None,
            connects: Vec::new(),
            disconnects: 0,
            installed: Vec::new(),
            ready: 0,
        }
    }

    /// The moment, of a machine that was started when the world began.
    fn moment(&self) -> Now {
        Now {
            at: self.now,
            since_boot: self.now - self.start,
        }
    }

    /// The manager is killed and started again: what it has is what is on the disk.
    fn restart(&mut self) {
        self.operation = None;
        self.policy_stored = true;
        self.machine = machine(&self.signer, self.boot, self.moment());
        self.start(Stored {
            policy: self.disk_bundle.clone(),
            trial: self.disk_trial.clone(),
            peers: self.disk_told.clone(),
            ..Stored::default()
        });
    }

    /// So is the machine.
    fn reboot(&mut self) {
        self.boot += 1;
        self.kernel = Some(fresh_module());
        self.restart();
    }

    /// A policy that has to be confirmed, with its way back.
    fn trial(&mut self, version: u64, left: Duration) -> v1::Trial {
        self.trials.insert(version);
        v1::Trial {
            policy: Some(self.bundle(version)),
            way_back: Some(self.bundle(version + 1)),
            left_ms: left.as_millis().try_into().unwrap(),
            ..v1::Trial::default()
        }
    }

    fn try_out(&mut self, version: u64, left: Duration) {
        let trial = self.trial(version, left);
        self.tell(on_trial(trial));
    }

    /// Lets time pass, with every tick that is in it.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        self.settle();
        while self.machine.next_tick().is_some_and(|tick| tick <= end) {
            self.tick();
        }
        self.now = end;
        self.tell(Event::Tick);
        self.settle();
    }

    fn in_force(&self) -> u64 {
        self.kernel
            .as_ref()
            .map_or(0, |kernel| kernel.policy_version)
    }
}

fn on_trial(trial: v1::Trial) -> Event {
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

    fn tell(&mut self, event: Event) {
        let mut then = Vec::new();
        for action in self.machine.on(event, self.moment()) {
            match action {
                Action::StoreTrial(trial) => {
                    if !self.disk_full {
                        self.disk_trial = Some(trial);
                    }
                    then.push(Event::TrialStored(match self.disk_full {
                        false => Ok(()),
                        true => Err("the disk is full".into()),
                    }));
                }
                Action::ForgetTrial => {
                    assert!(self.policy_stored, "what came instead is on the disk");
                    self.disk_trial = None;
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
                    let kept = self.disk_trial.as_ref();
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
                    then.push(Event::Stored(Kept::Policy, stored));
                }
                Action::StoreSigners(_) => {
                    let stored = self.write();
                    then.push(Event::Stored(Kept::Signers, stored));
                }
                Action::StorePeers(peers) => {
                    let stored = self.write();
                    if stored.is_ok() {
                        self.disk_peers = peers.map.as_ref().map_or(0, |map| map.version);
                        self.disk_told = peers;
                    }
                    then.push(Event::Stored(Kept::Peers, stored));
                }
                Action::Listen => {}
                Action::Ready => self.ready += 1,
            }
        }
        for event in then {
            self.tell(event);
        }
    }

    fn write(&mut self) -> Result<(), String> {
        self.writes += 1;
        match self.disk_full {
            false => Ok(()),
            true => Err("the disk is full".into()),
        }
    }

    /// The kernel gets a policy.
    fn install(&mut self, version: u64) {
        let trial = self.disk_trial.as_ref();
        assert!(
            !self.trials.contains(&version) || trial.is_some_and(|trial| trial.version >= version),
            "the way back is on the disk before the kernel gets the policy"
        );
        self.installed.push(version);
    }

    /// The kernel does what it was told, and the manager is killed before it hears of it.
    fn execute_and_restart(&mut self) {
        let operation = self.operation.take().expect("something is under way");
        self.operate(operation);
        self.restart();
    }

    /// Lets the kernel finish what it does, and all that follows from it.
    fn settle(&mut self) {
        while let Some(operation) = self.operation.take() {
            let outcome = self.operate(operation);
            self.tell(Event::Kernel(outcome));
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
        let gone = || Fault::from(NetlinkError::ModuleNotLoaded);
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
                    (Some(_), Some(why)) => Err(Fault {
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
        self.tell(Event::Started(stored));
        self.settle();
    }

    fn started() -> Self {
        let mut world = Self::new();
        world.start(Stored::default());
        world.tell(Event::Connected);
        world
    }

    /// Lets time pass to the next tick.
    fn tick(&mut self) {
        self.now = self
            .machine
            .next_tick()
            .expect("something is waited for")
            .max(self.now);
        self.tell(Event::Tick);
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

    /// The version that the server is asked for again, whole, and the last report.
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

/// Loads of any module so far.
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

#[test]
fn kernel_is_looked_after_before_a_server_is_called() {
    let mut world = World::new();
    world.tell(Event::Started(Stored::default()));
    assert!(world.connects.is_empty() && world.operation.is_some());
    world.settle();
    assert_eq!((world.connects.len(), world.ready), (1, 1));
    assert_eq!(world.connects[0].module_version, "0.1.0");
}

#[test]
fn good_policy_is_installed_then_stored_then_reported() {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    assert_eq!(world.disk_policy, 0, "not before the kernel has it");
    world.settle();
    assert_eq!(
        (world.installed.as_slice(), world.disk_policy),
        ([3].as_slice(), 3)
    );
    let report = world.last_report().unwrap();
    assert_eq!(
        (
            report.policy_version,
            report.mode.as_str(),
            report.error.as_str()
        ),
        (3, "enforcing", "")
    );
}

#[test]
fn a_node_without_a_policy_takes_whatever_version_its_cluster_has() {
    let mut world = World::started();
    let high = 5 << 32;
    world.tell(policy(world.bundle(high)));
    world.settle();
    assert_eq!(world.last_report().unwrap().policy_version, high);
    world.tell(policy(world.bundle(high + (2 << 32))));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(report.policy_version, high);
    assert!(report.error.contains("leaves out"), "{}", report.error);
}

#[test]
fn unbelievable_policies_are_refused_and_change_nothing() {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    world.settle();
    let foreign = signature::generate_signer("signer").unwrap();
    let good = world.bundle(5);
    let mut flipped = good.clone();
    flipped.image[200] ^= 1;
    let mut truncated = good.clone();
    truncated.image.truncate(100);
    let cases = [
        (
            v1::PolicyBundle {
                signature: vec![],
                ..good.clone()
            },
            "not signed",
        ),
        (bundle(&foreign, 5, CLUSTER), "sign"),
        (flipped, "signature"),
        (truncated, "signature"),
        (bundle(&world.signer, 5, Uuid::from_u128(8)), "cluster"),
        (
            v1::PolicyBundle {
                source: b"<other/>".to_vec(),
                ..good.clone()
            },
            "source",
        ),
        (
            v1::PolicyBundle {
                version: 6,
                ..good.clone()
            },
            "version",
        ),
        (world.bundle(2), "does not rise"),
        (world.bundle(4 + (1 << 32)), "leaves out"),
    ];
    for (bad, word) in cases {
        let version = bad.version;
        world.tell(policy(bad));
        world.settle();
        let report = world.last_report().unwrap();
        assert_eq!(
            (report.policy_version, report.refused_policy_version),
            (3, version),
            "{word}"
        );
        assert!(report.error.contains(word), "{word}: {}", report.error);
        assert_eq!(
            (world.installed.as_slice(), world.disk_policy),
            ([3].as_slice(), 3),
            "{word}"
        );
    }
    world.tell(policy(good));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(
        (report.policy_version, report.error.as_str()),
        (5, ""),
        "the good one is taken after them all"
    );
}

#[test]
fn policy_that_the_kernel_refuses_is_not_stored_and_told_in_its_words() {
    let mut world = World::started();
    world.kernel_refuses = Some("image: bucket 7 is too long");
    world.tell(policy(world.bundle(3)));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!(
        (
            report.policy_version,
            report.refused_policy_version,
            world.disk_policy
        ),
        (0, 3, 0)
    );
    assert!(report.error.contains("bucket 7"), "{}", report.error);
    world.kernel_refuses = None;
    world.tell(policy(world.bundle(4)));
    world.settle();
    assert_eq!(world.last_report().unwrap().error, "");
    assert_eq!(world.disk_policy, 4);
}

#[test]
fn of_policies_that_come_together_the_newest_is_installed() {
    let mut world = World::started();
    for version in [3, 4, 6, 5] {
        world.tell(policy(world.bundle(version)));
    }
    world.settle();
    assert_eq!(world.installed, [3, 6]);
    assert_eq!(world.disk_policy, 6);
}

#[test]
fn peers_go_to_the_kernel_before_a_policy() {
    let mut world = World::started();
    world.tell(Event::Tick);
    world.now += Duration::from_secs(60);
    world.tell(Event::Tick);
    assert!(matches!(world.operation, Some(Operation::Poll)));
    world.tell(policy(world.bundle(3)));
    world.tell(Event::Received(map(9, &[1, 2])));
    world.tell(Event::Received(keys(1)));
    let operation = world.operation.take().unwrap();
    let outcome = world.operate(operation);
    world.tell(Event::Kernel(outcome));
    assert!(matches!(world.operation, Some(Operation::SetPeers(_))));
    world.settle();
    assert_eq!(
        (world.installed.as_slice(), world.disk_peers),
        ([3].as_slice(), 9)
    );
    assert_eq!(world.last_report().unwrap().node_map_version, 9);
}

#[test]
fn broken_peers_are_told_and_those_known_stay() {
    let mut world = World::started();
    world.tell(Event::Received(map(1, &[1, 2])));
    world.settle();
    world.tell(Event::Received(map(2, &[1, 1])));
    world.settle();
    let report = world.last_report().unwrap();
    assert!(report.error.contains("192.0.2.1"), "{}", report.error);
    assert_eq!((report.node_map_version, world.disk_peers), (1, 1));
}

fn peers(base: &str, tag: &str, version: u64, nodes: &[u32]) -> Event {
    let Some(to_manager::Body::Nodes(map)) = map(version, nodes).body else {
        unreachable!("it is a node map")
    };
    let peers = v1::Peers {
        tag: tag.into(),
        base: base.into(),
        nodes: map.encode_to_vec().into(),
        self_snid: 1,
        ..v1::Peers::default()
    };
    Event::Received(ToManager {
        body: Some(to_manager::Body::Peers(peers)),
    })
}

#[test]
fn server_is_told_what_this_node_knows_of_the_others_and_changes_only_that() {
    let mut world = World::started();
    assert_eq!(world.connects[0].peers.as_deref(), Some(&[][..]));
    world.tell(peers("", "first", 1, &[1, 2]));
    world.tell(peers("first", "second", 2, &[3]));
    world.settle();
    let known = world.machine.peers.as_ref().unwrap().map.nodes.len();
    assert_eq!((known, world.disk_peers, world.disconnects), (3, 2, 0));
    // Of another base nothing is believed.
    world.tell(peers("other", "third", 3, &[4]));
    world.tick();
    assert_eq!((world.disk_peers, world.disconnects), (2, 1));
    let hello = world.connects.last().unwrap();
    assert_eq!(hello.peers.as_deref(), Some(&b"second"[..]));
    world.tell(Event::Connected);
    world.tell(peers("second", "third", 3, &[4]));
    world.settle();
    assert_eq!((world.disk_peers, world.disconnects), (3, 1));
    // A server of an earlier release has other names for nothing.
    world.tell(Event::Received(map(4, &[1, 2])));
    world.tell(Event::Disconnected("it stops".into()));
    world.tick();
    assert_eq!(
        world.connects.last().unwrap().peers.as_deref(),
        Some(&[][..])
    );
}

fn lease(length: Duration) -> Event {
    Event::Received(ToManager {
        body: Some(to_manager::Body::Lease(v1::Lease {
            seconds: length.as_secs(),
        })),
    })
}

impl World {
    /// Whom the kernel knows, and whom the disk.
    fn believed(&self) -> (Vec<u32>, Vec<u32>) {
        let in_kernel = self.peers.as_ref().map(|peers| peers.map.nodes.keys());
        let on_disk = self.disk_told.map.iter().flat_map(|map| &map.nodes);
        let mut on_disk: Vec<u32> = on_disk.map(|node| node.snid).collect();
        on_disk.sort_unstable();
        (in_kernel.into_iter().flatten().copied().collect(), on_disk)
    }
}

#[test]
fn revocations_that_are_passed_on_count_without_a_server_and_if_they_are_news() {
    let mut world = World::started();
    world.tell(peers("", "first", 5, &[1, 2, 3]));
    let after = |world: &mut World, node_map_version, snids: &[u32]| {
        world.tell(Event::Revoked(v1::Revocations {
            node_map_version,
            snids: snids.to_vec(),
            ..Default::default()
        }));
        world.settle();
        let (in_kernel, on_disk) = world.believed();
        assert_eq!(in_kernel, on_disk);
        in_kernel
    };
    assert_eq!(after(&mut world, 7, &[2]), [1, 2, 3]);
    world.tell(Event::Disconnected("it is cut off".into()));
    assert_eq!(after(&mut world, 4, &[2]), [1, 2, 3], "restored since");
    assert_eq!(after(&mut world, 7, &[1, 9]), [1, 2, 3]);
    assert_eq!(after(&mut world, 6, &[2]), [1, 3]);
    world.restart();
    assert_eq!(world.machine.revocations().unwrap().snids, [1, 9]);
    assert_eq!(
        after(&mut world, 8, &[]),
        [1, 3],
        "only a server brings a node back"
    );
    assert_eq!(
        world.connects.last().unwrap().peers.as_deref(),
        Some(&[][..])
    );
}

#[test]
fn others_are_believed_for_as_long_without_a_server_as_one_has_said() {
    let mut world = World::started();
    world.tell(lease(MINUTE));
    world.tell(peers("", "first", 1, &[1, 2, 3]));
    // As long as one is connected it does not matter when he says something.
    world.pass(10 * MINUTE);
    let all = (vec![1, 2, 3], vec![1, 2, 3]);
    assert_eq!(world.believed(), all);
    world.tell(Event::Disconnected("it stops".into()));
    world.pass(MINUTE / 2);
    assert_eq!(world.believed(), all);
    // A server that answers in time begins it anew.
    world.tell(Event::Connected);
    world.tell(peers("", "first", 1, &[1, 2, 3]));
    world.tell(Event::Disconnected("it stops again".into()));
    world.pass(MINUTE / 2 + MINUTE / 4);
    // One that gets no further than the beginning does not.
    world.tell(Event::Connected);
    world.tell(lease(MINUTE));
    world.tell(Event::Disconnected("it is silent".into()));
    assert_eq!(world.believed(), all);
    world.pass(MINUTE / 4);
    assert_eq!(world.believed(), (vec![1], vec![1]));
    // What is on the disk is believed no more after a restart, and the next server tells everything.
    world.restart();
    world.pass(MINUTE / 4);
    assert_eq!(world.believed(), (vec![1], vec![1]));
    let hello = world.connects.last().unwrap();
    assert_eq!(hello.peers.as_deref(), Some(&[][..]));
    world.tell(Event::Connected);
    world.tell(peers("", "second", 1, &[1, 2]));
    world.settle();
    assert_eq!(world.believed(), (vec![1, 2], vec![1, 2]));
}

#[test]
fn time_without_a_server_runs_from_the_start_of_the_manager_and_not_if_a_server_says_so() {
    for (length, after) in [(MINUTE, vec![1]), (Duration::ZERO, vec![1, 2])] {
        let mut world = World::started();
        world.tell(lease(length));
        world.tell(peers("", "first", 1, &[1, 2]));
        world.settle();
        world.restart();
        world.pass(MINUTE / 2);
        assert_eq!(world.believed().0, [1, 2]);
        world.pass(10 * MINUTE);
        assert_eq!(world.believed(), (after.clone(), after));
    }
}

#[test]
fn stored_policy_is_in_force_again_without_any_server() {
    let mut world = World::new();
    let stored = Stored {
        policy: Some(world.bundle(3)),
        ..Stored::default()
    };
    world.start(stored);
    assert_eq!(world.installed, [3]);
    assert_eq!(world.connects[0].policy_version, 3);
}

#[test]
fn stored_policy_that_is_not_believed_is_not_installed() {
    let mut world = World::new();
    let mut policy = world.bundle(3);
    policy.image[200] ^= 1;
    world.start(Stored {
        policy: Some(policy),
        ..Stored::default()
    });
    world.tell(Event::Connected);
    assert!(world.installed.is_empty());
    assert!(world.last_report().unwrap().error.contains("not believed"));
}

#[test]
fn module_that_is_absent_is_looked_for_and_then_brought_up() {
    let mut world = World::new();
    world.kernel = None;
    let stored = Stored {
        policy: Some(world.bundle(3)),
        ..Stored::default()
    };
    world.start(stored);
    assert_eq!(
        (world.ready, world.connects.len()),
        (1, 1),
        "a server hears of it all the same"
    );
    world.tell(Event::Connected);
    assert!(world.last_report().unwrap().error.contains("insmod dsm.ko"));
    world.tell(policy(world.bundle(4)));
    let report = world.last_report().unwrap();
    assert_eq!(report.refused_policy_version, 4);
    assert!(report.error.contains("insmod dsm.ko"), "{}", report.error);

    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3]);
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (1, 2),
        "a new Hello says what is in force"
    );
    assert_eq!(world.connects[1].policy_version, 3);
}

#[test]
fn module_that_was_loaded_anew_gets_everything_back() {
    let mut world = World::started();
    world.tell(Event::Received(map(9, &[1, 2])));
    world.tell(Event::Received(keys(1)));
    world.tell(policy(world.bundle(3)));
    world.settle();
    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3, 3]);
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 3);
    world.tell(Event::Connected);
    assert_eq!(world.last_report().unwrap().node_map_version, 9);
}

#[test]
fn module_that_was_loaded_anew_after_a_refusal_gets_everything_back() {
    let mut world = World::started();
    world.tell(Event::Received(map(9, &[1, 2])));
    world.tell(Event::Received(keys(1)));
    world.tell(policy(world.bundle(3)));
    world.settle();
    world.kernel_refuses = Some("no");
    world.tell(policy(world.bundle(4)));
    world.settle();
    // The twin: one that refuses and was not loaded anew is left alone.
    let connects = world.connects.len();
    world.tick();
    assert_eq!(
        (world.installed.as_slice(), world.connects.len()),
        ([3].as_slice(), connects)
    );
    world.kernel_refuses = None;
    world.kernel = Some(fresh_module());
    world.tick();
    assert_eq!(world.installed, [3, 3]);
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 3);
    // A new Hello lets the server send the refused one again.
    assert_eq!(world.connects.len(), connects + 1);
    assert_eq!(world.connects.last().unwrap().policy_version, 3);
}

#[test]
fn module_that_was_loaded_anew_with_a_policy_of_its_own_gets_everything_back() {
    let mut world = World::started();
    world.tell(Event::Received(map(9, &[1, 2])));
    world.tell(policy(world.bundle(3)));
    world.settle();
    let mut other = fresh_module();
    (other.snid, other.cluster) = (1, Some(*CLUSTER.as_bytes()));
    (other.policy_version, other.mode) = (3, Mode::Enforcing);
    world.kernel = Some(other);
    world.tick();
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (1, 2),
        "it was brought up"
    );
    // One that takes the next policy before anybody has looked at it.
    let mut other = fresh_module();
    (other.snid, other.cluster) = (1, Some(*CLUSTER.as_bytes()));
    world.kernel = Some(other);
    world.tell(Event::Connected);
    world.tell(policy(world.bundle(4)));
    world.settle();
    assert_eq!(
        (world.disconnects, world.connects.len()),
        (2, 3),
        "so was this"
    );
    assert_eq!(world.kernel.as_ref().unwrap().policy_version, 4);
}

#[test]
fn report_names_the_keys_that_the_kernel_has() {
    let mut world = World::started();
    world.tell(Event::Received(map(9, &[1, 2])));
    world.tell(Event::Received(keys(1)));
    world.tell(Event::Received(keys(2)));
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!((report.newest_key_epoch, report.oldest_key_epoch), (2, 2));
    world.kernel = None;
    world.tick();
    let report = world.last_report().unwrap();
    assert_eq!((report.newest_key_epoch, report.oldest_key_epoch), (0, 0));
}

#[test]
fn lost_connections_are_made_again_later_and_later_until_a_server_speaks() {
    let mut world = World::started();
    let mut pauses = Vec::new();
    for _ in 0..12 {
        world.tell(Event::Disconnected("gone".into()));
        let before = world.connects.len();
        let lost = world.now;
        while world.connects.len() == before {
            world.tick();
        }
        pauses.push(world.now - lost);
    }
    let timing = Timing::default();
    assert!(pauses[0] <= timing.reconnect_first && pauses[0] >= timing.reconnect_first / 2);
    assert!(
        pauses
            .iter()
            .all(|pause| *pause <= timing.reconnect_longest)
    );
    assert!(pauses[11] >= timing.reconnect_longest / 2);
    world.tell(Event::Connected);
    world.tell(Event::Received(map(1, &[1])));
    world.settle();
    world.tell(Event::Disconnected("gone".into()));
    let pause = world.machine.next_tick().unwrap() - world.now;
    assert!(pause <= timing.reconnect_first, "{pause:?}");
}

#[test]
fn events_wait_for_a_server_and_come_after_the_report() {
    let mut world = World::new();
    world.start(Stored::default());
    let event = dsi_proto::netlink::Event {
        id: 5,
        time_ns: 1,
        enforced: true,
        reason: dsi_proto::netlink::Reason::NoPermission,
        class: dsi_proto::netlink::Class::Network,
        permission: "send".into(),
        sscid: 10,
        ssnid: 1,
        tscid: 20,
        tsnid: 2,
        protocol: 17,
        source: Some("192.0.2.1".parse().unwrap()),
        target: None,
        source_port: 1,
        target_port: 2,
        pid: 3,
        comm: "x".into(),
        rule: 0,
        policy_version: 3,
        suppressed: 0,
        hook: "h".into(),
        instance: 0x1234_5678_0bad_cafe,
        phase: Some(dsi_proto::netlink::Phase::Installation),
    };
    world.tell(Event::Notice(Notice::Denial(Box::new(event))));
    assert!(!world.machine.has_outgoing() && world.machine.next_outgoing().is_none());
    world.tell(Event::Connected);
    let bodies: Vec<_> = std::iter::from_fn(|| world.machine.next_outgoing())
        .map(|message| message.body)
        .collect();
    let [
        Some(from_manager::Body::State(_)),
        Some(from_manager::Body::Audit(batch)),
    ] = bodies.as_slice()
    else {
        panic!("{bodies:?}")
    };
    let told = batch.clone();
    assert_eq!(batch.events[0].id, "1-0badcafe-5");
    assert_eq!(
        (
            batch.events[0].protocol.as_str(),
            batch.events[0].reason.as_str()
        ),
        ("udp", "no-permission")
    );

    // The connection was lost before the server had written it.
    world.tell(Event::Disconnected("gone".into()));
    world.tell(Event::Connected);
    assert_eq!(world.last_batch(), Some(told.clone()));
    let sequence = told.sequence;
    let taken = to_manager::Body::AuditTaken(v1::AuditTaken { sequence });
    world.tell(Event::Received(ToManager { body: Some(taken) }));
    world.tell(Event::Disconnected("gone".into()));
    world.tell(Event::Connected);
    assert_eq!(world.last_batch(), None);
}

const MINUTE: Duration = Duration::from_secs(60);

/// A node with policy 3 in force, and 5 that waits for its confirmation.
fn waiting() -> World {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    world.settle();
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    assert!(world.disk_trial.is_some());
    world
}

#[test]
fn policy_that_is_not_confirmed_is_in_force_until_its_time_is_out() {
    let mut world = waiting();
    world.tell(Event::Disconnected("gone".into()));
    world.pass(MINUTE - Duration::from_millis(1));
    assert_eq!((world.in_force(), world.disk_policy), (5, 5));
    world.pass(Duration::from_millis(1));
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
    assert_eq!(world.disk_trial, None);
    world.tell(Event::Connected);
    let report = world.last_report().unwrap();
    assert_eq!((report.policy_version, report.error.as_str()), (6, ""));
}

#[test]
fn what_a_full_disk_did_not_take_is_stored_when_there_is_room() {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    world.tell(Event::Received(map(1, &[1, 2])));
    world.settle();
    world.disk_full = true;
    world.tell(policy(world.bundle(4)));
    world.tell(Event::Received(map(2, &[1, 2])));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (4, 3));
    let report = world.last_report().unwrap();
    for what in ["the policy", "the node map"] {
        let told = format!("{what} could not be stored: the disk is full");
        assert!(report.error.contains(&told), "{}", report.error);
    }
    // It is asked for ever, and ever more seldom.
    let before = world.writes;
    world.pass(60 * MINUTE);
    let tried = world.writes - before;
    assert!((2 * 60..2 * 300).contains(&tried), "{tried}");
    assert_eq!(world.machine.not_stored().len(), 2);

    world.disk_full = false;
    world.pass(MINUTE);
    assert_eq!((world.disk_policy, world.disk_peers), (4, 2));
    assert!(world.machine.not_stored().is_empty());
    assert_eq!(world.last_report().unwrap().error, "");
    let before = world.writes;
    world.pass(60 * MINUTE);
    assert_eq!(world.writes, before, "nothing is stored twice");
    world.reboot();
    assert_eq!(world.in_force(), 4);
}

#[test]
fn policy_that_the_kernel_had_before_the_disk_is_sent_again_and_kept() {
    for by_delta in [false, true] {
        let mut world = World::started();
        let former = world.bundle(3);
        world.tell(policy(former.clone()));
        world.settle();
        let new = world.bundle(4);
        world.tell(policy(new.clone()));
        world.execute_and_restart();
        assert_eq!((world.in_force(), world.disk_policy), (4, 3));
        assert_eq!(world.connects.last().unwrap().policy_version, 3);
        world.tell(Event::Connected);
        assert_eq!(world.last_report().unwrap().policy_version, 4);
        world.tell(match by_delta {
            true => policy_delta(delta(&former, &new)),
            false => policy(new),
        });
        world.settle();
        assert_eq!(
            (world.installed.as_slice(), world.disk_policy),
            ([3, 4].as_slice(), 4)
        );
        let report = world.last_report().unwrap();
        assert_eq!((report.policy_version, report.error.as_str()), (4, ""));
        world.reboot();
        assert_eq!(world.in_force(), 4);
    }
}

#[test]
fn confirmed_policy_stays() {
    let mut world = waiting();
    world.tell(policy(world.bundle(7)));
    world.settle();
    assert_eq!(world.disk_trial, None);
    world.pass(3 * MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (7, 7));
    // The kernel did not take the confirmation: the way back counts.
    let mut world = waiting();
    world.kernel_refuses = Some("no");
    world.tell(policy(world.bundle(7)));
    world.settle();
    world.kernel_refuses = None;
    world.pass(3 * MINUTE);
    assert_eq!(world.in_force(), 6);
    // Who has gone back comes along with a confirmation that others got in time.
    world.tell(policy(world.bundle(7)));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (7, 7));
}

#[test]
fn way_back_that_is_taken_early_is_all() {
    let mut world = waiting();
    world.tell(policy(world.bundle(6)));
    world.settle();
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
    assert_eq!(world.disk_trial, None);
    world.pass(3 * MINUTE);
    assert_eq!(world.installed, [3, 5, 6]);
}

#[test]
fn manager_that_is_killed_goes_back_all_the_same() {
    // In time.
    let mut world = waiting();
    world.pass(MINUTE / 2);
    world.restart();
    assert_eq!(world.in_force(), 5);
    assert_eq!(world.connects.last().unwrap().way_back_version, 6);
    world.pass(MINUTE / 2);
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));

    // After its time, and with a module that was loaded anew: 5 is not in force again, not even for a moment.
    for reloaded in [false, true] {
        let mut world = waiting();
        world.now += 2 * MINUTE;
        if reloaded {
            world.kernel = Some(fresh_module());
        }
        world.restart();
        assert_eq!(world.installed, [3, 5, 6], "{reloaded}");
        assert_eq!((world.disk_policy, &world.disk_trial), (6, &None));
    }

    // Between the disk and the kernel.
    for again in [false, true] {
        let mut world = World::started();
        world.tell(policy(world.bundle(3)));
        world.settle();
        world.try_out(5, MINUTE);
        assert!(world.disk_trial.is_some() && world.in_force() == 3);
        world.restart();
        assert_eq!((world.in_force(), world.disk_policy), (3, 3));
        if again {
            // Its time is what it was.
            world.pass(MINUTE / 2);
            world.tell(Event::Connected);
            world.try_out(5, 2 * MINUTE);
            world.settle();
            assert_eq!(world.in_force(), 5);
            world.pass(MINUTE / 2);
        } else {
            world.pass(MINUTE);
        }
        assert_eq!((world.in_force(), world.disk_policy), (6, 6), "{again}");
    }

    // Between the kernel and the disk of the policy.
    let mut world = waiting();
    let (stored, trial) = (world.bundle(3), world.disk_trial.clone());
    (world.disk_bundle, world.disk_policy) = (Some(stored), 3);
    world.restart();
    assert_eq!((world.in_force(), &world.disk_trial), (5, &trial));
    world.pass(MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (6, 6));
}

#[test]
fn node_that_is_started_anew_goes_back_at_once() {
    let mut world = waiting();
    world.reboot();
    assert_eq!(world.installed, [3, 5, 6]);
    assert_eq!((world.disk_policy, &world.disk_trial), (6, &None));
    assert_eq!(world.connects.last().unwrap().policy_version, 6);
    // The twin: it was confirmed before.
    let mut world = waiting();
    world.tell(policy(world.bundle(7)));
    world.settle();
    world.reboot();
    assert_eq!(world.installed, [3, 5, 7, 7]);
    // What was kept although it is not needed does nothing.
    let mut world = waiting();
    let trial = world.disk_trial.clone();
    world.tell(policy(world.bundle(7)));
    world.settle();
    world.disk_trial = trial;
    world.reboot();
    assert_eq!((world.in_force(), &world.disk_trial), (7, &None));
}

#[test]
fn confirmation_that_did_not_reach_the_disk_leaves_the_way_back_there() {
    enum Lost {
        Outcome,
        Disk,
    }
    for (lost, then) in [
        (Lost::Outcome, "reboot"),
        (Lost::Outcome, "reload"),
        (Lost::Disk, "reboot"),
    ] {
        let mut world = waiting();
        world.disk_full = matches!(lost, Lost::Disk);
        world.tell(policy(world.bundle(7)));
        match lost {
            Lost::Outcome => world.execute_and_restart(),
            Lost::Disk => {
                world.settle();
                assert!(world.disk_trial.is_some());
                world.restart();
                assert!(world.disk_trial.is_some());
            }
        }
        assert_eq!(world.in_force(), 7);
        world.pass(3 * MINUTE);
        assert_eq!(world.in_force(), 7, "what is confirmed stays");
        world.disk_full = false;
        match then {
            "reboot" => world.reboot(),
            _ => {
                world.kernel = Some(fresh_module());
                world.pass(MINUTE);
            }
        }
        // Neither 5, which nobody would take back, nor nothing.
        assert_eq!(world.installed, [3, 5, 7, 6], "{then}");
        assert_eq!((world.disk_policy, &world.disk_trial), (6, &None), "{then}");
        world.tell(Event::Connected);
        world.tell(policy(world.bundle(7)));
        world.settle();
        assert_eq!((world.in_force(), world.disk_policy), (7, 7), "{then}");
    }
}

#[test]
fn module_that_is_reloaded_after_a_confirmation_does_not_get_the_way_back() {
    for confirmed in [true, false] {
        let mut world = waiting();
        world.kernel = Some(fresh_module());
        if confirmed {
            world.tell(policy(world.bundle(7)));
            let operation = world.operation.take().unwrap();
            let outcome = world.operate(operation);
            assert_eq!(world.in_force(), 7);
            world.kernel = Some(fresh_module());
            world.now += 2 * MINUTE;
            world.tell(Event::Kernel(outcome));
        } else {
            world.now += 2 * MINUTE;
            world.tell(Event::Tick);
        }
        world.settle();
        world.pass(MINUTE);
        let expected = if confirmed { 7 } else { 6 };
        assert_eq!((world.in_force(), world.disk_policy), (expected, expected));
        assert_eq!(world.disk_trial, None);
    }
}

#[test]
fn policy_whose_way_back_cannot_be_kept_is_refused() {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    world.settle();
    world.disk_full = true;
    world.try_out(5, MINUTE);
    world.settle();
    let report = world.last_report().unwrap();
    assert_eq!((world.in_force(), report.refused_policy_version), (3, 5));
    assert!(
        report
            .error
            .contains("its way back could not be stored: the disk is full"),
        "{}",
        report.error
    );
    world.disk_full = false;
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.in_force(), 5);
}

#[test]
fn way_back_that_is_none_is_refused_with_its_policy() {
    let mut world = World::started();
    world.tell(policy(world.bundle(3)));
    world.settle();
    let foreign = signature::generate_signer("signer").unwrap();
    let good = world.trial(5, MINUTE);
    let of = |way_back| v1::Trial {
        way_back,
        ..good.clone()
    };
    let mut unsigned = world.bundle(5);
    unsigned.signature.clear();
    let cases = [
        (of(None), "without a way back"),
        (of(Some(bundle(&foreign, 6, CLUSTER))), "its way back: "),
        (of(Some(world.bundle(5))), "its way back is version 5"),
        (of(Some(world.bundle(7))), "its way back is version 7"),
        (
            v1::Trial {
                policy: Some(unsigned),
                ..good.clone()
            },
            "not signed",
        ),
    ];
    for (bad, word) in cases {
        world.tell(on_trial(bad));
        world.settle();
        let report = world.last_report().unwrap();
        assert_eq!(report.refused_policy_version, 5, "{word}");
        assert!(report.error.contains(word), "{word}: {}", report.error);
        assert_eq!((world.in_force(), &world.disk_trial), (3, &None), "{word}");
    }
    world.tell(on_trial(good));
    world.settle();
    assert_eq!(world.in_force(), 5);
}

#[test]
fn kernel_that_does_not_take_the_way_back_is_asked_again() {
    for absent in [false, true] {
        let mut world = waiting();
        let kernel = world.kernel.clone();
        if absent {
            world.kernel = None;
        } else {
            world.kernel_refuses = Some("no memory");
        }
        world.pass(3 * MINUTE);
        assert!(world.disk_trial.is_some());
        if !absent {
            let error = world.last_report().unwrap().error;
            assert!(error.contains("policy 6: no memory"), "{error}");
        }
        world.kernel = kernel;
        world.kernel_refuses = None;
        world.pass(MINUTE);
        assert_eq!((world.in_force(), world.disk_policy), (6, 6), "{absent}");
        assert_eq!(world.disk_trial, None);
    }
}

#[test]
fn policy_that_waited_for_the_module_is_not_handed_over_after_the_way_back() {
    let mut world = World::started();
    world.kernel = None;
    world.try_out(10, MINUTE);
    world.settle();
    world.kernel = Some(fresh_module());
    world.pass(MINUTE / 4);
    assert_eq!(world.in_force(), 0);
    world.kernel = None;
    world.tell(policy(world.bundle(1)));
    world.pass(2 * MINUTE);
    world.kernel = Some(fresh_module());
    world.pass(MINUTE);
    assert_eq!((world.in_force(), world.disk_policy), (11, 11));
    assert_eq!(world.installed, [11]);
}

#[test]
fn way_back_that_was_lost_is_given_again_and_makes_the_time_no_longer() {
    let mut world = waiting();
    world.disk_trial = None;
    world.restart();
    assert_eq!(world.connects.last().unwrap().way_back_version, 0);
    world.tell(Event::Connected);
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    let known = world.disk_trial.clone();
    assert!(known.is_some());
    world.pass(MINUTE / 2);
    world.try_out(5, MINUTE);
    world.settle();
    assert_eq!(world.disk_trial, known);
    world.pass(MINUTE / 2);
    assert_eq!(world.in_force(), 6);
}

#[derive(Clone, Debug)]
enum Step {
    Trial(u64),
    Pass(u64),
    Restart,
    Killed,
    Reboot,
    DiskFull(bool),
    Policy(u64),
    Damaged(u64),
    Map(u64),
    Connected,
    Disconnected,
    KernelGone,
    KernelBack,
    KernelReloaded,
    KernelRefuses(bool),
    Settle,
    Tick,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1u64..8).prop_map(Step::Policy),
        3 => (1u64..5).prop_map(|n| Step::Trial(10 * n)),
        2 => (1u64..5).prop_map(|n| Step::Policy(10 * n + 1)),
        1 => (1u64..5).prop_map(|n| Step::Policy(10 * n + 2)),
        2 => (1u64..50).prop_map(Step::Pass),
        1 => Just(Step::Restart),
        2 => Just(Step::Killed),
        1 => Just(Step::Reboot),
        1 => any::<bool>().prop_map(Step::DiskFull),
        1 => (1u64..8).prop_map(Step::Damaged),
        1 => (1u64..8).prop_map(Step::Map),
        1 => Just(Step::Connected),
        1 => Just(Step::Disconnected),
        1 => Just(Step::KernelGone),
        1 => Just(Step::KernelBack),
        1 => Just(Step::KernelReloaded),
        1 => any::<bool>().prop_map(Step::KernelRefuses),
        4 => Just(Step::Settle),
        2 => Just(Step::Tick),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// The assertions in [`World`] hold in any story; and when the world is kind again, the newest policy is in force.
    #[test]
    fn any_story_keeps_the_promises_and_ends_well(steps in prop::collection::vec(any_step(), 0..40)) {
        let mut world = World::started();
        for step in steps {
            match step {
                Step::Policy(version) => {
                    let bundle = world.bundle(version);
                    world.tell(policy(bundle));
                }
                Step::Trial(version) => world.try_out(version, MINUTE),
                Step::Pass(seconds) => world.pass(Duration::from_secs(seconds)),
                Step::Restart => world.restart(),
                Step::Killed => match world.operation {
                    Some(_) => world.execute_and_restart(),
                    None => world.restart(),
                },
                Step::Reboot => world.reboot(),
                Step::DiskFull(full) => world.disk_full = full,
                Step::Damaged(version) => {
                    let mut bundle = world.bundle(version);
                    bundle.image[130] ^= 4;
                    world.tell(policy(bundle));
                }
                Step::Map(version) => world.tell(Event::Received(map(version, &[1, 2]))),
                Step::Connected => world.tell(Event::Connected),
                Step::Disconnected => world.tell(Event::Disconnected("gone".into())),
                Step::KernelGone => world.kernel = None,
                Step::KernelBack => { world.kernel.get_or_insert_with(fresh_module); }
                Step::KernelReloaded => world.kernel = Some(fresh_module()),
                Step::KernelRefuses(refuses) => world.kernel_refuses = refuses.then_some("no"),
                Step::Settle => world.settle(),
                Step::Tick => {
                    world.settle();
                    if world.machine.next_tick().is_some() {
                        world.tick();
                    }
                }
            }
        }
        world.kernel.get_or_insert_with(fresh_module);
        world.kernel_refuses = None;
        world.disk_full = false;
        world.pass(2 * MINUTE);
        // What the full disk kept is settled at the next start.
        world.restart();
        world.pass(2 * MINUTE);
        prop_assert!(!world.trials.contains(&world.in_force()), "{} is in force", world.in_force());
        prop_assert_eq!(&world.disk_trial, &None);
        world.tell(Event::Connected);
        let bundle = world.bundle(99);
        world.tell(policy(bundle));
        world.settle();
        prop_assert_eq!(world.kernel.as_ref().map(|kernel| kernel.policy_version), Some(99));
        prop_assert_eq!(world.disk_policy, 99);
        let report = world.last_report().unwrap();
        prop_assert_eq!(report.policy_version, 99);
    }
}

#[test]
fn deltas_give_what_is_installed_and_stored_whole() {
    let mut world = World::started();
    let policies: Vec<_> = (3..6).map(|version| world.bundle(version)).collect();
    world.tell(policy(policies[0].clone()));
    // Each from the one before it, which the kernel may not have yet.
    world.tell(policy_delta(delta(&policies[0], &policies[1])));
    world.tell(policy_delta(delta(&policies[1], &policies[2])));
    world.settle();
    assert_eq!(world.in_force(), 5);
    assert_eq!(world.disk_bundle.as_ref(), Some(&policies[2]));
    // Told twice, when the base is gone.
    world.tell(policy_delta(delta(&policies[1], &policies[2])));
    world.settle();
    assert_eq!(world.missed().0, None);
}

#[test]
fn of_a_delta_that_nothing_comes_of_the_whole_is_asked_for_and_no_policy_is_refused() {
    let mut world = World::started();
    let [base, former, next] = [3, 2, 4].map(|version| world.bundle(version));
    world.tell(policy(base.clone()));
    world.settle();
    let good = delta(&base, &next);
    let mut unsigned = good.clone();
    unsigned.signature = base.signature.clone().into();
    let mut malformed = good.clone();
    malformed.rules = vec![1];
    let mut longer = good.clone();
    longer.added_source = vec![b' '].into();
    longer.source = vec![0, 0, 1];
    for bad in [delta(&former, &next), unsigned, malformed, longer] {
        world.tell(policy_delta(bad));
        world.settle();
        let (missed, report) = world.missed();
        assert_eq!(missed, Some(4));
        let refused = report.map_or((0, String::new()), |report| {
            (report.refused_policy_version, report.error)
        });
        assert_eq!(refused, (0, String::new()));
        assert_eq!(world.in_force(), 3);
    }
    // Who has lost the server has nobody to ask, and begins anew.
    world.tell(policy_delta(delta(&former, &next)));
    world.tell(Event::Disconnected("gone".into()));
    world.tell(Event::Connected);
    assert_eq!(world.missed().0, None);
    // So does who connects anew because the module was loaded anew.
    world.tell(policy_delta(delta(&former, &next)));
    world.kernel = Some(fresh_module());
    let connects = world.connects.len();
    world.tick();
    assert_eq!(world.connects.len(), connects + 1);
    world.tell(Event::Connected);
    assert_eq!(world.missed().0, None);
    world.tell(policy_delta(good));
    world.settle();
    assert_eq!(world.disk_bundle, Some(next));
}

/// A node with policy 3 in force, and 5 that waits for its confirmation, both of which came as deltas; and policies 3 to 9.
fn waiting_by_delta() -> (World, Vec<v1::PolicyBundle>) {
    let mut world = World::started();
    let policies: Vec<_> = (0..10)
        .map(|version| world.bundle(version.max(1)))
        .collect();
    world.tell(policy(policies[3].clone()));
    world.settle();
    world.trials.insert(5);
    world.tell(on_trial(v1::Trial {
        deltas: vec![
            delta(&policies[3], &policies[5]),
            delta(&policies[3], &policies[6]),
        ],
        left_ms: MINUTE.as_millis() as u64,
        ..v1::Trial::default()
    }));
    world.settle();
    assert_eq!(world.installed, [3, 5]);
    (world, policies)
}

#[test]
fn base_of_a_node_on_trial_is_the_policy_on_trial_and_after_it_the_way_back() {
    // Confirmed in time.
    let (mut world, policies) = waiting_by_delta();
    world.tell(policy_delta(delta(&policies[5], &policies[7])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (7, None));
    // Taken back by the server, from what it sent last.
    let (mut world, policies) = waiting_by_delta();
    world.tell(policy_delta(delta(&policies[5], &policies[6])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (6, None));
    // Gone back by itself: the server, which has sent 5 last, tells it of what it has already.
    let (mut world, policies) = waiting_by_delta();
    world.pass(MINUTE);
    assert_eq!(world.in_force(), 6);
    world.tell(policy_delta(delta(&policies[5], &policies[6])));
    world.settle();
    assert_eq!(world.missed().0, None);
    world.tell(policy_delta(delta(&policies[6], &policies[8])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (8, None));
    // Confirmed for others, whose base it has no more.
    let (mut world, policies) = waiting_by_delta();
    world.pass(MINUTE);
    world.tell(policy_delta(delta(&policies[5], &policies[7])));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (6, Some(7)));
}

#[test]
fn trial_whose_base_is_gone_is_asked_for_whole_and_changes_nothing() {
    let mut world = World::started();
    let policies: Vec<_> = (3..7).map(|version| world.bundle(version)).collect();
    world.tell(policy(policies[1].clone()));
    world.settle();
    world.tell(on_trial(v1::Trial {
        deltas: vec![
            delta(&policies[1], &policies[2]),
            delta(&policies[0], &policies[3]),
        ],
        left_ms: 1000,
        ..v1::Trial::default()
    }));
    world.settle();
    assert_eq!((world.in_force(), world.missed().0), (4, Some(5)));
    assert_eq!(world.disk_trial, None);
}

#[test]
fn relay_is_believed_in_nothing() {
    let mut world = World::started();
    let good = world.bundle(4);
    let announced = |version, of: &v1::PolicyBundle| {
        let signature = of.signature.clone();
        let body = Some(to_manager::Body::Announced(v1::PolicyAnnounced {
            version,
            signature,
        }));
        Event::Received(ToManager { body })
    };
    let forged = bundle(&signature::generate_signer("relay").unwrap(), 4, CLUSTER);
    let next = world.bundle(5);
    for (of, given) in [(&forged, &forged), (&next, &next), (&next, &good)] {
        world.tell(announced(4, of));
        world.tell(Event::Fetched(4, Ok(given.clone())));
        world.settle();
        assert_eq!((world.in_force(), world.missed().0), (0, Some(4)));
    }
    world.tell(announced(4, &good));
    world.tell(Event::Fetched(4, Ok(good)));
    world.settle();
    // What comes too late is no fault.
    world.tell(announced(5, &next));
    world.tell(policy(world.bundle(6)));
    world.settle();
    world.tell(Event::Fetched(5, Ok(next)));
    assert_eq!(world.installed, [4, 6]);
    assert_eq!(world.machine.report().error, "");
}
