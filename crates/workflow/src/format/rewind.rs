//! The choices of a resume, and what it stores in a journal. `resume` decides that.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use values::cbor::Form;

use crate::format::error::Error;
use crate::format::journal::{Entry, Id, Sort};
use crate::format::mark::{Mark, Uses};
use crate::format::path::Lengths;
use crate::format::payload::Payload;
use crate::format::target::Target;

/// The choices of [`Run::resume_with`](crate::Run::resume_with).
///
/// ```
/// // After `ship` had failed, the function's own code ran `refund` and `alert`.
/// let choices = workflow::Resume::new().undoes("refund", "charge").keep("alert");
/// ```
///
/// A name matches an operation in any scope, and `charge#3` is its third use. It is no error if a run lacks a compensation, or an
/// operation to keep or repeat, so one set of choices fits many runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[must_use]
pub struct Resume {
    pub(crate) from: Option<String>,
    pub(crate) undone: Vec<(String, String)>,
    pub(crate) kept: Vec<String>,
    pub(crate) keeps_all: bool,
    pub(crate) repeated: Vec<String>,
    pub(crate) is_dry_run: bool,
}

/// What a [resume](crate::Run::resume) has done, or would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Resumed {
    /// It is false if the run had neither ended nor paused.
    pub is_changed: bool,
    /// The first 32 operations that run again if the function reaches them, in their recorded order. Those that it had dropped are last.
    pub repeated: Vec<String>,
    /// Those of them that get new idempotency keys.
    pub renewed: Vec<String>,
    /// How many run again in all.
    pub count: u64,
    /// It is not serialised with the other fields.
    #[serde(skip)]
    pub details: ResumeDetails,
}

/// What a [resume](crate::Run::resume) means for signals, deadlines and other runs.
///
/// Each list has the first 32 names, and covers the first 32 children that are resumed too. A name in a child reads `child/name`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ResumeDetails {
    /// The signals that may answer a repeated operation, and that the operator has kept.
    pub kept_signals: Vec<String>,
    /// The signals that are discarded, so that the function waits for new ones.
    pub awaited_signals: Vec<String>,
    /// The sleeps until a time that has passed. Each ends at once, unless its time follows from a repeated operation.
    /// The deadline of a race is listed from a minute before its time.
    pub passed_deadlines: Vec<String>,
    /// The runs that are deleted and started again, as `kind/key`.
    pub replaced_runs: Vec<String>,
    /// The operations that run again in children.
    pub repeated_in_children: Vec<String>,
    /// Why children cannot be resumed with these choices. The run pauses when it reaches such a child.
    pub questions: Vec<String>,
}

/// What a resume changes in a journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rewind {
    /// The entries that no longer count.
    pub(crate) voided: Distances,
    /// Those of them whose operations get new idempotency keys.
    pub(crate) renewed: Distances,
    /// Likewise, operations that were undone and have no entry.
    pub(crate) unrecorded: Vec<Uses>,
    /// They also apply to its failed children.
    pub(crate) choices: Resume,
    /// They come from the ending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) inputs: Vec<DroppedInput>,
    /// The names of the deadlines that the run may miss without a pause. `None` after a termination, which gives no deadline a new
    /// time, and in a resume by release 0.1.4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) waived_deadlines: Option<BTreeSet<String>>,
}

/// The input of a step that the function has dropped. It has no entry, and may have used its idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DroppedInput {
    pub(crate) name: String,
    pub(crate) nth: u64,
    began_ms: u64,
    build: Option<String>,
    path: Option<Lengths>,
    target: Target,
}

/// Entries, as runs of their distances before the note of the resume. Each has its farthest distance and its length.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Distances(Vec<(u64, u64)>);

impl Resume {
    /// From the operation that has failed.
    pub fn new() -> Self {
        Self::default()
    }

    /// Rewinds to the last use of an operation, or to one such as `ask#3`. **It and all later operations run again**, with new
    /// idempotency keys unless they have failed. For a later signal, give [`keep`](Self::keep) or [`repeat`](Self::repeat).
    ///
    /// A rewind undoes nothing. If a later operation has compensated for an earlier one, outside a saga, give [`undoes`](Self::undoes).
    pub fn from(mut self, operation: &str) -> Self {
        self.from = Some(operation.to_owned());
        self
    }

    /// Says that `compensation` has reversed the effect of `operation`, which then runs again with a new idempotency key.
    ///
    /// If a loop makes that ambiguous, the run asks for `charge#3`, or `charge#*` for all uses.
    pub fn undoes(mut self, compensation: &str, operation: &str) -> Self {
        self.undone.push((compensation.to_owned(), operation.to_owned()));
        self
    }

    /// Says that an operation which ran after the failure has reversed nothing, or that the function has handled its failure.
    ///
    /// It also keeps a signal, a time or a random number, and a `start` or `send_to` that would be sent again.
    pub fn keep(mut self, operation: &str) -> Self {
        self.kept.push(operation.to_owned());
        self
    }

    /// Says that only the operations that are named in [`undoes`](Self::undoes) have reversed anything. It keeps no signal.
    pub fn keep_all(mut self) -> Self {
        self.keeps_all = true;
        self
    }

