//! The ambient scope: what an operation inherits from the part of the function that polls it.

use crate::format::journal::Sort;
use crate::format::mark::Uses;
use crate::format::path::Prefix;
use crate::replay::Begin;

#[derive(Clone, Default)]
pub(crate) struct Scope {
    pub(crate) prefix: Prefix,
    pub(crate) is_uncancellable: bool,
    /// A saga whose body succeeds ignores a cancellation. It differs from `is_uncancellable` only in a journal whose names do not nest.
    pub(crate) shields_sagas: bool,
    /// In an undo action, the operations that it reverses.
    pub(crate) undoes: Option<Vec<Uses>>,
    /// The numbers of the bodies, pairs and undo actions around it.
    pub(crate) sagas: Vec<u64>,
}

impl Scope {
    pub(crate) fn apply(&self, begin: &mut Begin) {
        // A signal's name is the sender's.
        if begin.sort != Sort::Wait {
            begin.name.insert_str(0, self.prefix.as_str());
            begin.path.clone_from(self.prefix.lengths());
        }
        begin.is_cancellable &= !self.is_uncancellable;
        begin.sagas.clone_from(&self.sagas);
        begin.undoes.clone_from(&self.undoes);
    }

    pub(crate) fn is_undoing(&self) -> bool {
        self.undoes.is_some()
    }

    pub(crate) fn is_in_saga(&self) -> bool {
        !self.sagas.is_empty()
    }
}
