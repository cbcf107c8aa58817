//! One split. The leader copies half of its rows into an ordinary new Raft group, and commits one row that gives them away.
//!
//! ```text
//!   parent   Whole ──▶ Copying ──drain, pause, and end──▶ Decided ──the child is open──▶ Whole, with foreign rows ──sweep──▶ Whole
//!              ▲          │
//!              └──────────┘ any failure, under a higher attempt
//!   child    Closed ──its parent has decided its generation──▶ Whole
//!              └──its parent has a higher attempt──▶ deleted
//! ```
//!
//! The child is founded on the parent's node, and must stay led there. So the parent writes to it as to its own log: no page is lost,
//! repeated or reordered. Each side learns the other's stage from heartbeats, which carry only what is committed.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::Term;
use netkernel::host::{self, Limit};
use tokio::time::Instant;

use super::shard::{RETRY, Shard};
use super::{Node, hosting};
use crate::disk::{Broken, Changes, Filter};
use crate::format::rows::{self, BATCH_BYTES_MAX, Counters, Page, Span, Write};
use crate::format::{Route, Shape, SplitStage, encode};
use crate::leader::{Owner, Owners, Serving};
use crate::settings::Rule;
use crate::sync::locked;

/// An attempt, from its child's founding until its decision.
pub(super) struct Split<'a> {
    node: &'a Node,
    parent: (&'a Shard, Term),
    shape: Shape,
    child: (Arc<Shard>, Term),
    route: Route,
    changes: Changes,
    /// The first row that is not copied yet.
    next: Option<Bytes>,
    keys: u64,
    /// What the child has received since the split last waited for the archive.
    unarchived_bytes: usize,
    _alone: tokio::sync::MutexGuard<'a, ()>,
}

/// Why an attempt is aborted.
enum Abort {
    Broken,
    Obstacle(String),
}

impl From<Broken> for Abort {
    fn from(Broken: Broken) -> Self {
        Self::Broken
    }
}

impl From<&str> for Abort {
    fn from(obstacle: &str) -> Self {
        Self::Obstacle(obstacle.to_owned())
    }
}

impl Shard {
    /// Takes the next step that must precede serving. Returns the shape if there is none.
    pub(super) async fn settle(&self, node: &Node, term: Term) -> Result<Option<Shape>, Broken> {
        let (shape, rules) = (self.shape()?, node.settings.rules);
        let settled = match shape.stage {
            SplitStage::Whole => return Ok(Some(shape)),
            SplitStage::Copying => shape.abandoned(),
            SplitStage::Decided => {
                let child = (self.number + (1 << (shape.depth - 1)), shape.attempt);
                if rules.keep(Rule::ParentAwaitsChild) {
                    await_news(node, || node.lineage().has_opened(self.store, child)).await;
                }
                Shape { stage: SplitStage::Whole, ..shape }
            }
            SplitStage::Closed => {
                let decided = |parent: Shape| {
                    (parent.stage, parent.depth, parent.attempt)
                        == (SplitStage::Decided, shape.depth, self.generation)
                };
                if rules.keep(Rule::ChildAwaitsDecision) {
                    await_news(node, || self.shape_of_parent(node).is_some_and(decided)).await;
                }
                Shape { stage: SplitStage::Whole, ..shape }
            }
        };
        let mut writes = vec![settled.write()];
        if shape.stage == SplitStage::Closed {
            writes.push((rows::BORN, Some(encode(&(self.store.id, self.generation)))));
        }
        if self.propose(term, &writes).await {
            node.news.notify_one();
        } else {
            tokio::time::sleep(RETRY).await;
        }
        Ok(None)
    }

    /// Shows the rows of a shard that still stores some which it has given away.
    pub(super) fn filter(&self, node: &Node, route: Route) -> Result<Filter, Broken> {
        let owners = self.owners(node)?;
        Ok(Arc::new(move |row| match owners(row) {
            Owner::Key(key) | Owner::CountedKey(key) => route.owns(key),
            Owner::Both | Owner::Parent => true,
        }))
    }

