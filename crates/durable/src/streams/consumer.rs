//! Runs one consumer on one shard.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use shards::Broken;
use shards::rows::Span;
use tokio::sync::oneshot;

use super::leader::{BATCH_EVENTS, store, with_consumers};
use super::{Batch, Consume, Declared};
use crate::client::events::Event;
use crate::format::rows::streams::{Place, StoredEvent, event};
use crate::leader::{Leader, Release};

/// `at` is the consumer's place among those of the stream.
pub(super) async fn run(
    leader: Arc<Leader>,
    stream: String,
    declared: Arc<Declared>,
    at: usize,
) -> Result<(), Broken> {
    let ((name, consume), mut pause) = (&declared.consumers[at], PAUSE_MIN);
    let mut limit = BATCH_EVENTS.get();
    loop {
        let changed = leader.stream_changed.notified();
        let Some((batch, next)) = next_batch(&leader, (&stream, name), &declared, limit).await? else {
            changed.await;
            continue;
        };
        let outcome = match batch.events.is_empty() && batch.missed == 0 {
            true => Ok(()),
            false => deliver(&leader, consume, &batch, declared.timeout).await,
        };
        leader.room().await;
        let has_failed = outcome.is_err();
        let outcome = outcome.map_err(|error| match &batch.events[..] {
            [event] => format!("the event {}: {error}", event.id),
            _ => error,
        });
        // Halving finds the event that the consumer rejects, and delivers those before it.
        limit = if has_failed { batch.events.len() / 2 } else { limit * 2 }.clamp(1, BATCH_EVENTS.get());
        record(&leader, (&stream, name), outcome.map(|()| (next, batch.missed)));
        pause = if has_failed { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
        if has_failed {
            tokio::time::sleep(pause).await;
        }
    }
}

/// The committed events that the consumer needs next, and the place after them.
async fn next_batch(
    leader: &Leader,
    (stream, name): (&str, &str),
    declared: &Declared,
    limit: usize,
) -> Result<Option<(Batch<Bytes>, Place)>, Broken> {
    let (signal, committed) = oneshot::channel();
    let (reading, count, from, missed, must_wait) = {
        let state = &mut *leader.state();
        if let Some(head) = state.streams.head(stream).filter(|head| !head.consumers.contains_key(name)) {
            store(leader, state, stream, with_consumers(Some(head), declared), Vec::new());
        }
        let Some(head) = state.streams.head(stream) else { return Ok(None) };
        let next = head.consumers[name].next;
        if next >= head.end {
            return Ok(None);
        }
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
    let (mut batch, mut next) = (Batch { events: Vec::new(), missed }, from);
    for (_, value) in page.rows {
        let stored: StoredEvent = health.decode(&value)?;
        next = Place { number: next.number + 1, offset: stored.end_offset };
        if leader.owns_event(&stored.key) && stored.consumed_by.iter().all(|consumer| consumer != name) {
            batch.events.push(Event::of(stored));
        }
    }
    Ok(Some((batch, next)))
}

/// Runs the user's code. The panic hook has already reported a panic's message.
async fn deliver(
    leader: &Leader,
    consume: &Consume,
    batch: &Batch<Bytes>,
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

/// Stores the consumer's new place and how many events it has missed, or notes why it has failed.
fn record(leader: &Leader, (stream, name): (&str, &str), outcome: Result<(Place, u64), String>) {
    let state = &mut *leader.state();
    let live = state.streams.0.get_mut(stream).expect("a stream stays");
    match outcome {
        Ok((next, missed)) => {
            live.waiting.remove(name);
            let mut head = live.head.clone();
            let consumer = head.consumers.get_mut(name).expect("a consumer that runs cannot be removed");
            // An operator may have skipped an event meanwhile.
            consumer.next = consumer.next.max(next);
            consumer.missed = consumer.missed.saturating_add(missed);
            store(leader, state, stream, head, Vec::new());
        }
        Err(error) => {
            tracing::warn!(stream, consumer = name, error, "a consumer of a stream failed, and is retried");
            live.waiting.entry(name.to_owned()).and_modify(|(_, last)| *last = Some(error));
        }
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);
