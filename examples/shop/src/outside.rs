//! The client of the outside services: the payment provider, the mailer and the export's target.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use clusterluck::durable::Batch;
use clusterluck::netkernel::BoxFuture;
use clusterluck::workflow::{Failure, Operation, Workflow};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde::Serialize;
use serde_json::{Value, json};

use crate::ledger::Status;

/// A simulation has no sockets, so the transport can be replaced.
#[derive(Clone)]
pub struct Outside(pub Arc<dyn Fn(Post) -> BoxFuture<'static, Result<StatusCode, Failure>> + Send + Sync>);

/// One request to an outside service.
pub struct Post {
    pub path: &'static str,
    pub idempotency_key: String,
    pub body: Value,
}

impl Outside {
    /// Posts to the services at a URL.
    pub fn http(url: String) -> Self {
        let client = Client::builder(TokioExecutor::new()).build_http();
        Self(Arc::new(move |Post { path, idempotency_key, body }| {
            let request = Request::post(format!("{url}/{path}"))
                .header("content-type", "application/json")
                .header("idempotency-key", idempotency_key)
                .body(Body::from(body.to_string()));
            let client = client.clone();
            Box::pin(async move { Ok(client.request(request?).await?.status()) })
        }))
    }

    // ANCHOR: step
    /// A step that posts to `/<path>` until it gets a final answer.
    pub fn step<'a>(
        &'a self,
        wf: &'a Workflow,
        path: &'static str,
        body: impl Serialize,
    ) -> Operation<'a, ()> {
        let body = json!(body);
        let input = body.clone();
        let step = wf.step(path, move |step| {
            tracing::info!(order = wf.key(), path, attempt = step.attempt(), "calling the provider");
            self.post(Post { path, idempotency_key: step.idempotency_key().to_owned(), body: body.clone() })
        });
        step.input(&input) // `workflow show` displays it
    }

    async fn post(&self, post: Post) -> Result<(), Failure> {
        let is_charge = post.path == "charge";
        match (self.0)(post).await? {
            StatusCode::OK => Ok(()),
            StatusCode::PAYMENT_REQUIRED if is_charge => Err(Failure::refused("the card was declined")),
            status => Err(Failure::new(status)), // retried with backoff
        }
    }
    // ANCHOR_END: step

    /// A batch may be repeated, so the target skips the events whose ids it has.
    pub async fn export(self, batch: Batch<(String, Status)>) -> Result<(), Failure> {
        let events = Vec::from_iter(batch.events.iter().map(|event| (&event.id, &event.value)));
        self.post(Post { path: "export", idempotency_key: String::new(), body: json!(events) }).await
    }
}
