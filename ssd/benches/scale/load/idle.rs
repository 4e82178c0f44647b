//! Measures a server that has nothing to do but send heartbeats.
//!
//! After the managers have connected, the server still stores their reports, distributes the result, and makes a snapshot.
//! It pauses between these steps, so no length of silence proves that they have ended. The benchmark therefore checks the
//! measured period itself, and repeats it if it contained such work.

use std::time::Duration;

use dsi_api::v1::GetStatusRequest;
use dsi_api::v1::admin_client::AdminClient;
use dsi_testing::retry;
use dsi_transport::profile::Profile;

use super::fleet::Fleet;
use super::server::Server;
use super::{Failure, Since, TIMEOUT, Took};

/// The longest pause between two requests for the status, which is work for the server too.
const PAUSE: Duration = Duration::from_millis(500);

/// Measures the first period of this length in which the state does not change and the managers get only heartbeats.
pub(super) async fn measure(
    profile: &Profile,
    server: &Server,
    fleet: &Fleet,
    length: Duration,
) -> Result<Took, Failure> {
    let attempt = async || {
        check_snapshot(profile).await?;
        let received = fleet.received();
        let since = Since::now(server)?;
        tokio::time::sleep(length).await;
        let took = since.took(server)?;
        // A change of the state has either outdated the snapshot, or led to a new one.
        check_snapshot(profile).await?;
        if fleet.received() != received {
            return Err(Failure::from("the server keeps sending updates"));
        }
        Ok(took)
    };
    retry(TIMEOUT, PAUSE, attempt).await
}

/// Fails unless a manager holds a snapshot of the server's current state.
async fn check_snapshot(profile: &Profile) -> Result<(), Failure> {
    let request = GetStatusRequest { node_limit: 1 };
    let mut admin = AdminClient::new(profile.connect().await?);
    let status = admin.get_status(request).await?;
    let recovery = status.into_inner().recovery;
    if !recovery.is_some_and(|recovery| recovery.is_current) {
        return Err("no manager holds a snapshot of the server's current state".into());
    }
    Ok(())
}
