//! Takes a request to its endpoint, if it is listed and allowed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::header::{ALLOW, CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use genserver::trace::{self, Trace, TraceContext};
use netkernel::host;
use tokio::sync::Semaphore;

use crate::api::{Action, Api, Authorize, Target};
use crate::endpoint::{Answer, Endpoint, Endpoints, Path};
use crate::problem::{Cause, Executed, Problem};
use crate::request::{Bodies, Request};
use crate::{connections, openapi};

pub(crate) struct Dispatcher {
    endpoints: Endpoints,
    authorize: Box<Authorize>,
    timeout: Duration,
    streams: Arc<Semaphore>,
    bodies: Bodies,
}

impl Dispatcher {
    pub(crate) fn router(mut api: Api, authorize: Box<Authorize>) -> Router {
        api.add(openapi::endpoint(&api));
        let streams = Arc::new(Semaphore::new(
            api.streams_max.min(connections::streams_max()).min(Semaphore::MAX_PERMITS),
        ));
        let dispatcher = Self {
            endpoints: api.endpoints,
            authorize,
            timeout: api.timeout,
            streams,
            bodies: Bodies::new(),
        };
        let paths = ["/servers/{*rest}", "/workflows/{*rest}", "/tasks/{*rest}", "/openapi.json"];
        paths
            .into_iter()
            .fold(Router::new(), |router, path| router.route(path, any(respond)))
            .with_state(Arc::new(dispatcher))
    }

    async fn answer(&self, request: axum::extract::Request) -> Answer {
        let (head, body) = request.into_parts();
        let (path, key) = Path::parse(head.uri.path())?;
        let endpoints = self.endpoints.get(&path).ok_or_else(Problem::no_route)?;
        let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.method == head.method) else {
            return Ok(wrong_method(endpoints));
        };
        let target = Target { action: endpoint.action, kind: path.kind(), key: &key, name: endpoint.name() };
        if !(self.authorize)(&head, &target) {
            let detail = match target.action {
                Action::Describe => {
                    "this caller may not read the description: `authorize` must allow `Action::Describe`"
                }
                _ => "this caller may not do that",
            };
            return Err(Problem::new(Cause::Forbidden, detail));
        }
        let (body, _counted) = self.bodies.read(&head, body).await?;
        let trace = trace_of(&head.headers);
        let request = Request { head, key, body, timeout: self.timeout, streams: Arc::clone(&self.streams) };
        match trace {
            Some(trace) => {
                trace::span(
                    trace,
                    &format!("{} {path}", endpoint.method),
                    &request.key.clone(),
                    (endpoint.serve)(request),
                )
                .await
            }
            None => (endpoint.serve)(request).await,
        }
    }
}

async fn respond(State(dispatcher): State<Arc<Dispatcher>>, request: axum::extract::Request) -> Response {
    // `authorize` and the types' own serde code are the user's.
    let answer = host::catch_panic("an HTTP request", pin!(dispatcher.answer(request))).await;
    let mut response = answer.unwrap_or_else(|| Err(Problem::internal(Executed::Maybe))).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn wrong_method(endpoints: &[Endpoint]) -> Response {
    let allowed = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.method.as_str())).join(", ");
    let problem = Problem::new(Cause::WrongMethod, format!("this path takes {allowed}"));
    ([(ALLOW, allowed)], problem).into_response()
}

/// As W3C Trace Context asks, a malformed header is ignored, and a later version may have further parts.
fn trace_of(headers: &HeaderMap) -> Option<Trace> {
    let mut parts = headers.get("traceparent")?.to_str().ok()?.split('-');
    let [version] = hexadecimal(parts.next()?)?;
    let trace_id = hexadecimal(parts.next()?)?;
    let span_id = hexadecimal(parts.next()?)?;
    let [flags] = hexadecimal(parts.next()?)?;
    if version == u8::MAX || (version == 0 && parts.next().is_some()) {
        return None;
    }
    let states = Vec::from_iter(headers.get_all("tracestate").iter().filter_map(|state| state.to_str().ok()));
    Some(Trace::new(Some(TraceContext::new(trace_id, span_id, flags)?), &states.join(",")))
}

fn hexadecimal<const N: usize>(text: &str) -> Option<[u8; N]> {
    if text.len() != 2 * N || !text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    u128::from_str_radix(text, 16).ok()?.to_be_bytes().last_chunk().copied()
}
