//! The endpoints of workflows.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::IntoResponse;
use durable::{Caller, Value};
use genserver::schema::SchemaOf;
use netkernel::host;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use values::json::exact::Narrowing;
use values::json::{Reading, check_finite, quoted_integers};
use workflow::names::{Flow, Signal, View};
use workflow::{Command, Error, Payload, Progress, Run, Status, Updates, Workflows};

use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint, Path};
use crate::events::{self, Item, Source, Start};
use crate::openapi::Operation;
use crate::problem::{self, Cause, Executed, Problem, to_json};
use crate::request::Request;
use crate::schemas::Described;

/// An input is passed on as it came, so a random default cannot make a repeated start differ.
type AnyRun<O = Value> = Run<Value, O>;

#[derive(Serialize)]
struct Shown<V> {
    status: Status,
    started_ms: u64,
    ended_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    view: Option<V>,
}

#[derive(Deserialize)]
struct Wait {
    wait: Option<u64>,
}

/// `None` after the event of the run's end.
struct RunEvents(Option<Updates<Value>>);

impl Api {
    /// Lists a workflow below `/workflows/{kind}/{key}`: `PUT` starts a run, and `GET` has its status. `GET …/result` waits for its
    /// end, `GET …/progress` sends events, and `POST …/cancel` cancels it.
    ///
    /// The text of a failure is never sent, because `?` puts any error there. Give callers their reasons in the result or the view.
    pub fn workflow<I, O>(mut self, flow: impl Described<Flow<I, O>>) -> Self
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
    {
        let (flow, input, output) = flow.with_schemas();
        let kind = flow.name();
        self.add_default_status(kind);
        self.add_to_run(
            Action::Start,
            &[kind],
            move |operation| describe_start(input, operation),
            start::<I>,
        );
        self.add_to_run(
            Action::Read,
            &[kind, "result"],
            move |operation| describe_result(output, operation),
            result::<O>,
        );
        self.add_untyped(kind);
        self
    }

    /// Lists the status without a view, unless its path is listed already. The start of a run has the same path.
    fn add_default_status(&mut self, kind: &str) {
        if !self.endpoints.contains_key(&Path::of(&["workflows", kind])) {
            self.add_status::<()>(kind, None);
        }
    }

    /// The endpoints that do not depend on the types of a workflow.
    fn add_untyped(&mut self, kind: &str) {
        self.add_to_run(Action::Read, &[kind, "progress"], describe_progress, progress);
        self.add_to_run(Action::Cancel, &[kind, "cancel"], describe_cancel, cancel);
    }

    /// Lists `GET /workflows/{kind}/{key}`, with the run's view beside its status.
    pub fn view<V: Serialize + DeserializeOwned + 'static>(mut self, view: impl Described<View<V>>) -> Self {
        let (view, schema, _) = view.with_schemas();
        self.add_status::<V>(view.flow(), Some(schema));
        self
    }

    /// Lists `POST /workflows/{kind}/{key}/signals/{name}`.
    pub fn signal<I, O, T: Serialize + DeserializeOwned + 'static>(
        mut self,
        flow: Flow<I, O>,
        signal: impl Described<Signal<T>>,
    ) -> Self {
        let (signal, schema, _) = signal.with_schemas();
        let name = signal.name();
        let describe = move |operation: &mut Operation<'_>| {
            operation.named(&format!("signal_{name}"), "Sends a signal to the run.");
            operation.takes_idempotency_key();
            let value = operation.input(schema);
            operation.body(&value);
            operation.returns_nothing("202", "The signal is stored.");
        };
        let serve = move |run: AnyRun, request: Request| async move {
            let value = request.read(quoted_integers::<T>, &exact_value::<T>)?;
            configured(run.send(Signal::named(name), &value), &request).await?;
            Ok(StatusCode::ACCEPTED.into_response())
        };
        self.add_to_run(Action::Signal, &[flow.name(), "signals", name], describe, serve);
        self
    }

    fn add_status<V: Serialize + DeserializeOwned + 'static>(&mut self, kind: &str, view: Option<SchemaOf>) {
        let store = self.store.clone();
        let serve = move |run, _| status::<V>(store.clone(), run, view.is_some());
        self.add_to_run(Action::Read, &[kind], move |operation| describe_status(view, operation), serve);
    }

    /// `path` begins with the kind.
    fn add_to_run<O: 'static, F: Future<Output = Answer> + Send + 'static>(
        &mut self,
        action: Action,
        path: &[&str],
        describe: impl Fn(&mut Operation<'_>) + Send + Sync + 'static,
        serve: impl Fn(AnyRun<O>, Request) -> F + Send + Sync + 'static,
    ) {
        let runs = Workflows::new(&self.store, path[0]);
        self.add(Endpoint::new(action, &[&["workflows"], path].concat(), describe, move |request| {
            serve(runs.key(&request.key), request)
        }));
    }
}

