//! A run that restarts for ever forgets the children that no longer exist. It must keep the others, to delete them with itself.
//!
//! Their retention is not its own, so it asks them, the oldest first. A probe follows the message that has started the child.
//! So a child that is absent then has expired, or was deleted.

use durable::DurableCx;
use genserver::{Cx, HandleCast, Outcome};

use super::{Server, own_key, run_at};
use crate::format::features::Features;
use crate::format::summary::Status;
use crate::format::wire::{Probe, Probed};

impl Server {
    /// The run has restarted.
    pub(super) async fn probe_children(&mut self, cx: &mut Cx<Self>) {
        let is_due =
            self.restarts.as_ref().is_some_and(|(count, _)| count.is_multiple_of(RESTARTS_PER_ROUND));
        if is_due && Features::of(cx).child_probes {
            self.probe_oldest_child(SKIPS_MAX, cx).await;
        }
    }

    async fn probe_oldest_child(&mut self, skips: u32, cx: &mut Cx<Self>) {
        let Some(children) = &mut self.extras.children else { return };
        let kinds = cx.kinds();
        for skips_left in (0..=skips).rev() {
            let number = children.numbers().start;
            let Some(child) = children.get(number).await else { return };
            let can_answer =
                child.split_once('/').is_some_and(|(kind, _)| kinds.iter().any(|known| known == kind));
            if let Some(run) = run_at(&child, cx).filter(|run| can_answer && cx.has_room_for(run)) {
                let parent = own_key(cx);
                return cx.send_unlimited(&run, Probe { parent, child, number, skips_left });
            }
            children.push(child);
            children.drop_before(number + 1);
        }
    }

    async fn child_probed(&mut self, Probed { probe, status }: Probed, cx: &mut Cx<Self>) {
        let Probe { child, number, skips_left, .. } = probe;
        let Some(children) = &mut self.extras.children else { return };
        // Another round may have been faster, or the key has a new run.
        if children.numbers().start != number || children.get(number).await.as_ref() != Some(&child) {
            return;
        }
        let skips = match status {
            None => Some(skips_left),
            // It will expire, and most of the younger ones after it.
            Some(Status::Completed | Status::Failed | Status::Cancelled | Status::Terminated) => return,
            // It may never end, so it must not keep the others in the list.
            Some(_) => {
                children.push(child);
                skips_left.checked_sub(1)
            }
        };
        children.drop_before(number + 1);
        if let Some(skips) = skips {
            self.probe_oldest_child(skips, cx).await;
        }
    }
}

impl HandleCast<Probe> for Server {
    async fn cast(&mut self, probe: Probe, cx: &mut Cx<Self>) -> Outcome {
        if let Some(parent) = run_at(&probe.parent, cx) {
            cx.send_unlimited(&parent, Probed { probe, status: self.status() });
        }
        Outcome::Continue
    }
}

impl HandleCast<Probed> for Server {
    async fn cast(&mut self, probed: Probed, cx: &mut Cx<Self>) -> Outcome {
        self.child_probed(probed, cx).await;
        Outcome::Continue
    }
}

/// A round that finds nothing costs two messages.
const RESTARTS_PER_ROUND: u64 = 8;
/// Otherwise a round would never end while all children run.
const SKIPS_MAX: u32 = 16;
