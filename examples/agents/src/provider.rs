//! The HTTP client of the model and the tools.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode, header};
use clusterluck::netkernel::BoxFuture;
use clusterluck::workflow::{Failure, Step};
use futures_util::TryStreamExt;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tokio_util::io::StreamReader;

// ANCHOR: transport
/// All requests pass through one function, which a simulation replaces.
#[derive(Clone)]
pub struct Provider(Arc<Transport>);

type Transport = dyn Fn(Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Failure>> + Send + Sync;
// ANCHOR_END: transport

#[derive(Default, Serialize, Deserialize)]
pub struct Answer {
    pub text: String,
    pub tokens: u64,
    pub tools: Vec<String>,
}

/// A line of the model's response.
#[derive(Serialize, Deserialize)]
pub enum Chunk {
    Token(String),
    End { tools: Vec<String> },
}

impl Provider {
    pub fn new<F>(send: impl Fn(Request<Body>) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
    {
        Self(Arc::new(move |request| Box::pin(send(request))))
    }

    pub fn http(address: &str) -> Self {
        let (client, origin) =
            (Client::builder(TokioExecutor::new()).build_http(), format!("http://{address}"));
        Self::new(move |mut request| {
            let (client, url) = (client.clone(), format!("{origin}{}", request.uri()));
            async move {
                *request.uri_mut() = url.parse()?;
                Ok(client.request(request).await?.map(Body::new))
            }
        })
    }

    /// Followers of the run get each token as it arrives.
    pub async fn complete(&self, step: Step, prompt: &str, results: &[String]) -> Result<Answer, Failure> {
        let body = self.post(&step, "/model", json!({"prompt": prompt, "results": results})).await?;
        let mut lines = StreamReader::new(body.into_data_stream().map_err(std::io::Error::other))
            .take(BODY_BYTES_MAX as u64)
            .lines();
        let mut answer = Answer::default();
        while let Some(line) = lines.next_line().await? {
            match serde_json::from_str(&line)? {
                Chunk::Token(token) => {
                    step.emit(&token).await?;
                    answer.text += &token;
                    answer.tokens += 1;
                }
                Chunk::End { tools } => return Ok(Answer { tools, ..answer }),
            }
        }
        Err("the stream was cut".into())
    }

    pub async fn call_tool(&self, step: Step, tool: &str) -> Result<String, Failure> {
        let body = self.post(&step, "/tool", json!(tool)).await?;
        Ok(String::from_utf8(to_bytes(body, BODY_BYTES_MAX).await?.into())?)
    }

    async fn post(&self, step: &Step, path: &str, body: Value) -> Result<Body, Failure> {
        let request = Request::post(path)
            .header(header::CONTENT_TYPE, "application/json")
            .header("idempotency-key", step.idempotency_key());
        let response = (self.0)(request.body(body.to_string().into())?).await?;
        let seconds = response
            .headers()
            .get(header::RETRY_AFTER)
            .and_then(|seconds| seconds.to_str().ok()?.parse().ok());
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            // A delay that the provider names does not count towards pausing the run.
            status @ StatusCode::TOO_MANY_REQUESTS => {
                Err(Failure::new(status).retry_after(Duration::from_secs(seconds.unwrap_or(1))))
            }
            // It has had no effect, so a resumed run uses a new idempotency key.
            status if status.is_client_error() => Err(Failure::refused(status)),
            status => Err(Failure::new(status)),
        }
    }
}

/// The result of a step may have 16 MiB.
const BODY_BYTES_MAX: usize = 8 << 20;