/// Fails unless the JSON is a `T` with all its fields and digits.
fn exact_value<T: Serialize + DeserializeOwned>(text: &str) -> Result<Value, Problem> {
    let typed: T = serde_json::from_str(text).map_err(Problem::invalid_value)?;
    exact_value_of::<T>(text, &|| serde_json::to_string(&typed).ok())
}

/// Like [`exact_value`], for JSON that a `T` has read already. `write` writes that value.
pub(crate) fn exact_value_of<T: Serialize + DeserializeOwned>(
    text: &str,
    write: &dyn Fn() -> Option<String>,
) -> Result<Value, Problem> {
    let rewrite = |text: &str| serde_json::to_string(&serde_json::from_str::<T>(text).ok()?).ok();
    let reading = Reading { text, arguments: &[], write, rewrite: &rewrite };
    reading.check_whole(Narrowing::Rejected).map_err(Problem::invalid_value)?;
    Value::parse_exact(text).map_err(Problem::invalid_value)
}

fn configured<T>(command: Command<T>, request: &Request) -> Command<T> {
    let command = command.timeout(request.timeout);
    match &request.idempotency_key {
        Some(key) => command.idempotency_key(key),
        None => command,
    }
}

async fn start<I: Serialize + DeserializeOwned>(run: AnyRun, request: Request) -> Answer {
    let input = request.read(quoted_integers::<I>, &exact_value::<I>)?;
    let is_new = configured(run.start(&input), &request).await?;
    Ok(if is_new { StatusCode::CREATED } else { StatusCode::NO_CONTENT }.into_response())
}

fn describe_start(input: SchemaOf, operation: &mut Operation<'_>) {
    operation.named("start", "Starts the run. A key starts once, so this is safe to repeat.");
    let input = operation.input(input);
    operation.body(&input);
    operation.returns_nothing("201", "The run is started.");
    operation.returns_nothing("204", "It was already started with this input.");
}

async fn status<V: Serialize + DeserializeOwned>(store: Caller, run: AnyRun, shows_view: bool) -> Answer {
    let summary = run.describe().await?;
    let view = store
        .system()
        .scope(|| summary.view.as_ref().filter(|_| shows_view).map(Payload::decode::<V>).transpose())?;
    Ok(problem::json(to_json(&Shown {
        status: summary.status,
        started_ms: summary.started_ms,
        ended_ms: summary.ended_ms,
        view,
    })?))
}

fn describe_status(view: Option<SchemaOf>, operation: &mut Operation<'_>) {
    operation.named("show", "The status of the run. Times are in milliseconds since 1970.");
    let mut properties = json!({
        "status": {"type": "string", "enum": Status::ALL},
        "started_ms": {"type": "integer"},
        "ended_ms": {"type": ["integer", "null"]},
    });
    if let Some(view) = view {
        properties["view"] = operation.output(view);
    }
    operation.returns("The run.", &json!({"type": "object", "properties": properties, "required": ["status", "started_ms", "ended_ms"]}));
}

async fn result<O: Serialize + DeserializeOwned>(run: AnyRun<O>, request: Request) -> Answer {
    let seconds = request.query::<Wait>()?.wait.unwrap_or(WAIT_SECONDS);
    if seconds > WAIT_SECONDS_MAX {
        return Err(Problem::new(
            Cause::InvalidRequest,
            format!("`wait` is at most {WAIT_SECONDS_MAX} seconds"),
        ));
    }
    let result = async { Ok(problem::json(to_json(&run.result().await?)?)) };
    // Without this read, a short wait could not tell a slow store from a run that has not ended.
    if run.describe().await?.status.has_ended() {
        let answer = tokio::time::timeout(request.timeout, result).await;
        return answer.unwrap_or_else(|_| Err(Problem::new(Cause::Unavailable, "the store is unavailable")));
    }
    let wait = Duration::from_secs(seconds).min(request.wait_max);
    let _counted = request.stay_open()?;
    host::select! {
        biased;
        () = request.end_after(wait) => Ok(StatusCode::ACCEPTED.into_response()),
        answer = result, if seconds > 0 => answer,
    }
}

