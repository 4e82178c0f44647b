//! The dull part of the manager: waits for whatever happens next, tells the machine, does what it says.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::SystemTime;

use dsi_daemon::boot;
use dsi_proto::address::ServerAddress;
use dsi_proto::files::FileError;
use dsi_proto::policy::VerifiedPolicy;
use dsi_proto::resolve;
use dsi_proto::v1::{PolicyBundle, Revocations, Roots, ToManager, to_manager::Body};
use prometheus_client::registry::Registry;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::audit::Listener;
use crate::config::Config;
use crate::gossip::{Gossip, Known};
use crate::guard::Selector;
use crate::kernel::KernelAccess;
use crate::link::{Heard, Link};
use crate::machine::{Action, Event, Machine, Stored, Timing};
use crate::metrics::Metrics;
use crate::operations::{Operation, Operator, Outcome};
use crate::persist::{Directory, Identity, PersistError};
use crate::relay::{Relay, Stock};
use crate::renewal::{Clock, Renewal};
use crate::scan::Scanner;
use crate::services::{Running, Service};
use crate::storage::Kept;
use crate::trial::Now;

/// Why a manager could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its directory is not usable.
    #[error(transparent)]
    Directory(#[from] PersistError),
    /// A thread could not be started.
    #[error("starting a thread: {0}")]
    Thread(io::Error),
}

/// A manager that has everything it needs and has not begun.
pub struct Manager {
    directory: Directory,
    identity: Identity,
    config: watch::Sender<Config>,
    access: Arc<dyn KernelAccess>,
    timing: Timing,
    clock: Clock,
    marker: Option<PathBuf>,
}

impl Manager {
    /// Reads who the node is and binds the metrics' socket.
    ///
    /// # Errors
    /// See [`StartError`].
    pub async fn build(
        config: &Config,
        access: Arc<dyn KernelAccess>,
        timing: Timing,
    ) -> Result<Self, StartError> {
        let directory = Directory::new(&config.directory);
        let identity = directory.identity()?;
        // Found wanting now rather than at the first connection.
        directory.credentials()?;
        if let Err(error) = directory.seal_up() {
            tracing::error!(%error, "keys stay on the disk unsealed");
        }
        Ok(Self {
            directory,
            identity,
            config: watch::Sender::new(config.clone()),
            access,
            timing,
            clock: Arc::new(SystemTime::now),
            marker: None,
        })
    }

    /// The same, with another clock for the time of day.
    pub fn by_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Makes it create this file once the kernel has a policy; see [`crate::guard`].
    pub fn with_marker(self, marker: &Path) -> Self {
        let marker = Some(marker.to_owned());
        Self { marker, ..self }
    }

    /// By which it is given another configuration while it runs: the services that this concerns are replaced.
    pub fn reloads(&self) -> watch::Sender<Config> {
        self.config.clone()
    }

