//! A leader's part of streams: it appends the events of turns, drops old ones, and answers readers.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use keyed::Key;
use netkernel::Responder;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Gate, Leadership};
use tokio::time::Instant;

use super::{Declared, WhenFull, consumer};
use crate::catalog::StreamInfo;
use crate::changes::epochs;
use crate::error::Error;
use crate::format::rows::changes::Subject;
use crate::format::rows::streams::{Consumer, Head, Place, StoredEvent, event, parse_event, parse_head};
use crate::format::rows::transactions::Emitted;
use crate::format::rows::{self, Row, Write};
use crate::format::wire::{Entries, Position, Reply};
use crate::leader::reads::{self, Found, Ready};
use crate::leader::{Cached, Leader, Release, State};
use crate::status::Problem;

/// The streams that a shard has events of, by name.
#[derive(Default)]
pub(crate) struct Streams(pub(super) BTreeMap<String, Live>);

pub(super) struct Live {
    pub(super) head: Head,
    /// The consumers that have something to handle.
    pub(super) waiting: BTreeMap<String, Waiting>,
    /// A turn was refused, and no consumer has made room since.
    pub(super) is_full: bool,
}

pub(super) struct Waiting {
    /// It has made no progress since.
    since: Instant,
    pub(super) error: Option<String>,
    /// The key of a scan that it has rejected alone, and how far the scan is without it.
    pub(super) rejected: Option<(Key, consumer::Progress)>,
}

/// The events of one turn. [`apply`] must follow when they are submitted.
#[derive(Default)]
pub(crate) struct Planned {
    pub(crate) writes: Vec<Write>,
    heads: BTreeMap<String, Head>,
    /// It leaves changes for the background.
    pub(crate) has_backfill: bool,
    /// Why the key's state does not fit one of its feeds.
    pub(crate) misfit: Option<String>,
}

impl Live {
    /// Takes a changed head.
    pub(super) fn update(&mut self, head: Head) {
        self.waiting.retain(|name, _| head.has_work(name));
        for name in head.consumers.keys().filter(|name| head.has_work(name)) {
            if !self.waiting.contains_key(name) {
                self.waiting
                    .insert(name.clone(), Waiting { since: Instant::now(), error: None, rejected: None });
            }
        }
        self.is_full &= head.needed() == self.head.needed();
        self.head = head;
    }
}

impl Streams {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut streams = Self::default();
        for (row, value) in rows::all(gate, Row::StreamHead.prefix())? {
            streams.set(
                term.health.parsed(parse_head(&row))?.to_owned(),
                term.health.parsed(Head::read(&value))?,
            );
        }
        Ok(streams)
    }

    fn set(&mut self, name: String, head: Head) {
        let new = || Live { head: Head::default(), waiting: BTreeMap::new(), is_full: false };
        self.0.entry(name).or_insert_with(new).update(head);
    }

    pub(crate) fn head(&self, name: &str) -> Option<&Head> {
        self.0.get(name).map(|live| &live.head)
    }

    /// The names and heads of all feeds of changes.
    pub(crate) fn feeds(&self) -> Vec<(String, Head)> {
        let feeds = self.0.iter().filter(|(_, live)| live.head.feed.is_some());
        feeds.map(|(name, live)| (name.clone(), live.head.clone())).collect()
    }

    /// The feeds of a kind that are on.
    pub(crate) fn feeds_of<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = (&'a str, Subject<'a>, &'a Head)> {
        let from_kind = self.0.range::<str, _>((Bound::Included(kind), Bound::Unbounded));
        from_kind.take_while(move |(name, _)| name.starts_with(kind)).filter_map(move |(name, live)| {
            let subject = Subject::of(name).filter(|subject| subject.kind == kind)?;
            live.head.epoch().map(|_| (name.as_str(), subject, &live.head))
        })
    }

    /// Whether a consumer has events to handle, and is not stalled.
    pub(crate) fn is_consuming(&self) -> bool {
        self.0
            .values()
            .flat_map(|live| live.waiting.values())
            .any(|waiting| waiting.since.elapsed() < STALLED)
    }

    /// Those with events, and those that this node has declared.
    pub(crate) fn infos(&self, leader: &Leader) -> Vec<StreamInfo> {
        let declared = leader.node.watch_streams().borrow().clone();
        let unused = declared.iter().filter(|(name, _)| !self.0.contains_key(*name));
        let unused = unused.map(|(name, declared)| with_consumers(None, declared).info(name));
        self.0.iter().map(|(name, live)| live.head.info(name)).chain(unused).collect()
    }

    pub(crate) fn problems(&self, leader: &Leader) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (stream, Live { head, waiting, is_full }) in &self.0 {
            problems.extend(is_full.then(|| Problem::StreamFull { stream: stream.clone() }));
            let declared = leader.node.stream(stream);
            for (name, Waiting { error, .. }) in
                waiting.iter().filter(|(_, it)| it.since.elapsed() >= STALLED)
            {
                let runs =
                    declared.iter().flat_map(|declared| &declared.consumers).any(|(known, _)| known == name);
                let otherwise =
                    if runs { "it has not finished its batch" } else { "this build does not have it" };
                problems.push(Problem::ConsumerStalled {
                    stream: stream.clone(),
                    consumer: name.clone(),
                    lag: head.events_from(head.consumers[name].next.max(head.first)),
                    reason: error.as_deref().unwrap_or(otherwise).to_owned(),
                });
            }
        }
        problems
    }
}

