//! Connects a service that runs beside the state machine to the node's state and to the server.

use std::collections::{BTreeMap, VecDeque};
use std::mem::discriminant;
use std::sync::Arc;

use dsi_api::v1::{PathCheck, from_manager};
use dsi_bundle::policy::VerifiedPolicy;
use ipnet::IpNet;
use tokio::sync::{broadcast, watch};

use crate::peers::Peers;

/// The most requests from the server to measure paths that wait for a busy service.
const PATH_CHECKS: usize = 16;

/// Reports of one kind that wait for a slow connection. A further one replaces the oldest.
const REPORTS: usize = 16;

/// The part of the manager's state that services follow.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeState {
    /// The newest node map and keys.
    pub(crate) peers: Option<Arc<Peers>>,
    /// The last policy that the module accepted.
    pub(crate) policy: Option<Arc<VerifiedPolicy>>,
    /// Identifies the loaded module, once it is configured. It changes when the module is reloaded.
    pub(crate) module: Option<u64>,
    /// Version of the node map that the module has.
    pub(crate) loaded_version: u64,
    /// Whether the module has loaded the node map and keys in `peers`.
    pub(crate) has_loaded_peers: bool,
}

impl NodeState {
    /// A node's routed networks in the map.
    pub(crate) fn networks_of(&self, snid: u32) -> Vec<IpNet> {
        let networks = self
            .peers
            .as_ref()
            .and_then(|it| it.map.networks.get(&snid));
        networks.into_iter().flatten().copied().collect()
    }
}

impl PartialEq for NodeState {
    /// Compares the map and the policy by identity, because they are large.
    fn eq(&self, other: &Self) -> bool {
        let key = |state: &Self| {
            let peers = state.peers.as_ref().map(Arc::as_ptr);
            let policy = state.policy.as_ref().map(Arc::as_ptr);
            let loaded = (state.loaded_version, state.has_loaded_peers);
            (peers, policy, state.module, loaded)
        };
        key(self) == key(other)
    }
}

/// What the server side of a [`ServiceLink`] delivers.
#[derive(Debug)]
pub(crate) enum LinkEvent {
    /// There is a new connection to a server that accepts reports. The server has none of this node's reports yet.
    Connected,
    /// The server requests measurements of the paths to other nodes.
    PathCheck(PathCheck),
}

/// The driver's end of all service links.
pub(crate) struct ServiceLinks {
    pub(crate) state: watch::Sender<NodeState>,
    pub(crate) private_networks: watch::Sender<Vec<IpNet>>,
    /// The version of the policy that the kernel has accepted and the disk holds; 0 for none.
    pub(crate) stored_version: watch::Sender<u64>,
    connection: watch::Sender<bool>,
    /// The reports that wait for the connection.
    pub(crate) reports: watch::Sender<VecDeque<from_manager::Body>>,
    pub(crate) path_checks: broadcast::Sender<PathCheck>,
    pub(crate) errors: watch::Receiver<BTreeMap<&'static str, String>>,
    set_errors: watch::Sender<BTreeMap<&'static str, String>>,
}

impl Default for ServiceLinks {
    fn default() -> Self {
        let (set_errors, errors) = watch::channel(BTreeMap::new());
        Self {
            state: watch::Sender::default(),
            private_networks: watch::Sender::default(),
            stored_version: watch::Sender::default(),
            connection: watch::Sender::default(),
            reports: watch::Sender::default(),
            path_checks: broadcast::Sender::new(PATH_CHECKS),
            errors,
            set_errors,
        }
    }
}

impl ServiceLinks {
    /// Records whether a server that accepts reports is connected.
    pub(crate) fn set_connected(&self, connected: bool) {
        if *self.connection.borrow() != connected {
            self.reports.send_modify(VecDeque::clear);
            self.connection.send_replace(connected);
        }
    }

    /// Removes the oldest waiting report.
    pub(crate) fn next_report(&self) -> Option<from_manager::Body> {
        let mut report = None;
        self.reports.send_modify(|all| report = all.pop_front());
        report
    }

    /// A link for the service of this name.
    pub(crate) fn link(&self, service: &'static str) -> ServiceLink {
        let mut connection = self.connection.subscribe();
        connection.mark_changed();
        ServiceLink {
            state: self.state.subscribe(),
            private_networks: self.private_networks.subscribe(),
            server: ServerLink {
                service,
                connection,
                reports: self.reports.clone(),
                path_checks: self.path_checks.subscribe(),
                errors: self.set_errors.clone(),
            },
        }
    }
}

/// A service's link to the rest of the manager. A `select!` can wait on all fields at once.
#[derive(Clone)]
pub(crate) struct ServiceLink {
    /// The node's state. It signals only real changes.
    pub(crate) state: watch::Receiver<NodeState>,
    /// The networks that exist only inside this node, such as its containers'.
    pub(crate) private_networks: watch::Receiver<Vec<IpNet>>,
    /// Exchanges messages with the server.
    pub(crate) server: ServerLink,
}

/// A service's link to the server.
pub(crate) struct ServerLink {
    service: &'static str,
    connection: watch::Receiver<bool>,
    reports: watch::Sender<VecDeque<from_manager::Body>>,
    path_checks: broadcast::Receiver<PathCheck>,
    errors: watch::Sender<BTreeMap<&'static str, String>>,
}

impl Clone for ServerLink {
    fn clone(&self) -> Self {
        Self {
            service: self.service,
            connection: self.connection.clone(),
            reports: self.reports.clone(),
            path_checks: self.path_checks.resubscribe(),
            errors: self.errors.clone(),
        }
    }
}

impl ServerLink {
    /// Waits for the next event. A connection that predates the link counts as new. Cancel-safe.
    pub(crate) async fn next(&mut self) -> LinkEvent {
        loop {
            tokio::select! {
                biased;
                Ok(()) = self.connection.changed() => {
                    if *self.connection.borrow_and_update() {
                        return LinkEvent::Connected;
                    }
                }
                check = self.path_checks.recv() => match check {
                    Ok(check) => return LinkEvent::PathCheck(check),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
                },
            }
        }
    }

    /// Queues a message on the current connection, and never blocks. Without a connection to a server that accepts
    /// reports the message is dropped, so send it again after [`LinkEvent::Connected`].
    pub(crate) fn send(&self, body: from_manager::Body) {
        // A request for label keys is always sent, because a server may hand out keys on demand before all servers
        // accept reports.
        if !*self.connection.borrow() && !matches!(body, from_manager::Body::Contacts(_)) {
            return;
        }
        let kind = discriminant(&body);
        let same_kind = |other: &from_manager::Body| discriminant(other) == kind;
        self.reports.send_modify(|all| {
            if all.iter().filter(|other| same_kind(other)).count() >= REPORTS
                && let Some(oldest) = all.iter().position(same_kind)
            {
                all.remove(oldest);
            }
            all.push_back(body);
        });
    }

    /// Sets this service's part of the node's error, which `dsictl status` shows. Empty text clears it.
    pub(crate) fn set_error(&self, text: impl Into<String>) {
        let text = text.into();
        self.errors.send_if_modified(|errors| {
            let current = errors.entry(self.service).or_default();
            let changed = *current != text;
            *current = text;
            changed
        });
    }
}
