//! Resolves user names on a thread of their own, because NSS may wait for a directory server for a long time.

use std::collections::HashMap;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The most user names in the cache, and the most look-ups that wait for the look-up thread.
const MAX_NAMES: usize = 4096;
const MAX_WAITING: usize = 256;
/// A name is looked up again after this time, because systemd reuses the UIDs of dynamic users.
const REFRESH: Duration = Duration::from_secs(60);

#[derive(Default)]
struct State {
    /// Each UID's user name, and when its look-up was last requested. The name is empty until the first look-up ends.
    names: HashMap<u32, (String, Instant)>,
    pending: usize,
    /// A caller's wait has timed out. No caller waits again until the look-up thread has caught up.
    slow: bool,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    idle: Condvar,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A cache of user names.
pub(super) struct Users {
    shared: Arc<Shared>,
    requests: SyncSender<u32>,
}

impl Users {
    /// Starts the thread that looks up user names. If the thread cannot start, all names stay empty.
    pub(super) fn start(look_up: impl Fn(u32) -> Option<String> + Send + 'static) -> Self {
        let (requests, waiting) = sync_channel(MAX_WAITING);
        let shared = Arc::new(Shared::default());
        let ours = shared.clone();
        let resolve = move || {
            for uid in waiting {
                let name = look_up(uid).unwrap_or_default();
                let mut state = ours.lock();
                state.names.insert(uid, (name, Instant::now()));
                state.pending -= 1;
                if state.pending == 0 {
                    state.slow = false;
                    ours.idle.notify_all();
                }
            }
        };
        if let Err(error) = std::thread::Builder::new()
            .name("users".into())
            .spawn(resolve)
        {
            tracing::warn!(%error, "cannot start a thread; audit events will lack user names");
        }
        Self { shared, requests }
    }

    /// The cached name of a user, or an empty string. Requests a look-up if the name is missing or old, and waits for
    /// the result until `deadline`.
    pub(super) fn name(&self, uid: u32, deadline: Instant) -> String {
        let mut state = self.shared.lock();
        let cached = state.names.get(&uid);
        if cached.is_none_or(|it| it.1.elapsed() > REFRESH) && self.requests.try_send(uid).is_ok() {
            if state.names.len() >= MAX_NAMES {
                state.names.clear();
            }
            let now = Instant::now();
            state.names.entry(uid).or_insert((String::new(), now)).1 = now;
            state.pending += 1;
            let is_busy = |state: &mut State| state.pending > 0 && !state.slow;
            let left = deadline.saturating_duration_since(now);
            let waited = self.shared.idle.wait_timeout_while(state, left, is_busy);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
            state.slow = state.pending > 0;
        }
        let cached = state.names.get(&uid);
        cached.map(|it| it.0.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hanging_look_up_is_not_waited_for_and_its_name_is_used_later() {
        let (answer, answers) = std::sync::mpsc::channel();
        let users = Users::start(move |_| answers.recv().ok());
        let never = Instant::now() + Duration::from_secs(3600);
        answer.send("anna".to_owned()).unwrap();
        assert_eq!(users.name(1, never), "anna");
        assert_eq!(users.name(2, Instant::now()), "");
        assert_eq!([users.name(3, never), users.name(1, never)], ["", "anna"]);
        answer.send("bob".to_owned()).unwrap();
        crate::wait::block_until("the late name is cached", || users.name(2, never) == "bob");
    }
}
