//! Runs one consumer on one shard.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyed::Key;
use netkernel::{Responder, host};
use shards::Broken;
use shards::rows::Span;
use tokio::sync::oneshot;

use super::leader::{BATCH_EVENTS, store, with_consumers};
use super::{Consume, Declared, Delivery};
use crate::changes::consumers::{self, Scanned};
use crate::changes::scan;
use crate::client::events::Event;
use crate::format::rows::changes::Subject;
use crate::format::rows::streams::{Head, Place, StoredEvent, event};
use crate::format::wire::Reply;
use crate::leader::{Cached, Leader, Release, State};

/// How far a consumer is after a delivery.
#[derive(Debug, Clone)]
pub(super) enum Progress {
    Events { next: Place, missed: u64 },
    Scan(Scanned),
}

/// What the consumer of a feed gets next, if it has both events and a scan.
#[derive(Clone, Copy)]
enum Turn {
    Events,
    /// Unless the events are more than a batch. A gap would restart the scan.
    Scan,
    /// It stays with what it has rejected, so that `doctor` sees it stall.
    FailedScan,
}

/// `at` is the consumer's place among those of the stream.
pub(super) async fn run(
    leader: Arc<Leader>,
    stream: String,
    declared: Arc<Declared>,
    at: usize,
) -> Result<(), Broken> {
    let ((name, consume), mut pause) = (&declared.consumers[at], PAUSE_MIN);
    let mut limit = BATCH_EVENTS.get();
    let mut turn = Turn::Events;
    loop {
        let changed = leader.stream_changed.notified();
        let next = match next_of_scan(&leader, (&stream, name), turn, limit).await? {
            None => next_events(&leader, (&stream, name), &declared, limit).await?,
            page => page,
        };
        let Some((mut batch, progress)) = next else {
            changed.await;
            continue;
        };
        if let Some(subject) = Subject::of(&stream) {
            scan::upgrade(&leader, subject, &mut batch.events);
        }
        let outcome = match batch.is_empty() {
            true => Ok(()),
            false => deliver(&leader, consume, &batch, declared.timeout).await,
        };
        leader.room().await;
        let has_failed = outcome.is_err();
        turn = match (&progress, has_failed) {
            (Progress::Events { .. }, false) => Turn::Scan,
            (Progress::Events { .. }, true) | (Progress::Scan(_), false) => Turn::Events,
            (Progress::Scan(_), true) => Turn::FailedScan,
        };
        // Halving finds the event that the consumer rejects, and delivers those before it.
        limit = if has_failed { batch.events.len() / 2 } else { limit * 2 }.clamp(1, BATCH_EVENTS.get());
        match outcome {
            Ok(()) => advance(&leader, &mut leader.state(), (&stream, name), progress),
            Err(error) => note_failure(&leader, (&stream, name), (&batch, progress), error),
        }
        pause = if has_failed { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
        if has_failed {
            tokio::time::sleep(pause).await;
        }
    }
}

/// The next part of a feed's scan, if it is its turn.
async fn next_of_scan(
    leader: &Leader,
    (stream, name): (&str, &str),
    turn: Turn,
    limit: usize,
) -> Result<Option<(Delivery, Progress)>, Broken> {
    let Some(subject) = Subject::of(stream) else { return Ok(None) };
    let due = |head: &Head| {
        let backlog = head.events_from(head.consumers.get(name)?.next);
        let is_due = match turn {
            Turn::Events => backlog == 0,
            Turn::Scan => backlog <= BATCH_EVENTS.get() as u64,
            Turn::FailedScan => true,
        };
        let scan = head.feed().scans.get(name).filter(|scan| is_due && scan.stage.has_work())?;
        head.epoch().map(|_| (scan.clone(), head.feed().version))
    };
    let Some((scan, version)) = leader.state().streams.head(stream).and_then(due) else { return Ok(None) };
    let (delivery, scanned) = consumers::next_delivery(leader, subject, scan, (version, limit)).await?;
    Ok(Some((delivery, Progress::Scan(scanned))))
}

/// The committed events that the consumer needs next.
async fn next_events(
    leader: &Leader,
    (stream, name): (&str, &str),
    declared: &Declared,
    limit: usize,
) -> Result<Option<(Delivery, Progress)>, Broken> {
    let (signal, committed) = oneshot::channel();
    let (reading, count, from, missed, must_wait) = {
        let state = &mut *leader.state();
        // A feed adds its consumers when it begins.
        let lacks_it = |head: &&Head| head.feed.is_none() && !head.consumers.contains_key(name);
        if let Some(head) = state.streams.head(stream).filter(lacks_it) {
            store(leader, state, stream, with_consumers(Some(head), declared), Vec::new());
        }
        let Some(head) = state.streams.head(stream) else { return Ok(None) };
        let Some(next) = head.consumers.get(name).map(|it| it.next).filter(|next| *next < head.end) else {
            return Ok(None);
        };
        let from = next.max(head.first);
        let count = head.events_from(from).min(limit as u64);
        let (until, missed) = (from.number + count, from.number - next.number);
        let reading = state.gate.read(Span::new(event(stream, from.number), event(stream, until)), limit);
        let must_wait =
            state.gate.await_row(&event(stream, until.saturating_sub(1)), || Release::Signal(signal));
        (reading, usize::try_from(count).expect("it is a batch's limit at most"), from, missed, must_wait)
    };
    if must_wait && committed.await.is_err() {
        // The leader has ended.
        return std::future::pending().await;
    }
    let (health, page) = (&leader.term.health, reading.dense_page(count).await?);
    health.parsed((count == 0 || !page.rows.is_empty()).then_some(()))?;
    let (mut batch, mut next) = (Delivery { missed, ..Delivery::default() }, from);
    for (_, value) in page.rows {
        let stored: StoredEvent = health.decode(&value)?;
        next = Place { number: next.number + 1, offset: stored.end_offset };
        if leader.owns_event(&stored.key) && stored.consumed_by.iter().all(|consumer| consumer != name) {
            batch.events.push(stored);
        }
    }
    Ok(Some((batch, Progress::Events { next, missed })))
}

/// Runs the user's code. The panic hook has already reported a panic's message.
async fn deliver(
    leader: &Leader,
    consume: &Consume,
    batch: &Delivery,
    limit: Duration,
) -> Result<(), String> {
    let panicked = |_| "it panicked".to_owned();
    let mut consuming =
        catch_unwind(AssertUnwindSafe(|| consume(&leader.node.system, batch))).map_err(panicked)??;
    let contained = poll_fn(|context| {
        let polled = catch_unwind(AssertUnwindSafe(|| consuming.as_mut().poll(context)));
        polled.unwrap_or_else(|panic| Poll::Ready(Err(panicked(panic))))
    });
    let timed_out = |_| Err(format!("it exceeded its time limit of {limit:?}"));
    tokio::time::timeout(limit, contained).await.unwrap_or_else(timed_out)
}

/// Stores the consumer's progress. The events that it has missed in a feed begin a scan.
fn advance(leader: &Leader, state: &mut State, (stream, name): (&str, &str), progress: Progress) {
    let live = state.streams.0.get_mut(stream).expect("a stream stays");
    live.waiting.remove(name);
    let mut head = live.head.clone();
    match progress {
        Progress::Events { next, missed } => {
            let consumer = head.consumers.get_mut(name).expect("a consumer that runs cannot be removed");
            // An operator may have skipped an event meanwhile.
            consumer.next = consumer.next.max(next);
            consumer.missed = consumer.missed.saturating_add(missed);
            if let Some(feed) = head.feed.as_mut().filter(|_| missed > 0) {
                host::reached("a consumer of a feed falls into a gap");
                tracing::warn!(
                    stream,
                    consumer = name,
                    missed,
                    "a consumer has missed changes, and gets all keys again"
                );
                feed.rescan(name);
            }
        }
        Progress::Scan(scanned) => scanned.apply(head.feed_mut(), name),
    }
    store(leader, state, stream, head, Vec::new());
}

fn note_failure(
    leader: &Leader,
    (stream, name): (&str, &str),
    (batch, progress): (&Delivery, Progress),
    error: String,
) {
    let (error, rejected) = match &batch.events[..] {
        [event] => {
            let rejected = matches!(progress, Progress::Scan(_)).then(|| (event.key.clone(), progress));
            (format!("the event {}: {error}", Event::of(event.clone()).id), rejected)
        }
        _ => (error, None),
    };
    tracing::warn!(stream, consumer = name, error, "a consumer of a stream failed, and is retried");
    let mut state = leader.state();
    if let Some(waiting) = state.streams.0.get_mut(stream).and_then(|live| live.waiting.get_mut(name)) {
        (waiting.error, waiting.rejected) = (Some(error), rejected);
    }
}

/// Moves a consumer past its next event, if that has this id. In a scan the key decides, because each attempt has another version.
pub(crate) async fn skip_event(
    leader: Arc<Leader>,
    (stream, name): (String, String),
    id: String,
    responder: Responder,
) -> Result<(), Broken> {
    let (stream, name) = (stream.as_str(), name.as_str());
    let read_next = |state: &State, cached: &Cached<'_>| {
        let consumer = state.streams.head(stream).and_then(|head| head.consumers.get(name));
        let Some(number) = consumer.map(|consumer| consumer.next.number) else { return Ok(None) };
        Ok(cached.get::<StoredEvent>(&event(stream, number))?.map(|stored| (number, stored)))
    };
    let (mut state, next) = leader.lock_with(read_next).await?;
    let state = &mut *state;
    let key = id.rsplit_once('#').and_then(|(key, _)| key.parse::<Key>().ok());
    let waiting = state.streams.0.get(stream).and_then(|live| live.waiting.get(name));
    let rejected = waiting.and_then(|waiting| waiting.rejected.clone());
    let progress = match rejected.filter(|(rejected, _)| Some(rejected) == key.as_ref()) {
        Some((_, progress)) => Some(progress),
        None => next.filter(|(_, stored)| Event::of(stored.clone()).id == id).map(|(number, stored)| {
            Progress::Events { next: Place { number: number + 1, offset: stored.end_offset }, missed: 0 }
        }),
    };
    let is_next = progress.is_some();
    if let Some(progress) = progress {
        tracing::warn!(stream, consumer = name, event = id, "an operator has skipped an event");
        let live = state.streams.0.get_mut(stream).expect("it has a head");
        let consumer = live.head.consumers.get_mut(name).expect("it has a next event");
        consumer.missed = consumer.missed.saturating_add(1);
        advance(&leader, state, (stream, name), progress);
    }
    leader.reply(state, responder, Reply::done(&is_next));
    Ok(())
}

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);
