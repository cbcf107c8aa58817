//! A handler's only way to the leader of its shard.
//!
//! The leader runs the handler, and the handler reads rows through the leader. So this is the one module below `leader` that names it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use shards::rows::Span;
use shards::{Clock, KeyHash};

use crate::activity::Activity;
use crate::client::Client;
use crate::format::encoding::ordered;
use crate::format::rows::collections::Header;
use crate::format::rows::{self, Expiring, Page, turns};
use crate::format::value_type::ValueType;
use crate::later_names::LaterNames;
use crate::leader::Leader;

/// What the effects and the collections of one loaded server share.
///
/// It may outlive its leader. No turn commits after that, so it does not matter what the methods then return.
pub(crate) struct Link {
    pub(crate) key: Key,
    pub(crate) activity: Arc<Activity>,
    numbers: Arc<AtomicU64>,
    clock: Arc<Clock>,
    pub(crate) later_names: Option<Arc<LaterNames>>,
    /// A collection that a program leaks must not keep the files open.
    leader: Weak<Leader>,
}

impl Link {
    pub(crate) fn new(leader: &Arc<Leader>, key: Key, activity: Arc<Activity>) -> Arc<Self> {
        let (numbers, later_names) = {
            let state = leader.state();
            (state.gate.numbers(), state.schemas.later_names(&leader.node, key.kind()))
        };
        let clock = Arc::clone(&leader.term.clock);
        Arc::new(Self { key, activity, numbers, clock, later_names, leader: Arc::downgrade(leader) })
    }

    /// One without a leader, for a server that takes no turn.
    pub(crate) fn detached(key: Key) -> Arc<Self> {
        let (activity, numbers, clock) = Default::default();
        Arc::new(Self { key, activity, numbers, clock, later_names: None, leader: Weak::new() })
    }

    /// Fails if one of these rows of a collection has a field under a [later name](LaterNames).
    pub(crate) async fn check_names(&self, header: Header, rows: &[(Bytes, Bytes)]) -> Result<(), String> {
        let is_suspect = |names: &&Arc<LaterNames>| rows.iter().any(|(_, value)| names.may_be_in(value));
        let Some((names, leader)) = self.later_names.as_ref().filter(is_suspect).zip(self.leader.upgrade())
        else {
            return Ok(());
        };
        let state = Box::pin(leader.get::<Expiring<Tagged>>(&turns::state(self.key.as_str()))).await;
        let Ok(Some(state)) = state else { return Ok(()) };
        rows.iter().try_for_each(|(_, value)| names.check_row(&state.value, header.id(), value))
    }

    /// A number that the shard gives out only once.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// The time of day that reminders follow.
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now().latest_ms
    }

    pub(crate) fn store_version(&self) -> u32 {
        self.leader.upgrade().and_then(|leader| leader.version().ok()).unwrap_or(0)
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.leader.upgrade().is_some_and(|leader| leader.term.is_read_only)
    }

    /// Whether neither the outbox nor the inbox of that key is full.
    pub(crate) fn has_room_for(&self, to: &Key) -> bool {
        self.leader.upgrade().is_none_or(|leader| {
            let state = leader.state();
            state.outbox.has_room(leader.view(), &state.gate, to)
        })
    }

    /// The kinds that this node runs.
    pub(crate) fn kinds(&self) -> Vec<String> {
        self.leader.upgrade().map_or_default(|leader| leader.node.declared_kinds())
    }

    /// The type that this node has declared for some registers.
    pub(crate) fn register_type(&self, registers: &str) -> Option<ValueType> {
        self.leader.upgrade()?.node.register_type(registers)
    }

    /// The declared type of registers with this [`build`](ValueType::build).
    pub(crate) fn writer_type(&self, build: u64) -> Option<ValueType> {
        self.leader.upgrade()?.node.writer_type(build)
    }

    /// Reaches the leaders of other shards.
    pub(crate) fn client(&self) -> Option<Arc<Client>> {
        self.leader.upgrade().map(|leader| Arc::clone(&leader.node.client))
    }

    pub(crate) fn report_unreadable(&self, reason: String) {
        if let Some(leader) = self.leader.upgrade() {
            leader.state().unreadable.record(&self.key, reason);
        }
    }

    /// One stored row of a collection, which is `Some(None)` if it does not exist. `None` if the leader has ended, or its disk has failed.
    pub(crate) async fn read_element(&self, header: Header, key: &[u8]) -> Option<Option<Bytes>> {
        let row = rows::collections::element(&self.key, header.id(), key);
        match header {
            Header::Map { len: 0, .. } => Some(None),
            Header::Map { len: ..=CACHED_ENTRIES_MAX, .. } => {
                self.leader.upgrade()?.read(|cached| cached.bytes(&row)).await.ok()
            }
            Header::Map { .. } | Header::Log { .. } => {
                let lookup = self.leader.upgrade()?.state().gate.look_up(row);
                lookup.bytes().await.ok()
            }
        }
    }

    /// The first stored rows of a collection. `None` if the leader has ended, or its disk has failed.
    pub(crate) async fn read_collection(&self, header: Header, span: &Span, limit: usize) -> Option<Page> {
        let prefix = rows::collections::elements(&self.key, header.id());
        let span = ordered::under(&prefix, span);
        let page = match header {
            Header::Map { len: 0, .. } => Ok(Page::default()),
            Header::Map { len: ..=CACHED_ENTRIES_MAX, .. } if !span.is_reverse && !span.is_empty() => {
                self.leader.upgrade()?.read(|cached| cached.scan(&span.from, &span.until, limit)).await
            }
            Header::Map { .. } | Header::Log { .. } => {
                let reading = self.leader.upgrade()?.state().gate.read(span, limit);
                reading.page().await
            }
        };
        Some(rows::without_prefix(page.ok()?, &prefix))
    }

    /// The number that an earlier life of the key has left in a scope. It never returns if the leader has ended, or its disk has failed.
    pub(crate) async fn read_tombstone(&self, scope: u64) -> Option<u64> {
        let row = turns::tombstone(KeyHash::of(self.key.as_str()), scope);
        if let Some(leader) = self.leader.upgrade()
            && let Ok(stored) = leader.get::<Expiring<u64>>(&row).await
        {
            return stored.map(|stored| stored.value);
        }
        std::future::pending().await
    }
}

/// The leader's cache saves a small map most reads of a block. The rows of a larger one would only evict those of other keys.
const CACHED_ENTRIES_MAX: u64 = 512;
