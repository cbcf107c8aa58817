//! How far a function has got in its journal, by the results that it has taken.

use crate::format::journal::Entry;

/// Each place begins at that of the input, and only grows.
#[derive(Default)]
pub(super) struct Cursor {
    /// The place of the latest result.
    pub(super) latest: usize,
    /// Likewise without inserted operations, whose entries lie behind their place in the function.
    pub(super) frontier: usize,
    /// The place of the latest signal.
    pub(super) signal: usize,
    /// The place of the latest failure, or of the last result before one that the function has created.
    pub(super) failure: Option<usize>,
}

impl Cursor {
    pub(super) fn at(input: usize) -> Self {
        Self { latest: input, frontier: input, signal: input, failure: None }
    }

    /// The function takes the entry at `place`.
    pub(super) fn advance(&mut self, entry: &Entry, place: usize) {
        if entry.has_failed() {
            self.failure = self.failure.max(Some(place));
        } else if entry.sort.is_arrival() {
            self.signal = self.signal.max(place);
        }
        self.latest = self.latest.max(place);
        if !entry.is_inserted {
            self.frontier = self.frontier.max(place);
        }
    }
}
