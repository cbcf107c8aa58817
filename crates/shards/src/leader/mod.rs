//! The leader's side of a shard, and the traits through which an application runs on it.

mod gate;
mod linger;
mod pins;
mod rounds;
mod splitting;
mod voters;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Replica, Term};
use netkernel::host::{self, Tasks};
use netkernel::{BoxFuture, Net, Responder, Role};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;

pub use self::gate::{Cached, Entry, Gate, Release, Totals};
use self::linger::Linger;
pub use self::rounds::Round;
pub(crate) use self::rounds::Rounds;
pub use self::splitting::{Addressee, Owner, Owners, Splitting};
pub(crate) use self::voters::Voters;
use crate::clock::Clock;
use crate::disk::{Broken, Filter, Health, Machine, Reading, Rows, View};
use crate::format::rows::{self, Page, Span};
use crate::format::{Note, RECOVERED_GENERATION, Reply, Route, ShardId, StoreInfo, encode};
use crate::settings::{Rule, Rules};
use crate::stamps::Stamps;
use crate::sync::locked;

/// What runs on the leaders of a store's shards.
pub trait Application: Send + Sync + 'static {
    /// The kinds of keys that this node can serve. Leadership prefers replicas that have every kind that any member has.
    fn kinds(&self) -> Vec<String>;

    /// The later versions of those kinds that this node can serve, each as `kind/version`. Leadership prefers replicas that have
    /// all of them too, but a node that lacks one reports no problem.
    fn kind_versions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Begins to serve a shard. Its rows hold all that earlier leaders have committed, and none of their entries can still commit.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    fn lead(&self, leadership: Leadership) -> Result<Arc<dyn Serving>, Broken>;

    /// `None` if its shards cannot split.
    fn splitting(&self) -> Option<&dyn Splitting> {
        None
    }
}

/// The application on one shard, for one [`Leadership`].
pub trait Serving: Send + Sync {
    /// Commits the batches of its [`Gate`], and returns when one fails. Implement it with [`Leadership::commit`].
    fn commit(self: Arc<Self>) -> BoxFuture<'static, ()>;

    /// Takes an operation that a [`Router`](crate::Router) has sent. It must not block.
    fn handle(self: Arc<Self>, from: Role, operation: &[u8], responder: Responder);

    /// Drops all that it has in memory, because that may rest on writes that never commit.
    fn end(&self);

    /// Returns when the duties to other shards that it has now are done. A split disturbs no caller before that.
    fn duties_done(&self) -> BoxFuture<'_, Result<(), Broken>> {
        Box::pin(async { Ok(()) })
    }

    /// While it drains, it accepts no duty that a [pause](Self::pause) would keep from ending. All other work goes on.
    fn drain(&self, _is_draining: bool) {}

    /// Whether no such duty is left.
    fn is_drained(&self) -> bool {
        true
    }

    /// Begins no further work while it is paused, so that it becomes [quiet](Self::is_quiet) for a split. A pause lasts a second at most.
    fn pause(&self, _is_paused: bool) {}

    /// Whether the committed rows may be divided now. If so, it is ended before its next batch.
    ///
    /// It must have no [uncommitted writes](Gate::has_writes) that it relies on, and no duty to another shard that would pass to the child.
    fn is_quiet(&self) -> bool {
        true
    }
}

