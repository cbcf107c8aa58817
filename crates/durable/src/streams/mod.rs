//! Streams of events. A turn appends to its own shard's part of a stream. This module drops old events, and answers outside readers.

pub(crate) mod readers;

use std::sync::Arc;

use bytes::Bytes;
use netkernel::host::{self, Limit};
use shards::Broken;
use shards::rows::Span;

use crate::books::streams::with_consumers;
use crate::format::rows::Write;
use crate::format::rows::streams::{Head, Place, StoredEvent, event, parse_event};
use crate::leader::clean_up::{self, Chore};
use crate::leader::{Leader, State};
use crate::stream::{Declared, WhenFull};

/// Submits a head that no turn has changed, after other writes.
pub(crate) fn store(leader: &Leader, state: &mut State, name: &str, head: Head, mut writes: Vec<Write>) {
    writes.push(state.streams.replace(name, head));
    leader.submit(state, writes, []);
}

/// Drops the oldest events while the stream is over its limit. Events that no consumer needs go an eighth at a time.
pub(crate) async fn trim(leader: Arc<Leader>, name: String, declared: Arc<Declared>) -> Result<(), Broken> {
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

pub(crate) const BATCH_EVENTS: Limit = Limit::new("events of a batch", 256, 1);
const TRIMMED_ROWS: Limit = Limit::new("events that are dropped at once", 1_024, 1);
