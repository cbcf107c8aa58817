//! The checker of plain keys: it records every write, and checks every quorum read.
//!
//! It makes three exceptions, all stated in the guide and counted in the [`Report`](super::Report):
//!
//! - During rebalancing a request may miss a write. [`Rebalancing`] says exactly when.
//! - After a removal that is unfinished or failed, a removal of the whole row may skip that field until the replicas have synced.
//! - A node that starts with a wrong clock, while all other replicas restart too, expires the values with a TTL that it had.

use std::collections::{BTreeMap, BTreeSet};

use super::rebalancing::{Origin, Rebalancing};
use crate::key::Key;

/// A value, by the number of the write that made it.
pub(super) type ValueId = u32;

/// A violation of a safety or liveness property.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {what}")]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// What happened.
    pub what: String,
}

/// A write of one key.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) key: Key,
    /// `None` for a removal.
    pub(super) value: Option<ValueId>,
    pub(super) replaces: Replaces,
    pub(super) origin: Origin,
    /// When its coordinator answered or died.
    pub(super) ended_us: Option<u64>,
    /// When the value expires at the earliest.
    pub(super) expires_us: Option<u64>,
    pub(super) outcome: Outcome,
}

/// The values that a write replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Replaces {
    /// The values that its client had read.
    Read(BTreeSet<ValueId>),
    /// The values that its coordinator finds at a quorum.
    Quorum,
    /// The same, for a field that is removed with its row. The request does not name the field.
    WithRow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// In flight, or failed in a way that may have left it on a replica.
    Unsure,
    /// Acknowledged by one replica, which is all that its client asked for.
    OnOneReplica,
    /// Acknowledged by a quorum.
    Acknowledged,
    /// Rejected without any effect.
    Refused,
}

/// A quorum read and its result.
pub(super) struct Read<'a> {
    pub(super) key: &'a Key,
    pub(super) values: &'a BTreeSet<ValueId>,
    pub(super) origin: Origin,
    pub(super) ended_us: u64,
    /// Whether all faults had ended, and all replicas were equal, before it began.
    pub(super) is_final: bool,
}

/// How often each exception was needed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Excused {
    /// Reads that missed a write during rebalancing.
    pub(super) stale_reads: u64,
    /// Values that outlived a later write, which missed them during rebalancing.
    pub(super) survivors: BTreeSet<ValueId>,
    /// Values that were read after their row was removed.
    pub(super) skipped_fields: BTreeSet<ValueId>,
    /// Values that expired early by a wrong clock.
    pub(super) expired_early: BTreeSet<ValueId>,
}

#[derive(Default)]
pub(super) struct Oracle {
    pub(super) writes: Vec<Write>,
    pub(super) rebalancing: Rebalancing,
    /// When a replica of each partition last lost its disk, and with it the writes that only this replica had.
    pub(super) lost_disks: BTreeMap<u16, u64>,
    /// The starts with a wrong clock that their nodes could not detect: the time of each, by run.
    pub(super) wrong_clocks: BTreeMap<u64, u64>,
    pub(super) excused: Excused,
    /// The first violation.
    pub(super) found: Option<String>,
}

impl Oracle {
    pub(super) fn violated(&mut self, what: String) {
        self.found.get_or_insert(what);
    }

    pub(super) fn read(&mut self, read: &Read<'_>) {
        match self.judge(read) {
            Ok(excused) => {
                self.excused.stale_reads += excused.stale_reads;
                self.excused.survivors.extend(excused.survivors);
                self.excused.skipped_fields.extend(excused.skipped_fields);
                self.excused.expired_early.extend(excused.expired_early);
            }
            Err(what) => self.violated(format!("{} {what}", read.key)),
        }
    }

    fn judge(&self, read: &Read<'_>) -> Result<Excused, String> {
        let writes: Vec<&Write> = self.writes.iter().filter(|write| write.key == *read.key).collect();
        let mut excused = Excused::default();
        for value in read.values {
            let write = writes.iter().find(|write| write.value == Some(*value));
            let write = write.ok_or_else(|| format!("has {value}, which nobody wrote"))?;
            self.judge_present(read, (*value, write), &writes, &mut excused)?;
        }
        let may_expire_early = |write: &Write| {
            write.expires_us.is_some()
                && self.wrong_clocks.values().any(|start_us| write.origin.begun_us < *start_us)
        };
        let unexplained_by_clocks = unexplained(read, &writes, may_expire_early);
        let may_be_lost_with_disk = |Origin { partition, begun_us, .. }| {
            self.lost_disks.get(&partition).is_some_and(|lost_us| begun_us <= *lost_us)
        };
        for write in unexplained(read, &writes, |_| false) {
            let is_promised = write.is_acknowledged_before(read.origin.begun_us)
                || (write.outcome == Outcome::OnOneReplica
                    && read.is_final
                    && !may_be_lost_with_disk(write.origin));
            if !is_promised {
                continue;
            }
            if unexplained_by_clocks.iter().all(|other| other.value != write.value) {
                excused.expired_early.extend(write.value);
                continue;
            }
            if !self.rebalancing.may_miss(read.origin, write.origin) {
                return Err(format!("has {:?}, and lacks {write:?}", read.values));
            }
            excused.stale_reads = 1;
        }
        Ok(excused)
    }

