//! The list of what can be reached, and by whom.

use std::fmt;
use std::time::Duration;

use axum::Router;
use axum::http::request::Parts;
use durable::Caller;
use thiserror::Error;

use crate::dispatch::Dispatcher;
use crate::endpoint::{Endpoint, Endpoints};

/// Lists the servers, logs, workflows and tasks of an HTTP API, in any order.
#[must_use = "nothing is served without its router"]
pub struct Api {
    pub(crate) store: Caller,
    pub(crate) endpoints: Endpoints,
    pub(crate) title: (String, String),
    pub(crate) timeout: Duration,
    pub(crate) streams_max: usize,
    mistake: Option<ListError>,
}

/// An [`Api`] that knows who may use it.
#[must_use = "nothing is served without its router"]
pub struct Authorized {
    api: Api,
    authorize: Box<Authorize>,
}

pub(crate) type Authorize = dyn Fn(&Parts, &Target<'_>) -> bool + Send + Sync;

/// What a request wants, for [`Api::authorize`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target<'a> {
    /// What it would do.
    pub action: Action,
    /// The name of the server, workflow or task. It is empty for [`Action::Describe`].
    pub kind: &'a str,
    /// Decoded, exactly as the store gets it. It is empty for [`Action::Work`] and [`Action::Describe`].
    pub key: &'a str,
    /// The method, log or signal. It is empty for the other actions.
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
    /// Read the status, view, result or progress of a run.
    Read,
    /// Send a signal to a run.
    Signal,
    /// Cancel a run.
    Cancel,
    /// Take and finish tasks. **A worker gets the inputs of all tenants.**
    Work,
    /// Read `openapi.json`.
    Describe,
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

    /// Serves only the requests for which `allows` is true, and answers others with 403. It runs before the body is read, and must not block.
    ///
    /// Verify a token in middleware, and pass its user on as an extension of the request. Compare a prefix of the key together with its
    /// separator, or the tenant `acme` also gets the keys of `acme2`.
    pub fn authorize(
        self,
        allows: impl Fn(&Parts, &Target<'_>) -> bool + Send + Sync + 'static,
    ) -> Authorized {
        Authorized { api: self, authorize: Box::new(allows) }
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

    pub(crate) fn reject(&mut self, reason: String) {
        self.mistake.get_or_insert(ListError { reason });
    }
}

impl Authorized {
    /// The routes below `/servers`, `/workflows` and `/tasks`, and `/openapi.json`. Nest or merge them into your own.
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
