//! Which effects were undone. Undo actions have recorded that, and the operator says it for other compensation.

use std::collections::{BTreeMap, BTreeSet};

use super::Planner;
use super::facts::{Operation, Reverses};
use super::names::{FAILED, exact, listed, numbered, own_name};
use crate::format::journal::Entry;
use crate::format::mark::Uses;
use crate::format::rewind::SHOWN_MAX;

#[derive(Default)]
pub(super) struct Compensation {
    /// The places of the operations that have reversed others. They must be able to do so again.
    pub(super) actions: BTreeSet<usize>,
    pub(super) reversed: BTreeSet<Uses>,
    /// The places of those.
    pub(super) undone: BTreeSet<usize>,
}

/// `acceptances` are notes before which the operator may have compensated by hand. The error is a question for the operator.
pub(super) fn find<'a>(planner: &Planner<'a>, acceptances: &[Operation<'a>]) -> Result<Compensation, String> {
    let Planner { facts, choices, failures, .. } = planner;
    let mut judged = Vec::from_iter(facts.all().filter(|operation| is_judged(planner, operation)));
    let has_failed_undo = judged.iter().any(|operation| operation.reverses == Some(Reverses::Failed));
    judged.extend(acceptances);
    let mut counts = BTreeMap::<&str, usize>::new();
    for operation in &judged {
        *counts.entry(&operation.entry.name).or_default() += 1;
    }
    let paired = BTreeSet::from_iter(facts.ending.iter().flat_map(|ending| ending.paired.iter()));
    // A pair is forward work. Only an effect without an undo action needs compensation by hand.
    let unpaired = facts.all().filter(|operation| operation.stands && !paired.contains(&operation.place));
    let first_unpaired = unpaired.map(|operation| operation.end).min().unwrap_or(usize::MAX);
    let mut found = Compensation::default();
    let mut unanswered = Vec::new();
    for operation in judged {
        let Operation { place, entry, .. } = *operation;
        if let Some(Reverses::Exactly(reversed)) = operation.reverses {
            found.actions.insert(place);
            found.reversed.extend(reversed.iter().cloned());
            continue;
        }
        for typed in choices.reversed_by(entry) {
            found.reversed.extend(uses(planner, operation, counts[entry.name.as_str()], typed)?);
        }
        let is_named = choices.is_compensation(entry);
        if is_named || !operation.is_forward() {
            found.actions.insert(place);
        }
        let needs_answer = match operation.reverses {
            // The function has said that it reverses something, so `keep-all` would be wrong.
            Some(Reverses::Ambiguous(_)) => entry.may_have_effect(),
            _ if choices.keeps_all => false,
            Some(Reverses::Failed) => entry.sort.is_effect(),
            Some(_) => entry.may_have_effect(),
            None if entry.mark.note.is_some() => !has_failed_undo,
            None if paired.contains(&place) && place < first_unpaired && !entry.has_failed() => false,
            None => failures.reactions.contains(&place) && !planner.is_repeated(operation),
        };
        if needs_answer && !is_named && !choices.keeps(entry) {
            unanswered.push(operation);
        }
    }
    found.undone = found.reversed.iter().flat_map(|uses| facts.places_of(uses)).collect();
    unanswered.retain(|operation| !found.undone.contains(&operation.place));
    if unanswered.is_empty() { Ok(found) } else { Err(question(planner, &unanswered)) }
}

/// Whether it may be compensation that the resume takes back.
fn is_judged(planner: &Planner<'_>, operation: &Operation<'_>) -> bool {
    let Planner { facts, failures, cut, choices, .. } = planner;
    let is_chosen = cut.contains(&operation.place) || planner.is_repeated(operation);
    if operation.is_forward() {
        return operation.stands && (is_chosen || failures.reactions.contains(&operation.place));
    }
    let mut reversed = operation.entry.mark.undoes.iter().flatten().flat_map(|uses| facts.places_of(uses));
    is_chosen
        || failures.unwound.contains(&operation.place)
        || (!choices.repeated.is_empty()
            && reversed.any(|place| planner.is_repeated(&facts.operations[&place])))
}

