//! Reading through the gate under a lock.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::{Gate, first};
use crate::disk::{Layer, Loader, Unread};
use crate::format::rows::{Page, Span};

/// The current rows of a [`Gate`], as far as they are in memory. Every read fails with [`Unread`] if it needs the disk.
///
/// ```
/// use std::sync::Mutex;
///
/// use shards::{Broken, Gate, Loader, Locked, Release, encode};
///
/// async fn increment<R: Release>(gate: &Mutex<Gate<R>>) -> Result<(), Broken> {
///     let mut loader = Loader::default();
///     loop {
///         let unread = {
///             let mut gate = Locked::new(gate);
///             match gate.cached(&loader).get::<u64>(b"N") {
///                 Ok(count) => {
///                     gate.submit(vec![("N".into(), Some(encode(&(count.unwrap_or(0) + 1))))], []);
///                     return Ok(());
///                 }
///                 Err(unread) => unread,
///             }
///         };
///         loader.load(unread).await?;
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Cached<'a, R> {
    pub(super) gate: &'a Gate<R>,
    pub(super) loader: &'a Loader,
}

impl<R> Cached<'_, R> {
    /// The value of a row.
    pub fn get<T: DeserializeOwned>(&self, row: &[u8]) -> Result<Option<T>, Unread> {
        Ok(self.bytes(row)?.map(|value| self.gate.health.decode(&value)).transpose()?)
    }

    /// The encoded value of a row.
    pub fn bytes(&self, row: &[u8]) -> Result<Option<Bytes>, Unread> {
        match self.uncommitted().find_map(|writes| writes.get(row)) {
            Some(value) => Ok(value.clone()),
            None => self.gate.rows.attempt(self.loader, |attempt| attempt.get(row)),
        }
    }

    /// The first rows of `from..until`, at most `limit`.
    pub fn scan(&self, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Unread> {
        self.scan_under(self.uncommitted(), from, until, limit)
    }

    /// Like [`scan`](Self::scan), without the writes that are not committed.
    pub fn scan_committed(&self, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Unread> {
        self.scan_under(std::iter::empty(), from, until, limit)
    }

    /// The first row of `from..until`. The loader also gets the rows before it that were deleted since the last checkpoint.
    pub fn first(&self, from: Bytes, until: &[u8]) -> Result<Option<(Bytes, Bytes)>, Unread> {
        first(from, |from, limit| self.scan(from, until, limit))
    }

    fn uncommitted(&self) -> impl Iterator<Item = &Layer> {
        self.gate.batches.iter().rev().map(|batch| &batch.writes)
    }

    fn scan_under<'b>(
        &self,
        tops: impl Iterator<Item = &'b Layer>,
        from: &[u8],
        until: &[u8],
        limit: usize,
    ) -> Result<Page, Unread> {
        let span = Span::new(Bytes::copy_from_slice(from), Bytes::copy_from_slice(until));
        self.gate
            .rows
            .attempt(self.loader, |attempt| attempt.scan(tops, (span, limit), self.gate.filter.as_ref()))
    }
}
