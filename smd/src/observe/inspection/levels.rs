//! Keeps the module at the audit levels that the server last sent.
//!
//! They are not stored: the module keeps them when the manager restarts, and the server sends them on each connection.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::{AuditLevel, NodeAuditLevels};
use dsi_netlink::{Level, NetlinkError};
use tokio::sync::{Mutex, watch};

use crate::kernel::KernelAccess;
use crate::observe::inspection::InspectError;
use crate::runtime::service_link::ServiceLink;

/// The pause before the manager tries again to set the module's audit levels.
const RETRY: Duration = Duration::from_secs(2);

/// The node's audit levels.
pub(crate) struct Levels {
    access: Arc<dyn KernelAccess>,
    /// The audit levels to apply; `None` until a server has sent them.
    wanted: watch::Sender<Option<NodeAuditLevels>>,
    /// Keeps older levels from overwriting newer ones.
    applying: Arc<Mutex<()>>,
}

/// A level that only a newer server knows counts as the default.
fn level(number: i32) -> Level {
    match AuditLevel::try_from(number).unwrap_or_default() {
        AuditLevel::Off => Level::Off,
        AuditLevel::Denied => Level::Denied,
        AuditLevel::Flows | AuditLevel::Unspecified => Level::Flows,
        AuditLevel::Connections => Level::Connections,
        AuditLevel::Activity => Level::Activity,
    }
}

impl Levels {
    pub(super) fn new(access: Arc<dyn KernelAccess>) -> Self {
        Self {
            access,
            wanted: watch::Sender::default(),
            applying: Arc::default(),
        }
    }

    /// Takes the levels that a server has sent.
    pub(crate) fn set(&self, levels: NodeAuditLevels) {
        self.wanted.send_replace(Some(levels));
    }

    /// Gives the newest levels to the module.
    pub(super) async fn apply(&self) -> Result<(), InspectError> {
        let guard = self.applying.clone().lock_owned().await;
        let Some(wanted) = self.wanted.borrow().clone() else {
            return Ok(());
        };
        let default = level(wanted.level);
        let zones = wanted.zones.iter().map(|(scid, it)| (*scid, level(*it)));
        let mut zones: Vec<_> = zones.collect();
        zones.sort_by_key(|(scid, _)| *scid);
        let access = self.access.clone();
        let set = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            Ok(access.inspect()?.set_levels(default, &zones)?)
        });
        match set.await.unwrap_or(Err(InspectError::Crashed)) {
            // The node's status already shows that the module is not loaded.
            Err(InspectError::Module(NetlinkError::ModuleNotLoaded)) => Ok(()),
            result => result,
        }
    }

    /// Applies the levels whenever they change or the module is loaded again. A failure shows in the node's status.
    pub(crate) async fn keep(self: Arc<Self>, mut link: ServiceLink) {
        let mut wanted = self.wanted.subscribe();
        loop {
            let module = link.state.borrow().module;
            let error = self.apply().await.err();
            let text = error
                .as_ref()
                .map(|error| format!("the node cannot apply the audit levels: {error}"));
            link.server.set_error(text.unwrap_or_default());
            tokio::select! {
                _ = wanted.changed() => {}
                reloaded = async { link.state.wait_for(|state| state.module != module).await.is_ok() } => {
                    if !reloaded {
                        return;
                    }
                }
                () = tokio::time::sleep(RETRY), if error.is_some() => {}
            }
        }
    }
}
