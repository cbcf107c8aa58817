//! Judges a run by its [`Ledger`] and its status. It knows nothing of journals.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use workflow::Status;

use super::ledger::{Belief, Event, Ledger, Plan, standing};
use super::program::last_part;
use super::provider::{OUTAGE, PATIENCE};

/// Where a run has come to rest.
pub(super) struct End {
    pub(super) status: Status,
    /// Of its failure or its pause.
    pub(super) reason: String,
    /// From its start or its last resume to its end.
    pub(super) time: Duration,
    /// The labels of the effects that its program must have.
    pub(super) required: Vec<String>,
    /// Its program is not deterministic, a deploy may harm it, or it has a question for the operator.
    pub(super) may_pause: bool,
}

#[derive(Debug)]
pub(super) struct Fault {
    rule: &'static str,
    detail: String,
}

type Verdict = Result<(), Fault>;

pub(super) fn judge(ledger: &Ledger, end: &End) -> Verdict {
    history(ledger)?;
    match end.status {
        Status::Completed => dry_run(ledger).and(completed(ledger, end)).and(failed_sagas(ledger)),
        Status::Failed | Status::Cancelled => failed_sagas(ledger).and(cause(ledger, end)),
        Status::Terminated => Ok(()),
        Status::Paused => require(end.may_pause || !ledger.owed().is_empty(), "it has paused", &end.reason),
        _ => require(false, "it is stuck", end.status),
    }
}

/// The rules that hold at every moment.
pub(super) fn history(ledger: &Ledger) -> Verdict {
    let mut undone = BTreeSet::new();
    for (place, event) in ledger.events.iter().enumerate() {
        match event {
            Event::Effect(label, _) => {
                let before = standing(&ledger.events[..place]);
                let is_only = before.iter().all(|effect| effect.label != label || effect.is_written_off);
                require(is_only, "an effect stands twice", label)?;
                require(!undone.contains(label), "an effect follows its compensation", label)?;
            }
            Event::Undone(label) => _ = undone.insert(label),
            Event::Resumed(_) | Event::Accepted => undone.clear(),
            Event::Complaint(complaint) => require(false, complaint, "see the ledger")?,
            _ => {}
        }
    }
    Ok(())
}

/// For a program that is one saga, before its calls are copied to the ledger.
pub(super) fn compensation_is_last(ledger: &Ledger) -> Verdict {
    let mut unwinding = ledger.events.iter().skip_while(|event| !matches!(event, Event::Undone(_)));
    let late = unwinding.find(|event| matches!(event, Event::Effect(..)));
    require(late.is_none(), "an effect follows the compensation", format_args!("{late:?}"))
}

/// For a run that has completed without an undo action: its results are the effects that stand.
pub(super) fn all_is_known(ledger: &Ledger) -> Verdict {
    results_stand(ledger)?;
    for effect in standing(&ledger.events).iter().filter(|effect| !effect.is_written_off) {
        let is_known = ledger.beliefs[""].results.iter().any(|(label, _)| label == effect.label);
        require(is_known, "an effect is left behind", effect.label)?;
    }
    Ok(())
}

/// For a program that is one saga, and has failed. An acceptance before the failure covers only the effects that its build lacks.
pub(super) fn all_is_undone(ledger: &Ledger) -> Verdict {
    let mut unwinding = ledger.events.iter().skip_while(|event| !matches!(event, Event::Failed(_)));
    let is_accepted = unwinding.any(|event| *event == Event::Accepted);
    match standing(&ledger.events).iter().find(|effect| !effect.is_written_off) {
        Some(effect) => require(is_accepted, "a failed saga has left an effect", effect.label),
        None => Ok(()),
    }
}

fn results_stand(ledger: &Ledger) -> Verdict {
    let standing = standing(&ledger.events);
    for (label, receipt) in &ledger.beliefs[""].results {
        let mut candidates = standing.iter().filter(|effect| effect.label == label);
        let stands = candidates.any(|effect| receipt.is_none_or(|receipt| receipt == effect.receipt));
        require(stands, "it rests on an effect or a signal that does not stand", label)?;
    }
    Ok(())
}

