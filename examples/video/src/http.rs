//! What can be reached over HTTP, and by whom.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::map_request_with_state;
use clusterluck::app::prelude::*;
use clusterluck::http::{Access, Action, ListError, Scheme, Target};

use crate::project::{COMMENTS, PROJECTS};
use crate::tenant::TENANTS;
use crate::upload::{APPROVAL, BY_START, OVERVIEW, TRANSCRIBE, UPLOADS};

/// They stand in for an identity provider.
type Tokens = HashMap<String, User>;

#[derive(Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum User {
    Tenant(String),
    Worker,
    Admin,
}

pub(crate) fn routes(node: &Node, tokens: Tokens) -> Result<Router, ListError> {
    let api = node
        .http()
        .title("Video", "1")
        .methods(TENANTS, ["show", "set_quota"])
        .methods(PROJECTS, ["comment"])
        .follow(COMMENTS)
        .workflow(UPLOADS)
        .view(OVERVIEW)
        .view_index(BY_START)
        .signal(UPLOADS, APPROVAL)
        .tasks(TRANSCRIBE)
        .security(Scheme::Bearer)
        .security(Scheme::Cookie("token"))
        .access(|request, target| match request.extensions.get() {
            _ if target.action == Action::Describe => Access::Allowed,
            Some(user) => may(user, target).into(),
            None => Access::Unauthenticated,
        });
    let router = Router::new().nest("/api", api.router()?);
    Ok(router.layer(map_request_with_state(Arc::new(tokens), authenticate)))
}

fn may(user: &User, target: &Target<'_>) -> bool {
    match user {
        User::Tenant(tenant) if target.action == Action::List => target.key == tenant,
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
    if let Some(user) = bearer.or(cookie).and_then(|token| tokens.get(token)) {
        request.extensions_mut().insert(user.clone());
    }
    request
}
