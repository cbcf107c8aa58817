//! The clock by which values expire, and how a restarted node verifies it.
//!
//! Expiry times are stored by the node's own clock, and messages carry the remaining TTL. So clocks need not agree, but a clock
//! that was changed while its node was down would expire values early, and anti-entropy would then remove them everywhere. A node
//! that restarts with TTLs therefore asks its peers, which have two ways to answer:
//!
//! - A peer has the same value, and compares the remaining TTLs.
//! - A peer remembers what the node's clock showed before the restart, and knows how much time has passed since.
//!
//! Until then the node expires nothing, and neither sends nor accepts a TTL.

use std::collections::BTreeMap;
use std::time::Duration;

use netcore::NodeId;

use super::exchange::{Pulled, RETRY_AFTER};
use super::machine::Machine;
use super::messages::{Known, Life, Summary};
use super::placement::Holding;
use super::ports::{Action, Notice};
use super::replica::Replica;
use super::siblings::{CopyId, Siblings};
use super::storing::Step;
use crate::key::Key;

#[derive(Debug)]
pub(super) struct ExpiryClock {
    /// Distinguishes the answers to this run from those to an earlier one.
    life: Life,
    /// How far the node's clock is ahead of the time by which stored values expire.
    ahead_ms: i64,
    /// Whether `ahead_ms` is known.
    pub(super) is_checked: bool,
    /// Whether any peer has answered since the start.
    pub(super) is_answered: bool,
    /// How far the expiry clock of each peer is ahead of this node's clock, and whether the peer has corrected it.
    peers_ahead_ms: BTreeMap<NodeId, (i64, bool)>,
    /// The latest pull of each peer and partition that waits for the check.
    deferred: BTreeMap<(NodeId, u16), Pulled>,
}

impl ExpiryClock {
    pub(super) fn new(life: Life, is_checked: bool) -> Self {
        let (peers_ahead_ms, deferred) = (BTreeMap::new(), BTreeMap::new());
        Self { life, ahead_ms: 0, is_checked, is_answered: false, peers_ahead_ms, deferred }
    }

    pub(super) fn defer(&mut self, pull: Pulled) {
        self.deferred.insert((pull.from.clone(), pull.partition), pull);
    }
}

