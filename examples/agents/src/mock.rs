//! A mock of the provider. Some of its model calls are rate limited, fail, or are cut short.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::{StreamExt, stream};
use serde::{Deserialize, Serialize};

use crate::provider::Chunk;

#[derive(Clone, Default)]
pub struct Mock(Arc<Mutex<Books>>);

#[derive(Clone, Default, Serialize)]
pub struct Books {
    pub model_calls: u64,
    pub open_streams: u64,
    pub most_open_streams: u64,
    /// The idempotency keys with which each tool has run.
    pub tools: BTreeMap<String, BTreeSet<String>>,
    /// While it is set, tools answer with status 403.
    pub is_key_expired: bool,
}

#[derive(Deserialize)]
struct Question {
    prompt: String,
    results: Vec<String>,
}

/// Counts a stream until it ends or is dropped.
struct Open(Mock);

impl Mock {
    pub fn books(&self) -> MutexGuard<'_, Books> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn routes(self) -> Router {
        Router::new()
            .route("/", get(async |State(mock): State<Self>| Json(mock.books().clone())))
            .route(
                "/expired",
                post(async |State(mock): State<Self>, Json(is)| mock.books().is_key_expired = is),
            )
            .route("/model", post(model))
            .route("/tool", post(tool))
            .layer(DefaultBodyLimit::max(64 << 20))
            .with_state(self)
    }
}

/// It echoes the prompt's words. Those that begin with `@` are tools, which it asks for once.
async fn model(State(mock): State<Mock>, Json(Question { prompt, results }): Json<Question>) -> Response {
    let mut books = mock.books();
    books.model_calls += 1;
    let is_cut = match books.model_calls % 25 {
        3 => return (StatusCode::TOO_MANY_REQUESTS, [(header::RETRY_AFTER, "2")]).into_response(),
        7 => return StatusCode::BAD_GATEWAY.into_response(),
        luck => luck == 11,
    };
    books.open_streams += 1;
    books.most_open_streams = books.most_open_streams.max(books.open_streams);
    drop(books);

    let words = prompt.split_inclusive(' ');
    let tools =
        words.clone().filter_map(|word| word.trim_end().strip_prefix('@')).filter(|_| results.is_empty());
    let end = Chunk::End { tools: tools.map(str::to_owned).collect() };
    let chunks =
        Vec::from_iter(words.map(|word| Chunk::Token(word.to_owned())).chain((!is_cut).then_some(end)));
    let open = Open(mock);
    let lines = stream::iter(chunks).then(move |chunk| {
        let _moved_into_the_stream = &open;
        async move {
            tokio::time::sleep(TOKEN_PAUSE).await;
            Ok::<_, Infallible>(format!("{}\n", serde_json::json!(chunk)))
        }
    });
    Body::from_stream(lines).into_response()
}

async fn tool(
    State(mock): State<Mock>,
    headers: HeaderMap,
    Json(tool): Json<String>,
) -> Result<String, StatusCode> {
    let key =
        headers.get("idempotency-key").and_then(|key| key.to_str().ok()).ok_or(StatusCode::BAD_REQUEST)?;
    let mut books = mock.books();
    if books.is_key_expired {
        return Err(StatusCode::FORBIDDEN);
    }
    books.tools.entry(tool.clone()).or_default().insert(key.to_owned());
    Ok(if tool == "download" { "x".repeat(2_000_000) } else { format!("{tool}: done") })
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.books().open_streams -= 1;
    }
}

const TOKEN_PAUSE: Duration = Duration::from_millis(200);
