//! Decides in the dry run of an insertion which states are still to be stored.

use std::collections::HashSet;

use clusterluck::durable::import::{Comparison, Existing};

use super::batches::Origin;

#[derive(Default)]
pub(super) struct Repeats {
    /// The marks of the rows ahead that an earlier import has stored.
    applied: HashSet<u64>,
    /// What the earlier parts of this state have found.
    so_far: Option<Existing>,
    pub(super) done: Done,
}

/// The numbers of the states that need no write, as one bit each.
#[derive(Default, Clone)]
pub(super) struct Done(Vec<u64>);

/// What the store has for a state.
pub(super) struct Found {
    pub(super) existing: Existing,
    /// An earlier import has stored it.
    pub(super) was_applied: bool,
}

impl Repeats {
    /// Takes the comparisons in the order of their keys. `None` until the last part of a state.
    pub(super) fn add(
        &mut self,
        origin: &Origin,
        Comparison { existing, applied }: Comparison,
    ) -> Option<Found> {
        self.applied.extend(applied);
        let existing = self.so_far.take().map_or(existing, |so_far| so_far.max(existing));
        let Some(mark) = origin.mark else {
            self.so_far = Some(existing);
            return None;
        };
        let was_applied = self.applied.remove(&mark);
        if was_applied || existing != Existing::Absent {
            self.done.insert(origin.number);
        }
        Some(Found { existing, was_applied })
    }
}

impl Done {
    fn insert(&mut self, number: usize) {
        if self.0.len() <= number / 64 {
            self.0.resize(number / 64 + 1, 0);
        }
        self.0[number / 64] |= 1 << (number % 64);
    }

    pub(super) fn contains(&self, number: usize) -> bool {
        self.0.get(number / 64).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }
}