/// A head in which every declared consumer has a position.
pub(super) fn with_consumers(head: Option<&Head>, declared: &Declared) -> Head {
    let mut head = head.cloned().unwrap_or_default();
    for (name, _) in &declared.consumers {
        if !head.consumers.contains_key(name) {
            head.consumers.insert(name.clone(), Consumer { next: head.first, missed: 0 });
        }
    }
    head
}

/// Numbers the events of a turn. An earlier leader may have run it, and have declared streams that this one lacks.
pub(crate) fn plan(leader: &Leader, state: &State, key: &Key, events: &[Emitted]) -> Planned {
    let mut planned = Planned::default();
    for Emitted { stream, value } in events {
        let head = planned.heads.entry(stream.clone()).or_insert_with(|| match leader.node.stream(stream) {
            Some(declared) => with_consumers(state.streams.head(stream), &declared),
            None => state.streams.head(stream).cloned().unwrap_or_default(),
        });
        let (key, serial, value) = (key.clone(), state.gate.next_number(), value.clone());
        planned.writes.push(
            head.append(stream, StoredEvent { key, serial, value, consumed_by: Vec::new(), end_offset: 0 }),
        );
    }
    planned.writes.extend(planned.heads.iter().map(|(stream, head)| head.write(stream)));
    planned
}

impl Planned {
    /// Adds the new head of a feed.
    pub(crate) fn set_head(&mut self, stream: &str, head: Head) {
        self.writes.push(head.write(stream));
        self.heads.insert(stream.to_owned(), head);
    }

    /// Fails if a stream is full.
    pub(crate) fn check(&self, leader: &Leader, state: &mut State) -> Result<(), Error> {
        for (stream, head) in &self.heads {
            let Some((live, declared)) = state.streams.0.get_mut(stream).zip(leader.node.stream(stream))
            else {
                continue;
            };
            // A turn that is larger than the limit passes when nothing waits. It would never pass otherwise.
            let is_over = head.needed() < live.head.end
                && head.bytes_from(head.needed()) > declared.limit_bytes(&leader.term);
            if is_over && declared.when_full == WhenFull::Refuse {
                host::reached("a stream is full");
                live.is_full = true;
                return Err(Error::Overloaded);
            }
        }
        Ok(())
    }
}

/// Takes the heads of a turn's streams, and returns its writes. Submit them under the same lock.
pub(crate) fn apply(leader: &Leader, state: &mut State, key: &Key, planned: Planned) -> Vec<Write> {
    let Planned { writes, heads, has_backfill, misfit } = planned;
    if !heads.is_empty() {
        leader.stream_changed.notify_waiters();
    }
    if has_backfill {
        leader.has_backfill.notify_waiters();
    }
    if let Some(reason) = misfit {
        state.unreadable.record(key, reason);
    }
    heads.into_iter().for_each(|(name, head)| state.streams.set(name, head));
    writes
}

/// Submits a head that no turn has changed, after other writes.
pub(crate) fn store(leader: &Leader, state: &mut State, name: &str, head: Head, mut writes: Vec<Write>) {
    writes.push(head.write(name));
    leader.stream_changed.notify_waiters();
    leader.scan_changed.notify_waiters();
    state.streams.set(name.to_owned(), head);
    leader.submit(state, writes, []);
}

