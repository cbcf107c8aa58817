//! Creating and deleting replicas, and the requests that leaders send to them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Config, Replica, ReplicaId, Request, Response, Snapshot, Vote};
use netkernel::{NodeId, Responder, host};
use tokio::time::Instant;

use super::shard::Shard;
use super::transport::Link;
use super::{Node, doubt};
use crate::disk::{Broken, Head, Image, Machine};
use crate::format::rows::{Page, Span};
use crate::format::{Answer, ReplicaRequest, Route, Shape, ShardId, rows};
use crate::rebuild;
use crate::sync::locked;

/// A snapshot that is being written to a table of its own.
pub(super) struct Staging {
    /// When its last page was stored.
    used: Instant,
    transfer: u64,
    table: u64,
    pages: u64,
    bytes: u64,
}

/// A snapshot that did not fit the disk.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    /// What the replica had applied.
    pub(super) applied: Option<u64>,
    staged_bytes: u64,
    at: Instant,
}

impl Node {
    pub(super) async fn start_replica(self: &Arc<Self>, machine: Machine) -> Result<Arc<Shard>, Broken> {
        let store = self.disk.store().expect("a node joins a store before it has a replica");
        let (id, machine) = (machine.rows.stored().id, Arc::new(machine));
        let link =
            Arc::new(Link::new(Arc::clone(&self.context.net), store.id, machine.shard, self.outages.clone()));
        let catch_ups = Arc::clone(&link.catch_ups);
        let config = Config::default().lease(LEASE).request_timeout(REQUEST_WITHIN);
        let replica = Replica::start(id, config, machine.log.clone(), Arc::clone(&machine), link).await;
        let replica = replica.map_err(|error| self.disk.health.fail(error))?;
        let shard = Shard::start(self, store, replica, machine, catch_ups);
        if shard.replica.is_in_doubt() {
            shard.tasks.spawn(doubt::resolve(Arc::clone(self), Arc::clone(&shard)));
        }
        self.learn_factor(shard.read_row(&rows::FACTOR)?);
        self.learn_archive(shard.read_row(&rows::ARCHIVE)?);
        locked(&self.shards).insert(shard.number, Arc::clone(&shard));
        self.news.notify_one();
        Ok(shard)
    }

    pub(super) fn replicate(
        self: &Arc<Self>,
        from: &NodeId,
        shard: ShardId,
        request: ReplicaRequest,
        responder: Responder,
    ) {
        // Its heartbeat would have shown that this node's folder is a restored copy.
        if *from != self.context.me && !locked(&self.peers).knows(from) {
            return Answer::retry("the nodes have not completed their handshake yet").send(responder);
        }
        // A leader confirms its reads with a heartbeat that changes nothing, so it needs neither a task nor Raft.
        if let ReplicaRequest::Raft {
            to,
            request: Request::Append { vote, previous: None, entries, committed: None },
        } = &request
            && entries.is_empty()
            && self.shard(shard).is_some_and(|shard| {
                shard.replica.id() == *to && !shard.replica.is_in_doubt() && shard.machine.follows(*vote)
            })
        {
            return Answer::done(&Response::Appended).send(responder);
        }
        let node = Arc::clone(self);
        self.spawn(async move {
            let reply = node.answer(shard, request).await?;
            reply.unwrap_or_else(|| Answer::retry("no such replica")).send(responder);
            Ok(())
        });
    }

