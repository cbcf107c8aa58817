//! Reading a range of a collection within a turn.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::{self, Class, KeyModel};
use values::stored;

use super::elements::{self, Settle};
use super::handle::{CheckKey, Handle, PAGE_ROWS_MAX};
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::encoding::ranges::{Scan, Selection, Step};
use crate::format::sort_key::{HasOrder, Ordered};

/// A range of a [`Map`](crate::Map) or a [`Log`](crate::Log), in ascending order. It is read in pages.
///
/// `O` keeps a range of [`AsStored`](crate::AsStored) keys from being read without [`in_stored_order`](Self::in_stored_order).
#[must_use = "nothing is read until `next` or `take` is awaited"]
pub struct Rows<'a, K, V, O = Ordered> {
    handle: &'a Handle,
    model: KeyModel,
    /// The rows that have not been returned.
    rest: Result<Selection, String>,
    scan: Option<Box<Scan>>,
    check_key: CheckKey,
    settle: Settle<V>,
    entries: PhantomData<fn() -> (K, V)>,
    order: PhantomData<fn() -> O>,
}

impl<'a, K: Serialize + DeserializeOwned, V: Serialize + DeserializeOwned, O> Rows<'a, K, V, O> {
    pub(super) fn in_range(handle: &'a Handle, keys: &impl RangeBounds<K>) -> Self {
        Self::new(handle, ordered::range(keys).map(Selection::of_range))
    }

    pub(super) fn with_prefix<P: Serialize + ?Sized>(handle: &'a Handle, first: &P) -> Self {
        Self::new(handle, ordered::prefix(first).map(Selection::of_prefix))
    }

    fn new(handle: &'a Handle, rest: Result<Selection, String>) -> Self {
        Self {
            handle,
            model: KeyModel::of::<K>(),
            rest,
            scan: None,
            check_key: keys::check::<K>,
            settle: elements::settle,
            entries: PhantomData,
            order: PhantomData,
        }
    }
}

impl<'a, K: DeserializeOwned, V: DeserializeOwned, O> Rows<'a, K, V, O> {
    /// Reads the remaining rows from the other end.
    pub fn rev(mut self) -> Self {
        if let Ok(rest) = &mut self.rest {
            rest.is_reverse = !rest.is_reverse;
        }
        Self { scan: None, ..self }
    }

    /// Compares keys and bounds as they are stored: a `Decimal` as text, and a variant by its name. Call it before the first row.
    ///
    /// A range of [`AsStored`](crate::AsStored) keys needs it.
    pub fn in_stored_order(self) -> Rows<'a, K, V> {
        let Self { handle, model, rest, check_key, settle, .. } = self;
        let rest = rest.map(Selection::in_stored_order);
        Rows { handle, model, rest, scan: None, check_key, settle, entries: PhantomData, order: PhantomData }
    }

    /// The next key and its value, or `None` at the end.
    pub async fn next(&mut self) -> Option<(K, V)>
    where
        O: HasOrder,
    {
        self.read(PAGE_ROWS).await
    }

    /// The next rows, at most `limit`.
    pub async fn take(mut self, limit: usize) -> Vec<(K, V)>
    where
        O: HasOrder,
    {
        let mut rows = Vec::new();
        while rows.len() < limit {
            let Some(row) = self.read((limit - rows.len()).min(PAGE_ROWS_MAX)).await else { break };
            rows.push(row);
        }
        rows
    }

    async fn next_stored(&mut self, mut limit: usize) -> Result<Option<(Bytes, Bytes)>, String> {
        let rest = self.rest.as_mut().map_err(|reason| reason.clone())?;
        let scan = match &mut self.scan {
            Some(scan) => scan,
            None => {
                if rest.has_bounds() {
                    self.handle.check_keys(self.model.class, self.check_key).await;
                }
                self.scan.insert(Box::new(Scan::new(self.model, rest.clone())?))
            }
        };
        loop {
            let span = match scan.step() {
                Step::Read(span) => span,
                Step::End => return Ok(None),
                Step::Row(row) => {
                    rest.pass(row.0.clone());
                    return Ok(Some(row));
                }
            };
            let page = self.handle.page(span, limit).await;
            // Deleted rows count towards a page.
            if page.rows.is_empty() && page.next.is_some() {
                limit = (limit * 4).min(PAGE_ROWS_MAX);
            }
            scan.add(page)?;
        }
    }

    async fn read(&mut self, limit: usize) -> Option<(K, V)> {
        let (key, value) = match self.next_stored(limit).await {
            Ok(row) => row?,
            Err(reason) => return self.handle.fail(Error::rolled_back(reason)).await,
        };
        if self.model.class > Class::Plain
            && let Err(reason) = (self.check_key)(&key)
        {
            return self.handle.refuse_keys(reason).await;
        }
        let reason =
            match ordered::decode(&key).and_then(|(typed, _)| Ok((typed, stored::decode_noting(&value)?))) {
                Ok((typed, (read, ignored))) => {
                    (self.settle)(self.handle, (&key, &value), &read, &ignored, elements::Read::InRange);
                    return Some((typed, read));
                }
                Err(reason) => reason,
            };
        self.handle.unreadable::<(K, V), _>(&reason).await
    }
}

impl<K, V, O> fmt::Debug for Rows<'_, K, V, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Rows").finish_non_exhaustive()
    }
}

const PAGE_ROWS: usize = 128;
