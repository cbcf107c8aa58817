//! How a run holds back an operation that [ends its process](crate::format::deaths), and how a hold ends.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use durable::seams::hosting::HostingCaller;
use durable::seams::messaging::MessagingCx;
use durable::{DurableCx, Query};
use genserver::{Cx, HandleCast, Outcome};
use netkernel::host;

use super::{BY_STATUS, Server, definition};
use crate::execution::definition::Definition;
use crate::format::deaths::Process;
use crate::format::error::Error;
use crate::format::summary::Status;
use crate::format::wire::{LiftHolds, ReviewHolds};

/// Why this build must not run one of its steps.
pub(super) fn reason(server: &Server, cx: &Cx<Server>) -> Option<String> {
    let definition = definition(cx);
    server.pending.iter().find_map(|(name, pending)| pending.attempts.deaths.hold(name, &definition.build))
}

/// Like [`Server::retry`], for an operator.
pub(super) async fn lift_and_retry(server: &mut Server, cx: &mut Cx<Server>) -> bool {
    for pending in server.pending.values_mut() {
        pending.attempts.deaths.lift_hold();
    }
    server.retry(cx).await
}

/// Has the runs of all kinds lift the holds that these deaths explain.
pub(super) fn review(explained: Vec<Process>, cx: &mut Cx<Server>) {
    if !explained.is_empty() {
        let review = ReviewHolds { id: host::random(), explained, kind: String::new(), cursor: None };
        continue_review(review, PAGE_PAUSE, cx);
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
        let was_held = reason(self, cx).is_some();
        for pending in self.pending.values_mut() {
            pending.attempts.deaths.lift_hold_for(&explained);
        }
        if was_held && reason(self, cx).is_none() {
            self.retry(cx).await;
        }
        Outcome::Continue
    }
}

/// One turn sends a message to each run of a page.
const RUNS_AT_ONCE: usize = 64;
const PAGE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_secs(30);