    async fn answer(
        self: &Arc<Self>,
        number: ShardId,
        request: ReplicaRequest,
    ) -> Result<Option<Answer>, Broken> {
        // A message never creates a replica, and reaches only the one that it names.
        let named = |to: ReplicaId| self.shard(number).filter(|shard| shard.replica.id() == to);
        Ok(match request {
            ReplicaRequest::Raft { to, request } => match named(to) {
                Some(shard) => shard.handle(request).await.map(|response| Answer::done(&response)),
                None => None,
            },
            ReplicaRequest::Host { .. } if !self.may_host(number) => None,
            ReplicaRequest::Host { generation, since } => Box::pin(self.host(number, generation, since))
                .await?
                .filter(|_| self.may_host(number))
                .map(|id| Answer::done(&(id, self.disk.version()))),
            ReplicaRequest::Stage { to, transfer, page, rows } => match named(to) {
                Some(shard) => self.stage(&shard, (transfer, page), rows).await?.then(|| Answer::done(&())),
                None => None,
            },
            ReplicaRequest::Install { to, transfer, pages, vote, applied } => match named(to) {
                Some(shard) => {
                    let installed = Box::pin(self.install(&shard, (transfer, pages), vote, applied)).await?;
                    installed.map(|vote| Answer::done(&vote))
                }
                None => None,
            },
            ReplicaRequest::Describe
                if self.shard(number).is_some_and(|shard| shard.is_yielding.load(Ordering::SeqCst)) =>
            {
                None
            }
            ReplicaRequest::Describe => Some(Answer::done(&(
                self.survivor(number),
                self.shard(number).and_then(|shard| shard.doubt()),
                self.shard(number).map(|shard| shard.shapes()).transpose()?,
            ))),
            ReplicaRequest::Hash { to, index } => {
                named(to).map(|shard| Answer::done(&self.audits.hash(&shard, index)))
            }
            ReplicaRequest::Verdict { to, agreed } => match named(to) {
                Some(shard) => Some(Answer::done(&self.accept_verdict(&shard, agreed)?)),
                None => None,
            },
            ReplicaRequest::Refound { from, generation } => {
                Box::pin(self.refound(number, from, (generation, 0))).await?.then(|| Answer::done(&()))
            }
            ReplicaRequest::RefoundAt { from, generation, depth } => {
                Box::pin(self.refound(number, from, (generation, depth))).await?.then(|| Answer::done(&()))
            }
            ReplicaRequest::Inherit { ancestor, from, generation, depth } => {
                match self.shard(ancestor).filter(|ancestor| ancestor.replica.id() == from) {
                    Some(ancestor) => {
                        Some(Box::pin(self.inherit(number, &ancestor, (generation, depth))).await?)
                    }
                    None => None,
                }
            }
            ReplicaRequest::ReadPinned { pin, span, limit } => {
                Some(Answer::done(&Box::pin(self.read_pinned(number, pin, span, limit)).await?))
            }
            ReplicaRequest::ReadLog { to, from, until } => match named(to) {
                Some(shard) => Some(Answer::done(&shard.applied_entries(from..until).await?)),
                None => None,
            },
            ReplicaRequest::KeepPinned { pin, keeps } => self.keep_pinned(number, pin, keeps),
        })
    }

    fn keep_pinned(&self, number: ShardId, pin: u64, keeps: bool) -> Option<Answer> {
        let shard = self.shard(number)?;
        match keeps {
            true => drop(shard.machine.rows.pinned(pin)),
            false => shard.machine.rows.unpin(Some(pin)),
        }
        Some(Answer::done(&()))
    }

    async fn read_pinned(
        &self,
        number: ShardId,
        pin: u64,
        span: Span,
        limit: u32,
    ) -> Result<Option<Page>, Broken> {
        let Some((view, shard)) =
            self.shard(number).and_then(|shard| Some((shard.machine.rows.pinned(pin)?, shard)))
        else {
            return Ok(None);
        };
        let shape =
            view.get(&rows::SHAPE)?.map(|shape| self.disk.health.decode::<Shape>(&shape)).transpose()?;
        let route = |shape: Shape| Route { store: shard.store.id, shard: number, depth: shape.depth };
        let filter = shape
            .filter(|shape| shape.has_foreign_rows)
            .map(|shape| shard.filter(self, route(shape)))
            .transpose()?;
        view.begin([], span, limit as usize).filtered(filter.as_ref()).page().await.map(Some)
    }

    /// A node that leaves gives up its weight, and then waits until it has no replica. The leader may not know that yet. So this is
    /// also checked after a replica's creation, which that wait may have missed.
    fn may_host(&self, number: ShardId) -> bool {
        self.disk.store().is_some_and(|store| {
            let preferences = self.preferences(store, number);
            preferences.get(usize::from(number)).is_some_and(|nodes| nodes.contains(&self.context.me))
        })
    }

