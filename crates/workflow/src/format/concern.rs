//! What an operator accepts. A pause stores it beside its reason, and the note of the acceptance keeps it.

use serde::{Deserialize, Serialize};

use crate::format::journal::Entry;
use crate::format::mark::Note;

/// A note from below version 4 of the store has none. It accepts everything before it, but no divergence if it is for a saga.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Concern {
    /// The function does not reach the operations that were stored before.
    Path,
    /// The earlier uses of this name have other targets. A faulty loop has a new order in each replay, so one use would not do.
    Targets(String),
    /// One operation has another target than before a resume.
    Target { name: String, nth: u64 },
    /// The function uses a result that this operation has undone.
    BypassedUndo { name: String, nth: u64 },
    /// Undo actions of one saga have failed.
    FailedUndo,
    /// A call of one saga has committed, and has no undo action.
    UnseenCall,
    /// The function has dropped undo actions.
    DroppedSaga,
    /// The function waits for a timer of tokio.
    Timer,
    /// A resume has repeated an operation whose undo action may have been for its next use.
    DoubtfulUndo,
    /// The deadlines of this name follow a time from before a resume.
    Deadline(String),
}

impl Concern {
    /// Whether this operation may have another target.
    pub(crate) fn covers_target(&self, operation: &str, number: u64) -> bool {
        match self {
            Self::Targets(name) => name == operation,
            Self::Target { name, nth } => name == operation && *nth == number,
            _ => false,
        }
    }
}

impl Entry {
    /// Whether this acceptance lets the function leave out the operations before it.
    pub(crate) fn accepts_path(&self) -> bool {
        matches!(self.mark.concern, None | Some(Concern::Path)) && !self.accepts_unfinished_saga()
    }

    /// Whether it accepts that a saga has not undone its work. The operator may have done that by hand.
    pub(crate) fn accepts_unfinished_saga(&self) -> bool {
        match (self.mark.note, &self.mark.concern, &self.result) {
            (_, Some(concern), _) => {
                matches!(concern, Concern::FailedUndo | Concern::UnseenCall | Concern::DroppedSaga)
            }
            (Some((Note::Accepted, _)), None, Ok(reason)) => reason
                .decode::<String>()
                .is_ok_and(|reason| SAGA_REASONS.iter().any(|start| reason.starts_with(start))),
            _ => false,
        }
    }
}

/// How the reasons of those pauses begin. A note without a concern has only this text.
const SAGA_REASONS: [&str; 4] =
    ["an undo action has failed", "the call `", "a saga was dropped", "a saga has undo actions"];
