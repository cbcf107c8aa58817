//! Serves a node's metrics and its probes over HTTP: `/metrics` for Prometheus, `/ready` and `/live` for an orchestrator.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use control::process::Acceptor;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use netkernel::{Address, BoxFuture, Connection};
use tokio::sync::oneshot;

use crate::cluster::Cluster;

/// An HTTP server for `/metrics`, `/ready` and `/live`. Anyone who reaches it can read them.
///
/// [`Cluster::run_until_signal`] runs one. This is for a program that handles signals itself.
#[derive(Debug)]
pub struct Exporter(Acceptor);

impl Exporter {
    /// Listens at `address`; port 0 takes any free port.
    ///
    /// # Errors
    ///
    /// The system refuses the address.
    pub async fn bind(address: &Address) -> io::Result<Self> {
        Ok(Self(Acceptor::bind(address, SERVED_WITHIN).await?))
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> Address {
        self.0.address()
    }

    /// Serves requests, and never completes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future closes all connections.
    pub async fn serve(&mut self, cluster: &Cluster) {
        self.0.serve(|connection| serve_boxed(connection, Some(cluster.clone()))).await;
    }

    /// Serves requests until a node has started: `/live` with 200, and the others with 503. A large store may take minutes to verify
    /// its files, and an orchestrator would take a silent node for dead.
    pub async fn serve_during<T>(&mut self, starting: impl Future<Output = T>) -> T {
        netkernel::host::select! {
            biased;
            started = starting => started,
            () = self.0.serve(|connection| serve_boxed(connection, None)) => unreachable!("it never completes"),
        }
    }

    /// Like [`serve_during`](Self::serve_during), and frees the address afterwards. If the address is in use, it serves nothing.
    #[cfg(feature = "durable")]
    pub(crate) async fn during<T>(address: Option<Address>, starting: impl Future<Output = T>) -> T {
        if let Some(address) = address
            && let Ok(mut exporter) = Self::bind(&address).await
        {
            return exporter.serve_during(starting).await;
        }
        starting.await
    }

    /// Starts an app, and answers the probes as [during its start](Self::serve_during) until its program
    /// [takes the listener](Cluster::exporter). If the address is taken, the program learns that then.
    #[cfg(feature = "durable")]
    pub(crate) async fn start_app<E>(
        address: Option<Address>,
        starting: impl Future<Output = Result<Cluster, E>>,
    ) -> Result<Cluster, E> {
        let Some(address) = address else { return starting.await };
        let Ok(mut exporter) = Self::bind(&address).await else { return starting.await };
        let cluster = exporter.serve_during(starting).await?;
        let (holder, wanted) = oneshot::channel();
        cluster.with_settings(|settings| settings.holder = Some(holder));
        cluster.run(async move {
            if let Ok(taker) = exporter.serve_during(wanted).await {
                let _unless_cancelled = taker.send(exporter);
            }
        });
        Ok(cluster)
    }
}

/// Asks the task that answers an app's probes for its listener.
pub(super) type Holder = oneshot::Sender<oneshot::Sender<Exporter>>;

impl Cluster {
    /// The exporter at the address of [`metrics_listen`](crate::Builder::metrics_listen), if there is one, for a program that handles
    /// signals itself. An app listens there from its start on, so it cannot [bind](Exporter::bind) that address.
    ///
    /// # Errors
    ///
    /// The system refuses the address.
    pub async fn exporter(&self) -> io::Result<Option<Exporter>> {
        let (address, holder) =
            self.with_settings(|settings| (settings.metrics_listen.clone(), settings.holder.take()));
        let (taker, taken) = oneshot::channel();
        drop(holder.map(move |holder| holder.send(taker)));
        match (taken.await, address) {
            (Ok(exporter), _) => Ok(Some(exporter)),
            (Err(_), Some(address)) => Exporter::bind(&address).await.map(Some),
            (Err(_), None) => Ok(None),
        }
    }
}

/// An `async fn` is compiled in the crate that awaits it. The box keeps hyper out of each program's build.
fn serve_boxed(connection: Connection, cluster: Option<Cluster>) -> BoxFuture<'static, ()> {
    Box::pin(serve(connection, cluster))
}

/// `cluster` is `None` while the node starts.
async fn serve(Connection { read, write, .. }: Connection, cluster: Option<Cluster>) {
    let service =
        service_fn(|request| async { Ok::<_, Infallible>(respond(request, cluster.as_ref()).await) });
    let mut http = http1::Builder::new();
    let http = http.keep_alive(false).max_buf_size(HEAD_BYTES_MAX);
    if let Err(error) = http.serve_connection(TokioIo::new(tokio::io::join(read, write)), service).await {
        tracing::debug!(error = error.to_string(), "an HTTP connection failed");
    }
}

async fn respond(request: Request<Incoming>, cluster: Option<&Cluster>) -> Response<Full<Bytes>> {
    let (status, content_type, body) = match (request.uri().path(), cluster) {
        // For a HEAD request, hyper omits the body.
        ("/metrics" | "/ready" | "/live", _) if ![Method::GET, Method::HEAD].contains(request.method()) => {
            let mut response = response_of(StatusCode::METHOD_NOT_ALLOWED, "");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        ("/metrics" | "/ready", None) => (
            StatusCode::SERVICE_UNAVAILABLE,
            TEXT,
            "the node is starting, and may be verifying its files\n".to_owned(),
        ),
        ("/metrics", Some(cluster)) => (StatusCode::OK, OPEN_METRICS, cluster.render_metrics().await),
        ("/live", Some(cluster)) if cluster.servers().panics().failure().is_some() => {
            (StatusCode::SERVICE_UNAVAILABLE, TEXT, "the node has lost a task: restart it\n".to_owned())
        }
        // The node shares this runtime, so an answer proves that it is running. A restart fixes no other fault.
        ("/live", _) => (StatusCode::OK, TEXT, "live\n".to_owned()),
        ("/ready", Some(cluster)) => match cluster.health().await {
            health if health.is_ready() => (StatusCode::OK, TEXT, "ready\n".to_owned()),
            health => (StatusCode::SERVICE_UNAVAILABLE, TEXT, health.obstacles.join("\n") + "\n"),
        },
        _ => (
            StatusCode::NOT_FOUND,
            TEXT,
            "the metrics are at /metrics, the probes at /ready and /live\n".to_owned(),
        ),
    };
    let mut response = response_of(status, body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

fn response_of(status: StatusCode, body: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body.into()));
    *response.status_mut() = status;
    response
}

/// The least that hyper allows.
const HEAD_BYTES_MAX: usize = 8_192;
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
/// A client that takes longer to send its request and read the response wastes a connection slot.
const SERVED_WITHIN: Duration = Duration::from_secs(10);
