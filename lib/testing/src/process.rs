//! Child processes and tasks that end with their test.

use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::within;

/// A child process that is killed when this is dropped.
pub struct Killed(pub Child);

impl Killed {
    /// Starts a command.
    #[track_caller]
    pub fn spawn(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }
}

impl Drop for Killed {
    fn drop(&mut self) {
        // The child may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A task that is asked to shut down when this is dropped.
pub struct Running {
    shutdown: DropGuard,
    task: JoinHandle<()>,
}

impl Running {
    /// Spawns a task that runs until its token is cancelled.
    pub fn start<F: Future<Output = ()> + Send + 'static>(
        run: impl FnOnce(CancellationToken) -> F,
    ) -> Self {
        let shutdown = CancellationToken::new();
        Self {
            task: tokio::spawn(run(shutdown.clone())),
            shutdown: shutdown.drop_guard(),
        }
    }

    /// Shuts the task down, and waits until it has ended.
    pub async fn stop(self) {
        drop(self.shutdown);
        within("the task stops", self.task).await.unwrap();
    }
}
