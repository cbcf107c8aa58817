//! A node becomes the only voter of a new generation of a shard.

use std::sync::Arc;

use bytes::Bytes;
use consensus::ReplicaId;

use crate::disk::{Broken, Head, Layer, View};
use crate::format::rows::{self, Counters, Span, Write};
use crate::format::{Answer, DEPTH_MAX, Route, Shape, Shapes, ShardId, SplitStage, encode};
use crate::leader::Owner;
use crate::replica::Node;
use crate::replica::replicas::Hosting;
use crate::replica::shard::Shard;
use crate::sync::locked;

/// Founds a shard from this node's replica, or empty. False if the replica is not the one that recovery has seen.
///
/// The shard has at least `depth` afterwards, because the keys beyond that have other owners.
pub(in crate::replica) async fn refound(
    node: &Arc<Node>,
    number: ShardId,
    from: Option<ReplicaId>,
    (generation, depth): (u64, u8),
) -> Result<bool, Broken> {
    let hosting = Hosting::begin(node).await;
    let (mut shard, health, disk) = (node.shard(number), &node.disk.health, Arc::clone(&node.disk));
    let store = node.disk.store().expect("the request has named it");
    if shard.as_ref().map(|shard| shard.replica.id()) != from || depth > DEPTH_MAX {
        return Ok(false);
    }
    tracing::warn!(shard = number, "recovering a durable shard by force; its last writes may be lost");
    // Half of a copy has rows that name missing ones.
    if let Some(half) = shard.take_if(|shard| shard.shapes().is_ok_and(|shapes| !shapes.is_complete)) {
        hosting.delete(&half).await?;
    }
    let head = Head::founding(generation, &node.context.me);
    let Some(shard) = shard else {
        let mut rows = Vec::from_iter(Shape::initial(store, number).recovered(depth));
        let grew = locked(&node.peers).led(number).is_some_and(|led| led.grows);
        rows.extend(grew.then(|| (rows::GROWS, Some(Bytes::new()))));
        hosting.start(health.blocking(move || disk.create(number, head, &rows)).await?).await?;
        return Ok(true);
    };
    hosting.retire(&shard).await?;
    // The lost voters may have acknowledged them.
    let (mut writes, ()) = shard.machine.unapplied(|_| ())?;
    let counters = shard.logged_row(&writes, &rows::COUNTERS)?.unwrap_or_default();
    writes.extend([skipping_numbers(counters), (rows::REPLICATED, None), (rows::LEADERS, None)]);
    writes.extend(shard.shapes()?.logged.recovered(depth));
    hosting.start(health.blocking(move || disk.refound(number, head, writes)).await?).await?;
    Ok(true)
}

/// Founds a shard from the rows of an ancestor.
pub(in crate::replica) async fn inherit(
    node: &Arc<Node>,
    number: ShardId,
    ancestor: &Shard,
    (generation, depth): (u64, u8),
) -> Result<Answer, Broken> {
    let hosting = Hosting::begin(node).await;
    let (store, health, disk) = (ancestor.store, &node.disk.health, Arc::clone(&node.disk));
    if store.parent(number).is_none() || !(store.birth(number).depth..=DEPTH_MAX).contains(&depth) {
        return Ok(Answer::retry("the store cannot have such a shard"));
    }
    match node.shard(number) {
        Some(copy) if copy.is_closed() => hosting.delete(&copy).await?,
        // The operator has repeated the command while the rows were copied.
        Some(_) => return Ok(Answer::done(&())),
        None => {}
    }
    tracing::warn!(
        shard = number,
        ancestor = ancestor.number,
        "recovering a durable shard from the one that it was split from; its last writes may be lost"
    );
    let head = Head::founding(generation, &node.context.me);
    let route = Route { store: store.id, shard: number, depth };
    let rows = ancestor.machine.unapplied(View::clone)?;
    // An ancestor with a quorum may have gone on since the recovery has chosen it.
    let mut line = std::iter::successors(Some(number), |shard| store.parent(*shard));
    let (child, shape) =
        (line.find(|shard| store.parent(*shard) == Some(ancestor.number)), ancestor.shapes()?.logged);
    if !child.is_some_and(|child| shape.has_keys_of(store, child)) {
        return Ok(Answer::retry(format_args!(
            "shard {} no longer has the keys of shard {number}: repeat the command",
            ancestor.number
        )));
    }
    let Some(counters) = stage_share(node, (ancestor, rows), route, head.table).await? else {
        health.blocking(move || disk.unstage(head.table)).await?;
        let me = &node.context.me;
        return Ok(Answer::retry(format_args!("the disk of `{me}` has no room to recover shard {number}")));
    };
    // The owners of the newest index entries were not known yet.
    let shape = Shape { has_foreign_rows: true, ..Shape::whole(depth) };
    let rows = [skipping_numbers(counters), shape.write()];
    hosting.start(health.blocking(move || disk.create(number, head, &rows)).await?).await?;
    Ok(Answer::done(&()))
}

