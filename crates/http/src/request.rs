//! A request that is allowed, and the limits on its body.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Query;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use http_body_util::BodyExt;
use netkernel::input::quote::shortened;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use values::json::{TokenKind, tokens};

use crate::connections::Spare;
use crate::int64::{self, Int64, Search, Shapes};
use crate::problem::{Cause, Problem};
use crate::serving::Draining;

pub(crate) struct Request {
    pub(crate) head: Parts,
    pub(crate) key: String,
    /// Well-formed JSON without space around it. An empty body is `null`.
    pub(crate) body: String,
    pub(crate) timeout: Duration,
    pub(crate) wait_max: Duration,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) idempotency_key: Option<String>,
    pub(crate) int64: Int64,
    pub(crate) shapes: Arc<Shapes>,
}

/// The bytes that the bodies of all unanswered requests may still take.
pub(crate) struct Bodies(Semaphore);

impl Request {
    pub(crate) fn header(&self, name: &str) -> Result<Option<&str>, Problem> {
        let mut values = self.head.headers.get_all(name).iter().map(|value| str::from_utf8(value.as_bytes()));
        match (values.next().transpose(), values.next()) {
            (Ok(value), None) => Ok(value),
            _ => {
                Err(Problem::new(Cause::InvalidRequest, format!("`{name}` is given twice, or is not UTF-8")))
            }
        }
    }

    /// Reads the body as its type, which may get its 64-bit integers as strings. `read` must have no effect.
    pub(crate) fn read<T>(
        &self,
        search: Search,
        read: &dyn Fn(&str) -> Result<T, Problem>,
    ) -> Result<T, Problem> {
        int64::read(&self.body, &self.shapes, search, read)
    }

    pub(crate) fn query<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        match Query::try_from_uri(&self.head.uri) {
            Ok(Query(query)) => Ok(query),
            Err(error) => Err(Problem::new(Cause::InvalidRequest, shortened(&error.body_text()))),
        }
    }

    /// Counts it among the open streams and waits.
    pub(crate) fn stay_open(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let has_descriptor = self.head.extensions.get::<Spare>().is_none();
        Arc::clone(&self.streams)
            .try_acquire_owned()
            .ok()
            .filter(|_| has_descriptor)
            .ok_or_else(|| Problem::new(Cause::Overloaded, "too many streams and waits are open"))
    }

    /// Completes after this time, or when the server begins to drain.
    pub(crate) fn end_after(&self, time: Duration) -> impl Future<Output = ()> + use<> {
        let Draining(draining) = self.head.extensions.get().cloned().unwrap_or_default();
        let ended = tokio::time::timeout(time, draining.cancelled_owned());
        async {
            let _either = ended.await;
        }
    }
}

impl Bodies {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(ALL_BYTES_MAX))
    }

    /// Keep the permit until the request is answered.
    pub(crate) async fn read(
        &self,
        head: &Parts,
        body: &mut Body,
    ) -> Result<(String, Option<SemaphorePermit<'_>>), Problem> {
        if matches!(head.method, Method::GET | Method::HEAD) {
            return Ok((String::new(), None));
        }
        check_is_json(&head.headers)?;
        let (bytes, counted) = within(BODY_WITHIN, self.collect(body)).await?;
        Ok((well_formed(&bytes)?.to_owned(), Some(counted)))
    }

    /// Like [`read`](Self::read), with the limits for the result of a task.
    ///
    /// Its run must learn of a body that can never be accepted. So it returns the beginning and the end of such a body, and adds the [`Problem`] to the extensions.
    pub(crate) async fn read_report(
        &self,
        head: &mut Parts,
        body: &mut Body,
    ) -> Result<(String, Option<SemaphorePermit<'_>>), Problem> {
        check_is_json(&head.headers)?;
        let mut bytes = Vec::new();
        let mut counted = self.count(0)?;
        let mut is_too_large = body.size_hint().lower() > REPORT_BYTES_MAX as u64;
        let collect = async {
            while let Some(data) = next_data(body).await? {
                bytes.extend_from_slice(&data);
                is_too_large |= bytes.len() > REPORT_BYTES_MAX;
                if is_too_large {
                    keep_ends(&mut bytes);
                } else {
                    counted.merge(self.count(data.len())?);
                }
            }
            Ok(())
        };
        let collected = within(REPORT_WITHIN, collect).await;
        let checked = if is_too_large {
            Err(too_large(REPORT_BYTES_MAX))
        } else {
            collected.map(|()| well_formed(&bytes))?
        };
        let text = match checked {
            Ok(text) => text.to_owned(),
            Err(problem) => {
                head.extensions.insert(Arc::new(problem));
                keep_ends(&mut bytes);
                String::from_utf8_lossy(&bytes).into_owned()
            }
        };
        Ok((text, Some(counted)))
    }

    async fn collect(&self, body: &mut Body) -> Result<(Vec<u8>, SemaphorePermit<'_>), Problem> {
        if body.size_hint().lower() > BYTES_MAX as u64 {
            return Err(too_large(BYTES_MAX));
        }
        let mut bytes = Vec::new();
        let mut counted = self.count(0)?;
        while let Some(data) = next_data(body).await? {
            if bytes.len() + data.len() > BYTES_MAX {
                return Err(too_large(BYTES_MAX));
            }
            counted.merge(self.count(data.len())?);
            bytes.extend_from_slice(&data);
        }
        Ok((bytes, counted))
    }

    fn count(&self, bytes: usize) -> Result<SemaphorePermit<'_>, Problem> {
        self.0
            .try_acquire_many(bytes as u32)
            .map_err(|_| Problem::new(Cause::Overloaded, "too many large requests are open"))
    }
}

