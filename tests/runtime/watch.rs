//! A watch channel that wakes its receivers in a fixed order.
//!
//! The channel of tokio wakes them in a random order. So it only stores the value here, and receivers wait on a [`Notify`].

use std::sync::Arc;

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::{Notify, watch};

/// Creates watch channels.
pub struct SimWatch;

impl Watch for SimWatch {
    type Sender<T: OptionalSend + OptionalSync> = SimSender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = SimReceiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(initial_value: T) -> (SimSender<T>, SimReceiver<T>) {
        let sender =
            SimSender { value: watch::Sender::new(initial_value), changed: Arc::default() };
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

/// The sending side of a channel.
pub struct SimSender<T> {
    value: watch::Sender<T>,
    changed: Arc<Notify>,
}

impl<T> Clone for SimSender<T> {
    fn clone(&self) -> Self {
        SimSender { value: self.value.clone(), changed: self.changed.clone() }
    }
}

impl<T> Drop for SimSender<T> {
    fn drop(&mut self) {
        // The receivers run later on the same thread. By then, the channel is closed.
        if self.value.sender_count() == 1 {
            self.changed.notify_waiters();
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<SimWatch, T> for SimSender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).map_err(|error| SendError(error.0))?;
        self.changed.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.changed.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn subscribe(&self) -> SimReceiver<T> {
        SimReceiver { value: self.value.subscribe(), changed: self.changed.clone() }
    }
}

/// The receiving side of a channel.
pub struct SimReceiver<T> {
    value: watch::Receiver<T>,
    changed: Arc<Notify>,
}

impl<T> Clone for SimReceiver<T> {
    fn clone(&self) -> Self {
        SimReceiver { value: self.value.clone(), changed: self.changed.clone() }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<SimWatch, T> for SimReceiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        while matches!(self.value.has_changed(), Ok(false)) {
            self.changed.notified().await;
        }
        // The value has changed or the channel is closed, so this does not wait.
        self.value.changed().await.map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> watch::Ref<'_, T> {
        self.value.borrow()
    }

    fn borrow_and_update(&mut self) -> watch::Ref<'_, T> {
        self.value.borrow_and_update()
    }
}
