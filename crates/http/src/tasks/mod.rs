//! The endpoints for workers that have only HTTP.

mod poll;
mod token;

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use durable::{Caller, Value};
use genserver::schema::SchemaOf;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use workflow::__worker::{Assignment, Link, Update};
use workflow::Failure;
use workflow::names::Task;

use self::token::Token;
use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint};
use crate::openapi::Operation;
use crate::problem::{Cause, Executed, Problem};
use crate::request::Request;
use crate::runs::checked;
use crate::schemas::Described;

/// A kind of tasks, without its types.
struct Kind {
    store: Caller,
    name: &'static str,
    input: fn(&Link, &Assignment) -> Result<Box<RawValue>, Failure>,
    result: fn(&str) -> Result<Value, Problem>,
}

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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Emit {
    token: String,
    number: u32,
    value: Box<RawValue>,
}

impl Api {
    /// Lists `POST /tasks/{name}/poll`, `…/emit` and `…/finish`, by which a worker in any language runs these tasks.
    pub fn tasks<I, O>(mut self, task: impl Described<Task<I, O>>) -> Self
    where
        I: Serialize + DeserializeOwned,
        O: Serialize + DeserializeOwned,
    {
        let (task, input, result) = task.with_schemas();
        let kind = Arc::new(Kind {
            store: self.store.clone(),
            name: task.name(),
            input: |link, assignment| {
                Ok(serde_json::value::to_raw_value(&link.decode_input::<I>(assignment)?)?)
            },
            result: checked::<O>,
        });
        self.add(kind.endpoint("poll", move |operation| poll::describe(input, operation), poll::serve));
        self.add(kind.endpoint("emit", describe_emit, emit));
        self.add(kind.endpoint("finish", move |operation| describe_finish(result, operation), finish));
        self
    }
}

impl Kind {
    fn endpoint<F: Future<Output = Answer> + Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        describe: impl Fn(&mut Operation<'_>) + Send + Sync + 'static,
        serve: fn(Arc<Self>, Request) -> F,
    ) -> Endpoint {
        let kind = Arc::clone(self);
        Endpoint::new(Action::Work, &["tasks", self.name, name], describe, move |request| {
            serve(Arc::clone(&kind), request)
        })
    }

    fn link(&self, worker: &str) -> Link {
        Link::new(&self.store, self.name, worker).expect("the constant has checked its name")
    }
}

async fn emit(kind: Arc<Kind>, request: Request) -> Answer {
    let emit: Emit = serde_json::from_str(&request.body).map_err(Problem::invalid_value)?;
    let Token { offer, assignment, .. } = Token::parse(&emit.token, kind.name)?;
    let link = kind.link("");
    let value = Value::parse_exact(emit.value.get()).map_err(Problem::invalid_value)?;
    let value = link.encode_progress(&value).map_err(Problem::invalid_value)?;
    link.update(&offer, &assignment, Update::Value(assignment.first_value + u64::from(emit.number), value))
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn describe_emit(operation: &mut Operation<'_>) {
    operation.named("emit", "Appends a value to the progress of the run. Number the values of a task from 0, and send one at a time.");
    let properties =
        json!({"token": {"type": "string"}, "number": {"type": "integer", "minimum": 0}, "value": {}});
    operation
        .body(&json!({"type": "object", "properties": properties, "required": ["token", "number", "value"]}));
    operation.returns_nothing("204", "The run has the value, or no longer needs it.");
}

/// A malformed report fails the attempt too. Otherwise the next poll would begin it again, without a delay or a limit.
async fn finish(kind: Arc<Kind>, request: Request) -> Answer {
    #[derive(Deserialize)]
    struct Addressed {
        token: String,
    }

    let Addressed { token } = serde_json::from_str(&request.body).map_err(Problem::invalid_value)?;
    let Token { offer, assignment, .. } = Token::parse(&token, kind.name)?;
    let link = kind.link("");
    let (outcome, invalid) = match outcome(&kind, &request.body) {
        Ok(outcome) => (outcome, None),
        Err(problem) => (
            Err(Failure::new(format_args!("it has run, but its report is invalid: {}", problem.detail))),
            Some(problem),
        ),
    };
    let is_success = outcome.is_ok();
    let outcome = outcome.and_then(|result| link.encode_result(&result));
    let unusable = outcome
        .as_ref()
        .err()
        .filter(|_| is_success)
        .map(|failure| Problem::new(Cause::TooLarge, failure.message()));
    link.finish(&offer, Some(&(assignment, outcome))).await?;
    match invalid.or(unusable) {
        Some(problem) => Err(Problem { executed: Executed::Yes, ..problem }),
        None => Ok(StatusCode::NO_CONTENT.into_response()),
    }
}

fn outcome(kind: &Kind, body: &str) -> Result<Result<Value, Failure>, Problem> {
    let finish: Finish = serde_json::from_str(body).map_err(Problem::invalid_value)?;
    Ok(match (finish.result, finish.error, finish.permanent, finish.retry_after_ms) {
        (Some(result), None, false, None) => Ok((kind.result)(result.get())?),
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

fn describe_finish(result: SchemaOf, operation: &mut Operation<'_>) {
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

fn even_if_null<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}
