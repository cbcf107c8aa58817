//! Which signals may answer an operation that runs again, such as the confirmation of a payment that was refunded.
//!
//! Only its sender knows what a signal answers. So the operator decides for each one that the function had not read when that
//! operation began, whether or not it was read later.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::Operation;
use super::names::{SIGNAL, exact, own_name};
use super::{Fate, Planner, Stop};
use crate::format::journal::Entry;

#[derive(Default)]
pub(super) struct Signals<'a> {
    /// The first place of a signal that may answer an operation which runs again, and the name of that operation.
    doubtful_from: Option<(usize, &'a str)>,
    /// The names of the operations. A signal that shares one needs its prefix.
    operations: BTreeSet<&'a str>,
    /// The places of results and signals that the function had certainly taken before each of those operations.
    taken: BTreeSet<usize>,
    /// By place, the number that the operator types. Discarded signals count, so an answer keeps its meaning.
    numbers: BTreeMap<usize, u64>,
    /// By place, those that may be the fallback of a failure which is retried, with that failure.
    fallbacks: BTreeMap<usize, &'a Entry>,
    /// The names of those that the operator has kept.
    pub(super) kept: Vec<&'a str>,
}

impl<'a> Planner<'a> {
    /// The fates of the effects are known.
    pub(super) fn prepare_signals(&mut self) {
        let facts = self.facts;
        if facts.history.signals().next().is_none() {
            return;
        }
        let again = facts
            .all()
            .filter_map(|operation| Some((self.first_answer(operation)?, operation.entry.name.as_str())));
        // Without an ending, nothing shows when an operation without an entry began.
        let unrecorded = self.compensation.reversed.iter().filter(|uses| {
            facts.ending.is_none() && (facts.places_of(uses).len() as u64) < uses.until - uses.from
        });
        let undo =
            unrecorded.zip(&self.compensation.actions).find_map(|(_, place)| facts.operations.get(place));
        self.signals.doubtful_from = again.chain(undo.map(|undo| (0, undo.entry.name.as_str()))).min();
        let operations =
            facts.all().map(|operation| operation.entry).filter(|entry| !entry.sort.awaits_signal());
        self.signals.operations = operations.map(own_name).collect();

        let again = facts.all().filter(|operation| self.first_answer(operation).is_some());
        let earliest =
            again.map(|operation| operation.entry.mark.taken).min().flatten().filter(|_| undo.is_none());
        let taken = facts.all().filter_map(|operation| operation.entry.mark.taken);
        self.signals.taken = taken.filter(|place| Some(*place) <= earliest).collect();

        let retried = self.failures.retried.iter().map(|place| &facts.operations[place]);
        // A timeout stands for the operations that it has dropped.
        let may_repeat_effect =
            |failed: &&Operation<'_>| failed.entry.sort.is_effect() || failed.entry.sort.is_timer();
        for failed in retried.filter(may_repeat_effect).filter(|failed| !failed.is_dropped()) {
            if !failed.entry.is_cancellation()
                && !self.choices.blames(failed.entry)
                && !self.cut.contains(&failed.place)
            {
                self.signals
                    .fallbacks
                    .extend(facts.signals_after(failed).map(|(place, _)| (place, failed.entry)));
            }
        }

        let mut counts = BTreeMap::<&str, u64>::new();
        for (place, entry) in
            facts.history.entries().iter().enumerate().filter(|(_, entry)| entry.sort.is_arrival())
        {
            let count = counts.entry(&entry.name).or_default();
            *count += 1;
            self.signals.numbers.insert(place, *count);
        }
    }

    /// The first place of a signal that may answer this operation. `None` if its signals stay valid.
    fn first_answer(&self, operation: &Operation<'_>) -> Option<usize> {
        let Operation { place, entry, .. } = *operation;
        let is_replaced =
            self.cut.contains(&place) || (self.fate(place) == Fate::Renewed && entry.may_have_effect());
        let is_retried =
            self.fate(place) != Fate::Kept && entry.sort.is_effect() && !self.stop.is_termination();
        if !is_replaced && !is_retried {
            return None;
        }
        // The function had taken an entry of the time `began_ms`, so the signals up to the first of those had arrived.
        let bound = || self.facts.history.entries().iter().position(|taken| taken.ended_ms >= entry.began_ms);
        let arrived_later = entry.mark.taken.or_else(bound).map_or(0, |taken| taken + 1);
        Some(entry.mark.unread.filter(|_| is_replaced).unwrap_or(arrived_later))
    }

    pub(super) fn signal(&mut self, place: usize, signal: &'a Entry) -> Result<Fate, String> {
        let name = signal.name.as_str();
        let numbered = format!("{name}#{}", self.signals.numbers[&place]);
        let prefix = if self.signals.operations.contains(name) { SIGNAL } else { "" };
        let has = |answers: &[String], name: &str| {
            answers
                .iter()
                .any(|typed| typed.strip_prefix(SIGNAL).or(typed.strip_prefix(prefix)) == Some(name))
        };
        let history = self.facts.history;
        // A pause asks only for further choices.
        let earlier = history.last_resume().filter(|_| matches!(self.stop, Stop::Paused));
        let is_settled =
            earlier.is_some_and(|(_, choices)| !history.is_before_resume(place) || has(&choices.kept, name));
        let is_undone = prefix.is_empty() && self.compensation.reversed.iter().any(|uses| uses.name == name);
        let failed = self.signals.fallbacks.get(&place);
        let doubt = match (self.signals.doubtful_from, failed) {
            _ if is_settled => return Ok(Fate::Kept),
            _ if has(&self.choices.repeated, &numbered) => return Ok(Fate::Repeated),
            (_, Some(failed)) => format!("may answer `{}`, which runs again", failed.name),
            (Some((first, operation)), _) if place >= first && !self.signals.taken.contains(&place) => {
                format!("may answer `{operation}`, which runs again")
            }
            _ if is_undone => "may answer something that was undone".to_owned(),
            _ => return Ok(Fate::Kept),
        };
        if has(&self.choices.repeated, name) && !has(&self.choices.kept, &numbered) {
            return Ok(Fate::Repeated);
        }
        if has(&self.choices.kept, name) || has(&self.choices.kept, &numbered) {
            self.signals.kept.push(name);
            return Ok(Fate::Kept);
        }
        let hint = failed.map(|failed| {
            format!(
                "; if the function has taken it in place of `{}`, give `keep {}`",
                failed.name,
                exact(failed)
            )
        });
        Err(format!(
            "the signal `{name}` {doubt}: give `repeat {prefix}{name}` to wait for a new one, or `keep {prefix}{name}`{}",
            hint.unwrap_or_default()
        ))
    }
}