    /// Who the node is.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Does the manager's work until `shutdown`; calls `ready` when the kernel was first looked after. The kernel
    /// goes on enforcing afterwards.
    ///
    /// # Errors
    /// A thread could not be started.
    pub async fn run(
        self,
        shutdown: CancellationToken,
        ready: impl FnOnce(),
    ) -> Result<(), StartError> {
        let Self {
            directory,
            identity,
            config,
            access,
            timing,
            clock,
            marker,
        } = self;
        let (metrics, registry) = Metrics::new();
        let announce = |name| Service::announce(name, &metrics);
        let (listener, notices) =
            Listener::start(access.clone(), announce("audit")).map_err(StartError::Thread)?;
        let snid = identity.node.snid;
        let scanner = Scanner::start(access.clone(), snid, timing.poll, announce("process-scan"))
            .map_err(StartError::Thread)?;
        let operator = Operator::new(access, identity.clone());
        let image_format = operator.image_format();
        let kernel = KernelThread::start(operator, announce("access-control"))
            .map_err(StartError::Thread)?;
        let mut reloads = config.subscribe();
        let config = reloads.borrow_and_update().clone();
        // Of two lives of a manager no server may take one for the other.
        let seed = getrandom::u64().unwrap_or_else(|_| fastrand::u64(..));
        let servers = watch::Sender::new(
            config
                .servers
                .as_ref()
                .unwrap_or(&identity.node.servers)
                .clone(),
        );
        let (known, (heard, revoked)) = (watch::Sender::default(), mpsc::channel(1));
        let gossip = Gossip {
            port: config.revocation_port,
            node: identity.node.clone(),
            directory: directory.clone(),
            clock: clock.clone(),
            pause: timing.poll,
            known: known.subscribe(),
            heard,
        };
        let roots = watch::Sender::default();
        let renewal = Renewal {
            roots: roots.subscribe(),
            directory: directory.clone(),
            servers: servers.subscribe(),
            clock,
            timing: timing.clone(),
            metrics: metrics.clone(),
        };
        let machine = Machine::new(identity, boot_id(), timing, seed, Now::read());
        let mut driver = Driver {
            machine,
            directory,
            servers,
            roots,
            gossip,
            gossiping: Running::default(),
            relaying: Running::default(),
            showing: Running::default(),
            registry: Arc::new(registry),
            session: announce("session"),
            stock: watch::Sender::default(),
            fetching: (0, JoinSet::new()),
            config,
            known,
            revoked,
            kernel,
            image_format,
            scanner,
            marker,
            prefetching: JoinSet::new(),
            listener,
            notices,
            link: None,
            ready: Some(ready),
            metrics: metrics.clone(),
        };
        // Stopped at any moment it has done its work, or begins anew in the next life.
        let renewing = announce("authentication").keep(move || renewal.clone().keep());
        driver.start_metrics();
        driver.run(shutdown, reloads).await;
        drop(renewing);
        driver.keep_audit().await;
        Ok(())
    }
}

struct Driver<F> {
    machine: Machine,
    directory: Directory,
    servers: watch::Sender<Vec<ServerAddress>>,
    roots: watch::Sender<Roots>,
    gossip: Gossip,
    gossiping: Running,
    relaying: Running,
    showing: Running,
    registry: Arc<Registry>,
    session: Service,
    stock: watch::Sender<Stock>,
    /// The version that is fetched from the relay, and who does it.
    fetching: (u64, JoinSet<Result<PolicyBundle, String>>),
    config: Config,
    known: watch::Sender<Known>,
    revoked: mpsc::Receiver<Revocations>,
    kernel: KernelThread,
    image_format: Arc<AtomicU32>,
    scanner: Scanner,
    /// The file that is still to be created once the kernel has a policy.
    marker: Option<PathBuf>,
    /// Resolves the names of the other servers.
    prefetching: JoinSet<()>,
    listener: Listener,
    notices: mpsc::Receiver<dsi_proto::netlink::Notice>,
    link: Option<Link>,
    ready: Option<F>,
    metrics: Arc<Metrics>,
}

impl<F: FnOnce()> Driver<F> {
    async fn run(&mut self, shutdown: CancellationToken, mut reloads: watch::Receiver<Config>) {
        let stored = self.read_stored();
        self.take(Event::Started(stored));
        // An earlier release has stored none.
        if let Some(Err(error)) = self.machine.policy().map(|it| self.save_selectors(it)) {
            tracing::error!(%error, "cannot store the policy's selectors for the boot guard");
        }
        loop {
            self.metrics.show(&self.machine);
            self.tell_services();
            self.scanner.follow(self.machine.scan_subject());
            let event = tokio::select! {
                () = shutdown.cancelled() => return,
                event = self.next() => event,
                Ok(()) = reloads.changed() => self.reload(reloads.borrow_and_update().clone()),
            };
            if let Some(event) = event {
                self.take(event);
            }
        }
    }

