//! The target of a rewind, and the operations that follow it in the function.

use std::collections::{BTreeMap, BTreeSet};

use super::facts::{Facts, Operation};
use super::names::{exact, listed, numbered};
use crate::format::journal::Entry;
use crate::format::rewind::Resume;
use crate::replay::History;

/// The place of the last operation that `name` or `name#3` names, in full.
pub(super) fn named(history: &History, typed: &str) -> Result<usize, String> {
    let last =
        history.operations().filter(|(_, entry)| entry.name == typed).max_by_key(|(_, entry)| entry.nth);
    let by_number = || numbered(typed).and_then(|(name, nth)| history.result(name, nth));
    last.map(|(place, _)| place).or_else(by_number).ok_or_else(|| {
        let names = BTreeSet::from_iter(history.operations().map(|(_, entry)| entry.name.as_str()));
        format!("it has no operation `{typed}`, only {}", listed(&names))
    })
}

/// The places that a rewind covers. A child that was dropped before the target may have its entry behind it.
pub(super) fn covered(facts: &Facts<'_>, target: usize, choices: &Resume) -> Result<BTreeSet<usize>, String> {
    let mut later = later_than(facts.history, target);
    let unordered = unordered_with(facts.history, target);
    for Operation { place, entry, .. } in
        facts.all().filter(|effect| effect.stands && !effect.entry.has_failed())
    {
        if !later.contains(place)
            || !unordered.contains(&(entry.name.as_str(), entry.nth))
            || choices.repeats(entry)
        {
            continue;
        }
        if !choices.keeps(entry) {
            return Err(format!(
                "a deploy may have added `{}` before the target of the rewind: if so, give `keep {exact}`, or else `repeat {exact}`",
                entry.name,
                exact = exact(entry)
            ));
        }
        later.remove(place);
    }
    let was_dropped_before = |operation: &Operation<'_>| {
        !later.contains(&operation.end) && facts.follows(&facts.operations[&target], operation)
    };
    Ok(later.iter().copied().filter(|place| !was_dropped_before(&facts.operations[place])).collect())
}

/// The operations that another build has first recorded after a resume, before the function had repeated the target or a later
/// operation. Nothing shows whether it had passed the target then.
fn unordered_with(history: &History, target: usize) -> BTreeSet<(&str, u64)> {
    let target = &history.entries()[target];
    let mut firsts = BTreeMap::new();
    let mut unordered = BTreeSet::new();
    let mut passed_in_resume = 0;
    for (place, entry) in history.recorded() {
        let id = (entry.name.as_str(), entry.nth);
        let first = *firsts.entry(id).or_insert(place);
        let Some(&origin) = firsts.get(&(target.name.as_str(), target.nth)) else { continue };
        let resume = history.resumes_before(place);
        if first == place && resume > passed_in_resume && entry.build() != history.entries()[origin].build() {
            unordered.insert(id);
        } else if first >= origin && !unordered.contains(&id) {
            passed_in_resume = resume;
        }
    }
    unordered
}

/// The places of an operation and of all that follow it in the function. A resume records an operation again behind later ones that
/// it has kept, so across a resume only the first entries show the order.
fn later_than(history: &History, target: usize) -> BTreeSet<usize> {
    let mut firsts = BTreeMap::new();
    for (place, entry) in history.recorded() {
        firsts.entry((entry.name.as_str(), entry.nth)).or_insert(place);
    }
    let first = |entry: &Entry| firsts[&(entry.name.as_str(), entry.nth)];
    let is_later = |(place, entry): &(usize, &Entry)| match history.resumes_before(*place)
        == history.resumes_before(target)
    {
        true => *place >= target,
        false => first(entry) >= first(&history.entries()[target]),
    };
    let origin = first(&history.entries()[target]);
    // A deploy has put it before the target, and it was recorded behind that.
    let is_inserted_before = |place: usize| {
        let target =
            if history.resumes_before(place) == history.resumes_before(target) { target } else { origin };
        history.entries()[place].is_inserted
            && !history.entries()[target].is_inserted
            && insertion_point(history, place) < target
    };
    let later = history.operations().filter(is_later).map(|(place, _)| place);
    later.filter(|place| !is_inserted_before(*place)).collect()
}

/// The place of the entry after which a deploy has inserted an operation. For an old journal it is the earliest possible one.
fn insertion_point(history: &History, mut place: usize) -> usize {
    while let Some(entry) = history.entries().get(place).filter(|entry| entry.is_inserted) {
        place = entry.mark.frontier.unwrap_or_else(|| Operation::new(history, place, entry).after);
    }
    place
}
