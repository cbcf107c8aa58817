//! Takes a request to its endpoint, if it is listed and allowed.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::http::header::{ALLOW, CACHE_CONTROL, CONNECTION, X_CONTENT_TYPE_OPTIONS};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, Version};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use durable::Caller;
use durable::seams::hosting::HostingCaller;
use genserver::trace::{self, Trace, TraceContext};
use netkernel::host;
use tokio::sync::Semaphore;

use crate::api::{Action, Api, Authorize, Target};
use crate::endpoint::{Answer, Endpoint, Path};
use crate::int64::{self, Int64};
use crate::problem::{Cause, Executed, Problem};
use crate::request::{Bodies, Request};
use crate::serving::Draining;
use crate::{connections, idempotency, lists, openapi, query};

pub(crate) struct Dispatcher {
    api: Api,
    authorize: Box<Authorize>,
    streams: Arc<Semaphore>,
    bodies: Bodies,
}

impl Dispatcher {
    pub(crate) fn router(mut api: Api, authorize: Box<Authorize>) -> Router {
        openapi::add_document(&mut api);
        let streams = Arc::new(Semaphore::new(
            api.streams_max.min(connections::streams_max()).min(Semaphore::MAX_PERMITS),
        ));
        // A program may have its own routes at the paths that it does not list.
        let listed = lists::SECTIONS
            .into_iter()
            .filter(|section| api.endpoints.keys().any(|path| path.section() == *section));
        let mut router = Router::new().route("/openapi.json", any(respond));
        for section in ["servers", "workflows", "tasks"].into_iter().chain(listed) {
            router = router.route(&format!("/{section}/{{*rest}}"), any(respond));
        }
        if api.has_ready {
            router = router.route("/ready", get(ready).with_state(api.store.clone()));
        }
        router.with_state(Arc::new(Self { api, authorize, streams, bodies: Bodies::new() }))
    }

    async fn answer(&self, mut head: Parts, body: &mut Body) -> Answer {
        let (path, mut key) = Path::parse(&head.uri)?;
        let endpoints = self.api.endpoints.get(&path).ok_or_else(Problem::no_route)?;
        // axum removes the body of the answer.
        let method = if head.method == Method::HEAD { &Method::GET } else { &head.method };
        let Some(endpoint) = endpoints.iter().find(|endpoint| endpoint.method == method) else {
            return Ok(wrong_method(endpoints));
        };
        if endpoint.action == Action::List {
            key = lists::first_prefix(&head.uri)?;
        }
        let target = Target { action: endpoint.action, kind: path.kind(), key: &key, name: endpoint.name() };
        (self.authorize)(&head, &target).check(target.action)?;
        endpoint.check_parameters(&head.uri)?;
        let (body, _counted) = match endpoint.takes_report {
            true => Box::pin(self.bodies.read_report(&mut head, body)).await?,
            false => self.bodies.read(&head, body).await?,
        };
        let int64 = Int64::requested(&head.uri)?.unwrap_or(self.api.int64);
        let mut request = Request {
            head,
            key,
            body,
            timeout: self.api.timeout,
            wait_max: self.api.wait_max,
            streams: Arc::clone(&self.streams),
            idempotency_key: None,
            int64,
            shapes: Arc::clone(&endpoint.shapes),
        };
        request.idempotency_key = idempotency::key_of(&request, endpoint, &self.api.store).await?;
        let answer = match trace_of(&request.head.headers) {
            Some(trace) => {
                let name = format!("{} {path}", endpoint.method);
                trace::span(trace, &name, &request.key.clone(), (endpoint.serve)(request)).await
            }
            None => (endpoint.serve)(request).await,
        };
        if endpoint.action == Action::Describe {
            return answer;
        }
        int64::quote_response(answer.into_response(), int64, &endpoint.shapes).await
    }
}

async fn respond(State(dispatcher): State<Arc<Dispatcher>>, request: axum::extract::Request) -> Response {
    let (head, mut body) = request.into_parts();
    let is_http_1 = head.version <= Version::HTTP_11;
    // `authorize` and the types' own serde code are the user's.
    let answer = host::catch_panic("an HTTP request", pin!(dispatcher.answer(head, &mut body))).await;
    let mut response = answer.unwrap_or_else(|| Err(Problem::internal(Executed::Maybe))).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // `Serving` announces that for all routes, but `axum::serve` does not.
    if is_http_1 && !body.is_end_stream() {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// One shard is enough. Otherwise the loss of one would take every gateway out of its load balancer.
async fn ready(State(store): State<Caller>, head: Parts) -> Answer {
    query::check_known(&head.uri, &[])?;
    if head.extensions.get().is_some_and(|Draining(draining)| draining.is_cancelled()) {
        return Err(Problem::new(Cause::Unavailable, "the server is stopping"));
    }
    store.reach_any_shard(READY_WITHIN).await?;
    Ok(([(CACHE_CONTROL, "no-store")], "ready\n").into_response())
}

fn wrong_method(endpoints: &[Endpoint]) -> Response {
    let methods = endpoints.iter().map(|endpoint| match endpoint.method.as_str() {
        "GET" => "GET, HEAD",
        method => method,
    });
    let allowed = Vec::from_iter(methods).join(", ");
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

/// It outlasts most elections.
const READY_WITHIN: Duration = Duration::from_secs(2);
