//! Reading a range of a collection within a turn.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shards::rows::Span;

use super::elements::{self, Settle};
use super::handle::Handle;
use crate::error::Error;
use crate::format::encoding::unsorted::{NumberRange, Scanned};
use crate::format::encoding::{self, ordered};

/// A range of a [`Map`](crate::Map) or a [`Log`](crate::Log), in ascending order. It is read in pages.
#[must_use = "nothing is read until `next` or `take` is awaited"]
pub struct Rows<'a, K, V> {
    handle: &'a Handle,
    /// What lies beyond `page`.
    rest: Result<Span, String>,
    page: VecDeque<(Bytes, Bytes)>,
    order: Order,
    settle: Settle<V>,
    entries: PhantomData<fn() -> (K, V)>,
}

enum Order {
    /// No key has been read.
    Unchecked,
    Stored,
    /// The rows have to be sorted first.
    Wanted(Box<NumberRange>),
    /// `page` has all of them.
    Sorted,
}

impl<'a, K: DeserializeOwned, V: DeserializeOwned> Rows<'a, K, V> {
    pub(super) fn new(handle: &'a Handle, span: Result<Span, String>) -> Self
    where
        V: Serialize,
    {
        Self {
            handle,
            rest: span,
            page: VecDeque::new(),
            order: Order::Unchecked,
            settle: elements::settle,
            entries: PhantomData,
        }
    }

    pub(super) fn sorting(self, range: Option<NumberRange>) -> Self {
        Self { order: range.map_or(Order::Unchecked, |range| Order::Wanted(Box::new(range))), ..self }
    }

    /// Reads the remaining rows from the other end.
    pub fn rev(mut self) -> Self {
        if matches!(self.order, Order::Sorted) {
            self.page.make_contiguous().reverse();
            return self;
        }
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

    /// Sorts the rows of a range of numbers that are stored as text.
    async fn sort(&mut self) {
        let (Order::Wanted(range), Ok(rest)) = (&self.order, &mut self.rest) else { return };
        let (mut scan, mut scanned) = (range.scan.clone(), Scanned::default());
        while !scan.is_empty() && !scanned.is_full() {
            let page = self.handle.page(scan.clone(), TAKEN_ROWS_MAX).await;
            scan.advance(page.next);
            scanned.add(page.rows);
        }
        match range.select(scanned, None, rest.is_reverse) {
            Ok(Some(rows)) => {
                rest.advance(None);
                (self.page, self.order) = (rows, Order::Sorted);
            }
            Ok(None) => self.order = Order::Unchecked,
            Err(reason) => self.rest = Err(reason),
        }
    }

    async fn read(&mut self, mut limit: usize) -> Option<(K, V)> {
        self.sort().await;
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
        if matches!(self.order, Order::Unchecked) {
            self.handle.check_order::<K>(&key);
            self.order = Order::Stored;
        }
        let reason = match ordered::decode(&key)
            .and_then(|(typed, _)| Ok((typed, encoding::decode_noting(&value)?)))
        {
            Ok((typed, (read, ignored))) => {
                (self.settle)(self.handle, (&key, &value), &read, &ignored, elements::Read::InRange);
                return Some((typed, read));
            }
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
