//! A fake kernel that stores what the manager sends, and checks what dsm.ko checks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::SignerChange;
use dsi_bundle::signers::Signers;
use dsi_engine::image::FORMAT;
use dsi_engine::{Image, ScId};
use dsi_netlink::{Counter, Event, Mode, NetlinkError, NodeEntry, Notice, Phase, Status, TxKey};
use dsi_node::containers::Membership;
use dsi_node::inspection::Inspect;
use ipnet::IpNet;
use parking_lot::{Condvar, Mutex};
use smd::kernel::{Events, Kernel, KernelAccess};
use smd::zones::scan::{Process, Processes, ScanError};
use uuid::Uuid;

use super::inspection::FakeInspection;

#[derive(Clone, Default)]
pub struct NodeState {
    pub addresses: Vec<IpAddr>,
    pub networks: Vec<IpNet>,
    pub keys: BTreeMap<u32, [u8; 16]>,
}

#[derive(Clone, Default)]
pub struct State {
    pub snid: u32,
    pub cluster: Option<[u8; 16]>,
    pub anchor: Option<Vec<u8>>,
    pub signers: Option<Signers>,
    pub nodes: BTreeMap<u32, NodeState>,
    pub secrets: BTreeMap<u32, [u8; 16]>,
    pub active_epoch: u32,
    pub policy_version: u64,
    pub image: Vec<u8>,
    pub enforcing: bool,
    pub scid: u32,
    pub installs: u32,
    pub instance: u64,
    pub probing: bool,
    pub counters: Vec<Counter>,
    /// The node's phase; `None` in a module that was just loaded.
    pub phase: Option<Phase>,
}

impl State {
    /// The epoch and key with which the module labels a packet to another node.
    pub fn label_to(&self, snid: u32) -> Option<(u32, [u8; 16])> {
        let keys = &self.nodes.get(&snid)?.keys;
        let active = keys.get_key_value(&self.active_epoch);
        let (epoch, key) = active.or_else(|| keys.last_key_value())?;
        Some((*epoch, *key))
    }

    /// Whether the module accepts a label with this epoch and key from another node.
    pub fn verifies(&self, snid: u32, (epoch, key): (u32, [u8; 16])) -> bool {
        let sender = dsi_engine::SnId::node(snid).unwrap();
        self.nodes.contains_key(&snid)
            && self.secrets.get(&epoch).is_some_and(|secret| {
                dsi_engine::label::pair_key::<ssd::distribution::label_keys::SipHash>(
                    secret, sender,
                ) == key
            })
    }
}

/// Keeps keys of two epochs, as the module does: a third one takes the place of the older one that is not active.
fn keep(
    keys: &mut BTreeMap<u32, [u8; 16]>,
    epoch: u32,
    key: [u8; 16],
    active: u32,
) -> Result<(), NetlinkError> {
    if keys.len() == 2 && !keys.contains_key(&epoch) {
        let mut known = keys.keys().copied();
        let (older, newer) = (known.next().unwrap(), known.next().unwrap());
        if epoch < older {
            return Err(refused(
                "key-set",
                116,
                "the epoch is older than those known",
            ));
        }
        keys.remove(if active == older { &newer } else { &older });
    }
    keys.insert(epoch, key);
    Ok(())
}

/// A process, and what `/proc` would say about it.
#[derive(Clone)]
pub struct FakeProcess {
    pub process: Process,
    pub program: &'static str,
    pub label: Option<ScId>,
    pub connected: bool,
    pub membership: Membership,
}

/// What a node has beside its processes.
#[derive(Default)]
pub struct FakeSystem {
    /// The directory with its unit files.
    pub root: Option<PathBuf>,
    /// The processes that listen.
    pub listening: Vec<u32>,
    /// The units that the manager has restarted, which ends their processes.
    pub restarted: Vec<String>,
    /// The listed paths that its module cannot follow.
    pub lapses: Vec<dsi_api::v1::PathLapse>,
}

#[derive(Default)]
struct Shared {
    system: FakeSystem,
    /// The newest image version that the module reads, if that is not the current one.
    image_format: Option<u32>,
    processes: BTreeMap<u32, FakeProcess>,
    /// How often the manager has listed the processes.
    listings: u32,
    /// None while the module is not loaded.
    state: Option<State>,
    loads: u64,
    refuse_policies: Option<String>,
    refuse_signers: u32,
    panics: [bool; 2],
    hangs: bool,
    /// A request is waiting for `hangs` to end.
    is_hanging: bool,
    notices: VecDeque<Notice>,
}

