//! Which operations a resumed run repeats. It must repeat no effect that still stands, and trust none that was undone.
//!
//! `facts` reads what is recorded. From that, `failures` finds what is retried, and `compensation` what was undone. Then
//! [`Planner::row`] gives each entry its fate, with `signals`, `values` and `messages` for the rows of those sorts.
//! Wherever a fact is lacking, the error is a question that names its answers.
//!
//! The journal does not show how results flow through the function. So the replay checks the plan: see `replay::resumed`.

mod compensation;
mod facts;
mod failures;
mod messages;
mod names;
mod signals;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use self::compensation::Compensation;
use self::facts::{Facts, Operation, Reverses};
use self::failures::Failures;
pub(crate) use self::messages::{Message, runs_to_replace};
use self::names::{FAILED, exact, listed, numbered, own_name};
use self::signals::Signals;
use crate::format::ending::{Ending, UNRECORDED};
use crate::format::failure::Failure;
use crate::format::journal::{Entry, Sort};
use crate::format::mark::{Receiver, Uses};
use crate::format::payload::Recorded;
use crate::format::rewind::{Distances, Resume, ResumeDetails, Resumed, Rewind, SHOWN_MAX};
use crate::format::summary::Status;
use crate::replay::History;

/// Where the run is.
#[derive(Clone, Copy)]
pub(crate) enum Stop<'a> {
    /// Its last resume has led to the pause.
    Paused,
    Ended {
        outcome: &'a Recorded,
        at_ms: u64,
    },
}

pub(crate) struct Plan {
    pub(crate) rewind: Rewind,
    pub(crate) resumed: Resumed,
    /// The caller must check these with [`runs_to_replace`].
    pub(crate) messages: Vec<Message>,
    /// The names, numbers and keys of the children that are resumed too.
    pub(crate) children: Vec<(String, u64, String)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    /// Its result is void. An effect keeps its idempotency key, and a child is resumed.
    Repeated,
    /// Its result is void, and it gets a new idempotency key.
    Renewed,
}

struct Planner<'a> {
    facts: &'a Facts<'a>,
    stop: Stop<'a>,
    choices: &'a Resume,
    now_ms: u64,
    /// The places that a rewind covers.
    cut: BTreeSet<usize>,
    failures: Failures,
    compensation: Compensation,
    signals: Signals<'a>,
    deadlines: Vec<&'a Operation<'a>>,
    messages: Vec<Message>,
    /// The runs that it starts again.
    restarted: BTreeSet<&'a str>,
    /// By place, without the entries that are kept.
    fates: BTreeMap<usize, Fate>,
}