fn completed(ledger: &Ledger, end: &End) -> Verdict {
    results_stand(ledger)?;
    let standing = standing(&ledger.events);
    for label in &end.required {
        require(ledger.stands(label), "an effect is missing", label)?;
    }
    for effect in standing.iter().filter(|effect| !effect.is_written_off && !effect.label.ends_with('?')) {
        let is_required = end.required.iter().any(|label| label == effect.label);
        let is_begun = ledger.beliefs.values().any(|belief| belief.begun.contains(effect.label));
        require(is_required || is_begun, "an effect of another branch stands", effect.label)?;
    }
    Ok(())
}

fn failed_sagas(ledger: &Ledger) -> Verdict {
    for effect in standing(&ledger.events).iter().filter(|effect| !effect.is_written_off) {
        let is_given_up = ledger.beliefs.values().any(|belief| ledger.is_given_up(effect.label, belief));
        require(!is_given_up, "a failed saga has left an effect", effect.label)?;
    }
    Ok(())
}

/// A resume repeats what has failed, so another failure needs another cause.
fn cause(ledger: &Ledger, end: &End) -> Verdict {
    // A run that was terminated or paused goes on from where it was, which may be on its way to a failure.
    let is_new_try = |event: &Event| match event {
        Event::Resumed(plan) => !matches!(plan.from, Status::Terminated | Status::Paused),
        _ => false,
    };
    let events = ledger.events.rsplit(is_new_try).next().unwrap();
    let has_cause = match end.reason.as_str() {
        reason if reason.ends_with("cancelled") => events.contains(&Event::Cancelled),
        reason if reason.ends_with(OUTAGE) => events.iter().any(|event| matches!(event, Event::Failed(_))),
        reason if reason.contains("has passed") => end.time >= PATIENCE,
        // These are for a value, which a resume keeps.
        reason => reason == "added" || reason.ends_with("the verdict is no"),
    };
    require(has_cause, "it has failed without a new cause", &end.reason)
}

/// An operation that the last dry run has listed reaches the provider again, if the function has come to all its uses.
fn dry_run(ledger: &Ledger) -> Verdict {
    let (Some(Plan { repeated, renewed, .. }), events) = ledger.since_resume() else { return Ok(()) };
    let Belief { results, .. } = &ledger.beliefs[""];
    for name in repeated {
        let uses = requested(&ledger.events, name);
        if !uses.iter().all(|label| results.iter().any(|(result, _)| result == label)) {
            continue;
        }
        let listed = |names: &[String]| names.iter().filter(|other| *other == name).count().min(uses.len());
        let is_new = |event: &&Event| matches!(event, Event::Effect(label, _) if last_part(label) == name);
        require(
            requested(events, name).len() >= listed(repeated),
            "a listed operation is not repeated",
            name,
        )?;
        require(events.iter().filter(is_new).count() >= listed(renewed), "a listed key is not new", name)?;
    }
    Ok(())
}

/// The labels for which the provider has had a request from the operation `name`.
fn requested<'a>(events: &'a [Event], name: &str) -> BTreeSet<&'a str> {
    let labels = events.iter().filter_map(|event| match event {
        Event::Effect(label, _) | Event::Ignored(label) | Event::Failed(label) => Some(label.as_str()),
        _ => None,
    });
    labels.filter(|label| last_part(label) == name).collect()
}

fn require(holds: bool, rule: &'static str, detail: impl fmt::Display) -> Verdict {
    if holds { Ok(()) } else { Err(Fault { rule, detail: detail.to_string() }) }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.rule, self.detail)
    }
}

impl std::error::Error for Fault {}

mod tests {
    use Status::*;

    use super::*;

