//! The demand that managers use the tunnel on every path, whatever their own policy says.
//!
//! A kernel drops plaintext from the moment that its policy requires encryption, and nodes get a policy at different
//! times. So all paths must be in the tunnel before the first node has such a policy, and until the last has none.

use dsi_api::v1::{self, to_manager};
use tokio::sync::{mpsc, watch};
use tonic::Status;

use super::encode::Encoded;

/// The leader's demand for the tunnel. It is not replicated: a new leader derives it from the stored policies.
#[derive(Default)]
pub(crate) struct TunnelDemand {
    /// The number of requests that prepare a policy which is not stored yet.
    pub(crate) preparations: watch::Sender<usize>,
    /// What the managers are sent. Only the [controller](crate::controllers::tunnel) sets it.
    pub(crate) is_active: watch::Sender<bool>,
}

/// Keeps the demand active until it is dropped.
pub(crate) struct Preparation(watch::Sender<usize>);

impl Drop for Preparation {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl TunnelDemand {
    pub(crate) fn prepare(&self) -> Preparation {
        self.preparations.send_modify(|count| *count += 1);
        Preparation(self.preparations.clone())
    }

    /// Sends each change of the demand to a manager. Returns when its stream is closed.
    pub(crate) async fn send(&self, outgoing: &mpsc::Sender<Result<Encoded, Status>>) {
        let mut changes = self.is_active.subscribe();
        let mut demand = v1::TunnelDemand::default();
        while changes
            .wait_for(|is_active| *is_active != demand.active)
            .await
            .is_ok()
        {
            demand.active = !demand.active;
            let message = Encoded::message(to_manager::Body::TunnelDemand(demand));
            if outgoing.send(Ok(message)).await.is_err() {
                return;
            }
        }
    }
}