/// Starts the tasks of each stream, when the program declares it.
pub(crate) async fn run(leader: Arc<Leader>) -> Result<(), Broken> {
    let (mut streams, mut seen) = (leader.node.watch_streams(), Vec::new());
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

/// Drops the oldest events while the stream is over its limit. Events that no consumer needs go an eighth at a time.
async fn trim(leader: Arc<Leader>, name: String, declared: Arc<Declared>) -> Result<(), Broken> {
    let limit_bytes = declared.limit_bytes(&leader.term);
    let may_go = |head: &Head| match head.first < with_consumers(Some(head), &declared).needed() {
        true => head.bytes_from(head.first) > limit_bytes - limit_bytes / 8,
        false => declared.when_full == WhenFull::DropOldest && head.bytes_from(head.first) > limit_bytes,
    };
    let is_due = |head: &Head| head.bytes_from(head.first) > limit_bytes && may_go(head);
    loop {
        let changed = leader.stream_changed.notified();
        if !drop_oldest(&leader, &name, is_due, may_go).await? {
            changed.await;
        }
    }
}

/// Drops up to a page of events, for as long as the oldest may go. Returns false at once if that is not due.
pub(crate) async fn drop_oldest(
    leader: &Leader,
    name: &str,
    is_due: impl Fn(&Head) -> bool,
    may_go: impl Fn(&Head) -> bool,
) -> Result<bool, Broken> {
    let reading = {
        let state = leader.state();
        let span = |head: &Head| Span::new(event(name, head.first.number), event(name, head.end.number));
        let head = state.streams.head(name).filter(|head| is_due(head));
        head.map(|head| state.gate.read(span(head), TRIMMED_ROWS.get()))
    };
    let Some(reading) = reading else { return Ok(false) };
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
            writes.push((row, None));
        }
        host::reached("a stream is trimmed");
        store(leader, &mut state, name, head, writes);
    }
    leader.write(Vec::new()).await;
    Ok(true)
}

/// Answers a reader with the events from a number on, or from the oldest.
pub(crate) fn read(leader: &Arc<Leader>, name: String, from: Option<u64>, waits: bool, responder: Responder) {
    if Subject::of(&name).is_some() {
        let reason = format_args!("`{name}` is a feed of changes, which a program reads with `changes`");
        return Reply::Failed(Error::invalid(reason)).send(responder);
    }
    let (reading, is_declared) = (Arc::clone(leader), leader.node.stream(&name).is_some());
    let find = move |state: &State, _: &Cached<'_>| match state.streams.head(&name) {
        None if !is_declared => {
            let cause = Error::invalid(format_args!("there is no stream `{name}`"));
            Ok(Some(Found::Now(Reply::Retry { leader: None, cause })))
        }
        head => Ok(events(
            state,
            &name,
            head.map_or((0, 0), |head| (head.first.number, head.end.number)),
            from,
            waits,
        )),
    };
    let none =
        Reply::done(&Entries { from: Position { log: 0, number: from.unwrap_or(0) }, values: Vec::new() });
    leader.spawn(
        async move { reads::await_rows(&reading, &reading.stream_changed, find, none, responder).await },
    );
}

fn events(state: &State, name: &str, (first, end): (u64, u64), from: Option<u64>, waits: bool) -> Ready {
    let number = from.unwrap_or(first);
    if number < first || number > end {
        return Some(Found::Now(Reply::Failed(Error::Gap { first })));
    }
    let count = (end - number).min(BATCH_EVENTS.get() as u64);
    let reply = move |values| Reply::done(&Entries { from: Position { log: 0, number }, values });
    let span = Span::new(event(name, number), event(name, number + count));
    (count > 0 || !waits || from.is_none()).then(|| Found::dense(state, span, count, reply))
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
        }
        store(leader, &mut state, stream, head, Vec::new());
    }
    leader.reply(&mut state, responder, Reply::done(&was_there));
}

pub(crate) const BATCH_EVENTS: Limit = Limit::new("events of a batch", 256, 1);
const TRIMMED_ROWS: Limit = Limit::new("events that are dropped at once", 1_024, 1);
const STALLED: Duration = Duration::from_secs(30);
