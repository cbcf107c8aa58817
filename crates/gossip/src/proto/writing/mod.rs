//! Local writes. They are stored one at a time and in order, before they are published.
//!
//! ```text
//!   proposal ──▶ transaction ──▶ image on disk ──▶ committed: merged, spread, acknowledged to the caller
//!     queued       decided when its turn comes       (a failed one is tried again, or the caller gets the error)
//! ```

use std::collections::VecDeque;

use crate::error::Unavailable;
use crate::event::Event;
use crate::proto::forgetting::Forgetting;
use crate::proto::machine::Machine;
use crate::proto::ports::{Action, ImageId, Now, Outcome};
use crate::proto::roster::{Fact, Hash, Roster};

mod author;
mod identity;
mod image;
mod operations;

pub(crate) use author::{Author, Decision, OnCommit, Proposal, Transaction};
pub(crate) use identity::Identity;
pub use image::{Image, ImageError};

/// The queue of local writes, and how much of the state is on disk.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    queue: VecDeque<Proposal>,
    storing: Option<Storing>,
    next_image: u64,
    dirty_ms: Option<u64>,
    retry_ms: u64,
    durable: Hash,
    failing: bool,
}

/// An image on its way to disk.
#[derive(Debug)]
struct Storing {
    image: ImageId,
    /// The hash of what was seen in it.
    seen: Hash,
    /// The local write it holds, if it was made for one, and what to try again should it fail.
    write: Option<(Transaction, Option<Proposal>)>,
}

impl Writer {
    /// Queues a local write. A maintenance write replaces a queued one of its kind, so that they do not accumulate while the
    /// disk is failing.
    pub(crate) fn push(&mut self, proposal: Proposal) {
        match self.queue.iter_mut().find(|waiting| waiting.is_same_upkeep(&proposal)) {
            Some(waiting) => *waiting = proposal,
            None => self.queue.push_back(proposal),
        }
    }

    /// Whether no more operations are taken.
    pub(crate) fn is_full(&self) -> bool {
        self.queue.len() >= WAITING_MAX
    }

    /// The state on disk is behind. It is written by that time, or at once.
    pub(crate) fn mark_dirty(&mut self, by_ms: Option<u64>) {
        self.dirty_ms = Some(by_ms.unwrap_or(0).min(self.dirty_ms.unwrap_or(u64::MAX)));
    }

    /// This was seen in the state that this boot found on disk.
    pub(crate) fn resume(&mut self, seen: Hash) {
        self.durable = seen;
    }

    /// Whether the stored or pending image is out of date.
    fn is_behind(&self, seen: Hash) -> bool {
        self.dirty_ms.is_none() && self.storing.as_ref().map_or(self.durable, |storing| storing.seen) != seen
    }

    /// The hash of the seen events on disk.
    pub(crate) fn durable(&self) -> Hash {
        self.durable
    }

    /// Whether the last write failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.failing
    }

    /// Whether nothing waits to be written.
    pub(crate) fn is_idle(&self) -> bool {
        self.storing.is_none() && self.dirty_ms.is_none() && self.queue.is_empty()
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        let wants = !self.queue.is_empty() || self.dirty_ms.is_some();
        let due = self.dirty_ms.filter(|_| self.queue.is_empty()).unwrap_or(0);
        (wants && self.storing.is_none()).then_some(due.max(self.retry_ms))
    }

    /// The proposals that are not yet on disk.
    fn pending(&self) -> impl Iterator<Item = &Proposal> {
        let stored = self.storing.iter().filter_map(|storing| storing.write.as_ref()?.1.as_ref());
        self.queue.iter().chain(stored)
    }

    /// Whether this node is about to write itself back into the ring.
    pub(crate) fn is_returning(&self) -> bool {
        let returns = |proposal: &Proposal| {
            matches!(proposal, Proposal::Return(..) | Proposal::Accept { .. } | Proposal::Rejoin(_))
        };
        self.pending().any(returns)
    }

    /// Whether what several runs of this node wrote is about to be replaced by one version.
    pub(crate) fn is_gathering(&self) -> bool {
        self.pending().any(|proposal| matches!(proposal, Proposal::Gather))
    }

    /// Whether the own record is about to be rewritten.
    pub(crate) fn is_announcing(&self) -> bool {
        self.is_returning()
            || self
                .pending()
                .any(|proposal| matches!(proposal, Proposal::Announce | Proposal::Mint | Proposal::Found(_)))
    }

    /// This node is out of the ring, and has nothing to announce.
    pub(crate) fn cancel_announcements(&mut self) {
        let is_own = |proposal: &Proposal| {
            matches!(
                proposal,
                Proposal::Announce
                    | Proposal::Mint
                    | Proposal::Adopt { .. }
                    | Proposal::Gather
                    | Proposal::Move
            )
        };
        self.queue.retain(|proposal| !is_own(proposal));
    }

    /// The latest image that was handed to the store.
    pub(crate) fn last_image(&self) -> ImageId {
        ImageId(self.next_image)
    }

    fn next_image(&mut self) -> ImageId {
        self.next_image += 1;
        ImageId(self.next_image)
    }
}

