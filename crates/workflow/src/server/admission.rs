//! When a whole run may work: with the permit of its queue, under those of its ancestors, and in its schedule's turn.
//!
//! ```text
//!   Settled ──it is idle──▶ Yielded ──it has work──▶ Asking ──Proceed──▶ Queued ──Grant──▶ Settled
//! ```
//!
//! It asks its starter before its queue, as at its start. So it never holds a permit while it waits for its starter.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::DurableCx;
use genserver::Cx;
use netkernel::host;
use serde::{Deserialize, Serialize};

use super::permits::{is_declared, undeclared, want};
use super::{Phase, Server, Until, definition, now_ms, own_key, run_at, typed};
use crate::format::features::Features;
use crate::format::journal::Sort;
use crate::format::links::Link;
use crate::format::payload::Payload;
use crate::format::summary::Status;
use crate::format::ticket::Ticket;
use crate::format::wire::RunAddr;

/// How a run that has begun is admitted again. It needs version 4 of the store.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Readmission {
    stage: Stage,
    /// Its place in its queue, while it has no ticket there.
    place: Option<Ticket>,
    /// The first entry that its function has not seen, since it has had to wait.
    unseen: Option<usize>,
    /// Those that have yielded, by the hashes of their keys. A thousand keys would fill a third of a turn.
    children: BTreeMap<u64, Child>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Stage {
    /// It is admitted, or waits for its first permit.
    #[default]
    Settled,
    /// It holds no permit, and uses none of its ancestors.
    Yielded,
    /// It waits for its starter's answer to the request with this ticket.
    Asking(u64),
    /// It waits for a permit again.
    Queued,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Child {
    Yielded,
    /// With the ticket of its request.
    Asking(u64),
}

impl Server {
    /// The run starts.
    pub(super) fn ask_for_admission(&mut self, input: &Payload, cx: &mut Cx<Self>) {
        self.extras.admission = self.new_ticket(input, cx);
        self.ask_queue(cx);
    }

    /// The run is resumed after its end.
    pub(super) async fn ask_for_readmission(&mut self, cx: &mut Cx<Self>) {
        let ticket = self.first_input().await.and_then(|input| self.new_ticket(&input, cx));
        if self.extras.schedule.is_some() && Features::of(cx).links {
            self.extras.readmission.place = ticket;
            self.extras.readmission.stage = Stage::Asking(host::random());
            self.ask_starter(cx);
        } else {
            self.notify_schedule(Status::Running, cx);
            self.extras.admission = ticket;
            self.ask_queue(cx);
        }
    }

    /// If the function may run, the first entry that it has not seen. Otherwise the run now waits, or is paused.
    pub(super) fn admit(&mut self, unseen: usize, cx: &mut Cx<Self>) -> Option<usize> {
        let unseen = self.extras.readmission.unseen.take().map_or(unseen, |earlier| earlier.min(unseen));
        if self.advance_admission(cx) {
            return Some(unseen);
        }
        if self.extras.readmission.stage != Stage::Settled {
            self.extras.readmission.unseen = Some(unseen);
        }
        if let Some(queue) = self.awaited_queue().filter(|queue| !is_declared(queue, cx)) {
            self.pause(&undeclared(queue), Until::OtherThan(definition(cx).process), cx);
        } else if !matches!(self.phase, Phase::Waiting(_)) {
            self.phase.transition(Phase::Waiting(BTreeMap::new()));
        }
        None
    }

    /// Its queue or its starter has answered, or a child needs its permits.
    pub(super) async fn continue_admission(&mut self, seen: u64, cx: &mut Cx<Self>) {
        if matches!(self.phase, Phase::Waiting(_)) {
            self.wake(seen, cx).await;
        } else if self.advance_admission(cx) {
            self.yield_if_idle(cx);
        }
    }

    /// Asks for whatever it needs next. Returns whether it is admitted.
    fn advance_admission(&mut self, cx: &mut Cx<Self>) -> bool {
        match self.extras.readmission.stage {
            Stage::Yielded if !self.extras.permits.is_empty() => {
                self.extras.readmission.stage = Stage::Asking(host::random());
                self.ask_starter(cx);
                return false;
            }
            Stage::Asking(_) => return false,
            Stage::Yielded => self.queue_again(cx),
            Stage::Settled | Stage::Queued => {}
        }
        self.follow_queue_of_build(cx);
        if self.awaited_queue().is_some() {
            return false;
        }
        self.extras.readmission.stage = Stage::Settled;
        self.answer_children(cx);
        true
    }

    /// It keeps its time, and so its place. A cancelled run only compensates, and goes first.
    fn queue_again(&mut self, cx: &mut Cx<Self>) {
        self.extras.readmission.stage = Stage::Queued;
        if let Some(place) = self.extras.readmission.place.take() {
            let priority = if self.is_cancelled { i32::MAX } else { place.priority };
            self.extras.admission = Some(Ticket { id: host::random(), priority, is_granted: false, ..place });
            self.ask_queue(cx);
        }
    }

    /// A deploy may have renamed or removed the queue that it waits for.
    fn follow_queue_of_build(&mut self, cx: &mut Cx<Self>) {
        let queue = definition(cx).admission.queue;
        if self.awaited_queue().is_none_or(|awaited| Some(awaited) == queue) {
            return;
        }
        let old = self.change(cx, |turn| turn.run.extras.admission.take());
        let queue = queue.map(str::to_owned).filter(|queue| !self.extras.permits.contains(queue));
        if let Some((old, queue)) = old.zip(queue) {
            self.extras.admission = Some(Ticket { id: host::random(), queue, ..old });
            self.ask_queue(cx);
        }
    }

    /// Gives up its permit and those of its ancestors, if nothing works under them.
    pub(super) fn yield_if_idle(&mut self, cx: &mut Cx<Self>) {
        let has_permits = self.extras.admission.is_some() || !self.extras.permits.is_empty();
        let is_admitted = self.extras.readmission.stage == Stage::Settled && self.awaited_queue().is_none();
        if !(has_permits
            && is_admitted
            && self.is_idle()
            && !self.works_elsewhere()
            && Features::of(cx).links)
        {
            return;
        }
        self.extras.readmission.place = self.change(cx, |turn| turn.run.extras.admission.take());
        self.extras.readmission.stage = Stage::Yielded;
        if let Some(parent) = self.parent.as_ref().filter(|_| !self.extras.permits.is_empty()) {
            let child = own_key(cx);
            cx.send_unlimited(&typed(&parent.run, cx), Link::Yielded { child });
        }
    }

    /// Whether it is paused, or only waits for children that have yielded, perhaps with a deadline.
    fn is_idle(&self) -> bool {
        let has_yielded = |child| self.extras.readmission.children.get(&hash(child)) == Some(&Child::Yielded);
        let is_held_up = match self.phase {
            Phase::Paused { .. } => true,
            Phase::Waiting(_) => {
                self.pending_children().next().is_some()
                    && self
                        .pending
                        .values()
                        .all(|pending| pending.child.is_some() || pending.sort == Sort::Sleep)
            }
            _ => false,
        };
        is_held_up && self.pending_children().all(has_yielded)
    }

    pub(super) fn child_yielded(&mut self, child: &str, cx: &mut Cx<Self>) {
        if self.has_child(child) {
            self.extras.readmission.children.insert(hash(child), Child::Yielded);
            self.yield_if_idle(cx);
        }
    }

    /// The child may go on as soon as this run is admitted.
    pub(super) async fn admit_child(&mut self, child: &str, ticket: u64, cx: &mut Cx<Self>) {
        self.extras.readmission.children.insert(hash(child), Child::Asking(ticket));
        self.continue_admission(self.journal.len(), cx).await;
    }

    /// It also forgets those that it no longer waits for.
    fn answer_children(&mut self, cx: &mut Cx<Self>) {
        let known = std::mem::take(&mut self.extras.readmission.children);
        for child in self.pending.values().filter_map(|pending| pending.child.as_deref()) {
            match known.get(&hash(child)) {
                Some(Child::Yielded) => {
                    self.extras.readmission.children.insert(hash(child), Child::Yielded);
                }
                Some(&Child::Asking(ticket)) => {
                    if let Some(child) = run_at(child, cx) {
                        cx.send_unlimited(&child, Link::Proceed { ticket });
                    }
                }
                None => {}
            }
        }
    }

    pub(super) async fn proceed(&mut self, ticket: u64, cx: &mut Cx<Self>) {
        if self.extras.readmission.stage == Stage::Asking(ticket) {
            cx.cancel_reminder(REQUEST);
            self.queue_again(cx);
            self.continue_admission(self.journal.len(), cx).await;
        }
    }

    /// It repeats the request, because its starter may be deleted meanwhile.
    pub(super) fn ask_starter(&self, cx: &mut Cx<Self>) {
        if let Some((starter, ticket)) = self.awaited_starter() {
            let run = definition(cx).run(cx.key());
            cx.send_unlimited(&typed(starter, cx), Link::Request { run, ticket });
            cx.remind(REQUEST, REQUEST_PAUSE, Link::RequestAgain);
        }
    }

    pub(super) fn ask_queue(&self, cx: &mut Cx<Self>) {
        if let Some(ticket) = self.extras.admission.clone().filter(|ticket| is_declared(&ticket.queue, cx)) {
            want(ticket, None, cx);
        }
    }

    fn new_ticket(&self, input: &Payload, cx: &mut Cx<Self>) -> Option<Ticket> {
        let place =
            definition(cx).place(input).filter(|place| !self.extras.permits.contains(&place.queue))?;
        Features::of(cx).queues.then(|| place.ticket(now_ms(cx)))
    }

    /// With the ticket of its request.
    pub(super) fn awaited_starter(&self) -> Option<(&RunAddr, u64)> {
        let Stage::Asking(ticket) = self.extras.readmission.stage else { return None };
        let parent = self.parent.as_ref().map(|parent| &parent.run);
        Some((parent.or(self.extras.schedule.as_ref())?, ticket))
    }

    pub(super) fn awaited_queue(&self) -> Option<&str> {
        self.extras.admission.as_ref().filter(|ticket| !ticket.is_granted).map(|ticket| ticket.queue.as_str())
    }

    /// If so, its function has never run.
    pub(super) fn awaits_first_permit(&self) -> bool {
        self.awaited_queue().is_some()
            && self.extras.resumed.is_empty()
            && self.extras.readmission.stage == Stage::Settled
    }

    /// Whether it has not ended, and waits for this child.
    pub(super) fn has_child(&self, child: &str) -> bool {
        self.check_open().is_ok() && self.pending_children().any(|pending| pending == child)
    }

    fn pending_children(&self) -> impl Iterator<Item = &str> {
        self.pending.values().filter_map(|pending| pending.child.as_deref())
    }
}

fn hash(child: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(child.as_bytes())
}

const REQUEST: &str = "request";
const REQUEST_PAUSE: Duration = Duration::from_secs(60);
