//! Reading a stream from outside, with a cursor that the reader keeps.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use genserver::System;
use serde::de::DeserializeOwned;
use shards::{ShardId, encode};
use tokio::task::JoinSet;

use crate::client::{Client, POLL_TIMEOUT};
use crate::error::Error;
use crate::format::rows::streams::StoredEvent;
use crate::format::wire::{Entries, Operation};
use crate::format::{cursor, encoding};

/// The events of a stream, from [`Caller::events`](crate::Caller::events). It begins at the oldest that is kept.
///
/// Each event comes once, and those of one key are in order. The store does not know the reader, so it keeps no event for it.
#[must_use = "nothing is read until `next` is awaited"]
pub struct Events<E> {
    client: Arc<Client>,
    stream: String,
    /// The cursor to begin at.
    start: Option<String>,
    /// The store's id, once it is known.
    store: Option<u64>,
    /// By shard, the number of its next event. `None` stands for the oldest.
    positions: Vec<Option<u64>>,
    /// Events of one shard that were read and not returned.
    page: (usize, VecDeque<Bytes>),
    /// The shards that are being asked.
    polls: JoinSet<(usize, Result<Entries, Error>)>,
    is_polled: Vec<bool>,
    /// The shard that [`next_stored`](Self::next_stored) asks next.
    turn: usize,
    event: PhantomData<fn() -> E>,
}

impl<E: DeserializeOwned + 'static> Events<E> {
    pub(crate) fn new(client: Arc<Client>, stream: &str) -> Self {
        let (positions, page, polls, is_polled) = Default::default();
        let stream = stream.to_owned();
        Self {
            client,
            stream,
            start: None,
            store: None,
            positions,
            page,
            polls,
            is_polled,
            turn: 0,
            event: PhantomData,
        }
    }

    /// Begins after the event of a [`cursor`](Self::cursor). That of another stream or store fails as [`Error::Invalid`], also
    /// after a restore.
    pub fn after(self, cursor: &str) -> Self {
        Self { start: Some(cursor.to_owned()), ..Self::new(self.client, &self.stream) }
    }

    /// An opaque text for [`after`](Self::after), which is safe in a URL. `None` before the first read.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        let current = self.store.map(|store| cursor::write(&encode(&self.positions), &(store, &self.stream)));
        current.or_else(|| self.start.clone())
    }

    /// Waits for the next event. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The next call continues after each of these:
    ///
    /// - [`Error::Gap`]: a shard has dropped events that this reader has not had. It continues at that shard's oldest.
    /// - [`Error::UnreadableState`]: the event is no `E`. It continues at the next one.
    /// - [`Error::Unavailable`] or [`Error::Overloaded`]. It continues at the same place.
    ///
    /// [`Error::Invalid`] for a wrong cursor, or a stream that does not exist.
    pub async fn next(&mut self) -> Result<Event<E>, Error> {
        let store = self.begin().await?;
        loop {
            if let Some(event) = self.pop() {
                return event;
            }
            for shard in 0..self.positions.len() {
                if !std::mem::replace(&mut self.is_polled[shard], true) {
                    let asked = self.ask(store, shard, true);
                    self.polls.spawn(async move { (shard, asked.await) });
                }
            }
            let polled = self.polls.join_next().await.and_then(Result::ok);
            let (shard, answer) = polled.ok_or_else(|| Error::unavailable("the runtime is shutting down"))?;
            self.is_polled[shard] = false;
            self.accept(shard, answer)?;
        }
    }

    /// Like [`next`](Self::next), but returns `None` instead of waiting when no shard has a further event.
    ///
    /// # Errors
    ///
    /// As for `next`.
    pub async fn next_stored(&mut self) -> Result<Option<Event<E>>, Error> {
        let store = self.begin().await?;
        if !self.polls.is_empty() {
            self.polls = JoinSet::new();
            self.is_polled.fill(false);
        }
        for _ in 0..self.positions.len() {
            if self.page.1.is_empty() {
                let answer = self.ask(store, self.turn, false).await;
                self.accept(self.turn, answer)?;
                self.turn = (self.turn + 1) % self.positions.len();
            }
        }
        self.pop().transpose()
    }

    /// Returns the store's id.
    async fn begin(&mut self) -> Result<u64, Error> {
        let store = self.client.store(self.client.deadline(None)).await?;
        match self.store {
            Some(known) if known == store.id => return Ok(known),
            Some(_) => {
                return Err(Error::invalid(
                    "the store was restored, so the reader's place is no longer valid",
                ));
            }
            None => {}
        }
        if let Some(start) = &self.start {
            let place = cursor::parse(start, &(store.id, &self.stream))?;
            self.positions = postcard::from_bytes(&place).map_err(Error::invalid)?;
        }
        self.positions.resize(store.shards.into(), None);
        self.is_polled.resize(store.shards.into(), false);
        Ok(*self.store.insert(store.id))
    }

    fn ask(
        &self,
        store: u64,
        shard: usize,
        waits: bool,
    ) -> impl Future<Output = Result<Entries, Error>> + use<E> {
        let (client, from) = (Arc::clone(&self.client), self.positions[shard]);
        let read = Operation::Events { stream: self.stream.clone(), from, waits };
        let deadline = client.deadline((waits && from.is_some()).then_some(POLL_TIMEOUT));
        let shard = ShardId::try_from(shard).expect("it is one of the store's");
        async move { client.ask(store, shard, &read, deadline).await }
    }

    fn accept(&mut self, shard: usize, answer: Result<Entries, Error>) -> Result<(), Error> {
        if let Err(Error::Gap { first }) = answer {
            self.positions[shard] = Some(first);
        }
        let Entries { from, values } = answer?;
        (self.positions[shard], self.page) = (Some(from.number), (shard, values.into()));
        Ok(())
    }

    fn pop(&mut self) -> Option<Result<Event<E>, Error>> {
        let (shard, value) = (self.page.0, self.page.1.pop_front()?);
        self.positions[shard] = self.positions[shard].map(|number| number.saturating_add(1));
        let stored = postcard::from_bytes::<StoredEvent>(&value).map_err(|_| Error::UnreadableReply);
        let decode = |stored: StoredEvent| {
            Event::of(stored).decode(&self.client.system).map_err(|_| encoding::unreadable::<E>())
        };
        Some(stored.and_then(decode))
    }
}

/// One event of a stream.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event<E> {
    /// Unique, and the same if the event is delivered again. Use it as an idempotency key.
    pub id: String,
    /// The key whose turn has emitted it, with its kind.
    pub key: String,
    /// What was emitted.
    pub value: E,
}

impl Event<Bytes> {
    pub(crate) fn of(StoredEvent { key, serial, value, .. }: StoredEvent) -> Self {
        Self { id: format!("{key}#{serial}"), key: key.to_string(), value }
    }

    pub(crate) fn decode<E: DeserializeOwned>(&self, system: &System) -> Result<Event<E>, String> {
        let unreadable = |reason| format!("an event of `{}` cannot be read: {reason}", self.key);
        let value = system.scope(|| encoding::decode(&self.value)).map_err(unreadable)?;
        Ok(Event { id: self.id.clone(), key: self.key.clone(), value })
    }
}

impl<E> fmt::Debug for Events<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Events").field("stream", &self.stream).finish_non_exhaustive()
    }
}
