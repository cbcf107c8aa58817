//! Which failures a resume retries. One that the function has handled must stay, because its fallback may stand.
//! A fallback is an effect, or a signal that the function has received.
//!
//! A failure is that of an operation, of a saga, or a timeout. Each is judged within the innermost failed saga around it, or else within
//! the function. A saga that stays as it is keeps all failures inside it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Json;

use super::facts::{Facts, Operation};
use super::names::{FAILED, exact, own_name};
use crate::format::ending::Cause;
use crate::format::failure::Failure;
use crate::format::journal::Entry;
use crate::format::rewind::Resume;

/// Sets of places.
#[derive(Default)]
pub(super) struct Failures {
    /// The failed operations and timeouts that run again.
    pub(super) retried: BTreeSet<usize>,
    /// Those that the function has handled.
    pub(super) handled: BTreeSet<usize>,
    /// The operations of the undo actions of the sagas that run again.
    pub(super) unwound: BTreeSet<usize>,
    /// The operations that may be the function's reaction to a failure that is retried.
    pub(super) reactions: BTreeSet<usize>,
}

#[derive(Clone, Copy)]
struct Failed<'f> {
    id: Cause,
    /// The operation, or the last one of the saga.
    last: &'f Operation<'f>,
    /// The operator knows the failure by this name.
    named: &'f Entry,
}

/// Why a saga or the function has failed.
enum Blame<'f> {
    Recorded(Vec<Failed<'f>>),
    /// The function has created its failure, probably for one of these, which have no fallback.
    ///
    /// That only ever keeps an earlier failure. If it is wrong, no effect stands twice, and the run fails as before.
    Presumed(Vec<Failed<'f>>),
}

#[derive(Clone, Copy)]
enum Fallback<'f> {
    Effect(&'f Operation<'f>),
    /// With the place of the latest result before its wait began.
    Signal {
        after: usize,
    },
}

/// The index of a failed saga, or `None` for the function.
type Level = Option<usize>;

struct Search<'f> {
    facts: &'f Facts<'f>,
    outcome: &'f Failure,
    choices: &'f Resume,
    cut: &'f BTreeSet<usize>,
    levels: BTreeMap<Level, Vec<Failed<'f>>>,
    causes: BTreeSet<Cause>,
    found: Failures,
}

/// `cut` has the places that a rewind covers. The error is a question for the operator.
pub(super) fn find(
    facts: &Facts<'_>,
    outcome: &Failure,
    choices: &Resume,
    cut: &BTreeSet<usize>,
) -> Result<Failures, String> {
    let (causes, timeouts) = match facts.ending {
        Some(ending) => (ending.causes.clone(), ending.timeouts.clone()),
        None => without_ending(facts, outcome),
    };
    let mut search = Search {
        facts,
        outcome,
        choices,
        cut,
        levels: BTreeMap::new(),
        causes: BTreeSet::new(),
        found: Failures::default(),
    };
    search.blame(&causes);
    search.collect(&BTreeSet::from_iter(timeouts));
    let is_retried = search.judge_level(None, &causes)?;
    let is_by_itself = causes.contains(&Cause::Function);
    let is_compensated = search.find_compensation(is_by_itself)?;
    if is_by_itself && facts.ending.is_none() {
        search.suspect_unmarked_undo();
    }
    let trusts_effects = facts.all().any(|operation| operation.stands && !cut.contains(&operation.place));
    let is_unexplained = (is_by_itself && !is_retried && !is_compensated) || search.may_rewind_compensation();
    if is_unexplained && trusts_effects && !choices.keeps_all {
        return Err(format!(
            "{BY_ITSELF}may have compensated before: name that with `undoes`, or give `keep-all`"
        ));
    }
    Ok(search.found)
}

/// The children that were terminated with their run. Nothing else has failed by that, so a saga that was undoing its work goes on.
pub(super) fn of_termination(facts: &Facts<'_>, ended_ms: u64) -> Failures {
    let is_after_end = |child: &&Operation<'_>| match facts.ending {
        Some(ending) => child.place >= ending.entries,
        None => child.entry.ended_ms >= ended_ms,
    };
    let children =
        facts.all().filter(|operation| operation.entry.child().is_some() && operation.entry.has_failed());
    Failures {
        retried: children.filter(is_after_end).map(|child| child.place).collect(),
        ..Failures::default()
    }
}