/// The right to write to a shard. It lasts until the Raft term ends or an entry fails.
pub struct Leadership {
    /// The shard's store.
    pub store: StoreInfo,
    /// The shard.
    pub shard: ShardId,
    /// The keys that it owns. A split ends the leadership.
    pub route: Route,
    /// Whether it splits by itself, or ever did. Such a store may have few shards.
    pub was_growing: bool,
    /// Whether the store was restored, and is not [writable](crate::Host::make_writable) yet. The application must enforce that. A change ends
    /// the leadership.
    pub is_read_only: bool,
    /// Whether this node's files are a [copy](crate::Host::is_copy). The shard may then have lost writes that others have seen.
    pub is_copy: bool,
    /// Rises when the shard is recovered by force, which may lose its last writes.
    pub generation: u64,
    /// The health of this node's files.
    pub health: Health,
    /// For the application's tasks. They also stop with the replica. If one panics, the application is ended and begun again.
    pub tasks: Tasks,
    /// The time of day.
    pub clock: Arc<Clock>,
    pub(crate) net: Arc<dyn Net>,
    pub(crate) stamps: Arc<Stamps>,
    pub(crate) ticks: Arc<Ticks>,
    pub(crate) rows: Arc<Rows>,
    /// While the shard has rows that it has given away.
    pub(crate) filter: Option<Filter>,
    pub(crate) replica: Arc<Replica<Machine>>,
    pub(crate) term: Term,
    pub(crate) rules: Rules,
    pub(crate) rounds: Arc<Rounds>,
    pub(crate) voters: Voters,
    /// How long the last batch took.
    pub(crate) latency: Mutex<Duration>,
}

/// The archive asks for an entry with a stamp. It passes the gate, so that stamps rise in the order of the log.
#[derive(Default)]
pub(crate) struct Ticks {
    is_requested: AtomicBool,
    requested: Notify,
}

impl Ticks {
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
        self.requested.notify_one();
    }
}

/// The rows of a shard at one moment. The database cannot reuse their pages until it is dropped.
#[derive(Clone)]
pub struct Snapshot(Arc<View>, Option<Filter>);

impl Leadership {
    /// Whether a forced recovery lies between this shard and an earlier [generation](Self::generation) of it, or of an ancestor.
    /// A split raises the generation too, by far less.
    #[must_use]
    pub fn is_recovered_since(&self, generation: u64) -> bool {
        self.generation.abs_diff(generation) >= RECOVERED_GENERATION
    }

