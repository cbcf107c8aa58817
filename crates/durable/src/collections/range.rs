//! Reading a range of a collection within a turn.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use shards::rows::Span;

use super::handle::Handle;
use crate::error::Error;
use crate::format::encoding::ordered;

/// A range of a [`Map`](crate::Map) or a [`Log`](crate::Log), in ascending order. It is read in pages.
#[must_use = "nothing is read until `next` or `take` is awaited"]
pub struct Rows<'a, K, V> {
    handle: &'a Handle,
    /// What lies beyond `page`.
    rest: Result<Span, String>,
    page: VecDeque<(Bytes, Bytes)>,
    entries: PhantomData<fn() -> (K, V)>,
}

impl<'a, K: DeserializeOwned, V: DeserializeOwned> Rows<'a, K, V> {
    pub(super) fn new(handle: &'a Handle, span: Result<Span, String>) -> Self {
        Self { handle, rest: span, page: VecDeque::new(), entries: PhantomData }
    }

    /// Reads the remaining rows from the other end.
    pub fn rev(mut self) -> Self {
        if let Ok(rest) = &mut self.rest {
            if let Some((first, _)) = self.page.front() {
                // The rows of the page become part of the rest again.
                rest.advance(Some(if rest.is_reverse {
                    crate::format::rows::after(first)
                } else {
                    first.clone()
                }));
            }
            rest.is_reverse = !rest.is_reverse;
        }
        self.page.clear();
        self
    }

    /// The next key and its value, or `None` at the end.
    pub async fn next(&mut self) -> Option<(K, V)> {
        self.read(PAGE_ROWS).await
    }

    /// The next rows, at most `limit`.
    pub async fn take(mut self, limit: usize) -> Vec<(K, V)> {
        let mut rows = Vec::new();
        while rows.len() < limit {
            let Some(row) = self.read((limit - rows.len()).min(TAKEN_ROWS_MAX)).await else { break };
            rows.push(row);
        }
        rows
    }

    async fn read(&mut self, mut limit: usize) -> Option<(K, V)> {
        while self.page.is_empty() {
            let rest = match &mut self.rest {
                Ok(rest) if rest.is_empty() => return None,
                Ok(rest) => rest,
                Err(reason) => return self.handle.fail(Error::rolled_back(reason)).await,
            };
            let page = self.handle.page(rest.clone(), limit).await;
            rest.advance(page.next);
            // Deleted rows count towards a page.
            (self.page, limit) = (page.rows.into(), (limit * 4).min(TAKEN_ROWS_MAX));
        }
        let (key, value) = self.page.pop_front()?;
        let reason = match ordered::decode(&key).map(|(key, _)| key) {
            Ok(key) => match crate::format::encoding::decode(&value) {
                Ok(value) => return Some((key, value)),
                Err(reason) => reason,
            },
            Err(reason) => reason,
        };
        self.handle.unreadable::<(K, V), _>(&reason).await
    }
}

impl<K, V> fmt::Debug for Rows<'_, K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Rows").finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 128;
const TAKEN_ROWS_MAX: usize = 1_024;
