//! The HTTP routes. Any node serves any request, and each request is safe to repeat.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use axum::{Json, Router};
use clusterluck::app::prelude::*;
use rust_decimal::Decimal;
use serde_json::{Value, json};

use crate::tenant::{TENANTS, Tenant, TenantMethods};
use crate::upload::{APPROVAL, UPLOADS, Video};

pub(crate) fn routes(node: Node) -> Router {
    Router::new()
        .route("/tenants/{tenant}", get(show_tenant).put(set_quota))
        .route("/uploads/{tenant}/{id}", get(show_upload).put(start))
        .route("/uploads/{tenant}/{id}/approval", put(approve))
        .with_state(node)
}

async fn set_quota(
    State(node): State<Node>,
    Path(tenant): Path<String>,
    Json(minutes): Json<u32>,
) -> Reply<()> {
    check_name(&tenant)?;
    Ok(node.get(TENANTS).key(tenant).set_quota(minutes).await?)
}

async fn show_tenant(State(node): State<Node>, Path(tenant): Path<String>) -> Reply<Json<Tenant>> {
    check_name(&tenant)?;
    Ok(Json(node.get(TENANTS).key(tenant).show().await?))
}

async fn start(
    State(node): State<Node>,
    Path((tenant, id)): Upload,
    Json(minutes): Json<Decimal>,
) -> Reply<()> {
    if minutes <= Decimal::ZERO || minutes.scale() > 2 {
        return Err(bad_request("minutes are positive, with at most two decimal places"));
    }
    let run = node.get(UPLOADS).key(run_key(&tenant, &id)?);
    run.start(&Video { tenant, id, minutes }).await?;
    Ok(())
}

async fn show_upload(State(node): State<Node>, Path((tenant, id)): Upload) -> Reply<Json<Value>> {
    let run = node.get(UPLOADS).key(run_key(&tenant, &id)?);
    let summary = run.describe().await?;
    Ok(Json(match summary.outcome {
        None => json!({"status": summary.status, "stage": summary.label}),
        Some(Ok(_)) => json!({"status": summary.status, "verdict": run.result().await?}),
        Some(Err(failure)) => json!({"status": summary.status, "error": failure.message()}),
    }))
}

async fn approve(
    State(node): State<Node>,
    Path((tenant, id)): Upload,
    Json(is_approved): Json<bool>,
) -> Reply<()> {
    let run = node.get(UPLOADS).key(run_key(&tenant, &id)?);
    Ok(run.send(APPROVAL, &is_approved).await?)
}

fn run_key(tenant: &str, id: &str) -> Reply<String> {
    check_name(tenant)?;
    check_name(id)?;
    Ok(format!("{tenant}/{id}"))
}

/// The workers make paths of these names.
fn check_name(name: &str) -> Reply<()> {
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    if !is_plain || !(1..=64).contains(&name.len()) {
        return Err(bad_request("a name has 1 to 64 letters, digits or hyphens"));
    }
    Ok(())
}

type Upload = Path<(String, String)>;
type Reply<T> = Result<T, Rejection>;

struct Rejection(StatusCode, String);

fn bad_request(reason: &str) -> Rejection {
    Rejection(StatusCode::BAD_REQUEST, reason.to_owned())
}

impl IntoResponse for Rejection {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<durable::Error> for Rejection {
    fn from(error: durable::Error) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
    }
}

impl From<workflow::Error> for Rejection {
    fn from(error: workflow::Error) -> Self {
        let status = match error {
            workflow::Error::Store(error) => return error.into(),
            workflow::Error::NotFound => StatusCode::NOT_FOUND,
            workflow::Error::InputDiffers | workflow::Error::Ended(_) => StatusCode::CONFLICT,
            _ => StatusCode::BAD_REQUEST,
        };
        Self(status, error.to_string())
    }
}
