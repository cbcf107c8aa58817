//! Deleting a run with its children. Each gets a message, which follows the one that has started it.

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, Outcome};

use super::stopping::CHECK_PAUSE_MAX;
use super::{Server, TIMER, run_at};
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::journal::{Entry, Sort, child_key, derived};
use crate::format::wire::{Alarm, Control, KIND_PREFIX};

impl Server {
    pub(super) async fn delete(&mut self, cx: &mut Cx<Self>) -> Outcome {
        if self.check_open().is_ok() {
            self.end(Err(Failure::terminated()), cx);
        } else {
            // It may have ended before the store could withdraw calls.
            self.withdraw_calls(cx);
        }
        let mut sent = 0;
        let mut pause = Duration::ZERO;
        while sent < CHILDREN_AT_ONCE {
            let Some(children) = self.take_children(cx).await else {
                if !self.keeps_permit_of_thread() {
                    return self.remove_key(cx);
                }
                pause = CHECK_PAUSE_MAX;
                break;
            };
            for child in children.iter().filter_map(|child| run_at(child, cx)).collect::<Vec<_>>() {
                // Each message replaces a stored row, so a full outbox or inbox need not refuse the deletion.
                cx.send_unlimited(&child, Control::Delete);
                sent += 1;
            }
        }
        self.extras.is_deleting = true;
        cx.remind(TIMER, pause, Alarm::Deleting);
        Outcome::Continue
    }

    /// A start is meant for the key's next life, and must not vanish with this one. A message stays in the inbox, and is retried.
    pub(super) fn check_not_deleting(&self) -> Result<(), Error> {
        match self.extras.is_deleting {
            true => {
                Err(Error::invalid("the key's earlier run is still being deleted, so try again in a moment"))
            }
            false => Ok(()),
        }
    }

    /// Some of its children, which it then forgets. `None` if there are no more.
    async fn take_children(&mut self, cx: &mut Cx<Self>) -> Option<Vec<String>> {
        if let Some(children) = self.extras.children.as_mut().filter(|children| !children.is_empty()) {
            let page = children.range(..).take(PAGE_ROWS).await;
            children.drop_before(children.numbers().start + page.len() as u64);
            return Some(page.into_iter().map(|(_, child)| child).collect());
        }
        // It may have started some before version 3 of the store, which only its operations show.
        if self.policy().lists_all_children {
            return None;
        }
        if let Some((_, pending)) = self.change(cx, |turn| turn.run.pending.pop_first()) {
            return Some(Vec::from_iter(pending.child));
        }
        let (number, entry) = self.journal.range(..).take(1).await.pop()?;
        self.journal.drop_before(number + 1);
        Some(self.children_of(&entry, cx))
    }

    /// Release 0.1.3 has not recorded the kind of a child, so each is tried.
    fn children_of(&self, entry: &Entry, cx: &mut Cx<Self>) -> Vec<String> {
        if entry.sort != Sort::Child || entry.child().is_some() {
            return Vec::from_iter(entry.child().map(str::to_owned));
        }
        let key = child_key(cx.key(), &entry.name, derived(self.nonce, &entry.name, entry.nth));
        cx.kinds()
            .iter()
            .filter(|kind| kind.starts_with(KIND_PREFIX))
            .map(|kind| format!("{kind}/{key}"))
            .collect()
    }
}

/// Their messages must fit into one turn.
const CHILDREN_AT_ONCE: usize = 256;
const PAGE_ROWS: usize = 64;