    /// Runs beside the application. It returns when a child has all but the last changes, and the application is quiet.
    pub(super) async fn prepare_split<'a>(
        &'a self,
        node: &'a Arc<Node>,
        (term, route): (Term, Route),
        (serving, filter): (&dyn Serving, Option<&Filter>),
    ) -> Result<Split<'a>, Broken> {
        if let Some(is_own) = filter {
            self.sweep(term, is_own).await?;
        }
        loop {
            self.wait_for_split_trigger(node, route).await?;
            let obstacle = match self.attempt(node, (term, route), serving).await {
                Ok(split) => return Ok(split),
                Err(Abort::Broken) => return Err(Broken),
                Err(Abort::Obstacle(obstacle)) => obstacle,
            };
            tracing::warn!(
                shard = self.number,
                obstacle,
                "a durable shard has not split, and goes on serving"
            );
            self.show_obstacle(node, Some(obstacle));
            let shape = self.shape()?;
            if shape.stage == SplitStage::Copying {
                // The next attempt or leader repeats it.
                let _uncertain = self.propose(term, &[shape.abandoned().write()]).await;
            }
            tokio::time::sleep(ATTEMPT_PAUSE.millis()).await;
            self.await_retry(node, route).await?;
        }
    }

    async fn attempt<'a>(
        &'a self,
        node: &'a Arc<Node>,
        (term, route): (Term, Route),
        serving: &dyn Serving,
    ) -> Result<Split<'a>, Abort> {
        let alone = node.splitting.lock().await;
        self.split_obstacle(node, route).map_or(Ok(()), |obstacle| Err(Abort::Obstacle(obstacle)))?;
        let (route, last) = (route.child().expect("that is an obstacle"), self.shape()?);
        // An abandonment whose outcome is unknown may have taken the next number.
        let earlier = if node.settings.rules.keep(Rule::AttemptsRise) { last.attempt } else { 0 };
        let attempt = earlier.max(self.generation) + 2;
        let shape = Shape { attempt, stage: SplitStage::Copying, ..last };
        self.propose(term, &[shape.write()]).await.then_some(()).ok_or(LEADER_CHANGED)?;
        let child = hosting::found_child(node, route.shard, attempt)
            .await?
            .ok_or("its child has a later generation")?;
        let is_replicated = || child.read_row::<()>(&rows::REPLICATED).is_ok_and(|row| row.is_some());
        let waited = tokio::time::timeout(REPLICAS_WITHIN, await_news(node, is_replicated)).await;
        waited.map_err(|_| "its child has not got a replica on enough members")?;
        let child_term = child.replica.leading().ok_or(LEADER_CHANGED)?;
        let mut split = Split {
            node,
            parent: (self, term),
            shape,
            child: (child, child_term),
            route,
            changes: Changes::follow(&self.machine.rows),
            next: Some(Bytes::new()),
            keys: 0,
            unarchived_bytes: 0,
            _alone: alone,
        };
        while split.next.is_some() {
            split.copy_page().await?;
            split.copy_changes().await?;
            if split.next.is_none() || split.unarchived_bytes >= UNARCHIVED_BYTES.get() {
                split.await_archive().await?;
            }
        }
        let replicated = split.replicated();
        split
            .copy_until(replicated, Instant::now() + QUIET_WITHIN)
            .await?
            .ok_or("a replica of its child lags")?;
        split.await_quiet(serving).await?;
        Ok(split)
    }

    /// Deletes the foreign rows. They are hidden from the application, so that need not pass its gate.
    async fn sweep(&self, term: Term, is_own: &Filter) -> Result<(), Broken> {
        let mut next = Some(Bytes::new());
        while let Some(from) = next.clone() {
            let page = self.page(from).await?;
            let foreign = page.rows.into_iter().filter(|(row, _)| !is_own(row));
            let mut writes = Vec::from_iter(foreign.map(|(row, _)| (row, None)));
            let swept = Shape { has_foreign_rows: false, ..self.shape()? };
            writes.extend(page.next.is_none().then(|| swept.write()));
            match writes.is_empty() || self.propose(term, &writes).await {
                true => next = page.next,
                false => tokio::time::sleep(RETRY).await,
            }
        }
        Ok(())
    }

    async fn page(&self, from: Bytes) -> Result<Page, Broken> {
        let span = Span::new(from, rows::END);
        self.machine.rows.read(|view| view.begin([], span, PAGE_ROWS.get())).page().await
    }

    /// As of the applied rows. Those of the shard itself are the same in both halves, or are written apart.
    pub(super) fn owners(&self, node: &Node) -> Result<Owners, Broken> {
        let with_prefix = |prefix: &[u8]| {
            let (mut all, mut next) = (Vec::new(), Some(Bytes::copy_from_slice(prefix)));
            while let Some(from) = next {
                let page = self
                    .machine
                    .rows
                    .read(|view| view.begin([], Span::new(from, rows::end_of(prefix)), 256))
                    .finish()?;
                all.extend(page.rows);
                next = page.next;
            }
            Ok(all)
        };
        let splitting = node.context.application.splitting();
        let of_application = splitting.map(|splitting| splitting.owners(&with_prefix)).transpose()?;
        Ok(Arc::new(move |row| match (row.first(), &of_application) {
            _ if [rows::FACTOR, rows::GROWS, rows::READ_ONLY, rows::VERSION]
                .iter()
                .any(|shared| shared == row) =>
            {
                Owner::Both
            }
            (Some(b'A' | b'C' | b'Y'), _) | (_, None) => Owner::Parent,
            (_, Some(owners)) => owners(row),
        }))
    }

    /// After `false` it may still commit.
    async fn propose(&self, term: Term, writes: &[Write]) -> bool {
        self.replica.propose(term, encode(&writes)).await.is_ok()
    }

    fn show_obstacle(&self, node: &Node, obstacle: Option<String>) {
        locked(&self.split).get_or_insert_default().obstacle = obstacle;
        node.news.notify_one();
    }
}

