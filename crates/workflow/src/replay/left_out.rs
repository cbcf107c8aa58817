//! The stored operations that a function may leave out: those that an operator has accepted, and those that a run of an earlier release
//! has already passed.
//!
//! Either may still lie ahead of the function, behind an added operation. So a failure that keeps the function from such an effect
//! pauses the run regardless.

use std::collections::{BTreeMap, BTreeSet};

use super::Replay;
use super::comparison::Stored;
use super::difference::Difference;
use super::history::Acceptance;
use super::rules::Rule;
use crate::format::concern::Concern;
use crate::format::journal::Entry;
use crate::format::mark::{Note, Omissions, Uses};
use crate::format::payload::Payload;
use crate::format::rewind::Distances;

pub(super) struct LeftOut<'a> {
    replay: &'a Replay,
    passed: Passed<'a>,
}

/// How far each build has got that went on without the operations of others. Releases before 0.2.0 did that, and lenient runs do.
#[derive(Default)]
pub(super) struct Passed<'a>(BTreeMap<&'a Option<String>, Progress>);

struct Progress {
    /// The place of the build's first entry.
    first: usize,
    /// The highest places at which one of its operations has begun, and has ended.
    began: usize,
    ended: usize,
}

impl<'a> LeftOut<'a> {
    pub(super) fn of(replay: &'a Replay) -> Self {
        let reached = replay.stored_after(0).filter(|stored| replay.is_reached(stored));
        Self { replay, passed: Passed::of(replay, reached) }
    }

    pub(super) fn covers(&self, stored: &Stored<'_>) -> bool {
        self.replay.accepts(stored) || (!self.replay.is_own(stored.mark) && self.passed.covers(stored))
    }

    /// All the `unreached` operations are covered.
    pub(super) fn skipped_by_failure(
        &self,
        unreached: impl Iterator<Item = Stored<'a>>,
    ) -> Option<Difference> {
        let Replay { history, cursor, setup, rules, .. } = self.replay;
        let place = cursor.failure.filter(|_| rules.keep(Rule::NoSkippedCompensation))?;
        let failed = Some(&history.entries()[place]).filter(|entry| entry.has_failed());
        let build = failed.map_or(Some(&*setup.build), Entry::build);
        // The build that has failed may have added its operations anywhere, so they show nothing about the others'.
        let beyond_others =
            self.replay.farthest(|stored| stored.mark.build.as_deref() != build).max(cursor.signal);
        let beyond_own = self.replay.farthest(|_| true).max(cursor.signal);
        let mut effects = unreached.filter(|stored| stored.sort.is_effect() && !stored.is_inserted);
        let skipped = effects.find(|effect| {
            let is_own = effect.mark.build.as_deref() == build;
            let is_ahead = effect.position() > if is_own { beyond_own } else { beyond_others };
            let is_new =
                place >= if self.replay.accepts(effect) { history.accepted() } else { effect.position() };
            is_ahead && is_new && effect.place.is_none_or(|at| history.entries()[at].may_have_effect())
        })?;
        let failed = failed.map(|entry| entry.name.clone());
        Some(Difference::SkippedByFailure { failed, skipped: skipped.name.to_owned() })
    }
}

impl<'a> Passed<'a> {
    /// Only these `operations` count as evidence.
    pub(super) fn of(replay: &'a Replay, operations: impl Iterator<Item = Stored<'a>>) -> Self {
        let Replay { history, setup, .. } = replay;
        let mut passed = Self::default();
        if setup.policy.has_no_older_builds && setup.policy.pauses_on_divergence {
            return passed;
        }
        for stored in operations.filter(|stored| !stored.mark.is_guarded) {
            let progress = passed.0.entry(&stored.mark.build).or_insert_with(|| {
                let mut entries = history.entries().iter().enumerate().skip(history.input());
                let first = entries
                    .find(|(_, entry)| !entry.sort.is_arrival() && entry.mark.build == stored.mark.build);
                Progress { first: first.map_or(usize::MAX, |(place, _)| place), began: 0, ended: 0 }
            });
            progress.began = progress.began.max(stored.began());
            progress.ended = progress.ended.max(stored.place.unwrap_or(usize::MAX));
        }
        passed
    }

    /// Whether another build has begun an operation after this one. After a rollback it has been there before, too.
    pub(super) fn covers(&self, stored: &Stored<'_>) -> bool {
        let mut others = self.0.iter().filter(|(build, _)| ***build != stored.mark.build);
        others.any(|(_, Progress { first, began, ended })| {
            *first >= stored.position() || (*began >= stored.began() && *ended >= stored.position())
        })
    }
}