/// The causes and the possible timeouts of a run that has not recorded them. A cause is certain only if no other failure is equal to it.
fn without_ending(facts: &Facts<'_>, outcome: &Failure) -> (Vec<Cause>, Vec<usize>) {
    let forward = || facts.all().filter(|operation| operation.is_forward());
    let is_timeout = |entry: &Entry| entry.sort.is_timer() && outcome.is_timeout_of(own_name(entry));
    let equal = forward()
        .filter(|Operation { entry, .. }| entry.result.as_ref().err() == Some(outcome) || is_timeout(entry));
    let equal = Vec::from_iter(equal.map(|operation| Cause::Entry(operation.place)));
    let sleeps = forward().filter(|operation| operation.entry.sort.is_timer());
    // It may be a timeout in another branch than the cause.
    let ends_branch = |sleep| {
        facts.followers(sleep).all(|next| next.after != sleep.end || !next.is_forward())
            && facts.is_concurrent(sleep)
    };
    let has_refusal = forward().any(|Operation { entry, .. }| entry.is_refused() && quotes(outcome, entry));
    if (equal.len() == 1 && !has_refusal) || outcome.is_cancelled() {
        return (equal, sleeps.filter(|sleep| ends_branch(sleep)).map(|sleep| sleep.place).collect());
    }
    let precedes_undo = |sleep| facts.followers(sleep).next().is_some_and(|next| !next.is_forward());
    let is_explained = forward().any(|operation| quotes(outcome, operation.entry));
    let time = forward().find(|value| value.entry.is_time());
    let may_be_deadline = |sleep| {
        !is_explained
            && (time.is_some_and(|time| facts.follows(sleep, time))
                || facts.followers(sleep).next().is_none())
    };
    let timeouts = sleeps.filter(|sleep| {
        is_timeout(sleep.entry) || precedes_undo(sleep) || ends_branch(sleep) || may_be_deadline(sleep)
    });
    (vec![Cause::Function], timeouts.map(|sleep| sleep.place).collect())
}

/// Whether the run's failure has the text of this entry's failure, or a text of its refusal.
fn quotes(outcome: &Failure, entry: &Entry) -> bool {
    fn has_text_of(message: &str, value: &Json) -> bool {
        match value {
            Json::String(text) => !text.is_empty() && message.contains(text),
            Json::Array(items) => items.iter().any(|item| has_text_of(message, item)),
            Json::Object(fields) => fields.values().any(|field| has_text_of(message, field)),
            Json::Null | Json::Bool(_) | Json::Number(_) => false,
        }
    }
    match &entry.result {
        Err(failure) => outcome.message().contains(failure.message()),
        Ok(replies) => {
            entry.is_refused()
                && serde_json::from_str(&replies.to_string())
                    .is_ok_and(|json| has_text_of(outcome.message(), &json))
        }
    }
}

impl<'f> Blame<'f> {
    fn failures(&self) -> &[Failed<'f>] {
        match self {
            Self::Recorded(failures) | Self::Presumed(failures) => failures,
        }
    }
}

impl<'f> Search<'f> {
    fn blame(&mut self, causes: &[Cause]) {
        for cause in causes {
            if let (true, Cause::Saga(saga)) = (self.causes.insert(*cause), cause) {
                self.blame(&self.facts.sagas()[*saga].causes);
            }
        }
    }

