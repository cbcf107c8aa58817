//! Reading a stream from outside, with a cursor that the reader keeps.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use genserver::System;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use shards::{Route, ShardId, ShardMap, encode};
use tokio::task::JoinSet;
use values::stored;

use super::positions::Positions;
use crate::client::{Client, POLL_TIMEOUT};
use crate::error::Error;
use crate::format::rows::streams::StoredEvent;
use crate::format::rows::terms::{TermId, with_term};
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
    /// `None` before the first read.
    place: Option<Positions<ShardPlace>>,
    /// Events of one shard that were read and not returned.
    page: (ShardId, VecDeque<Bytes>),
    /// The shards that are being asked.
    polls: JoinSet<(Route, Answer)>,
    polled: BTreeSet<ShardId>,
    /// The shard that [`next_stored`](Self::next_stored) has asked last.
    turn: Option<ShardId>,
    event: PhantomData<fn() -> E>,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct ShardPlace {
    /// The number of the next event. `None` stands for the oldest.
    next: Option<u64>,
    /// Of the leader that has answered last. In a cursor the terms come last, where release 0.1.6 ignores them.
    #[serde(skip)]
    term: Option<TermId>,
}

type Answer = Result<(Entries, Option<TermId>), Error>;

impl<E: DeserializeOwned + 'static> Events<E> {
    pub(crate) fn new(client: Arc<Client>, stream: &str) -> Self {
        let (stream, (page, polls, polled)) = (stream.to_owned(), Default::default());
        Self { client, stream, start: None, place: None, page, polls, polled, turn: None, event: PhantomData }
    }

    /// Begins after the event of a [`cursor`](Self::cursor). That of another stream or store fails as [`Error::Invalid`], also
    /// after a restore.
    pub fn after(self, cursor: &str) -> Self {
        Self { start: Some(cursor.to_owned()), ..Self::new(self.client, &self.stream) }
    }

    /// An opaque text for [`after`](Self::after), which is safe in a URL. `None` before the first read.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        let write = |Positions { shards, positions }: &Positions<ShardPlace>| {
            let terms = Vec::from_iter(positions.iter().map(|place| place.term));
            let place = encode(&(positions, shards.children(), terms));
            cursor::write(&place, &(shards.store().id, &self.stream))
        };
        self.place.as_ref().map(write).or_else(|| self.start.clone())
    }

    /// Waits for the next event. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The next call continues after each of these:
    ///
    /// - [`Error::Gap`]: a shard has dropped events that this reader has not had, or may have lost some that it has had, by a forced
    ///   recovery or a cold copy. It continues at that shard's oldest.
    /// - [`Error::UnreadableState`]: the event is no `E`. It continues at the next one.
    /// - [`Error::Unavailable`] or [`Error::Overloaded`]. It continues at the same place. After a forced recovery has undone a split
    ///   that the reader has followed, it must begin again without its cursor.
    ///
    /// [`Error::Invalid`] for a wrong cursor, or a stream that does not exist.
    pub async fn next(&mut self) -> Result<Event<E>, Error> {
        loop {
            if let Some(event) = self.pop() {
                return event;
            }
            for route in self.follow_shards().await?.routes() {
                if self.polled.insert(route.shard) {
                    let asked = self.ask(route, true);
                    self.polls.spawn(async move { (route, asked.await) });
                }
            }
            let polled = self.polls.join_next().await.and_then(Result::ok);
            let (route, answer) = polled.ok_or_else(|| Error::unavailable("the runtime is shutting down"))?;
            self.polled.remove(&route.shard);
            self.accept(route, answer)?;
        }
    }

    /// Like [`next`](Self::next), but returns `None` instead of waiting when no shard has a further event.
    ///
    /// # Errors
    ///
    /// As for `next`.
    pub async fn next_stored(&mut self) -> Result<Option<Event<E>>, Error> {
        self.end_polls();
        let mut exhausted = BTreeSet::new();
        loop {
            if let Some(event) = self.pop() {
                return event.map(Some);
            }
            let shards = self.follow_shards().await?;
            let left = || shards.routes().filter(|route| !exhausted.contains(route));
            let Some(route) = left().find(|route| Some(route.shard) > self.turn).or_else(|| left().next())
            else {
                return Ok(None);
            };
            let answer = self.ask(route, false).await;
            self.accept(route, answer)?;
            self.turn = Some(route.shard);
            exhausted.extend(self.page.1.is_empty().then_some(route));
        }
    }

    /// The shards to read. Call it only when the page is used up.
    async fn follow_shards(&mut self) -> Result<ShardMap, Error> {
        let newest = self.client.shards(self.client.deadline(None)).await?;
        let place = match &mut self.place {
            Some(place) if place.shards.store() == newest.store() => place,
            Some(_) => {
                return Err(Error::invalid(
                    "the store was restored, so the reader's place is no longer valid",
                ));
            }
            None => {
                let mut place = Positions::<ShardPlace>::new(newest.store());
                if let Some(start) = &self.start {
                    let stored = cursor::parse(start, &(newest.store().id, &self.stream))?;
                    let (positions, rest) = postcard::take_from_bytes(&stored).map_err(Error::invalid)?;
                    let (children, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
                    let terms: Vec<_> = postcard::from_bytes(rest).unwrap_or_default();
                    place.positions = positions;
                    place.shards.merge(children);
                    for (shard, term) in place.positions.iter_mut().zip(terms) {
                        shard.term = term;
                    }
                }
                self.place.insert(place)
            }
        };
        let (has_split, shards) = (place.follow(&newest), place.shards);
        if has_split {
            self.end_polls();
        }
        Ok(shards)
    }

    fn end_polls(&mut self) {
        (self.polls, self.polled) = Default::default();
    }

    fn position(&mut self, shard: ShardId) -> &mut ShardPlace {
        self.place.as_mut().expect("it has followed the shards").of(shard)
    }

    fn ask(&mut self, route: Route, waits: bool) -> impl Future<Output = Answer> + use<E> {
        let client = self.client.for_handle();
        let ShardPlace { next: from, term } = *self.position(route.shard);
        let read = Operation::Events { stream: self.stream.clone(), from, waits };
        let deadline = client.deadline((waits && from.is_some()).then_some(POLL_TIMEOUT));
        async move { with_term(&client.send_as_reader(route, (&read, term), deadline).await?) }
    }

    fn accept(&mut self, route: Route, answer: Answer) -> Result<(), Error> {
        match answer {
            Ok((Entries { from, values }, term)) => {
                let place = self.position(route.shard);
                *place = ShardPlace { next: Some(from.number), term: term.or(place.term) };
                self.page = (route.shard, values.into());
                Ok(())
            }
            Err(Error::Gap { first }) => {
                *self.position(route.shard) = ShardPlace { next: Some(first), term: None };
                Err(Error::Gap { first })
            }
            Err(_) if self.client.router.is_outdated(route) => Ok(()),
            Err(Error::Unavailable { reason }) if self.has_undone_shard() => {
                Err(Error::unavailable(format_args!(
                    "{reason}; if that lasts, a forced recovery has undone a split, and the reader must begin again without its cursor"
                )))
            }
            Err(error) => Err(error),
        }
    }

    fn has_undone_shard(&self) -> bool {
        let mut routes = self.place.iter().flat_map(|place| place.shards.routes());
        routes.any(|route| self.client.router.is_undone(route.store, route.shard, None))
    }

    /// The next event of the page that belongs to its shard.
    fn pop(&mut self) -> Option<Result<Event<E>, Error>> {
        loop {
            let (shard, value) = (self.page.0, self.page.1.pop_front()?);
            let position = &mut self.position(shard).next;
            *position = position.map(|number| number.saturating_add(1));
            let Ok(stored) = postcard::from_bytes::<StoredEvent>(&value) else {
                return Some(Err(Error::UnreadableReply));
            };
            if self.place.as_ref()?.belongs_to(shard, &stored) {
                return Some(
                    Event::of(stored).decode(&self.client.system).map_err(|_| encoding::unreadable::<E>()),
                );
            }
        }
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
        let value = system.scope(|| stored::decode_exact(&self.value)).map_err(unreadable)?;
        Ok(Event { id: self.id.clone(), key: self.key.clone(), value })
    }
}

impl<E> fmt::Debug for Events<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Events").field("stream", &self.stream).finish_non_exhaustive()
    }
}
