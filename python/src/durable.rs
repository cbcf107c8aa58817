//! Durable servers whose handlers are written in Python.
//!
//! Python keeps nothing between two turns. It gets the stored state and a message, and returns the reply, the new state and the
//! effects. Collections stay here, and Python sends each operation on them.
//! A turn that fails or never commits therefore leaves no trace in Python. Python checks a turn's reminders and messages
//! inside that turn.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use clusterluck::durable::seams::foreign::{ForeignCx, ForeignKind, Rewrite};
use clusterluck::durable::seams::hosting::InTurn;
use clusterluck::durable::seams::promises::PromisingKind;
use clusterluck::durable::{Caller, DurableCx, Kind, Retry, Schedule, Value};
use clusterluck::genserver::{
    Callers, Cx, GenServer, HandleCall, HandleCast, JsonFailure, JsonRequest, Outcome, ReplyTo, Routes,
};
use clusterluck::table::Json;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::mpsc;

use crate::ordering::Form;
use crate::peer::seconds;
use crate::rows::{Failure, Slots};
use crate::serving::{Answer, BEGINS_WITHIN, Queue, Work};
use crate::state::{Hosted, Stored};

/// The resources of a kind's servers on this node.
#[derive(Clone)]
struct Home {
    queue: Arc<Queue>,
    caller: Caller,
    kind: Arc<str>,
    turn_timeout: Duration,
}

/// The arguments of `serve_durable`. Times are in seconds.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub(crate) struct Settings {
    delete_after: Option<f64>,
    idempotency_ttl: Option<f64>,
    turn_timeout: f64,
    /// The first and the longest delay, and after how many failures an item is set aside.
    retry: Option<(f64, f64, Option<u32>)>,
    /// The name of each index and its fields.
    indexes: Vec<(String, Vec<(String, Form)>)>,
    class: Class,
    /// The names of the methods that create a key.
    constructors: Vec<String>,
}

/// The version of a class, the versions that it can upgrade, and its structure in JSON.
pub(crate) type Class = (u32, Vec<u32>, String);

pub(crate) fn kind(
    queue: &Arc<Queue>,
    caller: Caller,
    name: &str,
    settings: Settings,
) -> PyResult<Kind<Hosted>> {
    let turn_timeout = seconds(settings.turn_timeout)?;
    let home = Home { queue: Arc::clone(queue), caller, kind: name.into(), turn_timeout };
    let mut kind =
        Kind::new(|_key: &str| Hosted::default()).resource(home.clone()).created_by(settings.constructors);
    // `Queue::ask` enforces the limit, because the store would also count the wait for a thread.
    kind = kind.turn_timeout(turn_timeout.saturating_add(BEGINS_WITHIN));
    if let Some(idle) = settings.delete_after {
        kind = kind.delete_after(seconds(idle)?);
    }
    if let Some(time) = settings.idempotency_ttl {
        kind = kind.idempotency_ttl(seconds(time)?);
    }
    if let Some((first, longest, set_aside_after)) = settings.retry {
        let retry = Retry::default().backoff(seconds(first)?, seconds(longest)?);
        kind = kind.retry(set_aside_after.into_iter().fold(retry, Retry::set_aside_after));
    }
    for (name, fields) in settings.indexes {
        // The fields and this release determine the function.
        let revision = format!("{} {fields:?}", env!("CARGO_PKG_VERSION"));
        kind = kind.index_with_revision(&name, &revision, move |state: &Hosted| state.indexed(&fields));
    }
    with_class(kind, settings.class, move |verb, request| {
        let work = Work::new(verb, 0, home.kind.to_string(), Some(request));
        let queue = Arc::clone(&home.queue);
        async move { queue.ask(work, CHECKED_WITHIN).await }
    })
}

/// Describes a kind's class, and has Python read its values and messages. `ask` takes the verb of a [`Work`] and its text.
pub(crate) fn with_class<F>(
    kind: Kind<Hosted>,
    (version, upgrades, structure): Class,
    ask: impl Fn(&'static str, String) -> F + Clone + Send + Sync + 'static,
) -> PyResult<Kind<Hosted>>
where
    F: Future<Output = Answer> + Send + 'static,
{
    let kind = kind.described(version, upgrades, &structure);
    let kind = kind.map_err(|error| PyValueError::new_err(error.to_string()))?;
    let import = ask.clone();
    let kind = kind.import_through(move |request| import("read_import", request));
    Ok(kind.check_json_casts_async(move |request| {
        let answer = ask("check", json!([request.tag, request.text]).to_string());
        async move { answer.await.map(drop) }
    }))
}

impl Home {
    /// Runs a job on the state of a key, and the operations on its collections meanwhile.
    async fn ask(
        &self,
        verb: &'static str,
        key: &str,
        input: String,
        slots: &mut Slots,
    ) -> Result<String, Failure> {
        let mut work = Work::new(verb, 0, self.kind.to_string(), Some(input));
        let (rows, requests) = mpsc::channel(1);
        (work.key, work.callers, work.rows) = (key.to_owned(), Callers::current(), Some(rows));
        work.turn = InTurn::current();
        let answer = tokio::select! {
            biased;
            answer = self.queue.ask(work, self.turn_timeout) => answer,
            never = slots.serve(requests) => match never {},
        };
        Ok(answer.map_err(|failure| match failure {
            JsonFailure::Failed { reason } | JsonFailure::Reply { reason } => reason,
            failure => failure.to_string(),
        })?)
    }
}

/// How a turn has ended in Python.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Ended {
    Done(Done),
    Raised(Raised),
}

/// The type and the message of an exception.
#[derive(Debug, Deserialize)]
struct Raised(String);

