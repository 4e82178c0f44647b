//! Waiting for a state. It depends only on tokio, so unit tests can include this file without linking a server.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The longest that a test waits for anything. Only a failing test reaches it, even on an overloaded machine.
pub const DEADLINE: Duration = Duration::from_secs(300);

const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);

/// The pause between two polls. It grows with the time waited, so that polling does not starve the work that the test
/// waits for.
fn pause(start: Instant, longest: Duration) -> Duration {
    (start.elapsed() / 5).clamp(SHORTEST_PAUSE, longest)
}

/// Awaits a future, and panics at the deadline.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let result = tokio::time::timeout(DEADLINE, future).await;
    result.unwrap_or_else(|_| panic!("timed out: {what}"))
}

/// Repeats an attempt until it succeeds. After `limit`, returns its last error.
pub async fn retry<T, E>(
    limit: Duration,
    longest_pause: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let start = Instant::now();
    loop {
        let result = attempt().await;
        if result.is_ok() || start.elapsed() > limit {
            return result;
        }
        tokio::time::sleep(pause(start, longest_pause)).await;
    }
}

/// Polls until an attempt succeeds, and panics with its last error at the deadline.
pub async fn until_ok<T, E: Debug>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let bounded = async || within(what, attempt()).await;
    let result = retry(DEADLINE, LONGEST_PAUSE, bounded).await;
    result.unwrap_or_else(|error| panic!("timed out: {what}: {error:?}"))
}

/// Polls until there is a value, and panics at the deadline.
pub async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Option<T>) -> T {
    until_ok(what, async || poll().await.ok_or(())).await
}

/// Polls until a condition holds, and panics at the deadline.
pub async fn until_true(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    until(what, async || holds().await.then_some(())).await;
}

/// Like [`until_ok`], but blocks the thread.
#[track_caller]
pub fn block_until_ok<T, E: Debug>(what: &str, mut attempt: impl FnMut() -> Result<T, E>) -> T {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(start.elapsed() < DEADLINE, "timed out: {what}: {error:?}"),
        }
        std::thread::sleep(pause(start, LONGEST_PAUSE));
    }
}

/// Blocks the thread until a condition holds, and panics at the deadline.
#[track_caller]
pub fn block_until(what: &str, mut holds: impl FnMut() -> bool) {
    block_until_ok(what, || holds().then_some(()).ok_or(()));
}
