//! Following a log from outside its server.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use serde::de::{DeserializeOwned, IgnoredAny};
use shards::encode;
use values::stored;

use crate::client::query::Query;
use crate::client::{Client, POLL_TIMEOUT};
use crate::error::Error;
use crate::format::rows::terms::{TermId, with_term};
use crate::format::wire::{Entries, Operation, Position, Table};
use crate::format::{cursor, encoding};

/// The entries of a [`Log`](crate::Log) as they are committed, each once and in order. From [`Durable::follow`](crate::Durable::follow).
///
/// It goes on through restarts and changes of leader. To resume in another process, pass its [`cursor`](Self::cursor) to
/// [`after`](Self::after). A number is not enough: it names another entry once the log is replaced, its key deleted, or the store restored.
#[must_use = "nothing is read until `next` is awaited"]
pub struct Follower<T> {
    client: Arc<Client>,
    key: Result<Key, Error>,
    field: String,
    /// Of the first of `values`.
    position: Position,
    /// Of the leader that has answered last.
    term: Option<TermId>,
    values: VecDeque<Bytes>,
    entry: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Follower<T> {
    pub(crate) fn new(client: Arc<Client>, key: Result<Key, Error>, field: &str, number: u64) -> Self {
        let (field, position) = (field.to_owned(), Position { log: 0, number });
        Self { client, key, field, position, term: None, values: VecDeque::new(), entry: PhantomData }
    }

    /// Begins at a [`cursor`](Self::cursor) instead of a number. That of another key or field fails as [`Error::Invalid`].
    pub fn after(mut self, cursor: &str) -> Self {
        self.values.clear();
        self.key = self.key.and_then(|key| {
            let place = cursor::parse(cursor, &(&key, &self.field))?;
            (self.position, self.term) =
                with_term(&place).map_err(|_| Error::invalid("the cursor is malformed"))?;
            Ok(key)
        });
        self
    }

    /// Skips all entries that the log has now. It is cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`], [`Error::Overloaded`] or [`Error::Invalid`], as for [`next`](Self::next). Its place is then unchanged.
    pub async fn skip_to_end(&mut self) -> Result<(), Error> {
        let key = self.key.clone()?;
        let table = Table::Collection { key: key.clone(), field: self.field.clone() };
        let last =
            Query::<u64, IgnoredAny>::new(self.client.for_handle(), Ok(table)).rev().take(1).await?.pop();
        // The last entry comes with the log's id. An empty log names its next number in a gap.
        let from = Position { log: 0, number: last.map_or(u64::MAX, |(number, _)| number) };
        let follow = Operation::Follow { key: key.clone(), field: self.field.clone(), from };
        let answer = self.client.send_about(&key, &follow, None).await;
        (self.position, self.term) = match answer.and_then(|reply| with_term(&reply)) {
            Ok((Entries { from, values }, term)) => {
                (Position { number: from.number + u64::from(!values.is_empty()), ..from }, term)
            }
            Err(Error::Gap { first }) => (Position { log: 0, number: first }, None),
            Err(error) => return Err(error),
        };
        self.values.clear();
        Ok(())
    }

    /// Its place, as an opaque text for [`after`](Self::after) that is safe in a URL. `None` if its key or its cursor was invalid.
    ///
    /// Take it after an entry. Before the first one, and directly after a gap, it has only a number.
    #[must_use]
    pub fn cursor(&self) -> Option<String> {
        Some(cursor::write(&encode(&(self.position, self.term)), &(self.key.as_ref().ok()?, &self.field)))
    }

    /// Waits for the next entry, and returns it with its number. The key need not exist yet. It is cancel safe.
    ///
    /// # Errors
    ///
    /// The next call continues after each of these:
    ///
    /// - [`Error::Gap`]: the entry was dropped, the log was replaced, the store has gone back to an earlier state, or the log has
    ///   not come this far. It continues at the oldest entry.
    /// - [`Error::UnreadableState`]: the entry is no `T`. It continues at the next one.
    /// - [`Error::Unavailable`] or [`Error::Overloaded`]. It continues at the same entry.
    ///
    /// [`Error::Invalid`] if the field is no log, or the cursor is malformed or of another key or field.
    pub async fn next(&mut self) -> Result<(u64, T), Error> {
        loop {
            if let Some(value) = self.values.pop_front() {
                let (number, entry) =
                    (self.position.number, self.client.system.scope(|| stored::decode_exact(&value)));
                self.position.number = number.saturating_add(1);
                return Ok((number, entry.map_err(|_| encoding::unreadable::<T>())?));
            }
            let key = self.key.as_ref().map_err(Error::clone)?;
            let follow =
                Operation::Follow { key: key.clone(), field: self.field.clone(), from: self.position };
            let answer =
                self.client.send_about_as_reader(key, (&follow, self.term), Some(POLL_TIMEOUT)).await;
            match answer.and_then(|reply| with_term(&reply)) {
                Ok((Entries { from, values }, term)) => {
                    (self.position, self.values) = (from, values.into());
                    self.term = term.or(self.term);
                }
                Err(Error::Gap { first }) => {
                    self.position = Position { log: 0, number: first };
                    self.term = None;
                    return Err(Error::Gap { first });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The number of the entry that [`next`](Self::next) returns.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position.number
    }
}

impl<T> fmt::Debug for Follower<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, field, position, .. } = self;
        let mut shown = formatter.debug_struct("Follower");
        shown
            .field("key", key)
            .field("field", field)
            .field("position", &position.number)
            .finish_non_exhaustive()
    }
}
