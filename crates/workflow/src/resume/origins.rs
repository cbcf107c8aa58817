//! Where a run began to fail. The journal does not say which failures the function has handled, so that is inferred.
//!
//! An operation is the *cause* if the run's failure has its text. Without a cause, a failed operation or a saga's unwinding counts only
//! if the function has begun no further effect after it, because that may be a fallback which still stands.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{are_siblings, innermost_item, item_of, unscoped};
use super::{Operation, has_failed, may_have_effect};
use crate::format::failure::Failure;
use crate::format::journal::{Entry, Sort};
use crate::format::rewind::Resume;
use crate::format::summary::Status;

/// The operations at which the run, or an item of its failed `map`, began to fail. Without any, it goes on from its end.
#[derive(Default)]
pub(super) struct Origins<'a> {
    by_place: BTreeMap<usize, &'a Entry>,
    /// The failed `map`, with the first place in each of its items that has failed.
    map: Option<(&'a str, BTreeMap<&'a str, usize>)>,
}

struct Search<'a> {
    outcome: &'a Failure,
    choices: &'a Resume,
    cut: &'a BTreeSet<usize>,
}

/// The run has ended at `ended_ms`. `cut` has the places that a rewind covers. The error is what the operator must decide.
pub(super) fn find<'a>(
    operations: &[Operation<'a>],
    (outcome, ended_ms): (&Failure, u64),
    choices: &Resume,
    cut: &BTreeSet<usize>,
) -> Result<Origins<'a>, String> {
    let (all, search) = (|| operations.iter().copied(), Search { outcome, choices, cut });
    let only = |origin: Option<Operation<'a>>| Origins { by_place: BTreeMap::from_iter(origin), map: None };
    if outcome.status() == Status::Terminated {
        // Only the children that were terminated with it have failed.
        let is_terminated =
            |entry: &Entry| entry.child().is_some() && has_failed(entry) && entry.ended_ms >= ended_ms;
        return Ok(only(all().find(|(_, entry)| is_terminated(entry))));
    }
    let Some((place, origin)) = search.origin(operations) else {
        let trusts_effects = all().any(|(place, entry)| entry.sort.is_effect() && !cut.contains(&place));
        if trusts_effects && !choices.keeps_all {
            return Err(undecided(all().rfind(|(_, entry)| search.is_failure(entry))));
        }
        return Ok(only(None));
    };
    let mut origins = only(Some((place, origin)));
    // Operations that ran beside it may have failed a moment earlier.
    let beside = (0..operations.len()).find(|index| {
        let (_, entry) = operations[*index];
        search.is_failure(entry) && entry.ended_ms > origin.began_ms && !search.is_handled(operations, *index)
    });
    origins.by_place.extend(beside.map(|index| operations[index]).filter(|(first, _)| *first < place));
    // A saga around a failed map undoes its work after that map's last operation.
    let last = all().rfind(|(earlier, entry)| *earlier <= place && is_forward(entry)).map(|(_, entry)| entry);
    let mut maps = [Some(origin), last].into_iter().flatten().map(|entry| item_of(&entry.name).0);
    if let Some(map) = maps.find(|map| !map.is_empty()) {
        origins.add_items(map, operations, &search);
    }
    Ok(origins)
}

fn undecided(failed: Option<Operation<'_>>) -> String {
    let hint = failed.map(|(_, entry)| format!("; if `{}` has made it fail, rewind to that", entry.name));
    format!(
        "the function has failed by itself, and may have compensated before: name that with `undoes`, or give `keep-all`{}",
        hint.unwrap_or_default()
    )
}

