//! Turns the fates into a [`Plan`]: the note for the journal, and the report for the operator.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, Operation};
use super::{Fate, Plan, Planner, Stop};
use crate::format::ending::UNRECORDED;
use crate::format::journal::Entry;
use crate::format::mark::Uses;
use crate::format::rewind::{Distances, Resume, ResumeDetails, Resumed, Rewind, SHOWN_MAX};

impl<'a> Planner<'a> {
    pub(super) fn finish(self, typed: &Resume) -> Plan {
        let history = self.facts.history;
        let entries = history.entries();
        let voided = || self.fates.range(..UNRECORDED).map(|(place, _)| *place);
        // An earlier resume has voided these, and they have not run since.
        let lapsed = history.recorded().filter(|(_, entry)| history.result(&entry.name, entry.nth).is_none());
        let lapsed = BTreeMap::from_iter(lapsed.map(|(place, entry)| ((&entry.name, entry.nth), place)));
        let (chosen, lapsed): (Vec<_>, Vec<_>) =
            lapsed.into_values().partition(|place| self.choices.repeats(&entries[*place]));
        let renewed =
            BTreeSet::from_iter(voided().filter(|place| self.fate(*place) == Fate::Renewed).chain(chosen));

        // A paused run may be waiting for the choices of a child.
        let failed = voided().chain(lapsed.into_iter().filter(|_| matches!(self.stop, Stop::Paused)));
        let failed = failed.filter(|place| !renewed.contains(place) && entries[*place].has_failed());
        let children = failed.filter_map(|place| {
            Some((entries[place].name.clone(), entries[place].nth, entries[place].child()?.to_owned()))
        });
        let children = Vec::from_iter(children);
        let mut choices = Resume { from: None, ..typed.clone() };
        choices
            .repeated
            .retain(|typed| children.iter().any(|(name, ..)| Resume::within(name, typed).is_some()));

        let resumed = self.report(&BTreeSet::from_iter(voided().chain(renewed.iter().copied())), &renewed);
        let rewind = Rewind {
            voided: Distances::new(entries.len(), voided()),
            renewed: Distances::new(entries.len(), renewed),
            unrecorded: self.renewed_by_name(),
            choices,
            inputs: self.facts.ending.map_or_default(|ending| ending.inputs.clone()),
            waived_deadlines: self.waived_deadlines(),
        };
        Plan { rewind, resumed, messages: self.messages, children }
    }

    /// The operations that get new idempotency keys although no entry of theirs is voided.
    fn renewed_by_name(&self) -> Vec<Uses> {
        let Facts { history, operations, .. } = self.facts;
        let reversed = self.compensation.reversed.iter();
        let reversed =
            reversed.flat_map(|uses| (uses.from..uses.until).map(|nth| Uses::one(&uses.name, nth)));
        let unvoided = reversed.filter(|one| {
            history.result(&one.name, one.from).is_none_or(|place| self.fate(place) == Fate::Kept)
        });
        let dropped = self.fates.range(UNRECORDED..).filter(|(_, fate)| **fate == Fate::Renewed);
        let dropped =
            dropped.map(|(place, _)| Uses::one(&operations[place].entry.name, operations[place].entry.nth));
        let chosen = self.chosen_dropped_steps().map(|step| Uses::one(&step.name, step.nth));
        Vec::from_iter(BTreeSet::from_iter(unvoided.chain(dropped).chain(chosen)))
    }

    /// The steps that the operator repeats, and of which only the note of an earlier resume knows.
    fn chosen_dropped_steps(&self) -> impl Iterator<Item = &'a Entry> {
        let facts = self.facts;
        facts.history.dropped_steps().filter(move |step| {
            let mut known =
                facts.history.recorded().map(|(_, entry)| entry).chain(facts.all().map(|other| other.entry));
            self.choices.repeats(step) && !known.any(|entry| entry.name == step.name && entry.nth == step.nth)
        })
    }

    /// The effects without an entry that begin again, because the winner of their race does.
    fn repeated_losers(&self) -> impl Iterator<Item = &Operation<'a>> {
        let dropped = self.fates.range(UNRECORDED..).map(|(place, _)| &self.facts.operations[place]);
        dropped.filter(|loser| {
            loser.entry.sort.is_effect() && loser.is_forward() && self.fate(loser.end) != Fate::Kept
        })
    }

    /// Compensation is not listed, because it runs again only after another failure.
    fn report(&self, changed: &BTreeSet<usize>, renewed: &BTreeSet<usize>) -> Resumed {
        let entries = self.facts.history.entries();
        let timed_out = self.timed_out();
        let is_listed = |place: &usize| {
            !timed_out.contains(place)
                && !self.compensation.actions.contains(place)
                && entries[*place].mark.undoes.is_none()
        };
        let (signals, mut again): (Vec<_>, Vec<_>) =
            changed.iter().copied().filter(is_listed).partition(|place| entries[*place].sort.is_arrival());
        again.extend(self.repeated_losers().map(|loser| loser.place));
        let entry = |place: usize| entries.get(place).unwrap_or_else(|| self.facts.operations[&place].entry);
        let name = |place: &usize| entry(*place).name.clone();
        let has_new_key = |place: &usize| {
            let is_renewed = renewed.contains(place) || self.fate(*place) == Fate::Renewed;
            is_renewed && entry(*place).sort.has_effect_before_entry()
        };
        let listed = again.iter().map(|place| (name(place), has_new_key(place)));
        let listed =
            Vec::from_iter(listed.chain(self.chosen_dropped_steps().map(|step| (step.name.clone(), true))));
        let shown = || listed.iter().take(SHOWN_MAX);
        let deadlines = self.passed_deadlines().take(SHOWN_MAX);
        Resumed {
            is_changed: true,
            repeated: shown().map(|(name, _)| name.clone()).collect(),
            renewed: shown().filter(|(_, is_renewed)| *is_renewed).map(|(name, _)| name.clone()).collect(),
            count: listed.len() as u64,
            details: ResumeDetails {
                kept_signals: self
                    .signals
                    .kept
                    .iter()
                    .take(SHOWN_MAX)
                    .map(|name| (*name).to_owned())
                    .collect(),
                awaited_signals: signals.iter().take(SHOWN_MAX).map(name).collect(),
                passed_deadlines: deadlines.map(|sleep| sleep.entry.name.clone()).collect(),
                ..ResumeDetails::default()
            },
        }
    }
}