    /// Opens the gate that all reads and writes of this leadership go through. Call it once.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub fn gate<R: Release>(&self) -> Result<Gate<R>, Broken> {
        let mut gate = Gate::new(Arc::clone(&self.rows), self.health.clone(), self.generation)?;
        gate.filter.clone_from(&self.filter);
        gate.stamps = Arc::clone(&self.stamps);
        gate.clock = Arc::clone(&self.clock);
        Ok(gate)
    }

    /// Commits the batches of a [`Gate`] in order, and returns when one fails. That ends the leadership.
    ///
    /// `state` is the gate, or a struct that has the gate and whatever must change together with it. After each commit, `release`
    /// gets what has waited for that batch. The state is not locked meanwhile.
    pub async fn commit<S: AsMut<Gate<R>>, R: Release>(
        &self,
        state: &Mutex<S>,
        mut release: impl FnMut(Vec<R>),
    ) {
        let submitted = Arc::clone(&locked(state).as_mut().submitted);
        let mut round = None;
        let mut linger = Linger::new(0, Duration::ZERO);
        loop {
            if self.ticks.is_requested.swap(false, Ordering::Relaxed) {
                locked(state).as_mut().save_time();
            }
            if locked(state).as_mut().is_empty() {
                round = None;
                host::select! {
                    biased;
                    () = submitted.notified() => {}
                    () = self.ticks.requested.notified() => {}
                }
                // Operations that arrived together run first, and share the entry.
                tokio::task::yield_now().await;
                continue;
            }
            if linger.holds(locked(state).as_mut()) {
                // The other shards must not wait meanwhile.
                round = None;
                linger.wait(state).await;
            }
            round = Some(self.next_round(round).await);
            let entry = locked(state).as_mut().dispatch().expect("only this loop empties the gate");
            let is_committed = self.replicate(entry).await;
            if !is_committed && self.keeps(Rule::FailedEntryEndsServers) {
                return;
            }
            let latency = *locked(&self.latency);
            linger = Linger::new(locked(state).as_mut().urgent(), latency);
            let releases = locked(state).as_mut().committed();
            if is_committed {
                release(releases);
            }
        }
    }

    /// Sends a reply that has passed the gate. A restore then never has what its caller writes next without what the reply rests on.
    pub fn reply<E: Serialize>(&self, reply: &Reply<E>, responder: Responder) {
        match self.stamps.latest() {
            stamp if stamp > 0 && self.keeps(Rule::StampReplies) => {
                responder.reply(encode(&(reply, Note::Stamp(stamp))));
            }
            _ => responder.reply(encode(reply)),
        }
    }

    /// Waits until the shards that this node leads send their next batches together. Call it before [`Gate::dispatch`].
    ///
    /// `previous` is the round of the last batch, if the gate has not been empty since.
    pub async fn next_round(&self, previous: Option<Round>) -> Round {
        let patience = (*locked(&self.latency) * 2).clamp(PATIENCE_MIN, PATIENCE_MAX);
        self.rounds.next(previous, patience).await
    }

    /// Commits and applies a batch. One without writes only has a quorum confirm this leader. After `false` the batch may still
    /// commit, and the leadership is over.
    pub async fn replicate(&self, Entry(entry): Entry) -> bool {
        let began = Instant::now();
        let result = match entry {
            Some(entry) => self.replica.propose(self.term, entry).await.map(drop),
            None if self.keeps(Rule::ConfirmReads) => self.voters.confirm(&self.replica, self.term).await,
            None => Ok(()),
        };
        *locked(&self.latency) = began.elapsed();
        if let Err(error) = &result {
            tracing::debug!(shard = self.shard, error = error.to_string(), "a durable shard's entry failed");
        }
        result.is_ok() && self.health.check().is_ok()
    }

    /// Like [`Gate::scan`], without the writes that are not committed.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub fn scan_committed(&self, from: &[u8], until: &[u8], limit: usize) -> Result<Page, Broken> {
        let span = Span::new(Bytes::copy_from_slice(from), Bytes::copy_from_slice(until));
        self.rows.read(|view| begin(view, self.filter.as_ref(), span, limit)).finish()
    }

    /// The rows that are committed now.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot(Arc::new(self.rows.read(View::clone)), self.filter.clone())
    }

    /// The version of the store that this shard has committed. No release below it will ever have a replica of the shard.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    #[expect(clippy::missing_panics_doc, reason = "no shard serves without a version")]
    pub fn version(&self) -> Result<u32, Broken> {
        let stored = self.rows.get(&rows::VERSION)?;
        self.health.decode(&stored.expect("a leader commits the version before it runs the application"))
    }

    /// Whether a safety rule is in force. Outside a simulation all are.
    #[must_use]
    pub fn keeps(&self, rule: Rule) -> bool {
        self.rules.keep(rule)
    }
}

impl Snapshot {
    /// The first rows of `from..until`, at most `limit`. It reads away from the runtime's workers.
    ///
    /// # Errors
    ///
    /// The node's files have failed.
    pub async fn scan(&self, from: Bytes, until: Bytes, limit: usize) -> Result<Page, Broken> {
        let Self(view, filter) = self.clone();
        self.0
            .health
            .blocking(move || begin(&view, filter.as_ref(), Span::new(from, until), limit).finish())
            .await
    }
}

fn begin(view: &View, filter: Option<&Filter>, span: Span, limit: usize) -> Reading {
    view.begin([], span, limit).filtered(filter)
}

impl fmt::Debug for Leadership {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shard, term, .. } = self;
        formatter.debug_struct("Leadership").field("shard", shard).field("term", term).finish_non_exhaustive()
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

/// A shard waits for a round twice as long as its own last batch took, within these bounds. Timers are no finer than the minimum.
const PATIENCE_MIN: Duration = Duration::from_millis(1);
const PATIENCE_MAX: Duration = Duration::from_millis(20);
