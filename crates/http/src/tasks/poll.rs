//! A worker's poll. It is the heartbeat, begins the tasks that the queue offers, and names those that must stop.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use genserver::schema::SchemaOf;
use genserver::trace;
use netkernel::host;
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use workflow::__worker::{
    Assignment, Demand, Link, Load, News, Offer, POLL_PERIOD, Permission, SLOTS_MAX, STOPS_WITHIN, Update,
    WorkerPhase,
};
use workflow::{Error, KIND_PREFIX};

use super::Kind;
use super::token::Token;
use crate::endpoint::Answer;
use crate::openapi::Operation;
use crate::problem::{self, Problem, to_json};
use crate::request::Request;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Poll {
    session: Option<String>,
    name: String,
    slots: u32,
    running: Vec<String>,
    #[serde(default)]
    draining: bool,
}

#[derive(Serialize)]
struct Polled<'a> {
    session: String,
    tasks: Vec<Begun>,
    stop: Vec<&'a str>,
}

#[derive(Serialize)]
struct Begun {
    token: String,
    input: Box<RawValue>,
    idempotency_key: String,
    attempt: u32,
    timeout_ms: u64,
    run: String,
    operation: String,
    tenant: String,
    traceparent: Option<String>,
}

/// A worker, for the time of one poll.
struct Session<'a> {
    kind: &'a Kind,
    poll: &'a Poll,
    id: u64,
    link: Link,
    /// By ticket, each with its text.
    running: BTreeMap<u64, (&'a str, Token)>,
    /// One of its tasks has a trial that runs alone.
    has_trial: AtomicBool,
}

pub(super) async fn serve(kind: Arc<Kind>, request: Request) -> Answer {
    let poll: Poll = serde_json::from_str(&request.body).map_err(Problem::invalid_value)?;
    if !(1..=SLOTS_MAX).contains(&poll.slots) {
        return Err(Problem::invalid_value(format_args!("`slots` is from 1 to {SLOTS_MAX}")));
    }
    let mut polled = Polled { session: String::new(), tasks: Vec::new(), stop: Vec::new() };
    match &poll.session {
        Some(session) => {
            polled.session.clone_from(session);
            Session::new(&kind, &poll, session)?.poll(&request, &mut polled).await?;
        }
        // It gets no task yet. If this answer were lost, the task would count a death.
        None => polled.session = format!("{:016x}", host::random()),
    }
    Ok(problem::json(to_json(&polled)?))
}

impl<'a> Session<'a> {
    fn new(kind: &'a Kind, poll: &'a Poll, session: &str) -> Result<Self, Problem> {
        let id = u64::from_str_radix(session, 16).ok().filter(|_| session.len() == 16);
        let id = id.ok_or_else(|| {
            Problem::invalid_value("`session` is that of the last answer, and absent in the first poll")
        })?;
        let mut running = BTreeMap::new();
        for text in &poll.running {
            let token = Token::parse(text, kind.name)?;
            running.insert(token.offer.ticket(), (text.as_str(), token));
        }
        Ok(Self {
            kind,
            poll,
            id,
            link: kind.link(&poll.name).on_behalf_of(id),
            running,
            has_trial: false.into(),
        })
    }

    /// Returns as soon as a task has begun or must stop, and otherwise when the next heartbeat is due.
    async fn poll(&self, request: &Request, polled: &mut Polled<'a>) -> Result<(), Problem> {
        let began = Instant::now();
        let mut pushed = self.listen().await;
        let News { mut offers, doubted } = self.link.poll(self.load()).await?;
        polled.stop = self.review(&doubted).await;
        let wait = if polled.stop.is_empty() { POLL_PERIOD } else { STOP_PAUSE };
        let mut due = pin!(request.end_after(wait.saturating_sub(began.elapsed())));
        loop {
            offers.retain(|offer| !self.running.contains_key(&offer.ticket()));
            // Tasks that wait for their trials or their runs must not always fill the answer.
            let first = host::random() as usize % offers.len().max(1);
            offers.rotate_left(first);
            let begun = join_all(
                offers.into_iter().take(TASKS_MAX).map(|offer| timeout(RUN_WITHIN, self.begin(offer))),
            )
            .await;
            // The next poll repeats an offer that has failed.
            polled.tasks = begun.into_iter().filter_map(|begun| begun.ok()?.ok()?).collect();
            if !polled.tasks.is_empty() || self.load().phase == WorkerPhase::Stopped {
                return Ok(());
            }
            let news = host::select! {
                biased;
                () = &mut due => return Ok(()),
                Some(news) = pushed.recv() => news,
            };
            if !news.doubted.is_empty() {
                polled.stop = self.review(&[doubted, news.doubted].concat()).await;
                return Ok(());
            }
            offers = news.offers;
        }
    }

