//! A worker's report of an outcome.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use genserver::schema::SchemaOf;
use netkernel::host;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use workflow::__worker::{Assignment, Link, Outline};
use workflow::{Failure, Payload};

use super::token::Token;
use super::{Kind, even_if_null};
use crate::endpoint::Answer;
use crate::openapi::Operation;
use crate::problem::{Cause, Executed, Problem};
use crate::request::Request;
use crate::runs::exact_value_of;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Finish {
    #[serde(rename = "token")]
    _token: String,
    #[serde(default, deserialize_with = "even_if_null")]
    result: Option<Box<RawValue>>,
    error: Option<String>,
    #[serde(default)]
    permanent: bool,
    retry_after_ms: Option<u32>,
}

/// The part of a report that has the task's type.
#[derive(Deserialize)]
pub(super) struct WithResult<O> {
    #[serde(rename = "result")]
    _result: O,
}

/// A report that is refused fails the attempt too. Otherwise the next poll would begin it again, without a delay or a limit.
pub(super) async fn serve(kind: Arc<Kind>, request: Request) -> Answer {
    let link = kind.link("");
    let (Token { offer, assignment, .. }, report) = match request.body.len() {
        0..=LARGE_BYTES => read(&kind, request)?,
        _ => {
            let read = host::blocking(move || read(&kind, request)).await;
            read.map_err(|error| Problem::internal(Executed::No).logging(&error))??
        }
    };
    let outcome = match &report {
        Ok(outcome) => outcome.clone(),
        Err(Problem { code: Cause::TooLarge, detail, .. }) => {
            Err(Failure::permanent(format_args!("its report is too large: {detail}")))
        }
        Err(Problem { detail, .. }) => {
            Err(Failure::new(format_args!("it has run, but its report is invalid: {detail}")))
        }
    };
    link.finish(&offer, Some(&(assignment, outcome))).await?;
    match report {
        Ok(_) => Ok(StatusCode::NO_CONTENT.into_response()),
        Err(problem) => Err(Problem { executed: Executed::Yes, ..problem }),
    }
}

/// The outcome that a worker has reported, or why that is refused.
type Report = Result<Result<Payload, Failure>, Problem>;

/// Fails only if the request names no attempt.
fn read(kind: &Kind, mut request: Request) -> Result<(Token, Report), Problem> {
    #[derive(Deserialize)]
    struct Addressed {
        token: String,
    }

    if let Some(problem) = request.head.extensions.remove().and_then(Arc::<Problem>::into_inner) {
        return match Token::find(&request.body, kind.name) {
            Some(token) => Ok((token, Err(problem))),
            None => Err(problem),
        };
    }
    let Addressed { token } = serde_json::from_str(&request.body).map_err(Problem::invalid_value)?;
    let token = Token::parse(&token, kind.name)?;
    let report = request.read(kind.quoted_integers, &|body| outcome(kind, &token.assignment, body));
    Ok((token, report))
}

fn outcome(kind: &Kind, assignment: &Assignment, body: &str) -> Report {
    let finish: Finish = serde_json::from_str(body).map_err(Problem::invalid_value)?;
    Ok(match (finish.result, finish.error, finish.permanent, finish.retry_after_ms) {
        (Some(result), None, false, None) => {
            let result = (kind.result)(&kind.link(""), result.get())?;
            assignment.check_result(&result).map_err(|failure| too_large(&failure))?;
            Ok(result)
        }
        (None, Some(error), false, None) => Err(Failure::new(error)),
        (None, Some(error), true, None) => Err(Failure::permanent(error)),
        (None, Some(error), false, Some(delay_ms)) => {
            Err(Failure::new(error).retry_after(Duration::from_millis(delay_ms.into())))
        }
        _ => {
            return Err(Problem::invalid_value(
                "expected a `result`, or an `error` with at most one of `permanent` and `retry_after_ms`",
            ));
        }
    })
}

/// Fails unless the JSON is an `O` with all its fields and digits.
pub(super) fn encode<O: Serialize + DeserializeOwned>(link: &Link, json: &str) -> Result<Payload, Problem> {
    // Only the type knows that a list of numbers is bytes, or that `100000000000000000000` is a float.
    let result: O = serde_json::from_str(json).map_err(Problem::invalid_value)?;
    let write = || serde_json::to_string(&result).ok();
    if json.len() <= LARGE_BYTES || !write().is_some_and(|written| is_same(json, &written)) {
        exact_value_of::<O>(json, &write)?;
    }
    link.encode_result(&result).map_err(|failure| too_large(&failure))
}

/// Whether a large text is certainly the value that its type has written. It takes far less memory than [`exact_value_of`].
fn is_same(json: &str, written: &str) -> bool {
    let has_same_outline = || matches!([json, written].map(serde_json::from_str::<Outline>), [Ok(one), Ok(other)] if one == other);
    json == written || (values::json::exact::check_untyped(json).is_ok() && has_same_outline())
}

fn too_large(failure: &Failure) -> Problem {
    Problem::new(Cause::TooLarge, failure.message())
}

pub(super) fn describe(result: SchemaOf, operation: &mut Operation<'_>) {
    operation.named("finish", "Reports the `result` or the `error` of a task. It is safe to repeat.");
    let properties = json!({
        "token": {"type": "string"},
        "result": operation.input(result),
        "error": {"type": "string"},
        "permanent": {"type": "boolean"},
        "retry_after_ms": {"type": "integer", "minimum": 0},
    });
    operation.body(&json!({"type": "object", "properties": properties, "required": ["token"]}));
    operation.returns_nothing("204", "The run has the outcome, or no longer needs it.");
}

/// A larger text would hold up other requests, so it is read on a thread.
const LARGE_BYTES: usize = 256 << 10;
