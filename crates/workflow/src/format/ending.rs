//! What only the function knows about the course of its run. Its last execution leaves that in the state, for a resume.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::format::journal::Entry;
use crate::format::mark::Uses;
use crate::format::rewind::DroppedInput;

/// It names entries by their places.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ending {
    /// How many entries the journal had. The children of a terminated run add theirs later.
    pub(crate) entries: usize,
    /// Why the function has failed. A `map` has a cause for each item that has failed.
    pub(crate) causes: Vec<Cause>,
    /// The earlier failures that it still held when it got a cause or a later one, as `join!` does. It may not have looked at them.
    pub(crate) held: Vec<Cause>,
    /// Those of them, the refused calls and the timeouts that are in other branches than the cause.
    pub(crate) beside: Vec<Cause>,
    /// The held failures with which a `map` has failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) of_maps: Vec<Cause>,
    /// The sleeps that have ended after losing a race, in ascending order.
    pub(crate) late_sleeps: Vec<usize>,
    /// The sagas that have failed, or have run during a failure, in the order of their ends.
    pub(crate) sagas: Vec<EndedSaga>,
    /// The sleeps that have won a race.
    pub(crate) timeouts: Vec<usize>,
    /// For such a sleep, or a failure that has ended a join, the results that the losing branch had taken.
    pub(crate) overtaken: Vec<(usize, Places)>,
    /// For the winner of any race, the results that have led to the dropped operations and not to the winner.
    pub(crate) lost_branches: Vec<(usize, Places)>,
    /// The effects and deadlines that have lost a race.
    pub(crate) dropped: Vec<Dropped>,
    /// Of the steps that have lost a race.
    pub(crate) inputs: Vec<DroppedInput>,
    /// The operations in `sagas` that `with_undo` has paired with an undo action.
    pub(crate) paired: Places,
    /// The undo actions whose marks do not say what they have reversed.
    pub(crate) actions: Vec<EndedUndo>,
}

/// Where a failure comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Cause {
    /// The failed operation at this place, or the sleep of a timeout.
    Entry(usize),
    /// The saga with this index.
    Saga(usize),
    /// The function has created it, perhaps in place of another.
    Function,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedSaga {
    /// The place of the latest result before it began.
    pub(crate) after: usize,
    pub(crate) body: Places,
    /// The operations of its undo actions.
    pub(crate) undo: Places,
    /// Why its body has failed. It is empty after a success.
    pub(crate) causes: Vec<Cause>,
}

/// An operation that the function has dropped without taking a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dropped {
    /// A failure, which stands in for its entry if the journal has none.
    pub(crate) entry: Entry,
    /// The place of the result that the function had just taken.
    pub(crate) winner: usize,
    /// The highest place that it had taken. That is not the winner's if a resume has kept the winner.
    #[serde(default)]
    pub(crate) latest: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EndedUndo {
    pub(crate) operations: Places,
    /// It is too long for a mark. `None` if the action has failed, or was dropped.
    pub(crate) reversed: Option<Vec<Uses>>,
}

/// A set of places, as ascending ranges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Places(Vec<(usize, usize)>);

impl Places {
    pub(crate) fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().flat_map(|&(start, end)| Range { start, end })
    }
}

impl FromIterator<usize> for Places {
    fn from_iter<I: IntoIterator<Item = usize>>(places: I) -> Self {
        let mut places = Vec::from_iter(places);
        places.sort_unstable();
        let ranges = places.chunk_by(|place, next| place + 1 == *next);
        Self(ranges.map(|range| (range[0], range[0] + range.len())).collect())
    }
}

/// A dropped operation without an entry has this place plus its index. No journal is that long.
pub(crate) const UNRECORDED: usize = 1 << 30;