/// The module of a node. Clones are the same module.
#[derive(Clone)]
pub struct FakeKernel {
    shared: Arc<(Mutex<Shared>, Condvar)>,
    pub inspection: FakeInspection,
}

impl FakeKernel {
    /// A kernel with the module loaded, as `insmod dsm.ko` leaves it.
    pub fn new() -> Self {
        let kernel = Self {
            shared: Arc::default(),
            inspection: FakeInspection::default(),
        };
        kernel.load();
        kernel
    }

    /// `insmod dsm.ko`
    pub fn load(&self) {
        let mut shared = self.shared.0.lock();
        shared.loads += 1;
        self.inspection.lock().levels = None;
        shared.state = Some(State {
            scid: 2,
            instance: shared.loads,
            ..State::default()
        });
    }

    /// Makes the loaded module that of the release whose newest image version is `format`.
    pub fn set_image_format(&self, format: u32) {
        self.shared.0.lock().image_format = Some(format);
    }

    /// Loads a module that reads images up to version `format`, in place of the loaded one.
    pub fn replace(&self, format: u32) {
        self.set_image_format(format);
        self.load();
    }

    /// Looks at the node's processes, by pid, or changes them.
    pub fn with_processes<T>(&self, act: impl FnOnce(&mut BTreeMap<u32, FakeProcess>) -> T) -> T {
        act(&mut self.shared.0.lock().processes)
    }

    pub fn with_system<T>(&self, act: impl FnOnce(&mut FakeSystem) -> T) -> T {
        act(&mut self.shared.0.lock().system)
    }

    /// How often the manager has listed the processes.
    pub fn listings(&self) -> u32 {
        self.shared.0.lock().listings
    }

    /// Makes one of the module's counters rise from 0 to 1.
    pub fn count(&self, name: &str) {
        let counter = Counter {
            name: name.to_owned(),
            value: 1,
        };
        self.shared
            .0
            .lock()
            .state
            .as_mut()
            .unwrap()
            .counters
            .push(counter);
    }

    /// `rmmod dsm`
    pub fn unload(&self) {
        self.shared.0.lock().state = None;
    }

    /// Makes the module refuse policies with this message; `None` makes it accept them again.
    pub fn refuse_policies(&self, message: Option<&str>) {
        self.shared.0.lock().refuse_policies = message.map(str::to_owned);
    }

    /// Makes the next `times` signer changes fail for lack of memory.
    pub fn refuse_signers(&self, times: u32) {
        self.shared.0.lock().refuse_signers = times;
    }

    /// Makes the next policy installation panic, and the next wait for an audit event too.
    pub fn cause_panics(&self) {
        self.shared.0.lock().panics = [true; 2];
    }

    /// Makes requests for the module's status block, or lets them return.
    pub fn hang(&self, hangs: bool) {
        self.shared.0.lock().hangs = hangs;
        self.shared.1.notify_all();
    }

    /// Whether a request is blocked.
    pub fn is_hanging(&self) -> bool {
        self.shared.0.lock().is_hanging
    }

    /// The fake module's state.
    pub fn state(&self) -> State {
        self.shared
            .0
            .lock()
            .state
            .clone()
            .expect("the module is loaded")
    }

    /// Whether the manager has taken every notice.
    pub fn is_heard(&self) -> bool {
        self.shared.0.lock().notices.is_empty()
    }

    /// The audit socket overruns, and the kernel drops this many events.
    pub fn overrun(&self, events: u64) {
        self.shared
            .0
            .lock()
            .notices
            .push_back(Notice::Dropped(events));
        self.shared.1.notify_all();
    }

    /// Makes the module report a denial.
    pub fn deny(&self, event: Event) {
        self.shared
            .0
            .lock()
            .notices
            .push_back(Notice::Denial(Box::new(event)));
        self.shared.1.notify_all();
    }
}

impl KernelAccess for FakeKernel {
    fn open(&self) -> Result<Box<dyn Kernel>, NetlinkError> {
        let shared = self.shared.0.lock();
        shared.state.as_ref().ok_or(NetlinkError::ModuleNotLoaded)?;
        Ok(Box::new(Handle {
            kernel: self.clone(),
        }))
    }