fn describe_result(output: SchemaOf, operation: &mut Operation<'_>) {
    operation
        .named("result", "Waits up to `wait` seconds for the end of the run. The server may answer earlier.");
    operation.parameter(
        "query",
        "wait",
        &json!({"type": "integer", "minimum": 0, "maximum": WAIT_SECONDS_MAX, "default": WAIT_SECONDS}),
    );
    let output = operation.output(output);
    operation.returns("Its result.", &output);
    operation.returns_nothing("202", "It has not ended yet. Ask again.");
}

async fn cancel(run: AnyRun, request: Request) -> Answer {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoOptions {}

    serde_json::from_str::<Option<NoOptions>>(&request.body).map_err(Problem::invalid_value)?;
    if run.describe().await?.status == Status::Scheduled {
        return Err(Problem::new(Cause::Forbidden, "only an operator may cancel a schedule"));
    }
    configured(run.cancel(), &request).await?;
    Ok(StatusCode::ACCEPTED.into_response())
}

fn describe_cancel(operation: &mut Operation<'_>) {
    operation.named("cancel", "Asks the run to compensate and end.");
    operation.takes_idempotency_key();
    operation.body(&json!({"type": "object", "additionalProperties": false}));
    operation.returns_nothing("202", "The cancellation is stored.");
}

async fn progress(run: AnyRun, request: Request) -> Answer {
    let start = Start::of(&request)?;
    let mut updates = match &start {
        // This status makes `EventSource` stop.
        Start::After(cursor) if cursor == END => return Ok(StatusCode::NO_CONTENT.into_response()),
        Start::After(cursor) => run.progress(0).after(cursor),
        Start::Number(number) => run.progress(*number),
        Start::Now => run.progress(0),
    };
    events::checked(updates.cursor())?;
    let opened = async {
        run.describe().await?;
        if matches!(start, Start::Now) {
            updates.skip_to_end().await?;
        }
        Ok(RunEvents(Some(updates)))
    };
    events::respond(&request, opened.await)
}

fn describe_progress(operation: &mut Operation<'_>) {
    operation.named(
        "progress",
        "What its steps emit, with the events `step-restarted`, `step-ended`, `gap`, `unreadable` and at last `end`.",
    );
    operation.streams(&json!({"type": "object", "properties": {"step": {"type": "string"}, "value": {}}}));
    operation.returns_nothing("204", "The client has had the last event.");
}

impl Source for RunEvents {
    async fn next(&mut self) -> Result<Option<Item>, Problem> {
        let Some(updates) = &mut self.0 else { return Ok(None) };
        let number = updates.position();
        Ok(Some(match updates.next().await {
            Ok(Some((_, Progress::Value(step, value)))) => match check_finite(&value) {
                Ok(()) => Item::Entry(format!(r#"{{"step":{},"value":{value}}}"#, json!(step))),
                Err(error) => Item::unreadable(number, &error),
            },
            Ok(Some((_, Progress::Restarted(step)))) => Item::Notice("step-restarted", json!({"step": step})),
            Ok(Some((_, Progress::Ended(step)))) => Item::Notice("step-ended", json!({"step": step})),
            Ok(None) => {
                self.0 = None;
                Item::Notice(END, json!({}))
            }
            Err(Error::Store(durable::Error::Gap { first })) => Item::gap(first),
            Err(error) if updates.position() > number => Item::unreadable(number, &error),
            Err(error) => return Err(error.into()),
        }))
    }

    fn id(&self) -> Option<String> {
        self.0.as_ref().map_or_else(|| Some(END.to_owned()), Updates::cursor)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let cause = match error {
            Error::Store(error) => return error.into(),
            Error::NotFound => Cause::NoRun,
            Error::InputDiffers => Cause::InputDiffers,
            Error::Ended(_) => Cause::RunEnded,
            Error::Expired => Cause::RunExpired,
            Error::TooLarge { .. } => Cause::TooLarge,
            Error::Backlog => Cause::Overloaded,
            Error::Failed(failure) => {
                return Self::new(Cause::NoResult, format!("the run has ended as {}", failure.status()));
            }
            Error::Invalid { .. } => return Self::rejected_by_leader(&error),
            _ => return Self::internal(Executed::No).logging(&error),
        };
        Self::new(cause, error.to_string())
    }
}

const END: &str = "end";
/// Proxies commonly give up after 30 or 60 s.
const WAIT_SECONDS: u64 = 25;
const WAIT_SECONDS_MAX: u64 = 300;
