//! The thread that runs kernel operations, because netlink calls block.

use std::{io, thread};

use tokio::sync::mpsc;

use crate::kernel::operations::{Executor, Operation, Outcome};
use crate::runtime::supervisor::Service;

/// The thread that talks to the kernel, one operation after the other.
pub(crate) struct KernelThread {
    operations: std::sync::mpsc::Sender<Operation>,
    pub(crate) outcomes: mpsc::Receiver<Outcome>,
}

impl KernelThread {
    pub(crate) fn start(mut operator: Executor, service: Service) -> io::Result<Self> {
        let (operations, waiting) = std::sync::mpsc::channel::<Operation>();
        let (done, outcomes) = mpsc::channel(1);
        thread::Builder::new()
            .name("kernel".into())
            .spawn(move || {
                while let Ok(operation) = waiting.recv() {
                    let outcome = service.guard(|| operator.run(operation.clone()));
                    let outcome = outcome.unwrap_or_else(|| operator.died(operation));
                    if done.blocking_send(outcome).is_err() {
                        return;
                    }
                }
            })?;
        Ok(Self {
            operations,
            outcomes,
        })
    }

    /// Queues an operation. The state machine starts one at a time, so the queue holds at most one.
    pub(crate) fn start_operation(&self, operation: Operation) {
        if self.operations.send(operation).is_err() {
            tracing::error!("the kernel thread has exited");
        }
    }
}
