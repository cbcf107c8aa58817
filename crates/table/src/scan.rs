//! A whole table, page by page.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use netcore::NodeId;
use tokio::task::JoinSet;

use crate::error::TableError;
use crate::key::{Key, PARTITIONS};
use crate::proto::{Answer, Copies, Entry, Request, Select, Stage};
use crate::raw::{Client, Raw};
use crate::read::Read;
use crate::table::Table;
use crate::wire::{Call, Empty};

/// All keys of a table, from [`Table::scan`].
pub struct Scan<T> {
    table: Table<T>,
    pages: Pages,
    ready: VecDeque<Entry>,
}

impl<T: Send + 'static> Scan<T> {
    pub(crate) fn new(table: Table<T>) -> Self {
        let read = |what| Request::Read { what, copies: Copies::Majority };
        Self { pages: Pages::new(&table, read), table, ready: VecDeque::new() }
    }

    /// The next key with its values; `None` after the last.
    ///
    /// # Errors
    ///
    /// [`TableError`] if a partition cannot be read. Further calls return the other partitions.
    ///
    /// # Cancel safety
    ///
    /// It is cancel safe: no key is skipped.
    pub async fn next(&mut self) -> Result<Option<Read<T>>, TableError> {
        loop {
            if let Some(entry) = self.ready.pop_front() {
                return self.table.typed(entry).map(Some);
            }
            match self.pages.next().await.transpose()? {
                Some(Answer::Found(found)) => self.ready.extend(found.entries),
                Some(Answer::Done { .. } | Answer::Claimed(_)) => {}
                None => return Ok(None),
            }
        }
    }
}

/// One request for each page of each partition that has keys. Several are in flight at once.
pub(crate) struct Pages {
    raw: Arc<Raw>,
    client: Option<Client>,
    request: fn(Select) -> Request,
    /// The partitions that have yet to be asked, once it is known which are empty.
    partitions: Option<VecDeque<u16>>,
    asked: JoinSet<(u16, Result<Answer, TableError>)>,
}

impl Pages {
    pub(crate) fn new<T: Send + 'static>(table: &Table<T>, request: fn(Select) -> Request) -> Self {
        Self {
            raw: Arc::clone(table.raw()),
            client: table.client.clone(),
            request,
            partitions: None,
            asked: JoinSet::new(),
        }
    }

    /// The outcome of the next page that completes; `None` after the last.
    pub(crate) async fn next(&mut self) -> Option<Result<Answer, TableError>> {
        if self.partitions.is_none() {
            self.partitions = Some(occupied(&self.raw).await);
        }
        while self.asked.len() < ASKED_MAX
            && let Some(partition) = self.partitions.as_mut().and_then(VecDeque::pop_front)
        {
            self.ask(partition, None);
        }
        let (partition, outcome) = self.asked.join_next().await?.ok()?;
        if let Ok(
            Answer::Found(crate::proto::Found { next: Some(next), .. }) | Answer::Done { next: Some(next) },
        ) = &outcome
        {
            self.ask(partition, Some(next.clone()));
        }
        Some(outcome)
    }

    fn ask(&mut self, partition: u16, after: Option<Key>) {
        let request = (self.request)(Select::Partition { partition, after });
        let (raw, client) = (Arc::clone(&self.raw), self.client.clone());
        self.asked.spawn(async move {
            (partition, raw.request_with(request, Stage::Whole, client.as_ref(), WITHIN).await)
        });
    }
}

/// The partitions that may have keys, in order. It costs one call to each node.
///
/// A partition is left out if a quorum of its replicas reports it empty, which is what a quorum read would find.
pub(crate) async fn occupied(raw: &Arc<Raw>) -> VecDeque<u16> {
    let replica_sets = raw.replica_sets.borrow().clone();
    let mut asked = JoinSet::new();
    for node in replica_sets.all().into_iter().cloned() {
        let raw = Arc::clone(raw);
        asked.spawn(async move { (raw.call::<Empty>(&node, &Call::Empty, EMPTY_WITHIN).await, node) });
    }
    let mut answers: BTreeMap<NodeId, BTreeSet<u16>> = BTreeMap::new();
    let has_quorum = |partition: u16, counts: &dyn Fn(&NodeId) -> bool| {
        let nodes = replica_sets.of(partition);
        nodes.iter().filter(|node| counts(node)).count() >= Copies::Majority.of(nodes.len())
    };
    // A node that is down or slow is not waited for.
    while !(0..PARTITIONS).all(|partition| has_quorum(partition, &|node| answers.contains_key(node)))
        && let Some(answer) = asked.join_next().await
    {
        if let Ok((Ok(Empty { layout, partitions }), node)) = answer
            && layout == replica_sets.layout
        {
            answers.insert(node, partitions.into_iter().collect());
        }
    }
    let is_empty = |partition: u16| {
        has_quorum(partition, &|node| answers.get(node).is_some_and(|empty| empty.contains(&partition)))
    };
    (0..PARTITIONS).filter(|partition| !is_empty(*partition)).collect()
}

impl<T> fmt::Debug for Scan<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Scan").field("table", &self.table).finish_non_exhaustive()
    }
}

/// Enough to hide the network latency, and few enough that their pages fit into memory.
const ASKED_MAX: usize = 16;
/// Without an answer the partitions are read one by one.
const EMPTY_WITHIN: Duration = Duration::from_secs(1);
pub(crate) const WITHIN: Duration = Duration::from_secs(10);