impl<'a> Split<'a> {
    async fn copy_page(&mut self) -> Result<(), Abort> {
        if self.node.layout.borrow().present.values().any(|present| present.is_full) {
            return Err("the disk of a member has become full".into());
        }
        let page = self.parent.0.page(self.next.clone().expect("a page is left")).await?;
        self.next = page.next;
        self.fill(page.rows.into_iter().map(|(row, value)| (row, Some(value))).collect(), true).await
    }

    /// Returns how many rows have changed. Those that no page has covered yet are read with their page.
    async fn copy_changes(&mut self) -> Result<usize, Abort> {
        let mut changes = self.changes.take().ok_or("its rows change faster than they are copied")?;
        if let Some(next) = &self.next {
            changes.split_off(next);
        }
        let count = changes.len();
        if self.node.settings.rules.keep(Rule::ResendChanges) {
            self.fill(Vec::from_iter(changes), false).await?;
        }
        Ok(count)
    }

    /// Commits the child's share of some rows. `are_new`: it has none of them.
    async fn fill(&mut self, mut writes: Vec<Write>, are_new: bool) -> Result<(), Abort> {
        // Only now, because the rows that say how to sort others are at least as old as those.
        let (owners, route, (child, term)) = (self.parent.0.owners(self.node)?, self.route, &self.child);
        writes.retain(|(row, _)| owners(row).goes_to(route));
        let counted = writes.iter().filter(|(row, _)| matches!(owners(row), Owner::CountedKey(_)));
        let counted = Vec::from_iter(counted.map(|(row, value)| (row.clone(), value.is_some())));
        self.keys += counted.iter().filter(|(_, exists)| *exists).count() as u64;
        if !are_new && !counted.is_empty() {
            let rows = Arc::clone(&child.machine.rows);
            let had = move |(row, _): &(Bytes, bool)| Ok(u64::from(rows.get(row)?.is_some()));
            let replaced = move || counted.iter().map(had).sum::<Result<u64, Broken>>();
            self.keys -= self.node.disk.health.blocking(replaced).await?;
        }
        let mut rest = &writes[..];
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |write: &&Write| {
                bytes += rows::size(std::slice::from_ref(write));
                bytes <= BATCH_BYTES_MAX
            };
            let batch;
            (batch, rest) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            child.propose(*term, batch).await.then_some(()).ok_or(LEADER_CHANGED)?;
            locked(&self.parent.0.split).get_or_insert_default().copied_bytes += rows::size(batch) as u64;
            self.unarchived_bytes += rows::size(batch);
        }
        Ok(())
    }

    /// A copy that outran a healthy archive would overflow the child's log, and hold up every point after the split.
    async fn await_archive(&mut self) -> Result<(), Abort> {
        let child = Arc::clone(&self.child.0);
        self.unarchived_bytes = 0;
        let flushed = child.uploads.flush(child.machine.rows.applied_index().unwrap_or(0));
        self.copy_until(flushed, Instant::now() + QUIET_WITHIN).await.map(drop)
    }

    /// Ends when each voter of the child that is up has what is copied so far.
    ///
    /// The parent's replicas will delete those rows. With only a quorum of the child, old keys would have fewer copies than before.
    fn replicated(&self) -> impl Future<Output = ()> + use<'a> {
        let (node, child) = (self.node, Arc::clone(&self.child.0));
        let copied = child.machine.rows.applied_index();
        until(move || {
            let (layout, status) = (Arc::clone(&node.layout.borrow()), child.replica.status());
            let placement = child.placement(&layout, &status);
            // A deposed leader knows no replica's progress, and its next write aborts the attempt.
            let lags = |(id, matched): (&_, &Option<u64>)| {
                *matched < copied && status.membership.is_voter(*id) && placement.is_alive(*id)
            };
            !status.matched.iter().any(lags)
        })
    }

    /// The application stays paused if it succeeds.
    async fn await_quiet(&mut self, serving: &dyn Serving) -> Result<(), Abort> {
        if !self.node.settings.rules.keep(Rule::SplitWhenQuiet) {
            return Ok(());
        }
        let deadline = Instant::now() + QUIET_WITHIN;
        let mut rest = ATTEMPT_PAUSE.millis() / 5;
        loop {
            // While a duty is stuck, a pause would only stall the callers.
            if self.copy_until(serving.duties_done(), Instant::now() + REPORTED_AFTER).await?.is_none() {
                self.parent.0.show_obstacle(self.node, Some(NOT_QUIET.to_owned()));
                self.copy_until(serving.duties_done(), deadline).await?.ok_or(NOT_QUIET)??;
            }
            for _ in 0..ROUNDS_MAX {
                if self.copy_changes().await? <= PAGE_ROWS.get() {
                    break;
                }
            }
            serving.drain(true);
            let paused = self.pause_when_drained(serving).await;
            serving.drain(false);
            if paused? {
                return Ok(());
            }
            self.parent.0.show_obstacle(self.node, Some(NOT_QUIET.to_owned()));
            // Chance keeps two shards apart that wait for each other.
            let next = Instant::now() + rest + Duration::from_millis(host::random() % 1_000);
            if next >= deadline {
                return Err(NOT_QUIET.into());
            }
            self.copy_until(pending::<()>(), next).await?;
            rest *= 4;
        }
    }

    /// Returns whether the application is paused and quiet.
    async fn pause_when_drained(&mut self, serving: &dyn Serving) -> Result<bool, Abort> {
        let drained = until(|| serving.is_drained());
        if self.copy_until(drained, Instant::now() + DRAIN_MAX).await?.is_none() {
            return Ok(false);
        }
        serving.pause(true);
        let is_quiet = tokio::time::timeout(PAUSE_MAX, until(|| serving.is_quiet())).await.is_ok();
        if !is_quiet {
            serving.pause(false);
        }
        Ok(is_quiet)
    }

    /// Keeps the child up to date while it waits. `None` at the deadline.
    async fn copy_until<T>(
        &mut self,
        done: impl Future<Output = T>,
        deadline: Instant,
    ) -> Result<Option<T>, Abort> {
        let mut done = pin!(done);
        while Instant::now() < deadline {
            if let Ok(output) = tokio::time::timeout(RETRY, &mut done).await {
                return Ok(Some(output));
            }
            self.copy_changes().await?;
        }
        Ok(None)
    }

    /// The application has ended. The next barrier shows whether the split has happened.
    pub(super) async fn decide(mut self) -> Result<(), Broken> {
        match self.try_to_decide().await {
            Ok(()) => {
                host::reached("a shard splits");
                tracing::info!(
                    shard = self.parent.0.number,
                    child = self.route.shard,
                    "a durable shard has split"
                );
                self.node.news.notify_one();
            }
            Err(Abort::Obstacle(obstacle)) => {
                tracing::warn!(shard = self.parent.0.number, obstacle, "a durable shard may not have split");
            }
            Err(Abort::Broken) => return Err(Broken),
        }
        Ok(())
    }

    async fn try_to_decide(&mut self) -> Result<(), Abort> {
        let (parent, term) = self.parent;
        // An entry of the application may be in flight. Once this one is applied, so is that.
        parent.propose(term, &[self.shape.write()]).await.then_some(()).ok_or(LEADER_CHANGED)?;
        self.copy_changes().await?;
        let all: Counters = parent.read_row(&rows::COUNTERS)?.unwrap_or_default();
        let counters = |counters: Counters| (rows::COUNTERS, Some(encode(&counters)));
        // With one stamp, a restore has either both halves or the whole.
        let stamp =
            self.node.stamps().next(&self.node.clock, true).map(|stamp| (rows::STAMP, Some(encode(&stamp))));
        let inherited =
            if self.node.settings.rules.keep(Rule::InheritCounters) { all } else { Counters::default() };
        let mut of_child = vec![counters(Counters { keys: self.keys, outbox_bytes: 0, ..inherited })];
        of_child.extend(stamp.clone());
        self.child.0.propose(self.child.1, &of_child).await.then_some(()).ok_or(LEADER_CHANGED)?;
        let _or_it_counts_as_down = tokio::time::timeout(PAUSE_MAX, self.replicated()).await;
        let shape = Shape {
            depth: self.route.depth,
            stage: SplitStage::Decided,
            has_foreign_rows: true,
            ..self.shape
        };
        let mut of_parent =
            vec![counters(Counters { keys: all.keys.saturating_sub(self.keys), ..all }), shape.write()];
        of_parent.extend(stamp);
        Ok(parent.propose(term, &of_parent).await.then_some(()).ok_or(LEADER_CHANGED)?)
    }
}

