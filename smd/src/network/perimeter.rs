//! The perimeter: under `perimeter="closed"`, keeps the nftables table that closes this node to non-members
//! (docs/operate/perimeter.md). A node whose policy has never asked for it does not run `nft`, unless it boots without
//! the module (`fallback`).

pub(crate) mod fallback;
mod openings;
mod removal;
mod ruleset;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsi_engine::{Moment, Phase, SnId};
use dsi_node::config::Config;
use dsi_transport::address::ServerAddress;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use self::removal::remove;
use self::ruleset::{Ruleset, TABLE};
use crate::network::nft::Table;
use crate::network::pods::Pods;
use crate::runtime::service_link::ServiceLink;

/// The fail-safe port until a server has sent its list.
const SSH_PORT: u16 = 22;

/// Changes of the policy or the node map within this time go into one nftables transaction.
const SETTLE: Duration = Duration::from_millis(100);

/// The service that maintains the perimeter's nftables table.
#[derive(Clone)]
pub(crate) struct Perimeter {
    /// This node's SnID.
    pub(crate) snid: u32,
    pub(crate) link: ServiceLink,
    pub(crate) pods: Arc<Pods>,
    /// The management and fail-safe ports.
    pub(crate) tcp_ports: watch::Receiver<BTreeSet<u16>>,
    /// A file that exists whenever the table may exist, so that a restarted manager knows whether to remove one.
    pub(crate) marker: Option<PathBuf>,
    /// The interval between checks that the kernel still has the nftables table.
    pub(crate) poll: Duration,
}

/// The perimeter that the policy asks for.
enum Wanted {
    /// There is no policy. An existing nftables table stays, as the module's last policy does.
    Unknown,
    Open,
    Closed {
        script: String,
        /// The next time at which a rule expires, in seconds since 1970.
        expires: Option<u64>,
    },
}

impl Perimeter {
    /// Keeps the nftables table in line with the policy and the node map. The table stays when this future is dropped.
    pub(crate) async fn run(mut self) {
        let mut table = Table::new("nft", TABLE, self.marker.clone());
        let runtime = self.marker.as_deref().and_then(Path::parent);
        let mut fallback = runtime.map(fallback::Keeper::new);
        let mut reported = String::new();
        let mut wanted = self.wanted();
        let mut batches = None;
        loop {
            // New pods wait for each receiver of batches.
            let is_closed = matches!(wanted, Wanted::Closed { .. });
            batches = is_closed.then(|| batches.unwrap_or_else(|| self.pods.batches.subscribe()));
            let all = || ruleset::pods(self.pods.table.borrow().entries().map(|it| (it.0, true)));
            let result = match &wanted {
                Wanted::Unknown => Ok(()),
                Wanted::Open => table.remove().await,
                Wanted::Closed { script, .. } => table.ensure_with(script, all).await,
            };
            let mut error = result.err().map_or_else(String::new, |error| match wanted {
                Wanted::Open => format!("cannot remove the perimeter: {error}"),
                _ => format!("cannot close the perimeter: {error}"),
            });
            if let Some(fallback) = &mut fallback
                && let Err(failure) = fallback.update().await
            {
                error = format!("cannot update the boot guard's nftables table: {failure}");
            }
            if error != reported && !error.is_empty() {
                tracing::error!("{error}");
            }
            self.link.server.set_error(&error);
            reported = error;

            let check = Instant::now() + self.poll;
            let has_changed = loop {
                let batch = tokio::select! {
                    Ok(()) = self.link.state.changed() => break true,
                    Ok(()) = self.link.private_networks.changed() => break true,
                    Ok(()) = self.tcp_ports.changed() => break true,
                    () = sleep_until(check) => break false,
                    Some(batch) = async { Some(batches.as_mut()?.recv().await.ok()) } => batch,
                };
                let commands = batch.as_ref().map(|batch| {
                    let (pods, addresses) = (self.pods.table.borrow(), batch.addresses.iter());
                    ruleset::pods(addresses.map(|it| (*it, pods.owner(*it).is_some())))
                });
                if !table.change(commands).await {
                    break false;
                }
            };
            let has_expired = matches!(wanted, Wanted::Closed { expires: Some(at), .. } if at <= dsi_time::now().as_secs());
            if has_changed || has_expired {
                sleep(SETTLE).await;
                wanted = self.wanted();
            }
        }
    }

    fn wanted(&mut self) -> Wanted {
        let state = self.link.state.borrow_and_update().clone();
        let private = self.link.private_networks.borrow_and_update().clone();
        let tcp_ports = self.tcp_ports.borrow_and_update().clone();
        let Some(policy) = state.policy else {
            return Wanted::Unknown;
        };
        if !policy.meta().has_perimeter() {
            return Wanted::Open;
        }
        let map = state.peers.as_ref().map(|peers| &peers.map);
        let moment = Moment {
            phase: map.map_or(Phase::Execution, |map| map.phase),
            time: dsi_time::now().as_secs(),
        };
        let image = policy.image();
        let node = SnId::node(self.snid).unwrap_or(SnId::NONE);
        let ruleset = Ruleset {
            table: TABLE,
            enforcing: policy.meta().enforcing(),
            snid: self.snid,
            map,
            private: &private,
            tcp_ports: &tcp_ports,
            openings: &openings::of(&image, node, moment),
            denied: &openings::Openings::new(),
        };
        Wanted::Closed {
            script: ruleset.to_string(),
            expires: image.policy().next_end(moment.time),
        }
    }
}

/// The management and fail-safe ports. Any node may run a server, now or later, so all open the servers' ports.
pub(crate) fn open_ports(
    fail_safe: Option<&[u32]>,
    config: &Config,
    servers: &[ServerAddress],
) -> BTreeSet<u16> {
    let mut ports = match fail_safe {
        Some(ports) => ports
            .iter()
            .filter_map(|port| u16::try_from(*port).ok())
            .collect(),
        None => BTreeSet::from([SSH_PORT]),
    };
    ports.extend([dsi_api::DEFAULT_PORT, config.revocation_port]);
    ports.extend(servers.iter().map(ServerAddress::port));
    ports.extend(config.relay_listen.map(|address| address.port()));
    ports.remove(&0);
    ports
}
