//! Keeps the zones' identities in line with the policy, the nodes and the time, and publishes them to the managers.

mod plan;
mod wanted;

use std::sync::Arc;
use std::time::Duration;

use dsi_engine::ImageError;
use dsi_pki::PkiError;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{sleep, timeout};

use self::plan::Planner;
use self::wanted::Wanted;
use crate::config::identity::IdentitySettings;
use crate::context::Context;
use crate::distribution::policy_check::PolicyChecker;
use crate::distribution::trust_domains::Published;
use crate::error::StoreError;
use crate::identity::zone_roots::FurtherKeys;
use crate::metrics::Metrics;
use crate::state::Command;
use crate::state::identities::Identities;
use crate::store::ProposeError;
use dsp_schema::analysis::identities::MAX_ZONES;

/// The pause before the zones' identities are updated after a change of the state. Meanwhile more changes accumulate
/// and a policy reaches the managers.
const PAUSE: Duration = Duration::from_millis(100);

/// How often the controller checks whether an update of the zones' identities is due, and retries a failed one.
const TICK: Duration = Duration::from_secs(1);

/// Why the zones' identities could not be updated.
#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Pki(#[from] PkiError),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("cannot read the active policy: {0}")]
    Image(ImageError),
    #[error("cannot parse the source of the active policy")]
    Source,
}

/// The controller that updates the zones' identities on the leader.
struct Controller {
    context: Context,
    settings: IdentitySettings,
    checker: Arc<PolicyChecker>,
    metrics: Arc<Metrics>,
    wanted: Wanted,
    planner: Planner,
    /// The [`Controller::inputs`] at which the zones' identities were last found to be up to date.
    settled: Option<[u64; 3]>,
}

/// Updates the zones' identities for as long as this server is the leader.
pub async fn drive(
    context: Context,
    settings: IdentitySettings,
    checker: Arc<PolicyChecker>,
    metrics: Arc<Metrics>,
) {
    let mut revisions = context.store.revisions();
    let mut controller = Controller {
        context,
        settings,
        checker,
        metrics,
        wanted: Wanted::default(),
        planner: Planner::default(),
        settled: None,
    };
    let mut logged = None;
    loop {
        revisions.mark_unchanged();
        let failure = controller.update().await.err().map(|it| it.to_string());
        if let Some(error) = &failure {
            if failure != logged {
                tracing::warn!(error, "failed to update the zones' identities; retrying");
            }
            sleep(TICK).await;
        } else if let Ok(Err(_)) = timeout(TICK, revisions.changed()).await {
            return;
        }
        logged = failure;
        sleep(PAUSE).await;
    }
}

impl Controller {
    /// The versions of everything that the zones' identities depend on, except the time.
    fn inputs(&self) -> [u64; 3] {
        let state = self.context.store.state();
        let (policy, nodes) = (state.newest_policy(), state.node_map_version());
        [policy, nodes, state.identities().epoch]
    }

    /// Commits the due changes of the zones' identities, one batch at a time, and then publishes the result to the
    /// managers.
    async fn update(&mut self) -> Result<(), UpdateError> {
        let store = self.context.store.clone();
        loop {
            let (inputs, now) = (self.inputs(), self.context.clock.unix_ms() / 1000);
            let is_due = self.wanted.has_expired(now) || self.planner.is_due(now);
            if self.settled == Some(inputs) && !is_due {
                return Ok(());
            }
            self.settled = None;
            self.wanted.refresh(&store, &self.checker, now).await?;
            let (cluster, identities, further) = {
                let state = store.state();
                (
                    state.cluster().name.clone(),
                    state.identities().clone(),
                    state.further_token_keys(),
                )
            };
            let (time, settings) = (self.context.clock.now(), &self.settings);
            let planner = &mut self.planner;
            let Some(command) =
                planner.next(&cluster, &self.wanted, &identities, settings, time)?
            else {
                self.publish(cluster, identities, further).await?;
                self.settled = Some(inputs);
                return Ok(());
            };
            store.propose(Command::Identity(command), None).await?;
        }
    }

    async fn publish(
        &self,
        cluster: String,
        identities: Identities,
        further: FurtherKeys,
    ) -> Result<(), UpdateError> {
        if identities.epoch == 0 {
            return Ok(());
        }
        self.show(&identities, self.wanted.left_out);
        let publisher = &self.context.trust_domains;
        let (former, now) = (publisher.borrow().clone(), self.context.clock.now());
        if former
            .as_ref()
            .is_some_and(|it| it.epoch == identities.epoch)
        {
            return Ok(());
        }
        let encode = move || Published::new(&cluster, identities, further, former.as_deref(), now);
        publisher.send_replace(Some(Arc::new(spawn_blocking(encode).await??)));
        Ok(())
    }

    fn show(&self, identities: &Identities, left_out: usize) {
        let (metrics, zones) = (&self.metrics, || identities.zones.values());
        let rotating = zones().filter(|zone| zone.other.is_some()).count();
        let roots = zones().flat_map(|zone| zone.roots());
        let withdrawn: usize = roots.map(|root| root.withdrawn.len()).sum();
        metrics.identity_zones.set(zones().len() as i64);
        metrics.identity_rotations.set(rotating as i64);
        metrics.identity_cas_withdrawn.set(withdrawn as i64);
        if metrics.identity_zones_left_out.set(left_out as i64) < left_out as i64 {
            tracing::warn!(left_out, "only {MAX_ZONES} zones can have an identity");
        }
    }
}

/// Clears the published trust domains. A former leader must never send them again, because they may lack a revocation.
impl Drop for Controller {
    fn drop(&mut self) {
        self.context.trust_domains.send_replace(None);
        self.show(&Identities::default(), 0);
    }
}
