//! What the story has observed, and what is promised about that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clusterluck::workflow::Status;

use super::service::RETENTION;

#[derive(Debug, Default)]
pub struct Observed {
    /// The turns that have returned `Ok`.
    pub acknowledged: BTreeSet<u64>,
    /// The turns that were to return `Err`, or were not executed.
    pub refused: BTreeSet<u64>,
    pub tallies: Tallies,
    pub restored: Vec<Restored>,
    pub consumed: BTreeSet<u64>,
    /// The sum of `missed` in the consumer's batches. A batch may come twice.
    pub reported_missed: u64,
    /// By run, the last round whose step has begun.
    pub rounds: BTreeMap<String, u64>,
    pub terminated: BTreeMap<String, Terminated>,
    /// For runs that are gone, the true time from their start until that was seen.
    pub lifetimes: Vec<Duration>,
    /// The runs that have outlived their retention.
    pub kept: Vec<String>,
    pub schedule: Schedule,
    pub garbage: Garbage,
}

/// The rows that wait for their deletion on one node.
#[derive(Debug, Default)]
pub struct Garbage {
    /// The most that the callers can write with one call each.
    pub round_rows: u64,
    pub most_rows: u64,
    pub rows_in_the_end: u64,
    /// The turns that have missed a row of their cart.
    pub torn_carts: u64,
}

/// The ids in all tallies, and in their mirrors.
#[derive(Debug, Default)]
pub struct Tallies {
    pub ids: Vec<u64>,
    pub mirrored: Vec<u64>,
}

#[derive(Debug)]
pub struct Restored {
    /// Before the backup began.
    pub acknowledged: BTreeSet<u64>,
    pub tallies: Tallies,
}

#[derive(Debug)]
pub struct Terminated {
    /// The length of its journal just after `terminate` had returned.
    pub entries: u64,
    /// Its status and that length at the audit.
    pub last: Option<(Status, u64)>,
}

/// How many runs the schedule had started at three moments.
#[derive(Debug, Default)]
pub struct Schedule {
    pub when_settled: usize,
    pub when_cancelled: usize,
    pub in_the_end: usize,
    /// Its age at the cancellation, if the clocks were true.
    pub age: Option<Duration>,
}

impl Observed {
    /// The error is the promise that is broken.
    pub fn check(&self) -> Result<(), &'static str> {
        let ids = self.check_tallies(&self.tallies, &self.acknowledged)?;
        for Restored { acknowledged, tallies } in &self.restored {
            require(
                self.check_tallies(tallies, acknowledged)?.is_subset(&ids),
                "a backup has only committed turns",
            )?;
        }
        require(self.consumed.is_subset(&ids), "a consumer gets only committed events")?;
        let missed = ids.difference(&self.consumed).count() as u64;
        require(missed <= self.reported_missed, "a batch reports how many events the consumer has missed")?;

        for (key, Terminated { entries, last }) in &self.terminated {
            require(*last == Some((Status::Terminated, *entries)), "a terminated run stays as it is")?;
            // The input, and a step and a sleep for each earlier round, precede the step of a round.
            let is_early = |round: &u64| 2 * round - 1 <= *entries;
            require(self.rounds.get(key).is_none_or(is_early), "a terminated run begins no further step")?;
        }
        require(self.lifetimes.iter().all(|life| *life >= RETENTION), "a run is kept for its retention")?;
        require(self.kept.is_empty(), "a run is deleted after its retention")?;

        let Garbage { round_rows, most_rows, rows_in_the_end, torn_carts } = self.garbage;
        require(most_rows <= BACKLOG_ROWS + BACKLOG_ROUNDS * round_rows, "the backlog is bounded")?;
        require(rows_in_the_end == 0, "all garbage is deleted in the end")?;
        require(torn_carts == 0, "the clean-up deletes only garbage")?;

        let Schedule { when_settled, when_cancelled, in_the_end, age } = self.schedule;
        require(when_settled < when_cancelled, "a schedule outlasts the faults")?;
        require(when_cancelled == in_the_end, "a cancelled schedule starts no run")?;
        let periods = age.map_or(u128::MAX, |age| age.as_millis() / PERIOD.as_millis());
        require(in_the_end as u128 <= periods, "a schedule starts one run for each period")
    }

    fn check_tallies(
        &self,
        tallies: &Tallies,
        acknowledged: &BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>, &'static str> {
        let ids: BTreeSet<u64> = tallies.ids.iter().copied().collect();
        require(ids.len() == tallies.ids.len(), "a turn takes effect once")?;
        require(acknowledged.is_subset(&ids), "an acknowledged turn is stored")?;
        require(ids.is_disjoint(&self.refused), "a refused turn changes nothing")?;
        require(tallies.mirrored == tallies.ids, "each message arrives once and in order")?;
        Ok(ids)
    }
}

fn require(holds: bool, promise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(promise) }
}

/// A leader admits a round while a step commits, and one more while its debt is small. So does each of its successors.
const BACKLOG_ROUNDS: u64 = 8;
/// For the journals of expired runs, and the 16 rows that writers may add to each of up to six shards before they wait.
const BACKLOG_ROWS: u64 = 128;
pub(super) const KEYS: u64 = 4;
pub(super) const PERIOD: Duration = Duration::from_secs(2);
