//! What a journal keeps about an operation, so that a replay can tell whether it begins the same one.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::format::concern::Concern;
use crate::format::path::{Lengths, Path};
use crate::format::rewind::{Distances, Rewind};
use crate::format::target::Target;

/// It is empty in what release 0.1.3 has written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Mark {
    /// The build whose function began the operation. Another build may record the end of a sleep or a child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) target: Option<Target>,
    /// For an entry that is no operation. The number is how far before it lies the entry that it refers to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) note: Option<(Note, usize)>,
    /// The operation was pending when an operator accepted a divergence.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_accepted: bool,
    /// How many attempts were lost with their node.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) lost: u32,
    /// The child that it has started, as `kind/key` of the durable store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) child: Option<String>,
    /// The step has failed, and no attempt has had an effect.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_refused: bool,
    /// For an operation of an undo action, the operations that it reverses. It is empty if the function has not named them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undoes: Option<Vec<Uses>>,
    /// The size of a result that is stored in parts. The entry has a text in its place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes: Option<u64>,
    /// The step has succeeded, and that attempt has emitted values.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_progress: bool,
    /// For the note of an acceptance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) concern: Option<Concern>,
    /// For the note of a resumed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rewind: Option<Box<Rewind>>,
    /// For a name that has a `/`, in a journal that records facts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<Lengths>,
    /// The place of the latest result that the function had taken when the operation began. Journals of 0.1.4 lack it and
    /// the next five. Without it, `undoes` may be a guess of release 0.1.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) taken: Option<usize>,
    /// Likewise without inserted operations, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) frontier: Option<usize>,
    /// The place of the first signal before `taken` which the function had not read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unread: Option<usize>,
    /// The time of a `sleep_until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) until_ms: Option<u64>,
    /// For a `sleep_until`, the place of the last `now` that the function had taken. After a resume, places do not show that order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) receiver: Option<Receiver>,
    /// For a signal that its kind does not declare, the build under which it has arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) undeclared_by: Option<String>,
    /// Its build had reached all stored operations. Only a journal that an older release may have executed needs this.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_guarded: bool,
    /// The function has declared that runs in flight shall execute it.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_added: bool,
    /// For a note that narrows the acceptance to which it refers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) omissions: Option<Box<Omissions>>,
}

/// The operations that a function leaves out after an acceptance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Omissions {
    /// From the note of the acceptance.
    pub(crate) recorded: Distances,
    /// They had no entry then.
    pub(crate) open: Vec<Uses>,
}

/// The run that gets a message, as `kind/key`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Receiver {
    Started(String),
    Signalled(String),
}

/// The operations of a name with the numbers `from..until`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Uses {
    pub(crate) name: String,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl Uses {
    pub(crate) fn one(name: &str, nth: u64) -> Self {
        Self { name: name.to_owned(), from: nth, until: nth + 1 }
    }

    /// Some use of this name, which the operator must choose.
    pub(crate) fn ambiguous(name: &str) -> Self {
        Self { name: name.to_owned(), from: 0, until: 0 }
    }

    pub(crate) fn is_ambiguous(&self) -> bool {
        self.from == self.until
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A decision that later replays must follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The answer of `patched`. It refers to the last result before the question.
    Patch,
    /// No wait gets the signal that it refers to.
    SetAside,
    /// Its [`Concern`] no longer pauses the run.
    Accepted,
    /// A lenient run was cancelled again, after its function had seen a cancellation.
    CancelledAgain,
    /// The run had ended, and goes on without the entries of its [`Rewind`].
    Resumed,
}

impl Mark {
    /// The scopes in the name of its operation. `None` if they are unknown.
    pub(crate) fn path<'a>(&self, name: &'a str) -> Option<Path<'a>> {
        Path::of(name, self.path.as_ref())
    }

    /// Whether replays need it while the function does not reach its operation.
    pub(crate) fn outlasts_deploys(&self) -> bool {
        self.target.is_some() || !self.is_accepted
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