/// What the operator means by `charge`, `charge#3` or `charge#*`, for a compensation that has run `count` times.
fn uses(
    planner: &Planner<'_>,
    compensation: &Operation<'_>,
    count: usize,
    typed: &str,
) -> Result<Vec<Uses>, String> {
    let Planner { facts, failures, .. } = planner;
    let by = &compensation.entry.name;
    let scope = by.strip_suffix(own_name(compensation.entry)).unwrap_or_default();
    let resolve = |name: &str| {
        [[scope, name].concat(), name.to_owned()].into_iter().find(|name| facts.named(name).next().is_some())
    };
    // A name may itself contain `#`.
    let (all, one) =
        if resolve(typed).is_some() { (None, None) } else { (typed.strip_suffix("#*"), numbered(typed)) };
    let bare = all.or(one.map(|(name, _)| name)).unwrap_or(typed);
    let name = match resolve(bare) {
        Some(name) => name,
        None if facts.history.signals().any(|(_, signal)| signal.name == bare) => {
            return Ok(vec![Uses::one(bare, 0)]);
        }
        None => [scope, bare].concat(),
    };
    let earlier = Vec::from_iter(facts.named(&name).filter(|operation| operation.after < compensation.end));
    let effects = Vec::from_iter(earlier.iter().filter(|operation| operation.entry.may_have_effect()));
    // Without an ending, an operation that a timeout has dropped has left no trace.
    let next = earlier.last().map_or(0, |last| last.entry.nth + 1);
    let may_lack_next = facts.ending.is_none()
        && failures.retried.iter().any(|place| facts.operations[place].entry.nth == next);
    let is_paired = (count == effects.len() || count >= earlier.len()) && !may_lack_next;
    match one {
        Some((_, nth)) if nth <= next => Ok(vec![Uses::one(&name, nth)]),
        None if !earlier.is_empty() && (all.is_some() || is_paired) => {
            Ok(effects.iter().map(|operation| Uses::one(&name, operation.entry.nth)).collect())
        }
        None if !earlier.is_empty() => Err(format!(
            "it is not known which use of `{bare}` was reversed by `{by}`: name one, as in `{bare}#{next}`, or all with `{bare}#*`"
        )),
        _ => Err(format!("it has no operation `{typed}` before `{by}`")),
    }
}

fn question(planner: &Planner<'_>, unanswered: &[&Operation<'_>]) -> String {
    let names = BTreeSet::from_iter(unanswered.iter().map(|operation| own_name(operation.entry)));
    let first = unanswered.iter().min_by_key(|operation| own_name(operation.entry)).expect("there is one");
    let name = own_name(first.entry);
    let mut retried = planner.failures.retried.iter().map(|place| &planner.facts.operations[place]);
    let hint = match first.reverses {
        Some(Reverses::Ambiguous(of)) => {
            format!("; it reverses some use of `{of}`: name each, as in `{of}#2`, or all with `{of}#*`")
        }
        Some(Reverses::Failed) => {
            "; its undo action has failed, so name only what was undone regardless".to_owned()
        }
        Some(_) => String::new(),
        None if first.entry.mark.note.is_some() => {
            "; it stands for what the operator did before the acceptance".to_owned()
        }
        None => retried
            .rfind(|failed| !failed.is_dropped() && planner.facts.follows(first, failed))
            .map_or_else(String::new, |failed| {
                format!("; if the function has handled the failure, give `keep {}`", exact(failed.entry))
            }),
    };
    let forward = unanswered.iter().filter(|operation| operation.is_forward() && !operation.is_dropped());
    let failed = forward
        .map(|operation| operation.entry)
        .filter(|entry| entry.has_failed() && !entry.is_cancellation());
    let retries =
        Vec::from_iter(failed.take(SHOWN_MAX).map(|entry| format!("`repeat {FAILED}{}`", exact(entry))));
    let retries = match retries.is_empty() {
        true => String::new(),
        false => format!(
            "; a kept operation keeps its failure, so if that was not handled, add {}",
            retries.join(", ")
        ),
    };
    format!(
        "{} ran after the failure, and may have undone earlier operations: name those, as in `undoes {name}=NAME`, or give `keep {name}`{hint}{retries}",
        listed(&names)
    )
}

/// The acceptances of unfinished sagas from a place on, for which no resume has answered yet.
pub(super) fn open_acceptances<'a>(planner: &Planner<'a>, from: usize) -> Vec<Operation<'a>> {
    let history = planner.facts.history;
    let mut open = Vec::<(usize, &Entry)>::new();
    for (place, entry) in history.entries().iter().enumerate().skip(from.max(history.input())) {
        if entry.accepts_unfinished_saga() {
            open.push((place, entry));
        } else if let Some(rewind) = &entry.mark.rewind {
            let choices = &rewind.choices;
            let is_answered =
                |entry: &Entry| choices.keeps_all || choices.keeps(entry) || choices.is_compensation(entry);
            let mut voided = rewind.voided.places(place).map(|place| &history.entries()[place]);
            let has_answered_undo = voided.any(|entry| entry.mark.undoes.is_some() && is_answered(entry));
            open.retain(|(_, note)| !has_answered_undo && !is_answered(note));
        }
    }
    // One answer covers them all.
    Vec::from_iter(open.pop().map(|(place, note)| Operation::new(history, place, note)))
}
