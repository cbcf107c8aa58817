//! Listing keys in order, by merging pages of all shards.

use std::sync::Arc;

use bytes::Bytes;
use shards::ShardMap;
use shards::rows::Span;

use super::merge::Merge;
use crate::client::Client;
use crate::error::Error;
use crate::format::rows;
use crate::format::rows::turns::{parse_state, state};
use crate::format::wire::Operation;

/// The keys of a kind, from [`Durable::keys`](crate::Durable::keys).
#[derive(Debug)]
#[must_use = "nothing is read until `next` is awaited"]
pub struct Keys(pub(crate) Scan);

impl Keys {
    /// Begins after this key, for example after the last one of the previous page.
    pub fn after(self, key: &str) -> Self {
        Self(self.0.after(key))
    }

    /// The next key, or `None` at the end. It is cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]. Calling it again continues at the same place.
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        Ok(self.0.next().await?.map(|(key, _)| key))
    }

    /// The next keys, at most `limit`.
    ///
    /// # Errors
    ///
    /// As for [`next`](Self::next).
    pub async fn take(mut self, limit: usize) -> Result<Vec<String>, Error> {
        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(key) = self.next().await?
        {
            keys.push(key);
        }
        Ok(keys)
    }

    /// The same keys, each with the row of its state.
    pub(crate) fn with_states(self) -> Scan {
        Scan { with_states: true, store: None, ..self.0 }
    }
}

#[derive(Debug)]
pub(crate) struct Scan {
    pub(crate) client: Arc<Client>,
    kind: String,
    prefix: String,
    with_states: bool,
    /// Just above the last row that was returned.
    from: Bytes,
    /// What `shards` was made for. After a split or a restore the scan continues in the new shards.
    store: Option<ShardMap>,
    shards: Merge,
}

impl Scan {
    pub(crate) fn new(client: Arc<Client>, kind: &str, prefix: &str, with_states: bool) -> Self {
        let (kind, prefix) = (kind.to_owned(), format!("{kind}/{prefix}"));
        Self { client, kind, prefix, with_states, from: Bytes::new(), store: None, shards: Merge::default() }
    }

    pub(crate) fn after(self, key: &str) -> Self {
        let from = rows::after(&state(&format!("{}/{key}", self.kind)));
        Self { from, store: None, ..self }
    }

    /// The next key, with its row if states were asked for.
    pub(crate) async fn next(&mut self) -> Result<Option<(String, Bytes)>, Error> {
        loop {
            let store = self.client.shards(self.client.deadline(None)).await?;
            match self.next_in(store).await {
                Err(_) if self.client.is_outdated(&store) => {}
                next => return next,
            }
        }
    }

    async fn next_in(&mut self, store: ShardMap) -> Result<Option<(String, Bytes)>, Error> {
        if self.store.replace(store) != Some(store) {
            let rest = Span::new(self.from.clone(), rows::end_of(&state(&self.prefix)));
            self.shards = Merge::new(store.routes(), &rest);
        }
        let page = |rest: &Span, _| Operation::Scan {
            prefix: self.prefix.clone(),
            from: rest.from.clone(),
            limit: PAGE_ROWS,
            with_states: self.with_states,
        };
        while self.shards.must_fetch() {
            self.shards.fetch(&self.client, page, self.client.deadline(None)).await?;
        }
        let Some((row, value)) = self.shards.pop() else { return Ok(None) };
        self.from = rows::after(&row);
        let key = parse_state(&row).ok_or(Error::UnreadableReply)?;
        Ok(Some((key.name().to_owned(), value)))
    }
}

const PAGE_ROWS: u32 = 256;
