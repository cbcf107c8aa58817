//! One connection, and the time that it may spend in each stage.
//!
//! hyper has one timeout for an idle connection and for the head of a request, and sends no answer after it.

use std::convert::Infallible;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Request};
use http_body_util::BodyExt;
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use netkernel::host;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;
use tower_service::Service;

use crate::connections::{Activity, Spare, Stage};
use crate::problem::{Cause, MEDIA_TYPE, Problem};
use crate::serving::Draining;

pub(crate) struct Shared {
    pub(crate) router: Router,
    pub(crate) draining: Draining,
}

pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// A socket that notes what its client does. Clones share it.
#[derive(Clone)]
struct Watched {
    state: Arc<Mutex<State>>,
    activity: Arc<Activity>,
}

struct State {
    socket: Box<dyn Socket>,
    /// Since when the client has read nothing.
    stalled: Option<Instant>,
}

/// The connection is idle when it is dropped.
struct Responding(Watched);

/// The body of a request. Unless it is read to its end, hyper may close the connection after the answer, and does not announce that.
struct RequestBody {
    body: Incoming,
    is_read: Arc<AtomicBool>,
}

pub(crate) async fn serve(
    socket: Box<dyn Socket>,
    peer: impl Clone + Send + Sync + 'static,
    activity: Arc<Activity>,
    shared: &Shared,
) {
    let mut socket = Watched { state: Arc::new(Mutex::new(State { socket, stalled: None })), activity };
    let has_expired = host::select! {
        biased;
        () = respond(&socket, peer, shared) => false,
        () = socket.expired() => true,
    };
    // After an upgrade, such as to a WebSocket, its route has the socket.
    if Arc::strong_count(&socket.state) == 1 {
        let _the_client_may_be_gone = tokio::time::timeout(LINGER, socket.close(has_expired)).await;
    }
}

async fn respond(socket: &Watched, peer: impl Clone + Send + Sync + 'static, shared: &Shared) {
    let is_used = AtomicBool::new(false);
    let is_read = &Arc::new(AtomicBool::new(false));
    let service = service_fn(|request: Request<Incoming>| {
        is_used.store(true, Ordering::Relaxed);
        is_read.store(request.body().is_end_stream(), Ordering::Relaxed);
        let mut request = request.map(|body| RequestBody { body, is_read: Arc::clone(is_read) });
        *socket.activity.stage() = Stage::Responding;
        let responding = Responding(socket.clone());
        request.extensions_mut().insert(shared.draining.clone());
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        let is_spare = socket.activity.is_spare;
        if is_spare {
            request.extensions_mut().insert(Spare);
            request.extensions_mut().remove::<OnUpgrade>();
        }
        let response = shared.router.clone().call(request);
        async move {
            let mut response = response.await?;
            if is_spare || shared.draining.0.is_cancelled() || !is_read.load(Ordering::Relaxed) {
                response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response.map(|body| {
                body.map_err(move |error| {
                    let _ends_with_the_body = &responding;
                    error
                })
            }))
        }
    });
    let connection = http1::Builder::new()
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(socket.clone()), service);
    let mut connection = pin!(connection.with_upgrades());
    let ended = host::select! {
        biased;
        ended = connection.as_mut() => ended,
        () = socket.activity.closing.cancelled() => {
            // hyper would wait for the rest of the head, while the server needs the room.
            if !shared.draining.0.is_cancelled() && socket.activity.is_silent_in_head() {
                return;
            }
            // Its client has just connected, and would not repeat a `POST`.
            if shared.draining.0.is_cancelled()
                && !is_used.load(Ordering::Relaxed)
                && tokio::time::timeout(FIRST_REQUEST_WITHIN, connection.as_mut()).await.is_ok()
            {
                return;
            }
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(error = error.to_string(), "an HTTP connection failed");
    }
}

impl Watched {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// It looks again after the shortest limit, so a request costs no timer.
    async fn expired(&self) {
        loop {
            let deadline = self.deadline();
            if deadline <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    }

    /// Closing with unread bytes would reset the connection, and the client could lose its answer.
    async fn close(&mut self, has_expired: bool) -> io::Result<()> {
        let is_in_head = matches!(*self.activity.stage(), Stage::Head(_));
        if has_expired && is_in_head && self.lock().stalled.is_none() {
            let problem = Problem::new(
                Cause::TooSlow,
                format!("the request's head has not arrived within {HEAD_WITHIN:?}"),
            )
            .to_json();
            let headers = format!(
                "connection: close\r\ncontent-type: {MEDIA_TYPE}\r\ncontent-length: {}",
                problem.len()
            );
            self.write_all(format!("HTTP/1.1 408 Request Timeout\r\n{headers}\r\n\r\n{problem}").as_bytes())
                .await?;
        }
        self.shutdown().await?;
        tokio::io::copy(self, &mut tokio::io::sink()).await.map(drop)
    }

    fn write<T>(&self, write: impl FnOnce(Pin<&mut Box<dyn Socket>>) -> Poll<T>) -> Poll<T> {
        let state = &mut *self.lock();
        let written = write(Pin::new(&mut state.socket));
        state.stalled = written.is_pending().then(|| state.stalled.unwrap_or_else(Instant::now));
        written
    }

    fn deadline(&self) -> Instant {
        let of_stage = match *self.activity.stage() {
            Stage::Idle(since) => Some(since + IDLE_MAX),
            Stage::Head(since) => Some(since + HEAD_WITHIN),
            Stage::Responding => None,
        };
        of_stage
            .into_iter()
            .chain(self.lock().stalled.map(|since| since + STALL_MAX))
            .fold(Instant::now() + HEAD_WITHIN, Instant::min)
    }
}

impl Drop for Responding {
    fn drop(&mut self) {
        *self.0.activity.stage() = Stage::Idle(Instant::now());
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() || self.body.is_end_stream() {
            self.is_read.store(true, Ordering::Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.lock().socket).poll_read(context, buffer);
        let mut stage = self.activity.stage();
        if read.is_ready() && matches!(*stage, Stage::Idle(_)) {
            *stage = Stage::Head(Instant::now());
        }
        read
    }
}

impl AsyncWrite for Watched {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Self::write(&self, |socket| socket.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Self::write(&self, |socket| socket.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_shutdown(context)
    }
}

const HEAD_WITHIN: Duration = Duration::from_secs(10);
const STALL_MAX: Duration = Duration::from_secs(30);
/// Load balancers keep a connection for up to ten minutes, and fail a request if the server closes it first.
const IDLE_MAX: Duration = Duration::from_secs(660);
/// A request follows its handshake at once.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_millis(250);
const LINGER: Duration = Duration::from_millis(500);
/// In each direction. It also limits the head of a request.
const BUFFER_BYTES_MAX: usize = 64 << 10;
