//! Moves every path into the tunnel before a policy that requires encryption is stored, or says why it cannot.

use std::time::Duration;

use dsi_api::v1::{PathState, TransportReport};
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::network::{Obstacle, enabled};
use super::service::AdminService;
use crate::distribution::format_check::listed;
use crate::distribution::policy_check;
use crate::distribution::tunnel_demand::Preparation;
use crate::state::network::Transport;
use crate::state::{Node, PolicyRecord};

const POLL: Duration = Duration::from_millis(100);
/// How long a failed path may take to recover. A path also fails until a new node's key has arrived.
const RECOVERY: Duration = Duration::from_secs(25);
/// How long the nodes may take to test their paths.
const TIMEOUT: Duration = Duration::from_secs(90);

/// What keeps the nodes from encrypting. Each entry names a node, and the reason if there is one.
#[derive(Default)]
struct Problems {
    broken: Vec<String>,
    failed: Vec<String>,
    pending: Vec<String>,
}

impl Problems {
    /// Explains the problems that more waiting would not solve.
    fn after(&self, waited: Duration, tunnel_port: u32) -> Option<String> {
        let list = |entries| listed(entries, "`dsictl status`");
        if !self.broken.is_empty() {
            Some(format!(
                "these nodes cannot set up the tunnel: {}",
                list(&self.broken)
            ))
        } else if !self.failed.is_empty() && waited >= RECOVERY {
            Some(format!(
                "the tunnel does not work on these paths: {}; open UDP port {tunnel_port} between the nodes, and accept \
                 their traffic on dsi0",
                list(&self.failed)
            ))
        } else if !self.pending.is_empty() && waited >= TIMEOUT {
            Some(format!(
                "these nodes have not set up the tunnel in time: {}; see `dsictl status`, and try again",
                list(&self.pending)
            ))
        } else {
            None
        }
    }
}

fn refused(why: &str) -> Status {
    Status::failed_precondition(format!("the policy requires encryption, but {why}"))
}

impl AdminService {
    /// Makes the network ready for a policy that requires encryption. Keep the result until the policy is stored. With
    /// `force`, nodes still get time to enter the tunnel, but none that fails to is an error.
    pub(super) async fn prepare_encryption(
        &self,
        policy: &PolicyRecord,
        is_canary: bool,
        force: bool,
    ) -> Result<Preparation, Status> {
        let (active, was_enforcing, settings) = {
            let state = self.context.store.state();
            let network = enabled(&state).map_err(|status| refused(status.message()))?;
            let active = state.newest_policy();
            let record = state.policies().get(&active);
            (
                active,
                record.is_some_and(|record| record.enforcing),
                network.settings,
            )
        };
        let files = self.context.store.policy_files(active).await;
        let files = files.map_err(|error| Status::internal(error.to_string()))?;
        let is_first = !files.as_deref().is_some_and(policy_check::encrypts);
        if is_first && is_canary && settings.transport == Transport::Direct {
            self.check_all_prepare()?;
        }
        if is_first && !force {
            let state = self.context.store.state();
            let checked = self.check_nodes(&state, &Default::default(), &[Obstacle::Offline]);
            checked.map_err(|problems| refused(&problems))?;
        }
        // Otherwise the policy drops no plaintext that the active one lets pass.
        let tests_paths = is_first || policy.enforcing && !was_enforcing;
        // A node without a tunnel must not block a confirmation or an urgent change that costs it nothing more.
        let may_cut_off = tests_paths || !files.as_deref().is_some_and(policy_check::encrypts_all);
        let began = Instant::now();
        let mut preparation = None;
        loop {
            let (problems, waited) = (self.problems(tests_paths), began.elapsed());
            if !force
                && may_cut_off
                && let Some(why) = problems.after(waited, settings.tunnel_port)
            {
                return Err(refused(&format!(
                    "{why}. To do without the tunnel, set encryption=\"optional\" on the policy's DSP element"
                )));
            }
            let held = preparation
                .take()
                .unwrap_or_else(|| self.context.reports.demand.prepare());
            if problems.failed.is_empty() && problems.pending.is_empty()
                || force && waited >= RECOVERY
            {
                return Ok(held);
            }
            preparation = Some(held);
            sleep(POLL + self.context.pause_between_passes()).await;
        }
    }

    /// Under the transport `direct`, an older manager outside a canary would never enter the tunnel.
    fn check_all_prepare(&self) -> Result<(), Status> {
        let state = self.context.store.state();
        if state
            .admitted()
            .all(|node| self.context.reports.prepares_tunnel(node.snid))
        {
            return Ok(());
        }
        Err(refused(
            "under the transport `direct`, nodes that are offline or not upgraded have no tunnel keys, so the canary \
             would be cut off; run `dsictl net set --transport auto` first",
        ))
    }

    fn problems(&self, tests_paths: bool) -> Problems {
        let transports = self.context.reports.transports();
        // A node that is offline, or has no module, neither sends probes nor answers them.
        let mut probing = self.context.managers.connected();
        probing.retain(|_, report| !report.module_version.is_empty() || !report.mode.is_empty());
        let state = self.context.store.state();
        let mut problems = Problems::default();
        let unreported = TransportReport::default();
        for Node { snid, name, .. } in state.admitted() {
            let report = transports.get(snid).unwrap_or(&unreported);
            if !report.error.is_empty() {
                problems.broken.push(format!("{name} ({})", report.error));
                continue;
            }
            if !(tests_paths
                && probing.contains_key(snid)
                && self.context.reports.prepares_tunnel(*snid))
            {
                continue;
            }
            if !report.vrf.is_empty() {
                problems.broken.push(format!(
                    "{name} (one of its addresses is in the VRF {}, whose traffic bypasses the tunnel)",
                    report.vrf
                ));
            } else if !report.prepared || report.pending > 0 {
                problems.pending.push(name.clone());
            } else {
                let failed = report
                    .paths
                    .iter()
                    .filter(|path| path.state() == PathState::Failed);
                let failed = failed.filter(|path| probing.contains_key(&path.snid));
                problems.failed.extend(failed.filter_map(|path| {
                    let peer = state.admitted_node(path.snid)?;
                    Some(format!("{name} to {} ({})", peer.name, path.reason))
                }));
            }
        }
        problems
    }
}
