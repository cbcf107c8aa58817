//! Members that are not servers: a task reads a group's messages from a queue.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use genserver::{Broadcast, Wire};
use netcore::{ServerName, host};
use thiserror::Error;
use tokio::sync::Notify;

use crate::groups::JoinError;
use crate::proto::ListFull;
use crate::shared::Shared;

/// The messages of one type that are sent to a group, from [`Groups::subscribe`](crate::Groups::subscribe). Drop it to unsubscribe.
#[must_use = "dropping a subscription ends it"]
pub struct Subscription<M> {
    subscriber: Subscriber,
    message: PhantomData<fn() -> M>,
}

/// A subscription has lost messages at this point. It continues with later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the subscription missed messages")]
#[non_exhaustive]
pub struct Missed;

impl<M: Wire> Subscription<M> {
    pub(crate) fn new(shared: &Arc<Shared>, group: &ServerName) -> Result<Self, JoinError> {
        let subscriber = Subscriber::new(shared, group, M::TAG.to_owned(), M::VERSION)?;
        Ok(Self { subscriber, message: PhantomData })
    }

    /// Returns the next message, or `None` once the node has stopped.
    ///
    /// # Errors
    ///
    /// [`Missed`] stands for messages that arrived while 1,024 others or 8 MiB were unread, or for one that cannot be decoded.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: dropping the future loses no message.
    pub async fn recv(&mut self) -> Result<Option<M>, Missed> {
        let Some(message) = self.subscriber.recv().await? else { return Ok(None) };
        Broadcast::from_bytes(message).decode(&self.subscriber.shared.system).map(Some).ok_or(Missed)
    }
}

impl<M> fmt::Debug for Subscription<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Subscription").finish_non_exhaustive()
    }
}

/// A subscription whose messages stay encoded. It is in this node's member list, so every node sends it the group's messages.
pub(crate) struct Subscriber {
    shared: Arc<Shared>,
    number: u64,
    backlog: Arc<Backlog>,
}

impl Subscriber {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group: &ServerName,
        tag: String,
        version: u16,
    ) -> Result<Self, JoinError> {
        let backlog = Arc::new(Backlog { tag, version, unread: Mutex::default(), added: Notify::new() });
        let number = shared.state().subscribers.add(Arc::clone(&backlog));
        let subscriber = Self { shared: Arc::clone(shared), number, backlog };
        shared
            .change(|machine| match machine.join(group, number) {
                Ok(joined) => (Ok(subscriber), joined.into_iter().collect()),
                // The subscriber must not be dropped under the lock.
                Err(ListFull) => (Err(subscriber), Vec::new()),
            })
            .map_err(|_subscriber| JoinError::Full)
    }

    /// Cancel safe.
    pub(crate) async fn recv(&self) -> Result<Option<Bytes>, Missed> {
        loop {
            if let Some(message) = self.backlog.pop() {
                return message.map(Some);
            }
            host::select! {
                () = self.backlog.added.notified() => {}
                () = self.shared.stop.cancelled() => return Ok(None),
            }
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.shared.change(|machine| ((), machine.ended(self.number)));
        self.shared.state().subscribers.backlogs.remove(&self.number);
    }
}

/// The subscribers of a node, by their numbers in its member list.
#[derive(Default)]
pub(crate) struct Subscribers {
    backlogs: BTreeMap<u64, Arc<Backlog>>,
    next: u64,
}

impl Subscribers {
    fn add(&mut self, backlog: Arc<Backlog>) -> u64 {
        // There are 16 million such numbers, and a member list holds far fewer.
        while self.backlogs.contains_key(&self.next) {
            self.next = self.next.wrapping_add(NUMBER_STEP);
        }
        let number = self.next;
        self.next = number.wrapping_add(NUMBER_STEP);
        self.backlogs.insert(number, backlog);
        number
    }

    /// Returns whether the subscriber accepted the message, or `None` if it has just ended.
    pub(crate) fn deliver(&self, number: u64, message: &Broadcast) -> Option<bool> {
        Some(self.backlogs.get(&number)?.push(message))
    }
}

/// Whether a number in any node's member list is a subscriber's. It has no address.
pub(crate) fn is_subscriber(number: u64) -> bool {
    number.is_multiple_of(NUMBER_STEP)
}

struct Backlog {
    tag: String,
    version: u16,
    unread: Mutex<Unread>,
    added: Notify,
}

#[derive(Default)]
struct Unread {
    messages: VecDeque<Result<Bytes, Missed>>,
    bytes: usize,
}

impl Backlog {
    fn push(&self, message: &Broadcast) -> bool {
        if message.identity() != Some((&self.tag, self.version)) {
            return false;
        }
        let (message, mut unread) = (message.clone().into_bytes(), self.unread());
        let fits = unread.messages.len() < MESSAGES_MAX && unread.bytes + message.len() <= BYTES_MAX;
        if fits {
            unread.bytes += message.len();
            unread.messages.push_back(Ok(message));
        } else if unread.messages.back() != Some(&Err(Missed)) {
            unread.messages.push_back(Err(Missed));
        }
        drop(unread);
        self.added.notify_one();
        fits
    }

    fn pop(&self) -> Option<Result<Bytes, Missed>> {
        let mut unread = self.unread();
        let message = unread.messages.pop_front()?;
        unread.bytes -= message.as_ref().map_or(0, Bytes::len);
        Some(message)
    }

    fn unread(&self) -> MutexGuard<'_, Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A subscriber's number is a multiple of this. A server's is not: its low 40 bits count from 1, below a random prefix. A release
/// without subscriptions sees a subscriber as a server, and so still sends it messages.
const NUMBER_STEP: u64 = 1 << 40;
/// As in a server's mailbox.
const MESSAGES_MAX: usize = 1_024;
/// As in a server's mailbox.
pub(crate) const BYTES_MAX: usize = 8 << 20;
