//! Checks that a resumed run uses nothing that its resume has made obsolete. Each pauses the run until the operator has chosen.

use super::Replay;
use super::difference::Difference;
use crate::format::mark::Uses;

impl Replay {
    pub(super) fn bypassed_undo(&self) -> Option<Difference> {
        let history = &self.history;
        history.kept_undos().find_map(|(place, undo)| {
            let is_trusted = |Uses { name, from, until }: &&Uses| {
                let is_taken = |nth| history.result(name, nth).is_some_and(|result| result < place);
                (*from..*until).any(|nth| history.is_reached(name, nth) && is_taken(nth))
            };
            let name = &undo.mark.undoes.iter().flatten().find(is_trusted)?.name;
            Some(Difference::BypassedUndo { undo: undo.name.clone(), reversed: name.clone() })
        })
    }
}
