//! Sends heartbeats to managers, hundreds at a time.
//!
//! With HTTP/2, each end pings a silent connection on its own timer, and those wake-ups are most of what an idle server
//! costs. A heartbeat and its answer arrive before either end would ping. Heartbeats decide nothing: if they stop, the
//! pings resume and close the connection as usual.

use std::time::Duration;

use dsi_api::v1::{Heartbeat, to_manager};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::encode::Encoded;
use crate::state::SnId;

/// The seconds between a manager's heartbeats, fewer than between two HTTP/2 pings. Each second, the server sends
/// heartbeats to a share of the nodes.
const PERIOD: u64 = 16;

/// The time of a node's next heartbeat after `now`, a whole number of seconds after `began`.
fn next(began: Instant, now: Instant, snid: SnId) -> Instant {
    let second = now.duration_since(began).as_secs() + 1;
    let wait = (u64::from(snid) + PERIOD - second % PERIOD) % PERIOD;
    began + Duration::from_secs(second + wait)
}

/// Sends heartbeats to one manager, and never returns. `began` is the same for all managers.
pub async fn send(began: Instant, snid: SnId, outgoing: &mpsc::Sender<Result<Encoded, Status>>) {
    loop {
        sleep_until(next(began, Instant::now(), snid)).await;
        // Skip the heartbeat if messages are queued: they show that the server is alive, and need the room in the
        // manager's queue.
        if outgoing.capacity() == outgoing.max_capacity() {
            let heartbeat = to_manager::Body::Heartbeat(Heartbeat {});
            let _ = outgoing.try_send(Ok(Encoded::message(heartbeat)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeat_times_depend_on_the_snid_and_not_on_the_connection_time() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        for (now, snid, expected) in [
            (0, 3, 3_000),
            (2_999, 19, 3_000),
            (3_000, 3, 19_000),
            (3_400, 4, 4_000),
            (17_500, 16, 32_000),
        ] {
            assert_eq!(next(began, at(now), snid), at(expected), "{now} {snid}");
        }
    }
}
