//! Decides in the dry run which states are still to be stored.

use clusterluck::durable::seams::import::{Comparison, Existing};

use super::batches::Origin;

#[derive(Default)]
pub(super) struct Repeats {
    /// The number of a state, and what its earlier parts have found.
    so_far: Option<(usize, Existing)>,
    pub(super) done: Done,
}

/// The numbers of the states that need no write, as one bit each.
#[derive(Default, Clone)]
pub(super) struct Done(Vec<u64>);

impl Repeats {
    /// Takes the comparisons in their order, and returns that of a whole state with its last part.
    pub(super) fn add(&mut self, origin: &Origin, mut comparison: Comparison) -> Option<Comparison> {
        if let Some((_, so_far)) = self.so_far.take().filter(|(number, _)| *number == origin.number) {
            comparison.existing = comparison.existing.max(so_far);
        }
        if origin.is_partial {
            self.so_far = Some((origin.number, comparison.existing));
            return None;
        }
        Some(comparison)
    }
}

impl Done {
    pub(super) fn insert(&mut self, number: usize) {
        if self.0.len() <= number / 64 {
            self.0.resize(number / 64 + 1, 0);
        }
        self.0[number / 64] |= 1 << (number % 64);
    }

    pub(super) fn contains(&self, number: usize) -> bool {
        self.0.get(number / 64).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }
}
