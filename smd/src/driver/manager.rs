//! Builds a manager from its directory, and starts its threads and services.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use dsi_daemon::boot;
use dsi_daemon::watchdog::Watchdog;
use dsi_node::config::Config;
use dsi_node::files::{Identity, PersistError};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::event_loop::Driver;
use crate::kernel::operations::Executor;
use crate::kernel::thread::KernelThread;
use crate::kernel::{KernelAccess, key_requests};
use crate::machine::Machine;
use crate::membership::boot::TrustedBoot;
use crate::membership::cluster::gossip::Gossip;
use crate::membership::identity::renewal::Renewal;
use crate::network::hosts::Hosts;
use crate::network::interfaces::Watcher;
use crate::network::pods::{Keeper, Pods};
use crate::observe::audit::{Collector, Limits, Listener};
use crate::observe::inspection::Inspector;
use crate::quarantine::Quarantine;
use crate::runtime::metrics::Metrics;
use crate::runtime::service_link::ServiceLinks;
use crate::runtime::supervisor::{Service, ServiceHandle};
use crate::runtime::time::{Clock, MonotonicClock, Now, Timing};
use crate::store::at_risk::AtRisk;
use crate::store::directory::Directory;
use crate::zone_identity::{Dependencies, Workload};
use crate::zones::scan::Scanner;

/// Why a manager could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node's directory is not usable.
    #[error(transparent)]
    Directory(#[from] PersistError),
    /// A thread could not be started.
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
}

/// A manager that is ready to run.
pub struct Manager {
    directory: Directory,
    identity: Identity,
    config: watch::Sender<Config>,
    access: Arc<dyn KernelAccess>,
    timing: Timing,
    clock: Clock,
    monotonic: MonotonicClock,
    marker: Option<PathBuf>,
    boot: Option<TrustedBoot>,
    mesh: bool,
    watchdog: Watchdog,
}

