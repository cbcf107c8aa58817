//! A channel that holds only its latest value: `tokio::sync::watch`, whose methods these types repeat.
//!
//! Tokio spreads waiting receivers over eight queues at random. In a simulation they wait in one queue instead.

use std::ops::Deref;

use thiserror::Error;
use tokio::sync::watch;

use queue::Queue;

/// Creates a channel with an initial value, which counts as seen.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// Publishes values. The channel closes when the last sender is dropped.
#[derive(Debug, Default)]
pub struct Sender<T> {
    /// Dropped before `waiting`, so that a woken receiver finds the channel closed.
    inner: watch::Sender<T>,
    waiting: WakeOnDrop,
}

/// Reads the latest value, and waits for the next.
#[derive(Debug)]
pub struct Receiver<T> {
    inner: watch::Receiver<T>,
    waiting: Queue,
}

/// A borrowed value. It blocks senders, so do not hold it across an `.await`.
#[derive(Debug)]
pub struct Ref<'a, T>(watch::Ref<'a, T>);

/// Every sender was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the channel is closed")]
pub struct Closed;

impl<T> Sender<T> {
    /// Creates a channel that has no receiver yet.
    pub fn new(value: T) -> Self {
        Self { inner: watch::Sender::new(value), waiting: WakeOnDrop::default() }
    }

    /// A new receiver, which has seen the current value.
    #[must_use]
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { inner: self.inner.subscribe(), waiting: self.waiting.0.clone() }
    }

    /// The current value.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.inner.borrow())
    }

    /// Publishes a value, and returns the previous one.
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.inner.send_replace(value);
        self.waiting.0.wake_all();
        previous
    }

    /// Changes the value in place, and notifies the receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.inner.send_modify(modify);
        self.waiting.0.wake_all();
    }

    /// Changes the value in place, and notifies the receivers if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.inner.send_if_modified(modify);
        if is_modified {
            self.waiting.0.wake_all();
        }
        is_modified
    }
}

impl<T> Receiver<T> {
    /// The current value. It is not marked as seen.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref(self.inner.borrow())
    }

    /// The current value, which is marked as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        Ref(self.inner.borrow_and_update())
    }

    /// Whether there is an unseen value.
    ///
    /// # Errors
    ///
    /// The channel is closed.
    pub fn has_changed(&self) -> Result<bool, Closed> {
        self.inner.has_changed().map_err(|_| Closed)
    }

    /// Marks the current value as unseen.
    pub fn mark_changed(&mut self) {
        self.inner.mark_changed();
    }

    /// Marks the current value as seen.
    pub fn mark_unchanged(&mut self) {
        self.inner.mark_unchanged();
    }

    /// Waits for an unseen value, and marks it as seen. Cancel safe.
    ///
    /// # Errors
    ///
    /// The channel is closed, and its last value was seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.waiting.changed(&mut self.inner).await.map_err(|_| Closed)
    }

    /// Waits for a value that satisfies the condition, beginning with the current one. Cancel safe.
    ///
    /// # Errors
    ///
    /// The channel is closed, and its last value does not satisfy the condition.
    pub async fn wait_for(&mut self, condition: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        self.waiting.wait_for(&mut self.inner, condition).await.map(Ref).map_err(|_| Closed)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), waiting: WakeOnDrop(self.waiting.0.clone()) }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), waiting: self.waiting.clone() }
    }
}

impl<T> Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[derive(Debug, Default)]
struct WakeOnDrop(Queue);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.wake_all();
    }
}

/// The one queue in which the receivers of a simulated machine wait.
#[cfg(feature = "sim")]
mod queue {
    use std::pin::pin;
    use std::sync::Arc;
    use std::task::{Context, Poll, Waker};

    use tokio::sync::Notify;
    use tokio::sync::watch::{Receiver, Ref, error::RecvError};
    use tokio::task::coop;

    use crate::host::sim::{Seam, is_replaced};

    #[derive(Debug, Default, Clone)]
    pub(super) struct Queue(Arc<Notify>);

    impl Queue {
        pub(super) fn wake_all(&self) {
            self.0.notify_waiters();
        }

        pub(super) async fn changed<T>(&self, receiver: &mut Receiver<T>) -> Result<(), RecvError> {
            if !is_replaced(Seam::Watch) {
                return receiver.changed().await;
            }
            coop::consume_budget().await;
            loop {
                let woken = self.0.notified();
                if let Poll::Ready(changed) = poll_once(receiver.changed()) {
                    return changed;
                }
                woken.await;
            }
        }

        pub(super) async fn wait_for<'a, T>(
            &self,
            receiver: &'a mut Receiver<T>,
            mut condition: impl FnMut(&T) -> bool,
        ) -> Result<Ref<'a, T>, RecvError> {
            if !is_replaced(Seam::Watch) {
                return receiver.wait_for(condition).await;
            }
            while !condition(&receiver.borrow_and_update()) {
                self.changed(receiver).await?;
            }
            Ok(receiver.borrow())
        }
    }

    fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
        pin!(coop::unconstrained(future)).poll(&mut Context::from_waker(Waker::noop()))
    }
}

/// Without the feature the queue takes no space, and receivers wait in tokio's queues.
#[cfg(not(feature = "sim"))]
mod queue {
    use tokio::sync::watch::{Receiver, Ref, error::RecvError};

    #[derive(Debug, Default, Clone)]
    pub(super) struct Queue;

    impl Queue {
        #[inline]
        pub(super) fn wake_all(&self) {}

        pub(super) fn changed<T>(
            &self,
            receiver: &mut Receiver<T>,
        ) -> impl Future<Output = Result<(), RecvError>> {
            receiver.changed()
        }

        pub(super) fn wait_for<'a, T>(
            &self,
            receiver: &'a mut Receiver<T>,
            condition: impl FnMut(&T) -> bool,
        ) -> impl Future<Output = Result<Ref<'a, T>, RecvError>> {
            receiver.wait_for(condition)
        }
    }
}
