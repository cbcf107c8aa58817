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
    Assignment, Demand, HEARTBEAT_PERIOD, Leases, Link, News, Offer, Permission, SLOTS_MAX, STOPS_WITHIN,
    Stage, Update, WorkerPhase,
};
use workflow::{Error, Failure, KIND_PREFIX};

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
    /// By token, for how long a task has waited for its progress to be stored.
    #[serde(default)]
    waited_ms: BTreeMap<String, u32>,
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
    checkpoint: Option<Box<RawValue>>,
}

/// A worker, for the time of one poll.
struct Session<'a> {
    kind: &'a Kind,
    poll: &'a Poll,
    id: u64,
    link: Arc<Link>,
    /// Those that the poll lists have their tokens, each with its text.
    tickets: Leases<Option<(&'a str, Token)>>,
    /// One of its tasks has a trial that runs alone.
    has_trial: AtomicBool,
    /// An answer has at most one.
    has_large_input: AtomicBool,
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
        let mut tickets = Leases::new(poll.slots);
        for text in &poll.running {
            let mut token = Token::parse(text, kind.name)?;
            token.postpone(poll.waited_ms.get(text).copied().unwrap_or(0).into());
            let stage = if token.overdue_at_ms <= now_ms() { Stage::Overdue } else { Stage::Running };
            tickets.add(token.offer.clone(), stage, Some((text.as_str(), token)));
        }
        let link = Arc::new(kind.link(&poll.name).on_behalf_of(id));
        Ok(Self { kind, poll, id, link, tickets, has_trial: false.into(), has_large_input: false.into() })
    }

    /// Returns as soon as a task has begun or must stop, and otherwise when the next heartbeat is due.
    async fn poll(&mut self, request: &Request, polled: &mut Polled<'a>) -> Result<(), Problem> {
        let began = Instant::now();
        let mut pushed = self.listen().await;
        let load = self.tickets.load(self.poll.draining);
        let is_last = load.phase == WorkerPhase::Stopped;
        let News { mut offers, doubted } = self.link.heartbeat(load).await?;
        polled.stop = self.review(&doubted).await;
        let wait = if polled.stop.is_empty() { HEARTBEAT_PERIOD } else { STOP_PAUSE };
        let mut due = pin!(request.end_after(wait.saturating_sub(began.elapsed())));
        loop {
            offers.retain(|offer| self.tickets.get(offer.ticket()).is_none());
            let lacks_room = offers.iter().any(|offer| !self.tickets.has_room_for(offer));
            polled.tasks = self.begin_all(offers).await;
            if !polled.tasks.is_empty() || is_last {
                return Ok(());
            }
            if lacks_room {
                // A listed task has probably ended since. Only the next poll can show that.
                request.end_after(FULL_PAUSE.saturating_sub(began.elapsed())).await;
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

    /// Begins those for which the worker has room. The next poll repeats the others, and those that have failed.
    async fn begin_all(&mut self, mut offers: Vec<Offer>) -> Vec<Begun> {
        // Tasks that wait for their trials or their runs must not always fill the answer.
        let first = host::random() as usize % offers.len().max(1);
        offers.rotate_left(first);
        offers.truncate(TASKS_MAX);
        let mut admitted = Vec::new();
        for offer in offers {
            if self.poll.draining || self.tickets.has_room_for(&offer) {
                self.tickets.add(offer.clone(), Stage::Running, None);
                admitted.push(offer);
            }
        }
        let begun = self.with_heartbeats(join_all(admitted.iter().map(|offer| self.begin(offer)))).await;
        for offer in &admitted {
            self.tickets.remove(offer.ticket());
        }
        begun.into_iter().flatten().collect()
    }

    /// A large input may take longer than a worker may be silent.
    async fn with_heartbeats<T>(&self, work: impl Future<Output = T>) -> T {
        let heartbeats = async {
            loop {
                tokio::time::sleep(HEARTBEAT_PERIOD).await;
                let _the_next_poll_repeats_its_news =
                    self.link.heartbeat(self.tickets.load(self.poll.draining)).await;
            }
        };
        host::select! {
            biased;
            done = work => done,
            never = heartbeats => never,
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

    /// Returns the tokens of the attempts that must stop.
    async fn review(&self, doubted: &[u64]) -> Vec<&'a str> {
        let listed = Vec::from_iter(self.tickets.all().flatten());
        let mut demands = Vec::new();
        for (_, token) in &listed {
            demands.push(self.demand(token, doubted.contains(&token.offer.ticket())));
        }
        let demands = join_all(demands).await;
        let withdrawn =
            listed.into_iter().zip(demands).filter(|(_, demand)| *demand == Some(Demand::Withdrawn));
        withdrawn.map(|((text, _), _)| *text).collect()
    }

    /// A trial lasts until its run knows that it has passed.
    async fn demand(&self, token: &Token, is_doubted: bool) -> Option<Demand> {
        if token.abandoned_at_ms.is_some_and(|at_ms| at_ms <= now_ms()) {
            return within(RUN_WITHIN, self.link.abandon(&token.offer)).await.map(|()| Demand::Withdrawn);
        }
        let is_excused =
            self.poll.draining || token.alone_until_ms.is_some_and(|until_ms| until_ms <= now_ms());
        let mut demand = None;
        if is_excused || is_doubted {
            let update = if is_excused { Update::Excused } else { Update::Nothing };
            demand = within(RUN_WITHIN, self.link.update(&token.offer, &token.assignment, update)).await;
        }
        if token.alone_until_ms.is_some() && !(is_excused && demand.is_some()) {
            self.has_trial.store(true, Ordering::Relaxed);
        }
        demand
    }

    async fn begin(&self, offer: &Offer) -> Option<Begun> {
        let (assignment, alone_until_ms) = within(RUN_WITHIN, self.ask(offer)).await??;
        let is_large = assignment.details.is_some_and(|details| details.input_parts > 0);
        let _counted = match is_large {
            true if self.has_large_input.swap(true, Ordering::Relaxed) => return None,
            true => Some(timeout(RUN_WITHIN, self.kind.large_inputs.acquire()).await.ok()?),
            false => None,
        };
        let limit = if is_large { LARGE_INPUT_WITHIN } else { RUN_WITHIN };
        let mut outcome = None;
        if let Some(assignment) = within(limit, self.link.complete(offer, &assignment)).await? {
            match self.input(&assignment, is_large).await {
                Ok(input) => return Some(Begun::new(offer.clone(), assignment, input, alone_until_ms)),
                Err(failure) => outcome = Some((assignment, Err(failure))),
            }
        }
        within(RUN_WITHIN, self.link.finish(offer, outcome.as_ref())).await;
        None
    }

    /// Asks the run for an attempt, and returns that with the end of its trial. The session is the claim, so an attempt whose answer was lost begins again.
    async fn ask(&self, offer: &Offer) -> Result<Option<(Assignment, Option<u64>)>, Error> {
        let mut permission = if self.poll.draining {
            Permission::Refused
        } else {
            self.link.begin(offer, self.id, None).await?
        };
        let mut alone_until_ms = None;
        if let Permission::Suspected(suspicion) = permission {
            alone_until_ms = suspicion.time_alone().map(in_ms);
            if alone_until_ms.is_some() && self.has_trial.swap(true, Ordering::Relaxed) {
                return Ok(None);
            }
            permission = self.link.begin_trial(offer, self.id, suspicion).await?;
        }
        match permission {
            Permission::Granted(assignment) => Ok(Some((assignment, alone_until_ms))),
            Permission::Suspected(_) | Permission::Refused => {
                self.link.finish(offer, None).await.map(|()| None)
            }
        }
    }

    async fn input(&self, assignment: &Assignment, is_large: bool) -> Result<Box<RawValue>, Failure> {
        if let Some(checkpoint) = &assignment.checkpoint {
            values::json::check_finite(&checkpoint.decode::<durable::Value>()?)?;
        }
        let to_json = self.kind.input;
        if !is_large {
            return to_json(&self.link, assignment);
        }
        let link = Arc::clone(&self.link);
        let assignment = assignment.clone();
        host::blocking(move || to_json(&link, &assignment)).await?
    }
}

/// `None` after an error or the limit. The next poll makes the call again.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<T, Error>>) -> Option<T> {
    timeout(limit, call).await.ok()?.ok()
}

impl Begun {
    fn new(offer: Offer, assignment: Assignment, input: Box<RawValue>, alone_until_ms: Option<u64>) -> Self {
        let after_timeout = |grace| in_ms(assignment.timeout.saturating_add(grace));
        let abandoned_at_ms = assignment.details.and_then(|details| details.abandon_after).map(after_timeout);
        let overdue_at_ms = after_timeout(STOPS_WITHIN).min(abandoned_at_ms.unwrap_or(u64::MAX));
        Self {
            input,
            checkpoint: assignment
                .checkpoint
                .as_ref()
                .and_then(|value| RawValue::from_string(value.to_string()).ok()),
            idempotency_key: assignment.idempotency_key(),
            attempt: assignment.attempt,
            timeout_ms: assignment.timeout.as_millis().min(TIMEOUT_MS_MAX) as u64,
            run: offer.run().strip_prefix(KIND_PREFIX).unwrap_or_default().to_owned(),
            operation: offer.operation().to_owned(),
            tenant: offer.tenant().to_owned(),
            traceparent: trace::decode(&assignment.trace).context().map(|context| context.to_string()),
            token: Token {
                offer,
                assignment: assignment.without_input(),
                alone_until_ms,
                overdue_at_ms,
                abandoned_at_ms,
            }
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
        "waited_ms": {"type": "object", "additionalProperties": {"type": "integer", "minimum": 0}},
    });
    operation
        .body(&json!({"type": "object", "properties": properties, "required": ["name", "slots", "running"]}));
    let mut task = with_all(&json!({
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
    task["properties"]["checkpoint"] = json!({});
    let polled =
        with_all(&json!({"session": text, "tasks": {"type": "array", "items": task}, "stop": tokens}));
    operation.returns("The tasks that have begun, and the tokens of those that must stop.", &polled);
}

fn with_all(properties: &serde_json::Value) -> serde_json::Value {
    let required = properties.as_object().map(|properties| Vec::from_iter(properties.keys()));
    json!({"type": "object", "properties": properties, "required": required})
}

/// In one answer. Each input and checkpoint may have 256 KiB, and one input more.
const TASKS_MAX: usize = 32;
/// One run without a leader must not cost the worker its heartbeat.
const RUN_WITHIN: Duration = Duration::from_secs(2);
/// A worker whose task is slow to stop must not poll without a pause.
const STOP_PAUSE: Duration = Duration::from_millis(250);
/// Likewise for a worker that has no room for its offers.
const FULL_PAUSE: Duration = Duration::from_millis(10);
const LARGE_INPUT_WITHIN: Duration = Duration::from_secs(30);
const LISTEN_ATTEMPTS: usize = 5;
/// 24 days. A timer of JavaScript fires at once if it is longer.
const TIMEOUT_MS_MAX: u128 = i32::MAX as u128;
