//! Anti-entropy and hand-off: nodes compare their replicas periodically, and a replica that differs pulls from its peer.

use std::collections::BTreeMap;
use std::time::Duration;

use netcore::NodeId;

use super::clocks::CLOCK;
use super::machine::Machine;
use super::messages::{Known, Life, Message, Piece, Summary};
use super::pages::arrived;
use super::placement::{Holding, ReplicaSet};
use super::ports::{Action, Notice};
use super::record::Dots;
use super::replica::{Pull, Replica};
use super::sources::Report;
use super::storing::Step;
use crate::key::Key;

/// A [`Message::Pull`] and its sender.
#[derive(Debug)]
pub(super) struct Pulled {
    pub(super) from: NodeId,
    pub(super) partition: u16,
    pub(super) life: Life,
    pub(super) seen: Dots,
    pub(super) after: Option<Key>,
}

impl<R> Machine<R> {
    /// Sends the summaries of shared partitions to one peer, or to all.
    pub(super) fn compare(&mut self, with: Option<&NodeId>) {
        let is_meant = |node: &&NodeId| {
            **node != self.me
                && with.is_none_or(|with| with == *node)
                && !self.peers.unreachable.contains(*node)
        };
        let Some(ring) = &self.placement else { return };
        let mut summaries: BTreeMap<NodeId, Vec<Summary>> = BTreeMap::new();
        for (partition, replica) in
            self.replicas.iter().filter(|(partition, _)| !self.is_being_stored(**partition))
        {
            let (container, mut hash) = (&replica.container, None);
            for node in replica.audience(ring).filter(is_meant) {
                summaries.entry(node.clone()).or_default().push(Summary {
                    partition: *partition,
                    holding: replica.set().holding,
                    id: container.id(),
                    // Peers pull a replica that differs.
                    hash: *hash.get_or_insert_with(|| container.hash() ^ u64::from(replica.has_report())),
                    starting: (replica.asks(node) || !self.clock.is_checked).then_some(replica.life),
                    is_behind: container.is_behind(),
                    lasting: (!self.clock.is_checked).then(|| container.ttl_probe(self.now_ms())).flatten(),
                });
            }
        }
        for (node, mut copies) in summaries {
            copies.push(self.clock_summary());
            self.send(&node, Message::Compare { copies });
        }
    }

    /// Replicas are compared more often while some are to be handed off, or to be confirmed.
    pub(super) fn comparison_every(&self) -> Duration {
        let is_settled = self.lacking.is_empty() && self.replicas.values().all(Replica::is_in_set);
        if is_settled { COMPARISON_EVERY } else { COMPARISON_EVERY / 10 }
    }

    /// Brings the next comparison forward, because an operator waits for all replicas to sync.
    pub(crate) fn hurry(&mut self) {
        self.next_comparison = self.next_comparison.min(self.now + COMPARISON_EVERY / 10);
    }

