//! Starts a server's background tasks.

use dsi_api::v1::to_manager;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::components::Components;
use crate::api::alarms::Alarms;
use crate::api::node_certificates;
use crate::controllers::{
    history_copies, identities, key_rotation, leadership, network, rollback, server_certificate,
};
use crate::detection;
use crate::distribution::notices;
use crate::metrics::Metrics;
use crate::store::Store;

impl Components {
    /// Starts the background tasks. They run until the returned set is shut down.
    pub(super) fn spawn_tasks(
        self,
        noticing: watch::Sender<Vec<to_manager::Body>>,
        shutdown: &CancellationToken,
    ) -> JoinSet<()> {
        let Self {
            directory,
            credentials,
            ca,
            context,
            store,
            metrics,
            alarms,
            detection: settings,
            identity,
            checker,
            exporters,
            ..
        } = self;
        let (driven, stop) = (context.clone(), shutdown.clone());
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let standing = driven.store.standing();
            let rotation = || key_rotation::drive(driven.clone());
            tokio::select! {
                // Before it sees that the managers are disconnected: they are not waited for then.
                biased;
                () = stop.cancelled() => {}
                () = leadership::while_leading(standing, rotation) => {}
            }
        });
        // These stop as the server does: what it has stored it has done.
        let driven = context.clone();
        tasks.spawn(async move {
            let standing = driven.store.standing();
            let trials = || rollback::drive(driven.clone());
            leadership::while_leading(standing, trials).await;
        });
        let driven = context.clone();
        tasks.spawn(async move {
            let alarms = Alarms::new(&driven);
            let reports = || {
                network::drive(driven.clone(), |state, snid, net, refusal| {
                    alarms.refuse_address(state, snid, net, refusal);
                })
            };
            leadership::while_leading(driven.store.standing(), reports).await;
        });
        let (shown, showing) = (context.clone(), metrics.clone());
        tasks.spawn(async move { network::show(&shown, &showing).await });
        let (driven, counted) = (context.clone(), metrics.clone());
        tasks.spawn(async move {
            let detect = || detection::run(&driven, &alarms, &settings, &counted);
            leadership::while_leading(driven.store.standing(), detect).await;
        });
        let (driven, counted) = (context.clone(), metrics.clone());
        tasks.spawn(async move {
            let keep =
                || identities::drive(driven.clone(), identity, checker.clone(), counted.clone());
            leadership::while_leading(driven.store.standing(), keep).await;
        });
        for exporter in exporters {
            let driven = context.clone();
            tasks.spawn(async move {
                leadership::while_leading(driven.store.standing(), || exporter.run(&driven)).await;
            });
        }
        tasks.spawn(leadership::send_on(context.clone()));
        tasks.spawn(history_copies::keep(store.clone(), context.history.clone()));
        let (shown, showing) = (context.store.clone(), metrics.clone());
        tasks.spawn(async move { showing.show_policy(&*shown).await });
        tasks.spawn(node_certificates::watch(context.clone(), metrics.clone()));
        let (watched, current) = (context.store.clone(), ca.subscribe());
        tasks.spawn(async move { notices::keep(&*watched, current, noticing).await });
        let (renewing, clock) = (store.clone(), context.clock.clone());
        tasks.spawn(async move {
            server_certificate::keep(&directory, &clock, &ca, &credentials, &renewing).await;
        });
        let members = store.clone();
        tasks.spawn(async move { members.keep_members().await });
        let members = store.clone();
        tasks.spawn(async move { members.keep_arbiter().await });
        let policies = store.clone();
        tasks.spawn(async move { policies.keep_chains_short().await });
        tasks
    }
}

impl Metrics {
    /// Shows the newest policy, on a server that leads and on those that follow.
    pub async fn show_policy(&self, store: &dyn Store) {
        let mut news = store.news();
        loop {
            news.mark_unchanged();
            // With a canary it is not the cluster's yet.
            let newest = store.state().newest_policy();
            let newest = i64::try_from(newest).unwrap_or(i64::MAX);
            self.policy_version.set(newest);
            if news.changed().await.is_err() {
                return;
            }
        }
    }
}
