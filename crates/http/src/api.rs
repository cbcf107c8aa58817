//! The list of what can be reached, and by whom.

use std::fmt;
use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use durable::Caller;
use thiserror::Error;

use crate::access::{Access, Scheme};
use crate::dispatch::Dispatcher;
use crate::endpoint::{Endpoint, Endpoints};
use crate::int64::Int64;

/// Lists the servers, logs, workflows and tasks of an HTTP API, in any order.
#[must_use = "nothing is served without its router"]
pub struct Api {
    pub(crate) store: Caller,
    pub(crate) endpoints: Endpoints,
    pub(crate) title: (String, String),
    pub(crate) timeout: Duration,
    pub(crate) streams_max: usize,
    pub(crate) wait_max: Duration,
    pub(crate) int64: Int64,
    pub(crate) schemes: Vec<Scheme>,
    pub(crate) has_ready: bool,
    mistake: Option<ListError>,
}

/// An [`Api`] that knows who may use it.
#[must_use = "nothing is served without its router"]
pub struct Authorized {
    api: Api,
    authorize: Box<Authorize>,
}

pub(crate) type Authorize = dyn Fn(&Parts, &Target<'_>) -> Access + Send + Sync;

/// What a request wants, for [`Api::authorize`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target<'a> {
    /// What it would do.
    pub action: Action,
    /// The name of the server, workflow or task. It is empty for [`Action::Describe`].
    pub kind: &'a str,
    /// Decoded, exactly as the store gets it. It is empty for [`Action::Work`] and [`Action::Describe`].
    ///
    /// For [`Action::List`] it is the first `prefix`, such as a tenant. **It is empty if the request lists the whole index.**
    pub key: &'a str,
    /// The method, collection, signal or index. It is empty for a scan of states, and for the other actions.
    pub name: &'a str,
}

/// What a request would do with its [`Target`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Action {
    /// Call a method of a server.
    Call,
    /// Follow a log of a server.
    Follow,
    /// Start a run.
    Start,
    /// Read the status, view, result or progress of a run, or the rows of a server's map.
    Read,
    /// Send a signal to a run.
    Signal,
    /// Cancel a run.
    Cancel,
    /// Take and finish tasks. **A worker gets the inputs of all tenants.**
    Work,
    /// Read `openapi.json`.
    Describe,
    /// Read a page of an index or a scan, or count its rows. Unless [`Target::key`] is empty, it is the first element of each listed
    /// value. In a scan, each listed key begins with it and a slash.
    List,
}

/// An [`Api`] lists something that cannot be served.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the HTTP API is invalid: {reason}")]
#[non_exhaustive]
pub struct ListError {
    /// The first mistake.
    pub reason: String,
}

impl Api {
    /// An API that lists nothing yet. It calls the store through this node or client.
    pub fn new(store: &Caller) -> Self {
        Self {
            store: store.clone(),
            endpoints: Endpoints::new(),
            title: ("API".to_owned(), "1".to_owned()),
            timeout: TIMEOUT,
            streams_max: STREAMS_MAX,
            wait_max: WAIT_MAX,
            int64: Int64::Safe,
            schemes: Vec::new(),
            has_ready: false,
            mistake: None,
        }
    }

    /// Its title and its version in `openapi.json`.
    pub fn title(mut self, title: impl Into<String>, version: impl Into<String>) -> Self {
        self.title = (title.into(), version.into());
        self
    }

    /// How long a call, start, signal or cancellation is retried in the cluster. Default 5 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// How many streams and waits for a result may be open at once. Default 10,000. A low hard limit of open files allows fewer.
    pub fn streams(mut self, limit: usize) -> Self {
        self.streams_max = limit;
        self
    }

    /// How long a request may wait for the result of a run, or for a page of an index. Default 45 s.
    ///
    /// A longer `wait` ends with 202 after this time. Keep it 10 s below the read timeout of your proxy.
    pub fn longest_wait(mut self, limit: Duration) -> Self {
        self.wait_max = limit;
        self
    }

    /// Writes all integers of 64 bits or more as strings, and `openapi.json` describes them so. By default only those are strings that JavaScript would round.
    ///
    /// A request overrides this with `?int64=safe` or `?int64=number`. Its body may have either form.
    pub fn int64_as_strings(mut self) -> Self {
        self.int64 = Int64::String;
        self
    }

    /// Adds a security scheme to `openapi.json`, so that generated clients send credentials. Your middleware verifies them.
    pub fn security(mut self, scheme: Scheme) -> Self {
        self.schemes.push(scheme);
        self
    }

    /// Lists `GET /ready`, which a load balancer may call without authorization.
    ///
    /// It answers 200, or 503 while the server [drains](crate::Serving::drain) or reaches no shard within 2 s.
    pub fn ready(mut self) -> Self {
        self.has_ready = true;
        self
    }

    /// Serves only the requests for which `allows` is true, and answers others with 403. It runs before the body is read, and must not block.
    ///
    /// Verify a token in middleware, and pass its user on as an extension of the request. Compare a prefix of the key together with its
    /// separator, or the tenant `acme` also gets the keys of `acme2`.
    pub fn authorize(
        self,
        allows: impl Fn(&Parts, &Target<'_>) -> bool + Send + Sync + 'static,
    ) -> Authorized {
        self.access(move |request, target| allows(request, target).into())
    }

    /// Like [`authorize`](Self::authorize), and it can also answer 401 to a caller without valid credentials.
    pub fn access(
        self,
        decide: impl Fn(&Parts, &Target<'_>) -> Access + Send + Sync + 'static,
    ) -> Authorized {
        Authorized { api: self, authorize: Box::new(decide) }
    }

    /// Lets anyone who reaches the router use all that is listed, with any key.
    pub fn allow_anyone(self) -> Authorized {
        self.authorize(|_, _| true)
    }

    pub(crate) fn add(&mut self, endpoint: Endpoint) {
        let same_path = self.endpoints.entry(endpoint.path.clone()).or_default();
        same_path.retain(|other| other.method != endpoint.method);
        same_path.push(endpoint);
    }

    /// Whether its method and path are taken.
    pub(crate) fn has(&self, endpoint: &Endpoint) -> bool {
        self.endpoints.get(&endpoint.path).into_iter().flatten().any(|other| other.method == endpoint.method)
    }

    pub(crate) fn reject(&mut self, reason: String) {
        self.mistake.get_or_insert(ListError { reason });
    }
}

impl Authorized {
    /// The routes below `/servers`, `/workflows` and `/tasks`, and `/openapi.json`. Nest or merge them into your own.
    ///
    /// It has `/indexes`, `/scans`, `/views` and `/ready` only if they are listed.
    ///
    /// # Errors
    ///
    /// [`ListError`]
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Result<Router<S>, ListError> {
        match self.api.mistake {
            Some(mistake) => Err(mistake),
            None => Ok(Dispatcher::router(self.api, self.authorize).with_state(())),
        }
    }
}

impl fmt::Debug for Api {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.endpoints.keys().map(ToString::to_string)).finish()
    }
}

impl fmt::Debug for Authorized {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Authorized").field(&self.api).finish()
    }
}

/// As for any durable call.
const TIMEOUT: Duration = Duration::from_secs(5);
/// It leaves connections for calls.
const STREAMS_MAX: usize = 10_000;
/// nginx and most load balancers count a server as failed after a silent minute.
const WAIT_MAX: Duration = Duration::from_secs(45);