impl<R> Machine<R> {
    /// The time by which stored values expire, for [`change`](super::change). It is that of this node's clock, unless other
    /// replicas report that the clock is wrong.
    #[must_use]
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.now_ms())
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.time_ms(self.now)
    }

    /// Converts a time of the node's clock to expiry time.
    pub(super) fn time_ms(&self, at: Duration) -> u64 {
        milliseconds(at).saturating_add_signed(self.clock.ahead_ms.saturating_neg())
    }

    /// When a stored value expires, by the node's clock.
    pub(super) fn when(&self, expires_ms: u64) -> Duration {
        Duration::from_millis(expires_ms.saturating_add_signed(self.clock.ahead_ms))
    }

    /// Whether this node can compute the remaining TTLs of a partition's values.
    pub(super) fn knows_ttls(&self, partition: u16) -> bool {
        self.clock.is_checked
            || self
                .replicas
                .get(&partition)
                .is_none_or(|replica| replica.container.next_expiry_ms().is_none())
    }

    /// Whether this node can compute when these values of a peer expire.
    pub(super) fn can_time(&self, records: &[(Key, Siblings)]) -> bool {
        let mut values = records.iter().flat_map(|(_, siblings)| &siblings.values);
        self.clock.is_checked || values.all(|sibling| sibling.value.expires_ms == 0)
    }

    /// The last entry of each `Compare`. Its `hash` is the sender's expiry time, `is_behind` says that it was corrected, and
    /// `starting` asks for a check.
    pub(super) fn clock_summary(&self) -> Summary {
        Summary {
            partition: CLOCK,
            holding: Holding::default(),
            id: CopyId::default(),
            hash: self.now_ms(),
            starting: (!self.clock.is_checked).then_some(self.clock.life),
            is_behind: self.clock.ahead_ms != 0,
            lasting: None,
        }
    }

    /// Remembers a peer's clock. If the peer has restarted, it answers how far that clock has jumped instead, and in
    /// `is_first` whether it had been corrected.
    pub(super) fn compare_clock(
        &mut self,
        from: &NodeId,
        (theirs_ms, is_corrected): (u64, bool),
        starting: Option<Life>,
    ) -> Option<Known> {
        let ahead_ms = i64::try_from(i128::from(theirs_ms) - i128::from(milliseconds(self.now))).ok()?;
        let Some(life) = starting else {
            self.clock.peers_ahead_ms.insert(from.clone(), (ahead_ms, is_corrected));
            return None;
        };
        let (before_ms, was_corrected) = *self.clock.peers_ahead_ms.get(from)?;
        let longer_ms = ahead_ms.checked_sub(before_ms);
        Some(Known {
            partition: CLOCK,
            id: CopyId::default(),
            life,
            latest: Some(theirs_ms),
            is_first: was_corrected,
            longer_ms,
        })
    }

    /// A peer has answered. The question's time in transit hides part of a jump, so the round trip is added, and a slow answer is
    /// ignored.
    pub(super) fn clock_compared(&mut self, answer: &Known) {
        let round_trip_ms = answer.latest.map(|asked_ms| self.now_ms().abs_diff(asked_ms));
        let round_trip_ms =
            round_trip_ms.filter(|ms| *ms < TOLERANCE_MS / 2 && answer.life == self.clock.life);
        if let (Some(ahead_ms), Some(round_trip_ms)) = (answer.longer_ms, round_trip_ms) {
            self.check_clock(ahead_ms.saturating_add_unsigned(round_trip_ms), answer.is_first);
        }
    }

    /// A peer reports how far this node's clock is ahead. The first such answer decides.
    ///
    /// A small difference counts only if the run before `was_corrected`. That run stored its TTLs by an estimate, which no clock matches.
    pub(super) fn check_clock(&mut self, ahead_ms: i64, was_corrected: bool) {
        let is_checked = std::mem::replace(&mut self.clock.is_checked, true);
        let has_jumped = ahead_ms.unsigned_abs() > TOLERANCE_MS;
        if !is_checked && (has_jumped || was_corrected) {
            self.clock.ahead_ms = ahead_ms;
            (self.next_expiry, self.next_comparison) = (self.now, self.now);
            self.actions.extend(has_jumped.then_some(Action::Notice(Notice::ClockChanged { ahead_ms })));
        }
    }

    /// Trusts the node's clock if the peers have answered and cannot verify it, or if there are none. A node that reaches no peer
    /// waits.
    pub(super) fn end_clock_check(&mut self) {
        if !self.clock.is_checked && self.replicas.values().all(Replica::is_confirmed) {
            let is_alone = |partition: &u16| {
                self.replica_set(*partition).is_some_and(|replica_set| replica_set.nodes.len() <= 1)
            };
            self.clock.is_checked = self.clock.is_answered || self.replicas.keys().all(is_alone);
        }
        if self.clock.is_checked {
            std::mem::take(&mut self.clock.deferred).into_values().for_each(|pull| self.pulled(pull));
        }
    }

    /// Removes the values that have expired.
    pub(super) fn expire(&mut self) {
        let now_ms = self.now_ms();
        // A batch that fails is retried.
        self.next_expiry = Duration::MAX;
        // They would pile up while the disk has stalled.
        self.waiting.retain(|(_, step)| !matches!(step, Step::Expire));
        for (partition, replica) in &self.replicas {
            let Some(at_ms) = replica.container.next_expiry_ms() else { continue };
            if at_ms <= now_ms && self.clock.is_checked {
                self.waiting.push((*partition, Step::Expire));
            }
            self.next_expiry = self.next_expiry.min(self.when(at_ms).max(self.now + RETRY_AFTER));
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The partition number of the entries about clocks in `Compare` and `Seen`. No partition has it.
pub(super) const CLOCK: u16 = u16::MAX;
/// More than clocks drift, and more than a TTL loses or gains in transit.
const TOLERANCE_MS: u64 = 60_000;
