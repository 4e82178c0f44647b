//! The mesh's event loop. It connects the state machine to the sockets, the kernel and the server.

use std::collections::{BTreeSet, HashMap};
use std::future::pending;
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsi_api::DEFAULT_PORT;
use dsi_api::v1::{self, from_manager};
use dsi_node::config::Config;
use dsi_transport::address::ServerAddress;
use ipnet::IpNet;
use tokio::sync::{broadcast, watch};
use tokio::task::{JoinError, JoinSet, spawn_blocking};

use crate::network::mesh::error::MeshError;
use crate::network::mesh::labelling::ModuleLoad;
use crate::network::mesh::marks;
use crate::network::mesh::message::{Datagram, Reason, Via};
use crate::network::mesh::path::Mode;
use crate::network::mesh::paths::Paths;
use crate::network::mesh::settings::{Demand, Settings};
use crate::network::mesh::sockets::Sockets;
use crate::network::mesh::tunnel::{Applied, Outcome, Plan, Tunnel, assign_pods, block};
use crate::network::pods::{Batch, Pods};
use crate::peers::Peers;
use crate::runtime::metrics::Metrics;
use crate::runtime::service_link::{LinkEvent, NodeState, ServiceLink};

/// How often the tunnel is compared with the kernel. With many peers, [`REPAIR_PER_PEER`] applies instead.
const REPAIR: Duration = Duration::from_secs(2);
const REPAIR_PER_PEER: Duration = Duration::from_millis(2);
/// The shortest time between two reports of changed paths.
const REPORT: Duration = Duration::from_secs(1);
/// The most TCP probes that run at once. Each holds one socket.
const TCP_PROBES: usize = 64;

/// The service that probes the paths to other nodes and maintains the tunnel.
#[derive(Clone)]
pub(crate) struct Mesh {
    pub(crate) snid: u16,
    pub(crate) directory: PathBuf,
    /// The directory of the files that say which of the tunnel's nftables tables may exist.
    pub(crate) runtime: Option<PathBuf>,
    pub(crate) link: ServiceLink,
    /// Whether the server demands the tunnel.
    pub(crate) demanded: watch::Receiver<bool>,
    pub(crate) pods: Arc<Pods>,
    pub(crate) servers: watch::Receiver<Vec<ServerAddress>>,
    pub(crate) config: watch::Receiver<Config>,
    pub(crate) metrics: Arc<Metrics>,
}

impl Mesh {
    /// Runs until it is dropped, which leaves the tunnel as it is. It starts over when the module is reloaded, because
    /// management sockets must be opened after that.
    pub(crate) async fn run(mut self) {
        let (has_device, receiver) = watch::channel(None);
        let runtime = self.runtime.clone();
        let pods = self.pods.clone();
        let firewalld =
            marks::FIREWALLD.keep(receiver.clone(), runtime.as_deref(), marks::has_ipv6_filter);
        let kube_proxy =
            marks::KUBE_PROXY.keep(receiver, runtime.as_deref(), || pods.found_kubelet());
        tokio::select! {
            () = self.follow_module(&has_device) => {}
            never = firewalld => match never {},
            never = kube_proxy => match never {},
        }
    }

    async fn follow_module(&mut self, has_device: &watch::Sender<Option<bool>>) {
        let is_loaded = |state: &NodeState| {
            let has_keys = state.peers.as_ref().is_some_and(|it| !it.keys.is_empty());
            state.module.is_some() && state.loaded_version > 0 && has_keys
        };
        while self.link.state.wait_for(is_loaded).await.is_ok() {
            if let Err(error) = self.serve(has_device).await {
                self.link.server.set_error(error.to_string());
                tokio::time::sleep(REPAIR).await;
            }
        }
    }

    async fn serve(&mut self, has_device: &watch::Sender<Option<bool>>) -> Result<(), MeshError> {
        let module = self.link.state.borrow().module;
        let (snid, directory) = (self.snid, self.directory.clone());
        let load = ModuleLoad::current();
        let (tunnel, routed) =
            joined(spawn_blocking(move || Tunnel::open(snid, &directory)).await).await?;
        self.link.server.set_error("");
        if Some(tunnel.instance) != module {
            // The module was reloaded, and the manager has not configured it yet.
            let _ = self.link.state.wait_for(|it| it.module != module).await;
            return Ok(());
        }
        let now = Instant::now();
        let demand = Demand::None.next(*self.demanded.borrow_and_update(), now);
        let Some(inputs) = self.inputs(module, demand) else {
            return Ok(());
        };
        let nonce = || getrandom::u64().unwrap_or_else(|_| fastrand::u64(..));
        let mut session = Session {
            paths: Paths::new(snid, inputs, &routed, nonce, now),
            batches: self.pods.batches.subscribe(),
            waiting: Vec::new(),
            blocks: BTreeSet::new(),
            mesh: self,
            module,
            load,
            demand,
            applied: Applied::default(),
            outside: Sockets::default(),
            inside: Sockets::default(),
            tcp_probes: JoinSet::new(),
            has_device,
            idle: Some(tunnel),
            pass: JoinSet::new(),
            pass_due: Some(now),
            rested: now,
            device: None,
            announced: None,
            error: String::new(),
            must_report: true,
            reported: None,
            report_after: now,
        };
        drop(routed);
        session.run().await;
        Ok(())
    }

