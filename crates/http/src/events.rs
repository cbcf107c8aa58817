//! Server-sent events. A stream reads its source only while its client reads, so it buffers nothing.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use futures_util::{StreamExt, stream};
use netkernel::host;
use serde::Deserialize;
use serde_json::json;

use crate::endpoint::Answer;
use crate::problem::{Cause, Problem};
use crate::request::Request;

/// A log that is followed.
pub(crate) trait Source: Send + 'static {
    /// It has the id at which a client resumes after it. `None` after the last one.
    fn next(&mut self) -> impl Future<Output = Result<Option<Event>, Problem>> + Send;
}

/// Where a stream begins.
#[derive(Deserialize)]
pub(crate) struct Start {
    #[serde(default)]
    pub(crate) from: u64,
    /// It overrides the number, which a reconnecting client repeats.
    #[serde(skip)]
    pub(crate) cursor: Option<String>,
}

impl Start {
    pub(crate) fn of(request: &Request) -> Result<Self, Problem> {
        let cursor = request.header("Last-Event-ID")?.filter(|id| !id.is_empty()).map(str::to_owned);
        Ok(Self { cursor, ..request.query()? })
    }
}

/// `EventSource` gives up after any status but 200. So a problem that may pass is the last event, and the client reconnects.
pub(crate) fn respond(request: &Request, source: Result<impl Source, Problem>) -> Answer {
    let jitter = |time: Duration| time + time / 256 * u32::from(host::random() as u8);
    let opened = stream::iter([Event::default().retry(jitter(RECONNECT_AFTER))]);
    let events = match source.and_then(|source| Ok((source, request.stay_open()?))) {
        Err(problem) if problem.is_fault_of_client() => return Err(problem),
        // The client would keep the connection for its next attempt.
        Err(problem) => {
            let events = opened.chain(stream::iter([of_problem(&problem)])).map(Ok::<_, Infallible>);
            return Ok(([("connection", "close")], Sse::new(events)).into_response());
        }
        Ok(open) => stream::unfold(Some(open), async |open| {
            let (mut source, counted) = open?;
            match source.next().await {
                Ok(event) => Some((event?, Some((source, counted)))),
                Err(problem) => Some((of_problem(&problem), None)),
            }
        }),
    };
    let events =
        opened.chain(events.take_until(request.end_after(jitter(LIFETIME)))).map(Ok::<_, Infallible>);
    // Without the header, nginx holds events back.
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(KeepAlive::new())).into_response())
}

pub(crate) fn gap(first: u64) -> Event {
    Event::default().event("gap").data(json!({"first": first}).to_string())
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
