//! Server-sent events. A stream reads its source only while its client reads, so it buffers nothing.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::{StreamExt, stream};
use netkernel::host;
use serde_json::{Value, json};

use crate::endpoint::Answer;
use crate::int64::{self, Int64, Shapes};
use crate::problem::{Cause, Problem, is_time_to_warn};
use crate::query;
use crate::request::Request;

/// A log that is followed.
pub(crate) trait Source: Send + 'static {
    /// `None` after the last one.
    fn next(&mut self) -> impl Future<Output = Result<Option<Item>, Problem>> + Send;

    /// The id at which a client resumes after the items so far.
    fn id(&self) -> Option<String>;
}

pub(crate) enum Item {
    /// In JSON.
    Entry(String),
    /// An event with this name.
    Notice(&'static str, Value),
}

/// Where a stream begins.
pub(crate) enum Start {
    Number(u64),
    Now,
    /// It overrides `from`, which a reconnecting client repeats.
    After(String),
}

impl Start {
    pub(crate) fn of(request: &Request) -> Result<Self, Problem> {
        let from = match query::one(&request.head.uri, "from")?.as_deref() {
            None => Self::Number(0),
            Some("now") => Self::Now,
            Some(number) => Self::Number(number.parse().map_err(|_| {
                Problem::new(Cause::InvalidRequest, "`from` is the number of an entry, or `now`")
            })?),
        };
        Ok(last_id(request)?.map_or(from, |id| Self::After(id.to_owned())))
    }
}

impl Item {
    pub(crate) fn gap(first: u64) -> Self {
        Self::Notice("gap", json!({"first": first}))
    }

    /// The stream goes on, because a client that reconnected would fail at the same entry.
    pub(crate) fn unreadable(number: u64, error: &dyn std::fmt::Display) -> Self {
        if is_time_to_warn() {
            tracing::warn!(number, error = error.to_string(), "an event stream skips an unreadable entry");
        }
        Self::Notice("unreadable", json!({"number": number}))
    }

    fn into_event(self, int64: Int64, shapes: &Shapes) -> Event {
        match self {
            Self::Entry(json) => {
                Event::default().data(int64::in_form(json, int64, |json| shapes.in_event(json)))
            }
            Self::Notice(name, data) => {
                Event::default()
                    .event(name)
                    .data(int64::in_form(data.to_string(), int64, |_| BTreeSet::new()))
            }
        }
    }
}

/// `EventSource` gives up after any status but 200. So a problem that may pass is the last event, and the client reconnects.
pub(crate) fn respond(request: &Request, source: Result<impl Source, Problem>) -> Answer {
    let jitter = |time: Duration| time + time / 256 * u32::from(host::random() as u8);
    // By the HTML standard, a first block without an id makes the client forget its place.
    let id = match &source {
        Ok(source) => checked(source.id())?,
        Err(_) => last_id(request)?.unwrap_or_default().to_owned(),
    };
    let opened = stream::iter([Event::default().retry(jitter(RECONNECT_AFTER)).id(id)]);
    let items = match source.and_then(|source| Ok((source, request.stay_open()?))) {
        Err(problem) if problem.is_fault_of_client() => return Err(problem),
        // The client would keep the connection for its next attempt.
        Err(problem) => {
            let events = opened.chain(stream::iter([of_problem(&problem)])).map(Ok::<_, Infallible>);
            return Ok(([("connection", "close")], Sse::new(events)).into_response());
        }
        Ok(open) => stream::unfold(Some(open), async |open| {
            let (mut source, counted) = open?;
            let item = source.next().await.transpose()?.and_then(|item| Ok((item, checked(source.id())?)));
            let open = item.is_ok().then_some((source, counted));
            Some((item, open))
        }),
    };
    let int64 = request.int64;
    let shapes = Arc::clone(&request.shapes);
    let events = items.map(move |item| match item {
        Ok((item, id)) => item.into_event(int64, &shapes).id(id),
        Err(problem) => of_problem(&problem),
    });
    let events =
        opened.chain(events.take_until(request.end_after(jitter(LIFETIME)))).map(Ok::<_, Infallible>);
    // Without the header, nginx holds events back.
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::new())).into_response())
}

fn last_id(request: &Request) -> Result<Option<&str>, Problem> {
    Ok(request.header("Last-Event-ID")?.filter(|id| !id.is_empty()))
}

/// A follower has no cursor if it was given a wrong one.
pub(crate) fn checked(cursor: Option<String>) -> Result<String, Problem> {
    cursor.ok_or_else(|| Problem::new(Cause::InvalidRequest, "`Last-Event-ID` is no id of this stream"))
}

fn of_problem(problem: &Problem) -> Event {
    Event::default().event("problem").data(problem.to_json())
}

/// Both are up to twice as long, so that clients do not return together.
const RECONNECT_AFTER: Duration = Duration::from_millis(500);
/// The client then reconnects, and is authorized again.
const LIFETIME: Duration = Duration::from_secs(300);