    /// The node map and the mesh's settings; `None` if `module` is no longer the loaded module instance.
    fn inputs(&mut self, module: Option<u64>, demand: Demand) -> Option<(Arc<Peers>, Settings)> {
        let state = self.link.state.borrow_and_update();
        let peers = state
            .peers
            .clone()
            .filter(|_| module.is_some() && state.module == module)?;
        let policy = state.policy.as_ref().map(|policy| policy.meta());
        let settings = Settings::new(peers.map.network, policy, demand);
        Some((peers, settings))
    }

    fn management_ports(&self) -> Vec<u16> {
        let config = self.config.borrow();
        let relays = [
            config.relay_listen,
            config.relay.as_ref().map(|it| it.address),
        ];
        let mut ports = BTreeSet::from([DEFAULT_PORT, config.revocation_port]);
        ports.extend(self.servers.borrow().iter().map(ServerAddress::port));
        ports.extend(relays.iter().flatten().map(|address| address.port()));
        // A routing rule cannot select the ports 0 and 65535.
        ports
            .into_iter()
            .filter(|port| (1..u16::MAX).contains(port))
            .collect()
    }
}

/// What was done to the tunnel.
enum Done {
    /// A pass, which took this long.
    Pass(Box<Outcome>, Duration),
    /// Only the addresses of pods were changed.
    Pods(std::io::Result<()>),
}

/// The mesh's state while one instance of the module is loaded.
struct Session<'a> {
    mesh: &'a mut Mesh,
    module: Option<u64>,
    load: ModuleLoad,
    demand: Demand,
    /// What the last pass has left in the kernel.
    applied: Applied,
    paths: Paths,
    outside: Sockets,
    inside: Sockets,
    tcp_probes: JoinSet<(u16, Option<Reason>)>,
    has_device: &'a watch::Sender<Option<bool>>,
    /// The tunnel's state, while it is not being configured. Otherwise `pass` owns it, and runs on another thread so
    /// that probes are answered meanwhile.
    idle: Option<Tunnel>,
    pass: JoinSet<(Tunnel, Done)>,
    batches: broadcast::Receiver<Arc<Batch>>,
    /// The changes of pods' addresses that the tunnel does not have yet.
    waiting: Vec<Arc<Batch>>,
    /// The blocks of pods that have a routing rule.
    blocks: BTreeSet<IpNet>,
    pass_due: Option<Instant>,
    /// Changed paths wait until this time, so that slow reconfigurations of the tunnel do not follow each other without
    /// a pause.
    rested: Instant,
    device: Option<NonZeroU32>,
    announced: Option<v1::Tunnel>,
    error: String,
    /// The server needs a transport report. The tunnel must first be configured from the current node map, or the
    /// report may name a revoked WireGuard key.
    must_report: bool,
    reported: Option<v1::TransportReport>,
    report_after: Instant,
}

