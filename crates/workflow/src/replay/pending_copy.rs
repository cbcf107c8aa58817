//! A replay's copy of the operations that its server has stored as pending.

use std::collections::{BTreeMap, BTreeSet};

use super::History;
use super::index::visit;
use crate::format::journal::Id;
use crate::format::pending::Pending;

#[derive(Default, PartialEq)]
pub(super) struct PendingCopy {
    by_name: BTreeMap<String, Pending>,
    /// How many are children that are being cancelled.
    cancelling: usize,
    /// How many wait for a permit, a worker or an answer.
    awaiting_message: usize,
    /// The children that the function has not reached, unless an operator has accepted that.
    unreached_children: BTreeSet<String>,
}

impl PendingCopy {
    /// `None` unless this very operation is pending.
    pub(super) fn of(&self, id: &Id) -> Option<&Pending> {
        self.by_name.get(&id.name).filter(|pending| pending.is(id))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Pending)> {
        visit(self.by_name.iter())
    }

    pub(super) fn is_cancelling(&self) -> bool {
        self.cancelling > 0
    }

    pub(super) fn awaits_message(&self) -> bool {
        self.awaiting_message > 0
    }

    pub(super) fn has_unreached_child(&self) -> bool {
        !self.unreached_children.is_empty()
    }

    /// `None` removes the operation of that name.
    pub(super) fn set(&mut self, name: &str, new: Option<&Pending>, history: &History) {
        let old = match (new, self.by_name.get_mut(name)) {
            (Some(new), Some(old)) => Some(std::mem::replace(old, new.clone())),
            (Some(new), None) => self.by_name.insert(name.to_owned(), new.clone()),
            (None, _) => self.by_name.remove(name),
        };
        if let Some(old) = old {
            self.cancelling -= usize::from(old.is_cancelling());
            self.awaiting_message -= usize::from(old.awaits_message());
            self.unreached_children.remove(name);
        }
        if let Some(new) = new {
            self.cancelling += usize::from(new.is_cancelling());
            self.awaiting_message += usize::from(new.awaits_message());
            if new.child.is_some() && !new.mark.is_accepted && !history.is_reached(name, new.nth) {
                self.unreached_children.insert(name.to_owned());
            }
        }
    }

    /// The function has begun another operation of this name.
    pub(super) fn reach(&mut self, name: &str, history: &History) {
        if self.unreached_children.contains(name) && history.is_reached(name, self.by_name[name].nth) {
            self.unreached_children.remove(name);
        }
    }

    /// Whether it equals a fresh copy of these operations.
    pub(super) fn is_copy_of(&self, operations: &BTreeMap<String, Pending>, history: &History) -> bool {
        let mut fresh = Self::default();
        for (name, pending) in operations {
            fresh.set(name, Some(pending), history);
        }
        *self == fresh
    }
}