    /// The program must have the effect `a`, which the saga `s` undoes. A receipt is the place of its effect in the story.
    fn ledger(story: &str) -> Ledger {
        let mut ledger = Ledger::default();
        let mut belief = Belief::default();
        ledger.sagas.insert("a".to_owned(), BTreeSet::from(["s".to_owned()]));
        for line in story.split_terminator(", ") {
            let (verb, label) = line.split_once(' ').unwrap_or((line, ""));
            let label = label.to_owned();
            let resumed =
                |from, renewed| Event::Resumed(Plan { from, repeated: vec![label.clone()], renewed });
            match verb {
                "do" => _ = ledger.add_effect(&label),
                "ignore" => ledger.events.push(Event::Ignored(label)),
                "fail" => ledger.events.push(Event::Failed(label)),
                "undo" => ledger.events.push(Event::Undone(label)),
                "owe" => ledger.events.push(Event::UndoFailed(label)),
                "write-off" => ledger.events.push(Event::WrittenOff(vec![label])),
                "cancel" => ledger.events.push(Event::Cancelled),
                "accept" => ledger.events.push(Event::Accepted),
                "resume" => ledger.events.push(resumed(Failed, Vec::new())),
                "renew" => ledger.events.push(resumed(Failed, vec![label.clone()])),
                "continue" => ledger.events.push(resumed(Terminated, Vec::new())),
                "complain" => ledger.events.push(Event::Complaint("a complaint")),
                "begin" => _ = belief.begun.insert(label),
                "trust" => _ = belief.results.insert(("a".to_owned(), label.parse().ok())),
                "give-up" => _ = belief.failed_sagas.insert(label),
                _ => unreachable!("{line}"),
            }
        }
        ledger.beliefs.insert(String::new(), belief);
        ledger
    }

    fn broken_rule(status: Status, reason: &str, story: &str) -> Option<&'static str> {
        let required = vec!["a".to_owned()];
        let end = End { status, reason: reason.to_owned(), time: Duration::ZERO, required, may_pause: false };
        judge(&ledger(story), &end).err().map(|fault| fault.rule)
    }

    #[test]
    fn the_oracle_passes_right_ends() {
        for (status, reason, story) in [
            (Completed, "", "do a, ignore a, do b?, do c, begin c, trust 0"),
            (Completed, "", "do a, undo a, renew a, do a, trust 3"),
            (Completed, "", "do a, write-off a, renew a, do a, trust 3"),
            (Cancelled, "cancelled", "do a, do b, cancel, undo a, give-up s"),
            (Failed, OUTAGE, "fail a, continue"),
            (Paused, "", "do a, owe a"),
            (Terminated, "", "do a"),
        ] {
            assert_eq!(broken_rule(status, reason, story), None, "{story}");
        }
    }

    #[test]
    fn the_oracle_finds_each_wrong_end() {
        let stale = "it rests on an effect or a signal that does not stand";
        let groundless = "it has failed without a new cause";
        for (rule, status, reason, story) in [
            ("an effect stands twice", Terminated, "", "do a, renew a, do a, undo a"),
            ("an effect stands twice", Completed, "", "do a, write-off a, do a, do a"),
            ("an effect follows its compensation", Terminated, "", "undo a, do a"),
            ("a complaint", Completed, "", "do a, complain"),
            (stale, Completed, "", "do a, undo a, trust"),
            (stale, Completed, "", "do a, undo a, renew a, do a, trust 0"),
            ("an effect is missing", Completed, "", ""),
            ("an effect of another branch stands", Completed, "", "do a, do b"),
            ("a failed saga has left an effect", Cancelled, "cancelled", "do a, cancel, give-up s"),
            ("a failed saga has left an effect", Completed, "", "do a, give-up s"),
            ("a listed operation is not repeated", Completed, "", "do a, resume a, trust 0"),
            ("a listed key is not new", Completed, "", "do a, renew a, ignore a, trust 0"),
            (groundless, Failed, OUTAGE, "fail a, resume"),
            (groundless, Cancelled, "cancelled", "cancel, resume"),
            (groundless, Failed, "the deadline has passed", "resume"),
            (groundless, Failed, "anything else", "fail a"),
            ("it has paused", Paused, "", "owe a, undo a"),
            ("it is stuck", Waiting, "", ""),
        ] {
            assert_eq!(broken_rule(status, reason, story), Some(rule), "{story}");
        }
        assert!(compensation_is_last(&ledger("do a, undo a, do b")).is_err());
        assert!(all_is_known(&ledger("do a, do b, accept, trust 0")).is_err());
        assert!(all_is_undone(&ledger("do a, do c, write-off c, accept, fail b")).is_err());
    }
}