impl Owner {
    /// Whether a child gets the row.
    pub(super) fn goes_to(self, child: Route) -> bool {
        match self {
            Self::Key(key) | Self::CountedKey(key) => child.owns(key),
            Self::Both => true,
            Self::Parent => false,
        }
    }
}

impl Shape {
    /// The higher attempt tells the child's replicas that it will never open.
    fn abandoned(self) -> Self {
        Self { attempt: self.attempt + 1, stage: SplitStage::Whole, ..self }
    }

    pub(super) fn write(self) -> Write {
        (rows::SHAPE, Some(encode(&self)))
    }
}

async fn await_news(node: &Node, is_there: impl Fn() -> bool) {
    loop {
        let reshaped = node.reshaped.notified();
        if is_there() {
            return;
        }
        let _or_in_a_while = tokio::time::timeout(RETRY, reshaped).await;
    }
}

async fn until(holds: impl Fn() -> bool) {
    while !holds() {
        tokio::time::sleep(QUIET_CHECK).await;
    }
}

const LEADER_CHANGED: &str = "a leader has changed";
const NOT_QUIET: &str = "it waits for other shards, or a backup is beginning";
/// Turns wait behind one page of deletions.
const PAGE_ROWS: Limit = Limit::new("rows of a page of a split", 4_096, 4);
/// A part of what a replica keeps of its log.
const UNARCHIVED_BYTES: Limit = Limit::new("bytes of a split that are not archived", 2 << 20, 1 << 10);
const REPLICAS_WITHIN: Duration = Duration::from_secs(30);
/// How often it copies the changes before a pause, however many remain.
const ROUNDS_MAX: usize = 16;
/// Callers wait for it.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Transactions across shards wait for it and for the pause, within their default timeout of 5 s.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// Far longer than a healthy shard has one duty.
const REPORTED_AFTER: Duration = Duration::from_secs(2);
/// Then it gives up its child, so that this node's other shards can split.
const QUIET_WITHIN: Duration = Duration::from_secs(300);
const QUIET_CHECK: Duration = Duration::from_millis(1);
const ATTEMPT_PAUSE: Limit = Limit::new("ms between the pauses of a split", 10_000, 500);