/// Copies the rows of a descendant to a table, and returns its counters. `None` if the disk has no room.
async fn stage_share(
    node: &Node,
    (ancestor, (unapplied, view)): (&Shard, (Layer, View)),
    route: Route,
    table: u64,
) -> Result<Option<Counters>, Broken> {
    let owners = ancestor.owners(node)?;
    let all: Counters = ancestor.logged_row(&unapplied, &rows::COUNTERS)?.unwrap_or_default();
    let (mut span, mut keys) = (Span::new(Bytes::new(), rows::END), 0);
    while !span.is_empty() {
        let mut page = view.begin([&unapplied], span.clone(), PAGE_ROWS).page().await?;
        span.advance(page.next);
        page.rows.retain(|(row, _)| owners(row).goes_to(route));
        keys += page.rows.iter().filter(|(row, _)| matches!(owners(row), Owner::CountedKey(_))).count();
        if !node.disk.room.usage().takes_snapshot_page(rows::BATCH_BYTES_MAX as u64) {
            return Ok(None);
        }
        let disk = Arc::clone(&node.disk);
        let is_staged = node.disk.health.blocking(move || disk.stage(table, &page.rows)).await?;
        assert!(is_staged, "the pages of a view are in order");
    }
    Ok(Some(Counters { keys: keys as u64, outbox_bytes: 0, ..all }))
}

impl Shard {
    pub(in crate::replica) fn shapes(&self) -> Result<Shapes, Broken> {
        let (unapplied, ()) = self.machine.unapplied(|_| ())?;
        let applied = self.shape()?;
        let logged = self.logged_row(&unapplied, &rows::SHAPE)?.unwrap_or(applied);
        // A split writes the child's counters last.
        let has_counters = self.logged_row::<Counters>(&unapplied, &rows::COUNTERS)?.is_some();
        Ok(Shapes { applied, logged, is_complete: logged.stage != SplitStage::Closed || has_counters })
    }

    fn logged_row<T: serde::de::DeserializeOwned>(
        &self,
        unapplied: &Layer,
        row: &Bytes,
    ) -> Result<Option<T>, Broken> {
        match unapplied.get(row) {
            Some(value) => value.as_ref().map(|value| self.machine.disk.health.decode(value)).transpose(),
            None => self.read_row(row),
        }
    }
}

impl Shape {
    /// The write that makes a survivor an open shard of at least this depth, if it is none.
    fn recovered(self, depth: u8) -> Option<Write> {
        let has_foreign_rows = self.has_foreign_rows || depth > self.depth;
        let recovered =
            Self { depth: depth.max(self.depth), stage: SplitStage::Whole, has_foreign_rows, ..self };
        (depth > self.depth || self.stage == SplitStage::Closed).then(|| recovered.write())
    }
}

/// The numbers of lost writes are not given out again.
fn skipping_numbers(counters: Counters) -> Write {
    let counters = Counters { next_number: counters.next_number.saturating_add(1 << 32), ..counters };
    (rows::COUNTERS, Some(encode(&counters)))
}

const PAGE_ROWS: usize = 16_384;