impl<'a> Origins<'a> {
    /// Each item of a `map` fails by itself, whereas the run's failure shows only one.
    fn add_items(&mut self, map: &'a str, operations: &[Operation<'a>], search: &Search<'_>) {
        let mut items = BTreeMap::<_, Vec<_>>::new();
        for (place, entry) in operations.iter().filter(|(_, entry)| item_of(&entry.name).0 == map) {
            items.entry(innermost_item(&entry.name)).or_default().push((*place, *entry));
        }
        self.by_place.extend(items.values().filter_map(|item| search.origin(item)));
        let latest_first = self.by_place.iter().rev().map(|(place, entry)| (item_of(&entry.name).1, *place));
        self.map = Some((map, latest_first.collect()));
    }

    pub(super) fn contain(&self, place: usize) -> bool {
        self.by_place.contains_key(&place)
    }

    /// Whether an operation is an origin, or was recorded after one that it may follow from.
    pub(super) fn cover(&self, (place, entry): Operation<'_>) -> bool {
        let (map, item) = item_of(&entry.name);
        let first = match &self.map {
            Some((failed, items)) if *failed == map => items.get(item),
            _ => self.by_place.keys().next(),
        };
        first.is_some_and(|first| place >= *first)
    }

    pub(super) fn first(&self) -> Option<&'a Entry> {
        self.by_place.values().next().copied()
    }

    /// Whether a loop may have failed in the round with this number.
    pub(super) fn include_number(&self, nth: u64) -> bool {
        self.by_place.values().any(|entry| entry.nth == nth)
    }
}

impl Search<'_> {
    /// Among the operations of the run, or of one item.
    fn origin<'a>(&self, group: &[Operation<'a>]) -> Option<Operation<'a>> {
        let mut causes = group.iter().filter(|(_, entry)| self.is_cause(entry));
        let cause = if self.outcome.is_cancelled() { causes.next() } else { causes.next_back() };
        let rewound = || group.iter().find(|(place, _)| self.cut.contains(place));
        if let Some(known) = cause.or_else(|| rewound().filter(|(_, entry)| self.is_failure(entry))) {
            return Some(*known);
        }
        let is_open = |index: &usize| !self.is_handled(group, *index);
        let failed = (0..group.len()).rev().filter(|index| self.is_failure(group[*index].1)).find(is_open);
        let named = group.iter().position(|(_, entry)| self.is_compensation(entry));
        let guesses = [failed, last_unwinding(group).filter(is_open), named];
        guesses.into_iter().flatten().min().map(|index| group[index])
    }

    fn is_failure(&self, entry: &Entry) -> bool {
        is_forward(entry) && has_failed(entry) && !self.choices.keeps(entry)
    }

    /// Whether the function has returned this entry's failure, or the timeout that it has ended.
    fn is_cause(&self, entry: &Entry) -> bool {
        let is_returned = match &entry.result {
            Err(_) if self.outcome.is_cancelled() => entry.is_cancellation(),
            Err(failure) => self.outcome.message().contains(failure.message()),
            Ok(_) => entry.sort == Sort::Sleep && self.outcome.is_timeout_of(unscoped(&entry.name)),
        };
        is_returned && is_forward(entry) && !self.choices.keeps(entry)
    }

    fn is_compensation(&self, entry: &Entry) -> bool {
        self.choices.reversed_by(entry).next().is_some()
    }

    /// Whether the function has gone on to another effect after this operation, and to no compensation that the operator has named.
    fn is_handled(&self, group: &[Operation<'_>], index: usize) -> bool {
        let (_, entry) = group[index];
        let followers = || {
            let later = group[index + 1..].iter().map(|(_, later)| *later);
            later.filter(|later| {
                let is_effect = is_forward(later) && may_have_effect(later) && !later.is_cancellation();
                is_effect && later.began_ms >= entry.ended_ms && !are_siblings(&later.name, &entry.name)
            })
        };
        followers().next().is_some()
            && (self.choices.undone.is_empty() || !followers().any(|later| self.is_compensation(later)))
    }
}

/// The index of the first undo action of the last saga that has failed. A sleep before it may be the deadline that has failed it.
fn last_unwinding(group: &[Operation<'_>]) -> Option<usize> {
    let last = group.iter().rposition(|(_, entry)| !is_forward(entry))?;
    let before = group[..last].iter().rposition(|(_, entry)| is_forward(entry));
    Some(before.map_or(0, |before| before + usize::from(group[before].1.sort != Sort::Sleep)))
}

/// Whether it belongs to no undo action.
fn is_forward(entry: &Entry) -> bool {
    entry.mark.undoes.is_none()
}