// The life of a write.
impl Machine {
    /// Starts the next proposed write, if none is pending.
    pub(crate) fn begin_writes(&mut self, now: Now) {
        while self.writer.storing.is_none() && now.mono_ms >= self.writer.retry_ms {
            let Some(proposal) = self.writer.queue.pop_front() else { return };
            match self.author(now).decide(proposal) {
                Decision::Write(write, again) => self.store(write, again, now),
                Decision::Reject(token, outcome) => self.out.complete(token, outcome),
                Decision::Drop => {}
            }
        }
    }

    fn author(&mut self, now: Now) -> Author<'_> {
        Author {
            settings: &self.settings,
            affiliation: &self.affiliation,
            roster: &self.roster,
            identity: &mut self.identity,
            random: &mut self.random,
            is_leaving: self.leaving.is_some(),
            now,
        }
    }

    /// Has the state stored as it will be with this write.
    fn store(&mut self, write: Transaction, again: Option<Proposal>, now: Now) {
        let mut roster = match write.is_fresh {
            true => Roster::new(self.settings.rules),
            false => self.roster.clone(),
        };
        for record in write.records.values() {
            if let Err(unmerged) = roster.merge(record) {
                self.count_unmerged(record, unmerged);
            }
            for ended in record.own.iter().flat_map(|own| &own.ended) {
                roster.retire(&self.settings.id, *ended);
            }
        }
        let affiliation = write.affiliation.clone().unwrap_or_else(|| self.affiliation.clone());
        let state = self.image_of(&roster, affiliation, now);
        let image = self.writer.next_image();
        self.writer.storing = Some(Storing { image, seen: roster.seen_hash(), write: Some((write, again)) });
        self.out.act(Action::Store { image, state });
    }

    /// Whether the pending image contains a change that is abandoned if it cannot be stored.
    pub(crate) fn is_storing_change(&self) -> bool {
        matches!(self.writer.storing, Some(Storing { write: Some((_, None)), .. }))
    }

    /// Writes what others changed, once it is due.
    pub(crate) fn flush(&mut self, now: Now) {
        // Other nodes wait for this node to persist every event that it has seen, whatever its source.
        if self.ring().is_some() && self.writer.is_behind(self.roster.seen_hash()) {
            self.writer.mark_dirty(Some(now.mono_ms + self.settings.flush_ms));
        }
        let is_due = self.writer.dirty_ms.is_some_and(|due| now.mono_ms >= due.max(self.writer.retry_ms));
        if is_due && self.writer.storing.is_none() {
            let image = self.writer.next_image();
            self.writer.storing = Some(Storing { image, seen: self.roster.seen_hash(), write: None });
            self.writer.dirty_ms = None;
            let state = self.image(now);
            self.out.act(Action::Store { image, state });
        }
    }

    pub(crate) fn on_stored(&mut self, image: ImageId, result: Result<(), String>, now: Now) {
        let stored = self.writer.storing.take_if(|storing| storing.image == image);
        let Some(Storing { seen, write, .. }) = stored else { return };
        match result {
            Ok(()) => {
                self.writer.durable = seen;
                self.writer.failing = false;
                self.acknowledge_leaves(image);
                match write {
                    Some((write, _)) if write.is_of_member() && self.ring().is_none() => {
                        self.identity.restore(write.undo);
                        self.fail(&write.on_commit, Unavailable::Evicted);
                    }
                    Some((write, _)) => self.commit(write, now),
                    None => {}
                }
            }
            Err(reason) => {
                self.out.stats.failed_stores += 1;
                self.writer.retry_ms = now.mono_ms + RETRY_MS;
                self.writer.mark_dirty(None);
                if !std::mem::replace(&mut self.writer.failing, true) {
                    self.out.emit(Event::NotStored { reason: reason.clone() });
                }
                if let Some((write, again)) = write {
                    // Its events may still have reached the disk, so no other write may reuse them.
                    self.identity.leave_actor();
                    self.identity.restore(write.undo);
                    match again {
                        Some(proposal) => self.writer.queue.push_front(proposal),
                        None => self.fail(&write.on_commit, Unavailable::NotStored { reason }),
                    }
                }
            }
        }
        self.stop_when_stored();
    }

    /// The write is on disk: it takes effect.
    fn commit(&mut self, write: Transaction, now: Now) {
        let Transaction { records, affiliation, is_fresh, on_commit, .. } = write;
        if is_fresh {
            self.affiliation_changed();
            self.roster = Roster::new(self.settings.rules);
            self.forgetting = Forgetting::default();
            self.spreading.rumours.clear();
        }
        if self.identity.publish() {
            self.out.act(Action::SetIncarnation(self.identity.published()));
        }
        if let Some(affiliation) = affiliation {
            self.affiliation = affiliation;
            self.meetings.uninformed = self.roster.removed_by_others().collect();
            self.affiliation_changed();
        }
        let mut facts = Vec::new();
        for record in records.values() {
            facts.extend(self.merge_own(record, now));
        }
        self.follow(on_commit, facts, now);
    }

    fn follow(&mut self, on_commit: OnCommit, facts: Vec<Fact>, now: Now) {
        match on_commit {
            OnCommit::Nothing => {}
            OnCommit::Complete(token, outcome) => {
                let operation = self.spreading.propagation.begin(facts);
                self.out.complete(token, outcome(Ok(operation)));
            }
            OnCommit::Removed { token, ids, force } => {
                for id in ids {
                    let of_it = facts.iter().filter(|fact| fact.id == id).cloned().collect();
                    self.send_rumour(&id, of_it);
                    if force && self.links.want(&id, None).is_some() {
                        self.out.act(Action::Disconnect { id, drain: false });
                    }
                }
                let operation = self.spreading.propagation.begin(facts);
                self.out.complete(token, Outcome::Remove(Ok(operation)));
            }
            OnCommit::Leave { token, force } => self.on_leave_stored(token, force, &facts, now),
            OnCommit::Returned(token, error) => self.out.complete(token, Outcome::Leave(Err(error))),
            OnCommit::Pull(id) => self.pull(&id),
            OnCommit::Uninvited(id, reason) => self.out.emit(Event::InviteRefused { id, reason }),
            OnCommit::Refuse(to, refusal) => self.refuse(&to, refusal),
        }
    }

    /// Fails the write, and returns the error to its caller.
    fn fail(&mut self, on_commit: &OnCommit, error: Unavailable) {
        match *on_commit {
            OnCommit::Complete(token, outcome) => self.out.complete(token, outcome(Err(error))),
            OnCommit::Removed { token, .. } => self.out.complete(token, Outcome::Remove(Err(error.into()))),
            OnCommit::Leave { token, .. } | OnCommit::Returned(token, _) => {
                self.out.complete(token, Outcome::Leave(Err(error.into())));
            }
            OnCommit::Nothing | OnCommit::Pull(_) | OnCommit::Uninvited(..) | OnCommit::Refuse(..) => {}
        }
    }
}

/// The pause after a write that failed.
const RETRY_MS: u64 = 1_000;

/// Local writes that may wait. They come from operators, not from traffic.
const WAITING_MAX: usize = 256;
