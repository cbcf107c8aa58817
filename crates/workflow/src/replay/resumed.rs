//! Checks that a resumed run uses nothing that its resume has made obsolete. Each pauses the run until the operator has chosen.

use super::Replay;
use crate::format::journal::Id;
use crate::format::mark::Uses;

impl Replay {
    /// An operation has another target than before the resume, probably one that follows from a new result. Its old result would be
    /// for the wrong target, and its old idempotency key would hide the new one. `recorded` is the text of the old target.
    pub(super) fn pause_for_new_target(&mut self, id: &Id, recorded: &str) {
        let new = id.mark.target.as_ref().map_or("", |target| &target.text);
        let change = match recorded == new {
            true => "has other arguments than before the resume".to_owned(),
            false => format!("was for {recorded} before the resume, and is for {new} now"),
        };
        self.guard.awaits_choices |= self.end().is_none();
        self.pause_acceptably(format!(
            "`{name}` {change}: resume it with `repeat {name}`, or accept its earlier result or idempotency key",
            name = id.name
        ));
    }

    /// The function has taken a result, and has not come to the undo action that has reversed it.
    pub(super) fn bypassed_undo(&self) -> Option<String> {
        let history = &self.history;
        history.kept_undos().find_map(|(place, undo)| {
            let is_trusted = |Uses { name, from, until }: &&Uses| {
                let is_taken = |nth| history.result(name, nth).is_some_and(|result| result < place);
                (*from..*until).any(|nth| history.is_reached(name, nth) && is_taken(nth))
            };
            let name = &undo.mark.undoes.iter().flatten().find(is_trusted)?.name;
            Some(format!(
                "the function goes on with `{name}`, which `{}` has undone before the resume: resume it with `repeat {name}`",
                undo.name
            ))
        })
    }
}
