//! A simulated manager that follows the addresses of pods, and keeps its table between connections.

use std::collections::BTreeMap;
use std::net::IpAddr;

use dsi_api::pods;
use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::pod_addresses_client::PodAddressesClient;
use dsi_api::v1::{self, PodAddress, PodReport, from_manager, pod_update, to_manager};
use dsi_testing::{Cluster, until_ok, within};
use smd::membership::identity::join::{JoinOptions, join};
use smd::store::directory::Directory;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

#[derive(Default)]
pub struct Known {
    pub owners: BTreeMap<IpAddr, u32>,
    pub outcome: v1::PodOutcome,
    /// The owners at the moment at which that outcome arrived.
    pub owners_at_outcome: BTreeMap<IpAddr, u32>,
    pub blocked: Vec<String>,
    /// Whether the manager loads no changes of pods.
    pub is_stalled: bool,
}

struct Connection {
    messages: mpsc::Sender<v1::FromManager>,
    reports: mpsc::Sender<PodReport>,
    _tasks: JoinSet<()>,
}

pub struct Manager {
    pub snid: u32,
    pub known: watch::Sender<Known>,
    directory: Directory,
    connection: Option<Connection>,
}

async fn follow_map(mut orders: Streaming<v1::ToManager>, known: watch::Sender<Known>) {
    while let Ok(Some(order)) = orders.message().await {
        if let Some(to_manager::Body::Peers(peers)) = order.body {
            known.send_modify(|known| known.blocked = peers.blocked);
        }
    }
}

fn apply(owners: &mut BTreeMap<IpAddr, u32>, changes: &v1::PodChanges) {
    owners.retain(|_, snid| !changes.cleared.contains(snid));
    for pod in &changes.addresses {
        owners.insert(pods::address(&pod.address).unwrap(), pod.snid);
    }
    owners.retain(|_, snid| *snid != 0);
}

async fn follow_pods(
    mut updates: Streaming<v1::PodUpdate>,
    reports: mpsc::Sender<PodReport>,
    known: watch::Sender<Known>,
) {
    while let Ok(Some(update)) = updates.message().await {
        let changes = match update.body.unwrap() {
            pod_update::Body::Changes(changes) => changes,
            pod_update::Body::Outcome(outcome) => {
                known.send_modify(|known| {
                    known.outcome = outcome;
                    known.owners_at_outcome = known.owners.clone();
                });
                continue;
            }
        };
        let mut changed = known.subscribe();
        drop(changed.wait_for(|known| !known.is_stalled).await);
        let mut answers = Vec::new();
        known.send_modify(|known| {
            if changes.wants_table {
                let table = known.owners.iter();
                let table = table.map(|(address, snid)| PodAddress::new(*address, *snid));
                answers.extend(PodReport::table(&Vec::from_iter(table)));
            }
            apply(&mut known.owners, &changes);
        });
        for answer in answers.into_iter().chain([PodReport::loaded()]) {
            // The server may have been killed.
            let _ = reports.send(answer).await;
        }
    }
}

impl Manager {
    /// Enrols the node `nodeN` with the address 10.77.0.N, and connects it.
    pub async fn join(cluster: &Cluster, number: u8) -> Self {
        let name = format!("node{number}");
        let directory = Directory::new(&cluster.directory.path().join(&name));
        let options = JoinOptions::at(&[[10, 77, 0, number].into()]);
        let token = cluster.token(&name).await;
        let joined = until_ok("the node joins", async || {
            join(&directory, &token, &options).await
        });
        let mut manager = Self {
            snid: joined.await.snid,
            known: watch::Sender::default(),
            directory,
            connection: None,
        };
        manager.connect(cluster).await;
        manager
    }

    pub async fn connect(&mut self, cluster: &Cluster) {
        self.disconnect();
        let connection = until_ok("the manager connects", async || self.open(cluster).await).await;
        self.connection = Some(connection);
    }

    async fn open(&self, cluster: &Cluster) -> Result<Connection, Status> {
        let credentials = self.directory.credentials().unwrap();
        let channel = cluster.leader_for(&credentials).await;
        let (messages, queue) = mpsc::channel(16);
        let body = Some(from_manager::Body::Hello(v1::Hello {
            protocol: dsi_api::PROTOCOL,
            software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        }));
        messages.send(v1::FromManager { body }).await.unwrap();
        let mut client = ManagerClient::new(channel.clone());
        let orders = client.sync(ReceiverStream::new(queue)).await?;
        let mut tasks = JoinSet::new();
        tasks.spawn(follow_map(orders.into_inner(), self.known.clone()));
        let mut client = PodAddressesClient::new(channel);
        let (reports, queue) = mpsc::channel(16);
        let updates = client.sync_pods(ReceiverStream::new(queue)).await?;
        let known = self.known.clone();
        tasks.spawn(follow_pods(updates.into_inner(), reports.clone(), known));
        Ok(Connection {
            messages,
            reports,
            _tasks: tasks,
        })
    }

    pub fn disconnect(&mut self) {
        self.connection = None;
        self.known
            .send_modify(|known| known.outcome = v1::PodOutcome::default());
    }

    pub async fn send(&self, body: from_manager::Body) {
        let message = v1::FromManager { body: Some(body) };
        let messages = &self.connection.as_ref().unwrap().messages;
        messages.send(message).await.unwrap();
    }

    /// Reports failed paths to these nodes, and whether WireGuard has a session with each.
    pub async fn report_failures(&self, failures: &[(u32, bool)]) {
        let path = |&(snid, has_session): &(u32, bool)| v1::Path {
            snid,
            state: v1::PathState::Failed.into(),
            reason: "the tunnel does not answer".to_owned(),
            has_session,
            ..Default::default()
        };
        let report = v1::TransportReport {
            failed: failures.len() as u32,
            paths: failures.iter().map(path).collect(),
            ..Default::default()
        };
        self.send(from_manager::Body::Transport(report)).await;
    }

    pub async fn claim(&self, addresses: &[IpAddr]) {
        let claims = PodReport::claims(addresses.iter().copied());
        let reports = &self.connection.as_ref().unwrap().reports;
        reports.send(claims).await.unwrap();
    }

    /// Claims these addresses, and waits until a pod with the last one may start.
    pub async fn start(&self, addresses: &[IpAddr]) {
        self.claim(addresses).await;
        let last = pods::bytes(*addresses.last().unwrap());
        let is_ready = |known: &Known| known.outcome.ready.contains(&last);
        self.until("the pod may start", is_ready).await;
    }

    pub async fn until(&self, what: &str, holds: impl FnMut(&Known) -> bool) {
        let mut known = self.known.subscribe();
        within(what, known.wait_for(holds)).await.unwrap();
    }

    pub fn owner(&self, address: IpAddr) -> Option<u32> {
        self.known.borrow().owners.get(&address).copied()
    }
}
