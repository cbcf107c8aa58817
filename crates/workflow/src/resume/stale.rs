//! Kept steps that may have used a result which the resume replaces.
//!
//! The replay compares the arguments of calls and the inputs of children. But a step's closure may use more than its input.

use std::collections::BTreeMap;

use super::facts::Operation;
use super::names::exact;
use super::{Fate, Planner};
use crate::format::ending::UNRECORDED;
use crate::format::journal::Entry;
use crate::format::payload::Payload;

impl Planner<'_> {
    /// All fates are known.
    pub(super) fn check_stale_steps(&self) -> Result<(), String> {
        let entries = self.facts.history.entries();
        let unit = Payload::unit();
        let is_used = |entry: &Entry| {
            let has_value = entry.result.as_ref().is_ok_and(|value| *value != unit) && !entry.is_unit_reply();
            has_value && !entry.has_failed() && entry.mark.undoes.is_none()
        };
        let voided = self.fates.range(..UNRECORDED).map(|(place, _)| *place);
        let replaced = Vec::from_iter(
            voided.filter(|place| is_used(&entries[*place]) && !self.compensation.actions.contains(place)),
        );
        let is_unchecked = |step: &&Operation<'_>| {
            let is_kept = step.is_recorded() && step.stands && self.fate(step.place) == Fate::Kept;
            is_kept && step.entry.sort.runs_work() && !self.choices.keeps(step.entry)
        };
        // What an earlier resume has repeated lies behind the kept entries. Only the first entries show the function's order.
        let mut first_places = BTreeMap::new();
        for (place, entry) in self.facts.history.recorded() {
            first_places.entry((&entry.name, entry.nth)).or_insert(place);
        }
        let first_place = |entry: &Entry| first_places.get(&(&entry.name, entry.nth)).copied();
        for step in self.facts.all().filter(is_unchecked) {
            let follows = |place: &&usize| match self.facts.operations.get(place) {
                Some(earlier) => {
                    let precedes =
                        earlier.entry.is_inserted || first_place(earlier.entry) < first_place(step.entry);
                    precedes && !earlier.is_dropped() && self.facts.follows(step, earlier)
                }
                // A signal.
                None => step.after >= **place,
            };
            if let Some(source) = replaced.iter().rfind(follows) {
                return Err(format!(
                    "`{step}` may have used the result of `{}`, which runs again: give `repeat {step}`, or `keep {step}`",
                    exact(&entries[*source]),
                    step = exact(step.entry),
                ));
            }
        }
        Ok(())
    }
}