    /// It only saves time, so it drops news that find no room.
    async fn listen(&self) -> mpsc::Receiver<News> {
        let (sender, receiver) = mpsc::channel(TASKS_MAX);
        // The listener of its last poll may not have stopped yet.
        for _ in 0..LISTEN_ATTEMPTS {
            let news = sender.clone();
            let watched = sender.clone();
            if self
                .link
                .listen(
                    move |pushed| drop(news.try_send(pushed)),
                    async move { watched.closed().await },
                    None,
                )
                .is_ok()
            {
                break;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        receiver
    }

    fn load(&self) -> Load {
        let phase = match (self.poll.draining, self.running.is_empty()) {
            (false, _) => WorkerPhase::Working,
            (true, false) => WorkerPhase::Draining,
            (true, true) => WorkerPhase::Stopped,
        };
        let overdue =
            self.running.values().filter(|(_, token)| token.overdue_at_ms <= now_ms()).count() as u32;
        Load {
            tickets: self.running.keys().copied().collect(),
            slots: self.poll.slots,
            overdue,
            phase,
            ..Load::default()
        }
    }

    /// Returns the tokens of the attempts that must stop.
    async fn review(&self, doubted: &[u64]) -> Vec<&'a str> {
        let demands = join_all(
            self.running.iter().map(|(ticket, (_, token))| self.demand(token, doubted.contains(ticket))),
        )
        .await;
        let withdrawn =
            self.running.values().zip(demands).filter(|(_, demand)| *demand == Some(Demand::Withdrawn));
        withdrawn.map(|((text, _), _)| *text).collect()
    }

    /// A trial lasts until its run knows that it has passed.
    async fn demand(&self, token: &Token, is_doubted: bool) -> Option<Demand> {
        let is_excused =
            self.poll.draining || token.alone_until_ms.is_some_and(|until_ms| until_ms <= now_ms());
        let mut demand = None;
        if is_excused || is_doubted {
            let update = if is_excused { Update::Excused } else { Update::Nothing };
            demand = timeout(RUN_WITHIN, self.link.update(&token.offer, &token.assignment, update))
                .await
                .ok()
                .and_then(Result::ok);
        }
        if token.alone_until_ms.is_some() && !(is_excused && demand.is_some()) {
            self.has_trial.store(true, Ordering::Relaxed);
        }
        demand
    }

    /// The session is the claim, so an attempt whose answer was lost begins again.
    async fn begin(&self, offer: Offer) -> Result<Option<Begun>, Error> {
        let mut permission = if self.poll.draining {
            Permission::Refused
        } else {
            self.link.begin(&offer, self.id, None).await?
        };
        let mut alone_until_ms = None;
        if let Permission::Suspected(suspicion) = permission {
            alone_until_ms = suspicion.time_alone().map(in_ms);
            if alone_until_ms.is_some() && self.has_trial.swap(true, Ordering::Relaxed) {
                return Ok(None);
            }
            permission = self.link.begin_trial(&offer, self.id, suspicion).await?;
        }
        let outcome = match permission {
            Permission::Granted(assignment) => match (self.kind.input)(&self.link, &assignment) {
                Ok(input) => return Ok(Some(Begun::new(offer, assignment, input, alone_until_ms))),
                Err(failure) => Some((assignment, Err(failure))),
            },
            Permission::Suspected(_) | Permission::Refused => None,
        };
        self.link.finish(&offer, outcome.as_ref()).await?;
        Ok(None)
    }
}

impl Begun {
    fn new(offer: Offer, assignment: Assignment, input: Box<RawValue>, alone_until_ms: Option<u64>) -> Self {
        let overdue_at_ms = in_ms(assignment.timeout.saturating_add(STOPS_WITHIN));
        Self {
            input,
            idempotency_key: assignment.idempotency_key(),
            attempt: assignment.attempt,
            timeout_ms: assignment.timeout.as_millis().min(TIMEOUT_MS_MAX) as u64,
            run: offer.run().strip_prefix(KIND_PREFIX).unwrap_or_default().to_owned(),
            operation: offer.operation().to_owned(),
            tenant: offer.tenant().to_owned(),
            traceparent: trace::decode(&assignment.trace).context().map(|context| context.to_string()),
            token: Token { offer, assignment: assignment.without_input(), alone_until_ms, overdue_at_ms }
                .to_text(),
        }
    }
}

fn now_ms() -> u64 {
    in_ms(Duration::ZERO)
}

/// The time of day after a delay.
fn in_ms(delay: Duration) -> u64 {
    let now = host::time_of_day().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.saturating_add(delay).as_millis().try_into().unwrap_or(u64::MAX)
}

pub(super) fn describe(input: SchemaOf, operation: &mut Operation<'_>) {
    operation.named(
        "poll",
        "Takes tasks, and shows that the worker lives. Send the next poll as soon as this one has ended.",
    );
    let text = json!({"type": "string"});
    let tokens = json!({"type": "array", "items": text});
    let properties = json!({
        "session": text,
        "name": text,
        "slots": {"type": "integer", "minimum": 1, "maximum": SLOTS_MAX},
        "running": tokens,
        "draining": {"type": "boolean"},
    });
    operation
        .body(&json!({"type": "object", "properties": properties, "required": ["name", "slots", "running"]}));
    let task = with_all(&json!({
        "token": text,
        "input": operation.output(input),
        "idempotency_key": text,
        "attempt": {"type": "integer"},
        "timeout_ms": {"type": "integer"},
        "run": text,
        "operation": text,
        "tenant": text,
        "traceparent": {"type": ["string", "null"]},
    }));
    let polled =
        with_all(&json!({"session": text, "tasks": {"type": "array", "items": task}, "stop": tokens}));
    operation.returns("The tasks that have begun, and the tokens of those that must stop.", &polled);
}

fn with_all(properties: &serde_json::Value) -> serde_json::Value {
    let required = properties.as_object().map(|properties| Vec::from_iter(properties.keys()));
    json!({"type": "object", "properties": properties, "required": required})
}

/// In one answer. Each input may have 256 KiB.
const TASKS_MAX: usize = 32;
/// One run without a leader must not cost the worker its heartbeat.
const RUN_WITHIN: Duration = Duration::from_secs(2);
/// A worker whose task is slow to stop must not poll without a pause.
const STOP_PAUSE: Duration = Duration::from_millis(250);
const LISTEN_ATTEMPTS: usize = 5;
/// 24 days. A timer of JavaScript fires at once if it is longer.
const TIMEOUT_MS_MAX: u128 = i32::MAX as u128;
