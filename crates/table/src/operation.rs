//! An operation on a table, until it is awaited.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::time::Duration;

use crate::error::TableError;
use crate::proto::{Copies, Request};
use crate::read::Read;
use crate::table::Table;

/// An operation on a table. Await it.
///
/// # Cancel safety
///
/// If it is dropped before it completes, a write may or may not take effect. It replaces no write that begins after the
/// drop.
#[must_use = "nothing happens unless it is awaited"]
pub struct Operation<T, O> {
    table: Table<T>,
    request: Result<Request, TableError>,
    timeout: Duration,
    outcome: fn(Vec<Read<T>>) -> Result<O, TableError>,
}

impl<T, O> Operation<T, O> {
    pub(crate) fn new(
        table: Table<T>,
        request: Result<Request, TableError>,
        outcome: fn(Vec<Read<T>>) -> Result<O, TableError>,
    ) -> Self {
        Self { table, request, timeout: TIMEOUT, outcome }
    }

    /// The consistency level. Default [`Copies::Majority`].
    pub fn copies(mut self, wanted: Copies) -> Self {
        if let Ok(
            Request::Read { copies, .. } | Request::Set { copies, .. } | Request::Remove { copies, .. },
        ) = &mut self.request
        {
            *copies = wanted;
        }
        self
    }

    /// How long to wait for the replicas. Default 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }
}

impl<T: Send + 'static, O: Send + 'static> IntoFuture for Operation<T, O> {
    type Output = Result<O, TableError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { (self.outcome)(self.table.execute(self.request?, self.timeout).await?) })
    }
}

impl<T, O> fmt::Debug for Operation<T, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Operation").field("table", &self.table).finish_non_exhaustive()
    }
}

/// A value to be set, from [`Table::set`] and [`Read::replace`]. Await it.
///
/// # Cancel safety
///
/// The same as for an [`Operation`].
#[derive(Debug)]
#[must_use = "nothing is set unless it is awaited"]
pub struct Set<T>(pub(crate) Operation<T, ()>);

impl<T> Set<T> {
    /// Gives the value a TTL. Each replica counts it down by its own clock, so clocks need not agree.
    ///
    /// A node that restarts verifies its clock with the other replicas, to within a minute. If they all restart at once, each
    /// trusts its own clock. A clock that was set ahead unnoticed expires the value early everywhere.
    pub fn expires_in(mut self, time: Duration) -> Self {
        if let Ok(Request::Set { expires_in, .. }) = &mut self.0.request {
            *expires_in = Some(time);
        }
        self
    }

    /// How many replicas must have the value on disk. Default [`Copies::Majority`].
    pub fn copies(self, copies: Copies) -> Self {
        Self(self.0.copies(copies))
    }

    /// How long to wait for the replicas. Default 5 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.timeout(timeout))
    }
}

impl<T: Send + 'static> IntoFuture for Set<T> {
    type Output = Result<(), TableError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        self.0.into_future()
    }
}

/// The same as for a call to a gen_server.
const TIMEOUT: Duration = Duration::from_secs(5);