    /// The id of this node's replica of a shard, which is created if there is none. `None` if the asker's generation is over.
    async fn host(
        self: &Arc<Self>,
        number: ShardId,
        generation: u64,
        since: u64,
    ) -> Result<Option<ReplicaId>, Broken> {
        let _hosting = self.hosting.lock().await;
        let shard = match self.shard(number) {
            Some(shard) if shard.generation > generation => return Ok(None),
            Some(shard) if shard.generation == generation && !shard.machine.log.is_closed() => shard,
            obsolete => {
                if let Some(shard) = obsolete {
                    self.delete(&shard).await?;
                }
                let (disk, head) = (Arc::clone(&self.disk), Head::empty(generation));
                self.start_replica(self.disk.health.blocking(move || disk.create(number, head, &[])).await?)
                    .await?
            }
        };
        shard.since.fetch_max(since, Ordering::Relaxed);
        Ok(Some(shard.replica.id()))
    }

    /// Founds the child of a split, in place of a replica of an earlier attempt. `None` if this node has one of a later attempt.
    ///
    /// It has a task of its own, because the split may be cancelled while the files are written.
    pub(super) async fn found_child(
        self: &Arc<Self>,
        number: ShardId,
        generation: u64,
    ) -> Result<Option<Arc<Shard>>, Broken> {
        let (node, (sender, founded)) = (Arc::clone(self), tokio::sync::oneshot::channel());
        self.spawn(async move {
            let _hosting = node.hosting.lock().await;
            let child = match node.shard(number) {
                Some(shard) if shard.generation >= generation => None,
                Some(shard) if !shard.is_closed() && !shard.is_undone(&node) => None,
                earlier => {
                    if let Some(shard) = earlier {
                        node.delete(&shard).await?;
                    }
                    let (disk, head) = (Arc::clone(&node.disk), Head::founding(generation, &node.context.me));
                    let machine = node.disk.health.blocking(move || disk.create(number, head, &[])).await?;
                    Some(node.start_replica(machine).await?)
                }
            };
            let _unless_cancelled = sender.send(child);
            Ok(())
        });
        founded.await.map_err(|_| Broken)
    }

    pub(super) async fn delete_closed(self: Arc<Self>, shard: Arc<Shard>) -> Result<(), Broken> {
        let _hosting = self.hosting.lock().await;
        match self.shard(shard.number).is_some_and(|current| Arc::ptr_eq(&current, &shard)) {
            true => {
                host::reached("a replica outside its membership is deleted");
                self.delete(&shard).await
            }
            false => Ok(()),
        }
    }

    /// The caller holds `hosting`.
    pub(super) async fn delete(&self, shard: &Shard) -> Result<(), Broken> {
        self.retire(shard).await?;
        let (disk, number) = (Arc::clone(&self.disk), shard.number);
        self.disk.health.blocking(move || disk.delete(number)).await?;
        self.news.notify_one();
        Ok(())
    }

    /// Stops a replica for good, and leaves its rows on disk. The caller holds `hosting`.
    pub(super) async fn retire(&self, shard: &Shard) -> Result<(), Broken> {
        shard.stop().await;
        locked(&self.shards).remove(&shard.number);
        let staged = shard.staging.lock().await.take();
        self.unstage(staged).await
    }

    /// Stores one page of a snapshot. False if it does not continue the pages before, or the disk has no room for it.
    async fn stage(
        self: &Arc<Self>,
        shard: &Arc<Shard>,
        (transfer, page): (u64, u64),
        rows: Vec<(Bytes, Bytes)>,
    ) -> Result<bool, Broken> {
        let mut staging = shard.staging.lock().await;
        let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
        let usage = self.disk.room.usage();
        // Each attempt fills the volume, which the node's other replicas need too.
        let is_futile = |last: Shortage| {
            last.at.elapsed() < SHORTAGE_PAUSE && !usage.takes_snapshot_page(last.staged_bytes)
        };
        if page == 0 && shard.shortage().is_some_and(is_futile) {
            return Ok(false);
        }
        if !usage.takes_snapshot_page(bytes as u64) {
            let staged = staging.as_ref().filter(|staged| staged.transfer == transfer);
            let (applied, staged_bytes) =
                (shard.replica.status().applied, staged.map_or(0, |staged| staged.bytes));
            *locked(&shard.last_shortage) = Some(Shortage { applied, staged_bytes, at: Instant::now() });
            if staged.is_some() {
                self.spawn(Arc::clone(self).yield_replica(Arc::clone(shard), "snapshot", staged_bytes));
            }
            return self.unstage(staging.take()).await.map(|()| false);
        }
        if page == 0 && !shard.machine.log.is_closed() {
            self.unstage(staging.replace(Staging {
                transfer,
                table: host::random(),
                pages: 0,
                bytes: 0,
                used: Instant::now(),
            }))
            .await?;
        }
        let Some(staging) =
            staging.as_mut().filter(|staging| (staging.transfer, staging.pages) == (transfer, page))
        else {
            return Ok(false);
        };
        let (disk, table) = (Arc::clone(&self.disk), staging.table);
        if !self.disk.health.blocking(move || disk.stage(table, &rows)).await? {
            // No later page and no installation has this number.
            staging.pages = u64::MAX;
            return Ok(false);
        }
        (staging.pages, staging.bytes) = (staging.pages + 1, staging.bytes + bytes as u64);
        staging.used = Instant::now();
        self.pages_staged.fetch_add(1, Ordering::Relaxed);
        Ok(true)
    }

