//! How a function differs from its journal, and the table that says what follows from it.

use std::fmt;

use crate::format::concern::Concern;
use crate::format::journal::Sort;
use crate::format::policy::Policy;
use crate::format::target::Mismatch;

/// What a replay has found. `skipped` names a stored operation that the function has not reached.
#[derive(Debug, Clone)]
pub(super) enum Difference {
    /// An operation has another target than the stored one.
    Target(Change),
    /// Likewise across a resume, probably because the target follows from a new result. The old result would be for the wrong
    /// target, and the old idempotency key would hide the new one.
    TargetAfterResume(Change, Remedy),
    /// The same build began an operation before.
    MissedOperation { skipped: String },
    /// Another build has begun it. `instead` is a new operation for which the function waits.
    ChangedPath { skipped: String, instead: Option<String> },
    /// The function has passed the place of a patch without asking for it, and may have taken the other branch.
    LostPatch { patch: String, skipped: String },
    /// The function may leave an effect out, but a later failure may be the cause. `failed` is `None` if the function has created that.
    SkippedByFailure { failed: Option<String>, skipped: String },
    /// A signal does not fit its wait, and another build has gone on from it.
    UnreadableSignal { name: String, reason: String },
    /// The function has taken a result, and has not come to the undo action that has reversed it.
    BypassedUndo { undo: String, nth: u64, reversed: String },
    /// The function has repeated all that led to an effect which a resume has kept, and begins a new effect without it.
    BypassedEffect { skipped: String, instead: String },
    /// The function begins a deadline that the resume has not known, with little or nothing left of a kept time.
    StaleDeadline { name: String, time: String, has_passed: bool },
}

/// What a pause advises for a target that has changed across a resume.
#[derive(Debug, Clone)]
pub(super) enum Remedy {
    Repeat,
    /// The bare name would also repeat the other rounds of its loop.
    RepeatUse,
    /// The resume has kept its failure, and this effect after it. After a repetition both could stand.
    Accept {
        fallback: String,
    },
}

/// The two targets of one operation.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) name: String,
    pub(super) nth: u64,
    pub(super) sort: Sort,
    pub(super) mismatch: Mismatch,
    /// This build has stored the old one.
    pub(super) is_own: bool,
    /// The function has used the name more than once.
    pub(super) is_in_loop: bool,
    pub(super) old: String,
    pub(super) new: String,
}

/// What becomes of the run. An operator may accept each of the pauses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// It goes on.
    Ignore,
    /// It goes on, and reports the difference.
    Warn,
    /// It pauses until a build fits the journal.
    Pause,
    /// The function is not deterministic. The next build must reach the operations of this one, or any deploy would end the pause.
    PauseAndBlame,
    /// Further choices of a resume may end the pause.
    PauseAndAsk,
}

impl Difference {
    pub(super) fn response(&self, policy: Policy) -> Response {
        use Response::{Ignore, Pause, PauseAndAsk, PauseAndBlame, Warn};

        let (strict, lenient) = match self {
            Self::Target(change) => match change {
                // A deploy may change the arguments of a single call.
                Change { mismatch: Mismatch::Arguments, is_own: false, is_in_loop: false, .. } => {
                    (Ignore, Ignore)
                }
                Change { mismatch: Mismatch::Unverified, .. }
                | Change { mismatch: Mismatch::Arguments | Mismatch::Order, is_in_loop: false, .. } => {
                    (Warn, Warn)
                }
                Change { is_own: false, .. } => (Pause, Warn),
                Change { mismatch: Mismatch::Arguments | Mismatch::Order, .. } => (PauseAndBlame, Warn),
                Change { sort, is_in_loop: false, .. } if sort.starts_child() => (PauseAndBlame, Warn),
                Change { mismatch: Mismatch::Target, .. } => (PauseAndBlame, PauseAndBlame),
            },
            Self::MissedOperation { .. } | Self::BypassedEffect { .. } => (PauseAndBlame, Warn),
            Self::ChangedPath { .. } | Self::SkippedByFailure { .. } => (Pause, Warn),
            Self::LostPatch { .. } | Self::UnreadableSignal { .. } => (Pause, Pause),
            Self::TargetAfterResume(..) | Self::StaleDeadline { .. } | Self::BypassedUndo { .. } => {
                (PauseAndAsk, PauseAndAsk)
            }
        };
        if policy.pauses_on_divergence { strict } else { lenient }
    }