    /// A value that was read must not be rejected, expired or replaced.
    fn judge_present(
        &self,
        read: &Read<'_>,
        (value, write): (ValueId, &Write),
        writes: &[&Write],
        excused: &mut Excused,
    ) -> Result<(), String> {
        if write.outcome == Outcome::Refused {
            return Err(format!("has the value of a refused write: {write:?}"));
        }
        if write.expires_us.is_some_and(|at_us| at_us + EXPIRES_WITHIN_US < read.origin.begun_us) {
            return Err(format!("has an expired value: {write:?}"));
        }
        let is_later =
            |later: &&&Write| later.is_acknowledged_before(read.origin.begun_us) && later.must_replace(write);
        for later in writes.iter().filter(is_later) {
            let reads_first = !matches!(later.replaces, Replaces::Read(_));
            // A replica that has removed the field alone, and one that never had it, both report nothing about it.
            let is_half_removed = || {
                let is_other = |other: &&&Write| other.value.is_none() && !std::ptr::eq(**other, *later);
                let began_before = |other: &Write| Some(other.origin.begun_us) <= later.ended_us;
                let is_open = |other: &Write| !other.is_acknowledged_before(later.origin.begun_us);
                writes
                    .iter()
                    .filter(is_other)
                    .any(|other| began_before(other) && is_open(other) && other.may_replace(write))
            };
            if later.replaces == Replaces::WithRow && !read.is_final && is_half_removed() {
                excused.skipped_fields.insert(value);
            } else if self.rebalancing.may_miss(read.origin, later.origin) {
                excused.stale_reads = 1;
            } else if reads_first && self.rebalancing.may_miss(later.origin, write.origin) {
                excused.survivors.insert(value);
            } else {
                return Err(format!("has the value of {write:?} again, replaced by {later:?}"));
            }
        }
        Ok(())
    }
}

/// The writes whose values a read lacks without a reason.
///
/// A value may be absent if it has expired, or if a chain of replacing writes leads from it to a removal, to an expired value or
/// to a value that was read. So two concurrent writes cannot excuse each other.
fn unexplained<'a>(
    read: &Read<'_>,
    writes: &[&'a Write],
    is_expired: impl Fn(&Write) -> bool,
) -> Vec<&'a Write> {
    let ends_chain = |write: &&Write| {
        write.value.is_none_or(|value| read.values.contains(&value))
            || write.expires_us.is_some_and(|at_us| at_us <= read.ended_us)
            || is_expired(write)
    };
    let (mut explained, mut open): (Vec<&Write>, Vec<&Write>) = writes.iter().copied().partition(ends_chain);
    while let Some(later) = explained.pop() {
        explained.extend(open.extract_if(.., |write| later.may_replace(write)));
    }
    open
}

impl Write {
    fn is_acknowledged_before(&self, us: u64) -> bool {
        self.outcome == Outcome::Acknowledged && self.ended_us.is_some_and(|ended_us| ended_us < us)
    }

    /// Whether it can have replaced the value of `other`. It cannot if it ended before `other` began.
    fn may_replace(&self, other: &Self) -> bool {
        self.outcome != Outcome::Refused
            && match &self.replaces {
                Replaces::Read(values) => other.value.is_some_and(|value| values.contains(&value)),
                Replaces::Quorum | Replaces::WithRow => {
                    self.ended_us.is_none_or(|ended_us| other.origin.begun_us <= ended_us)
                }
            }
    }

    /// Whether it promises to replace the value of `other`, once it is acknowledged.
    fn must_replace(&self, other: &Self) -> bool {
        match &self.replaces {
            Replaces::Read(values) => other.value.is_some_and(|value| values.contains(&value)),
            Replaces::Quorum | Replaces::WithRow => other.is_acknowledged_before(self.origin.begun_us),
        }
    }
}

/// Messages carry a value's remaining TTL, so the delay of each message adds to it.
const EXPIRES_WITHIN_US: u64 = 2_000_000;

#[cfg(test)]
mod tests;