    fn collect(&mut self, timeouts: &BTreeSet<usize>) {
        let facts = self.facts;
        let failed_sagas = |operation: &'f Operation<'f>| {
            operation.sagas.iter().copied().filter(|saga| !facts.sagas()[*saga].causes.is_empty())
        };
        for operation in facts.all().filter(|operation| operation.is_forward()) {
            let (entry, id) = (operation.entry, Cause::Entry(operation.place));
            // No fallback answers a cancellation that the operator takes back. Nor does one answer a failure that the operator blames.
            let is_failure = entry.has_failed() || timeouts.contains(&operation.place);
            if entry.is_cancellation() || (is_failure && self.choices.blames(entry)) {
                self.causes.insert(id);
                self.causes.extend(failed_sagas(operation).map(Cause::Saga));
            }
            let has_failed = entry.has_failed() && (operation.is_recorded() || entry.sort.is_effect());
            if has_failed || timeouts.contains(&operation.place) || self.causes.contains(&id) {
                let failed = Failed { id, last: operation, named: entry };
                self.levels.entry(failed_sagas(operation).next()).or_default().push(failed);
            }
        }
        for (index, saga) in facts.sagas().iter().enumerate().filter(|(_, saga)| !saga.causes.is_empty()) {
            let members =
                || saga.undo.iter().chain(saga.body.iter()).filter_map(|place| facts.operations.get(&place));
            let Some(last) = members().max_by_key(|member| member.end) else { continue };
            let named = self.first_cause(index).or(members().next()).unwrap_or(last).entry;
            let level = failed_sagas(last).find(|outer| *outer > index);
            self.levels.entry(level).or_default().push(Failed { id: Cause::Saga(index), last, named });
        }
    }

    fn first_cause(&self, saga: usize) -> Option<&'f Operation<'f>> {
        match self.facts.sagas()[saga].causes.first()? {
            Cause::Entry(place) => self.facts.operations.get(place),
            Cause::Saga(inner) => self.first_cause(*inner),
            Cause::Function => None,
        }
    }

