//! The service that puts the leader's changes of pods' addresses into force, and keeps them on disk.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{KubernetesSettings, PodChanges};
use dsi_engine::network::MAX_CLUSTER_PODS;
use dsi_netlink::Netlink;
use dsi_storage::files;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{Batch, Pods};
use crate::peers::Peers;
use crate::service_link::ServiceLink;

/// The table in the node's directory, as a `PodChanges`.
const FILE: &str = "pods.bin";
/// How often a changed table is saved, and a failed load repeated. A batch waits as long for the other services.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Keeper {
    pods: Arc<Pods>,
    file: PathBuf,
    link: ServiceLink,
    /// Whether this machine's module is the node's.
    is_local: bool,
    /// Tells the module's addresses from those that an earlier manager has left there.
    stamp: u32,
    /// The module that has the whole table.
    loaded: Option<u64>,
    /// Whether those of an earlier manager are still there. They may be newer than the file, so they stay until a leader answers.
    must_prune: bool,
    is_saved: bool,
    failure: String,
}

impl Keeper {
    /// Reads the saved table, so that no service starts without it.
    pub(crate) fn new(
        pods: Arc<Pods>,
        (snid, directory): (u32, &Path),
        link: ServiceLink,
        is_local: bool,
    ) -> Self {
        let file = directory.join(FILE);
        let saved = files::read(&file, 32 * MAX_CLUSTER_PODS as u64);
        if !saved.as_ref().is_err_and(files::FileError::is_not_found) {
            let saved = saved.map_err(|it| it.to_string());
            match saved.and_then(|it| PodChanges::decode(&*it).map_err(|it| it.to_string())) {
                Ok(all) => {
                    pods.table.send_modify(|table| drop(table.apply(&all)));
                    pods.setup
                        .send_modify(|it| (it.services, it.is_listed) = (services(&all), true));
                    // The containers of running pods must start without a server.
                    let own = all.addresses.into_iter().filter(|it| it.snid == snid);
                    pods.outcome
                        .send_modify(|it| it.ready = own.map(|it| it.address).collect());
                }
                Err(error) => tracing::error!(
                    error,
                    "cannot read {FILE}; pods are unknown until a server answers"
                ),
            }
        }
        Self {
            pods,
            file,
            link,
            is_local,
            stamp: fastrand::u32(..),
            loaded: None,
            must_prune: true,
            is_saved: true,
            failure: String::new(),
        }
    }

