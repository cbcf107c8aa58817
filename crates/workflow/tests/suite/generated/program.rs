//! Programs as trees, and the effects that any consistent execution of one has, whoever wins its races.
//!
//! The names of a node's operations begin with its id. The *label* of an effect has the rounds of the loops around it too: in the
//! third round of a loop, the step `7a` has the effect `/2/7a`. A label that ends with `?` is optional.

use std::fmt;

use serde::{Deserialize, Serialize};

pub(super) struct Program {
    pub(super) root: Node,
    /// With the age of the run, in seconds, at which each is sent.
    pub(super) signals: Vec<(u64, String)>,
    pub(super) cancelled_at: Option<u64>,
    /// It has one effect, and restarts before it comes to `root`.
    pub(super) restarts: bool,
    /// Only its first failure has the plain text. So a resume cannot replay that one, as after a deploy that changes the function.
    pub(super) rewords_failures: bool,
}

pub(super) struct Node {
    pub(super) id: u64,
    /// It determines sizes and times.
    pub(super) seed: u64,
    pub(super) shape: Shape,
    pub(super) has_input: bool,
    pub(super) outage: Option<Outage>,
    pub(super) undo: Option<Undo>,
}

pub(super) enum Shape {
    Leaf(Leaf),
    Group(Group, Vec<Node>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Group {
    Sequence,
    Loop,
    TryJoin,
    JoinAll,
    Unordered,
    Semaphore,
    Map,
    Scope,
    Uncancellable,
    /// An `async` block. Without one, the future of a part is created before that of its group.
    Block,
    Saga,
    Timeout,
    /// A timeout made of `now` and `sleep_until`.
    Deadline,
    /// A child executes the part.
    Delegated,
    /// The second part runs if the first fails.
    Fallback,
    /// If the part fails, a step reports that. A failure of that step is ignored.
    Alerted,
    /// A step before the part, which is compensated without a saga if the part fails.
    ByHand,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Leaf {
    Step,
    Flaky,
    /// A step that waits in a queue.
    Queued,
    Call,
    Transaction,
    Child,
    Start,
    SendTo,
    Sleep,
    Signal,
    /// A step, and the signal with which the provider confirms it.
    Payment,
    /// A step, and a signal that takes its place if it fails. Half of them then fail the function for that signal.
    Transfer,
    /// These send the provider a value: a time, a number, or the receipt of an earlier step.
    Dated,
    Drawn,
    Dependent,
    /// It fails the function for the value of a step.
    Verdict,
    /// A signal against a deadline.
    Race,
    /// A child against a deadline that drops it.
    DroppedChild,
    /// A deadline for each item of an ordered stream.
    Select,
    /// These collect items in the order of their completion, and send that list in pages.
    Gather,
    Budget,
    Rotate,
    WideJoin,
    /// The new build has these edits without declaring them.
    Added,
    Removed,
    Swapped,
    RemovedSleep,
    Misnamed,
    Rescoped,
    /// It declares these.
    Patched,
    PatchedRemoval,
    PatchedSwap,
    Renamed,
    DeclaredAdded,
    AddedFailure,
    /// It fails the saga for the value of an added step.
    AddedVerdict,
    /// The new build calls another key.
    ChangedKey,
    /// These loop over a `HashMap`.
    Sorted,
    MapOfCalls,
    MapOfArguments,
    MapOfChildren,
    MapOfInputs,
    MapOfNames,
    /// These branch on something that is not recorded: chance, or a setting that the operator changes.
    Unrecorded,
    Switched,
    TokioTimeout,
}

/// When and how the provider fails a node's requests.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Outage {
    pub(super) symptom: Symptom,
    /// It lasts while the run has been resumed at least `from` and fewer than `until` times.
    pub(super) from: usize,
    pub(super) until: usize,
    /// In a loop it begins with this round.
    pub(super) round: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Symptom {
    /// The provider repeats this answer for the same idempotency key.
    Refuses,
    FailsBeforeEffect,
    FailsAfterEffect,
    /// It has its effect, and takes longer than a timeout.
    Hangs,
}

/// The undo action of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Undo {
    pub(super) pairing: Pairing,
    pub(super) wrapping: Wrapping,
    /// In this round of a loop it is not registered.
    pub(super) except: Option<u64>,
    /// Until the first resume.
    pub(super) fails: bool,
}

/// How an undo action says what it reverses.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Pairing {
    Unnamed,
    Reverses,
    WithUndo,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Wrapping {
    Bare,
    Scope,
    /// An `async` block that sleeps first.
    Block,
}

impl Program {
    pub(super) fn has(&self, wanted: &[Leaf]) -> bool {
        let uses = self.root.uses("");
        uses.iter().any(|(node, _)| matches!(node.shape, Shape::Leaf(leaf) if wanted.contains(&leaf)))
    }

    /// Whether the result of an operation decides which effects follow.
    pub(super) fn has_branches(&self) -> bool {
        let uses = self.root.uses("");
        uses.iter().any(|(node, _)| {
            matches!(node.shape, Shape::Leaf(Leaf::Race | Leaf::Transfer) | Shape::Group(Group::Fallback, _))
        })
    }

    /// If that saga succeeds, nothing undoes its steps, and a resume keeps them.
    pub(super) fn has_inner_saga(&self) -> bool {
        let uses = self.root.uses("");
        uses.iter().skip(1).any(|(node, _)| matches!(node.shape, Shape::Group(Group::Saga, _)))
    }

    /// The uses of the node with this id.
    pub(super) fn uses_of(&self, id: u64) -> Vec<(&Node, String)> {
        self.root.uses("").into_iter().filter(|(node, _)| node.id == id).collect()
    }

    /// The labels of the effects that a completed run must have.
    pub(super) fn required(&self) -> Vec<String> {
        let mut labels = self.root.required("");
        labels.extend(self.restarts.then(|| BEFORE_RESTART.to_owned()));
        labels
    }
}

impl Node {
    /// How many items or rounds it has.
    pub(super) fn items(&self) -> u64 {
        match self.shape {
            Shape::Group(..) => rounds(self.seed),
            Shape::Leaf(Leaf::Budget) => 35 + self.seed % 25,
            Shape::Leaf(Leaf::Rotate) => 3,
            Shape::Leaf(Leaf::WideJoin) => 4,
            Shape::Leaf(_) => 3 + self.seed % 3,
        }
    }

    /// Its parts with their paths. A loop has its part once for each round.
    pub(super) fn parts(&self, path: &str) -> Vec<(&Self, String)> {
        match &self.shape {
            Shape::Leaf(_) => Vec::new(),
            Shape::Group(Group::Loop | Group::Map, parts) => {
                (0..self.items()).map(|round| (&parts[0], format!("{path}/{round}"))).collect()
            }
            Shape::Group(_, parts) => parts.iter().map(|part| (part, path.to_owned())).collect(),
        }
    }

    /// Itself and all nodes inside it, with loops unrolled.
    pub(super) fn uses(&self, path: &str) -> Vec<(&Self, String)> {
        let mut uses = vec![(self, path.to_owned())];
        uses.extend(self.parts(path).into_iter().flat_map(|(part, path)| part.uses(&path)));
        uses
    }

    pub(super) fn label(&self, path: &str, suffix: &str) -> String {
        format!("{path}/{}{suffix}", self.id)
    }

    /// The labels of all effects that it or a node inside it may have.
    pub(super) fn labels(&self, path: &str) -> Vec<String> {
        self.uses(path).iter().flat_map(|(node, path)| node.own_labels(path)).collect()
    }

    /// The labels of the effects of its own operations. A child is one operation.
    pub(super) fn labels_of_operations(&self, path: &str) -> Vec<String> {
        match self.shape {
            Shape::Group(Group::Delegated, _) => self.labels(path),
            _ => self.own_labels(path),
        }
    }

    /// The labels of the effects that have certainly ended when the node with the label `target` begins. `None` if that is not inside.
    pub(super) fn labels_before(&self, path: &str, target: &str) -> Option<Vec<String>> {
        if self.label(path, "") == target {
            return Some(Vec::new());
        }
        let is_ordered =
            matches!(self.shape, Shape::Group(Group::Sequence | Group::Loop | Group::Fallback, _));
        let mut before = Vec::new();
        for (part, path) in self.parts(path) {
            if let Some(inner) = part.labels_before(&path, target) {
                return Some([before, inner].concat());
            } else if is_ordered {
                before.extend(part.labels(&path));
            }
        }
        None
    }

    fn required(&self, path: &str) -> Vec<String> {
        let mut labels = self.own_labels(path);
        labels.retain(|label| !label.ends_with('?'));
        if !matches!(self.shape, Shape::Group(Group::Fallback, _)) {
            labels.extend(self.parts(path).iter().flat_map(|(part, path)| part.required(path)));
        }
        labels
    }

    fn own_labels(&self, path: &str) -> Vec<String> {
        use Leaf::*;
        let label = |suffix: &str| self.label(path, suffix);
        match self.shape {
            Shape::Group(Group::Alerted, _)
            | Shape::Leaf(
                Transfer | DroppedChild | Added | DeclaredAdded | Removed | PatchedRemoval | AddedVerdict
                | ChangedKey,
            ) => {
                vec![label("?")]
            }
            Shape::Group(Group::ByHand, _)
            | Shape::Leaf(
                Step | Queued | Call | Child | Start | SendTo | Payment | Dated | Drawn | Race | Select
                | Patched | Renamed | Misnamed | Rescoped | Unrecorded | Switched | TokioTimeout,
            ) => vec![label("")],
            Shape::Group(..)
            | Shape::Leaf(Flaky | Sleep | Signal | Verdict | RemovedSleep | AddedFailure) => Vec::new(),
            Shape::Leaf(Swapped | PatchedSwap | Transaction | Dependent) => vec![label("a"), label("b")],
            Shape::Leaf(
                Gather | Budget | Rotate | WideJoin | Sorted | MapOfCalls | MapOfArguments | MapOfChildren
                | MapOfInputs | MapOfNames,
            ) => (0..self.items()).map(|item| label(&format!(".{item}"))).collect(),
        }
    }

    fn write(&self, formatter: &mut fmt::Formatter<'_>, indent: usize) -> fmt::Result {
        write!(formatter, "{:indent$}{} ", "", self.id)?;
        match &self.shape {
            Shape::Leaf(leaf) => write!(formatter, "{leaf:?}")?,
            Shape::Group(group @ (Group::Loop | Group::Map), _) => {
                write!(formatter, "{group:?} of {}", self.items())?;
            }
            Shape::Group(group, _) => write!(formatter, "{group:?}")?,
        }
        if let Some(outage) = self.outage {
            write!(formatter, ", {outage:?}")?;
        }
        if let Some(undo) = self.undo {
            write!(formatter, ", {undo:?}")?;
        }
        writeln!(formatter)?;
        match &self.shape {
            Shape::Leaf(_) => Ok(()),
            Shape::Group(_, parts) => parts.iter().try_for_each(|part| part.write(formatter, indent + 2)),
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.restarts {
            writeln!(formatter, "  0 Step, and a restart")?;
        }
        self.root.write(formatter, 2)
    }
}

/// Of a loop with this seed.
pub(super) fn rounds(seed: u64) -> u64 {
    2 + seed % 2
}

/// A name without its scopes, or a label without its rounds.
pub(super) fn last_part(text: &str) -> &str {
    text.rsplit('/').next().unwrap()
}

/// The id of the node to which a name or a label belongs.
pub(super) fn id_in(text: &str) -> Option<u64> {
    let own = last_part(text).trim_start_matches("undo ");
    own.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

pub(super) const BEFORE_RESTART: &str = "/0";
