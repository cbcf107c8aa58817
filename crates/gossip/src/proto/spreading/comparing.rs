//! Anti-entropy: two nodes compare hashes and then digests, and send the missing records.

use netcore::NodeId;
use serde::Serialize;

use crate::event::Event;
use crate::message::{Delta, Message, Snapshot, SyncHash};
use crate::proto::machine::Machine;
use crate::proto::ports::Now;
use crate::proto::roster::{Context, Digest, Floor, Record};
use crate::proto::rules::Rule;

impl Machine {
    /// Compares with the partner that was just probed, or a random one, and invites a random member that has not joined yet.
    pub(crate) fn compare_with_someone(&mut self, probed: Option<&NodeId>, now: Now) {
        if self.ring().is_none() {
            return;
        }
        self.notify_removed(now);
        let partners = self.links.partners();
        let probed = probed.filter(|id| partners.binary_search(id).is_ok());
        if let Some(partner) = probed.or_else(|| self.random.pick(partners)).cloned() {
            self.compare_with(&partner, now);
            self.send_acknowledged_when_due(&partner, now);
        }
        if let Some(newcomer) = self.random.pick(self.links.joining()).cloned() {
            self.invite(&newcomer);
        }
    }

    /// Starts a comparison. A node that is quiet only asks for what it lacks.
    pub(crate) fn compare_with(&mut self, to: &NodeId, now: Now) {
        if self.spreading.is_quiet(now) {
            return self.pull(to);
        }
        let (seen, live) = (self.roster.seen_hash(), self.roster.live_hash());
        let durable = self.writer.durable();
        self.send(to, &Message::SyncHash(SyncHash { seen, live, durable }));
    }

    /// Asks for what is missing here.
    pub(crate) fn pull(&mut self, from: &NodeId) {
        let digest = self.roster.digest();
        self.send(from, &Message::Digest(digest));
    }

    /// Requests missing data in response to a frame, at most once per anti-entropy interval. Otherwise two nodes that cannot
    /// merge would loop at link speed.
    pub(crate) fn pull_in_return(&mut self, from: &NodeId) {
        if self.spreading.pulled.insert(from.clone()) {
            self.pull(from);
        }
    }

    pub(crate) fn on_hash(&mut self, from: &NodeId, theirs: SyncHash, now: Now) {
        let (seen, live) = (self.roster.seen_hash(), self.roster.live_hash());
        let is_durable = self.keeps(Rule::AcknowledgementIsDurable);
        self.on_durable(from, if is_durable { theirs.durable } else { theirs.seen });
        if theirs.seen != seen {
            self.links.disagrees(from);
            self.answer_difference(from, now);
        } else if theirs.live != live && self.keeps(Rule::DivergenceIsHealed) {
            self.out.stats.divergences += 1;
            let everything = self.snapshot();
            self.send(from, &Message::Snapshot(everything));
        } else {
            self.spreading.stop_listening(now);
            self.on_agreement(from);
        }
    }

    /// Handles a differing roster. The member has probably missed the active rumours, which cost a tenth of a digest exchange
    /// to send. The next round repairs any other difference.
    fn answer_difference(&mut self, from: &NodeId, now: Now) {
        let unsent =
            if self.spreading.is_quiet(now) { Vec::new() } else { self.spreading.rumours.unsent(from) };
        if !unsent.is_empty() {
            self.send_rumour(from, unsent);
        } else if self.spreading.pulls.take(now.mono_ms) {
            self.pull(from);
        }
    }

    /// A member has exactly the roster that is here. Emits [`Event::Converged`] if it was the last of them.
    fn on_agreement(&mut self, from: &NodeId) {
        self.liveness.outages.agreed(from);
        // In a large ring the members are only listed once all partners agree.
        if self.links.agrees(from) {
            let others = self.others();
            if !others.is_empty() && self.links.have_agreed(&others) {
                self.out.emit(Event::Converged { members: others.len() + 1 });
            }
        }
    }

    pub(crate) fn on_digest(&mut self, from: &NodeId, theirs: &Digest) {
        let (has_news, lacks) = (self.roster.has_news_for(theirs), self.roster.lacks(theirs));
        if has_news {
            let floors = self.roster.floors_for(&theirs.context);
            let (floors, records, is_all) = self.fit(floors, self.roster.records_for(theirs));
            let retired = self.roster.retired_for(&theirs.context).collect();
            let is_known = self.roster.get(from).is_some_and(|entry| entry.own().is_some());
            self.out.stats.below_floor += u64::from(!floors.is_empty() && is_known);
            let is_complete = is_all || !self.keeps(Rule::DeltaIsComplete);
            let upto = is_complete.then(|| self.roster.context().clone());
            let base = theirs.context.clone();
            self.send(from, &Message::Delta(Delta { base, records, floors, retired, upto }));
        }
        if lacks {
            self.pull_in_return(from);
        } else if !has_news {
            // An empty delta ends the exchange. A hash that still differed would start it again, without end.
            let (base, upto) = (theirs.context.clone(), Some(self.roster.context().clone()));
            let (records, floors, retired) = Default::default();
            self.send(from, &Message::Delta(Delta { base, records, floors, retired, upto }));
        }
    }