    pub(crate) async fn run(mut self) {
        let pods = self.pods.clone();
        let (mut deliveries, mut outcome) =
            (pods.deliveries.1.lock().await, pods.outcome.subscribe());
        let (mut pauses, mut peers, mut saving) = (interval(PAUSE), None, JoinSet::new());
        pauses.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_idle = self.is_saved && self.failure.is_empty();
            tokio::select! {
                Some((changes, done)) = deliveries.recv() => {
                    let services = services(&changes);
                    // A module that is known to be empty needs no command.
                    self.must_prune &= !services.is_empty() || pods.setup.borrow().is_on();
                    self.change(&changes, true).await;
                    if pods.setup.borrow().services != services {
                        pods.setup.send_modify(|it| {
                            it.is_listed &= !services.is_empty();
                            it.services = services;
                        });
                        self.is_saved = false;
                    }
                    // The connection may have ended.
                    let _ = done.send(());
                }
                Ok(()) = outcome.changed() => {
                    let has_refusals = !outcome.borrow().refused.is_empty();
                    pods.setup.send_if_modified(|it| {
                        let before = it.clone();
                        (it.is_listed, it.has_refusals) = (it.is_on(), has_refusals);
                        *it != before
                    });
                }
                Ok(()) = self.link.state.changed() => self.follow_nodes(&mut peers).await,
                _ = pauses.tick(), if !is_idle || peers.is_none() => {
                    self.follow_nodes(&mut peers).await;
                    if saving.is_empty() && !std::mem::replace(&mut self.is_saved, true) {
                        let (pods, file) = (pods.clone(), self.file.clone());
                        saving.spawn_blocking(move || save(&pods, &file));
                    }
                }
                Some(saved) = saving.join_next() => self.is_saved &= saved.unwrap_or(false),
            }
            self.show_error();
        }
    }

    /// Forgets the pods of the nodes that have left the map, because their SnIDs may be reused, and fills a new module.
    async fn follow_nodes(&mut self, known: &mut Option<Arc<Peers>>) {
        let peers = self.link.state.borrow().peers.clone();
        let mut changes = PodChanges::default();
        changes.settings = Some(KubernetesSettings::default());
        if let Some((old, new)) = known.as_ref().zip(peers.as_ref())
            && self.pods.setup.borrow().is_on()
        {
            let gone = (old.map.nodes.keys()).filter(|it| !new.map.nodes.contains_key(*it));
            changes.cleared.extend(gone);
        }
        *known = peers;
        self.change(&changes, false).await;
    }

    async fn change(&mut self, changes: &PodChanges, is_from_leader: bool) {
        let mut changed = Vec::new();
        self.pods
            .table
            .send_modify(|it| changed = it.apply(changes));
        let addresses = Vec::from_iter(changed.iter().map(|it| it.0));
        self.load(changed, is_from_leader && self.must_prune).await;
        if !addresses.is_empty() {
            self.is_saved = false;
            let (_done, dropped) = oneshot::channel();
            // Without a receiver, the batch is dropped at once.
            drop(self.pods.batches.send(Arc::new(Batch { addresses, _done })));
            if timeout(PAUSE, dropped).await.is_err() {
                tracing::warn!("the tunnel or the perimeter is slow to take new addresses of pods");
            }
        }
    }

    /// Gives the module these changes, after the whole table if it lacks that.
    async fn load(&mut self, mut entries: Vec<(IpAddr, u16)>, prunes: bool) {
        let module = self.link.state.borrow().module.filter(|_| self.is_local);
        let is_new = self.loaded.take() != module;
        if module.is_none() {
            // It may only be out of reach, and still have these addresses.
            if !entries.is_empty() {
                self.start_over();
            }
            return;
        }
        if is_new {
            entries.extend(self.pods.table.borrow().entries());
        }
        if entries.is_empty() && !prunes {
            self.loaded = module;
            return self.failure.clear();
        }
        let stamp = self.stamp;
        let load = spawn_blocking(move || {
            let mut netlink = Netlink::open()?;
            netlink.pods_set(&entries, stamp)?;
            prunes.then(|| netlink.pods_prune(stamp)).transpose()
        });
        self.failure = match load.await {
            Ok(Ok(_)) => {
                self.must_prune &= !prunes;
                self.loaded = module;
                return self.failure.clear();
            }
            Ok(Err(error)) => format!("cannot load the addresses of pods: {error}"),
            Err(error) => error.to_string(),
        };
        self.start_over();
    }

    /// Makes the next loads replace everything, because a removal may be lost.
    fn start_over(&mut self) {
        (self.stamp, self.must_prune) = (fastrand::u32(..), true);
    }

    fn show_error(&self) {
        let (is_on, outcome) = (self.pods.setup.borrow().is_on(), self.pods.outcome.borrow());
        let refusal = outcome
            .refused
            .iter()
            .min()
            .filter(|_| is_on && self.failure.is_empty());
        self.link.server.set_error(match refusal {
            Some((address, why)) => {
                format!("the pod with the address {address} is unknown to other nodes: {why}")
            }
            None => self.failure.clone(),
        });
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        if !self.is_saved {
            save(&self.pods, &self.file);
        }
    }
}

/// Returns whether the file is current.
fn save(pods: &Pods, file: &Path) -> bool {
    let (setup, mut all) = (pods.setup.borrow().clone(), PodChanges::default());
    all.settings = Some(KubernetesSettings::new(&setup.services));
    all.addresses = pods.table.borrow().addresses();
    let saved = match setup.is_on() {
        true => files::write_private(file, &all.encode_to_vec()),
        false => files::remove(file),
    };
    let warn =
        |error: &files::FileError| tracing::warn!(%error, "cannot save the addresses of pods");
    saved.inspect_err(warn).is_ok()
}

fn services(changes: &PodChanges) -> Vec<ipnet::IpNet> {
    let all = changes.settings.iter().flat_map(|it| &it.services);
    all.filter_map(|it| it.parse().ok()).collect()
}
