//! One method on one path: what serves it, and what describes it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use axum::http::{Method, Uri};
use axum::response::Response;
use netkernel::BoxFuture;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::api::Action;
use crate::int64::{Int64, Shapes};
use crate::openapi::Operation;
use crate::problem::{Cause, Problem};
use crate::query::{self, decode};
use crate::request::Request;

pub(crate) type Endpoints = BTreeMap<Path, Vec<Endpoint>>;
pub(crate) type Answer = Result<Response, Problem>;
type Describe = dyn Fn(&mut Operation<'_>) + Send + Sync;

pub(crate) struct Endpoint {
    pub(crate) method: Method,
    pub(crate) path: Path,
    pub(crate) action: Action,
    /// Its body has the result of a task, which is read by [`Bodies::read_report`](crate::request::Bodies::read_report).
    pub(crate) takes_report: bool,
    pub(crate) describe: Box<Describe>,
    /// From the OpenAPI document, once all endpoints are listed.
    pub(crate) shapes: Arc<Shapes>,
    /// The parameters that the document gives it in the query.
    pub(crate) parameters: Vec<String>,
    pub(crate) serve: Box<dyn Fn(Request) -> BoxFuture<'static, Answer> + Send + Sync>,
}

/// The decoded segments of a path, without its key: the section, the kind, and the rest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Path(Vec<String>);

impl Endpoint {
    pub(crate) fn new<F: Future<Output = Answer> + Send + 'static>(
        action: Action,
        path: &[&str],
        describe: impl Fn(&mut Operation<'_>) + Send + Sync + 'static,
        serve: impl Fn(Request) -> F + Send + Sync + 'static,
    ) -> Self {
        let method = match action {
            Action::Follow | Action::Read | Action::Describe | Action::List => Method::GET,
            Action::Start => Method::PUT,
            Action::Call | Action::Signal | Action::Cancel | Action::Work => Method::POST,
        };
        Self {
            method,
            path: Path::of(path),
            action,
            takes_report: false,
            describe: Box::new(describe),
            shapes: Arc::default(),
            parameters: Vec::new(),
            serve: Box::new(move |request| Box::pin(serve(request))),
        }
    }

    pub(crate) fn check_parameters(&self, uri: &Uri) -> Result<(), Problem> {
        if uri.query().is_none() {
            return Ok(());
        }
        let mut known = Vec::from_iter(self.parameters.iter().map(String::as_str));
        let key = uri.path().split('/').nth(KEY_AT + 1).filter(|_| self.path.has_key());
        if key.map(decode).transpose()?.as_deref() == Some(KEY_IN_QUERY) {
            known.push(KEY);
        }
        known.push(Int64::PARAMETER);
        query::check_known(uri, &known)
    }

    /// As [`Target::name`](crate::Target::name).
    pub(crate) fn name(&self) -> &str {
        let has_name =
            self.path.section() == "servers" || matches!(self.action, Action::Signal | Action::List);
        self.path.0.iter().skip(KEY_AT).next_back().filter(|_| has_name).map_or("", String::as_str)
    }
}

impl Path {
    pub(crate) fn of(segments: &[&str]) -> Self {
        Self(segments.iter().map(ToString::to_string).collect())
    }

    /// Returns the key too, which is empty in a section without keys.
    pub(crate) fn parse(uri: &Uri) -> Result<(Self, String), Problem> {
        let mut path = Self(uri.path().split('/').skip(1).map(decode).collect::<Result<_, _>>()?);
        if !path.has_key() {
            return Ok((path, String::new()));
        }
        if path.0.len() <= KEY_AT {
            return Err(Problem::no_route());
        }
        let mut key = path.0.remove(KEY_AT);
        if key == KEY_IN_QUERY {
            key = query::one(uri, KEY)?.ok_or_else(|| {
                Problem::new(
                    Cause::InvalidRequest,
                    "`-` in the path stands for the parameter `key`, which is missing",
                )
            })?;
        }
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(Problem::new(Cause::InvalidRequest, format!("a key has 1 to {KEY_BYTES_MAX} bytes")));
        }
        Ok((path, key))
    }

    pub(crate) fn has_key(&self) -> bool {
        matches!(self.section(), "servers" | "workflows")
    }

    pub(crate) fn section(&self) -> &str {
        self.0.first().map_or("", String::as_str)
    }

    pub(crate) fn kind(&self) -> &str {
        self.0.get(1).map_or("", String::as_str)
    }
}

/// As a template of OpenAPI.
impl fmt::Display for Path {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, segment) in self.0.iter().enumerate() {
            write!(formatter, "/{}", utf8_percent_encode(segment, RESERVED))?;
            if self.has_key() && place + 1 == KEY_AT {
                formatter.write_str("/{key}")?;
            }
        }
        Ok(())
    }
}

const KEY_AT: usize = 2;
pub(crate) const KEY: &str = "key";
/// In place of a key, it refers to the parameter [`KEY`].
pub(crate) const KEY_IN_QUERY: &str = "-";
/// That of the store, also for idempotency keys.
pub(crate) const KEY_BYTES_MAX: usize = 255;
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