    fn start_gossip(&mut self) {
        let gossip = Gossip {
            port: self.config.revocation_port,
            ..self.gossip.clone()
        };
        self.gossiping = match gossip.port {
            0 => Running::default(),
            _ => Service::announce("revocation", &self.metrics).keep(move || gossip.clone().run()),
        };
    }

    fn start_relay(&mut self) {
        self.relaying = Running::default();
        let Some(address) = self.config.relay_listen else {
            return;
        };
        let relay = Relay {
            address,
            cluster: self.gossip.node.cluster,
            directory: self.directory.clone(),
            servers: self.servers.subscribe(),
            stock: self.stock.subscribe(),
            clock: self.gossip.clock.clone(),
            pause: self.gossip.pause,
            metrics: self.metrics.clone(),
        };
        self.relaying = Service::announce("relay", &self.metrics).keep(move || relay.clone().run());
    }

    fn start_metrics(&mut self) {
        self.showing = Running::default();
        let Some(address) = self.config.metrics else {
            return;
        };
        let registry = self.registry.clone();
        self.showing = Service::announce("metrics", &self.metrics).keep(move || {
            let (registry, stop) = (registry.clone(), CancellationToken::new());
            async move {
                let _connections_too = stop.clone().drop_guard();
                dsi_daemon::metrics::keep(address, registry, stop).await;
            }
        });
    }

    /// Replaces the services whose settings have changed.
    fn reload(&mut self, new: Config) -> Option<Event> {
        let old = std::mem::replace(&mut self.config, new.clone());
        tracing::info!("the configuration was read anew");
        if new.revocation_port != old.revocation_port {
            self.start_gossip();
        }
        if new.relay_listen != old.relay_listen {
            self.start_relay();
        }
        if new.metrics != old.metrics {
            self.start_metrics();
        }
        let anew = new.servers != old.servers || new.relay.is_some() != old.relay.is_some();
        if new.servers != old.servers {
            // Without the setting, those that a start would go by.
            let stored = || self.directory.identity().map(|it| it.node.servers);
            match new.servers.map_or_else(stored, Ok) {
                Ok(servers) => drop(self.servers.send_replace(servers)),
                Err(error) => tracing::error!(%error, "the servers stay those that were set"),
            }
        }
        anew.then(|| Event::Disconnected("the configuration has changed".to_owned()))
    }

    fn tell_services(&self) {
        let machine = &self.machine;
        self.stock.send_replace(Stock {
            policy: machine.policy().cloned(),
            peers: machine.peers().cloned(),
        });
        self.known.send_modify(|known| {
            known.others = machine.peers().filter(|_| !machine.is_informed()).cloned();
            if known.revocations.as_ref() != machine.revocations() {
                known.revocations = machine.revocations().cloned();
            }
        });
    }

