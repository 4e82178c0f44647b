//! Probes the store once a second, and passes the result to the metrics, the health service and the watchdog.
//!
//! A probe needs an answer from Raft's main loop, a blocking thread, the file system and the state's lock. It needs no other
//! server, because a restart does not restore a lost quorum.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dsi_api::peers::Vitals;
use dsi_daemon::watchdog::{Progress, Watchdog};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::api::health::Health;
use crate::config;
use crate::identity::credentials::Credentials;
use crate::metrics::MemberMetrics;
use crate::store::{ArbiterStore, GroupStore, Standing, Store as _};
use crate::vitals::{self, earliest_expiry};

const INTERVAL: Duration = Duration::from_secs(1);

/// A probe of the store that takes longer than this makes the process unhealthy.
const SLOW: Duration = Duration::from_secs(10);

/// What a server or an arbiter knows about the leader and the voters.
#[derive(Default)]
struct View {
    leads: bool,
    has_leader: bool,
    voters: i64,
    reachable: i64,
    log_reversions: u64,
}

/// The store of a server or an arbiter.
#[derive(Clone)]
pub(super) enum Member {
    Server(Arc<GroupStore>),
    Arbiter(Arc<ArbiterStore>),
}

impl Member {
    async fn responds(&self) -> bool {
        match self {
            Self::Server(store) => store.responds().await,
            Self::Arbiter(store) => store.responds().await,
        }
    }

    /// Passes this server's vitals on to the leader.
    fn announce(&self, vitals: Vitals) {
        let (network, disk) = match self {
            Self::Server(store) => (&store.network, &store.disk),
            Self::Arbiter(store) => (&store.network, &store.disk),
        };
        network.vitals().set(disk.own(), vitals);
    }

    /// Blocks while the state is locked.
    fn view(&self) -> View {
        let mut view = View::default();
        match self {
            Self::Arbiter(store) => view.has_leader = store.leader().is_some(),
            Self::Server(store) => {
                view.log_reversions = store.log_reversions();
                let servers = store.servers();
                let standing = store.standing().borrow().clone();
                view.leads = standing == Standing::Leads;
                view.has_leader = view.leads || matches!(standing, Standing::Follows(Some(_)));
                // Only the leader knows which voters respond.
                for voter in servers.iter().filter(|it| view.leads && it.votes) {
                    view.voters += 1;
                    view.reachable += i64::from(!voter.away);
                }
            }
        }
        view
    }
}

/// Observes one server or arbiter.
pub(super) struct Monitor {
    pub health: Health,
    member: Member,
    file: PathBuf,
    metrics: MemberMetrics,
    progress: Progress,
}

impl Monitor {
    pub async fn new(
        member: Member,
        directory: &Path,
        metrics: MemberMetrics,
        watchdog: &Watchdog,
    ) -> Self {
        Self {
            health: Health::new().await,
            member,
            file: directory.join(config::STORE),
            metrics,
            progress: watchdog.watch("store"),
        }
    }

    /// Runs until the store stops, or until `shutdown`.
    pub async fn run(mut self, shutdown: CancellationToken) {
        shutdown.run_until_cancelled(self.observe()).await;
        self.health.close().await;
    }

    async fn observe(&mut self) {
        loop {
            let ends = self.metrics.certificate_expiry.get();
            let mut probing = pin!(probe(self.member.clone(), self.file.clone(), ends));
            let probed = match timeout(SLOW, &mut probing).await {
                Ok(probed) => probed,
                Err(_) => {
                    tracing::warn!("the store does not respond; check the disk");
                    self.show(&View::default());
                    self.health.set(false, false).await;
                    probing.await
                }
            };
            let Some((view, bytes, vitals)) = probed else {
                return;
            };
            self.show(&view);
            self.metrics
                .store_bytes
                .set(i64::try_from(bytes).unwrap_or(i64::MAX));
            let free = i64::try_from(vitals.free_bytes).unwrap_or(i64::MAX);
            self.metrics.disk_free_bytes.set(free);
            self.member.announce(vitals);
            self.health.set(true, view.leads).await;
            self.progress.report();
            sleep(INTERVAL).await;
        }
    }

    fn show(&self, view: &View) {
        let metrics = &self.metrics;
        metrics.leader.set(view.leads.into());
        metrics.has_leader.set(view.has_leader.into());
        let counted = metrics.log_reversions.get();
        let new = view.log_reversions.saturating_sub(counted);
        metrics.log_reversions.inc_by(new);
        metrics.voters.set(view.voters);
        metrics.voters_reachable.set(view.reachable);
        metrics
            .quorum
            .set(if view.leads { view.voters / 2 + 1 } else { 0 });
    }
}

/// What this server or arbiter knows of the leader and the voters, the size of its store's file, and its vitals; `None`
/// if the store has stopped.
async fn probe(
    member: Member,
    file: PathBuf,
    certificate_ends: i64,
) -> Option<(View, u64, Vitals)> {
    if !member.responds().await {
        return None;
    }
    let read = move || {
        let bytes = file.metadata().map_or(0, |it| it.len());
        (
            member.view(),
            bytes,
            vitals::measure(&file, certificate_ends),
        )
    };
    tokio::task::spawn_blocking(read).await.ok()
}

/// Sets the metrics for the expiry of the trusted roots and of this server's or arbiter's own certificates.
pub(super) fn show_expiry(metrics: &MemberMetrics, credentials: &Credentials) {
    metrics
        .root_expiry
        .set(earliest_expiry(&credentials.roots_der));
    metrics
        .certificate_expiry
        .set(earliest_expiry(&credentials.own.certificate_der));
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use dsi_bootstrap::NewCluster;

    #[test]
    fn watchdog_starves_while_the_store_hangs() {
        let directory = tempfile::tempdir().unwrap();
        let [data, profile] = ["server", "admin"].map(|name| directory.path().join(name));
        let new = NewCluster {
            name: "test",
            servers: &["127.0.0.1".parse().unwrap()],
            administrator: "anna",
            transport: dsi_api::network::Transport::Auto,
        };
        dsi_bootstrap::init(&data, &profile, &new, SystemTime::now()).unwrap();
        let (runtime, watchdog) = (tokio::runtime::Runtime::new().unwrap(), Watchdog::default());
        let store = runtime.block_on(GroupStore::open(&data.join(config::STORE), None, None));
        let store = Arc::new(store.unwrap());
        let member = Member::Server(store.clone());
        let monitor = runtime.block_on(Monitor::new(
            member,
            &data,
            MemberMetrics::default(),
            &watchdog,
        ));

        let locked = store.disk.state().write();
        runtime.spawn(monitor.run(CancellationToken::new()));
        std::thread::sleep(INTERVAL);
        assert_eq!(watchdog.check(), Err(vec!["store"]));

        drop(locked);
        dsi_testing::block_until_ok("progress", || watchdog.check());
    }
}
