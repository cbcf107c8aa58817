//! Which operations a resumed run repeats. It must repeat no effect that still stands, and trust none that was undone.
//!
//! | from the failure on | result | idempotency key |
//! |---|---|---|
//! | an operation that has failed | void | kept, unless it was refused |
//! | a sleep, unless its item of a `map` has gone on after it | void | |
//! | an undo action, and the operations that it has reversed | void | new |
//! | an effect that began before the failure, or in another item of a `map` | kept | |
//! | any other effect | it may be compensation, so the operator decides | |
//!
//! The journal does not show how results flow through the function. So the replay checks the plan: see `replay::resumed`.

mod names;
mod origins;

use std::collections::{BTreeMap, BTreeSet};

use self::names::{item_of, listed, matches, numbered, selects, unscoped};
use self::origins::Origins;
use crate::format::journal::{Entry, Sort};
use crate::format::mark::Uses;
use crate::format::payload::Recorded;
use crate::format::rewind::{Distances, Resume, Resumed, Rewind};
use crate::format::summary::Status;
use crate::replay::History;

/// An operation whose result counts, with its place.
type Operation<'a> = (usize, &'a Entry);

struct Planner<'a> {
    history: &'a History,
    choices: &'a Resume,
    origins: Origins<'a>,
    /// The places of the operations that a rewind covers, and of those that the operator has named in `repeat`.
    cut: BTreeSet<usize>,
    repeated: BTreeSet<usize>,
    /// By name, how many of the operations that are judged may be effects.
    judged: BTreeMap<&'a str, usize>,
    /// By name, the numbers of the effects so far.
    effects: BTreeMap<&'a str, Vec<u64>>,
    /// The place of the last operation in each item of a `map`.
    last_of_item: BTreeMap<&'a str, usize>,
    failures: Failures<'a>,
    voided: BTreeSet<usize>,
    renewed: BTreeSet<usize>,
    /// All that undo actions and the operator have named.
    reversed: BTreeSet<Uses>,
    /// The names of the effects that the operator has yet to classify.
    unclassified: BTreeSet<&'a str>,
}

/// When the first failure was recorded, within each item of a `map` and within each `map`. The empty name is for all others.
#[derive(Default)]
struct Failures<'a> {
    by_item: BTreeMap<&'a str, u64>,
    by_map: BTreeMap<&'a str, u64>,
}

/// `end` has the run's outcome and time, unless it is paused. The error is why it cannot be resumed with these choices.
pub(crate) fn plan(
    history: &History,
    end: Option<(&Recorded, u64)>,
    choices: &Resume,
) -> Result<(Rewind, Resumed), String> {
    let operations = Vec::from_iter(history.operations());
    let target = choices.from.as_deref().map(|name| named(&operations, name)).transpose()?;
    let cut = target.map(|target| later_than(history, target)).unwrap_or_default();
    let origins = match (end, target) {
        (Some((Ok(_), _)), None) => {
            return Err("it has completed: to repeat a part of it, rewind it to an operation".to_owned());
        }
        (Some((Err(failure), _)), Some(_)) if failure.status() == Status::Terminated => {
            return Err(
                "a terminated run may have half undone its work: resume it, and cancel it before a rewind"
                    .to_owned(),
            );
        }
        (Some((Err(failure), ended_ms)), _) => {
            origins::find(&operations, (failure, ended_ms), choices, &cut)?
        }
        (Some((Ok(_), _)), Some(_)) | (None, _) => Origins::default(),
    };
    // A paused run has recorded its later results since the resume that has led to the pause.
    let is_old = |place| end.is_some() || history.is_before_resume(place);
    let repeated = operations.iter().filter(|(place, entry)| is_old(*place) && is_repeated(entry, choices));
    let mut planner = Planner {
        history,
        choices,
        origins,
        cut,
        repeated: repeated.map(|(place, _)| *place).collect(),
        judged: BTreeMap::new(),
        effects: BTreeMap::new(),
        last_of_item: operations.iter().map(|(place, entry)| (item_of(&entry.name).1, *place)).collect(),
        failures: Failures::default(),
        voided: BTreeSet::new(),
        renewed: BTreeSet::new(),
        reversed: BTreeSet::new(),
        unclassified: BTreeSet::new(),
    };
    planner.judge_all(&operations)?;
    planner.finish()
}

/// The last operation that `name` or `name#3` names, in full.
fn named<'a>(operations: &[Operation<'a>], typed: &str) -> Result<Operation<'a>, String> {
    let is_named = |(_, entry): &&Operation<'_>| {
        entry.name == typed || numbered(typed) == Some((entry.name.as_str(), entry.nth))
    };
    operations.iter().filter(is_named).max_by_key(|(_, entry)| entry.nth).copied().ok_or_else(|| {
        let names = BTreeSet::from_iter(operations.iter().map(|(_, entry)| entry.name.as_str()));
        format!("it has no operation `{typed}`, only {}", listed(&names))
    })
}