    /// Handles the summaries of a peer.
    pub(super) fn compared(&mut self, from: &NodeId, summaries: &[Summary]) {
        let (mut seen, mut taken) = (Vec::new(), Vec::new());
        let now_ms = self.now_ms();
        for summary in summaries {
            let &Summary { partition, holding, id, hash, starting, is_behind, ref lasting } = summary;
            if partition == CLOCK {
                seen.extend(self.compare_clock(from, (hash, is_behind), starting));
                continue;
            }
            if self.replicas.get(&partition).is_some_and(|replica| replica.container.id() == id) {
                // An operator has copied a table's file from one node to the other. Both would write the same events.
                self.rename(partition);
            }
            // Every summary records a newcomer's id. Otherwise the first one recorded could be that of a replaced disk.
            let is_first =
                self.replicas.get_mut(&partition).is_some_and(|replica| replica.is_first(from, id, holding));
            if let Some(life) = starting {
                let latest = self.latest(partition, id);
                let replica =
                    self.replicas.get_mut(&partition).filter(|_| self.clock.is_checked).zip(lasting.as_ref());
                let longer_ms =
                    replica.and_then(|(replica, value)| replica.container.keeps_longer(value, now_ms));
                seen.push(Known { partition, id, life, latest, is_first, longer_ms });
            }
            let Some(replica) = self.replicas.get_mut(&partition).filter(|replica| replica.is_in_set())
            else {
                continue;
            };
            // A disk that rejects writes completes no pull.
            let needs_report = replica.note_summary(from, summary) && !self.is_refused;
            if needs_report || replica.container.hash() != hash {
                replica.pulls.differs.insert(from.clone());
                self.lacking.insert(partition);
            } else if replica.set().holding == holding {
                let report = Report { id, is_behind, previous: ReplicaSet::default() };
                taken.extend(self.synced_with(partition, from, Some(report)));
            }
        }
        if !seen.is_empty() {
            self.send(from, Message::Seen { copies: seen });
        }
        if !taken.is_empty() {
            self.send(from, Message::Taken { copies: taken });
        }
    }

    /// A peer has answered `Compare` for replicas that have just started or are syncing.
    pub(super) fn confirmed(&mut self, from: &NodeId, copies: &[Known]) {
        copies.iter().filter(|known| known.partition == CLOCK).for_each(|known| self.clock_compared(known));
        for known in copies {
            let replica =
                self.replicas.get_mut(&known.partition).filter(|replica| replica.life == known.life);
            self.clock.is_answered |= replica.is_some();
            let Some(replica) = replica.filter(|replica| replica.container.id() == known.id) else {
                continue;
            };
            if known.latest > Some(replica.container.latest().saturating_add(self.limits.ahead_events)) {
                self.restored(known.partition);
                continue;
            }
            replica.confirm(from, known);
            if let Some(longer_ms) = known.longer_ms {
                self.check_clock(longer_ms, false);
            }
            self.rename_if_doubtful(known.partition);
        }
        self.end_clock_check();
    }

    /// A replica's disk was restored to an older state. With its old id it would write events that peers have seen already.
    fn restored(&mut self, partition: u16) {
        let id = self.new_id();
        let (Some(replica), Some(ring)) = (self.replicas.get_mut(&partition), &self.placement) else {
            return;
        };
        replica.recover(id, ring, self.now);
        self.pulling.remove(&partition);
        self.lacking.insert(partition);
        self.waiting.push((partition, Step::Head));
        self.actions.push(Action::Notice(Notice::Restored { partition }));
    }

    /// Starts the pulls that are due, up to the concurrency limit.
    pub(super) fn pull(&mut self) {
        if self.lacking.is_empty() || self.pulling.len() >= PULLS_MAX {
            return;
        }
        let from_next =
            self.lacking.range(self.next_lacking..).chain(self.lacking.range(..self.next_lacking));
        for partition in from_next.take(PULLS_MAX).copied().collect::<Vec<_>>() {
            self.next_lacking = partition + 1;
            // A silent node may answer again, but must not delay the pulls from others.
            let (is_idle, has_room) = (self.pulling.is_empty(), self.pulling.len() < PULLS_MAX);
            let is_asked = |node: &NodeId| {
                !self.peers.is_silent(node)
                    || (is_idle
                        && !self.peers.unreachable.contains(node)
                        && !self.peers.absent.contains(node))
            };
            if has_room
                && self
                    .replicas
                    .get_mut(&partition)
                    .is_some_and(|replica| replica.begin_pull(self.now, is_asked))
            {
                self.pulling.insert(partition);
                self.ask(partition, None);
            }
        }
    }

    /// Requests the piece that begins after a key, if a pull is in progress.
    fn ask(&mut self, partition: u16, after: Option<Key>) {
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let Some(pull) = &mut replica.pulls.current else { return };
        (pull.asked, pull.after) = (Some(self.now), after.clone());
        let (to, life, seen) = (pull.from.clone(), replica.life, Dots(replica.container.seen().clone()));
        self.send(&to, Message::Pull { partition, life, seen, after });
    }

