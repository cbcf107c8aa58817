//! Following the changes of registers, by a long poll of each shard's leader.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use genserver::Wire;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;
use crate::registers::Read;
use crate::rows::{self, Write};
use crate::wire::{Changes, Cursor, Operation, ShardId};

/// The changes of some registers, from [`Registers::watch`](crate::Registers::watch). Dropping it ends the watch.
pub struct Watch<T> {
    client: Arc<Client>,
    /// `None` stands for a gap. While it is full the polls wait, and the leaders report a gap if that takes too long.
    changes: mpsc::Receiver<Option<Write>>,
    _polls: JoinSet<()>,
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
    /// Changes may have been missed, because a leader has changed or the watcher was slow. Scan the keys again.
    Missed,
}

impl<T: Wire> Watch<T> {
    pub(crate) async fn start(client: &Arc<Client>, prefix: String) -> Result<Self, Error> {
        let store = client.store(client.deadline(None)).await?;
        let ((sender, changes), mut polls) = (mpsc::channel(CHANGES_MAX), JoinSet::new());
        for shard in 0..store.shards {
            let operation = Operation::Changes { prefix: prefix.clone(), cursor: None };
            let Changes { cursor, .. } =
                client.ask(store.id, shard, &operation, client.deadline(None)).await?;
            polls.spawn(poll(Arc::clone(client), shard, prefix.clone(), cursor, sender.clone()));
        }
        Ok(Self { client: Arc::clone(client), changes, _polls: polls, value: PhantomData })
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
        let key = rows::parse_state(&row).ok_or(Error::UnreadableReply)?.name().to_owned();
        Ok(Change::Written { key, read: Read::of_row(&self.client.system, value.as_deref())? })
    }
}

async fn poll(
    client: Arc<Client>,
    shard: ShardId,
    prefix: String,
    mut cursor: Cursor,
    sender: mpsc::Sender<Option<Write>>,
) {
    loop {
        let (operation, deadline) = (
            Operation::Changes { prefix: prefix.clone(), cursor: Some(cursor) },
            Instant::now() + POLL_WITHIN,
        );
        let asked = async {
            client.ask::<Changes>(client.store(deadline).await?.id, shard, &operation, deadline).await
        };
        let Ok(changes) = asked.await else {
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        };
        cursor = changes.cursor;
        for change in changes.has_gap.then_some(None).into_iter().chain(changes.rows.into_iter().map(Some)) {
            if sender.send(change).await.is_err() {
                return;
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
