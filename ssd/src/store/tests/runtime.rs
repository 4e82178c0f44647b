//! A deterministic runtime for openraft. Random choices follow a seed, and on simulated time nothing runs concurrently,
//! so the same seed gives the same run.
//!
//! In one place openraft waits for two events at once: the time to retry a server, and new work. If both are ready,
//! tokio's `select!` picks one with randomness that cannot be seeded. They never are: waits of that kind end at odd
//! milliseconds, and all others at even ones.

use std::cell::Cell;
use std::future::Future;
use std::time::Duration;

use openraft::{AsyncRuntime, OptionalSend, TokioRuntime};
use rand_core::{Error, RngCore};
use tokio::time::{Instant, Sleep};

thread_local! {
    /// When the simulation of this thread began.
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs a future on simulated time, on this thread alone.
pub fn simulate<T>(run: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(async {
        BEGAN.set(Some(Instant::now()));
        let done = run.await;
        BEGAN.set(None);
        done
    })
}

/// Rounds a time up to an even millisecond of the simulation, or to an `odd` one. On real time it changes nothing.
fn aligned(at: Instant, odd: bool) -> Instant {
    let Some(began) = BEGAN.get() else {
        return at;
    };
    let since = at.saturating_duration_since(began).as_millis() as u64;
    began + Duration::from_millis(since + u64::from((since % 2 == 1) != odd))
}

/// Sleeps until an even millisecond, like every wait except openraft's retries.
pub fn sleep(duration: Duration) -> Sleep {
    tokio::time::sleep_until(aligned(Instant::now() + duration, false))
}

/// Whether blocking work must run inline, so that its order is the same in every run of a simulation.
pub fn in_order() -> bool {
    BEGAN.get().is_some()
}

/// Adapts this thread's `fastrand` generator to the trait that openraft needs.
#[derive(Debug)]
pub struct Chance;

impl RngCore for Chance {
    fn next_u32(&mut self) -> u32 {
        fastrand::u32(..)
    }

    fn next_u64(&mut self) -> u64 {
        fastrand::u64(..)
    }

    fn fill_bytes(&mut self, bytes: &mut [u8]) {
        fastrand::fill(bytes);
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Error> {
        fastrand::fill(bytes);
        Ok(())
    }
}

/// openraft's runtime in tests.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SeededRuntime;

type Tokio = TokioRuntime;

impl AsyncRuntime for SeededRuntime {
    type JoinError = <Tokio as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Tokio as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Tokio as AsyncRuntime>::Sleep;
    type Instant = <Tokio as AsyncRuntime>::Instant;
    type TimeoutError = <Tokio as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Tokio as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = Chance;
    type OneshotSender<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = <Tokio as AsyncRuntime>::OneshotReceiverError;
    type OneshotReceiver<T: OptionalSend> = <Tokio as AsyncRuntime>::OneshotReceiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Tokio::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Tokio::sleep_until(aligned(Instant::now() + duration, true))
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Tokio::sleep_until(aligned(deadline, false))
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Self::timeout_at(Instant::now() + duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Tokio::timeout_at(aligned(deadline, false), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Tokio::is_panic(error)
    }

    fn thread_rng() -> Chance {
        Chance
    }

    fn oneshot<T>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>)
    where
        T: OptionalSend,
    {
        Tokio::oneshot()
    }
}
