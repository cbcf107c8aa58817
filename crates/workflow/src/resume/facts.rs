//! What is recorded about each operation. For a journal that lacks a fact, this gives the bound that is certain.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::ending::{Dropped, EndedSaga, Ending, UNRECORDED};
use crate::format::journal::Entry;
use crate::format::mark::Uses;
use crate::format::path::Segment;
use crate::replay::History;

pub(crate) struct Facts<'a> {
    pub(super) history: &'a History,
    pub(super) ending: Option<&'a Ending>,
    /// By place: those whose results count, and then those that were dropped without an entry.
    pub(super) operations: BTreeMap<usize, Operation<'a>>,
    places: BTreeMap<(&'a str, u64), usize>,
    /// By the place of each signal that the function has received, that of the latest result before its wait began.
    received: Option<&'a BTreeMap<usize, usize>>,
}

pub(super) struct Operation<'a> {
    pub(super) place: usize,
    pub(super) entry: &'a Entry,
    /// When it began, the function had taken no result beyond this place.
    pub(super) after: usize,
    /// The place at which it ended for the function: its own, or that of the winner of its race.
    pub(super) end: usize,
    /// By then the function had taken no result beyond this place.
    latest: usize,
    /// It is empty if the journal has no paths.
    scopes: Vec<Segment<'a>>,
    /// The indexes of the recorded sagas that it is in, the innermost first.
    pub(super) sagas: Vec<usize>,
    /// For an operation of an undo action.
    pub(super) reverses: Option<Reverses<'a>>,
    /// An undo action has certainly reversed it.
    pub(super) is_undone: bool,
    /// It may have had an effect that nothing is known to have reversed.
    pub(super) stands: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reverses<'a> {
    Exactly(&'a [Uses]),
    /// Some use of this name.
    Ambiguous(&'a str),
    /// The function has not said.
    Unknown,
    /// The action has not completed, and an operator may have made up for that.
    Failed,
}

impl<'a> Facts<'a> {
    pub(crate) fn new(
        history: &'a History,
        ending: Option<&'a Ending>,
        received: Option<&'a BTreeMap<usize, usize>>,
    ) -> Self {
        let mut facts =
            Self { history, ending, operations: BTreeMap::new(), places: BTreeMap::new(), received };
        for (place, entry) in history.operations() {
            facts.add(place, entry);
        }
        let dropped = ending.iter().flat_map(|ending| &ending.dropped);
        for (unrecorded, Dropped { entry, winner, latest }) in (UNRECORDED..).zip(dropped) {
            let place = history.result(&entry.name, entry.nth).unwrap_or(unrecorded);
            let operation = facts.add(place, entry);
            operation.end = *winner;
            operation.latest = *latest.max(winner);
        }
        for (index, saga) in facts.sagas().iter().enumerate() {
            facts.update(saga.body.iter().chain(saga.undo.iter()), |operation| operation.sagas.push(index));
            // Release 0.1.4 has not marked an undo action that was a scope.
            facts.update(saga.undo.iter(), |undo| undo.reverses = undo.reverses.or(Some(Reverses::Unknown)));
        }
        facts.check_old_pairs();
        facts.correct_pairs();
        facts.find_standing();
        facts
    }

    fn add(&mut self, place: usize, entry: &'a Entry) -> &mut Operation<'a> {
        self.places.insert((&entry.name, entry.nth), place);
        self.operations.entry(place).or_insert_with(|| Operation::new(self.history, place, entry))
    }

    fn update(&mut self, places: impl IntoIterator<Item = usize>, change: impl Fn(&mut Operation<'a>)) {
        for place in places {
            if let Some(operation) = self.operations.get_mut(&place) {
                change(operation);
            }
        }
    }

    /// Release 0.1.4 has credited an undo action with all uses of a name so far. That is certain only if each use has its action.
    fn check_old_pairs(&mut self) {
        let mut claims = BTreeMap::<_, Vec<_>>::new();
        for undo in self.all().filter(|operation| operation.entry.mark.taken.is_none()) {
            for uses in undo.reversed() {
                claims
                    .entry((uses.name.as_str(), undo.entry.name.as_str()))
                    .or_default()
                    .push((undo.place, uses));
            }
        }
        for ((name, _), claims) in claims {
            let claimed = BTreeSet::from_iter(claims.iter().flat_map(|(_, uses)| uses.from..uses.until));
            let mut effects = self.named(name).filter(|operation| operation.entry.may_have_effect());
            let is_certain = claims.len() >= claimed.len()
                && effects.all(|operation| claimed.contains(&operation.entry.nth));
            drop(effects);
            if !is_certain {
                let places = claims.iter().map(|(place, _)| *place);
                self.update(places, |undo| undo.reverses = Some(Reverses::Ambiguous(name)));
            }
        }
    }

    /// A mark is written when its operation begins, so it cannot say whether the action has completed.
    fn correct_pairs(&mut self) {
        let Some(ending) = self.ending else {
            let undos = || self.all().filter(|operation| !operation.is_forward());
            let failed = undos().filter(|undo| undo.entry.has_failed());
            let failed = BTreeSet::from_iter(failed.map(|undo| &undo.entry.mark.undoes));
            let partial = undos().filter(|undo| failed.contains(&undo.entry.mark.undoes));
            let places = Vec::from_iter(partial.map(|undo| undo.place));
            return self.update(places, |undo| undo.reverses = Some(Reverses::Failed));
        };
        for action in &ending.actions {
            let reverses = action.reversed.as_deref().map_or(Reverses::Failed, Reverses::Exactly);
            self.update(action.operations.iter(), |undo| undo.reverses = Some(reverses));
        }
    }

    fn find_standing(&mut self) {
        let reversed = BTreeSet::from_iter(self.all().flat_map(Operation::reversed));
        let undone = Vec::from_iter(reversed.into_iter().flat_map(|uses| self.places_of(uses)));
        self.update(undone, |operation| operation.is_undone = true);
        let cancellation =
            self.all().find(|operation| operation.entry.is_cancellation()).map(|first| first.place);
        for operation in self.operations.values_mut() {
            let has_never_run = operation.entry.is_cancellation()
                && cancellation.is_some_and(|first| first <= operation.after);
            operation.stands = operation.is_forward()
                && operation.entry.may_have_effect()
                && !operation.is_undone
                && !has_never_run;
        }
    }

    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = &Operation<'a>> + Clone {
        self.operations.values()
    }

    /// The uses of a full name, in their order.
    pub(super) fn named<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s Operation<'a>> {
        let places: &BTreeMap<(&str, u64), usize> = &self.places;
        places.range((name, 0)..=(name, u64::MAX)).map(|(_, place)| &self.operations[place])
    }

    pub(super) fn places_of(&self, uses: &Uses) -> Vec<usize> {
        (uses.from..uses.until)
            .filter_map(|nth| self.places.get(&(uses.name.as_str(), nth)).copied())
            .collect()
    }

    pub(super) fn sagas(&self) -> &'a [EndedSaga] {
        self.ending.map_or(&[], |ending| &ending.sagas)
    }

    /// Whether the function may have known the outcome of `earlier` where it began `later`.
    pub(super) fn follows(&self, later: &Operation<'_>, earlier: &Operation<'_>) -> bool {
        let runs_beside =
            |saga: &usize| self.sagas()[*saga].after < earlier.end && !earlier.sagas.contains(saga);
        later.after >= earlier.end
            && later.place != earlier.place
            && !later.is_sibling_of(earlier)
            && !later.sagas.iter().any(runs_beside)
    }

    /// The signals that the function may have waited for because of the outcome of `earlier`, and has received.
    /// Each has its place, and that of the latest result before its wait began.
    pub(super) fn signals_after(&self, earlier: &Operation<'_>) -> impl Iterator<Item = (usize, usize)> {
        // Without a replay, any signal counts that was unread when the operation began.
        let first_unread = earlier.entry.mark.unread.unwrap_or(earlier.after + 1);
        let end = earlier.end;
        self.history.signals().filter_map(move |(place, _)| {
            let after = match self.received {
                // The function may have begun the wait in a race, and have come back to it because of that outcome.
                Some(received) => {
                    received.get(&place).map(|after| if place > end { end.max(*after) } else { *after })
                }
                None => (place >= first_unread).then_some(end),
            };
            Some((place, after.filter(|after| *after >= end)?))
        })
    }

    /// Whether another operation ran at the same time.
    pub(super) fn is_concurrent(&self, operation: &Operation<'_>) -> bool {
        self.all().any(|other| other.place != operation.place && other.has_raced(operation))
    }

    pub(super) fn followers<'s>(
        &'s self,
        earlier: &'s Operation<'a>,
    ) -> impl Iterator<Item = &'s Operation<'a>> {
        let later = self.operations.range(earlier.end..).map(|(_, later)| later);
        later.filter(move |later| self.follows(later, earlier))
    }
}

