//! A watch channel that wakes its receivers in a fixed order. Tokio's picks the order with randomness that cannot be
//! seeded.

use std::sync::Arc;

use futures_util::FutureExt as _;
use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use tokio::sync::Notify;
use tokio::sync::watch::{self, Receiver, Ref, Sender};
use tokio::task::coop::unconstrained;

pub struct OrderedWatch;

/// One end of tokio's channel, and the queue in which the receivers wait instead.
#[derive(Clone)]
pub struct End<C>(C, Queue);

/// Wakes the receivers when it is dropped, so that they notice a closed channel.
#[derive(Clone, Default)]
struct Queue(Arc<Notify>);

impl Drop for Queue {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl Watch for OrderedWatch {
    type Sender<T: Send + Sync> = End<Sender<T>>;
    type Receiver<T: Send + Sync> = End<Receiver<T>>;
    type Ref<'a, T: Send + 'a> = Ref<'a, T>;

    fn channel<T: Send + Sync>(first: T) -> (Self::Sender<T>, Self::Receiver<T>) {
        let ((sender, receiver), queue) = (watch::channel(first), Queue::default());
        (End(sender, queue.clone()), End(receiver, queue))
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for End<Sender<T>> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.0.send(value).map_err(|error| SendError(error.0))?;
        self.1.0.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let modified = self.0.send_if_modified(modify);
        self.1.0.notify_waiters();
        modified
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow()
    }

    fn subscribe(&self) -> End<Receiver<T>> {
        End(self.0.subscribe(), self.1.clone())
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for End<Receiver<T>> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            let woken = self.1.0.notified();
            match unconstrained(self.0.changed()).now_or_never() {
                Some(changed) => return changed.map_err(|_| RecvError(())),
                None => woken.await,
            }
        }
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow()
    }

    fn borrow_and_update(&mut self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow_and_update()
    }
}