    /// Has one operation run again **with a new idempotency key**, or as a new child, even if its effect stands.
    ///
    /// A resumed run pauses if an operation's input has changed, as it does when it follows from a result that was undone. This ends that
    /// pause, or avoids it.
    ///
    /// | name | effect |
    /// |---|---|
    /// | `paid`, or `signal:paid` if an operation has that name too | discards the signals in question, so that the function waits again |
    /// | `paid#2` | discards the second signal of that name |
    /// | `failed:ship` | says that this failure was not handled. It runs again as any failure does, normally with the same idempotency key |
    /// | `parcel/label` | applies to the child `parcel`, which gets no other name of `repeat` |
    pub fn repeat(mut self, operation: &str) -> Self {
        self.repeated.push(operation.to_owned());
        self
    }

    /// Changes nothing, and returns what would happen. [`Resumed::details`] has the plans and questions of failed children.
    pub fn dry_run(mut self) -> Self {
        self.is_dry_run = true;
        self
    }

    /// The choices for the child of this name.
    pub(crate) fn for_child(&self, child: &str) -> Self {
        let repeated = self.repeated.iter().filter_map(|typed| Self::within(child, typed));
        Self { repeated: repeated.map(str::to_owned).collect(), ..self.clone() }
    }

    /// `label` for `parcel/label`, in the child `parcel`.
    pub(crate) fn within<'a>(child: &str, typed: &'a str) -> Option<&'a str> {
        typed.strip_prefix(child)?.strip_prefix('/')
    }

    pub(crate) fn has_choices(&self) -> bool {
        *self != Self { is_dry_run: self.is_dry_run, ..Self::default() }
    }
}

impl Resumed {
    /// A pause has ended, or there was none.
    pub(crate) fn without_repetitions(is_changed: bool) -> Self {
        Self { is_changed, ..Self::default() }
    }

    /// With its details and with field names, so that later releases can add some.
    pub(crate) fn to_payload(&self) -> Result<Payload, Error> {
        Payload::unlimited(&(self, &self.details), Form::Compact)
    }

    pub(crate) fn from_payload(payload: &Payload) -> Result<Self, Error> {
        payload.decode().map(|(resumed, details)| Self { details, ..resumed })
    }
}

impl ResumeDetails {
    pub(crate) fn add_child(&mut self, child: &str, Resumed { repeated, details, .. }: Resumed) {
        let add = |list: &mut Vec<String>, prefix: &str, names: Vec<String>| {
            list.extend(names.iter().map(|name| [prefix, name].concat()));
            list.truncate(SHOWN_MAX);
        };
        let scope = format!("{child}/");
        add(&mut self.kept_signals, &scope, details.kept_signals);
        add(&mut self.awaited_signals, &scope, details.awaited_signals);
        add(&mut self.passed_deadlines, &scope, details.passed_deadlines);
        add(&mut self.replaced_runs, "", details.replaced_runs);
        add(&mut self.repeated_in_children, &scope, [repeated, details.repeated_in_children].concat());
        let questions = details.questions.iter().map(|question| for_parent(child, question));
        add(&mut self.questions, &format!("in `{child}`, "), questions.collect());
    }
}

/// A question of a child, with the answers as its parent takes them.
pub(crate) fn for_parent(child: &str, question: &str) -> String {
    question.replace("`repeat ", &format!("`repeat {child}/"))
}

impl DroppedInput {
    /// `None` unless it is a step with an input.
    pub(crate) fn of(id: &Id) -> Option<Self> {
        let Mark { build, path, target, .. } = id.sort.runs_work().then(|| id.mark.clone())?;
        Some(Self { name: id.name.clone(), nth: id.nth, began_ms: id.began_ms, build, path, target: target? })
    }

    /// Stands in for the entry of its step.
    pub(crate) fn to_entry(&self) -> Entry {
        let Self { name, nth, began_ms, build, path, target } = self.clone();
        let mark = Mark { build, path, target: Some(target), ..Mark::default() };
        Entry { nth, mark, ..Entry::arrived(Sort::Step, name, Payload::unit(), began_ms) }
    }
}

impl Distances {
    /// `places` ascend.
    pub(crate) fn new(note: usize, places: impl IntoIterator<Item = usize>) -> Self {
        let mut runs = Vec::<(u64, u64)>::new();
        for distance in places.into_iter().map(|place| (note - place) as u64) {
            match runs.last_mut() {
                Some((farthest, length)) if *farthest - *length == distance => *length += 1,
                _ => runs.push((distance, 1)),
            }
        }
        Self(runs)
    }

    /// Their numbers, without those that a restart has dropped.
    pub(crate) fn before(&self, note: u64) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(move |(farthest, length)| {
            note.saturating_sub(*farthest)..note.saturating_sub(farthest.saturating_sub(*length))
        })
    }

    pub(crate) fn places(&self, note: usize) -> impl Iterator<Item = usize> {
        self.before(note as u64).filter_map(|place| place.try_into().ok())
    }
}

/// With less time left, the repeated operations are likely to miss a deadline. Missing it is safe, because the function handles that.
pub(crate) const IMMINENT_MS: u64 = 60_000;
/// How many names a list for the operator has.
pub(crate) const SHOWN_MAX: usize = 32;
