//! One connection to a server. It runs in its own task and forwards what it receives to the driver.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::manager_client::ManagerClient;
use dsi_api::v1::{FromManager, Hello, ToManager, from_manager, to_manager};
use dsi_bundle::policy::MAX_MESSAGE_WITH_ROLLBACK;
use dsi_storage::files::FileError;
use dsi_transport::address::ServerAddress;
use dsi_transport::servers;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::membership::cluster::{recovery, zone_reports};
use crate::network::hosts::Reported;
use crate::network::pods::{self, Pods};
use crate::observe::inspection::Requests;
use crate::store::directory::Directory;
use crate::zones::scan::ZoneLink;

/// Capacity of the message queues to the server and to the driver.
const QUEUE: usize = 4;

/// What is reported beside the manager's stream.
type Reports = (ZoneLink, watch::Receiver<Reported>, Arc<Pods>);

/// What a connection reports to the driver.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "most events are messages")]
pub(crate) enum ConnectionEvent {
    /// The server addresses for the next connection.
    Servers(Vec<ServerAddress>),
    /// The stream to the server is open.
    Connected,
    /// The server has sent a message.
    Message(ToManager),
    /// The connection has ended or failed, for this reason.
    Ended(String),
}

/// A connection to a server, or an attempt to connect. Dropping it closes it.
pub(crate) struct Connection {
    /// Messages to the server.
    pub(crate) outgoing: mpsc::Sender<FromManager>,
    /// Events of the connection. The last is [`ConnectionEvent::Ended`].
    pub(crate) heard: mpsc::Receiver<ConnectionEvent>,
    /// The server's inspection requests, which end with the connection.
    pub(crate) requests: Requests,
    task: AbortHandle,
}

impl Connection {
    /// Connects to the leader among `servers`, and sends `hello` first.
    pub(crate) fn start(
        directory: Directory,
        servers: Vec<ServerAddress>,
        hello: Hello,
        zones: Reports,
    ) -> Self {
        let (outgoing, to_server) = mpsc::channel(QUEUE);
        let (to_driver, heard) = mpsc::channel(QUEUE);
        let first = FromManager {
            body: Some(from_manager::Body::Hello(hello)),
        };
        // The queue is new, so it has room.
        let _ = outgoing.try_send(first);
        let answer = outgoing.downgrade();
        let task = tokio::spawn(async move {
            let why = match run(&directory, &servers, to_server, &answer, &to_driver, zones).await {
                Ok(()) => "the server closed the stream".to_owned(),
                Err(why) => why,
            };
            // The send fails only if the driver has dropped the connection.
            let _ = to_driver.send(ConnectionEvent::Ended(why)).await;
        })
        .abort_handle();
        Self {
            outgoing,
            heard,
            requests: Requests::default(),
            task,
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits for an hour, or until the node has joined again. A copy that kept trying would take the original's place at its next
/// restart.
async fn pause_as_copy(directory: &Directory) -> Result<(), FileError> {
    directory.set_copy(true)?;
    for _ in (0..3600).take_while(|_| directory.is_copy()) {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn run(
    directory: &Directory,
    servers: &[ServerAddress],
    to_server: mpsc::Receiver<FromManager>,
    answer: &mpsc::WeakSender<FromManager>,
    to_driver: &mpsc::Sender<ConnectionEvent>,
    (zones, hosts, pods): Reports,
) -> Result<(), String> {
    // The credentials are read for each connection, so that a renewed certificate needs no restart.
    let credentials = directory.credentials().map_err(|error| error.to_string())?;
    let peers = directory.peers().ok().flatten().unwrap_or_default();
    let restored = peers
        .revocations
        .as_ref()
        .map_or(0, |revocations| revocations.details().restored);
    let node_map_version = peers.map.as_ref().map_or(0, |map| map.version);
    let revocations = peers.revocations.clone();
    drop(peers);
    let leader = servers::connect_since(servers, &credentials, restored)
        .await
        .map_err(|error| error.to_string())?;
    let leader = leader
        .supported()
        .await
        .map_err(|error| error.to_string())?;
    let mut known = leader.servers;
    if to_driver
        .send(ConnectionEvent::Servers(known.clone()))
        .await
        .is_err()
    {
        return Ok(());
    }
    let mut client = ManagerClient::new(leader.channel.clone())
        .max_decoding_message_size(MAX_MESSAGE_WITH_ROLLBACK);
    let described = |status: tonic::Status| format!("{}: {}", status.code(), status.message());
    if leader.restored > node_map_version {
        let reporting = recovery::report_known(leader.channel.clone(), directory, revocations);
        reporting.await.map_err(described)?;
    }
    let mut incoming = match client.sync(ReceiverStream::new(to_server)).await {
        Err(status) if status.code() == Code::AlreadyExists => {
            tracing::error!("{}", status.message());
            drop((client, leader.channel));
            let paused = pause_as_copy(directory).await;
            return Err(paused.map_or_else(|error| error.to_string(), |()| described(status)));
        }
        other => other.map_err(described)?.into_inner(),
    };
    if let Err(error) = directory.set_copy(false) {
        tracing::error!(%error, "this node cannot renew its certificate until that file is deleted");
    }
    if to_driver.send(ConnectionEvent::Connected).await.is_err() {
        return Ok(());
    }
    // Dropping the set ends the tasks with this connection.
    let mut reporting = JoinSet::new();
    reporting.spawn(zone_reports::send(leader.channel.clone(), zones));
    reporting.spawn(pods::link::run(leader.channel.clone(), pods));
    let own = directory
        .identity()
        .map_err(|error| error.to_string())?
        .node
        .snid;
    let is_holder = watch::Sender::new(false);
    let link = recovery::Link {
        servers: servers::merged(servers, known.clone()),
        restored,
        channel: leader.channel.clone(),
        certificate: credentials.own.map(|own| own.certificate_der),
    };
    reporting.spawn(recovery::hold(
        link,
        directory.clone(),
        is_holder.subscribe(),
    ));
    reporting.spawn(zone_reports::send_hosts(leader.channel, hosts));
    while let Some(message) = incoming.message().await.map_err(described)? {
        let heard = match &message.body {
            Some(to_manager::Body::Servers(list)) => {
                known = servers::merged(&known, servers::parsed(&list.addresses));
                ConnectionEvent::Servers(known.clone())
            }
            Some(to_manager::Body::Heartbeat(heartbeat)) => {
                let body = Some(from_manager::Body::Heartbeat(*heartbeat));
                // If the queue is full, another message is pending, which also shows that this manager is alive.
                if let Some(answer) = answer.upgrade() {
                    let _ = answer.try_send(FromManager { body });
                }
                continue;
            }
            Some(to_manager::Body::Revocations(revocations)) => {
                let holders = revocations.details().holders;
                is_holder.send_replace(holders.iter().any(|holder| holder.snid == own));
                ConnectionEvent::Message(message)
            }
            _ => ConnectionEvent::Message(message),
        };
        if to_driver.send(heard).await.is_err() {
            break;
        }
    }
    Ok(())
}