    /// Answers the pull of a peer. It waits for a batch in flight, whose writes may be acknowledged before the answer arrives.
    pub(super) fn pulled(&mut self, pull: Pulled) {
        if self.is_being_stored(pull.partition) {
            let pulls = &mut self.storing.as_mut().expect("a batch is in flight").pulls;
            // A peer has one pull of a partition at a time, and repeats it while this disk has stalled.
            pulls.retain(|earlier| (&earlier.from, earlier.partition) != (&pull.from, pull.partition));
            return pulls.push(pull);
        }
        if !self.knows_ttls(pull.partition) {
            return self.clock.defer(pull);
        }
        let Pulled { from, partition, life, seen, after } = pull;
        let Some(&ReplicaSet { holding, .. }) = self.replica_set(partition) else { return };
        let piece = self.replicas.get(&partition).map(|replica| Piece {
            now_ms: self.now_ms(),
            former: replica.previous.nodes.to_vec(),
            ..replica.container.piece(&seen.0, after.as_ref(), self.limits.piece_bytes)
        });
        self.send(&from, Message::Piece { partition, life, holding, after, piece });
    }

    /// Handles the answer to a pull.
    pub(super) fn receive_piece(
        &mut self,
        from: NodeId,
        partition: u16,
        holding: Holding,
        after: Option<Key>,
        piece: Option<Piece>,
    ) {
        let (is_agreed, now_ms) = (self.agrees(partition, holding), self.now_ms());
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let is_asked = |pull: &&mut Pull| pull.from == from && pull.after == after && pull.asked.is_some();
        let Some(pull) = replica.pulls.current.as_mut().filter(is_asked) else { return };
        (pull.asked, pull.is_agreed) = (None, pull.is_agreed && is_agreed);
        self.pieces += 1;
        pull.piece = Some(self.pieces);
        let Some(mut piece) = piece else { return self.finish_pull(partition) };
        let latest = replica.container.latest().saturating_add(self.limits.ahead_events);
        if piece.seen.0.latest(&replica.container.id()) > latest {
            return self.restored(partition);
        }
        replica.note_piece(&mut piece);
        let goes_on = piece.until.is_none() || piece.until > after;
        match arrived(std::mem::take(&mut piece.records), piece.seen.0.clock(), piece.now_ms, now_ms) {
            Ok(records) if !self.can_time(&records) => self.stop_pull(partition, RETRY_AFTER),
            Ok(records) if goes_on && records.iter().all(|(key, _)| key.partition() == partition) => {
                self.waiting.push((partition, Step::Sync { number: self.pieces, after, piece, records }));
            }
            _ => {
                self.stop_pull(partition, RETRY_AFTER);
                self.actions.push(Action::Notice(Notice::Malformed { from }));
            }
        }
    }

    /// A piece is stored, or the disk has rejected it. Its pull may have ended meanwhile, and another may have begun.
    pub(super) fn piece_stored(
        &mut self,
        partition: u16,
        number: u64,
        is_stored: bool,
        is_whole: bool,
        until: Option<Key>,
    ) {
        let pull = self.replicas.get(&partition).and_then(|replica| replica.pulls.current.as_ref());
        let is_awaited = pull.is_some_and(|pull| pull.piece == Some(number));
        match until {
            _ if !is_awaited || !self.pulling.contains(&partition) => {}
            // The disk may stay full for long, and each piece would be sent in vain.
            _ if !is_stored => self.stop_pull(partition, COMPARISON_EVERY),
            None if is_whole => self.finish_pull(partition),
            None => self.stop_pull(partition, Duration::ZERO),
            until => self.ask(partition, until),
        }
    }

