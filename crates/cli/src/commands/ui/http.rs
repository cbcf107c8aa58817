//! The page's HTTP connections.

use std::convert::Infallible;

use clusterluck::netkernel::Connection;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;

/// A response with this status.
pub(super) fn said(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

/// Answers the one request of a connection.
pub(super) async fn connection<A>(accepted: Connection, respond: impl Fn(Request<Incoming>) -> A)
where
    A: Future<Output = Response<Full<Bytes>>>,
{
    let service = service_fn(move |request| {
        let response = respond(request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(tokio::io::join(accepted.read, accepted.write)), service)
        .await;
    if let Err(error) = served {
        tracing::debug!(error = error.to_string(), "an HTTP connection failed");
    }
}

/// The minimum that hyper allows.
const HEAD_BYTES_MAX: usize = 8_192;