    fn subscribe(&self) -> Result<Box<dyn Events>, NetlinkError> {
        let shared = self.shared.0.lock();
        shared.state.as_ref().ok_or(NetlinkError::ModuleNotLoaded)?;
        Ok(Box::new(Subscription {
            kernel: self.clone(),
            load: shared.loads,
        }))
    }

    fn inspect(&self) -> Result<Box<dyn Inspect>, NetlinkError> {
        Ok(Box::new(self.inspection.clone()))
    }

    fn lapses(&self) -> Result<Vec<dsi_api::v1::PathLapse>, NetlinkError> {
        Ok(self.with_system(|it| it.lapses.clone()))
    }

    fn processes(&self) -> Result<Option<Box<dyn Processes>>, NetlinkError> {
        Ok(Some(Box::new(self.clone())))
    }
}

impl FakeKernel {
    fn find(&self, process: &Process) -> Option<FakeProcess> {
        self.with_processes(|all| all.get(&process.pid).cloned())
    }
}

impl Processes for FakeKernel {
    fn list(&mut self) -> Result<Vec<Process>, ScanError> {
        self.shared.0.lock().listings += 1;
        Ok(self.with_processes(|all| all.values().map(|it| it.process.clone()).collect()))
    }

    fn zones(&mut self) -> Result<BTreeSet<ScId>, ScanError> {
        Ok(self.with_processes(|all| all.values().map(|it| it.process.zone).collect()))
    }

    fn root(&self) -> Option<PathBuf> {
        self.with_system(|it| it.root.clone())
    }

    fn program(&self, process: &Process) -> Option<String> {
        Some(self.find(process)?.program.to_owned())
    }

    fn listens(&self, process: &Process, _: &mut smd::zones::scan::Listeners) -> bool {
        self.with_system(|it| it.listening.contains(&process.pid))
    }

    fn restart(&self, unit: &str) -> Result<(), String> {
        self.with_processes(|all| all.retain(|_, it| !it.process.cgroup.ends_with(unit)));
        self.with_system(|it| it.restarted.push(unit.to_owned()));
        Ok(())
    }

    fn file_names(&self, process: &Process) -> Vec<Vec<u8>> {
        let name =
            |it: FakeProcess| dsi_engine::workload::file_name(it.program.as_bytes()).to_vec();
        self.find(process).map(name).into_iter().collect()
    }

    fn runs(&self, process: &Process, path: &[u8]) -> bool {
        self.find(process)
            .is_some_and(|it| it.program.as_bytes() == path)
    }

    fn membership(&self, process: &Process) -> Membership {
        self.find(process)
            .map_or(Membership::Host, |it| it.membership)
    }

    fn aliases(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    fn is_in_container(&self, _: &Process) -> bool {
        true
    }

    fn label(&self, process: &Process) -> Option<ScId> {
        self.find(process)?.label
    }

    fn any_connected(&self, processes: &[&Process]) -> Result<bool, ScanError> {
        Ok(processes
            .iter()
            .filter_map(|it| self.find(it))
            .any(|it| it.connected))
    }

    fn adopt(&mut self, process: &Process, zone: ScId) -> Result<(), NetlinkError> {
        self.with_processes(|all| match all.get_mut(&process.pid) {
            Some(it) if it.process.zone == ScId::DEFAULT => {
                it.process.zone = zone;
                Ok(())
            }
            _ => Err(refused("task-set", 16, "not in the default zone")),
        })
    }
}

struct Handle {
    kernel: FakeKernel,
}

fn refused(operation: &'static str, errno: i32, message: &str) -> NetlinkError {
    NetlinkError::Refused {
        operation,
        errno,
        message: Some(message.to_owned()),
    }
}

impl Handle {
    fn with<T>(
        &mut self,
        act: impl FnOnce(&mut State) -> Result<T, NetlinkError>,
    ) -> Result<T, NetlinkError> {
        act(self
            .kernel
            .shared
            .0
            .lock()
            .state
            .as_mut()
            .ok_or(NetlinkError::ModuleNotLoaded)?)
    }
}

impl Kernel for Handle {
    fn status(&mut self) -> Result<Status, NetlinkError> {
        let (mutex, condition) = &*self.kernel.shared;
        condition.wait_while(&mut mutex.lock(), |shared| {
            shared.is_hanging = shared.hangs;
            shared.hangs
        });
        self.with(|state| {
            Ok(Status {
                is_whole: true,
                module_version: "0.1.0-fake".into(),
                mode: match (state.policy_version, state.enforcing) {
                    (0, _) => Mode::NoPolicy,
                    (_, true) => Mode::Enforcing,
                    (_, false) => Mode::Permissive,
                },
                policy_version: state.policy_version,
                policy_epoch: state.installs.into(),
                snid: state.snid,
                cluster: state.cluster,
                key_epoch: state.active_epoch,
                nodes: state.nodes.len() as u32,
                tasks: 1,
                sockets: 0,
                anchor: state.anchor.is_some(),
                hooks: vec![],
                counters: state.counters.clone(),
                signers_version: state.signers.as_ref().map_or(0, Signers::version),
                instance: state.instance,
                phase: state.phase.or(Some(Phase::Execution)),
            })
        })
    }