impl<'a> Operation<'a> {
    pub(super) fn new(history: &History, place: usize, entry: &'a Entry) -> Self {
        // `began_ms` is no reading of a clock: it is the latest `ended_ms` among the results that the function had taken.
        let bound =
            || history.entries().iter().take(place).rposition(|taken| taken.ended_ms <= entry.began_ms);
        let reverses = entry.mark.undoes.as_deref().map(|reversed| {
            match reversed.iter().find(|uses| uses.is_ambiguous()) {
                Some(uses) => Reverses::Ambiguous(&uses.name),
                None if reversed.is_empty() => Reverses::Unknown,
                None => Reverses::Exactly(reversed),
            }
        });
        Self {
            place,
            entry,
            after: entry.mark.taken.or_else(bound).unwrap_or(0),
            end: place,
            latest: place,
            scopes: entry.path().map_or_default(|path| path.segments),
            sagas: Vec::new(),
            reverses,
            is_undone: false,
            stands: false,
        }
    }

    /// Whether it belongs to no undo action.
    pub(super) fn is_forward(&self) -> bool {
        self.reverses.is_none()
    }

    pub(super) fn is_recorded(&self) -> bool {
        self.place < UNRECORDED
    }

    pub(super) fn is_dropped(&self) -> bool {
        self.end != self.place
    }

    /// The uses that it has certainly reversed.
    pub(super) fn reversed(&self) -> &'a [Uses] {
        if let Some(Reverses::Exactly(reversed)) = self.reverses { reversed } else { &[] }
    }

    /// Whether it ran while the function waited for this sleep.
    pub(super) fn has_raced(&self, sleep: &Self) -> bool {
        self.end > sleep.after && self.after < sleep.latest && !self.is_sibling_of(sleep)
    }

    pub(super) fn is_in_map(&self) -> bool {
        self.scopes.iter().any(|scope| matches!(scope, Segment::Item { .. }))
    }

    /// Whether they are in different items of one `map`.
    fn is_sibling_of(&self, other: &Operation<'_>) -> bool {
        match self.scopes.iter().zip(&other.scopes).find(|(own, other)| own != other) {
            Some((Segment::Item { map, .. }, Segment::Item { map: other, .. })) => map == other,
            _ => false,
        }
    }
}
