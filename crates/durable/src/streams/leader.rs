//! A leader's part of streams: it appends the events of turns, drops old ones, and stores the positions of consumers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::Responder;
use netkernel::host::{self, Limit};
use shards::Broken;
use shards::rows::Span;

use super::{Declared, WhenFull, consumer};
use crate::books::streams::with_consumers;
use crate::changes::epochs;
use crate::error::Error;
use crate::format::rows::Write;
use crate::format::rows::changes::Subject;
use crate::format::rows::streams::{Head, Place, StoredEvent, event, parse_event};
use crate::format::wire::Reply;
use crate::leader::clean_up::{self, Chore};
use crate::leader::{Leader, State};

/// Submits a head that no turn has changed, after other writes.
pub(crate) fn store(leader: &Leader, state: &mut State, name: &str, head: Head, mut writes: Vec<Write>) {
    writes.push(state.streams.replace(name, head));
    leader.submit(state, writes, []);
}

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
                }
                for at in 0..declared.consumers.len() {
                    leader.spawn(consumer::run(Arc::clone(&leader), name.clone(), Arc::clone(&declared), at));
                }
                leader.spawn(trim(Arc::clone(&leader), name, declared));
            }
        }
        if streams.changed().await.is_err() {
            return Ok(());
        }
    }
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

/// Drops the oldest events while the stream is over its limit. Events that no consumer needs go an eighth at a time.
async fn trim(leader: Arc<Leader>, name: String, declared: Arc<Declared>) -> Result<(), Broken> {
    let limit_bytes = declared.limit_bytes(&leader.term);
    let may_go = |head: &Head| match head.first < with_consumers(Some(head), &declared).needed() {
        true => head.bytes_from(head.first) > limit_bytes - limit_bytes / 8,
        false => declared.when_full == WhenFull::DropOldest && head.bytes_from(head.first) > limit_bytes,
    };
    let is_due = |head: &Head| head.bytes_from(head.first) > limit_bytes && may_go(head);
    let signals = leader.state().streams.signals();
    loop {
        let changed = signals.changed.notified();
        clean_up::begin_step(&mut leader.state(), Chore::Stream(name.clone()));
        let Dropped { events, is_due } = drop_oldest(&leader, &name, is_due, may_go).await?;
        clean_up::end_step(&leader, &mut leader.state(), &Chore::Stream(name.clone()), &events, is_due);
        if !is_due {
            changed.await;
        }
    }
}

/// A step of [`drop_oldest`].
#[derive(Default)]
pub(crate) struct Dropped {
    events: Vec<(Bytes, Bytes)>,
    /// Another was due right after it.
    pub(crate) is_due: bool,
}

/// Drops up to a page of events, for as long as the oldest may go. It returns at once if that is not due.
pub(crate) async fn drop_oldest(
    leader: &Leader,
    name: &str,
    is_due: impl Fn(&Head) -> bool,
    may_go: impl Fn(&Head) -> bool,
) -> Result<Dropped, Broken> {
    let mut dropped = Dropped::default();
    let reading = {
        let state = leader.state();
        let span = |head: &Head| Span::new(event(name, head.first.number), event(name, head.end.number));
        let head = state.streams.head(name).filter(|head| is_due(head));
        head.map(|head| state.gate.read(span(head), TRIMMED_ROWS.get()))
    };
    let Some(reading) = reading else { return Ok(dropped) };
    let (health, page) = (&leader.term.health, reading.page().await?);
    health.parsed(page.rows.first())?;
    {
        let (mut state, mut writes) = (leader.state(), Vec::new());
        let mut head = state.streams.head(name).cloned().expect("a stream stays");
        for (row, value) in page.rows {
            let number = health.parsed(parse_event(&row))?.1;
            // A feed drops events for its size and for their age, in two tasks.
            if number < head.first.number {
                continue;
            }
            if !may_go(&head) {
                break;
            }
            let offset = health.decode::<StoredEvent>(&value)?.end_offset;
            head.first = Place { number: number.saturating_add(1), offset };
            writes.push((row.clone(), None));
            dropped.events.push((row, value));
        }
        host::reached("a stream is trimmed");
        dropped.is_due = is_due(&head);
        store(leader, &mut state, name, head, writes);
    }
    leader.write(Vec::new()).await;
    Ok(dropped)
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

pub(crate) const BATCH_EVENTS: Limit = Limit::new("events of a batch", 256, 1);
const TRIMMED_ROWS: Limit = Limit::new("events that are dropped at once", 1_024, 1);
/// How fast positions are stored at most.
const CONSUMERS_PER_MS: u64 = 5;