    /// Deletes a replica if a `copy` of its rows does not fit beside them, by the rule for damaged files. Its leader then adds a new one.
    ///
    /// That is futile if the replica takes less than `staged_bytes`, which were not enough for the copy.
    pub(super) async fn yield_replica(
        self: Arc<Self>,
        shard: Arc<Shard>,
        copy: &str,
        staged_bytes: u64,
    ) -> Result<(), Broken> {
        let (disk, table) = (Arc::clone(&self.disk), shard.machine.rows.stored().table);
        // In version 1 any torn write makes another voter wait for this one's answer.
        if disk.version() == 1 || shard.is_yielding.swap(true, Ordering::SeqCst) {
            return Ok(());
        }
        let counted = host::blocking(move || disk.table_bytes(table)).await;
        let mut others = self.context.topology.members();
        others.retain(|member| *member != self.context.me);
        let obstacle = match counted.map_err(|error| self.disk.health.fail(error))?? < staged_bytes {
            true => Some("the shard has outgrown the disk".to_owned()),
            false => rebuild::obstacle(&*self.context.net, &others).await,
        };
        let Some(obstacle) = obstacle else {
            tracing::warn!(
                shard = shard.number,
                copy,
                "replacing a replica to make room for a copy of its rows"
            );
            return self.delete_closed(shard).await;
        };
        tracing::warn!(
            shard = shard.number,
            copy,
            obstacle,
            "no room for a copy of a replica: add disk space"
        );
        shard.is_yielding.store(false, Ordering::SeqCst);
        Ok(())
    }

    async fn install(
        &self,
        shard: &Shard,
        (transfer, pages): (u64, u64),
        vote: Vote,
        applied: consensus::Applied,
    ) -> Result<Option<Vote>, Broken> {
        let mut staging = shard.staging.lock().await;
        let Some(staged) = staging.take_if(|staging| (staging.transfer, staging.pages) == (transfer, pages))
        else {
            return Ok(None);
        };
        let vote =
            shard.replica.install(vote, Snapshot { applied, data: Image::Staged(staged.table) }).await.ok();
        // A replica that was stopped meanwhile may still be installing it. Then the next start deletes it.
        self.unstage(vote.and(Some(staged))).await?;
        Ok(vote)
    }

    /// A new leader may have brought the replica up to date from its log.
    pub(super) async fn drop_abandoned_snapshot(&self, shard: &Shard) -> Result<(), Broken> {
        let Ok(mut staging) = shard.staging.try_lock() else { return Ok(()) };
        self.unstage(staging.take_if(|staging| staging.used.elapsed() >= STAGING_LIFE)).await
    }

    async fn unstage(&self, staged: Option<Staging>) -> Result<(), Broken> {
        let (Some(Staging { table, .. }), disk) = (staged, Arc::clone(&self.disk)) else { return Ok(()) };
        self.disk.health.blocking(move || disk.unstage(table)).await
    }
}

/// How long a voter refuses other candidates after it has heard from its leader. It must exceed a round trip, and be shorter
/// than the silence after which followers campaign.
const LEASE: Duration = Duration::from_secs(1);
/// Time for the largest entry to cross a slow link and reach a slow disk.
pub(super) const REQUEST_WITHIN: Duration = Duration::from_secs(5);
/// How long a snapshot that did not fit is refused, unless the volume has much more room.
const SHORTAGE_PAUSE: Duration = Duration::from_secs(60);
/// Far longer than a leader waits between two pages of a snapshot.
const STAGING_LIFE: Duration = Duration::from_secs(600);
