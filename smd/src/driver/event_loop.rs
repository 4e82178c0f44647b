//! The event loop: waits for the next event and passes it to the state machine.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use dsi_api::v1::{FromManager, PolicyBundle, Revocations, Roots, ToManager, to_manager::Body};
use dsi_node::config::{AddressSettings, Config};
use dsi_transport::address::ServerAddress;
use dsi_transport::resolve;
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::services::update_workload;
use crate::kernel::thread::KernelThread;
use crate::machine::{Event, Machine};
use crate::membership::boot::TrustedBoot;
use crate::membership::cluster::connection::{Connection, ConnectionEvent};
use crate::membership::cluster::gossip::{self, Gossip, GossipState};
use crate::membership::cluster::relay::RelayState;
use crate::network::hosts::Reported;
use crate::network::interfaces::AddressChange;
use crate::network::pods::Pods;
use crate::observe::audit::{Collector, Limits, Listener};
use crate::observe::inspection::Inspector;
use crate::runtime::metrics::Metrics;
use crate::runtime::service_link::ServiceLinks;
use crate::runtime::supervisor::{Service, ServiceHandle};
use crate::runtime::time::MonotonicClock;
use crate::store::at_risk::AtRisk;
use crate::store::directory::Directory;
use crate::zone_identity::Workload;
use crate::zones::scan::Scanner;

/// The state machine, and everything that it gets events from or acts on.
pub(super) struct Driver<F> {
    pub(super) machine: Machine,
    pub(super) monotonic: MonotonicClock,
    pub(super) directory: Directory,
    pub(super) servers: watch::Sender<Vec<ServerAddress>>,
    pub(super) roots: watch::Sender<Roots>,
    pub(super) gossip: Gossip,
    pub(super) gossiping: ServiceHandle,
    pub(super) relaying: ServiceHandle,
    pub(super) showing: ServiceHandle,
    pub(super) registry: Arc<Registry>,
    pub(super) session: Service,
    pub(super) stock: watch::Sender<RelayState>,
    /// The policy version that is being fetched from the relay, and the task that fetches it.
    pub(super) fetching: (u64, JoinSet<Result<PolicyBundle, String>>),
    pub(super) config: Config,
    pub(super) known: watch::Sender<GossipState>,
    pub(super) revoked: mpsc::Receiver<Revocations>,
    pub(super) kernel: KernelThread,
    pub(super) image_format: Arc<AtomicU32>,
    /// Its value in the last `Hello`.
    pub(super) announced_format: u32,
    pub(super) scanner: Scanner,
    pub(super) host_reports: watch::Sender<Reported>,
    /// The boot guard's marker file, until it is created. That happens once the kernel has a policy.
    pub(super) marker: Option<PathBuf>,
    pub(super) boot: Option<TrustedBoot>,
    /// Resolves the names of the other servers.
    pub(super) prefetching: JoinSet<()>,
    pub(super) listener: Listener,
    pub(super) collector: Collector,
    pub(super) at_risk: AtRisk,
    pub(super) limits: Limits,
    pub(super) link: Option<Connection>,
    pub(super) links: ServiceLinks,
    /// Whether the server demands the tunnel; `None` if this manager maintains none.
    pub(super) tunnel_demand: Option<watch::Sender<bool>>,
    pub(super) inspector: Inspector,
    pub(super) workload: Workload,
    pub(super) address_settings: watch::Sender<AddressSettings>,
    pub(super) address_changes: mpsc::Receiver<AddressChange>,
    pub(super) _watching: ServiceHandle,
    pub(super) pods: Arc<Pods>,
    pub(super) _keeping_pods: ServiceHandle,
    /// The TCP ports that the perimeter leaves open.
    pub(super) open_ports: watch::Sender<BTreeSet<u16>>,
    pub(super) ready: Option<F>,
    pub(super) metrics: Arc<Metrics>,
}

