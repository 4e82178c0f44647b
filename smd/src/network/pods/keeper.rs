//! The service that puts the leader's changes of pods' addresses into force, and keeps them on disk. `machine` decides,
//! and this file does the I/O.

mod machine;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::error::Error;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{KubernetesSettings, PodChanges};
use dsi_engine::network::MAX_CLUSTER_PODS;
use dsi_netlink::{Netlink, NetlinkError};
use dsi_storage::files;
use prost::Message as _;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{MissedTickBehavior, interval, timeout};

use self::machine::{Action, Event, Load, Machine};
use crate::network::pods::{Batch, Pods, services};
use crate::runtime::service_link::ServiceLink;

/// The table in the node's directory, as a `PodChanges`.
const FILE: &str = "pods.bin";
/// How often a changed table is saved, and a failed load repeated. A batch waits as long for the other services.
const PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(crate) struct Keeper {
    pods: Arc<Pods>,
    /// This node's SnID.
    snid: u32,
    file: PathBuf,
    link: ServiceLink,
    /// Whether this machine's module is the node's.
    is_local: bool,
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
        if let Err(error) = restore(&pods, snid, &file) {
            tracing::error!(%error, "cannot read {FILE}; pods are unknown until a server answers");
        }
        Self {
            pods,
            snid,
            file,
            link,
            is_local,
        }
    }

    pub(crate) async fn run(self) {
        let setup = self.pods.setup.borrow().clone();
        let mut driver = Driver {
            keeper: self,
            machine: Machine::new(setup, fastrand::u64(..)),
            saving: JoinSet::new(),
        };
        driver.run().await;
    }

    fn module(&self) -> Option<u64> {
        self.link.state.borrow().module.filter(|_| self.is_local)
    }

    fn node_event(&self) -> Event {
        let peers = self.link.state.borrow().peers.clone();
        let module = self.module();
        Event::Node { peers, module }
    }
}

/// One run of the keeper. Dropping it saves a changed table.
struct Driver {
    keeper: Keeper,
    machine: Machine,
    saving: JoinSet<bool>,
}

impl Driver {
    async fn run(&mut self) {
        let pods = self.keeper.pods.clone();
        let mut deliveries = pods.deliveries.1.lock().await;
        let mut outcome = pods.outcome.subscribe();
        let mut pauses = interval(PAUSE);
        pauses.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut unconfirmed = None;
        loop {
            tokio::select! {
                Some((changes, done)) = deliveries.recv() => {
                    let module = self.keeper.module();
                    self.take(Event::Changes { changes, module }).await;
                    unconfirmed = Some(done);
                }
                Ok(()) = outcome.changed() => {
                    let has_refusals = !outcome.borrow().refused.is_empty();
                    self.take(Event::Answered { has_refusals }).await;
                }
                Ok(()) = self.keeper.link.state.changed() => self.take(self.keeper.node_event()).await,
                _ = pauses.tick(), if !self.machine.is_idle() => {
                    self.take(self.keeper.node_event()).await;
                    if self.saving.is_empty() {
                        self.take(Event::SaveDue).await;
                    }
                }
                Some(saved) = self.saving.join_next() => {
                    self.take(Event::Saved { is_current: saved.unwrap_or(false) }).await;
                }
            }
            if let Some(done) = unconfirmed.take_if(|_| !self.machine.has_failed()) {
                // The connection may have ended.
                let _ = done.send(());
            }
            let error = self.machine.error(&outcome.borrow());
            self.keeper.link.server.set_error(error.unwrap_or_default());
        }
    }

    async fn take(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut actions = Vec::new();
            let table = &self.keeper.pods.table;
            table.send_modify(|table| actions = self.machine.on(event, table));
            for action in actions {
                events.extend(self.act(action).await);
            }
        }
    }

    /// Executes an action, and returns the event that results immediately, if any.
    async fn act(&mut self, action: Action) -> Option<Event> {
        let pods = self.keeper.pods.clone();
        match action {
            Action::Load(load) => {
                let loaded = match spawn_blocking(move || set_addresses(&load)).await {
                    Ok(loaded) => loaded
                        .map_err(|error| format!("cannot load the addresses of pods: {error}")),
                    Err(error) => Err(error.to_string()),
                };
                return Some(Event::Loaded(loaded));
            }
            Action::Announce(addresses) => announce(&pods, addresses).await,
            Action::Publish(setup) => drop(pods.setup.send_replace(setup)),
            Action::Save => {
                let file = self.keeper.file.clone();
                let snid = self.keeper.snid;
                self.saving.spawn_blocking(move || save(&pods, snid, &file));
            }
        }
        None
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if !self.machine.is_saved() {
            save(&self.keeper.pods, self.keeper.snid, &self.keeper.file);
        }
    }
}

fn set_addresses(load: &Load) -> Result<(), NetlinkError> {
    let mut module = Netlink::open()?;
    module.pods_set(&load.entries, load.stamp)?;
    if load.prunes {
        module.pods_prune(load.stamp)?;
    }
    Ok(())
}

async fn announce(pods: &Pods, addresses: Vec<IpAddr>) {
    let (_done, dropped) = oneshot::channel();
    // Without a receiver, the batch is dropped at once.
    drop(pods.batches.send(Arc::new(Batch { addresses, _done })));
    if timeout(PAUSE, dropped).await.is_err() {
        tracing::warn!("the tunnel or the perimeter is slow to take new addresses of pods");
    }
}

/// Reads the file, if there is one. `snid` is this node's.
fn restore(pods: &Pods, snid: u32, file: &Path) -> Result<(), Box<dyn Error>> {
    let saved = match files::read(file, 32 * MAX_CLUSTER_PODS as u64) {
        Err(error) if error.is_not_found() => return Ok(()),
        other => PodChanges::decode(&*other?)?,
    };
    pods.table.send_modify(|table| drop(table.apply(&saved)));
    pods.setup.send_modify(|setup| {
        setup.services = services(&saved);
        setup.is_listed = true;
    });
    // The containers of running pods must start without a server.
    let own = saved.addresses.into_iter().filter(|pod| pod.snid == snid);
    pods.outcome
        .send_modify(|outcome| outcome.ready = own.map(|pod| pod.address).collect());
    Ok(())
}

/// Returns whether the file is current.
fn save(pods: &Pods, snid: u32, file: &Path) -> bool {
    let (setup, mut all) = (pods.setup.borrow().clone(), PodChanges::default());
    all.settings = Some(KubernetesSettings::new(&setup.services));
    all.addresses = pods.table.borrow().addresses();
    // The next manager takes this node's addresses as confirmed, and would start their pods without the filter.
    let ready = BTreeSet::from_iter(pods.outcome.borrow().ready.clone());
    all.addresses
        .retain(|pod| pod.snid != snid || ready.contains(&pod.address));
    let saved = match setup.is_on() {
        true => files::write_private(file, &all.encode_to_vec()),
        false => files::remove(file),
    };
    let warn =
        |error: &files::FileError| tracing::warn!(%error, "cannot save the addresses of pods");
    saved.inspect_err(warn).is_ok()
}