async fn next_data(body: &mut Body) -> Result<Option<Bytes>, Problem> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Problem::new(Cause::InvalidRequest, "the body is incomplete"))?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    // A chunked body never reports that it has ended.
    *body = Body::empty();
    Ok(None)
}

async fn within<T>(limit: Duration, read: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    let too_slow = |_| Problem::new(Cause::TooSlow, format!("the body has not arrived within {limit:?}"));
    tokio::time::timeout(limit, read).await.map_err(too_slow)?
}

fn too_large(limit: usize) -> Problem {
    Problem::new(Cause::TooLarge, format!("the body is over the limit of {limit} bytes"))
}

fn keep_ends(bytes: &mut Vec<u8>) {
    if bytes.len() > 2 * END_BYTES {
        bytes.drain(END_BYTES..bytes.len() - END_BYTES);
    }
}

fn check_is_json(headers: &HeaderMap) -> Result<(), Problem> {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    let is_json = media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json"))
        && headers.get(CONTENT_ENCODING).is_none_or(|encoding| encoding == "identity");
    match is_json {
        true => Ok(()),
        false => Err(Problem::new(
            Cause::WrongContentType,
            "expected `Content-Type: application/json`, without compression",
        )),
    }
}

/// The store reads trailing space as options, so none is left.
pub(crate) fn well_formed(bytes: &[u8]) -> Result<&str, Problem> {
    let text =
        str::from_utf8(bytes).map_err(|_| Problem::new(Cause::MalformedJson, "the body is not UTF-8"))?;
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_ascii().is_empty() {
        return Ok("null");
    }
    if depth(text) > DEPTH_MAX {
        return Err(Problem::new(
            Cause::TooLarge,
            format!("the body is nested more than {DEPTH_MAX} levels deep"),
        ));
    }
    serde_json::from_str::<IgnoredAny>(text)
        .map_err(|error| Problem::new(Cause::MalformedJson, error.to_string()))?;
    Ok(text.trim_ascii())
}

/// serde_json has no limit within a value that it ignores or keeps raw.
fn depth(json: &str) -> usize {
    let mut deepest = 0;
    let mut open = 0_usize;
    for token in tokens(json) {
        match token.kind {
            TokenKind::Open => open += 1,
            TokenKind::Close => open = open.saturating_sub(1),
            TokenKind::Key | TokenKind::Text | TokenKind::Word => {}
        }
        deepest = deepest.max(open);
    }
    deepest
}

/// No turn can store more.
const BYTES_MAX: usize = 1 << 20;
/// 16 MiB as a list of numbers, with a space after each comma.
const REPORT_BYTES_MAX: usize = 81 << 20;
/// Room for a token.
const END_BYTES: usize = 4 << 10;
const ALL_BYTES_MAX: usize = 128 << 20;
/// Half of what the store reads, so that a value still fits into a state.
const DEPTH_MAX: usize = 64;
const BODY_WITHIN: Duration = Duration::from_secs(10);
const REPORT_WITHIN: Duration = Duration::from_secs(50);
