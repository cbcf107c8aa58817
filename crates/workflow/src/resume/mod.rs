//! Which operations a resumed run repeats. It must repeat no effect that still stands, and trust none that was undone.
//!
//! `facts` reads what is recorded. From that, `rewind` finds what is cut, `failures` what is retried, and `compensation` what was undone. Then
//! [`Planner::row`] gives each entry its fate, with `signals`, `values` and `messages` for the rows of those sorts.
//! `races` checks the branches that lose again, `stale` the kept steps, and `output` writes the plan.
//! Wherever a fact is lacking, the error is a question that names its answers.
//!
//! The journal does not show how results flow through the function. So the replay checks the plan: see `replay::resumed`.

mod compensation;
mod facts;
mod failures;
mod messages;
mod names;
mod output;
mod races;
mod rewind;
mod signals;
mod stale;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use self::compensation::Compensation;
pub(crate) use self::facts::Facts;
use self::facts::{Operation, Reverses};
use self::failures::Failures;
pub(crate) use self::messages::{Message, runs_to_replace};
use self::names::{exact, own_name};
use self::rewind::{covered, named};
use self::signals::Signals;
use crate::format::ending::UNRECORDED;
use crate::format::failure::Failure;
use crate::format::journal::{Entry, Sort};
use crate::format::mark::Receiver;
use crate::format::payload::Recorded;
use crate::format::rewind::{Resume, Resumed, Rewind};
use crate::format::summary::Status;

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
pub(crate) fn plan(facts: &Facts<'_>, stop: Stop<'_>, typed: &Resume, now_ms: u64) -> Result<Plan, String> {
    let history = facts.history;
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
    planner.judge(entries().filter(|(_, entry)| !entry.sort.is_local_value()))?;
    planner.check_overtaken()?;
    planner.check_reversed()?;
    planner.prepare_signals();
    planner.judge(history.signals())?;
    planner.deadlines = planner.repeated_deadlines();
    planner.judge(entries().filter(|(_, entry)| entry.sort.is_local_value()))?;
    planner.check_stranded()?;
    planner.check_deadlines()?;
    planner.check_old_times()?;
    planner.check_stale_steps()?;
    Ok(planner.finish(typed))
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
            Sort::Sleep if operation.is_some_and(|sleep| self.may_have_kept_loser(sleep)) => Fate::Kept,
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

    /// One that was undone takes its number, if the bare name may only say that some use is no compensation.
    /// Other answers may have removed that question since, so every use counts that could have raised it.
    fn keeps_message(&self, entry: &Entry, is_undone: bool) -> bool {
        let is_ambiguous = || {
            is_undone
                && self.facts.all().any(|other| other.stands && own_name(other.entry) == own_name(entry))
        };
        self.choices.keeps(entry) && (self.choices.kept.contains(&exact(entry)) || !is_ambiguous())
    }

    /// A new run needs the signals that its predecessor has got.
    fn is_for_restarted_run(&self, entry: &Entry) -> bool {
        let is_restarted = matches!(&entry.mark.receiver, Some(Receiver::Signalled(run)) if self.restarted.contains(run.as_str()));
        is_restarted && entry.mark.undoes.is_none()
    }
}
