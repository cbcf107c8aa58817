//! What can be reached over HTTP, and by whom.

use std::collections::HashMap;
use std::sync::Arc;

use axum::extract::{Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::map_request_with_state;
use axum::routing::get;
use axum::{Extension, Json, Router};
use clusterluck::app::prelude::*;
use clusterluck::http::{Action, ListError, Target};
use serde_json::{Value, json};

use crate::project::{COMMENTS, PROJECTS};
use crate::tenant::TENANTS;
use crate::upload::{APPROVAL, BY_START, OVERVIEW, TRANSCRIBE, UPLOADS};

/// They stand in for an identity provider.
type Tokens = HashMap<String, User>;

#[derive(Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum User {
    Anonymous,
    Tenant(String),
    Worker,
    Admin,
}

#[derive(Deserialize)]
struct Page {
    after: Option<String>,
}

pub(crate) fn routes(node: &Node, tokens: Tokens) -> Result<Router, ListError> {
    let api = node
        .http()
        .title("Video", "1")
        .methods(TENANTS, ["show", "set_quota"])
        .server(PROJECTS)
        .follow(COMMENTS)
        .workflow(UPLOADS)
        .view(OVERVIEW)
        .signal(UPLOADS, APPROVAL)
        .tasks(TRANSCRIBE)
        .authorize(|request, target| request.extensions.get().is_some_and(|user| may(user, target)));
    let router = Router::new().nest("/api", api.router()?).route("/uploads", get(list_uploads));
    Ok(router.layer(map_request_with_state(Arc::new(tokens), authenticate)).with_state(node.clone()))
}

fn may(user: &User, target: &Target<'_>) -> bool {
    match user {
        _ if target.action == Action::Describe => true,
        User::Anonymous => false,
        User::Tenant(tenant) if target.kind == TENANTS.name() => {
            target.key == tenant && target.name == "show"
        }
        User::Tenant(tenant) => target.key.starts_with(&format!("{tenant}/")),
        User::Worker => target.action == Action::Work,
        User::Admin => true,
    }
}

/// `EventSource` cannot set a header, so a browser has its token in a cookie.
async fn authenticate(State(tokens): State<Arc<Tokens>>, mut request: Request) -> Request {
    let header = |name| request.headers().get(name)?.to_str().ok();
    let bearer = header("authorization").and_then(|value| value.strip_prefix("Bearer "));
    let cookie =
        header("cookie").and_then(|value| value.split("; ").find_map(|cookie| cookie.strip_prefix("token=")));
    let user = bearer.or(cookie).and_then(|token| tokens.get(token)).cloned();
    request.extensions_mut().insert(user.unwrap_or(User::Anonymous));
    request
}

/// The tenant's uploads, the newest first.
async fn list_uploads(
    State(node): State<Node>,
    Extension(user): Extension<User>,
    Query(page): Query<Page>,
) -> Result<Json<Value>, StatusCode> {
    let User::Tenant(tenant) = user else { return Err(StatusCode::FORBIDDEN) };
    let mut listing = node.get(BY_START).prefix(&tenant).rev();
    if let Some(cursor) = page.after {
        listing = listing.after(&cursor);
    }
    match listing.take(20).await {
        Ok(uploads) => Ok(Json(json!({"uploads": uploads, "after": listing.cursor()}))),
        Err(workflow::Error::Store(durable::Error::Invalid { .. })) => Err(StatusCode::BAD_REQUEST),
        Err(error) => {
            tracing::warn!(%error, "cannot list the uploads");
            Err(StatusCode::SERVICE_UNAVAILABLE)
        }
    }
}