    pub(crate) fn snapshot(&self) -> Snapshot {
        let records = self.roster.iter().map(|(_, entry)| entry.record());
        let (floors, records, is_all) = self.fit(self.roster.floors().map(AsRef::as_ref), records);
        Snapshot { records, floors, context: is_all.then(|| self.roster.context().clone()) }
    }

    /// As much of this as fits a frame, and whether that is all. The own record of this node goes first, because a receiver
    /// that does not know it merges nothing else.
    pub(super) fn fit<'a>(
        &self,
        floors: impl Iterator<Item = &'a Floor>,
        records: impl Iterator<Item = &'a Record>,
    ) -> (Vec<Floor>, Vec<Record>, bool) {
        let mut room = Room::of(self.settings.frame_bytes_max);
        let (own, others): (Vec<_>, Vec<_>) = records.partition(|record| record.id == self.settings.id);
        let mut records = room.fit(own.into_iter());
        let floors = room.fit(floors);
        records.extend(room.fit(others.into_iter()));
        (floors, records, !room.is_full)
    }
}

// Incoming messages.
impl Machine {
    pub(crate) fn on_delta(&mut self, from: &NodeId, delta: Delta, now: Now) {
        let Delta { base, records, floors, retired, upto } = delta;
        let has_new_floors = self.merge_floors(from, &floors, now);
        let merged = self.merge_records(from, &records, now);
        let is_base_here = self.roster.has_seen(&base) || !self.keeps(Rule::BaseIsCovered);
        let is_all = upto.is_some() && merged.is_whole && is_base_here;
        self.retire(from, &retired, is_all, now);
        match upto {
            Some(upto) => {
                if is_all {
                    self.complete_exchange(&upto, now);
                }
                self.send_retired(from, upto);
            }
            // The rest did not fit. Without news, asking again would bring the same.
            None if merged.has_news || has_new_floors => self.pull(from),
            None => {}
        }
    }

    /// Sends a node the retired actors that it still counts.
    fn send_retired(&mut self, to: &NodeId, counted: Context) {
        let retired: Vec<_> = self.roster.retired_for(&counted).collect();
        if !retired.is_empty() {
            let delta = Delta { base: counted, records: Vec::new(), floors: Vec::new(), retired, upto: None };
            self.send(to, &Message::Delta(delta));
        }
    }

    pub(crate) fn on_snapshot(&mut self, from: &NodeId, snapshot: Snapshot, now: Now) {
        let has_new_floors = self.merge_floors(from, &snapshot.floors, now);
        let merged = self.merge_records(from, &snapshot.records, now);
        match snapshot.context {
            Some(context) if merged.is_whole => {
                self.drop_replaced(from, &snapshot.records, &context, now);
                self.complete_exchange(&context, now);
                self.send_retired(from, context);
            }
            None if merged.has_news || has_new_floors => self.pull(from),
            Some(_) | None => {}
        }
    }

    /// Every event in `upto` has been merged, or was replaced by one that has.
    fn complete_exchange(&mut self, upto: &Context, now: Now) {
        self.roster.join(upto);
        self.spreading.stop_listening(now);
    }
}

/// The room in one frame.
struct Room {
    bytes: usize,
    is_full: bool,
}

impl Room {
    fn of(bytes: usize) -> Self {
        Self { bytes, is_full: false }
    }

    /// As many of these as fit.
    fn fit<'a, T: Clone + Serialize + 'a>(&mut self, items: impl Iterator<Item = &'a T>) -> Vec<T> {
        let fits = |item: &&T| {
            let size = postcard::serialized_size(*item).unwrap_or(usize::MAX);
            self.is_full |= size > self.bytes;
            self.bytes = self.bytes.saturating_sub(size);
            !self.is_full
        };
        items.take_while(fits).cloned().collect()
    }
}

/// A token bucket for work that is costly if a whole ring does it simultaneously: a burst of [`AT_ONCE`], and one more every
/// [`REGAINED_MS`].
#[derive(Debug, Default)]
pub(crate) struct TokenBucket {
    used: u64,
    since_ms: u64,
}

impl TokenBucket {
    /// Takes a token, if there is one.
    pub(crate) fn take(&mut self, now_ms: u64) -> bool {
        let regained = now_ms.saturating_sub(self.since_ms) / REGAINED_MS;
        self.used = self.used.saturating_sub(regained);
        self.since_ms = if self.used == 0 { now_ms } else { self.since_ms + regained * REGAINED_MS };
        let is_left = self.used < AT_ONCE;
        self.used += u64::from(is_left);
        is_left
    }
}

/// A quiet ring comes nowhere near this: a node is compared with about once a second.
const AT_ONCE: u64 = 8;

/// The time until one token is back.
const REGAINED_MS: u64 = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_at_once_and_then_one_every_so_often() {
        let mut bucket = TokenBucket::default();
        let taken =
            |bucket: &mut TokenBucket, now_ms| (0..100).filter(|_| bucket.take(now_ms)).count() as u64;
        assert_eq!(taken(&mut bucket, 5), AT_ONCE);
        assert_eq!(taken(&mut bucket, 5 + REGAINED_MS - 1), 0);
        assert_eq!(taken(&mut bucket, 5 + REGAINED_MS), 1);
        assert_eq!(taken(&mut bucket, 5 + 4 * REGAINED_MS), 3);
        assert_eq!(taken(&mut bucket, 1_000_000), AT_ONCE);
    }
}
