//! The heads of streams and feeds: what a turn appends to them, and how far each consumer is.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use keyed::Key;
use netkernel::host;
use shards::{Broken, Gate, Leadership};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::problems::Unreadable;
use super::{Release, ShardView};
use crate::catalog::StreamInfo;
use crate::error::Error;
use crate::format::rows::changes::{ScanStage, StoredFeed, Subject};
use crate::format::rows::streams::{Consumer, Head, Place, StoredEvent, parse_head};
use crate::format::rows::transactions::Emitted;
use crate::format::rows::{self, Row, Write};
use crate::node::Node;
use crate::status::Problem;
use crate::stream::{Declared, WhenFull};

/// The streams that a shard has events of, by name.
#[derive(Default)]
pub(crate) struct Streams {
    live: BTreeMap<String, Live>,
    signals: Arc<Signals>,
}

impl Streams {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut streams = Self::default();
        for (row, value) in rows::all(gate, Row::StreamHead.prefix())? {
            let name = term.health.parsed(parse_head(&row))?;
            let head = term.health.parsed(Head::read(&value))?;
            streams.set(name.to_owned(), head);
        }
        Ok(streams)
    }

    fn set(&mut self, name: String, head: Head) {
        let new =
            || Live { head: Head::default(), waiting: BTreeMap::new(), full_at: None, is_unsaved: false };
        self.live.entry(name).or_insert_with(new).update(head);
    }

    pub(crate) fn head(&self, name: &str) -> Option<&Head> {
        self.live.get(name).map(|live| &live.head)
    }

    /// Forgets why a consumer has stopped or failed.
    pub(crate) fn forget_stall(&mut self, stream: &str, consumer: &str) {
        if let Some(live) = self.live.get_mut(stream) {
            live.waiting.remove(consumer);
        }
    }

    /// The names and heads of all feeds of changes.
    pub(crate) fn feeds(&self) -> Vec<(String, Head)> {
        let feeds = self.live.iter().filter(|(_, live)| live.head.feed.is_some());
        feeds.map(|(name, live)| (name.clone(), live.head.clone())).collect()
    }

    /// The feeds of a kind that are on.
    pub(crate) fn feeds_of<'a>(
        &'a self,
        kind: &'a str,
    ) -> impl Iterator<Item = (&'a str, Subject<'a>, &'a Head)> {
        let from_kind = self.live.range::<str, _>((Bound::Included(kind), Bound::Unbounded));
        from_kind.take_while(move |(name, _)| name.starts_with(kind)).filter_map(move |(name, live)| {
            let subject = Subject::of(name).filter(|subject| subject.kind == kind)?;
            live.head.epoch().map(|_| (name.as_str(), subject, &live.head))
        })
    }

    /// Whether a consumer has events to handle, and is not stalled.
    pub(crate) fn is_consuming(&self) -> bool {
        self.live.values().flat_map(|live| live.waiting.values()).any(|waiting| !waiting.is_stalled())
    }

    /// Those with events, and those that this node has declared.
    pub(crate) fn infos(&self, node: &Node) -> Vec<StreamInfo> {
        let declared = node.watch_streams().borrow().clone();
        let unused = declared.iter().filter(|(name, _)| !self.live.contains_key(*name));
        let unused = unused.map(|(name, declared)| with_consumers(None, declared).info(name));
        self.live.iter().map(|(name, live)| live.head.info(name)).chain(unused).collect()
    }

    pub(crate) fn problems(&self, node: &Node) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (stream, Live { head, waiting, full_at, .. }) in &self.live {
            let is_full = full_at.is_some_and(|needed| needed == head.needed());
            problems.extend(is_full.then(|| Problem::StreamFull { stream: stream.clone() }));
            let declared = node.stream(stream);
            for (name, Waiting { error, .. }) in waiting.iter().filter(|(_, it)| it.is_stalled()) {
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

    pub(crate) fn signals(&self) -> Arc<Signals> {
        Arc::clone(&self.signals)
    }

    /// Numbers the events of a turn. An earlier leader may have run it, and have declared streams that this one lacks.
    pub(crate) fn plan(
        &self,
        shard: ShardView<'_>,
        gate: &Gate<Release>,
        key: &Key,
        events: &[Emitted],
    ) -> Planned {
        let mut planned = Planned::default();
        for Emitted { stream, value } in events {
            let head =
                planned.heads.entry(stream.clone()).or_insert_with(|| match shard.node.stream(stream) {
                    Some(declared) => with_consumers(self.head(stream), &declared),
                    None => self.head(stream).cloned().unwrap_or_default(),
                });
            let (key, serial, value) = (key.clone(), shard.event_serial(gate.next_number()), value.clone());
            planned.events.push(
                head.append(
                    stream,
                    StoredEvent { key, serial, value, consumed_by: Vec::new(), end_offset: 0 },
                ),
            );
        }
        planned.head_writes.extend(planned.heads.iter().map(|(stream, head)| head.write(stream)));
        planned
    }

    /// Fails if a stream is too full for a turn.
    pub(crate) fn check(&mut self, shard: ShardView<'_>, planned: &Planned) -> Result<(), Error> {
        for (stream, head) in &planned.heads {
            let Some((live, declared)) = self.live.get_mut(stream).zip(shard.node.stream(stream)) else {
                continue;
            };
            // A turn that is larger than the limit passes when nothing waits. It would never pass otherwise.
            let is_over = head.needed() < live.head.end
                && head.bytes_from(head.needed()) > declared.limit_bytes(shard.term);
            if is_over && declared.when_full == WhenFull::Refuse {
                host::reached("a stream is full");
                live.full_at = Some(live.head.needed());
                return Err(Error::Overloaded);
            }
        }
        Ok(())
    }

    /// Takes the heads of a turn's streams, and returns its writes. Submit them under the same lock.
    pub(crate) fn apply(&mut self, key: &Key, planned: Planned, unreadable: &mut Unreadable) -> Vec<Write> {
        let Planned { events, changes, head_writes, heads, has_backfill, misfit } = planned;
        if !heads.is_empty() {
            self.signals.changed.notify_waiters();
        }
        if has_backfill {
            self.signals.has_backfill.notify_waiters();
        }
        if let Some(reason) = misfit {
            unreadable.record(key, reason);
        }
        heads.into_iter().for_each(|(name, head)| self.set(name, head));
        events.into_iter().chain(changes).chain(head_writes).collect()
    }

    /// Takes a head that no turn has changed, and returns its write. Submit that under the same lock.
    pub(crate) fn replace(&mut self, name: &str, head: Head) -> Write {
        let write = head.write(name);
        self.signals.changed.notify_waiters();
        self.signals.scan_changed.notify_waiters();
        self.set(name.to_owned(), head);
        write
    }

    /// The heads in which consumers have moved since they were stored.
    pub(crate) fn unsaved(&self) -> Vec<(String, Head)> {
        let unsaved = self.live.iter().filter(|(_, live)| live.is_unsaved);
        unsaved.map(|(name, live)| (name.clone(), live.head.clone())).collect()
    }

    /// Whether the consumer of a feed has missed changes. `doctor` then says what to do.
    pub(crate) fn stop_at_gap(&mut self, node: &Node, (stream, name): (&str, &str)) -> bool {
        let Some(live) = self.live.get_mut(stream).filter(|live| live.head.has_gap(name)) else {
            return false;
        };
        if let Some(waiting) = live.waiting.get_mut(name).filter(|waiting| !waiting.is_stopped) {
            host::reached("a consumer stops at a gap");
            let reason = format!(
                "it has stopped, because it may have missed deletions: declare it as a `mirror` of the feed if it handles `complete`, \
                 or empty its copy and run `clusterluck durable rescan {stream} {name}`"
            );
            if let Some(suppressed) = node.log_limit.admit("stopped consumer", Instant::now()) {
                tracing::warn!(stream, consumer = name, reason, suppressed, "a consumer of a feed has a gap");
            }
            waiting.is_stopped = true;
            waiting.error = Some(reason);
        }
        true
    }

    /// Records a consumer's progress, and returns the head if that must be stored at once. The events that it has missed in a feed cause a
    /// scan, which `may_defer` until the running one has ended.
    pub(crate) fn advance(
        &mut self,
        node: &Node,
        (stream, name): (&str, &str),
        progress: Progress,
        may_defer: bool,
    ) -> Option<Head> {
        let live = self.live.get_mut(stream).expect("a stream stays");
        match progress {
            Progress::Events { next, missed } => {
                let consumer =
                    live.head.consumers.get_mut(name).expect("a consumer that runs cannot be removed");
                // An operator may have skipped an event meanwhile.
                consumer.next = consumer.next.max(next);
                consumer.missed = consumer.missed.saturating_add(missed);
                let Some(feed) = live.head.feed.as_mut().filter(|_| missed > 0) else {
                    live.moved(name);
                    self.signals.consumer_moved.notify_one();
                    return None;
                };
                host::reached("a consumer of a feed falls into a gap");
                if let Some(suppressed) = node.log_limit.admit("gap", Instant::now()) {
                    tracing::warn!(
                        stream,
                        consumer = name,
                        missed,
                        suppressed,
                        "a consumer has missed changes, and gets all keys again"
                    );
                }
                if may_defer {
                    feed.defer_scan(name);
                } else {
                    feed.rescan(name);
                }
            }
            Progress::Scan(scanned) => scanned.apply(live.head.feed_mut(), name),
        }
        live.waiting.remove(name);
        Some(live.head.clone())
    }

    /// `rejected` is the key of a scan that the consumer has rejected alone, and how far the scan is without it.
    pub(crate) fn note_failure(
        &mut self,
        (stream, name): (&str, &str),
        error: String,
        rejected: Option<(Key, Progress)>,
    ) {
        if let Some(waiting) = self.live.get_mut(stream).and_then(|live| live.waiting.get_mut(name)) {
            waiting.error = Some(error);
            waiting.rejected = rejected;
        }
    }

    pub(crate) fn rejected(&self, (stream, name): (&str, &str)) -> Option<(Key, Progress)> {
        self.live.get(stream)?.waiting.get(name)?.rejected.clone()
    }

    /// Counts an event that an operator has skipped.
    pub(crate) fn note_skipped(&mut self, (stream, name): (&str, &str)) {
        let live = self.live.get_mut(stream).expect("it has a head");
        let consumer = live.head.consumers.get_mut(name).expect("it has a next event");
        consumer.missed = consumer.missed.saturating_add(1);
    }
}

#[derive(Default)]
pub(crate) struct Signals {
    /// A stream has new events, or one of its consumers has moved.
    pub(crate) changed: Notify,
    /// A consumer has moved, which is not stored yet. One task waits for that.
    pub(crate) consumer_moved: Notify,
    /// The scan of a feed's consumer may have another stage.
    pub(crate) scan_changed: Notify,
    /// A turn has left changes for the background.
    pub(crate) has_backfill: Notify,
}

struct Live {
    head: Head,
    /// The consumers that have something to handle.
    waiting: BTreeMap<String, Waiting>,
    /// The oldest event that a consumer needed when a turn was last refused.
    full_at: Option<Place>,
    /// A consumer has moved since the head was submitted.
    is_unsaved: bool,
}

impl Live {
    /// Takes a changed head, which is being submitted.
    fn update(&mut self, head: Head) {
        self.waiting.retain(|name, _| head.has_work(name));
        for name in head.consumers.keys().filter(|name| head.has_work(name)) {
            if !self.waiting.contains_key(name) {
                self.waiting.insert(name.clone(), Waiting::new());
            }
        }
        self.full_at = self.full_at.filter(|needed| *needed == head.needed());
        self.is_unsaved = false;
        self.head = head;
    }

    /// Notes the progress of a consumer, whose position in the head  has changed. A later write stores it.
    fn moved(&mut self, consumer: &str) {
        self.waiting.remove(consumer);
        if self.head.has_work(consumer) {
            self.waiting.insert(consumer.to_owned(), Waiting::new());
        }
        self.is_unsaved = true;
    }
}

struct Waiting {
    /// It has made no progress since.
    since: Instant,
    error: Option<String>,
    /// It waits at a gap, for an operator or another build.
    is_stopped: bool,
    /// The key of a scan that it has rejected alone, and how far the scan is without it.
    rejected: Option<(Key, Progress)>,
}

impl Waiting {
    fn new() -> Self {
        Self { since: Instant::now(), error: None, is_stopped: false, rejected: None }
    }

    fn is_stalled(&self) -> bool {
        self.is_stopped || self.since.elapsed() >= STALLED
    }
}

/// The events of one turn. [`Streams::apply`] must follow when they are submitted.
#[derive(Default)]
pub(crate) struct Planned {
    /// What the handler has emitted.
    pub(crate) events: Vec<Write>,
    /// What the feeds of its kind add.
    pub(crate) changes: Vec<Write>,
    pub(crate) head_writes: Vec<Write>,
    heads: BTreeMap<String, Head>,
    /// It leaves changes for the background.
    pub(crate) has_backfill: bool,
    /// Why the key's state does not fit one of its feeds.
    pub(crate) misfit: Option<String>,
}

impl Planned {
    /// Adds the new head of a feed.
    pub(crate) fn set_head(&mut self, stream: &str, head: Head) {
        self.head_writes.push(head.write(stream));
        self.heads.insert(stream.to_owned(), head);
    }
}

/// A head in which every declared consumer has a position.
pub(crate) fn with_consumers(head: Option<&Head>, declared: &Declared) -> Head {
    let mut head = head.cloned().unwrap_or_default();
    for (name, _) in &declared.consumers {
        if !head.consumers.contains_key(name) {
            head.consumers.insert(name.clone(), Consumer { next: head.first, missed: 0 });
        }
    }
    head
}

/// How far a consumer is after a delivery.
#[derive(Debug, Clone)]
pub(crate) enum Progress {
    Events { next: Place, missed: u64 },
    Scan(Scanned),
}

/// How far a consumer's scan has come when a delivery has succeeded.
#[derive(Debug, Clone)]
pub(crate) struct Scanned {
    pub(crate) floor: u64,
    pub(crate) stage: ScanStage,
}

impl Scanned {
    /// It has no effect on a scan that has restarted meanwhile, or that an operator has moved further.
    pub(crate) fn apply(self, feed: &mut StoredFeed, consumer: &str) {
        let Some(scan) = feed.scans.get_mut(consumer).filter(|scan| scan.floor == self.floor) else { return };
        scan.has_gap = false;
        let is_ahead = match (&scan.stage, &self.stage) {
            (ScanStage::Scanning(stored), ScanStage::Scanning(next)) => next > stored,
            (ScanStage::Scanning(_), ScanStage::Scanned) | (ScanStage::Complete, ScanStage::Done) => true,
            _ => false,
        };
        if is_ahead {
            scan.stage = self.stage;
        }
    }
}

const STALLED: Duration = Duration::from_secs(30);