impl fmt::Display for Raised {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Raised {}

/// The result of a handler. Values are JSON strings.
#[derive(Deserialize)]
struct Done {
    reply: String,
    /// `None` if it is unchanged.
    state: Option<Stored>,
    /// The handler has changed nothing in it.
    has_only_defaults: bool,
    effects: Vec<Effect>,
    is_deleted: bool,
}

/// A tag, and a value in JSON.
type Message = (String, String);

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Effect {
    Remind(String, Due, Message),
    Cancel(String),
    /// To a kind and a key.
    Send(String, String, Message),
    SendIfExists(String, String, Message),
    /// Sets a key of the registers of a name, or removes it. The value is followed by its classes.
    Register(String, String, Option<String>, Option<String>),
    Publish(String, Message),
    /// To a stream.
    Emit(String, String),
}

/// Times are in seconds.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Due {
    After(f64),
    /// Since 1970.
    At(f64),
    Every(f64),
    /// An expression and a time zone.
    Cron(String, String),
}

impl Hosted {
    /// Runs a handler, and returns its reply. After an error the turn must be rolled back.
    async fn turn(&mut self, request: JsonRequest, cx: &mut Cx<Self>) -> Result<(String, Outcome), Failure> {
        let home = cx.resource::<Home>().expect("`kind` has set it").clone();
        let (stored, mut slots) = self.take();
        let input = json!([stored, request.tag, request.text]).to_string();
        let key = cx.key().to_owned();
        let done = home.ask("turn", &key, input, &mut slots).await?;
        let Done { reply, state, has_only_defaults, effects, is_deleted } = match serde_json::from_str(&done)?
        {
            Ended::Done(done) => done,
            Ended::Raised(raised) => return Err(raised.into()),
        };
        if let Some(state) = state.or(stored) {
            self.put(state, slots)?;
        }
        if has_only_defaults {
            cx.store_only_defaults();
        }
        effects.into_iter().try_for_each(|effect| effect.apply(&home.caller, cx))?;
        Ok((reply, if is_deleted { Outcome::Stop } else { Outcome::Continue }))
    }

    /// Converts the state to the current class, and applies a patch. After an error the store discards this server.
    async fn rewrite(&mut self, patch: Option<String>, cx: &mut Cx<Self>) -> Result<(), Failure> {
        let home = cx.resource::<Home>().expect("`kind` has set it").clone();
        let (stored, mut slots) = self.take();
        let key = cx.key().to_owned();
        let state = home.ask("rewrite", &key, json!([stored, patch]).to_string(), &mut slots).await?;
        self.put(serde_json::from_str(&state)?, slots)
    }
}

impl Effect {
    fn apply(self, caller: &Caller, cx: &mut Cx<Hosted>) -> Result<(), Failure> {
        let request = |(tag, text): Message| JsonRequest { tag, version: None, text };
        let seconds = Duration::try_from_secs_f64;
        match self {
            Self::Remind(name, Due::After(delay), message) => {
                cx.remind(&name, seconds(delay)?, request(message))
            }
            Self::Remind(name, Due::At(due), message) => {
                let due =
                    SystemTime::UNIX_EPOCH.checked_add(seconds(due)?).ok_or("the time is out of range")?;
                cx.remind_at(&name, due, request(message));
            }
            Self::Remind(name, Due::Every(period), message) => {
                cx.remind_on(&name, &Schedule::every(seconds(period)?), request(message));
            }
            Self::Remind(name, Due::Cron(expression, zone), message) => {
                cx.remind_on(&name, &Schedule::cron(&expression, &zone)?, request(message));
            }
            Self::Cancel(name) => cx.cancel_reminder(&name),
            Self::Send(kind, key, message) => {
                cx.send(&caller.kind::<Hosted>(&kind).key(key), request(message))
            }
            Self::SendIfExists(kind, key, message) => {
                cx.send_if_exists(&caller.kind::<Hosted>(&kind).key(key), request(message))
            }
            Self::Register(name, key, value, classes) => {
                let value = value.as_deref().map(str::parse::<Json>).transpose()?;
                cx.write_register(&name, &key, value.as_ref(), classes);
            }
            Self::Publish(group, message) => cx.publish(&group, request(message)),
            Self::Emit(stream, event) => cx.emit(&stream, &event.parse::<Value>()?),
        }
        Ok(())
    }
}

impl GenServer for Hosted {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<JsonRequest>().cast::<JsonRequest>().cast::<Rewrite>();
    }
}

impl HandleCall<JsonRequest> for Hosted {
    async fn call(&mut self, request: JsonRequest, reply: ReplyTo<Answer>, cx: &mut Cx<Self>) -> Outcome {
        match self.turn(request, cx).await {
            Ok((text, outcome)) => {
                reply.send(Ok(text));
                outcome
            }
            Err(error) => {
                // A transaction takes this reply as a refusal. A plain call gets the failure of the turn instead.
                if let Some(Raised(reason)) = error.downcast_ref() {
                    reply.send(Err(JsonFailure::Failed { reason: reason.clone() }));
                }
                Outcome::fail(error)
            }
        }
    }
}

impl HandleCast<JsonRequest> for Hosted {
    async fn cast(&mut self, request: JsonRequest, cx: &mut Cx<Self>) -> Outcome {
        self.turn(request, cx).await.map_or_else(Outcome::fail, |(_, outcome)| outcome)
    }
}

impl HandleCast<Rewrite> for Hosted {
    async fn cast(&mut self, rewrite: Rewrite, cx: &mut Cx<Self>) -> Outcome {
        self.rewrite(rewrite.patch, cx).await.map_or_else(Outcome::fail, |()| Outcome::Continue)
    }
}

/// A check takes microseconds, unless a `__post_init__` of the message's type hangs.
const CHECKED_WITHIN: Duration = Duration::from_secs(30);
