//! The readers as `futures::Stream`s.
//!
//! They do not implement the trait themselves, because `StreamExt::take` would then hide their own `take`.

use futures_util::stream::{BoxStream, unfold};
use genserver::Wire;
use netkernel::BoxFuture;
use serde::de::DeserializeOwned;

use super::events::{Event, Events};
use super::follow::Follower;
use super::query::Query;
use super::registers::{Entries, Read};
use super::scan::Keys;
use super::watch::{Change, Watch};
use crate::error::Error;

impl<K: DeserializeOwned + 'static, V: DeserializeOwned + 'static> Query<K, V> {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<(K, V), Error>> {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl Keys {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<String, Error>> {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl<T: Wire> Entries<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<(String, Read<T>), Error>> {
        stream(self, |reader| Box::pin(reader.next()))
    }
}

impl<T: DeserializeOwned + 'static> Follower<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<(u64, T), Error>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

impl<E: DeserializeOwned + 'static> Events<E> {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<Event<E>, Error>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

impl<T: Wire> Watch<T> {
    /// The results of [`next`](Self::next) as a `futures::Stream`. It ends after [`Error::Invalid`], and goes on after other errors.
    #[must_use]
    pub fn into_stream(self) -> BoxStream<'static, Result<Change<T>, Error>> {
        stream(self, |reader| Box::pin(async { reader.next().await.map(Some) }))
    }
}

type Next<R, T> = fn(&mut R) -> BoxFuture<'_, Result<Option<T>, Error>>;

fn stream<R: Send + 'static, T: 'static>(
    reader: R,
    next: Next<R, T>,
) -> BoxStream<'static, Result<T, Error>> {
    Box::pin(unfold(Some(reader), move |reader| async move {
        let mut reader = reader?;
        let item = next(&mut reader).await.transpose()?;
        let can_go_on = !matches!(item, Err(Error::Invalid { .. }));
        Some((item, can_go_on.then_some(reader)))
    }))
}
