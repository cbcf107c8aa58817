//! Following the changes of registers, by a long poll of each shard's leader.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use genserver::Wire;
use shards::{Route, ShardMap};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::registers::Read;
use crate::client::Client;
use crate::error::Error;
use crate::format::rows::Write;
use crate::format::rows::turns::parse_state;
use crate::format::wire::{Changes, Cursor, Operation};

/// The changes of some registers, from [`Registers::watch`](crate::Registers::watch). Dropping it ends the watch.
pub struct Watch<T> {
    client: Arc<Client>,
    /// `None` stands for a gap. While it is full the polls wait, and the leaders report a gap if that takes too long.
    changes: mpsc::Receiver<Option<Write>>,
    _task: JoinSet<()>,
    value: PhantomData<fn() -> T>,
}

/// An event of a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change<T> {
    /// A key was set or removed. The changes of one key come in order.
    Written {
        /// The key.
        key: String,
        /// Its value and version after the write.
        read: Read<T>,
    },
    /// Changes may have been missed, because a leader has changed, a shard has split, a backup was restored, or the watcher was slow. Scan the keys again.
    Missed,
}

impl<T: Wire> Watch<T> {
    pub(crate) async fn start(client: &Arc<Client>, prefix: String) -> Result<Self, Error> {
        let ((sender, changes), mut task) = (mpsc::channel(CHANGES_MAX), JoinSet::new());
        let source = Source { client: client.for_handle(), prefix, sender };
        let polls = source.poll_all().await?;
        task.spawn(source.follow(polls));
        Ok(Self { client: client.for_handle(), changes, _task: task, value: PhantomData })
    }

    /// Waits for the next change. It also waits while a shard has no leader. It is cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::UnreadableState`] if a value is of another type. The watch continues.
    pub async fn next(&mut self) -> Result<Change<T>, Error> {
        let change =
            self.changes.recv().await.ok_or_else(|| Error::unavailable("the runtime has shut down"))?;
        let Some((row, value)) = change else { return Ok(Change::Missed) };
        let key = parse_state(&row).ok_or(Error::UnreadableReply)?.name().to_owned();
        Ok(Change::Written { key, read: Read::of_row(&self.client.system, value.as_deref())? })
    }
}

#[derive(Clone)]
struct Source {
    client: Arc<Client>,
    prefix: String,
    sender: mpsc::Sender<Option<Write>>,
}

impl Source {
    /// A split or a restore makes other shards, so all polls begin again when one finds that.
    async fn follow(self, mut polls: JoinSet<()>) {
        while polls.join_next().await.is_some() {
            polls.shutdown().await;
            polls = loop {
                match self.poll_all().await {
                    Ok(polls) => break polls,
                    Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
                }
            };
            // Only now, so that the watcher's new scan leaves no gap.
            if self.sender.send(None).await.is_err() {
                return;
            }
        }
    }

    /// Returns when every later change will be reported.
    async fn poll_all(&self) -> Result<JoinSet<()>, Error> {
        let (first, mut polls) =
            (Operation::Changes { prefix: self.prefix.clone(), cursor: None }, JoinSet::new());
        for (route, Changes { cursor, .. }) in self.client.ask_all(&first, self.client.deadline(None)).await?
        {
            polls.spawn(self.clone().poll(route, cursor));
        }
        Ok(polls)
    }

    /// Returns when the shard owns other keys, or the store is replaced.
    async fn poll(self, route: Route, mut cursor: Cursor) {
        let is_current = |shards: ShardMap| shards.routes().any(|known| known == route);
        while self.client.router.known_shards().is_some_and(is_current) {
            let operation = Operation::Changes { prefix: self.prefix.clone(), cursor: Some(cursor) };
            let Ok(changes) =
                self.client.ask::<Changes>(route, &operation, Instant::now() + POLL_WITHIN).await
            else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };
            cursor = changes.cursor;
            for change in
                changes.has_gap.then_some(None).into_iter().chain(changes.rows.into_iter().map(Some))
            {
                if self.sender.send(change).await.is_err() {
                    return;
                }
            }
        }
    }
}

impl<T> fmt::Debug for Watch<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Watch").finish_non_exhaustive()
    }
}

const CHANGES_MAX: usize = 64;
const POLL_WITHIN: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