    /// Whether a deploy has changed the operations. An added one may explain that.
    pub(super) fn is_of_deploy(&self) -> bool {
        matches!(self, Self::ChangedPath { .. } | Self::LostPatch { .. })
    }

    /// What an operator accepts with it.
    pub(super) fn concern(&self) -> Concern {
        match self {
            Self::Target(change) => Concern::Targets(change.name.clone()),
            Self::StaleDeadline { name, .. } => Concern::Deadline(name.clone()),
            Self::TargetAfterResume(change, _) => {
                Concern::Target { name: change.name.clone(), nth: change.nth }
            }
            Self::BypassedUndo { undo, nth, .. } => Concern::BypassedUndo { name: undo.clone(), nth: *nth },
            Self::MissedOperation { .. }
            | Self::LostPatch { .. }
            | Self::ChangedPath { .. }
            | Self::SkippedByFailure { .. }
            | Self::UnreadableSignal { .. }
            | Self::BypassedEffect { .. } => Concern::Path,
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&match self {
            Self::Target(Change { name, nth, mismatch, is_own, old, new, .. }) => {
                let change = match (mismatch, is_own) {
                    (Mismatch::Arguments, false) => format!("has other arguments in this build: {ROLL_BACK}"),
                    (Mismatch::Arguments, true) => format!("has other arguments in a replay: {LOOK_FOR}"),
                    (Mismatch::Unverified, _) => format!("was for {old}, and is for {new} in this build, with too many fields to compare"),
                    (Mismatch::Target | Mismatch::Order, true) => format!("was for {old}, and is for {new} in a replay: {LOOK_FOR}"),
                    (Mismatch::Target | Mismatch::Order, false) => format!("was for {old}, and is for {new} in this build: {ROLL_BACK}"),
                };
                format!("use {} of `{name}` {change}", nth + 1)
            }
            Self::TargetAfterResume(Change { name, nth, old, new, .. }, remedy) => {
                let change = match old == new {
                    true => "has other arguments than before the resume".to_owned(),
                    false => format!("was for {old} before the resume, and is for {new} now"),
                };
                match remedy {
                    Remedy::Repeat => format!("`{name}` {change}: resume it with `repeat {name}`, {OR_ACCEPT}"),
                    Remedy::RepeatUse => format!("`{name}` {change}: resume it with `repeat {name}#{}`, {OR_ACCEPT}", nth + 1),
                    Remedy::Accept { fallback } => format!(
                        "`{name}` {change}: accept its earlier failure, because `{fallback}` stands and may be its fallback"
                    ),
                }
            }
            Self::StaleDeadline { name, time, has_passed } => format!(
                "the deadline `{name}` {}, so the run may miss it: resume it with `repeat {time}` for a new time, or accept that",
                if *has_passed { "has passed" } else { "is about to pass" }
            ),
            Self::MissedOperation { skipped } => {
                format!("a replay has not reached `{skipped}`, which the same build began before: {LOOK_FOR}")
            }
            Self::LostPatch { patch, skipped } => format!(
                "this build lacks the `{patch}`, and has not reached `{skipped}` after it: deploy one that has the patch"
            ),
            Self::ChangedPath { skipped, instead } => format!(
                "this build {}has not reached `{skipped}`, which another build began: roll back, declare the change with `wf.patched`, `wf.renamed` or `.added()`, or accept it",
                instead.as_ref().map_or_else(String::new, |name| format!("begins `{name}`, and "))
            ),
            Self::SkippedByFailure { failed, skipped } => format!(
                "{} has failed before `{skipped}` was reached, which would not be compensated: undo that by hand if need be, and accept",
                failed.as_ref().map_or_else(|| "the function".to_owned(), |name| format!("`{name}`"))
            ),
            Self::UnreadableSignal { name, reason } => {
                format!("the signal `{name}`, which another build has read, {reason}")
            }
            Self::BypassedEffect { skipped, instead } => format!(
                "the function has left out `{skipped}`, whose effect from before the resume may stand, and begins `{instead}`: undo that effect by hand if need be, and accept"
            ),
            Self::BypassedUndo { undo, reversed, .. } => format!(
                "the function goes on with `{reversed}`, which `{undo}` has undone before the resume: resume it with `repeat {reversed}`"
            ),
        })
    }
}

const LOOK_FOR: &str = "look for a `HashMap`, a clock or shared state outside steps";
const OR_ACCEPT: &str = "or accept its earlier result or idempotency key";
const ROLL_BACK: &str = "roll back, or put the change under `patched`";