    fn finish_pull(&mut self, partition: u16) {
        let Some(Replica { pulls, .. }) = self.replicas.get_mut(&partition) else { return };
        let Pull { from, is_agreed, report, .. } =
            pulls.current.take().expect("only a pull in progress finishes");
        self.pulling.remove(&partition);
        pulls.differs.remove(&from);
        if !is_agreed {
            // The source may still acknowledge writes in another replica set, so this is not all of its data.
            self.stop_pull(partition, RETRY_AFTER);
        } else if let Some(taken) = self.synced_with(partition, &from, report) {
            self.send(&from, Message::Taken { copies: vec![taken] });
        }
    }

    /// A replica has all records of a node with the same replica set. Returns the acknowledgement, if that node is handing off.
    fn synced_with(
        &mut self,
        partition: u16,
        with: &NodeId,
        report: Option<Report>,
    ) -> Option<(u16, Holding)> {
        self.replicas.get_mut(&partition)?.mark_synced(with, report);
        self.settle(partition);
        // Former replicas stay until their successors have caught up. So one that is missing has been lost.
        let replica = self.replicas.get(&partition).filter(|replica| !replica.container.is_behind())?;
        (!replica.set().includes(with)).then_some((partition, replica.set().holding))
    }

    /// Checks whether a replica has finished syncing.
    fn settle(&mut self, partition: u16) {
        let (Some(replica), Some(ring)) = (self.replicas.get_mut(&partition), &self.placement) else {
            return;
        };
        if replica.catch_up(self.now, ring, &self.peers, self.limits.silent_after) {
            self.waiting.push((partition, Step::Head));
        }
        if replica.is_settled() {
            self.lacking.remove(&partition);
        }
    }

    /// A new replica acknowledges hand-offs.
    pub(super) fn handed_off(&mut self, from: &NodeId, copies: &[(u16, Holding)]) {
        for (partition, holding) in copies {
            let replica =
                self.replicas.get_mut(partition).filter(|replica| replica.set().holding == *holding);
            if replica.is_some_and(|replica| replica.hand_off_to(from)) {
                self.waiting.push((*partition, Step::Drop));
            }
        }
    }

    /// Times out pulls, confirmations and syncs.
    pub(super) fn end_pulls(&mut self) {
        let now = self.now;
        for node in self.stop_pulls(|pull| pull.asked.is_some_and(|asked| asked + PULL_WITHIN <= now)) {
            self.mark_silent(&node);
        }
        for partition in self.lacking.clone() {
            if self.replicas.get_mut(&partition).is_some_and(|replica| replica.time_out_confirmation(now)) {
                self.rename_if_doubtful(partition);
            }
            self.settle(partition);
        }
    }

    /// Stops some pulls, and returns their sources.
    pub(super) fn stop_pulls(&mut self, is_over: impl Fn(&Pull) -> bool) -> Vec<NodeId> {
        let pull = |partition: &u16| self.replicas[partition].pulls.current.as_ref().expect("it is pulling");
        let over = self.pulling.iter().filter(|partition| is_over(pull(partition)));
        let (partitions, sources): (Vec<u16>, _) =
            over.map(|partition| (*partition, pull(partition).from.clone())).unzip();
        partitions.into_iter().for_each(|partition| self.stop_pull(partition, RETRY_AFTER));
        sources
    }

    fn stop_pull(&mut self, partition: u16, pause: Duration) {
        self.pulling.remove(&partition);
        if let Some(Replica { pulls, .. }) = self.replicas.get_mut(&partition) {
            (pulls.current, pulls.paused_until) = (None, self.now + pause);
        }
    }
}

/// The period of anti-entropy.
const COMPARISON_EVERY: Duration = Duration::from_secs(5);
/// Concurrent pulls. Each piece needs a batch, and many can share one.
const PULLS_MAX: usize = 64;
const PULL_WITHIN: Duration = Duration::from_secs(2);
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);