    fn image_format(&mut self) -> Result<u32, NetlinkError> {
        Ok(self.kernel.shared.0.lock().image_format.unwrap_or(FORMAT))
    }

    fn peer_scid(&mut self, connection: BorrowedFd<'_>) -> Result<u32, NetlinkError> {
        Ok(super::workload::zone_of(connection))
    }

    fn guard_metadata(&mut self) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn set_quarantine(&mut self, _: &[(u32, u32)]) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn set_blocked(&mut self, _: &[IpNet]) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn set_fetching(&mut self, _: bool) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn begin_batch(&mut self) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn end_batch(&mut self) -> Result<(), NetlinkError> {
        Ok(())
    }

    fn claim_management(&mut self) -> Result<bool, NetlinkError> {
        self.with(|state| Ok(std::mem::replace(&mut state.scid, 1) != 1))
    }

    fn configure(
        &mut self,
        snid: u32,
        cluster: &[u8; 16],
        anchor: &[u8],
    ) -> Result<(), NetlinkError> {
        self.with(|state| {
            if state.anchor.as_ref().is_some_and(|known| known != anchor) {
                return Err(refused("config-set", 17, "another anchor is loaded"));
            }
            (state.snid, state.cluster, state.anchor) =
                (snid, Some(*cluster), Some(anchor.to_vec()));
            state
                .signers
                .get_or_insert_with(|| Signers::new(anchor.to_vec()));
            Ok(())
        })
    }

    fn set_phase(&mut self, phase: Phase) -> Result<(), NetlinkError> {
        self.with(|state| {
            state.phase = Some(phase);
            Ok(())
        })
    }

    fn change_signers(&mut self, set: &[u8], signature: &[u8]) -> Result<(), NetlinkError> {
        let left = self.kernel.shared.0.lock().refuse_signers;
        self.kernel.refuse_signers(left.saturating_sub(1));
        self.with(|state| {
            if left > 0 {
                return Err(refused("signers-set", 12, "no memory"));
            }
            let (Some(signers), Some(cluster)) = (&mut state.signers, state.cluster) else {
                return Err(refused("signers-set", 126, "no anchor"));
            };
            let change = SignerChange {
                set: set.to_vec(),
                signature: signature.to_vec(),
            };
            signers
                .change(Uuid::from_bytes(cluster), change)
                .map_err(|fault| refused("signers-set", 129, &fault.to_string()))
        })
    }

    fn install_policy(&mut self, image: &[u8], signature: &[u8]) -> Result<u64, NetlinkError> {
        assert!(
            !std::mem::take(&mut self.kernel.shared.0.lock().panics[0]),
            "as the test wants"
        );
        let why = self.kernel.shared.0.lock().refuse_policies.clone();
        let format = self.image_format()?;
        self.with(|state| {
            if let Some(why) = why {
                return Err(refused("policy-commit", 22, &why));
            }
            let signers = state
                .signers
                .as_ref()
                .ok_or_else(|| refused("policy-commit", 126, "no anchor"))?;
            signers
                .verify(image, signature)
                .map_err(|error| refused("policy-commit", 129, &error.to_string()))?;
            let meta = Image::validate(image)
                .map_err(|error| refused("policy-commit", 22, &error.to_string()))?
                .meta();
            if meta.format() > format {
                return Err(refused("policy-commit", 22, "unknown magic"));
            }
            if Some(*meta.cluster()) != state.cluster {
                return Err(refused(
                    "policy-commit",
                    129,
                    "the policy is for another cluster",
                ));
            }
            if meta.version() <= state.policy_version {
                return Err(refused("policy-commit", 116, "the version does not rise"));
            }
            state.policy_version = meta.version();
            state.enforcing = meta.enforcing();
            state.image = image.to_vec();
            state.installs += 1;
            Ok(meta.version())
        })
    }

