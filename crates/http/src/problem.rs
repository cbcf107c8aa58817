//! Errors as problem documents of RFC 9457. They never have a text of the store, which may name a node, a path or a panic.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::UNIX_EPOCH;

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use netkernel::input::quote::shortened;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;

/// Why a request has failed.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Problem {
    pub(crate) status: u16,
    pub(crate) title: &'static str,
    pub(crate) code: Cause,
    /// For people.
    pub(crate) detail: String,
    pub(crate) executed: Executed,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub(crate) error: Option<Box<RawValue>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
#[cfg_attr(not(feature = "workflow"), expect(dead_code, reason = "some are about runs"))]
pub(crate) enum Cause {
    InvalidRequest,
    MalformedJson,
    InvalidValue,
    Unauthenticated,
    Forbidden,
    NoRoute,
    NoRun,
    NotFound,
    WrongMethod,
    TooSlow,
    AlreadyExists,
    Conflict,
    IdempotencyKeyReused,
    InputDiffers,
    RunEnded,
    RunExpired,
    NoResult,
    TooLarge,
    WrongContentType,
    HandlerError,
    Internal,
    Overloaded,
    Unavailable,
    OutcomeUnknown,
}

/// Whether the request was executed. The status says whether to retry: do so after 503 and 504, with the same idempotency key, and never after 409.
#[derive(Debug, Clone, Copy, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub(crate) enum Executed {
    No,
    Maybe,
    Yes,
}

impl Cause {
    fn status(self) -> StatusCode {
        match self {
            Self::InvalidRequest | Self::MalformedJson | Self::InvalidValue => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NoRoute | Self::NoRun | Self::NotFound => StatusCode::NOT_FOUND,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::TooSlow => StatusCode::REQUEST_TIMEOUT,
            Self::AlreadyExists
            | Self::Conflict
            | Self::IdempotencyKeyReused
            | Self::InputDiffers
            | Self::RunEnded
            | Self::RunExpired
            | Self::NoResult => StatusCode::CONFLICT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::WrongContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::HandlerError => StatusCode::UNPROCESSABLE_ENTITY,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::Overloaded | Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::OutcomeUnknown => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}

impl Problem {
    /// Of a request that was not executed.
    pub(crate) fn new(code: Cause, detail: impl Into<String>) -> Self {
        let title = code.status().canonical_reason().unwrap_or_default();
        Self {
            status: code.status().as_u16(),
            title,
            code,
            detail: detail.into(),
            executed: Executed::No,
            error: None,
        }
    }

    pub(crate) fn no_route() -> Self {
        Self::new(
            Cause::NoRoute,
            "this path is not listed; if a key has a slash, write `-` in its place and add `?key=<key>`, because a proxy may decode `%2F`",
        )
    }

    /// In a route of the program's own, the key may be one that the client must not learn.
    pub(crate) fn not_found() -> Self {
        Self::new(Cause::NotFound, "the key does not exist")
    }

    /// The reason is about the client's own JSON.
    pub(crate) fn invalid_value(reason: impl fmt::Display) -> Self {
        Self::new(Cause::InvalidValue, shortened(&reason.to_string()))
    }

    pub(crate) fn of_handler(error: Box<RawValue>) -> Self {
        Self {
            error: Some(error),
            executed: Executed::Yes,
            ..Self::new(Cause::HandlerError, "the handler has returned an error")
        }
    }

    pub(crate) fn internal(executed: Executed) -> Self {
        Self {
            executed,
            ..Self::new(Cause::Internal, "the request has failed, and the server's log says why")
        }
    }

    /// The leader has rejected what this build has accepted.
    pub(crate) fn rejected_by_leader(error: &dyn fmt::Display) -> Self {
        Self::new(
            Cause::Unavailable,
            "the cluster does not accept this request now, and the server's log says why",
        )
        .logging(error)
    }

    pub(crate) fn logging(self, error: &dyn fmt::Display) -> Self {
        tracing::warn!(status = self.status, error = error.to_string(), "an HTTP request has failed");
        self
    }

    pub(crate) fn is_fault_of_client(&self) -> bool {
        self.code.status().is_client_error()
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("it has only texts, a number and JSON")
    }
}

impl From<netkernel::Executed> for Executed {
    fn from(executed: netkernel::Executed) -> Self {
        match executed {
            netkernel::Executed::No => Self::No,
            netkernel::Executed::Maybe => Self::Maybe,
            netkernel::Executed::Yes => Self::Yes,
        }
    }
}

impl From<durable::Error> for Problem {
    fn from(error: durable::Error) -> Self {
        use durable::Error;

        if matches!(error, Error::Unavailable { .. } | Error::Unknown { .. }) && is_time_to_warn() {
            tracing::warn!(error = error.to_string(), "the store fails HTTP requests");
        } else {
            tracing::debug!(error = error.to_string(), "the store has failed an HTTP request");
        }
        let executed = error.executed().into();
        let problem = match error {
            Error::Unavailable { .. } => Self::new(Cause::Unavailable, "the store is unavailable"),
            Error::Unknown { .. } => Self::new(Cause::OutcomeUnknown, "the store has not answered in time"),
            Error::Overloaded => Self::new(Cause::Overloaded, "too many requests wait for this key"),
            Error::IndexIncomplete { .. } => Self::new(Cause::Unavailable, "the index is being built"),
            Error::TooLarge { .. } => Self::new(Cause::TooLarge, error.to_string()),
            Error::IdempotencyKeyReused => Self::new(Cause::IdempotencyKeyReused, error.to_string()),
            Error::NotFound { .. } => Self::not_found(),
            Error::AlreadyExists { .. } => Self::new(Cause::AlreadyExists, "the key already exists"),
            Error::Conflict { .. } => Self::new(Cause::Conflict, "the register has another version"),
            Error::Invalid { .. } | Error::UnknownKind { .. } => Self::rejected_by_leader(&error),
            _ => Self::internal(executed).logging(&error),
        };
        Self { executed, ..problem }
    }
}

/// Once in each period of ten seconds, because an outage would flood the log.
pub(crate) fn is_time_to_warn() -> bool {
    static WARNED: AtomicU64 = AtomicU64::new(0);
    let period = netkernel::host::time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 10;
    WARNED.swap(period, Ordering::Relaxed) != period
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut response = (self.code.status(), [(CONTENT_TYPE, MEDIA_TYPE)], self.to_json()).into_response();
        if self.code.status() == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        if self.code == Cause::Unauthenticated {
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// A successful answer.
pub(crate) fn json(text: String) -> Response {
    ([(CONTENT_TYPE, HeaderValue::from_static("application/json"))], text).into_response()
}

pub(crate) fn to_json(value: &impl Serialize) -> Result<String, Problem> {
    values::json::to_string(value).map_err(|error| Problem::internal(Executed::Yes).logging(&error))
}

pub(crate) const MEDIA_TYPE: &str = "application/problem+json";