impl Manager {
    /// Reads the node's identity, checks its credentials, and seals any unsealed keys.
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
        // Fail on unusable credentials now rather than at the first connection.
        directory.credentials()?;
        if let Err(error) = directory.seal_up() {
            tracing::error!(%error, "cannot seal the keys; they stay unsealed on disk");
        }
        Ok(Self {
            directory,
            identity,
            config: watch::Sender::new(config.clone()),
            access,
            timing,
            clock: Arc::new(SystemTime::now),
            monotonic: Arc::new(Now::read),
            marker: None,
            boot: None,
            mesh: false,
            watchdog: Watchdog::default(),
        })
    }

    /// Replaces the wall clock.
    pub fn by_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Replaces the monotonic clocks, which time the key lease and confirmation deadlines.
    pub fn by_monotonic_clock(self, monotonic: MonotonicClock) -> Self {
        Self { monotonic, ..self }
    }

    /// Makes the manager create this file once the kernel has a policy; see [`crate::membership::boot_guard`].
    pub fn with_marker(self, marker: &Path) -> Self {
        let marker = Some(marker.to_owned());
        Self { marker, ..self }
    }

    /// Makes the manager continue a trusted boot, and record the stored policy's version in the TPM; see
    /// [`crate::membership::boot`].
    pub fn with_boot(self, boot: TrustedBoot) -> Self {
        let boot = Some(boot);
        Self { boot, ..self }
    }

    /// Makes the manager probe the paths to other nodes and maintain the tunnel. This needs the real module, and
    /// changes the machine's devices and routes.
    pub fn with_mesh(self) -> Self {
        Self { mesh: true, ..self }
    }

    /// A sender that gives the running manager a new configuration. The affected services are restarted.
    pub fn reloads(&self) -> watch::Sender<Config> {
        self.config.clone()
    }

    /// The watchdog that monitors the event loop and the threads that talk to the module.
    pub fn watchdog(&self) -> Watchdog {
        self.watchdog.clone()
    }

    /// The node's description and its trust anchor for policies.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Runs the manager until `shutdown`, and calls `ready` after the first attempt to set up the module. The kernel
    /// keeps enforcing after the manager stops.
    ///
    /// # Errors
    /// A thread could not be started.
    pub async fn run(
        self,
        shutdown: CancellationToken,
        ready: impl FnOnce(),
    ) -> Result<(), StartError> {
        let mut reloads = self.config.subscribe();
        let config = reloads.borrow_and_update().clone();
        let mut driver = self.driver(config, ready).map_err(StartError::Thread)?;
        let renewal = Renewal {
            roots: driver.roots.subscribe(),
            directory: self.directory,
            servers: driver.servers.subscribe(),
            clock: self.clock,
            timing: self.timing,
            metrics: driver.metrics.clone(),
        };
        // Renewal can be stopped at any point: it is either complete, or starts again in the manager's next run.
        let renewing = Service::announce("authentication", &driver.metrics)
            .keep(move || renewal.clone().keep());
        let _levels = driver.start_audit_levels();
        let quarantine = Quarantine {
            snid: self.identity.node.snid,
            access: self.access,
            link: driver.links.link("quarantine"),
        };
        let _quarantine =
            Service::announce("quarantine", &driver.metrics).keep(move || quarantine.clone().run());
        let _boot = driver.start_boot_follower();
        let _perimeter = driver.start_perimeter();
        let _pod_filter = driver.start_pod_filter();
        let _mesh = driver.start_mesh(self.config.subscribe());
        driver.start_metrics();
        driver.run(shutdown, reloads).await;
        drop(renewing);
        driver.flush_peers();
        driver.keep_audit().await;
        Ok(())
    }

    /// Starts the audit, scan and kernel threads, and connects them to a new state machine.
    fn driver<F>(&self, config: Config, ready: F) -> io::Result<Driver<F>> {
        let (identity, timing) = (&self.identity, &self.timing);
        let (metrics, registry) = Metrics::new();
        let announce = |name| Service::announce(name, &metrics);
        let watched = |name| announce(name).watched_by(&self.watchdog);
        let (listener, notices) = Listener::start(self.access.clone(), watched("audit"))?;
        let snid = identity.node.snid;
        let host_reports = watch::Sender::default();
        let hosts = self.access.is_local().then(|| {
            let service = watched("host-names");
            Hosts::start(snid, host_reports.clone(), metrics.hosts.clone(), service)
        });
        let hosts = hosts.transpose()?;
        let recording = hosts.clone().map(|it| (snid, it, announce("flows")));
        let access = self.access.clone();
        let open = Box::new(move || access.processes());
        let access = self.access.clone();
        let lapses = Box::new(move || access.lapses());
        let unselected = Arc::<crate::zones::containers::Unselected>::default();
        let scanner = Scanner::start(
            open,
            lapses,
            unselected.clone(),
            snid,
            timing.poll,
            announce("process-scan"),
        )?;
        let links = ServiceLinks::default();
        let pods = Arc::<Pods>::default();
        let keeper = Keeper::new(
            pods.clone(),
            (snid, self.directory.path()),
            links.link("pods"),
            self.access.is_local(),
        );
        if self.access.is_local() {
            crate::zones::containers::start(
                snid,
                links.link("containers"),
                unselected,
                pods.clone(),
                &metrics,
                &self.watchdog,
            )?;
            key_requests::start(links.link("key-requests"), watched("key-requests"))?;
        }
        let access_control = watched("access-control");
        let operator = Executor::new(
            self.access.clone(),
            identity.clone(),
            links.link("access-control").server,
            access_control.progress().clone(),
            hosts,
            self.directory.is_cloud_member(),
        );
        let image_format = operator.image_format();
        let kernel = KernelThread::start(operator, access_control)?;
        // The seed determines the audit stream's ID, by which servers distinguish two runs of a manager.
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
            directory: self.directory.clone(),
            clock: self.clock.clone(),
            pause: timing.poll,
            known: known.subscribe(),
            heard,
        };
        let address_settings = watch::Sender::new(config.addresses.clone());
        let (changes, address_changes) = mpsc::channel(1);
        let watcher = Watcher {
            node: identity.node.clone(),
            settings: address_settings.subscribe(),
            link: links.link("addresses"),
            private_networks: links.private_networks.clone(),
            changes,
            pods: pods.clone(),
        };
        let watching = match self.access.is_local() {
            true => announce("addresses").keep(move || watcher.clone().run()),
            false => ServiceHandle::default(),
        };
        let workload = Workload::start(Dependencies {
            snid,
            directory: &self.directory,
            access: self.access.clone(),
            servers: servers.subscribe(),
            links: &links,
            clock: self.clock.clone(),
            timing: timing.clone(),
            metrics: metrics.clone(),
        });
        let machine = Machine::new(
            identity.clone(),
            boot_id(),
            timing.clone(),
            seed,
            (self.monotonic)(),
        );
        Ok(Driver {
            machine,
            monotonic: self.monotonic.clone(),
            directory: self.directory.clone(),
            servers,
            roots: watch::Sender::default(),
            gossip,
            gossiping: ServiceHandle::default(),
            relaying: ServiceHandle::default(),
            showing: ServiceHandle::default(),
            registry: Arc::new(registry),
            session: announce("session"),
            stock: watch::Sender::default(),
            fetching: (0, JoinSet::new()),
            config,
            known,
            revoked,
            kernel,
            image_format,
            announced_format: 0,
            scanner,
            host_reports,
            marker: self.marker.clone(),
            boot: self.boot.clone(),
            prefetching: JoinSet::new(),
            listener,
            collector: Collector::new(notices, recording),
            at_risk: AtRisk::new(self.directory.path()),
            limits: Limits::default(),
            link: None,
            links,
            tunnel_demand: self.mesh.then(watch::Sender::default),
            inspector: Inspector::new(self.access.clone()),
            workload,
            address_settings,
            address_changes,
            _watching: watching,
            pods,
            _keeping_pods: announce("pods").keep(move || keeper.clone().run()),
            open_ports: watch::Sender::default(),
            ready: Some(ready),
            metrics,
        })
    }
}

/// Eight hexadecimal digits that differ from boot to boot.
fn boot_id() -> String {
    // A random fallback matches no other boot ID, so state from another boot is never mistaken for this boot's.
    boot::id().unwrap_or_else(|| format!("{:08x}", fastrand::u32(..)))
}
