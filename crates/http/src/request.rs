//! A request that is allowed, and the limits on its body.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Query;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use http_body_util::BodyExt;
use netkernel::input::quote::shortened;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::connections::Spare;
use crate::int64::{self, Int64, Shapes};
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
    pub(crate) fn read<T>(&self, read: &dyn Fn(&str) -> Result<T, Problem>) -> Result<T, Problem> {
        int64::read(&self.body, &self.shapes, read)
    }

    /// Further parameters may be meant for middleware.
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
        if !is_json(&head.headers) {
            return Err(Problem::new(
                Cause::WrongContentType,
                "expected `Content-Type: application/json`, without compression",
            ));
        }
        let too_slow =
            |_| Problem::new(Cause::TooSlow, format!("the body has not arrived within {BODY_WITHIN:?}"));
        let (bytes, counted) =
            tokio::time::timeout(BODY_WITHIN, self.collect(body)).await.map_err(too_slow)??;
        Ok((well_formed(&bytes)?.to_owned(), Some(counted)))
    }

    async fn collect(&self, body: &mut Body) -> Result<(Vec<u8>, SemaphorePermit<'_>), Problem> {
        let too_large =
            || Problem::new(Cause::TooLarge, format!("the body is over the limit of {BYTES_MAX} bytes"));
        let count = |bytes: usize| {
            self.0
                .try_acquire_many(bytes as u32)
                .map_err(|_| Problem::new(Cause::Overloaded, "too many large requests are open"))
        };
        if body.size_hint().lower() > BYTES_MAX as u64 {
            return Err(too_large());
        }
        let mut bytes = Vec::new();
        let mut counted = count(0)?;
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|_| Problem::new(Cause::InvalidRequest, "the body is incomplete"))?;
            let Some(data) = frame.data_ref() else { continue };
            if bytes.len() + data.len() > BYTES_MAX {
                return Err(too_large());
            }
            counted.merge(count(data.len())?);
            bytes.extend_from_slice(data);
        }
        // A chunked body never reports that it has ended.
        *body = Body::empty();
        Ok((bytes, counted))
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json"))
        && headers.get(CONTENT_ENCODING).is_none_or(|encoding| encoding == "identity")
}

/// The store reads trailing space as options, so none is left.
fn well_formed(bytes: &[u8]) -> Result<&str, Problem> {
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
    let mut is_in_string = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) => open += 1,
            (b']' | b'}', false) => open = open.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(open);
    }
    deepest
}

/// No turn can store more.
const BYTES_MAX: usize = 1 << 20;
const ALL_BYTES_MAX: usize = 128 << 20;
/// Half of what the store reads, so that a value still fits into a state.
const DEPTH_MAX: usize = 64;
const BODY_WITHIN: Duration = Duration::from_secs(10);