impl Stored<'_> {
    /// The place of the latest result before it began. A journal of release 0.1.4 has only an upper bound.
    fn began(&self) -> usize {
        self.mark.taken.or(self.place).unwrap_or(usize::MAX)
    }

    /// Its place, or the first that it could have got.
    fn position(&self) -> usize {
        self.place.unwrap_or_else(|| self.began().saturating_add(1))
    }
}

impl Replay {
    /// Whether an operator has accepted that the function leaves this operation out.
    pub(super) fn accepts(&self, stored: &Stored<'_>) -> bool {
        let history = &self.history;
        let holds = |Entry { mark, .. }: &Entry| {
            // An acceptance without a concern is of release 0.1.4, and may never have been narrowed.
            mark.concern.is_none()
                || mark.build.as_ref() == Some(&self.setup.build)
                || !self.rules.keep(Rule::AcceptForBuild)
        };
        let is_open =
            history.acceptance() != Acceptance::Narrowed && holds(&history.entries()[history.accepted()]);
        (is_open && self.precedes_acceptance(stored))
            || history.omissions().contains(&(stored.name.to_owned(), stored.nth))
    }

    fn precedes_acceptance(&self, stored: &Stored<'_>) -> bool {
        stored.mark.is_accepted || stored.place.is_some_and(|place| place < self.history.accepted())
    }

    /// The highest place from which the function has gone on to one of the operations that count.
    fn farthest(&self, counts: impl Fn(&Stored<'_>) -> bool) -> usize {
        let reached = self.stored_after(0).filter(|stored| self.is_reached(stored));
        let known = reached.filter(|stored| !stored.is_inserted && counts(stored));
        known.map(|stored| stored.began()).max().unwrap_or(0)
    }

    /// Notes which of the accepted operations the function leaves out, once it has gone past them. Later builds may leave those out too,
    /// and are checked against the others.
    ///
    /// Nothing shows that a function has gone past the last effects of its journal. So their second acceptance is final.
    pub(super) fn narrow_acceptance(&mut self) {
        let history = &self.history;
        let (accepted, acceptance) = (history.accepted(), history.acceptance());
        let is_narrowed = acceptance == Acceptance::Narrowed;
        if (is_narrowed && history.omissions().is_empty()) || !self.notes.is_empty() || self.end().is_some() {
            return;
        }
        // The function may be on its way back to the recorded operations.
        if self.waiting().any(|id| self.is_inserted(id)) {
            return;
        }
        let stored = history.recorded().map(Stored::recorded).chain(self.open().map(Stored::pending));
        let omitted =
            Vec::from_iter(stored.filter(|stored| !self.is_reached(stored) && self.accepts(stored)));
        let count = BTreeSet::from_iter(omitted.iter().map(|stored| (stored.name, stored.nth))).len();
        let may_lie_ahead = || {
            let signal = Some(self.cursor.signal).filter(|signal| *signal < accepted).unwrap_or(0);
            let farthest = self.farthest(|stored| self.precedes_acceptance(stored)).max(signal);
            let is_known =
                |stored: &Stored<'_>| history.omissions().contains(&(stored.name.to_owned(), stored.nth));
            omitted
                .iter()
                .any(|stored| stored.sort.is_effect() && stored.position() > farthest && !is_known(stored))
        };
        let is_due = match acceptance {
            Acceptance::Narrowed => count != history.omissions().len(),
            Acceptance::Open => !may_lie_ahead(),
            Acceptance::Renewed => true,
        };
        if !is_due || !self.rules.keep(Rule::NarrowAcceptance) {
            return;
        }
        let (recorded, open): (Vec<_>, Vec<_>) =
            omitted.into_iter().partition(|stored| stored.place.is_some_and(|place| place < accepted));
        let omissions = Omissions {
            recorded: Distances::new(accepted, recorded.iter().filter_map(|stored| stored.place)),
            open: open.iter().map(|stored| Uses::one(stored.name, stored.nth)).collect(),
        };
        let result = Payload::of(&count).map_err(Into::into);
        let mut note =
            Entry::note(Note::Accepted, "left out".to_owned(), result, &self.setup.build, self.clock_ms);
        note.mark.concern = Some(Concern::Path);
        note.mark.omissions = Some(Box::new(omissions));
        self.notes.push_back((note, accepted));
    }
}
