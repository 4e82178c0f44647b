//! The stream on which a manager claims its pods' addresses, and gets those of all nodes.

use std::sync::Arc;
use std::time::Duration;

use dsi_api::v1::pod_addresses_client::PodAddressesClient;
use dsi_api::v1::{PodReport, pod_update};
use dsi_engine::network::{MAX_CLUSTER_PODS, MAX_PODS};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::network::pods::Pods;

const RETRY: Duration = Duration::from_secs(1);

/// Runs until it is dropped. `channel` must be that of the manager's stream.
pub(crate) async fn run(channel: Channel, pods: Arc<Pods>) {
    loop {
        let ended = exchange(channel.clone(), &pods).await;
        tracing::debug!(?ended, "the stream of pods' addresses has ended");
        tokio::time::sleep(RETRY).await;
    }
}

async fn exchange(channel: Channel, pods: &Pods) -> Result<(), Status> {
    let (reports, stream) = mpsc::channel(1);
    let mut client =
        PodAddressesClient::new(channel).max_decoding_message_size(32 * MAX_CLUSTER_PODS);
    let mut updates = client
        .sync_pods(ReceiverStream::new(stream))
        .await?
        .into_inner();
    let follow = async {
        while let Some(update) = updates.message().await? {
            match update.body {
                Some(pod_update::Body::Changes(changes)) => {
                    if changes.wants_table {
                        let known = pods.table.borrow().addresses();
                        for part in PodReport::table(&known) {
                            // It fails only if the stream has ended.
                            let _ = reports.send(part).await;
                        }
                    }
                    let (done, loaded) = oneshot::channel();
                    // These fail only if the keeper has crashed or the stream has ended.
                    let _ = pods.deliveries.0.send((changes, done)).await;
                    loaded
                        .await
                        .map_err(|_| Status::aborted("the changes were not loaded"))?;
                    let _ = reports.send(PodReport::loaded()).await;
                }
                Some(pod_update::Body::Outcome(outcome)) => {
                    drop(pods.answers.send_replace(outcome))
                }
                _ => {}
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = follow => ended,
        () = claim(pods, &reports) => Ok(()),
    }
}

async fn claim(pods: &Pods, reports: &mpsc::Sender<PodReport>) {
    let (mut local, mut setup, mut sent) = (pods.local.subscribe(), pods.setup.subscribe(), None);
    loop {
        let is_on = setup.borrow_and_update().is_on();
        let claims = local.borrow_and_update().claims().filter(|_| is_on);
        if claims != sent
            && let Some(all) = &claims
        {
            let report = PodReport::claims(all.iter().copied().take(MAX_PODS));
            if reports.send(report).await.is_err() {
                return;
            }
        }
        sent = claims;
        tokio::select! {
            _ = local.changed() => {}
            _ = setup.changed() => {}
        }
    }
}
