//! How a run holds back an operation that [ends its process](crate::format::deaths), and how a hold ends.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use durable::{DurableCx, Query};
use genserver::{Cx, HandleCast, Outcome};
use netkernel::host;

use super::turn::Turn;
use super::{BY_STATUS, Server, definition};
use crate::execution::definition::Definition;
use crate::format::deaths::Death;
use crate::format::error::Error;
use crate::format::features::Features;
use crate::format::journal::Id;
use crate::format::summary::Status;
use crate::format::wire::{LiftHolds, ReviewHolds};

impl Turn<'_> {
    pub(super) fn count_death(&mut self, id: &Id, death: Death) {
        let death = Death { machine: death.machine.filter(|_| Features::of(self.cx).fleets), ..death };
        let definition = definition(self.cx);
        let now_ms = self.now_ms;
        // The timed pause for many losses would forget the attempts, and so their deaths.
        self.run.losses = self.run.losses.min(1);
        let pending = self.pending(id);
        pending.attempts.deaths.add(death, &definition.build, now_ms);
        if let Some(notice) = pending.attempts.deaths.notice(death.hold_after) {
            pending.last_error = Some(notice);
        }
        let explained = pending.attempts.deaths.take_explained();
        if !explained.is_empty() {
            continue_review(
                ReviewHolds { id: host::random(), explained, kind: String::new(), cursor: None },
                PAGE_PAUSE,
                self.cx,
            );
        }
    }
}

impl Server {
    /// Why this build must not run one of its steps.
    pub(super) fn hold(&self, cx: &Cx<Self>) -> Option<String> {
        let definition = definition(cx);
        self.pending.iter().find_map(|(name, pending)| pending.attempts.deaths.hold(name, &definition.build))
    }

    /// Like [`retry`](Self::retry), for an operator.
    pub(super) async fn retry_despite_holds(&mut self, cx: &mut Cx<Self>) -> bool {
        for pending in self.pending.values_mut() {
            pending.attempts.deaths.lift_hold();
        }
        self.retry(cx).await
    }
}

fn continue_review(review: ReviewHolds, pause: Duration, cx: &mut Cx<Server>) {
    cx.remind(&format!("holds-{:x}", review.id), pause, review);
}

/// Notifies one page of the paused runs of all kinds. No run knows which others have shared its process.
async fn review_page(review: ReviewHolds, cx: &mut Cx<Server>) -> Result<(), Error> {
    let store = &definition(cx).store;
    let mut kinds = Vec::from_iter(store.catalog().await?.kinds.into_iter().map(|kind| kind.name));
    kinds.retain(|kind| *kind >= review.kind && store.resource::<Arc<Definition>>(kind).is_some());
    kinds.sort_unstable();
    let mut kinds = kinds.into_iter();
    let Some(kind) = kinds.next() else { return Ok(()) };
    let runs = store.kind::<Server>(&kind);
    let mut paused: Query<(Status, SystemTime), String> = runs.index(BY_STATUS).prefix(&Status::Paused);
    if let Some(cursor) = review.cursor.as_ref().filter(|_| kind == review.kind) {
        paused = paused.after(cursor);
    }
    let page = paused.take(RUNS_AT_ONCE).await?;
    for (_, key) in &page {
        cx.send_unlimited(&runs.key(key), LiftHolds { explained: review.explained.clone() });
    }
    if page.len() == RUNS_AT_ONCE {
        continue_review(ReviewHolds { kind, cursor: paused.cursor(), ..review }, PAGE_PAUSE, cx);
    } else if let Some(kind) = kinds.next() {
        continue_review(ReviewHolds { kind, cursor: None, ..review }, PAGE_PAUSE, cx);
    }
    Ok(())
}

impl HandleCast<ReviewHolds> for Server {
    async fn cast(&mut self, review: ReviewHolds, cx: &mut Cx<Self>) -> Outcome {
        // A failed turn would cost the run its function.
        if review_page(review.clone(), cx).await.is_err() {
            continue_review(review, RETRY_PAUSE, cx);
        }
        Outcome::Continue
    }
}

impl HandleCast<LiftHolds> for Server {
    async fn cast(&mut self, LiftHolds { explained }: LiftHolds, cx: &mut Cx<Self>) -> Outcome {
        let was_held = self.hold(cx).is_some();
        for pending in self.pending.values_mut() {
            pending.attempts.deaths.lift_hold_for(&explained);
        }
        if was_held && self.hold(cx).is_none() {
            self.retry(cx).await;
        }
        Outcome::Continue
    }
}

/// One turn sends a message to each run of a page.
const RUNS_AT_ONCE: usize = 64;
const PAGE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
