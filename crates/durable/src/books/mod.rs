//! What a leader derives from its rows and keeps in memory: one *book* for each feature.
//!
//! A book never awaits, locks the leader, spawns or submits. It changes itself, and returns the writes that must go with the change. The
//! caller submits those under the same lock. A method takes the gate, other books or a [`ShardView`] only if it needs them, so its
//! signature shows all that it touches.

pub(crate) mod backups;
pub(crate) mod collections;
pub(crate) mod feeds;
pub(crate) mod inboxes;
pub(crate) mod indexes;
pub(crate) mod items;
pub(crate) mod locks;
pub(crate) mod migrations;
pub(crate) mod outbox;
pub(crate) mod problems;
pub(crate) mod registers;
pub(crate) mod schemas;
pub(crate) mod streams;
pub(crate) mod timers;
pub(crate) mod transactions;

use std::sync::OnceLock;

use keyed::Key;
use netkernel::{Responder, host};
use shards::{Leadership, ShardId, ShardMap};
use tokio::sync::oneshot;

use self::transactions::Held;
use crate::effects::Publication;
use crate::format::rows::Write;
use crate::format::rows::terms::TermId;
use crate::format::wire::Reply;
use crate::node::Node;

/// What waits for a commit.
pub(crate) enum Release {
    Reply(Responder, Reply),
    /// A reply that no backup holds back.
    BackupStep(Responder, Reply),
    Publish(Publication),
    /// The outbox has new messages for this shard.
    Forward(ShardId),
    /// A register has changed.
    Change(Write),
    /// The key has items that are due by this time.
    Wake(Key, u64),
    /// An attempt has committed, and these keys of other shards wait for it.
    Decided(u64, Held),
    Signal(oneshot::Sender<()>),
}

impl shards::Release for Release {
    fn bytes(&self) -> usize {
        match self {
            Self::Reply(_, Reply::Done(body)) => body.len(),
            _ => 0,
        }
    }
}

/// What a book may know of its leader. It has no way to the lock, the gate or the tasks.
#[derive(Clone, Copy)]
pub(crate) struct ShardView<'a> {
    pub(crate) term: &'a Leadership,
    pub(crate) node: &'a Node,
    /// It is chosen when it is first needed.
    pub(crate) term_id: &'a OnceLock<TermId>,
}

impl ShardView<'_> {
    /// The shards that this node knows of, with this one at its own depth or beyond.
    pub(crate) fn shards(self) -> ShardMap {
        let known = self.node.client.router.known_shards().filter(|known| known.store() == self.term.store);
        let mut shards = known.unwrap_or(ShardMap::founding(self.term.store));
        shards.add(self.term.shard, self.term.route.depth);
        shards
    }

    pub(crate) fn term_id(self) -> TermId {
        *self.term_id.get_or_init(|| TermId(u32::try_from(host::random() >> 32).expect("it has 32 bits")))
    }

    /// The serial number of a new event. The term is part of it, because a store that was put back gives out its numbers again.
    pub(crate) fn event_serial(self, number: u64) -> u64 {
        number.wrapping_add(u64::from(self.term_id().0) << 32)
    }
}

pub(crate) type Cached<'a> = shards::Cached<'a, Release>;