    /// The level runs again, and has failed for `causes`. Returns whether one of its failures is retried.
    fn judge_level(&mut self, level: Level, causes: &[Cause]) -> Result<bool, String> {
        self.blame(causes);
        let failures = self.levels.remove(&level).unwrap_or_default();
        let blame = if causes.contains(&Cause::Function) {
            let is_last = |failed: &&Failed<'f>| {
                failed.named.has_failed()
                    && !failed.last.is_dropped()
                    && self.fallbacks(**failed, level).next().is_none()
            };
            Blame::Presumed(failures.iter().filter(is_last).copied().collect())
        } else {
            Blame::Recorded(failures.iter().filter(|failed| self.is_cause(failed)).copied().collect())
        };
        let mut is_any = false;
        for failed in failures {
            if !self.is_retried(failed, level, &blame)? {
                self.keep(failed);
                continue;
            }
            // An old journal does not show that a sleep was a timeout.
            let is_certain =
                self.facts.ending.is_some() || failed.named.has_failed() || self.is_cause(&failed);
            is_any |= (is_certain && !failed.last.is_dropped()) || matches!(failed.id, Cause::Saga(_));
            self.add_reactions(failed, level);
            if let Cause::Saga(index) = failed.id {
                let saga = &self.facts.sagas()[index];
                self.found.unwound.extend(saga.undo.iter());
                self.judge_level(Some(index), &saga.causes)?;
            } else {
                self.found.retried.insert(failed.last.place);
            }
        }
        Ok(is_any)
    }

    /// An operation that was dropped for a cause shares its fate.
    fn is_cause(&self, failed: &Failed<'_>) -> bool {
        self.causes.contains(&failed.id) || self.causes.contains(&Cause::Entry(failed.last.end))
    }

    /// The first case that applies decides.
    fn is_retried(&self, failed: Failed<'f>, level: Level, blame: &Blame<'f>) -> Result<bool, String> {
        let Self { facts, choices, .. } = *self;
        let Failed { id, last, named } = failed;
        let is_operation = matches!(id, Cause::Entry(_));
        let is_timeout = is_operation && named.sort.is_timer();
        let is_by_itself = matches!(blame, Blame::Presumed(_));

        if choices.blames(named) {
            return Ok(true);
        }
        let is_kept = self.is_kept(failed);
        if is_kept && (named.has_failed() || named.sort.is_timer()) && named.mark.undoes.is_none() {
            return Ok(false);
        }
        if self.is_cause(&failed) {
            // The operator may have kept the timeout that has dropped it.
            return Ok(!(is_operation && last.is_dropped() && self.found.handled.contains(&last.end)));
        }
        let Some(fallback) = self.fallbacks(failed, level).next() else {
            // Nothing rests on it, so either answer is safe. It stays if the function has gone on from it.
            let mut next = self.followers(failed, level).filter(|next| next.after == last.end);
            let has_gone_on = next.any(|next| {
                // A function that fails by itself may have reported the timeout, and failed for it.
                let may_be_report = is_by_itself && next.entry.has_failed();
                (!is_by_itself && self.precedes(Fallback::Effect(next), blame.failures()))
                    || (is_timeout && next.entry.sort.is_effect() && !may_be_report)
            });
            let has_raced_undone = || facts.all().any(|other| other.is_undone && other.has_raced(last));
            // If its race begins again, a failure that stays would win it.
            let races_again = is_operation && last.is_dropped() && self.found.retried.contains(&last.end);
            return Ok(!has_gone_on
                || races_again
                || (is_operation && last.is_undone)
                || (is_timeout && has_raced_undone()));
        };
        if is_kept || self.is_overtaken(failed, level, blame) {
            return Ok(false);
        }
        if is_operation && last.is_dropped() {
            return Ok(self.found.retried.contains(&last.end));
        }
        let is_compensated =
            matches!(fallback, Fallback::Effect(effect) if choices.is_compensation(effect.entry));
        if self.cut.contains(&last.place) || is_compensated {
            return Ok(true);
        }
        // `keep-all` confirms that the function has failed by itself. That is not credible if it quotes this failure.
        let is_quoted = quotes(self.outcome, named);
        if is_by_itself && choices.keeps_all && !is_quoted {
            return Ok(false);
        }
        let (name, exact) = (&named.name, exact(named));
        Err(format!(
            "{}it is not known whether it has handled the failure of {}`{name}`: if so, give `keep {exact}`; \
             if `{name}` has made it fail, rewind to that, or give `repeat {FAILED}{exact}`",
            if is_by_itself && !is_quoted && blame.failures().is_empty() { BY_ITSELF } else { "" },
            if named.has_failed() || named.sort.is_timer() { "" } else { "the saga with " },
        ))
    }

    /// What stands, and may be the function's answer to a failure.
    fn fallbacks(&self, failed: Failed<'f>, level: Level) -> impl Iterator<Item = Fallback<'f>> {
        let facts = self.facts;
        // Without an ending, a sleep is the only trace of a step that has timed out.
        let may_stand = move |later: &&Operation<'_>| {
            later.stands || (facts.ending.is_none() && later.entry.sort.is_timer())
        };
        // The last execution may have failed before it came to a kept effect, which is then in none of its sagas.
        let is_unreached = move |later: &&Operation<'_>| {
            level.is_some() && later.sagas.is_empty() && facts.history.is_before_resume(later.place)
        };
        let effects = self.followers(failed, level).chain(self.followers(failed, None).filter(is_unreached));
        let signals = facts.signals_after(failed.last).map(|(_, after)| Fallback::Signal { after });
        effects.filter(may_stand).map(Fallback::Effect).chain(signals)
    }

    /// Whether the function has gone on to a fallback, and has then failed for something else.
    fn is_overtaken(&self, failed: Failed<'f>, level: Level, blame: &Blame<'f>) -> bool {
        let is_credible = match blame {
            Blame::Recorded(_) => true,
            Blame::Presumed(last) => {
                let is_quoted =
                    quotes(self.outcome, failed.named) || self.outcome.is_timeout_of(own_name(failed.named));
                !last.is_empty() && !is_quoted
            }
        };
        is_credible
            && self.fallbacks(failed, level).any(|fallback| self.precedes(fallback, blame.failures()))
            && !self.may_wait_in_join(failed, level)
    }

    /// Whether the function has begun it before it knew any of these failures.
    fn precedes(&self, fallback: Fallback<'_>, failures: &[Failed<'_>]) -> bool {
        !failures.iter().any(|failed| match fallback {
            Fallback::Effect(effect) => self.facts.follows(effect, failed.last),
            Fallback::Signal { after } => after >= failed.last.end,
        })
    }

    /// Whether the operator says that it was handled. That takes its number if the bare name may answer another question.
    fn is_kept(&self, failed: Failed<'f>) -> bool {
        let Failed { last, named, .. } = failed;
        let is_ambiguous = || {
            named.is_cancellation()
                || (self.is_cause(&failed) && self.found.reactions.contains(&last.place))
                || self
                    .facts
                    .followers(last)
                    .any(|later| later.stands && own_name(later.entry) == own_name(named))
        };
        self.choices.keeps(named) && (self.choices.kept.contains(&exact(named)) || !is_ambiguous())
    }

    /// Whether the function has held a failure, and has begun nothing upon it or has failed in another branch. It may yet return it.
    fn may_wait_in_join(&self, failed: Failed<'f>, level: Level) -> bool {
        // Unless its map has failed with it, an item has returned its failure as a value on purpose.
        if failed.last.is_in_map()
            && self.facts.ending.is_some_and(|ending| !ending.of_maps.contains(&failed.id))
        {
            return false;
        }
        let is_unanswered = || self.followers(failed, level).all(|next| next.after != failed.last.end);
        match self.facts.ending {
            Some(ending) if ending.beside.contains(&failed.id) => true,
            Some(ending) => ending.held.contains(&failed.id) && is_unanswered(),
            None => self.facts.is_concurrent(failed.last),
        }
    }

    /// The operations of the level that the function may have begun because of a failure.
    fn followers(
        &self,
        failed: Failed<'f>,
        level: Level,
    ) -> impl Iterator<Item = &'f Operation<'f>> + use<'f> {
        self.facts.followers(failed.last).filter(move |later| {
            let is_inside = matches!(failed.id, Cause::Saga(saga) if later.sagas.contains(&saga));
            later.is_forward() && !is_inside && level.is_none_or(|saga| later.sagas.contains(&saga))
        })
    }

    fn add_reactions(&mut self, failed: Failed<'f>, level: Level) {
        let followers = self.followers(failed, level);
        self.found.reactions.extend(followers.map(|later| later.place));
    }

    fn keep(&mut self, failed: Failed<'f>) {
        let Cause::Saga(saga) = failed.id else {
            self.found.handled.insert(failed.last.place);
            return;
        };
        for inner in self.levels.remove(&Some(saga)).unwrap_or_default() {
            self.keep(inner);
        }
    }

    /// Whether a saga has failed for a value, and the rewind covers an effect that may have been a reaction to that.
    fn may_rewind_compensation(&self) -> bool {
        let later = self.cut.iter().skip(1).map(|place| &self.facts.operations[place]);
        let effects = Vec::from_iter(later.filter(|operation| operation.stands));
        self.causes.contains(&Cause::Function)
            && self.found.retried.is_empty()
            && !effects.is_empty()
            && !effects.iter().any(|effect| self.choices.is_compensation(effect.entry))
    }

    /// Release 0.1.4 has not marked an undo action that was a scope. So the effects just before the first marked one may be such.
    fn suspect_unmarked_undo(&mut self) {
        let Failures { unwound, retried, reactions, .. } = &mut self.found;
        let Some(first) = unwound.first() else { return };
        let earlier = self.facts.operations.range(..*first).rev();
        let doubtful =
            earlier.take_while(|(place, operation)| !operation.is_undone && !retried.contains(place));
        reactions.extend(doubtful.filter(|(_, operation)| operation.stands).map(|(place, _)| *place));
    }

    /// Compensation shows a failure that is not recorded. That is an undo action of a saga that the ending lacks, or an operation
    /// that the operator has named. Returns whether there is some.
    fn find_compensation(&mut self, is_by_itself: bool) -> Result<bool, String> {
        let facts = self.facts;
        let recorded = BTreeSet::from_iter(facts.sagas().iter().flat_map(|saga| saga.undo.iter()));
        let mut is_any = false;
        for operation in facts.all().filter(|operation| !recorded.contains(&operation.place)) {
            let failed =
                Failed { id: Cause::Entry(operation.place), last: operation, named: operation.entry };
            let follows = |places: &BTreeSet<usize>| {
                places.iter().any(|place| {
                    facts.operations.get(place).is_some_and(|earlier| facts.follows(operation, earlier))
                })
            };
            if operation.is_forward() {
                if !is_by_itself || !self.choices.is_compensation(operation.entry) {
                    continue;
                }
                self.found.reactions.insert(operation.place);
            } else if follows(&self.found.retried)
                || follows(&self.found.unwound)
                || (is_by_itself && self.is_retried(failed, None, &Blame::Presumed(Vec::new()))?)
            {
                self.found.unwound.insert(operation.place);
            } else {
                continue;
            }
            self.add_reactions(failed, None);
            is_any = true;
        }
        Ok(is_any)
    }
}

const BY_ITSELF: &str = "the function has failed by itself, and ";
