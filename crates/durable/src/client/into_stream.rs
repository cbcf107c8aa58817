//! The readers as `futures::Stream`s.
//!
//! They do not implement the trait themselves, because `StreamExt::take` would then hide their own `take`.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{BoxStream, Stream, StreamExt, unfold};
use genserver::Wire;
use netkernel::BoxFuture;
use serde::de::DeserializeOwned;

use super::change_reader::ChangeReader;
use super::changes::ChangeBatch;
use super::events::{Event, Events};
use super::follow::Follower;
use super::query::Query;
use super::registers::{Entries, Read};
use super::scan::Keys;
use super::watch::{Change, Watch};
use crate::error::Error;
use crate::format::sort_key::HasOrder;

/// A reader as a `futures::Stream`, from its `into_stream`.
///
/// It ends after [`Error::Invalid`], which would repeat. After any other error it goes on, as the reader's `next` does.
#[must_use = "nothing is read unless it is polled"]
pub struct Items<T>(BoxStream<'static, Result<T, Error>>);

impl<T> Stream for Items<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.as_mut().poll_next(context)
    }
}

impl<T> fmt::Debug for Items<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Items").finish_non_exhaustive()
    }
}

impl<K: DeserializeOwned + 'static, V: 'static, O: 'static> Query<K, V, O> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<(K, V)>
    where
        O: HasOrder,
    {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl Keys {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<String> {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl<T: Wire> Entries<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<(String, Read<T>)> {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl<T: DeserializeOwned + 'static> Follower<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<(u64, T)> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

impl<E: DeserializeOwned + 'static> Events<E> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<Event<E>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

impl<T: Send + 'static> ChangeReader<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<ChangeBatch<T>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

impl<T: Wire> Watch<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`.
    pub fn into_stream(self) -> Items<Change<T>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

type Next<R, T> = fn(&mut R) -> BoxFuture<'_, Result<Option<T>, Error>>;

fn stream<R: Send + 'static, T: 'static>(reader: R, next: Next<R, T>) -> Items<T> {
    let items = unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        let item = next(&mut reader).await.transpose()?;
        let can_go_on = !matches!(item, Err(Error::Invalid { .. }));
        Some((item, can_go_on.then_some(reader)))
    });
    Items(Box::pin(items.fuse()))
}
