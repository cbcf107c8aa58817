//! Times, random numbers, and the deadlines that follow from them.
//!
//! The journal does not show how a value flows through the function. So every operation that follows one counts as its user.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Operation;
use super::names::{exact, own_name};
use super::{Fate, Planner, Stop};
use crate::format::rewind::IMMINENT_MS;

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
        let sleeps =
            self.facts.all().filter(|operation| operation.entry.sort.is_timer() && operation.is_forward());
        sleeps.filter(is_deadline).filter(begins_again).collect()
    }

    /// The deadline of a race counts as soon as it is imminent, so that a dry run names one that passes before the resume.
    pub(super) fn passed_deadlines(&self) -> impl Iterator<Item = &'a Operation<'a>> {
        self.deadlines.iter().copied().filter(|sleep| {
            let margin_ms = if self.is_race(sleep) { IMMINENT_MS } else { 0 };
            sleep.entry.mark.until_ms.is_none_or(|until_ms| until_ms <= self.now_ms + margin_ms)
        })
    }

    /// Whether a sleep has ended just after losing a race that may begin again. Its result would then win at once.
    pub(super) fn is_late(&self, sleep: usize) -> bool {
        self.facts.ending.is_some_and(|ending| ending.late_sleeps.binary_search(&sleep).is_ok())
            && self.fates.range(..sleep).next().is_some()
    }

    /// Without an ending, any sleep may be a timeout. If its race began again, the other branch could join an effect that stays.
    pub(super) fn may_have_fallback(&self, sleep: &'a Operation<'a>) -> bool {
        let stays = |later: &Operation<'_>| later.stands && !self.compensation.actions.contains(&later.place);
        self.facts.ending.is_none() && self.facts.followers(sleep).any(stays)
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
        let is_for_deadline = value.entry.is_time()
            && self.deadlines.iter().any(|sleep| self.is_race(sleep) && facts.follows(sleep, value));
        let is_nearest = |sleep: &&Operation<'_>| {
            self.times_before(sleep).last().is_some_and(|time| time.place == value.place)
        };
        let sets_deadline = is_for_deadline
            && self.deadlines.iter().any(|sleep| {
                sleep.entry.mark.time.map_or_else(|| is_nearest(sleep), |time| time == value.place)
            });
        let follows_repeated = || {
            let mut earlier =
                self.fates.range(..=value.after).filter_map(|(place, _)| facts.operations.get(place));
            facts.ending.is_some() && earlier.any(|earlier| facts.follows(value, earlier))
        };
        // It may be the reference of a payment that was refunded.
        let is_undone = self.compensation.undone.contains(&value.place);
        let needs_it = |user: &Operation<'_>| match self.fate(user.place) {
            Fate::Kept if user.entry.sort.is_timer() => !user.is_dropped() && !is_for_deadline,
            Fate::Kept => user.entry.sort.is_effect(),
            // A request with the same idempotency key should be the same request.
            Fate::Repeated => user.entry.may_have_effect() && !sets_deadline && !is_undone,
            Fate::Renewed => false,
        };
        (is_for_deadline || is_undone || follows_repeated()) && !facts.followers(value).any(needs_it)
    }

    /// Asks about a deadline that the run would miss, after it has repeated its effects.
    pub(super) fn check_deadlines(&self) -> Result<(), String> {
        let is_kept = |time: &&Operation<'_>| self.fate(time.place) == Fate::Kept;
        for sleep in
            self.deadlines.iter().filter(|sleep| self.is_race(sleep) && !self.choices.repeats(sleep.entry))
        {
            let times = self.times_before(sleep);
            let (state, verb) =
                match sleep.entry.mark.until_ms.map(|until_ms| until_ms.saturating_sub(self.now_ms)) {
                    None => ("has passed", "may"),
                    Some(0) => ("has passed", "would"),
                    Some(..IMMINENT_MS) if times.iter().any(is_kept) => ("is about to pass", "may"),
                    Some(_) => continue,
                };
            // A new time for an earlier deadline is no answer for this one.
            let offer = match times.iter().copied().rfind(|time| is_kept(time) || self.is_repeated(time)) {
                Some(time) if is_kept(&time) => format!("`repeat {}` for a new time, or ", exact(time.entry)),
                None if times.is_empty() => String::new(),
                _ => continue,
            };
            return Err(format!(
                "the deadline `{}` {state}, so the run {verb} miss it again: give {offer}`repeat {}` to go on regardless",
                sleep.entry.name,
                exact(sleep.entry)
            ));
        }
        Ok(())
    }

    /// The names of the deadlines that the run may miss. The replay checks all others.
    pub(super) fn waived_deadlines(&self) -> Option<BTreeSet<String>> {
        let waived =
            self.deadlines.iter().filter(|sleep| !self.is_race(sleep) || self.choices.repeats(sleep.entry));
        let mut names = BTreeSet::from_iter(waived.map(|sleep| sleep.entry.name.clone()));
        if let (Stop::Paused, Some((_, earlier))) = (self.stop, self.facts.history.waived_deadlines()) {
            names.extend(earlier.iter().cloned());
        }
        (!self.stop.is_termination()).then_some(names)
    }

    /// The times that a deadline may follow from: one of each name, and the nearest last.
    fn times_before(&self, sleep: &Operation<'_>) -> Vec<&'a Operation<'a>> {
        let facts = self.facts;
        let order = |time: &&Operation<'_>| (Some(time.place) == sleep.entry.mark.time, time.place);
        let mut times =
            Vec::from_iter(facts.all().filter(|value| value.entry.is_time() && facts.follows(sleep, value)));
        times.sort_by_key(order);
        let nearest = BTreeMap::from_iter(times.iter().map(|time| (&time.entry.name, time.place)));
        times.retain(|time| nearest[&time.entry.name] == time.place);
        times
    }

    /// An old journal has no trace of a deadline that has lost its race. So this asks about the times that one may follow from.
    pub(super) fn check_old_times(&self) -> Result<(), String> {
        let facts = self.facts;
        if facts.ending.is_some() || matches!(self.stop, Stop::Paused) || self.stop.is_termination() {
            return Ok(());
        }
        let is_used_again =
            |time: &&'a Operation<'a>| facts.followers(time).any(|user| self.fate(user.place) != Fate::Kept);
        // A run that has failed lacks its ending also if that was too large.
        let lacks_facts =
            |time: &Operation<'_>| time.entry.mark.taken.is_none() || self.stop.failure().is_some();
        let times = facts.all().filter(|value| value.entry.is_time() && lacks_facts(value));
        let mut open =
            times.filter(|time| self.fate(time.place) == Fate::Kept && !self.choices.keeps(time.entry));
        let Some(time) = open.find(is_used_again) else { return Ok(()) };
        Err(format!(
            "the time `{}` may set a deadline that has passed: give `repeat {exact}` for a new time, or `keep {exact}`",
            time.entry.name,
            exact = exact(time.entry)
        ))
    }
}