    /// What happens next; none if it was nothing for the machine.
    async fn next(&mut self) -> Option<Event> {
        let lost = self.listener.take_lost();
        if lost > 0 {
            return Some(Event::NoticesLost(lost));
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
        let link = self.link.as_mut();
        let (heard, outgoing) = match link {
            Some(Link {
                heard, outgoing, ..
            }) => (Some(heard), has_outgoing.then_some(&*outgoing)),
            None => (None, None),
        };
        tokio::select! {
            outcome = self.kernel.outcomes.recv() => match outcome {
                Some(outcome) => Some(Event::Kernel(outcome)),
                // The thread ends only with this driver.
                None => std::future::pending().await,
            },
            notice = self.notices.recv() => match notice {
                Some(notice) => Some(Event::Notice(notice)),
                None => std::future::pending().await,
            },
            heard = optional(heard.map(mpsc::Receiver::recv)) => Some(match heard {
                Some(Heard::Servers(servers)) => {
                    if let Err(error) = self.directory.save_servers(&servers) {
                        tracing::warn!(%error, "where the servers are could not be stored");
                    }
                    self.prefetching = JoinSet::from_iter([resolve::prefetch(servers.clone())]);
                    self.servers.send_replace(servers);
                    return None;
                }
                Some(Heard::Message(ToManager { body: Some(Body::Roots(roots)) })) => {
                    self.roots.send_replace(roots);
                    return None;
                }
                Some(Heard::Connected) => Event::Connected,
                Some(Heard::Message(message)) => Event::Received(message),
                Some(Heard::Ended(why)) => Event::Disconnected(why),
                None => {
                    self.session.died();
                    Event::Disconnected("the connection was lost".to_owned())
                }
            }),
            permit = optional(outgoing.map(mpsc::Sender::reserve)) => {
                // A closed queue shows in `heard` as well.
                if let Ok(permit) = permit
                    && let Some(message) = self.machine.next_outgoing()
                {
                    permit.send(message);
                }
                None
            },
            scanned = self.scanner.next() => {
                self.metrics.adopted.inc_by(scanned.adopted);
                Some(Event::Scanned(scanned))
            },
            Some(revocations) = self.revoked.recv() => Some(Event::Revoked(revocations)),
            Some(fetched) = self.fetching.1.join_next() => {
                // Connecting anew would only have the same relay asked again.
                let fetched = fetched.unwrap_or_else(|_| Err("the fetch has died".to_owned()));
                Some(Event::Fetched(self.fetching.0, fetched))
            },
            () = sleep => Some(Event::Tick),
        }
    }

    fn take(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            if matches!(event, Event::Disconnected(_)) {
                self.link = None;
                self.roots.send_replace(Roots::default());
            }
            let actions = self.machine.on(event, Now::read());
            // Before systemd learns that this service is ready, and starts the guard.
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
        // Without its directory, systemd does not run this manager or the guard.
        if let Some(marker) = self.marker.take_if(|_| has_policy)
            && let Err(error) = std::fs::write(&marker, "")
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::error!(%error, file = %marker.display(), "cannot release the zones' services");
        }
    }

    fn save_selectors(&self, policy: &VerifiedPolicy) -> Result<(), FileError> {
        self.directory
            .save_selectors(&Selector::all(&policy.image()))
    }

    /// Does what the machine says; what came of it at once.
    fn act(&mut self, action: Action) -> Option<Event> {
        match action {
            Action::Operate(operation) => self.kernel.start_operation(operation),
            Action::Listen => {
                self.listener.renew();
                // A socket that is older than the module is not the management's.
                self.start_gossip();
                self.start_relay();
            }
            Action::Fetch(version) => {
                let Some(relay) = self.config.relay.clone() else {
                    return Some(Event::Fetched(
                        version,
                        Err("this manager has no relay".to_owned()),
                    ));
                };
                let fetched = relay.fetch(self.directory.clone(), version);
                self.fetching = (version, JoinSet::from_iter([fetched]));
            }
            Action::Connect(mut hello) => {
                hello.has_relay = self.config.relay.is_some();
                hello.image_format = self.image_format.load(Ordering::Relaxed);
                self.link = Some(Link::start(
                    self.directory.clone(),
                    self.servers.borrow().clone(),
                    hello,
                ));
            }
            Action::Disconnect => self.link = None,
            Action::StorePolicy(policy) => {
                let stored = self.directory.save_policy(policy.bundle());
                let stored = stored.and_then(|()| self.save_selectors(&policy));
                return Some(told(Kept::Policy, stored));
            }
            // On the disk before anything is done that the machine does when it hears of it.
            Action::StoreTrial(trial) => {
                let stored = self.directory.save_trial(&trial);
                return Some(Event::TrialStored(
                    stored.map_err(|error| error.to_string()),
                ));
            }
            Action::ForgetTrial => {
                if let Err(error) = self.directory.forget_trial() {
                    tracing::warn!(%error, "a way back that is not needed any more could not be removed");
                }
            }
            Action::StoreSigners(changes) => {
                let stored = self.directory.save_signers(&changes);
                return Some(told(Kept::Signers, stored));
            }
            Action::StorePeers(peers) => {
                return Some(told(Kept::Peers, self.directory.save_peers(&peers)));
            }
            Action::Ready => {
                if let Some(ready) = self.ready.take() {
                    ready();
                }
            }
        }
        None
    }

