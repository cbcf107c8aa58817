//! The branches that lose their races again, because the resume keeps the winners.

use std::collections::BTreeSet;

use super::facts::{Facts, Operation};
use super::names::{FAILED, exact};
use super::{Fate, Planner};

impl<'a> Planner<'a> {
    /// The operations that had ended in a branch that a kept timeout or failure drops, each with that winner. It wins again before they can run.
    fn overtaken(&self) -> impl Iterator<Item = (&'a Operation<'a>, &'a Operation<'a>)> {
        let Facts { ending, operations, .. } = self.facts;
        let races = ending.iter().flat_map(|ending| &ending.overtaken);
        races.filter(|(winner, _)| self.fate(*winner) == Fate::Kept).flat_map(move |(winner, results)| {
            results.iter().filter_map(move |place| operations.get(&place).zip(operations.get(winner)))
        })
    }

    /// Asks before the function goes on without an effect that it has had.
    pub(super) fn check_overtaken(&self) -> Result<(), String> {
        let lost = self.overtaken().find(|(Operation { place, entry, .. }, _)| {
            self.fate(*place) == Fate::Renewed && !entry.has_failed() && !self.choices.keeps(entry)
        });
        let Some((operation, winner)) = lost else { return Ok(()) };
        let (kind, position) =
            if winner.entry.has_failed() { ("failure of", "beside") } else { ("timeout", "around") };
        Err(format!(
            "`{}` would not run again, because the function has gone on from the {kind} `{}` {position} it: \
             give `repeat {FAILED}{}` to repeat both, or `keep {}` to go on without it",
            operation.entry.name,
            winner.entry.name,
            exact(winner.entry),
            exact(operation.entry)
        ))
    }

    /// Whether a sleep may have dropped a child whose later failure stays. If the sleep began again, that failure would win the race.
    /// Only an ending records which timeout has dropped a child.
    pub(super) fn may_have_kept_loser(&self, sleep: &Operation<'_>) -> bool {
        let kept = self.failures.handled.range(sleep.place..).filter(|place| !self.cut.contains(place));
        let mut kept = kept.filter_map(|place| self.facts.operations.get(place));
        self.facts.ending.is_none()
            && kept.any(|child| {
                child.entry.sort.starts_child() && child.has_raced(sleep) && !self.is_repeated(child)
            })
    }

    /// Asks before such a sleep is retried as a timeout.
    pub(super) fn check_reversed(&self) -> Result<(), String> {
        let mut retried = self.failures.retried.iter().filter_map(|place| self.facts.operations.get(place));
        let reversed = retried.find(|sleep| {
            let is_timeout = sleep.entry.sort.is_timer() && sleep.entry.result.is_ok();
            is_timeout && !self.choices.blames(sleep.entry) && self.may_have_kept_loser(sleep)
        });
        let Some(sleep) = reversed else { return Ok(()) };
        let exact = exact(sleep.entry);
        Err(format!(
            "it is not known whether it has handled the timeout `{}`: if so, give `keep {exact}`; otherwise give `repeat {FAILED}{exact}`",
            sleep.entry.name
        ))
    }

    /// Asks before an effect stands that the function no longer reaches. A kept winner does not wait while the losing branch repeats
    /// what has led to that effect.
    pub(super) fn check_stranded(&self) -> Result<(), String> {
        let facts = self.facts;
        let races = facts.ending.iter().flat_map(|ending| &ending.lost_branches);
        for (winner, results) in races.filter(|(winner, _)| self.fate(*winner) == Fate::Kept) {
            let branch = || results.iter().filter_map(|place| facts.operations.get(&place));
            let voided = Vec::from_iter(branch().filter(|earlier| self.fate(earlier.place) != Fate::Kept));
            if voided.is_empty() {
                continue;
            }
            let dropped = facts.all().filter(|loser| loser.is_dropped() && loser.end == *winner);
            for effect in branch().chain(dropped).filter(|effect| effect.stands) {
                if self.fate(effect.place) == Fate::Renewed || self.choices.keeps(effect.entry) {
                    continue;
                }
                let Some(earlier) = voided.iter().find(|earlier| facts.follows(effect, earlier)) else {
                    continue;
                };
                return Err(format!(
                    "the effect of `{}` may be left behind, because `{}` ends its branch before `{}` has run again: \
                     give `keep {}` to leave that effect as it is",
                    effect.entry.name,
                    facts.history.entries()[*winner].name,
                    earlier.entry.name,
                    exact(effect.entry)
                ));
            }
        }
        Ok(())
    }

    /// The places of the operations that a kept timeout drops before they run.
    pub(super) fn timed_out(&self) -> BTreeSet<usize> {
        let is_kept_timeout = |place| {
            self.facts.ending.is_some_and(|ending| ending.timeouts.binary_search(&place).is_ok())
                && self.fate(place) == Fate::Kept
        };
        let dropped =
            self.facts.all().filter(|operation| operation.is_dropped() && is_kept_timeout(operation.end));
        dropped
            .chain(self.overtaken().map(|(operation, _)| operation))
            .map(|operation| operation.place)
            .collect()
    }
}
