//! How a run starts, and what an operator or a parent can ask of it.

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, trace};
use netkernel::host;

use super::{LOST, Phase, Server, Until, definition, notify_parent, now_ms, typed};
use crate::execution::retry::Retry;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::{Entry, Nonce, Sort, milliseconds};
use crate::format::mark::Note;
use crate::format::payload::Payload;
use crate::format::wire::{Alarm, Control, Launch, Origin, RunEnded, Start};

impl Server {
    /// Returns whether the run is new.
    async fn start(
        &mut self,
        Start { input, parent, trace }: Start,
        nonce: Option<Nonce>,
        cx: &mut Cx<Self>,
    ) -> Result<bool, Error> {
        input.check()?;
        if matches!(self.phase, Phase::Absent) {
            // The key of a deleted schedule becomes that of a run.
            self.extras.timetable = None;
            self.extras.line = None;
            (self.started_ms, self.parent, self.trace) = (now_ms(cx), parent, trace);
            if self.trace.is_empty() {
                self.trace = trace::encode(&trace::begin("workflow start", cx.key())).into();
            }
            let input = definition(cx).settled(input, Features::of(cx).form());
            let mut entries = vec![Entry::input(input.clone(), &definition(cx).build, self.started_ms)];
            entries.extend(self.take_early_signals(cx).await);
            self.store_initial_view(&input, cx);
            self.ask_for_admission(&input, cx);
            self.begin((entries, 0), nonce.unwrap_or_else(|| [host::random(), host::random()]), cx);
            return Ok(true);
        }
        if let (Some(parent), Phase::Ended { outcome, .. }) = (&parent, &self.phase) {
            // The parent had dropped its wait, and a deploy has brought that back.
            notify_parent(parent, outcome, cx);
        }
        let is_same =
            self.first_input().await.is_some_and(|first| definition(cx).is_same_input(&first, &input));
        if is_same { Ok(false) } else { Err(Error::InputDiffers) }
    }

    /// A caller learns that its input does not fit. A message has nobody to notify, so its run starts and is paused.
    pub(super) async fn start_checked(&mut self, start: Start, cx: &mut Cx<Self>) -> Result<bool, Error> {
        check_input(&start.input, cx)?;
        self.check_not_deleting()?;
        self.start(start, None, cx).await
    }

    /// A message from another server has no caller who could get the error.
    pub(super) async fn start_unchecked(&mut self, start: Start, nonce: Option<Nonce>, cx: &mut Cx<Self>) {
        if let Err(error) = self.start(start, nonce, cx).await {
            self.report_rejection("a start", &error, cx);
        }
    }

    pub(super) async fn launch(&mut self, Launch { start, nonce, origin }: Launch, cx: &mut Cx<Self>) {
        let Origin { permits, schedule, resume } = origin;
        if let Some((choices, parent)) = resume.zip(start.parent.as_ref()) {
            return self.resume_child(&choices, parent, cx).await;
        }
        match (self.status(), schedule) {
            (None, schedule) => (self.extras.permits, self.extras.schedule) = (permits, schedule),
            // A clock that was set back has given the schedule a key that is taken.
            (Some(status), Some(schedule)) => {
                let key = cx.key().to_owned();
                cx.send_unlimited(&typed(&schedule, cx), RunEnded { key, status });
            }
            (Some(_), None) => {}
        }
        self.start_unchecked(start, Some(nonce), cx).await;
    }

    /// Any but a deletion, which ends the server.
    pub(super) async fn control(&mut self, control: Control, cx: &mut Cx<Self>) -> Result<bool, Error> {
        if !matches!(control, Control::Schedule(..) | Control::Declare(..)) {
            self.check_open()?;
        }
        let is_declared = self.extras.timetable.as_ref().is_some_and(|timetable| timetable.is_declared);
        Ok(match control {
            Control::Schedule(schedule, input) => self.schedule((schedule, input), None, cx)?,
            Control::Declare(schedule, input, overlap) => self.declare(schedule, input, overlap, cx).await?,
            Control::Pause => self.set_paused(true, cx)?,
            // The next start of a node would bring it back.
            Control::Cancel | Control::Terminate if is_declared => self.set_paused(true, cx)?,
            Control::RunNow => {
                self.timetable(cx)?;
                self.follow_declarations(cx).await;
                self.trigger(now_ms(cx), cx)
            }
            Control::SetOverlap(overlap) => self.set_overlap(overlap, cx).await?,
            Control::Cancel => self.cancel(cx).await,
            Control::Retry => {
                self.check_children(cx);
                self.check_calls(cx);
                self.retry_despite_holds(cx).await
            }
            Control::Accept => self.accept(cx).await,
            Control::Terminate => {
                self.terminate(cx);
                true
            }
            Control::Delete => unreachable!("the handler deletes"),
        })
    }

    /// Returns false if an earlier cancellation is in force.
    pub(super) async fn cancel(&mut self, cx: &mut Cx<Self>) -> bool {
        if matches!(self.phase, Phase::Scheduled(_)) || self.awaits_first_permit() {
            self.end(Err(Failure::cancelled()), cx);
            return true;
        }
        let (seen, is_again) = (self.journal.len(), self.is_cancelled);
        if is_again && (self.policy().cancellation_stays || !self.has_used_cancellation().await) {
            return false;
        }
        self.is_cancelled = true;
        self.withdraw_calls(cx);
        self.change(cx, |mut turn| {
            if is_again {
                turn.note(Note::CancelledAgain, "cancelled again", "");
            }
        });
        match self.phase {
            Phase::Paused { .. } => drop(self.retry(cx).await),
            _ => self.wake(seen, cx).await,
        }
        true
    }

    /// Whether an operation has failed since the latest request for a cancellation.
    async fn has_used_cancellation(&self) -> bool {
        let mut entries = self.journal.range(..).rev();
        while let Some((_, entry)) = entries.next().await {
            if entry.sort == Sort::Input
                || matches!(entry.mark.note, Some((Note::CancelledAgain | Note::Resumed, _)))
            {
                break;
            }
            if entry.is_cancellation() {
                return true;
            }
        }
        false
    }

    /// The function may end its process before any step has counted that, and would then end that of each new leader. So its run waits ever longer.
    pub(super) async fn recover(&mut self, cx: &mut Cx<Self>) {
        if self.running.is_some() {
            return cx.remind_after_loss(LOST, Alarm::Lost);
        }
        host::reached("a workflow is lost with its server");
        self.losses = self.losses.saturating_add(1);
        let Some(beyond @ 1..) = self.losses.checked_sub(LOSSES_TOLERATED) else {
            return self.replay(cx).await;
        };
        let delay = Retry::default().backoff(Duration::from_secs(2), HOLD_MAX).delay(beyond);
        let reason = format!(
            "it was interrupted {} times in a row without progress, so one of its steps may end the process; it waits {} s",
            self.losses,
            delay.as_secs()
        );
        self.pause(&reason, Until::Time(now_ms(cx) + milliseconds(delay)), cx);
    }
}

pub(super) fn check_input(input: &Payload, cx: &Cx<Server>) -> Result<(), Error> {
    input.check()?;
    let checked = (definition(cx).input.fits)(input, cx.system());
    checked.map_err(|error| Error::invalid(format_args!("the input has another type: {error}")))
}

/// A rolling deploy moves a shard's leader about this often.
const LOSSES_TOLERATED: u32 = 5;
const HOLD_MAX: Duration = Duration::from_secs(3_600);
