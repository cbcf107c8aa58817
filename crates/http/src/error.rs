//! The error of a route that a program writes itself.

use std::fmt;

use axum::response::{IntoResponse, Response};
use durable::Refused;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::access::Access;
use crate::api::Action;
use crate::problem::{Cause, Executed, Problem, to_json};

/// The error of your own axum route. `?` converts the errors of the store into the responses that the listed routes give.
///
/// ```
/// use axum::extract::{Path, State};
/// use durable::names::Register;
///
/// const EMAILS: Register<String> = Register::named("emails");
///
/// async fn owner(State(store): State<durable::Caller>, Path(email): Path<String>) -> Result<String, http_api::Error> {
///     let read = store.get(EMAILS).get(&email).await?; // 503 while the store is unavailable
///     read.into_value().ok_or_else(http_api::Error::not_found)
/// }
/// ```
///
/// A malformed key or cursor is 400, an absent key 404, and a refused transaction 409. No response has a text of the store.
#[derive(Debug)]
pub struct Error(Problem);

impl Error {
    /// 400, with a text for the client.
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self(Problem::new(Cause::InvalidRequest, detail))
    }

    /// 401: the credentials are missing or wrong.
    #[must_use]
    pub fn unauthenticated() -> Self {
        Self::denied(Access::Unauthenticated)
    }

    /// 403: the caller is known, and may not do that.
    #[must_use]
    pub fn forbidden() -> Self {
        Self::denied(Access::Forbidden)
    }

    /// 404.
    #[must_use]
    pub fn not_found() -> Self {
        Self(Problem::not_found())
    }

    /// 422, with the `Err` of a handler: `.await?.map_err(Error::of_handler)?`.
    pub fn of_handler(error: impl Serialize) -> Self {
        let json =
            to_json(&error).map(|json| RawValue::from_string(json).expect("serde_json has written it"));
        Self(json.map_or_else(|problem| problem, Problem::of_handler))
    }

    /// 500. Only the log has the cause.
    pub fn internal(cause: impl fmt::Display) -> Self {
        Self(Problem::internal(Executed::Maybe).logging(&cause))
    }

    fn denied(access: Access) -> Self {
        Self(access.check(Action::Call).expect_err("it is not allowed"))
    }

    /// A listed route checks its request before the store sees it. Here the store is the first to do so.
    fn rejected(error: &dyn fmt::Display) -> Self {
        Self(
            Problem::new(
                Cause::InvalidRequest,
                "the store rejects this request, and the server's log says why",
            )
            .logging(error),
        )
    }
}

impl From<durable::Error> for Error {
    fn from(error: durable::Error) -> Self {
        match error {
            durable::Error::Invalid { .. } => Self::rejected(&error),
            error => Self(error.into()),
        }
    }
}

#[cfg(feature = "workflow")]
impl From<workflow::Error> for Error {
    fn from(error: workflow::Error) -> Self {
        match error {
            workflow::Error::Store(error) => error.into(),
            workflow::Error::Invalid { .. } => Self::rejected(&error),
            error => Self(error.into()),
        }
    }
}

/// The reply is left out, because the program has not listed it.
impl<R> From<Refused<R>> for Error {
    fn from(_: Refused<R>) -> Self {
        Self(Problem::new(Cause::Conflict, "the transaction was refused, and nothing has changed"))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        self.0.into_response()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}: {}", self.0.status, self.0.title, self.0.detail)
    }
}

impl std::error::Error for Error {}
