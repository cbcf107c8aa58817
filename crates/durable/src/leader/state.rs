//! All that a leader's lock covers.

use std::collections::BTreeSet;

use keyed::Key;
use shards::{Broken, Gate, Leadership};

use super::clean_up::{Backlogs, EarliestAdded};
use super::mailbox::Mailboxes;
use super::staging;
use crate::books::Release;
use crate::books::backups::Backups;
use crate::books::collections::{Followers, Garbage};
use crate::books::inboxes::{Inboxes, WaitingCalls};
use crate::books::indexes::Indexes;
use crate::books::items::Marks;
use crate::books::locks::Locks;
use crate::books::migrations::Migrations;
use crate::books::outbox::Outbox;
use crate::books::problems::{Failures, Overdue, Unreadable};
use crate::books::registers::Feed;
use crate::books::schemas::Schemas;
use crate::books::streams::Streams;
use crate::books::timers::Timers;
use crate::books::transactions::Running;
use crate::format::rows::terms::TermId;

/// One lock covers the gate and all that is derived from its rows, so the two always agree.
pub(crate) struct State {
    pub(crate) gate: Gate<Release>,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) timers: Timers,
    pub(crate) failing: Failures,
    pub(crate) overdue: Overdue,
    pub(crate) marks: Marks,
    pub(crate) inboxes: Inboxes,
    pub(crate) waiting_calls: WaitingCalls,
    pub(crate) outbox: Outbox,
    pub(crate) feed: Option<Feed>,
    pub(crate) backups: Backups,
    pub(crate) unreadable: Unreadable,
    pub(crate) followers: Followers,
    pub(crate) indexes: Indexes,
    pub(crate) streams: Streams,
    pub(crate) schemas: Schemas,
    pub(crate) migrations: Migrations,
    pub(crate) locks: Locks,
    pub(crate) transactions: Running,
    /// The keys that are in a step of a put-back. Their staged rows must not expire now.
    pub(crate) putting_back: BTreeSet<Key>,
    pub(crate) garbage: Garbage,
    pub(crate) backlogs: Backlogs,
    pub(crate) earliest_expiry: EarliestAdded,
    /// Set once its row is submitted.
    pub(super) stored_term: Option<TermId>,
    /// A split waits for the leader to become quiet.
    pub(super) is_paused: bool,
    /// A split waits for the prepared turns to finish.
    pub(crate) is_draining: bool,
    pub(super) is_over: bool,
}

impl State {
    pub(super) fn load(term: &Leadership, mut gate: Gate<Release>) -> Result<Self, Broken> {
        let streams = Streams::load(term, &gate)?;
        for (feed, head) in streams.feeds() {
            staging::remove_strays(&mut gate, &feed, &head)?;
        }
        Ok(Self {
            mailboxes: Mailboxes::new(scale(term)),
            timers: Timers::new(&gate)?,
            failing: Failures::default(),
            overdue: Overdue::default(),
            marks: Marks::default(),
            inboxes: Inboxes::default(),
            waiting_calls: WaitingCalls::default(),
            outbox: Outbox::new(term.store),
            feed: None,
            backups: Backups::default(),
            unreadable: Unreadable::default(),
            followers: Followers::default(),
            indexes: Indexes::load(term, &gate)?,
            streams,
            schemas: Schemas::load(term, &gate)?,
            migrations: Migrations::default(),
            locks: Locks::load(term, &gate)?,
            transactions: Running::load(term, &gate)?,
            putting_back: BTreeSet::new(),
            garbage: Garbage::new(),
            backlogs: Backlogs::default(),
            earliest_expiry: EarliestAdded::default(),
            stored_term: None,
            is_paused: false,
            is_draining: false,
            is_over: false,
            gate,
        })
    }

    /// Whether the term has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// A message in the outbox would be overtaken by the child's. A prepared turn would be finished at the wrong shard.
    pub(crate) fn is_quiet(&mut self) -> bool {
        let has_duties = self.gate.counters.outbox_bytes > 0 || self.locks.any_prepared().is_some();
        !has_duties && !self.gate.has_writes() && !self.backups.is_paused()
    }

    /// Whether a backup or a split needs no further key to be prepared.
    pub(crate) fn refuses_prepares(&mut self) -> bool {
        self.is_draining || self.is_paused || self.backups.is_paused()
    }

    /// A paused shard still takes messages while it has some to deliver, because the other shard may be paused too.
    pub(crate) fn refuses_messages(&mut self) -> bool {
        (self.is_paused && self.gate.counters.outbox_bytes == 0) || self.backups.is_paused()
    }
}

impl AsMut<Gate<Release>> for State {
    fn as_mut(&mut self) -> &mut Gate<Release> {
        &mut self.gate
    }
}

/// A store that grows begins with few shards. Each then keeps as many keys in memory as it stands for among sixteen.
fn scale(term: &Leadership) -> u16 {
    if term.was_growing { (16 >> term.route.depth).max(1) } else { 1 }
}