/// The places of an operation and of all that follow it in the function. A resume records an operation again behind later ones that
/// it has kept, so across a resume only the first entries show the order.
fn later_than(history: &History, (target, of_target): Operation<'_>) -> BTreeSet<usize> {
    let mut firsts = BTreeMap::new();
    for (place, entry) in history.recorded() {
        firsts.entry((entry.name.as_str(), entry.nth)).or_insert(place);
    }
    let first = |entry: &Entry| firsts[&(entry.name.as_str(), entry.nth)];
    let is_later = |(place, entry): &Operation<'_>| match history.resumes_before(*place)
        == history.resumes_before(target)
    {
        true => *place >= target,
        false => first(entry) >= first(of_target),
    };
    history.operations().filter(is_later).map(|(place, _)| place).collect()
}

/// An undo action must be able to reverse the repeated operation again.
fn is_repeated(entry: &Entry, choices: &Resume) -> bool {
    let reverses = |typed: &str| {
        let mut reversed = entry.mark.undoes.iter().flatten();
        reversed.any(|uses| (uses.from..uses.until).any(|nth| selects(typed, &uses.name, nth)))
    };
    choices.repeated.iter().any(|typed| matches(entry, typed) || reverses(typed))
}

impl<'a> Planner<'a> {
    fn judge_all(&mut self, operations: &[Operation<'a>]) -> Result<(), String> {
        let is_judged = Vec::from_iter(operations.iter().map(|(place, entry)| {
            self.cut.contains(place) || self.repeated.contains(place) || self.origins.cover((*place, entry))
        }));
        let all = || operations.iter().copied().zip(&is_judged);
        for ((_, entry), _) in all().filter(|((_, entry), is_judged)| **is_judged && may_have_effect(entry)) {
            *self.judged.entry(&entry.name).or_default() += 1;
        }
        for ((place, entry), is_judged) in all() {
            if *is_judged {
                self.judge((place, entry))?;
            }
            if may_have_effect(entry) {
                self.effects.entry(&entry.name).or_default().push(entry.nth);
            }
        }
        Ok(())
    }

    fn judge(&mut self, (place, entry): Operation<'a>) -> Result<(), String> {
        let (is_cut, is_repeated) = (self.cut.contains(&place), self.repeated.contains(&place));
        let (is_origin, is_late) = (self.origins.contain(place), self.origins.cover((place, entry)));
        let is_undoing = entry.mark.undoes.is_some();
        let may_be_compensation = !entry.is_cancellation()
            && (is_undoing || (is_late && !is_repeated && self.failures.precede(entry)));
        let is_compensation = match &entry.mark.undoes {
            Some(reversed) if !reversed.is_empty() => {
                self.reversed.extend(reversed.iter().cloned());
                true
            }
            _ if may_have_effect(entry) => self.classify(entry, may_be_compensation)? || is_undoing,
            _ => is_undoing,
        };
        let is_failure = is_late && has_failed(entry) && !self.choices.keeps(entry);
        let is_deadline =
            is_late && entry.sort == Sort::Sleep && (is_origin || !self.is_passed((place, entry)));
        if is_compensation || is_cut || is_repeated || is_failure || is_deadline {
            self.voided.insert(place);
            if is_compensation || is_repeated || entry.mark.is_refused || (is_cut && entry.result.is_ok()) {
                self.renewed.insert(place);
            }
        }
        if is_failure || is_origin {
            self.failures.add(entry);
        }
        Ok(())
    }

    /// Whether its item of a `map` has gone on after it, and had seen no failure.
    fn is_passed(&self, (place, entry): Operation<'a>) -> bool {
        let (_, item) = item_of(&entry.name);
        !item.is_empty() && !self.failures.precede(entry) && self.last_of_item[item] > place
    }

    /// Follows the operator's choices for an effect. Returns whether it is compensation.
    fn classify(&mut self, entry: &'a Entry, may_be_compensation: bool) -> Result<bool, String> {
        let mut is_compensation = false;
        for reversed in self.choices.reversed_by(entry) {
            let uses = self.uses(entry, reversed)?;
            self.reversed.extend(uses);
            is_compensation = true;
        }
        if may_be_compensation && !is_compensation && !self.choices.keeps_all && !self.choices.keeps(entry) {
            self.unclassified.insert(unscoped(&entry.name));
        }
        Ok(is_compensation)
    }

    /// What the operator means by `charge`, `charge#3` or `charge#*`, for this compensation.
    fn uses(&self, compensation: &Entry, typed: &str) -> Result<Vec<Uses>, String> {
        let (all, one) = (typed.strip_suffix("#*"), numbered(typed));
        let bare = all.or(one.map(|(name, _)| name)).unwrap_or(typed);
        let scope = compensation.name.strip_suffix(unscoped(&compensation.name)).unwrap_or_default();
        let scoped = [scope, bare].concat();
        let name = if self.effects.contains_key(bare) && !self.effects.contains_key(&*scoped) {
            bare
        } else {
            &scoped
        };
        let of = |nth: u64| Uses { name: name.to_owned(), from: nth, until: nth + 1 };
        let numbers = self.effects.get(name).map(Vec::as_slice).unwrap_or_default();
        // An operation that a timeout has dropped has no entry.
        let next = numbers.last().map_or(0, |last| last + 1);
        match one {
            Some((_, nth)) if nth <= next => return Ok(vec![of(nth)]),
            None if !numbers.is_empty() => {}
            _ => return Err(format!("it has no operation `{typed}` before `{}`", compensation.name)),
        }
        let is_paired =
            self.judged[compensation.name.as_str()] == numbers.len() && !self.origins.include_number(next);
        match all.is_some() || is_paired {
            true => Ok(numbers.iter().copied().map(of).collect()),
            false => Err(format!(
                "it is not known which use of `{bare}` was reversed by `{}`: name one, as in `{bare}#{next}`, or all with `{bare}#*`",
                compensation.name
            )),
        }
    }

    fn finish(mut self) -> Result<(Rewind, Resumed), String> {
        let entries = self.history.entries();
        if let Some(first) = self.unclassified.first() {
            let failed =
                self.origins.first().filter(|failed| has_failed(failed) && failed.mark.undoes.is_none());
            let handled = failed.map(|failed| {
                format!("; if the function has handled the failure, give `keep {}`", failed.name)
            });
            return Err(format!(
                "{} ran after the failure, and may have undone earlier operations: name those, as in `undoes {first}=NAME`, or give `keep {first}`{}",
                listed(&self.unclassified),
                handled.unwrap_or_default()
            ));
        }
        let mut unrecorded = BTreeSet::new();
        for Uses { name, from, until } in &self.reversed {
            for nth in *from..*until {
                match self.history.result(name, nth) {
                    Some(place) => {
                        self.voided.insert(place);
                        self.renewed.insert(place);
                    }
                    None => _ = unrecorded.insert(Uses { name: name.clone(), from: nth, until: nth + 1 }),
                }
            }
        }
        // An earlier resume has voided these, and they have not run since.
        let lapsed = self.history.recorded().filter(|(_, entry)| {
            is_repeated(entry, self.choices) && self.history.result(&entry.name, entry.nth).is_none()
        });
        let lapsed = BTreeMap::from_iter(lapsed.map(|(place, entry)| ((&entry.name, entry.nth), place)));
        self.renewed.extend(lapsed.values());

        let again =
            || self.voided.union(&self.renewed).filter(|place| entries[**place].mark.undoes.is_none());
        let shown = || again().take(SHOWN_MAX);
        let name = |place: &usize| entries[*place].name.clone();
        let has_new_key = |place: &&usize| {
            self.renewed.contains(place) && matches!(entries[**place].sort, Sort::Step | Sort::Child)
        };
        let resumed = Resumed {
            is_changed: true,
            repeated: shown().map(name).collect(),
            renewed: shown().filter(has_new_key).map(name).collect(),
            count: again().count() as u64,
        };
        let [voided, renewed] =
            [self.voided, self.renewed].map(|places| Distances::new(entries.len(), places));
        let choices = Resume { from: None, repeated: Vec::new(), ..self.choices.clone() };
        Ok((Rewind { voided, renewed, unrecorded: Vec::from_iter(unrecorded), choices }, resumed))
    }
}

impl<'a> Failures<'a> {
    fn add(&mut self, entry: &'a Entry) {
        let (map, item) = item_of(&entry.name);
        self.by_item.entry(item).or_insert(entry.ended_ms);
        self.by_map.entry(map).or_insert(entry.ended_ms);
    }

    /// Whether the function may have seen a failure before it began this operation.
    fn precede(&self, entry: &Entry) -> bool {
        let (map, item) = item_of(&entry.name);
        let outside = self.by_map.iter().filter(|(other, _)| **other != map).map(|(_, ended_ms)| ended_ms);
        outside.chain(self.by_item.get(item)).any(|ended_ms| *ended_ms <= entry.began_ms)
    }
}

impl Resume {
    fn keeps(&self, entry: &Entry) -> bool {
        self.kept.iter().any(|typed| matches(entry, typed))
    }

    /// What the operator says that it has undone.
    fn reversed_by(&self, entry: &Entry) -> impl Iterator<Item = &str> {
        self.undone.iter().filter(|(typed, _)| matches(entry, typed)).map(|(_, reversed)| reversed.as_str())
    }
}

fn has_failed(entry: &Entry) -> bool {
    entry.result.is_err() || entry.is_refused()
}

/// A step that has failed may have taken effect.
fn may_have_effect(entry: &Entry) -> bool {
    let has_none =
        entry.mark.is_refused || (entry.sort != Sort::Step && entry.sort != Sort::Child && has_failed(entry));
    entry.sort.is_effect() && !has_none
}

const SHOWN_MAX: usize = 32;
