//! The consumers of streams and feeds. Each runs on the leader of every shard, with one batch at a time.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use keyed::Key;
use netkernel::Responder;
use shards::Broken;
use shards::rows::Span;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::books::streams::{Progress, with_consumers};
use crate::books::{Cached, Release};
use crate::changes::{consumers as scans, epochs, scan};
use crate::client::caller::Caller;
use crate::client::events::Event;
use crate::error::Error;
use crate::format::rows::changes::{BATCHES_PER_PAGE, Subject};
use crate::format::rows::streams::{Head, Place, StoredEvent, event};
use crate::format::wire::Reply;
use crate::leader::{Leader, State, staging};
use crate::stream::{Consume, Declared, Delivery};
use crate::streams::{BATCH_EVENTS, store, trim};

/// Starts the tasks of each stream, when the program declares it.
pub(crate) async fn start_all(leader: Arc<Leader>) -> Result<(), Broken> {
    let (mut streams, mut seen) = (leader.node.watch_streams(), Vec::new());
    leader.spawn(save_positions(Arc::clone(&leader)));
    loop {
        let declared = streams.borrow_and_update().clone();
        for (name, declared) in declared {
            if !seen.contains(&name) {
                seen.push(name.clone());
                if Subject::of(&name).is_some() {
                    leader.spawn(epochs::begin(Arc::clone(&leader), name.clone(), Arc::clone(&declared)));
                    start_upkeeps(&leader, &declared);
                }
                for at in 0..declared.consumers.len() {
                    leader.spawn(run(Arc::clone(&leader), name.clone(), Arc::clone(&declared), at));
                }
                leader.spawn(trim(Arc::clone(&leader), name, declared));
            }
        }
        if streams.changed().await.is_err() {
            return Ok(());
        }
    }
}

fn start_upkeeps(leader: &Leader, declared: &Declared) {
    for upkeep in &declared.upkeeps {
        let client = Arc::clone(&leader.node.client);
        let upkeep = upkeep(Caller(Arc::clone(&client)));
        leader.spawn(async move {
            // A refused build must not change the mirror.
            client.admission.emptied().await;
            upkeep.await;
            Ok(())
        });
    }
}

