//! Binds the workload socket, asks the module for each caller's zone, and passes the connection to that zone's thread.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dsi_engine::ScId;
use dsi_netlink::NetlinkError;
use socket2::{Domain, SockAddr, Socket, Type};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::kernel::{Kernel, KernelAccess};
use crate::runtime::metrics::Metrics;
use crate::runtime::supervisor::{PAUSE, Service};
use crate::zone_identity::limits::NodeLimit;
use crate::zone_identity::zone::{ZoneThread, spawn_runtime};
use crate::zone_identity::{Issuer, Refusal};

/// How often the threads of zones without connections are stopped.
const SWEEP: Duration = Duration::from_secs(60);

/// The state that is needed to serve the workload socket.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) issuer: Issuer,
    pub(super) access: Arc<dyn KernelAccess>,
    pub(super) limit: Arc<NodeLimit>,
    pub(super) metrics: Arc<Metrics>,
}

impl Listener {
    /// Binds the socket and serves it on its own thread. Dropping the result closes it and all its connections.
    pub(super) fn start(self, path: &Path) -> io::Result<DropGuard> {
        let socket = Arc::new(bind(path)?);
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let service = Service::announce("workload-api", &self.metrics);
        spawn_runtime("workload".to_owned(), async move {
            let _running = service.keep(move || self.clone().run(socket.clone()));
            stop.cancelled().await;
        })?;
        Ok(guard)
    }

    async fn run(self, socket: Arc<UnixListener>) {
        let socket = loop {
            match socket
                .try_clone()
                .and_then(tokio::net::UnixListener::from_std)
            {
                Ok(socket) => break socket,
                Err(error) => pause_after(&error).await,
            }
        };
        let (mut kernel, mut zones) = (None, HashMap::<u32, ZoneThread>::new());
        let mut sweep = tokio::time::interval(SWEEP);
        loop {
            tokio::select! {
                _ = sweep.tick() => zones.retain(|_, zone| !zone.is_idle()),
                accepted = socket.accept() => match accepted.and_then(|(stream, _)| stream.into_std()) {
                    Ok(stream) => {
                        let caller = self.identify(&mut kernel, &stream);
                        if let Err(error) = self.pass(&mut zones, stream, caller) {
                            tracing::warn!(%error, "cannot start a thread for a zone's clients");
                        }
                    }
                    Err(error) => pause_after(&error).await,
                },
            }
        }
    }

    /// The zone that made a connection.
    fn identify(
        &self,
        kernel: &mut Option<Box<dyn Kernel>>,
        stream: &UnixStream,
    ) -> Result<u32, Refusal> {
        let mut ask = || {
            let mut module = kernel.take().map_or_else(|| self.access.open(), Ok)?;
            let scid = module.peer_scid(stream.as_fd())?;
            *kernel = Some(module);
            Ok(scid)
        };
        ask().map_err(|error: NetlinkError| Refusal::Failed(error.to_string()))
    }

    fn pass(
        &self,
        zones: &mut HashMap<u32, ZoneThread>,
        stream: UnixStream,
        caller: Result<u32, Refusal>,
    ) -> io::Result<()> {
        let scid = *caller.as_ref().unwrap_or(&ScId::DEFAULT.0);
        let zone = match zones.entry(scid) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(ZoneThread::start(scid, &self.issuer, &self.metrics)?)
            }
        };
        let is_denied = self.issuer.check(scid).is_err_and(|it| it.is_denial());
        zone.take(stream, caller, &self.limit, !is_denied);
        Ok(())
    }
}

async fn pause_after(error: &io::Error) {
    tracing::warn!(%error, "cannot accept a connection on the workload socket");
    tokio::time::sleep(PAUSE).await;
}

/// Binds a socket that every user can connect to, in place of an earlier one. The module recognises it by the name
/// that it was bound to, so it cannot be bound elsewhere and renamed.
fn bind(path: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = path.parent().filter(|it| !it.exists()) {
        fs::create_dir_all(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    if fs::symlink_metadata(path).is_ok_and(|it| it.file_type().is_socket()) {
        fs::remove_file(path)?;
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    fs::set_permissions(path, Permissions::from_mode(0o666))?;
    // The kernel reduces the listen backlog to net.core.somaxconn.
    socket.listen(i32::MAX)?;
    Ok(socket.into())
}