    fn nodes(&mut self) -> Result<Vec<NodeEntry>, NetlinkError> {
        self.with(|state| {
            Ok(state
                .nodes
                .iter()
                .map(|(snid, node)| NodeEntry {
                    snid: *snid,
                    addresses: node.addresses.clone(),
                    key_epoch: node.keys.last_key_value().map_or(0, |(epoch, _)| *epoch),
                })
                .collect())
        })
    }

    fn set_node(
        &mut self,
        snid: u32,
        addresses: Option<&[IpAddr]>,
        key: Option<TxKey<'_>>,
    ) -> Result<(), NetlinkError> {
        self.with(|state| {
            let wanted = addresses.unwrap_or_default();
            if wanted.is_empty() && !state.nodes.contains_key(&snid) {
                return Err(refused("node-set", 22, "a new node needs an address"));
            }
            if key.is_some() && snid == state.snid {
                return Err(refused("node-set", 22, "a node gets no key to itself"));
            }
            let taken = |node: &NodeState| {
                node.addresses
                    .iter()
                    .any(|address| wanted.contains(address))
            };
            if state
                .nodes
                .iter()
                .any(|(other, node)| *other != snid && taken(node))
            {
                return Err(refused(
                    "node-set",
                    17,
                    "the address belongs to another node",
                ));
            }
            let active = state.active_epoch;
            let node = state.nodes.entry(snid).or_default();
            if let Some(addresses) = addresses {
                node.addresses = addresses.to_vec();
            }
            if let Some(key) = key {
                keep(&mut node.keys, key.epoch, *key.key, active)?;
            }
            Ok(())
        })
    }

    fn set_networks(
        &mut self,
        snid: u32,
        networks: &[IpNet],
        _unlisted: &[IpAddr],
    ) -> Result<(), NetlinkError> {
        self.with(|state| {
            let node = state.nodes.get_mut(&snid);
            let node = node.ok_or_else(|| refused("networks-set", 2, "there is no such node"))?;
            node.networks = networks.to_vec();
            Ok(())
        })
    }

    fn set_transport(&mut self, _label_option: u8, probing: bool) -> Result<(), NetlinkError> {
        self.with(|state| {
            state.probing = probing;
            Ok(())
        })
    }

    fn delete_node(&mut self, snid: u32) -> Result<(), NetlinkError> {
        self.with(|state| {
            state
                .nodes
                .remove(&snid)
                .map(|_| ())
                .ok_or_else(|| refused("node-del", 2, "there is no such node"))
        })
    }

    fn set_key(
        &mut self,
        epoch: u32,
        secret: Option<&[u8; 16]>,
        active: bool,
    ) -> Result<(), NetlinkError> {
        self.with(|state| {
            if secret.is_none() && !active {
                return Err(refused("key-set", 22, "neither a secret nor an activation"));
            }
            if let Some(secret) = secret {
                keep(&mut state.secrets, epoch, *secret, state.active_epoch)?;
            }
            if active {
                if !state.secrets.contains_key(&epoch) {
                    return Err(refused("key-set", 2, "there is no secret of this epoch"));
                }
                state.active_epoch = epoch;
            }
            Ok(())
        })
    }
}

struct Subscription {
    kernel: FakeKernel,
    load: u64,
}

impl Events for Subscription {
    /// Like a real subscription, this receives nothing once its module is unloaded.
    fn receive(&mut self, timeout: Duration) -> Result<Option<Notice>, NetlinkError> {
        let (mutex, condition) = &*self.kernel.shared;
        let mut shared = mutex.lock();
        assert!(!std::mem::take(&mut shared.panics[1]), "as the test wants");
        if shared.loads == self.load && shared.notices.is_empty() {
            condition.wait_for(&mut shared, timeout);
        }
        Ok(if shared.loads == self.load {
            shared.notices.pop_front()
        } else {
            None
        })
    }
}
