//! Gives an error of the S3 client its cause, its remedy, and a kind that says whether a retry can help.
//!
//! The server's answer may quote the request, with its session token. Only its status and error code are kept. The client
//! has them only in its text.

use std::error::Error;
use std::io::{self, ErrorKind};

use object_store::client::{HttpError, HttpErrorKind};

use super::requests::with_causes;

/// `permission` is the one that the request needs.
pub(super) fn explain(error: &object_store::Error, permission: &str) -> io::Error {
    let text = error.to_string();
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    if let Some(failure) = causes.find_map(|cause| cause.downcast_ref::<HttpError>()) {
        return unanswered(&text, failure);
    }
    if text.contains("redirect without LOCATION") {
        return io::Error::new(ErrorKind::InvalidInput, WRONG_REGION);
    }
    let code = word_after(&text, "<Code>").unwrap_or_default();
    match word_after(&text, "status code: ").and_then(|status| status.parse().ok()) {
        Some(status @ 400..500) if status != 429 && asks_for_role(&text) => {
            io::Error::new(ErrorKind::PermissionDenied, format!("{NO_CREDENTIALS} (status {status})"))
        }
        Some(status) => rejected(status, code, permission),
        None => io::Error::other(format!("{}{code}", text.split('<').next().unwrap_or_default())),
    }
}

fn unanswered(text: &str, failure: &HttpError) -> io::Error {
    let causes = with_causes(failure);
    let url = text.split_once("://").and_then(|(_, rest)| rest.split(['/', ' ', '?']).next());
    let server = url.unwrap_or("the server");
    let (kind, remedy) = match failure.kind() {
        _ if asks_for_role(text) => (ErrorKind::NotConnected, NO_CREDENTIALS),
        _ if causes.contains("invalid peer certificate") => {
            (ErrorKind::InvalidInput, "check AWS_ENDPOINT, or name the file of its CA in SSL_CERT_FILE")
        }
        HttpErrorKind::Connect if causes.contains("corrupt message") => {
            (ErrorKind::InvalidInput, "if it has no TLS, use `http://` and set AWS_ALLOW_HTTP=true")
        }
        HttpErrorKind::Connect => (ErrorKind::NotConnected, "check AWS_ENDPOINT, AWS_REGION and the network"),
        HttpErrorKind::Timeout => (ErrorKind::TimedOut, "check AWS_ENDPOINT and the network"),
        _ => (ErrorKind::ConnectionAborted, "check AWS_ENDPOINT and the network"),
    };
    io::Error::new(kind, format!("no answer from {server} ({causes}): {remedy}"))
}

fn rejected(status: u16, code: &str, permission: &str) -> io::Error {
    let refused = format!(
        "it has refused the credentials, or they lack a permission: check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and allow {permission}"
    );
    let (kind, reason) = match (status, code) {
        (_, "NoSuchBucket") => (
            ErrorKind::InvalidInput,
            "the bucket does not exist: create it, or check its name and AWS_ENDPOINT",
        ),
        (300..=399, _)
        | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException" | "InvalidRegion") => {
            (ErrorKind::InvalidInput, WRONG_REGION)
        }
        (_, "RequestTimeTooSkewed") => (ErrorKind::PermissionDenied, "this machine's clock is wrong: set it"),
        (_, "ExpiredToken" | "InvalidToken") => {
            (ErrorKind::PermissionDenied, "it has refused the credentials: renew AWS_SESSION_TOKEN")
        }
        (_, "InvalidObjectState") => (
            ErrorKind::PermissionDenied,
            "the object is in cold storage: restore it, and remove the lifecycle rule that has moved it",
        ),
        (405 | 501, _) => (ErrorKind::Unsupported, "it does not support the request: check AWS_ENDPOINT"),
        (507, _) | (_, "QuotaExceeded") => {
            (ErrorKind::StorageFull, "it is full: add space, or shorten `keep`")
        }
        (408 | 429 | 499.., _)
        | (409, "OperationAborted" | "ConditionalRequestConflict")
        | (_, "SlowDown" | "RequestTimeout" | "IncompleteBody") => {
            (ErrorKind::Other, "it is overloaded or unavailable: try again later")
        }
        // R2 answers so for a bucket lock.
        (409, _) | (_, "RetentionPolicyNotMet" | "ObjectLockedByBucketPolicy") => {
            (ErrorKind::PermissionDenied, "the object is locked, and can be neither replaced nor deleted")
        }
        (401 | 403, _) => (ErrorKind::PermissionDenied, refused.as_str()),
        (404, _) => (ErrorKind::NotFound, "it has no such path: check the bucket's name and AWS_ENDPOINT"),
        _ => (
            ErrorKind::InvalidInput,
            "it has rejected the request: check AWS_ENDPOINT and the bucket's settings",
        ),
    };
    let answer = format!("status {status} {code}");
    io::Error::new(kind, format!("{reason} ({})", answer.trim_end()))
}

/// Without a key, the client first asks the machine's metadata service.
fn asks_for_role(text: &str) -> bool {
    text.contains("/latest/api/token") || text.contains("/latest/meta-data/")
}

fn word_after<'a>(text: &'a str, label: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(label)?;
    rest.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.').next()
}

const WRONG_REGION: &str = "the bucket is in another region: set AWS_REGION to it";
const NO_CREDENTIALS: &str =
    "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the machine a role";