impl<F: FnOnce()> Driver<F> {
    pub(super) async fn run(
        &mut self,
        shutdown: CancellationToken,
        mut reloads: watch::Receiver<Config>,
    ) {
        let mut stored = self.read_stored();
        if let Some(boot) = &self.boot {
            boot.discard_old(&mut stored, &self.links.link("boot").server);
        }
        self.take(Event::Started(stored));
        // An earlier release may have stored the policy without its selectors.
        if let Some(Err(error)) = self.machine.policy().map(|it| self.save_selectors(it)) {
            tracing::error!(%error, "cannot store the policy's selectors for the boot guard");
        }
        let mut lease = super::lease_notice::Notice::default();
        loop {
            self.metrics.show(&self.machine);
            let (left, is_informed) = (self.machine.lease_left(), self.machine.is_informed());
            lease.update(left, is_informed, &self.directory, &self.metrics);
            if let Some(status) = self.machine.status() {
                let alarms = self.limits.check(status, (self.monotonic)().at);
                self.machine.queue_alarms(alarms);
            }
            self.at_risk.update(self.machine.audit_at_risk());
            self.update_services();
            self.scanner.follow(self.machine.scan_subject());
            let event = tokio::select! {
                () = shutdown.cancelled() => return,
                event = self.next() => event,
                Ok(()) = reloads.changed() => self.reload(reloads.borrow_and_update().clone()),
            };
            let event = match event {
                Some(Event::Revoked(revocations, _)) => self.heard(revocations),
                other => other,
            };
            if let Some(event) = event {
                self.take(event);
            }
        }
    }