impl Session<'_> {
    async fn run(&mut self) {
        self.bind();
        self.follow_labelling();
        loop {
            let now = Instant::now();
            self.check_module();
            for probe in self.paths.tick(now) {
                self.send(&probe);
            }
            self.start_tcp_probes();
            self.start_pass(now);
            self.report(now);
            let pass = self.pass_due.filter(|_| self.idle.is_some());
            let report =
                (self.paths.state_changed && self.report_after > now).then_some(self.report_after);
            let wake = [self.paths.next_tick(), pass, report]
                .into_iter()
                .flatten()
                .min();
            let link = &mut self.mesh.link;
            tokio::select! {
                datagram = self.outside.receive() => self.receive(datagram),
                datagram = self.inside.receive() => self.receive(datagram),
                Some(done) = self.pass.join_next() => {
                    let (tunnel, done) = joined(done).await;
                    self.idle = Some(tunnel);
                    match done {
                        Done::Pass(outcome, took) => self.end_pass(*outcome, took),
                        Done::Pods(Ok(())) => {}
                        // The pass reports the error if it lasts.
                        Done::Pods(Err(_)) => self.request_pass(now),
                    }
                }
                batch = self.batches.recv() => match batch {
                    Ok(batch) => self.waiting.push(batch),
                    Err(_) => self.request_pass(now),
                },
                Some(done) = self.tcp_probes.join_next() => {
                    let (snid, fault) = joined(done).await;
                    self.paths.end_tcp_probe(snid, fault, Instant::now());
                }
                Ok(()) = link.state.changed() => if !self.follow() { break },
                Ok(()) = self.mesh.demanded.changed() => if !self.follow() { break },
                () = sleep_until(self.demand.deadline()) => if !self.follow() { break },
                Ok(()) = link.private_networks.changed() => self.request_pass(now),
                event = link.server.next() => match event {
                    LinkEvent::PathCheck(check) => self.paths.check(&check, Instant::now()),
                    LinkEvent::Connected => {
                        (self.must_report, self.reported) = (true, None);
                        if !self.follow() { break }
                    }
                },
                () = sleep_until(wake) => {}
            }
        }
        self.pass.join_next().await;
    }

    /// Applies the newest node map and settings. Returns whether the same module instance is still loaded.
    fn follow(&mut self) -> bool {
        let now = Instant::now();
        self.demand = self
            .demand
            .next(*self.mesh.demanded.borrow_and_update(), now);
        let Some(inputs) = self.mesh.inputs(self.module, self.demand) else {
            return false;
        };
        self.follow_labelling();
        self.paths.update(inputs, now);
        self.request_pass(now);
        true
    }

    fn follow_labelling(&mut self) {
        let state = self.mesh.link.state.borrow();
        if let Some(peers) = &state.peers {
            self.paths.labelling.follow(peers, state.has_loaded_peers);
        }
    }

    fn check_module(&mut self) {
        if !self.load.continues(self.module) {
            self.paths.labelling.clear();
        }
    }

    fn send(&self, datagram: &Datagram) {
        match datagram.via {
            Via::Tunnel => self.inside.send(datagram),
            Via::Labelled | Via::Plain => self.outside.send(datagram),
        }
    }

    fn receive(&mut self, datagram: Option<Datagram>) {
        self.check_module();
        if let Some(answer) = datagram.and_then(|it| self.paths.receive(it, Instant::now())) {
            self.send(&answer);
        }
    }

    fn start_tcp_probes(&mut self) {
        while self.tcp_probes.len() < TCP_PROBES
            && let Some(probe) = self.paths.next_tcp_probe()
        {
            let port = self.mesh.config.borrow().revocation_port;
            self.tcp_probes
                .spawn(async move { (probe.snid, probe.run(port).await) });
        }
    }

    /// Opens and closes the sockets as needed.
    fn bind(&mut self) -> Option<MeshError> {
        let settings = self.paths.settings();
        let (outer, inner) = (settings.probe_port, settings.port(Via::Tunnel));
        let outside = self
            .outside
            .bind((settings.mode != Mode::Off).then_some((outer, None)));
        let inside = self
            .inside
            .bind(self.device.map(|device| (inner, Some(device))));
        let outside = outside.map_err(|error| MeshError::Port(outer, error));
        outside
            .and(inside.map_err(|error| MeshError::Port(inner, error)))
            .err()
    }

    fn request_pass(&mut self, at: Instant) {
        self.pass_due = Some(self.pass_due.map_or(at, |due| due.min(at)));
    }

    fn start_pass(&mut self, now: Instant) {
        if self.idle.is_some() && std::mem::take(&mut self.paths.setup_changed) {
            self.request_pass(self.rested);
        }
        let is_due = self.pass_due.is_some_and(|due| due <= now);
        if !is_due && self.idle.is_some() && self.device.is_none() {
            self.waiting.clear();
        }
        let Some(mut tunnel) = self.idle.take_if(|_| is_due || !self.waiting.is_empty()) else {
            return;
        };
        let (batches, table) = (
            std::mem::take(&mut self.waiting),
            self.mesh.pods.table.borrow(),
        );
        let addresses = batches.iter().flat_map(|it| &it.addresses);
        let changed = Vec::from_iter(addresses.map(|it| (*it, table.owner(*it))));
        let has_rule =
            |it: &(IpAddr, Option<u16>)| it.1.is_none() || self.blocks.contains(&block(it.0));
        if let Some(device) = self
            .device
            .filter(|_| !is_due && changed.iter().all(has_rule))
        {
            self.pass.spawn_blocking(move || {
                let moved = tunnel.move_pods(device, &changed);
                drop(batches);
                (tunnel, Done::Pods(moved))
            });
            return;
        }
        (self.pass_due, self.must_report) = (None, false);
        let peers = self.paths.setups().filter(|(_, setup)| setup.peer);
        let mut pods: HashMap<_, _> = peers.map(|(snid, _)| (snid, Vec::new())).collect();
        self.blocks.clear();
        if !pods.is_empty() && table.entries().next().is_some() {
            let nodes = self.paths.peers().map.nodes.values().flatten().collect();
            self.blocks = assign_pods(table.entries(), &nodes, &mut pods);
        }
        let plan = Plan {
            peers: self.paths.peers().clone(),
            settings: self.paths.settings(),
            setups: self.paths.setups().collect(),
            management_ports: self.mesh.management_ports(),
            private_networks: self.mesh.link.private_networks.borrow().clone(),
            blocks: self.blocks.clone(),
            pods,
        };
        self.pass.spawn_blocking(move || {
            let outcome = tunnel.apply(&plan);
            drop(batches);
            let (took, reset) = (now.elapsed(), outcome.reset.len());
            if reset > 0 {
                tracing::info!(
                    peers = reset,
                    ms = took.as_millis(),
                    "configured tunnel peers"
                );
            }
            (tunnel, Done::Pass(Box::new(outcome), took))
        });
    }

    fn end_pass(&mut self, outcome: Outcome, took: Duration) {
        let now = Instant::now();
        (self.device, self.rested) = (outcome.device, now + took.min(REPAIR));
        let has_device = Some(self.device.is_some());
        self.has_device
            .send_if_modified(|it| std::mem::replace(it, has_device) != has_device);
        let unbound = self.bind();
        let error = outcome
            .error
            .or(unbound)
            .map(|it| it.to_string())
            .unwrap_or_default();
        if self.device.is_some() || !error.is_empty() {
            let peers = self.paths.setups().filter(|(_, setup)| setup.peer).count();
            self.request_pass(now + REPAIR.max(REPAIR_PER_PEER * peers as u32));
        }
        if error != self.error && !error.is_empty() {
            tracing::error!("{error}");
        }
        outcome
            .reset
            .into_iter()
            .for_each(|snid| self.paths.tunnel_reset(snid, now));
        outcome
            .dead
            .into_iter()
            .for_each(|snid| self.paths.no_session(snid));
        self.paths.state_changed |= self.applied != outcome.applied;
        self.applied = outcome.applied;
        let changed = (&self.announced, &self.error) != (&outcome.announced, &error);
        (self.announced, self.error) = (outcome.announced, error);
        if !self.must_report && (changed || self.reported.is_none()) {
            self.send_state(now);
        }
    }

    fn report(&mut self, now: Instant) {
        if self.reported.is_none() {
            return;
        }
        while let Some(report) = self.paths.finished_check() {
            let report = from_manager::Body::Transport(self.complete(report));
            self.mesh.link.server.send(report);
        }
        if self.paths.state_changed && self.report_after <= now {
            self.send_state(now);
        }
    }

    fn send_state(&mut self, now: Instant) {
        let report = self.complete(self.paths.report());
        (self.paths.state_changed, self.report_after) = (false, now + REPORT);
        self.mesh.metrics.mesh.show(&report);
        if self.reported.replace(report.clone()).as_ref() != Some(&report) {
            self.mesh
                .link
                .server
                .send(from_manager::Body::Transport(report));
        }
    }

    fn complete(&self, mut report: v1::TransportReport) -> v1::TransportReport {
        let Applied {
            tunnels_all,
            routed,
            vrf,
        } = &self.applied;
        // A probe is limited only by the device's MTU, because WireGuard's own packets may be fragmented.
        for path in &mut report.paths {
            let mtu = u16::try_from(path.snid)
                .ok()
                .and_then(|snid| routed.get(&snid));
            path.mtu = mtu.map_or(path.mtu, |mtu| path.mtu.min(*mtu));
        }
        let mut setups = self.paths.setups();
        v1::TransportReport {
            prepared: *tunnels_all
                && self.paths.settings().mode.tunnels_all()
                && setups.all(|(snid, setup)| !setup.routed || routed.contains_key(&snid)),
            vrf: vrf.clone().unwrap_or_default(),
            tunnel: self.announced.clone(),
            error: self.error.clone(),
            ..report
        }
    }
}

/// The result of a task. Its panic becomes the service's, which the supervisor restarts.
async fn joined<T>(result: Result<T, JoinError>) -> T {
    match result.map_err(JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => pending().await,
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at.into()).await,
        None => pending().await,
    }
}
