//! The uses of a repeated name are matched by their numbers. These checks keep a use from getting the result of another item.

use std::collections::BTreeSet;

use super::difference::{Change, Difference};
use super::rules::Rule;
use super::{End, Replay};
use crate::format::concern::Concern;
use crate::format::journal::Id;
use crate::format::mark::Uses;
use crate::format::target::{Mismatch, Target};

/// What tells the uses of a step apart, besides an input.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Identity {
    /// The function has declared that they differ only by their numbers.
    pub(crate) is_repeated: bool,
    /// The block of the undo action that it is in, if that is paired with operations. Their inputs stand for its own.
    pub(crate) action: Option<u64>,
}

/// What the function has shown of the uses of one step.
#[derive(Default)]
pub(super) struct Repetition {
    has_use_without_input: bool,
    last_action: Option<u64>,
}

#[derive(Default)]
pub(super) struct Items {
    /// In an older journal, the steps that would pause a new run.
    steps_without_input: BTreeSet<String>,
    /// By name, the hashes of the inputs that recorded uses have no longer, and of those that they have instead.
    lost_inputs: BTreeSet<(String, u32)>,
    gained_inputs: BTreeSet<(String, u32)>,
}

impl Replay {
    /// A step has got its number.
    pub(super) fn check_repetition(&mut self, id: &Id, Identity { is_repeated, action }: Identity) {
        let Id { name, nth, mark, .. } = id;
        let repetition = self.history.repetition(name);
        let begins_action =
            action.is_some() && std::mem::replace(&mut repetition.last_action, action) != action;
        if is_repeated || begins_action || !self.rules.keep(Rule::IdentifyItems) {
            return;
        }
        repetition.has_use_without_input |= mark.target.is_none();
        let lacks_input = *nth > 0 && repetition.has_use_without_input;
        if !self.setup.policy.identifies_items {
            self.items.steps_without_input.extend(lacks_input.then(|| name.clone()));
        } else if lacks_input {
            self.stop(End::Paused(format!("the step `{name}` {WITHOUT_INPUT}")));
        } else if *nth == 1 && action.is_none() && self.is_first_use_unknown(id) {
            let reason = format!(
                "the first use of `{name}` was recorded without an input, so the second may be for the same item: \
                 check which item that was, and accept. If a deploy has added a use, give that another name"
            );
            self.pause_unless_accepted(Concern::Targets(name.clone()), reason);
        }
    }

    /// Whether a deploy has given a step its input together with a second use.
    fn is_first_use_unknown(&self, second: &Id) -> bool {
        let first = self.history.result(&second.name, 0).map(|place| &self.history.entries()[place]);
        let is_new = !self.is_recorded(second) && self.stored(second).is_none();
        is_new && first.is_some_and(|first| first.mark.target.is_none() && first.mark.undoes.is_none())
    }

    /// An operation of an undo action stands for the uses that it reverses, in place of an input.
    pub(super) fn other_subject(&self, id: &Id) -> Option<Difference> {
        let new = id.mark.undoes.as_deref().filter(|_| id.policy.identifies_items)?;
        let place = self.history.result(&id.name, id.nth);
        let mark = place
            .map(|place| &self.history.entries()[place].mark)
            .or(self.stored(id).map(|stored| &stored.mark))?;
        let old = mark.undoes.as_deref()?;
        let shown = |reversed: &[Uses]| {
            let first = reversed.first().filter(|_| !reversed.iter().any(Uses::is_ambiguous))?;
            Some(format!("`{}#{}`", first.name, first.from + 1))
        };
        let change = Change { is_own: self.is_own(mark), ..Change::in_loop(id, shown(old)?, shown(new)?) };
        let is_other = !old.iter().any(|uses| new.contains(uses));
        (is_other && !self.is_target_accepted(id, place, mark)).then_some(Difference::Target(change))
    }

    /// A deploy may add or remove the fields of an input. But if one use has the input that another had, the loop has another order.
    pub(super) fn moved_input(&mut self, id: &Id) -> Option<Difference> {
        let Id { name, nth, sort, mark, .. } = id;
        let target =
            mark.target.as_ref().filter(|_| sort.has_effect_before_entry() && id.policy.identifies_items)?;
        let recorded = self.history.result(name, *nth).map(|place| &self.history.entries()[place].mark);
        let old = recorded.and_then(|mark| mark.target.as_ref()).and_then(Target::arguments_digest);
        let new = target.arguments_digest().filter(|new| Some(*new) != old)?;
        let Items { lost_inputs, gained_inputs, .. } = &mut self.items;
        let mut is_moved = !lost_inputs.is_empty() && lost_inputs.contains(&(name.clone(), new));
        if let Some(old) = old {
            is_moved |= gained_inputs.contains(&(name.clone(), old));
            lost_inputs.insert((name.clone(), old));
            gained_inputs.insert((name.clone(), new));
        }
        let mut acceptances = self.history.accepted_differences().filter_map(|(_, concern)| concern);
        let is_accepted = acceptances.any(|concern| {
            concern.covers_target(name, *nth)
                || matches!(concern, Concern::Target { name: accepted, .. } if accepted == name)
        });
        (is_moved && !is_accepted)
            .then(|| Difference::Target(Change::in_loop(id, "another item".to_owned(), target.text.clone())))
    }

    /// The steps that the function has repeated without an input, in a journal that allows that.
    pub(crate) fn steps_without_input(&self) -> impl Iterator<Item = &str> {
        self.items.steps_without_input.iter().map(String::as_str)
    }
}

impl Change {
    fn in_loop(id: &Id, old: String, new: String) -> Self {
        let (name, nth, sort) = (id.name.clone(), id.nth, id.sort);
        Self { name, nth, sort, mismatch: Mismatch::Target, is_own: false, is_in_loop: true, old, new }
    }
}

/// It follows the name of a step.
pub(crate) const WITHOUT_INPUT: &str = "repeats without an input: write `.input(&item)` after each use, or `.repeated()` if its loop has no items";
