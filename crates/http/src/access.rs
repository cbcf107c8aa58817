//! Whether a caller may make a request, and where it sends its credentials.

use serde_json::{Value, json};

use crate::api::Action;
use crate::problem::{Cause, Problem};

/// The decision of [`Api::access`](crate::Api::access). `true.into()` is `Allowed`, and `false.into()` is `Forbidden`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Access {
    /// The request is served.
    Allowed,
    /// It gets 401, because its credentials are missing, invalid or expired.
    Unauthenticated,
    /// It gets 403. Its caller is known, and may not do that.
    Forbidden,
}

/// Where callers send their credentials, for [`Api::security`](crate::Api::security).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scheme {
    /// In `Authorization: Bearer <token>`.
    Bearer,
    /// In the cookie of this name. `EventSource` cannot set a header.
    Cookie(&'static str),
    /// In the header of this name.
    Header(&'static str),
}

impl From<bool> for Access {
    fn from(is_allowed: bool) -> Self {
        if is_allowed { Self::Allowed } else { Self::Forbidden }
    }
}

impl Access {
    pub(crate) fn check(self, action: Action) -> Result<(), Problem> {
        Err(match (self, action) {
            (Self::Allowed, _) => return Ok(()),
            (Self::Unauthenticated, _) => {
                Problem::new(Cause::Unauthenticated, "this request needs valid credentials")
            }
            (Self::Forbidden, Action::Describe) => Problem::new(
                Cause::Forbidden,
                "this caller may not read the description: `authorize` must allow `Action::Describe`",
            ),
            (Self::Forbidden, _) => Problem::new(Cause::Forbidden, "this caller may not do that"),
        })
    }
}

impl Scheme {
    /// Its name and its object in OpenAPI.
    pub(crate) fn describe(self) -> (String, Value) {
        let (place, name) = match self {
            Self::Bearer => return ("bearer".to_owned(), json!({"type": "http", "scheme": "bearer"})),
            Self::Cookie(name) => ("cookie", name),
            Self::Header(name) => ("header", name),
        };
        let id = format!("{place}_{name}").replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        (id, json!({"type": "apiKey", "in": place, "name": name}))
    }
}
