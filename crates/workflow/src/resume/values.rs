//! Times, random numbers, and the deadlines that follow from them.
//!
//! The journal does not show how a value flows through the function. So every operation that follows one counts as its user.

use std::collections::BTreeMap;

use super::facts::Operation;
use super::names::{exact, own_name};
use super::{Fate, Planner, Stop};
use crate::format::journal::Sort;

impl<'a> Planner<'a> {
    /// The sleeps until a time, which the function begins again. The fates of effects and signals are known.
    pub(super) fn repeated_deadlines(&self) -> Vec<&'a Operation<'a>> {
        let is_deadline = |sleep: &&Operation<'_>| match sleep.entry.mark.until_ms {
            Some(_) => true,
            // An old entry does not say whether it was for a duration, as that of `timeout` is.
            None => {
                let is_duration =
                    self.stop.failure().is_some_and(|failure| failure.is_timeout_of(own_name(sleep.entry)));
                sleep.entry.mark.taken.is_none() && self.is_race(sleep) && !is_duration
            }
        };
        let begins_again = |sleep: &&Operation<'a>| {
            let is_repeated = |place| self.fate(place) != Fate::Kept;
            let has_raced_repeated =
                || self.facts.all().any(|other| is_repeated(other.place) && other.has_raced(sleep));
            is_repeated(sleep.place)
                || (sleep.is_dropped()
                    && (self.stop.is_termination() || is_repeated(sleep.end) || has_raced_repeated()))
        };
        let sleeps = self
            .facts
            .all()
            .filter(|operation| operation.entry.sort == Sort::Sleep && operation.is_forward());
        sleeps.filter(is_deadline).filter(begins_again).collect()
    }

    pub(super) fn passed_deadlines(&self) -> impl Iterator<Item = &'a Operation<'a>> {
        self.deadlines
            .iter()
            .copied()
            .filter(|sleep| sleep.entry.mark.until_ms.is_none_or(|until_ms| until_ms <= self.now_ms))
    }

    /// Whether its end would drop other operations. Any other sleep only ends at once.
    fn is_race(&self, sleep: &Operation<'_>) -> bool {
        let has_won = self.failures.retried.contains(&sleep.place) && sleep.entry.result.is_ok();
        (has_won || sleep.is_dropped()) && !self.stop.is_termination()
    }

    /// Whether only operations that run again have used this value, and it is obsolete itself.
    pub(super) fn is_obsolete(&self, value: &'a Operation<'a>) -> bool {
        let facts = self.facts;
        // Otherwise an operation without an entry may have used it.
        if matches!(self.stop, Stop::Paused) || self.stop.is_termination() {
            return false;
        }
        let is_for_deadline = value.is_time()
            && self.deadlines.iter().any(|sleep| self.is_race(sleep) && facts.follows(sleep, value));
        let follows_repeated = || {
            let mut earlier =
                self.fates.range(..=value.after).filter_map(|(place, _)| facts.operations.get(place));
            facts.ending.is_some() && earlier.any(|earlier| facts.follows(value, earlier))
        };
        // It may be the reference of a payment that was refunded.
        let is_undone = self.compensation.undone.contains(&value.place);
        let needs_it = |user: &Operation<'_>| match self.fate(user.place) {
            Fate::Kept if user.entry.sort == Sort::Sleep => !user.is_dropped() && !is_for_deadline,
            Fate::Kept => user.entry.sort.is_effect(),
            // A request with the same idempotency key should be the same request.
            Fate::Repeated => user.entry.may_have_effect() && !is_for_deadline && !is_undone,
            Fate::Renewed => false,
        };
        (is_for_deadline || is_undone || follows_repeated()) && !facts.followers(value).any(needs_it)
    }

    /// Asks about a deadline that the run would miss at once, after it has repeated its effects.
    pub(super) fn check_deadlines(&self) -> Result<(), String> {
        for sleep in
            self.passed_deadlines().filter(|sleep| self.is_race(sleep) && !self.choices.repeats(sleep.entry))
        {
            let times = self.facts.all().filter(|value| self.facts.follows(sleep, value) && value.is_time());
            let latest = BTreeMap::from_iter(times.map(|time| (&time.entry.name, time)));
            let kept = latest.values().filter(|time| self.fate(time.place) == Fate::Kept);
            let offer = match kept.max_by_key(|time| time.place) {
                _ if latest.values().any(|time| self.is_repeated(time)) => continue,
                Some(time) => format!("`repeat {}` for a new time, or ", exact(time.entry)),
                None if latest.is_empty() => String::new(),
                None => continue,
            };
            return Err(format!(
                "the deadline `{}` has passed, so the run {} miss it again: give {offer}`repeat {}` to go on regardless",
                sleep.entry.name,
                if sleep.entry.mark.until_ms.is_some() { "would" } else { "may" },
                exact(sleep.entry)
            ));
        }
        Ok(())
    }

    /// An old journal has no trace of a deadline that has lost its race. So this asks about the times that one may follow from.
    pub(super) fn check_old_times(&self) -> Result<(), String> {
        let facts = self.facts;
        if facts.ending.is_some() || matches!(self.stop, Stop::Paused) || self.stop.is_termination() {
            return Ok(());
        }
        let is_used_again =
            |time: &&'a Operation<'a>| facts.followers(time).any(|user| self.fate(user.place) != Fate::Kept);
        let times = facts.all().filter(|value| value.is_time() && value.entry.mark.taken.is_none());
        let latest = BTreeMap::from_iter(times.map(|time| (&time.entry.name, time)));
        let mut open = latest
            .into_values()
            .filter(|time| self.fate(time.place) == Fate::Kept && !self.choices.keeps(time.entry));
        let Some(time) = open.find(is_used_again) else { return Ok(()) };
        Err(format!(
            "the time `{}` may set a deadline that has passed: give `repeat {exact}` for a new time, or `keep {exact}`",
            time.entry.name,
            exact = exact(time.entry)
        ))
    }
}