    /// Keeps what no server is known to have been told of for the manager's next life.
    async fn keep_audit(mut self) {
        if let Some(thread) = self.listener.end() {
            // It looks up several times a second, and cannot fail.
            let _ = tokio::task::spawn_blocking(|| thread.join()).await;
        }
        while let Ok(notice) = self.notices.try_recv() {
            self.take(Event::Notice(notice));
        }
        self.take(Event::NoticesLost(self.listener.take_lost()));
        let left = self.machine.into_audit();
        let count = left.events.len();
        if count == 0 && left.dropped == 0 {
            return;
        }
        match self.directory.save_audit(&left) {
            Ok(()) => tracing::info!(count, "events that no server has are kept on the disk"),
            Err(error) => {
                tracing::error!(%error, count, "events that no server has are lost");
            }
        }
    }

    fn read_stored(&self) -> Stored {
        let audit = self.directory.take_audit().unwrap_or_else(|error| {
            tracing::error!(%error, "the events that were kept cannot be read, and are lost");
            None
        });
        let policy = self.directory.policy().unwrap_or_else(|error| {
            tracing::error!(%error, "the stored policy cannot be read");
            None
        });
        let peers = self.directory.peers().unwrap_or_else(|error| {
            tracing::error!(%error, "the stored node map cannot be read");
            None
        });
        let trial = self.directory.trial().unwrap_or_else(|error| {
            tracing::error!(%error, "the way back from the policy in force cannot be read; a server has it");
            None
        });
        let signers = self.directory.signers().unwrap_or_else(|error| {
            tracing::error!(%error, "the stored changes of the policy signers cannot be read; a server has them");
            None
        });
        Stored {
            signers: signers.unwrap_or_default(),
            policy,
            trial,
            peers: peers.unwrap_or_default(),
            audit: audit.unwrap_or_default(),
        }
    }
}

/// What the machine hears of something that was to be stored.
fn told(kept: Kept, stored: Result<(), FileError>) -> Event {
    Event::Stored(kept, stored.map_err(|error| error.to_string()))
}

async fn optional<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// The thread that talks to the kernel, one operation after the other.
struct KernelThread {
    operations: std::sync::mpsc::Sender<Operation>,
    outcomes: mpsc::Receiver<Outcome>,
}

impl KernelThread {
    fn start(mut operator: Operator, service: Service) -> io::Result<Self> {
        let (operations, waiting) = std::sync::mpsc::channel::<Operation>();
        let (done, outcomes) = mpsc::channel(1);
        thread::Builder::new()
            .name("kernel".into())
            .spawn(move || {
                while let Ok(operation) = waiting.recv() {
                    let outcome = service.guard(|| operator.run(operation.clone()));
                    let outcome = outcome.unwrap_or_else(|| operator.died(operation));
                    if done.blocking_send(outcome).is_err() {
                        return;
                    }
                }
            })?;
        Ok(Self {
            operations,
            outcomes,
        })
    }

    /// The machine starts one operation at a time, so that this queue holds at most one.
    fn start_operation(&self, operation: Operation) {
        if self.operations.send(operation).is_err() {
            tracing::error!("the kernel thread has ended");
        }
    }
}

/// Eight hexadecimal digits that differ from boot to boot.
fn boot_id() -> String {
    // Drawn, they differ from all others: what was kept in another life is not taken for this one's.
    boot::id().unwrap_or_else(|| format!("{:08x}", fastrand::u32(..)))
}
