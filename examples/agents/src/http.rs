//! The HTTP routes. Any node serves any request.

use axum::extract::{FromRequestParts, Path, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use clusterluck::app::prelude::*;
use clusterluck::workflow::{Error, Progress, Summary};
use futures_util::stream;

use crate::app::{AGENTS, APPROVED, BATCHES, TENANTS, TRANSCRIPT, erase};
use crate::jobs::{Batch, Job};
use crate::ledger::{Line, TenantMethods};

pub fn routes(node: Node) -> Router {
    Router::new()
        .route("/{tenant}", get(credits).post(top_up).delete(delete))
        .route("/{tenant}/jobs/{id}", put(start).get(describe))
        .route("/{tenant}/jobs/{id}/approved", post(approve))
        .route("/{tenant}/jobs/{id}/events", get(events))
        .route("/{tenant}/jobs/{id}/transcript", get(transcript))
        .route("/{tenant}/batches/{id}", put(start_batch))
        .with_state(node)
}

async fn credits(State(node): State<Node>, at: Address) -> Reply<u64> {
    Ok(Json(node.get(TENANTS).key(at.tenant).credits().await?))
}

async fn top_up(
    State(node): State<Node>,
    at: Address,
    headers: HeaderMap,
    Json(credits): Json<u64>,
) -> Reply<u64> {
    let (call, key) = (node.get(TENANTS).key(at.tenant).top_up(credits), header(&headers, "idempotency-key"));
    Ok(Json(key.into_iter().fold(call, durable::DurableCall::idempotency_key).await?))
}

async fn delete(State(node): State<Node>, at: Address) -> Result<(), Rejection> {
    Ok(erase(&node, &at.tenant).await?)
}

async fn start(State(node): State<Node>, at: Address, prompt: String) -> Reply<bool> {
    Ok(Json(node.get(AGENTS).key(at.key()).start(&Job { tenant: at.tenant, prompt, priority: 0 }).await?))
}

async fn start_batch(
    State(node): State<Node>,
    at: Address,
    Json((prompt, count)): Json<(String, u16)>,
) -> Reply<bool> {
    Ok(Json(node.get(BATCHES).key(at.key()).start(&Batch { tenant: at.tenant, prompt, count }).await?))
}

async fn describe(State(node): State<Node>, at: Address) -> Reply<Summary> {
    Ok(Json(node.get(AGENTS).key(at.key()).describe().await?))
}

async fn approve(
    State(node): State<Node>,
    at: Address,
    Json(is_approved): Json<bool>,
) -> Result<(), Rejection> {
    Ok(node.get(AGENTS).key(at.key()).send(APPROVED, &is_approved).await?)
}

async fn transcript(State(node): State<Node>, at: Address) -> Reply<Vec<Line>> {
    Ok(Json(node.get(TRANSCRIPT).rows(at.key()).take(100).await?.into_iter().map(|(_, line)| line).collect()))
}

/// Server-sent events until the run ends. After an error, a browser reconnects with the id of its last event.
async fn events(State(node): State<Node>, at: Address, headers: HeaderMap) -> impl IntoResponse {
    let updates = node.get(AGENTS).key(at.key()).progress::<String>(0);
    let updates = header(&headers, "last-event-id").into_iter().fold(updates, workflow::Updates::after);
    Sse::new(stream::try_unfold(updates, async |mut updates| {
        let event = match updates.next().await? {
            Some((_, Progress::Value(_, token))) => Event::default().event("token").data(token),
            Some((_, Progress::Restarted(step))) => Event::default().event("discard").data(step),
            Some((_, Progress::Ended(step))) => Event::default().event("ended").data(step),
            None => return Ok::<_, Error>(None),
        };
        Ok(Some((event.id(updates.cursor().unwrap_or_default()), updates)))
    }))
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The parameters of a path.
#[derive(Deserialize)]
struct Address {
    tenant: String,
    #[serde(default)]
    id: String,
}

impl Address {
    fn key(&self) -> String {
        format!("{}/{}", self.tenant, self.id)
    }
}

impl FromRequestParts<Node> for Address {
    type Rejection = (StatusCode, &'static str);

    /// With a slash in its name, one tenant's keys would have the prefix of another's.
    async fn from_request_parts(parts: &mut Parts, node: &Node) -> Result<Self, Self::Rejection> {
        match Path::<Self>::from_request_parts(parts, node).await {
            Ok(Path(address)) if !address.tenant.contains('/') => Ok(address),
            _ => Err((StatusCode::BAD_REQUEST, "a tenant's name is text without a slash")),
        }
    }
}

type Reply<T> = Result<Json<T>, Rejection>;

struct Rejection(Error);

impl<E: Into<Error>> From<E> for Rejection {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        let status = match self.0 {
            Error::NotFound => StatusCode::NOT_FOUND,
            Error::InputDiffers | Error::Expired | Error::Ended(_) => StatusCode::CONFLICT,
            Error::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        (status, self.0.to_string()).into_response()
    }
}
