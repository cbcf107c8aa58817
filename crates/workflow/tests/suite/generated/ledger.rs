//! What the provider has done for one run, what the operator has ordered, and what the function has believed. It has no journal.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Deserialize;
use workflow::Status;

#[derive(Default, Deserialize)]
pub(super) struct Ledger {
    pub(super) events: Vec<Event>,
    /// The latest belief of the run's function under the empty label, and of each child under its own.
    pub(super) beliefs: BTreeMap<String, Belief>,
    /// For the label of an effect, those of the sagas that have an undo action for it.
    pub(super) sagas: BTreeMap<String, BTreeSet<String>>,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) enum Event {
    /// A label and its receipt, for a request with a new idempotency key.
    Effect(String, Receipt),
    /// A request for this label had a known idempotency key.
    Ignored(String),
    Failed(String),
    /// All effects with this label are reversed. There may have been none.
    Undone(String),
    UndoFailed(String),
    /// The operator has allowed to repeat these effects, or to leave them behind, although they stand.
    WrittenOff(Vec<String>),
    Cancelled,
    /// The operator has accepted a pause after a careless edit.
    Accepted,
    Resumed(Plan),
    /// The function or the operator has seen a promise broken.
    Complaint(#[serde(skip)] &'static str),
    /// For the reader of a report.
    Note(String),
}

/// The place of an effect among the events.
pub(super) type Receipt = usize;

/// What the dry run of a resume has listed, without scopes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Plan {
    pub(super) from: Status,
    pub(super) repeated: Vec<String>,
    pub(super) renewed: Vec<String>,
}

/// What one execution of a function has seen, by label.
#[derive(Debug, Default, Clone, Deserialize)]
pub(super) struct Belief {
    pub(super) begun: BTreeSet<String>,
    /// The effects that it has gone on with. Only a step or a signal has a receipt.
    pub(super) results: Results,
    pub(super) failed_sagas: BTreeSet<String>,
    /// The nodes whose failure it has ignored, or replaced by a fallback.
    pub(super) handled: BTreeSet<String>,
}

pub(super) type Results = BTreeSet<(String, Option<Receipt>)>;

/// An effect that was not undone.
pub(super) struct Standing<'a> {
    pub(super) label: &'a str,
    pub(super) receipt: Receipt,
    pub(super) is_written_off: bool,
}

impl Ledger {
    pub(super) fn add_effect(&mut self, label: &str) -> Receipt {
        let receipt = self.events.len();
        self.events.push(Event::Effect(label.to_owned(), receipt));
        receipt
    }

    pub(super) fn stands(&self, label: &str) -> bool {
        standing(&self.events).iter().any(|effect| effect.label == label)
    }

    pub(super) fn resumes(&self) -> usize {
        self.events.iter().filter(|event| matches!(event, Event::Resumed(_))).count()
    }

    /// The plan of the last resume, and the events after it.
    pub(super) fn since_resume(&self) -> (Option<&Plan>, &[Event]) {
        for (place, event) in self.events.iter().enumerate().rev() {
            if let Event::Resumed(plan) = event {
                return (Some(plan), &self.events[place + 1..]);
            }
        }
        (None, &self.events)
    }

    /// The labels whose last undo has failed.
    pub(super) fn owed(&self) -> BTreeSet<String> {
        let mut owed = BTreeSet::new();
        for event in &self.events {
            match event {
                Event::UndoFailed(label) => _ = owed.insert(label.clone()),
                Event::Undone(label) => _ = owed.remove(label),
                _ => {}
            }
        }
        owed
    }

    /// Whether the function has seen a saga fail that undoes this effect.
    pub(super) fn is_given_up(&self, label: &str, belief: &Belief) -> bool {
        self.sagas.get(label).is_some_and(|sagas| !sagas.is_disjoint(&belief.failed_sagas))
    }
}

pub(super) fn standing(events: &[Event]) -> Vec<Standing<'_>> {
    let mut standing = Vec::new();
    for event in events {
        match event {
            Event::Effect(label, receipt) => {
                standing.push(Standing { label, receipt: *receipt, is_written_off: false });
            }
            Event::Undone(label) => standing.retain(|effect| effect.label != label),
            Event::WrittenOff(labels) => {
                for effect in &mut standing {
                    effect.is_written_off |= labels.iter().any(|label| label == effect.label);
                }
            }
            _ => {}
        }
    }
    standing
}

impl fmt::Display for Ledger {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in &self.events {
            match event {
                Event::Note(text) => writeln!(formatter, "  {text}")?,
                _ => writeln!(formatter, "      {event:?}")?,
            }
        }
        self.beliefs.iter().try_for_each(|(of, belief)| writeln!(formatter, "  {of} {belief:?}"))
    }
}