/// The error is why the run cannot be resumed with these choices.
pub(crate) fn plan(
    history: &History,
    (stop, ending): (Stop<'_>, Option<&Ending>),
    typed: &Resume,
    now_ms: u64,
) -> Result<Plan, String> {
    let facts = &Facts::new(history, ending);
    let choices = &typed.in_full(history);
    let target = choices.from.as_deref().map(|name| named(history, name)).transpose()?;
    let cut = target.map(|target| covered(facts, target, choices)).transpose()?.unwrap_or_default();
    let (failures, acceptances_from) = match (stop, target) {
        (Stop::Ended { outcome: Ok(_), .. }, None) => {
            return Err("it has completed: to repeat a part of it, rewind it to an operation".to_owned());
        }
        (_, Some(_)) if stop.is_termination() => {
            return Err(
                "a terminated run may have half undone its work: resume it, and cancel it before a rewind"
                    .to_owned(),
            );
        }
        (Stop::Ended { at_ms, .. }, None) if stop.is_termination() => {
            (failures::of_termination(facts, at_ms), None)
        }
        (Stop::Ended { outcome: Err(failure), .. }, _) => {
            (failures::find(facts, failure, choices, &cut)?, Some(0))
        }
        (Stop::Ended { outcome: Ok(_), .. } | Stop::Paused, _) => (Failures::default(), target),
    };
    let mut planner = Planner {
        facts,
        stop,
        choices,
        now_ms,
        cut,
        failures,
        compensation: Compensation::default(),
        signals: Signals::default(),
        deadlines: Vec::new(),
        messages: Vec::new(),
        restarted: BTreeSet::new(),
        fates: BTreeMap::new(),
    };
    let acceptances = acceptances_from.map(|from| compensation::open_acceptances(&planner, from));
    planner.compensation = compensation::find(&planner, &acceptances.unwrap_or_default())?;

    // The rows of signals and values depend on the fates of the entries around them.
    let entries = || facts.all().map(|operation| (operation.place, operation.entry));
    planner.judge(entries().filter(|(_, entry)| entry.sort != Sort::Value))?;
    planner.check_overtaken()?;
    planner.prepare_signals();
    planner.judge(history.signals())?;
    planner.deadlines = planner.repeated_deadlines();
    planner.judge(entries().filter(|(_, entry)| entry.sort == Sort::Value))?;
    planner.check_stranded()?;
    planner.check_deadlines()?;
    planner.check_old_times()?;
    Ok(planner.finish(typed))
}

/// The place of the last operation that `name` or `name#3` names, in full.
fn named(history: &History, typed: &str) -> Result<usize, String> {
    let last =
        history.operations().filter(|(_, entry)| entry.name == typed).max_by_key(|(_, entry)| entry.nth);
    let by_number = || numbered(typed).and_then(|(name, nth)| history.result(name, nth));
    last.map(|(place, _)| place).or_else(by_number).ok_or_else(|| {
        let names = BTreeSet::from_iter(history.operations().map(|(_, entry)| entry.name.as_str()));
        format!("it has no operation `{typed}`, only {}", listed(&names))
    })
}

/// The places that a rewind covers. A child that was dropped before the target may have its entry behind it.
fn covered(facts: &Facts<'_>, target: usize, choices: &Resume) -> Result<BTreeSet<usize>, String> {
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

impl<'a> Stop<'a> {
    fn failure(self) -> Option<&'a Failure> {
        if let Self::Ended { outcome: Err(failure), .. } = self { Some(failure) } else { None }
    }

    fn is_termination(self) -> bool {
        self.failure().is_some_and(|failure| failure.status() == Status::Terminated)
    }
}

impl<'a> Planner<'a> {
    fn judge(&mut self, entries: impl Iterator<Item = (usize, &'a Entry)>) -> Result<(), String> {
        for (place, entry) in entries {
            let fate = self.row(place, entry)?;
            if fate != Fate::Kept {
                self.fates.insert(place, fate);
            }
        }
        Ok(())
    }

    /// Every sort has its rows, and the first that applies decides.
    fn row(&mut self, place: usize, entry: &'a Entry) -> Result<Fate, String> {
        let operation = self.facts.operations.get(&place);
        let is_chosen = operation.is_some_and(|operation| self.is_repeated(operation));
        let is_cut = self.cut.contains(&place);
        let is_retried = self.failures.retried.contains(&place);
        let is_handled = self.failures.handled.contains(&place) && !is_cut;
        let is_undone = self.compensation.undone.contains(&place) && !is_handled;
        let is_compensation = self.compensation.actions.contains(&place);
        let is_void = is_chosen || is_cut || is_retried || is_undone || is_compensation;
        // Its undo action has failed, and what that was to reverse still stands.
        let is_unfinished = operation.is_some_and(|operation| operation.reverses == Some(Reverses::Failed))
            && !self.choices.is_compensation(entry);

        Ok(match entry.sort {
            Sort::Step | Sort::Transaction | Sort::Child => match &entry.result {
                _ if !is_void => Fate::Kept,
                _ if is_chosen || is_undone || (is_compensation && !is_unfinished) => Fate::Renewed,
                // It was undone before an earlier resume, which has kept its failure.
                _ if place < UNRECORDED && self.facts.history.is_renewed(place) => Fate::Renewed,
                // It may have taken effect.
                Err(_) if !entry.mark.is_refused => Fate::Repeated,
                Ok(_) if entry.is_refused() => Fate::Repeated,
                Ok(_) | Err(_) => Fate::Renewed,
            },

            Sort::Send if is_compensation => Fate::Renewed,
            Sort::Send if entry.has_failed() && is_void => Fate::Repeated,
            Sort::Send if entry.has_failed() || (self.keeps_message(entry, is_undone) && !is_chosen) => {
                Fate::Kept
            }
            Sort::Send if is_void || self.is_for_restarted_run(entry) => {
                if let Some(Receiver::Started(run)) = &entry.mark.receiver {
                    self.restarted.insert(run);
                }
                self.messages.push(Message { entry: entry.clone(), is_undone, is_chosen });
                Fate::Renewed
            }

            // A wait has an entry only if it was cancelled.
            Sort::Sleep | Sort::Wait if is_void => Fate::Repeated,
            Sort::Sleep if operation.is_some_and(|sleep| self.may_have_fallback(sleep)) => Fate::Kept,
            Sort::Sleep if self.failures.reactions.contains(&place) && !is_handled => Fate::Repeated,
            Sort::Sleep if self.is_late(place) => Fate::Repeated,

            Sort::Signal => self.signal(place, entry)?,

            Sort::Value if self.choices.keeps(entry) && !is_chosen => Fate::Kept,
            Sort::Value if is_chosen || is_cut || is_compensation => Fate::Repeated,
            Sort::Value if operation.is_some_and(|value| self.is_obsolete(value)) => Fate::Repeated,

            Sort::Input | Sort::Send | Sort::Sleep | Sort::Wait | Sort::Value => Fate::Kept,
        })
    }

    fn fate(&self, place: usize) -> Fate {
        self.fates.get(&place).copied().unwrap_or(Fate::Kept)
    }

    /// Whether the operator has named it in `repeat`. A paused run keeps what it has recorded since its resume.
    fn is_repeated(&self, operation: &Operation<'_>) -> bool {
        let is_old =
            !matches!(self.stop, Stop::Paused) || self.facts.history.is_before_resume(operation.place);
        is_old && self.choices.repeats(operation.entry)
    }

    /// One that was undone takes its number, if the bare name may only say that another use is no compensation.
    fn keeps_message(&self, entry: &Entry, is_undone: bool) -> bool {
        let is_ambiguous = || {
            let mut reactions = self.failures.reactions.iter().map(|place| &self.facts.operations[place]);
            is_undone && reactions.any(|other| other.stands && own_name(other.entry) == own_name(entry))
        };
        self.choices.keeps(entry) && (self.choices.kept.contains(&exact(entry)) || !is_ambiguous())
    }

    /// A new run needs the signals that its predecessor has got.
    fn is_for_restarted_run(&self, entry: &Entry) -> bool {
        let is_restarted = matches!(&entry.mark.receiver, Some(Receiver::Signalled(run)) if self.restarted.contains(run.as_str()));
        is_restarted && entry.mark.undoes.is_none()
    }

    /// The operations that had ended in a branch that a kept timeout or failure drops, each with that winner. It wins again before they can run.
    fn overtaken(&self) -> impl Iterator<Item = (&'a Operation<'a>, &'a Operation<'a>)> {
        let Facts { ending, operations, .. } = self.facts;
        let races = ending.iter().flat_map(|ending| &ending.overtaken);
        races.filter(|(winner, _)| self.fate(*winner) == Fate::Kept).flat_map(move |(winner, results)| {
            results.iter().filter_map(move |place| operations.get(&place).zip(operations.get(winner)))
        })
    }

    /// Asks before the function goes on without an effect that it has had.
    fn check_overtaken(&self) -> Result<(), String> {
        let lost = self.overtaken().find(|(Operation { place, entry, .. }, _)| {
            self.fate(*place) == Fate::Renewed && !entry.has_failed() && !self.choices.keeps(entry)
        });
        let Some((operation, winner)) = lost else { return Ok(()) };
        let (kind, position) =
            if winner.entry.has_failed() { ("failure of", "beside") } else { ("timeout", "around") };
        Err(format!(
            "`{}` would not run again, because the function has gone on from the {kind} `{}` {position} it: \
             give `repeat {FAILED}{}` to repeat both, or `keep {}` to go on without it",
            operation.entry.name,
            winner.entry.name,
            exact(winner.entry),
            exact(operation.entry)
        ))
    }

    /// Asks before an effect stands that the function no longer reaches. A kept winner does not wait while the losing branch repeats
    /// what has led to that effect.
    fn check_stranded(&self) -> Result<(), String> {
        let facts = self.facts;
        let races = facts.ending.iter().flat_map(|ending| &ending.lost_branches);
        for (winner, results) in races.filter(|(winner, _)| self.fate(*winner) == Fate::Kept) {
            let branch = || results.iter().filter_map(|place| facts.operations.get(&place));
            let voided = Vec::from_iter(branch().filter(|earlier| self.fate(earlier.place) != Fate::Kept));
            if voided.is_empty() {
                continue;
            }
            let dropped = facts.all().filter(|loser| loser.is_dropped() && loser.end == *winner);
            for effect in branch().chain(dropped).filter(|effect| effect.stands) {
                if self.fate(effect.place) == Fate::Renewed || self.choices.keeps(effect.entry) {
                    continue;
                }
                let Some(earlier) = voided.iter().find(|earlier| facts.follows(effect, earlier)) else {
                    continue;
                };
                return Err(format!(
                    "the effect of `{}` may be left behind, because `{}` ends its branch before `{}` has run again: \
                     give `keep {}` to leave that effect as it is",
                    effect.entry.name,
                    facts.history.entries()[*winner].name,
                    earlier.entry.name,
                    exact(effect.entry)
                ));
            }
        }
        Ok(())
    }

    /// The places of the operations that a kept timeout drops before they run.
    fn timed_out(&self) -> BTreeSet<usize> {
        let is_kept_timeout = |place| {
            self.facts.ending.is_some_and(|ending| ending.timeouts.binary_search(&place).is_ok())
                && self.fate(place) == Fate::Kept
        };
        let dropped =
            self.facts.all().filter(|operation| operation.is_dropped() && is_kept_timeout(operation.end));
        dropped
            .chain(self.overtaken().map(|(operation, _)| operation))
            .map(|operation| operation.place)
            .collect()
    }

    fn finish(self, typed: &Resume) -> Plan {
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
            inputs: self.facts.ending.map(|ending| ending.inputs.clone()).unwrap_or_default(),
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
            changed.iter().copied().filter(is_listed).partition(|place| entries[*place].sort == Sort::Signal);
        again.extend(self.repeated_losers().map(|loser| loser.place));
        let entry = |place: usize| entries.get(place).unwrap_or_else(|| self.facts.operations[&place].entry);
        let name = |place: &usize| entry(*place).name.clone();
        let has_new_key = |place: &usize| {
            let is_renewed = renewed.contains(place) || self.fate(*place) == Fate::Renewed;
            is_renewed && matches!(entry(*place).sort, Sort::Step | Sort::Child)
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