/// `at` is the consumer's place among those of the stream.
async fn run(leader: Arc<Leader>, stream: String, declared: Arc<Declared>, at: usize) -> Result<(), Broken> {
    let ((name, consume), mut pause) = (&declared.consumers[at], PAUSE_MIN);
    let mut limit = BATCH_EVENTS.get();
    let stops_at_gaps = Subject::of(&stream).is_some() && declared.stops_at_gaps(name);
    // The batches of events since the last page of a scan.
    let mut batches = 0;
    let signals = leader.state().streams.signals();
    loop {
        // A refused build would give its consumers wrong values.
        leader.node.client.admission.emptied().await;
        let changed = signals.changed.notified();
        if stops_at_gaps && leader.state().streams.stop_at_gap(&leader.node, (&stream, name)) {
            changed.await;
            continue;
        }
        let next = match next_of_scan(&leader, (&stream, name), batches, limit).await? {
            None => next_events(&leader, (&stream, name), &declared, limit).await?,
            page => page,
        };
        let Some((mut batch, progress)) = next else {
            changed.await;
            continue;
        };
        // The gap has opened while the batch was read.
        if stops_at_gaps && (batch.has_gap || batch.missed > 0) {
            continue;
        }
        if let Some(subject) = Subject::of(&stream) {
            scan::upgrade(&leader, subject, &mut batch.events);
        }
        let outcome = match batch.is_empty() {
            true => Ok(()),
            false => deliver(&leader, consume, &batch, declared.timeout).await,
        };
        leader.room().await;
        let has_failed = outcome.is_err();
        // It stays with what it has rejected, so that `doctor` sees it stall.
        batches = match (&progress, has_failed) {
            (Progress::Events { .. }, false) => BATCHES_PER_PAGE.min(batches + 1),
            (Progress::Events { .. }, true) | (Progress::Scan(_), false) => 0,
            (Progress::Scan(_), true) => BATCHES_PER_PAGE,
        };
        // Halving finds the event that the consumer rejects, and delivers those before it.
        limit = if has_failed { batch.events.len() / 2 } else { limit * 2 }.clamp(1, BATCH_EVENTS.get());
        match outcome {
            Ok(()) => {
                let may_defer = batch.missed > 0 && leader.version()? >= DEFERRED_SCANS_VERSION;
                advance(&leader, &mut leader.state(), (&stream, name), progress, may_defer);
            }
            Err(error) => note_failure(&leader, (&stream, name), (&batch, progress), error),
        }
        pause = if has_failed { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
        if has_failed {
            tokio::time::sleep(pause).await;
        }
    }
}

/// The next part of a feed's scan, if one is due after this many batches of events.
async fn next_of_scan(
    leader: &Leader,
    (stream, name): (&str, &str),
    batches: u8,
    limit: usize,
) -> Result<Option<(Delivery, Progress)>, Broken> {
    let Some(subject) = Subject::of(stream) else { return Ok(None) };
    let due = |head: &Head| {
        let backlog = head.events_from(head.consumers.get(name)?.next);
        let is_due = match batches {
            0 => backlog == 0,
            BATCHES_PER_PAGE.. => true,
            _ => backlog <= BATCH_EVENTS.get() as u64,
        };
        let scan = head.feed().scans.get(name).filter(|scan| is_due && scan.stage.has_work())?;
        head.epoch().map(|_| (scan.clone(), head.feed().version))
    };
    let Some((scan, version)) = leader.state().streams.head(stream).and_then(due) else { return Ok(None) };
    let (delivery, scanned) = scans::next_delivery(leader, subject, scan, (version, limit)).await?;
    Ok(Some((delivery, Progress::Scan(scanned))))
}

/// The committed events that the consumer needs next.
async fn next_events(
    leader: &Leader,
    (stream, name): (&str, &str),
    declared: &Declared,
    limit: usize,
) -> Result<Option<(Delivery, Progress)>, Broken> {
    let (reading, count, from, missed, commits) = {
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
        let commits = [event(stream, until.saturating_sub(1)), staging::PUBLISHED].map(|row| {
            let mut committed = None;
            state.gate.await_row(&row, || {
                let (signal, receiver) = oneshot::channel();
                committed = Some(receiver);
                Release::Signal(signal)
            });
            committed
        });
        (reading, usize::try_from(count).expect("it is a batch's limit at most"), from, missed, commits)
    };
    for committed in commits.into_iter().flatten() {
        if committed.await.is_err() {
            // The leader has ended.
            return std::future::pending().await;
        }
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

fn advance(
    leader: &Leader,
    state: &mut State,
    (stream, name): (&str, &str),
    progress: Progress,
    may_defer: bool,
) {
    if let Some(head) = state.streams.advance(&leader.node, (stream, name), progress, may_defer) {
        store(leader, state, stream, head, Vec::new());
    }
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
    if let Some(suppressed) = leader.node.log_limit.admit("failed consumer", Instant::now()) {
        tracing::warn!(
            stream,
            consumer = name,
            error,
            suppressed,
            "a consumer of a stream failed, and is retried"
        );
    }
    leader.state().streams.note_failure((stream, name), error, rejected);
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
    let rejected = state.streams.rejected((stream, name));
    let progress = match rejected.filter(|(rejected, _)| Some(rejected) == key.as_ref()) {
        Some((_, progress)) => Some(progress),
        None => next.filter(|(_, stored)| Event::of(stored.clone()).id == id).map(|(number, stored)| {
            Progress::Events { next: Place { number: number + 1, offset: stored.end_offset }, missed: 0 }
        }),
    };
    let is_next = progress.is_some();
    if let Some(progress) = progress {
        tracing::warn!(stream, consumer = name, event = id, "an operator has skipped an event");
        state.streams.note_skipped((stream, name));
        advance(&leader, state, (stream, name), progress, false);
        // The reply promises that it is stored.
        let head = state.streams.head(stream).cloned().expect("a stream stays");
        store(&leader, state, stream, head, Vec::new());
    }
    leader.reply(state, responder, Reply::done(&is_next));
    Ok(())
}

/// Stores the heads in which consumers have moved. A head has the positions of all its consumers, so a write for each move would
/// cost the square of their number. After a crash, the batches since the last write are delivered again.
async fn save_positions(leader: Arc<Leader>) -> Result<(), Broken> {
    let signals = leader.state().streams.signals();
    loop {
        signals.consumer_moved.notified().await;
        leader.room().await;
        let mut consumers = 0;
        {
            let state = &mut *leader.state();
            for (name, head) in state.streams.unsaved() {
                consumers += head.consumers.len() as u64;
                store(&leader, state, &name, head, Vec::new());
            }
        }
        if consumers >= CONSUMERS_PER_MS {
            tokio::time::sleep(Duration::from_millis(consumers / CONSUMERS_PER_MS)).await;
        }
    }
}

/// Forgets the position of a consumer that this build does not have.
pub(crate) fn remove_consumer(leader: &Leader, stream: &str, name: &str, responder: Responder) {
    if leader
        .node
        .stream(stream)
        .is_some_and(|declared| declared.consumers.iter().any(|(known, _)| known == name))
    {
        let node = leader.node.system.node();
        let error = Error::invalid(format_args!(
            "`{node}` still runs the consumer `{name}`: deploy a build without it first"
        ));
        return Reply::Failed(error).send(responder);
    }
    let mut state = leader.state();
    let mut head = state.streams.head(stream).cloned().unwrap_or_default();
    let was_there = head.consumers.remove(name).is_some();
    if was_there {
        if let Some(feed) = &mut head.feed {
            feed.scans.remove(name);
            feed.deferred.remove(name);
        }
        store(leader, &mut state, stream, head, Vec::new());
    }
    leader.reply(&mut state, responder, Reply::done(&was_there));
}

/// A leader of release 0.1.6 would forget a deferred scan.
const DEFERRED_SCANS_VERSION: u32 = 6;
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How fast positions are stored at most.
const CONSUMERS_PER_MS: u64 = 5;