    /// Waits for the next input; `None` if it does not concern the state machine.
    async fn next(&mut self) -> Option<Event> {
        let lost = self.listener.take_lost();
        if lost > 0 {
            return Some(Event::NoticesLost(lost));
        }
        // Only a `Hello` tells the server which policies this node can enforce.
        let format = self.image_format.load(Ordering::Relaxed);
        if self.link.is_some() && format != self.announced_format {
            let why = format!("the module now reads policy images up to version {format}");
            return Some(Event::Disconnected(why));
        }
        let tick = self.machine.next_tick();
        let sleep = async {
            match tick {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => std::future::pending().await,
            }
        };
        // The server learns of a new policy together with the scan under it, so that `policy apply` can print that.
        let has_outgoing = self.machine.has_outgoing() && !self.scanner.is_pending();
        let mut reports = self.links.reports.subscribe();
        let has_report = !reports.borrow_and_update().is_empty();
        let link = self.link.as_mut();
        let (heard, outgoing, requests) = match link {
            Some(Connection {
                heard,
                outgoing,
                requests,
                ..
            }) => (
                Some(heard),
                (has_outgoing || has_report).then_some(&*outgoing),
                Some((requests, &*outgoing)),
            ),
            None => (None, None, None),
        };
        tokio::select! {
            outcome = self.kernel.outcomes.recv() => match outcome {
                Some(outcome) => Some(Event::Kernel(outcome)),
                // The kernel thread ends only when the manager shuts down.
                None => std::future::pending().await,
            },
            collected = self.collector.next() => Some(Event::Collected(collected)),
            heard = optional(heard.map(mpsc::Receiver::recv)) => Some(match heard {
                Some(ConnectionEvent::Servers(servers)) => {
                    self.prefetching = use_servers(&self.directory, &self.servers, servers);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::Roots(roots)) })) => {
                    self.roots.send_replace(roots);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::PathCheck(check)) })) => {
                    // The send fails only if no service measures the paths between nodes, so the error is ignored.
                    let _ = self.links.path_checks.send(check);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::TunnelDemand(demand)) })) => {
                    self.tunnel_demand.as_ref()?.send_replace(demand.active);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::AuditLevels(levels)) })) => {
                    self.inspector.levels.set(levels);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::Inspection(request)) })) => {
                    let (requests, server) = requests?;
                    requests.take(request, &self.inspector, server);
                    return None;
                }
                Some(ConnectionEvent::Message(ToManager { body: Some(Body::TrustDomains(domains)) })) => {
                    self.workload.receive(domains);
                    return None;
                }
                Some(ConnectionEvent::Connected) => {
                    if let Some(demand) = &self.tunnel_demand {
                        demand.send_replace(false);
                    }
                    Event::Connected
                }
                Some(ConnectionEvent::Message(message)) => Event::Received(message),
                Some(ConnectionEvent::Ended(why)) => Event::Disconnected(why),
                None => {
                    self.session.died();
                    Event::Disconnected("the connection was lost".to_owned())
                }
            }),
            permit = optional(outgoing.map(mpsc::Sender::reserve)) => {
                // The error is ignored, because the `heard` branch also sees that the connection has closed.
                if let Ok(permit) = permit {
                    if let Some(body) = self.links.next_report() {
                        permit.send(FromManager { body: Some(body) });
                    } else if has_outgoing && let Some(message) = self.machine.next_outgoing() {
                        permit.send(message);
                    }
                }
                None
            },
            Ok(()) = reports.changed() => None,
            Some(AddressChange { broke_connection }) = self.address_changes.recv() => {
                Some(Event::AddressesChanged { broke_connection })
            },
            Ok(()) = self.links.errors.changed() => {
                let errors = self.links.errors.borrow_and_update();
                Some(Event::ServiceErrors(errors.values().cloned().collect()))
            },
            scanned = self.scanner.next() => {
                self.metrics.adopted.inc_by(scanned.adopted);
                Some(Event::Scanned(scanned))
            },
            Some(revocations) = self.revoked.recv() => Some(Event::Revoked(revocations, Vec::new())),
            Some(fetched) = self.fetching.1.join_next() => {
                // A crash counts as a failed fetch, because reconnecting would only query the same relay again.
                let fetched = fetched.unwrap_or_else(|_| Err("the task that fetches from the relay crashed".to_owned()));
                Some(Event::Fetched(self.fetching.0, fetched))
            },
            () = sleep => Some(Event::Tick),
        }
    }

    /// Handles verified revocations from another manager, or from a restored server.
    fn heard(&mut self, revocations: Revocations) -> Option<Event> {
        if self.machine.is_informed() {
            return None;
        }
        let own = self
            .machine
            .revocations()
            .map(Revocations::details)
            .unwrap_or_default();
        let details = revocations.details();
        let servers = gossip::after_restore(&self.servers.borrow(), &own, &details);
        if let Some(servers) = servers {
            tracing::warn!(servers = ?details.servers, "the cluster was restored; connecting to its new server");
            self.prefetching = use_servers(&self.directory, &self.servers, servers);
            return Some(Event::ServersMoved);
        }
        // This node's own revocations may be newer than the backup, and the restored server has yet to get them.
        let pods = self.pods.table.borrow();
        (details.restored <= own.restored)
            .then(|| Event::Revoked(revocations, pods.entries().collect()))
    }

    pub(super) fn take(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            if matches!(event, Event::Disconnected(_)) {
                self.link = None;
                self.roots.send_replace(Roots::default());
            }
            let actions = self.machine.on(event, (self.monotonic)());
            // The workload socket and the boot guard's marker must exist before systemd learns that smd is ready, and
            // starts the guard and the zones' services.
            update_workload(&mut self.workload, &self.machine, &self.config.identity);
            self.create_marker();
            for action in actions {
                events.extend(self.act(action));
            }
        }
    }

    fn create_marker(&mut self) {
        let has_policy = self
            .machine
            .status()
            .is_some_and(|it| it.policy_version > 0);
        // If the marker's directory is missing, systemd runs neither this manager nor the boot guard, so that is no
        // error.
        if let Some(marker) = self.marker.take_if(|_| has_policy)
            && let Err(error) = std::fs::write(&marker, "")
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::error!(%error, file = %marker.display(), "cannot release the zones' services");
        }
    }
}

/// Stores and publishes a new list of servers, and returns the task that resolves their names.
fn use_servers(
    directory: &Directory,
    current: &watch::Sender<Vec<ServerAddress>>,
    servers: Vec<ServerAddress>,
) -> JoinSet<()> {
    if let Err(error) = directory.save_servers(&servers) {
        tracing::warn!(%error, "cannot store the server list");
    }
    current.send_replace(servers.clone());
    JoinSet::from_iter([resolve::prefetch(servers)])
}

async fn optional<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
