//! The endpoints for workers that have only HTTP.

mod finish;
mod poll;
mod token;

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use durable::{Caller, Value};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::Semaphore;
use workflow::__worker::{Assignment, Link};
use workflow::names::Task;
use workflow::{Failure, Payload};

use self::token::Token;
use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint};
use crate::int64::Search;
use crate::openapi::Operation;
use crate::problem::Problem;
use crate::request::Request;
use crate::schemas::Described;

/// A kind of tasks, without its types.
struct Kind {
    store: Caller,
    name: &'static str,
    input: fn(&Link, &Assignment) -> Result<Box<RawValue>, Failure>,
    result: fn(&Link, &str) -> Result<Payload, Problem>,
    /// In the report of a result.
    quoted_integers: Search,
    /// For the polls that read a large input.
    large_inputs: Semaphore,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Emit {
    token: String,
    number: u32,
    #[serde(default, deserialize_with = "even_if_null")]
    value: Option<Box<RawValue>>,
    values: Option<Vec<Box<RawValue>>>,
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
                let input = link.decode_input::<I>(assignment)?;
                values::json::check_finite(&input)?;
                Ok(serde_json::value::to_raw_value(&input)?)
            },
            result: finish::encode::<O>,
            quoted_integers: values::json::quoted_integers::<finish::WithResult<O>>,
            large_inputs: Semaphore::new(LARGE_INPUTS_MAX),
        });
        self.add(kind.endpoint("poll", move |operation| poll::describe(input, operation), poll::serve));
        self.add(kind.endpoint("emit", describe_emit, emit));
        let finish =
            kind.endpoint("finish", move |operation| finish::describe(result, operation), finish::serve);
        self.add(Endpoint { takes_report: true, ..finish });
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
    let texts = match (emit.value, emit.values) {
        (Some(value), None) => vec![value],
        (None, Some(values)) => values,
        _ => return Err(Problem::invalid_value("expected either `value` or `values`")),
    };
    let mut values = Vec::new();
    for text in texts {
        let value = Value::parse_exact(text.get()).map_err(Problem::invalid_value)?;
        values.push(link.encode_progress(&value).map_err(Problem::invalid_value)?);
    }
    link.store_progress(&offer, &assignment, emit.number.into(), &values).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn describe_emit(operation: &mut Operation<'_>) {
    operation.named("emit", "Appends a `value` or `values` to the progress of the run. `number` counts the attempt's earlier values. Send one request at a time.");
    let properties = json!({"token": {"type": "string"}, "number": {"type": "integer", "minimum": 0}, "value": {}, "values": {"type": "array", "items": {}}});
    operation.body(&json!({"type": "object", "properties": properties, "required": ["token", "number"]}));
    operation.returns_nothing("204", "The run has the value, or no longer needs it.");
}

fn even_if_null<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(deserializer).map(Some)
}

/// Each takes up to 100 MiB while it becomes JSON.
const LARGE_INPUTS_MAX: usize = 2;
