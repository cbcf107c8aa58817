//! The handlers of a run's server.

use std::time::Duration;

use durable::{Conclusion, DurableCx, Schedule};
use genserver::{Cx, HandleCall, HandleCast, Outcome, ReplyTo, trace};
use netkernel::host;

use super::signals::Sender;
use super::{Dismiss, Flush, LOST, Phase, Server, TIMER, Until, definition, launch, now_ms, own_key, tell};
use crate::client::form;
use crate::error::Error;
use crate::failure::{Failure, shortened};
use crate::journal::{Entry, Nonce, Sort, derived, milliseconds, since_1970_ms};
use crate::mark::{Mode, Note};
use crate::payload::{Payload, Recorded};
use crate::retry::Retry;
use crate::wire::{Alarm, Await, CheckFields, ChildEnded, Control, Describe, Launch, Signal, Start};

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
            (self.started_ms, self.parent, self.trace) = (now_ms(cx), parent, trace);
            if self.trace.is_empty() {
                self.trace = trace::encode(&trace::begin("workflow start", cx.key())).into();
            }
            let input = definition(cx).settled(input, form(cx));
            let mut entries = vec![Entry::input(input, &definition(cx).build, self.started_ms)];
            entries.extend(self.take_early_signals(cx).await);
            self.begin((entries, 0), nonce.unwrap_or_else(|| [host::random(), host::random()]), cx);
            return Ok(true);
        }
        if let (Some(parent), Phase::Ended { outcome, .. }) = (&parent, &self.phase) {
            // The parent had dropped its wait, and a deploy has brought that back.
            tell(parent, outcome, cx);
        }
        let is_same =
            self.first_input().await.is_some_and(|first| definition(cx).is_same_input(&first, &input));
        if is_same { Ok(false) } else { Err(Error::InputDiffers) }
    }

    /// A caller learns that its input does not fit. A message has nobody to tell, so its run starts and is paused.
    async fn start_checked(&mut self, start: Start, cx: &mut Cx<Self>) -> Result<bool, Error> {
        check_input(&start.input, cx)?;
        self.start(start, None, cx).await
    }

    /// A message from another server has no caller who could get the error.
    async fn start_unchecked(&mut self, start: Start, nonce: Option<Nonce>, cx: &mut Cx<Self>) -> Outcome {
        if let Err(error) = self.start(start, nonce, cx).await {
            self.report_rejection("a start", &error, cx);
        }
        Outcome::Continue
    }

    async fn control(&mut self, control: Control, cx: &mut Cx<Self>) -> Result<bool, Error> {
        if !matches!(control, Control::Schedule(..)) {
            self.check_open()?;
        }
        Ok(match control {
            Control::Schedule(schedule, input) => self.schedule(&schedule, input, cx)?,
            Control::Cancel => self.cancel(cx).await,
            Control::Retry => self.retry(cx).await,
            Control::Accept => self.accept(cx).await,
            Control::Terminate => {
                self.terminate_children(cx);
                self.end(Err(Failure::terminated()), cx);
                true
            }
        })
    }

    /// Returns false if an earlier cancellation is in force.
    async fn cancel(&mut self, cx: &mut Cx<Self>) -> bool {
        if matches!(self.phase, Phase::Scheduled(_)) {
            self.end(Err(Failure::cancelled()), cx);
            return true;
        }
        let (seen, is_again) = (self.journal.len(), self.is_cancelled);
        if is_again && (self.checks.mode == Mode::Strict || !self.has_used_cancellation().await) {
            return false;
        }
        self.is_cancelled = true;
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
            if entry.sort == Sort::Input || matches!(entry.mark.note, Some((Note::CancelledAgain, _))) {
                break;
            }
            if entry.is_cancellation() {
                return true;
            }
        }
        false
    }

    /// Returns false unless the run is paused for something that can be accepted.
    async fn accept(&mut self, cx: &mut Cx<Self>) -> bool {
        let reason = match &self.phase {
            Phase::Paused { reason, .. } if self.is_acceptable() => reason.clone(),
            _ => return false,
        };
        self.checks.diverged = None;
        self.checks.waits.clear();
        self.checks.is_acceptable = false;
        self.pending.values_mut().for_each(|pending| pending.mark.is_accepted = true);
        self.change(cx, |mut turn| turn.note(Note::Accepted, "accepted", &reason));
        self.retry(cx).await
    }

    fn schedule(&mut self, schedule: &Schedule, input: Payload, cx: &mut Cx<Self>) -> Result<bool, Error> {
        check_input(&input, cx)?;
        if matches!(self.phase, Phase::Absent) && !self.journal.is_empty() {
            self.lose_early_signals(self.journal.len(), "the key has become a schedule", cx);
        }
        // A run has an input in its journal. A schedule that has ended may begin again.
        if !self.journal.is_empty() {
            return Err(Error::InputDiffers);
        }
        let is_new =
            !matches!(std::mem::replace(&mut self.phase, Phase::Scheduled(input)), Phase::Scheduled(_));
        if is_new {
            self.started_ms = now_ms(cx);
            self.nonce = [host::random(), host::random()];
        }
        cx.remind_on(TIMER, schedule, Alarm::Tick);
        Ok(is_new)
    }

    /// Starts a run of a schedule. Its nonce follows from when it was due, so that a restored schedule repeats it with the same keys.
    fn tick(&self, input: Payload, cx: &mut Cx<Self>) {
        let time = i64::try_from(now_ms(cx)).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let run =
            definition(cx).runs.key(format!("{}/{:.3}", shortened(cx.key(), 230), time.unwrap_or_default()));
        let due_ms = cx.due().map_or_else(host::random, since_1970_ms);
        let nonce = derived([self.started_ms, self.nonce[0]], &own_key(cx), due_ms);
        launch(&run, Start::new(input, None), nonce, cx);
    }

    /// A step may end its process, and would then end that of each new leader. So its run waits ever longer.
    async fn recover(&mut self, cx: &mut Cx<Self>) {
        if self.running.is_some() {
            return cx.remind_after_loss(LOST, Alarm::Lost);
        }
        host::reached("a workflow is lost with its server");
        self.losses = self.losses.saturating_add(1);
        let Some(beyond @ 1..) = self.losses.checked_sub(LOSSES_TOLERATED) else {
            return self.resume(cx).await;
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

fn check_input(input: &Payload, cx: &Cx<Server>) -> Result<(), Error> {
    input.check()?;
    let checked = (definition(cx).input.canonical)(input, cx.system());
    checked.map(drop).map_err(|error| Error::invalid(format_args!("the input has another type: {error}")))
}

/// A rejection that may not last leaves the caller's idempotency key unused.
fn answer<T: Send + 'static>(
    reply: ReplyTo<Result<T, Error>>,
    result: Result<T, Error>,
    cx: &mut Cx<Server>,
) -> Outcome {
    if matches!(result, Err(Error::NotFound | Error::Backlog | Error::Invalid { .. })) {
        cx.keep_idempotency_key_unused();
    }
    reply.send(result)
}

impl HandleCall<Start> for Server {
    async fn call(
        &mut self,
        start: Start,
        reply: ReplyTo<Result<bool, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let started = self.start_checked(start, cx).await;
        answer(reply, started, cx)
    }
}

impl HandleCast<Start> for Server {
    async fn cast(&mut self, start: Start, cx: &mut Cx<Self>) -> Outcome {
        self.start_unchecked(start, None, cx).await
    }
}

impl HandleCast<Launch> for Server {
    async fn cast(&mut self, Launch { start, nonce }: Launch, cx: &mut Cx<Self>) -> Outcome {
        self.start_unchecked(start, Some(nonce), cx).await
    }
}

impl HandleCall<Await> for Server {
    async fn call(
        &mut self,
        Await(start): Await,
        reply: ReplyTo<Result<Option<Recorded>, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if let Some(start) = start
            && let Err(error) = self.start_checked(start, cx).await
        {
            return reply.send(Err(error));
        }
        match &self.phase {
            Phase::Absent => return reply.send(Err(Error::NotFound)),
            Phase::Ended { outcome, .. } => return reply.send(Ok(Some(outcome.clone()))),
            _ => self.waiters.add(reply, cx),
        }
        Outcome::Continue
    }
}

impl HandleCall<Signal> for Server {
    async fn call(
        &mut self,
        signal: Signal,
        reply: ReplyTo<Result<(), Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let signalled = self.signal(signal, Sender::Caller, cx).await;
        answer(reply, signalled, cx)
    }
}

impl HandleCast<Signal> for Server {
    async fn cast(&mut self, signal: Signal, cx: &mut Cx<Self>) -> Outcome {
        let message = format!("the signal `{}`", signal.name);
        match self.signal(signal, Sender::Turn, cx).await {
            Ok(()) => {}
            // It stays in the inbox, and is retried. Before the start that would hold up the start itself.
            Err(error @ Error::Backlog) if self.status().is_some() => return Outcome::fail(error),
            Err(error) => self.report_rejection(&message, &error, cx),
        }
        Outcome::Continue
    }
}

impl HandleCall<Control> for Server {
    async fn call(
        &mut self,
        control: Control,
        reply: ReplyTo<Result<bool, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        let changed = self.control(control, cx).await;
        answer(reply, changed, cx)
    }
}

impl HandleCast<Control> for Server {
    async fn cast(&mut self, control: Control, cx: &mut Cx<Self>) -> Outcome {
        let _the_child_may_have_ended = self.control(control, cx).await;
        Outcome::Continue
    }
}

impl HandleCall<Describe> for Server {
    async fn call(
        &mut self,
        _: Describe,
        reply: ReplyTo<Result<Payload, Error>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(self.describe())
    }
}

impl HandleCall<CheckFields> for Server {
    async fn call(
        &mut self,
        check: CheckFields,
        reply: ReplyTo<Option<String>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(definition(cx).unknown_field(&check))
    }
}

impl HandleCall<Conclusion> for Server {
    async fn call(
        &mut self,
        conclusion: Conclusion,
        reply: ReplyTo<Result<(), String>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        // A rejection changes nothing, so the function stays in memory.
        let awaited = match &self.running {
            Some((execution, _)) => execution.conclude(&conclusion).await,
            None => None,
        };
        reply.send(match awaited {
            Some((id, Ok(replies))) => {
                self.change(cx, |mut turn| turn.conclude(&id, replies));
                Ok(())
            }
            Some((_, Err(error))) => Err(format!("its replies cannot be recorded: {error}")),
            None => Err("the run does not wait for this transaction".to_owned()),
        })
    }
}

impl HandleCast<ChildEnded> for Server {
    async fn cast(&mut self, ended: ChildEnded, cx: &mut Cx<Self>) -> Outcome {
        let seen = self.journal.len();
        if self.change(cx, |mut turn| turn.child_ended(ended)) {
            self.wake(seen, cx).await;
        }
        Outcome::Continue
    }
}

impl HandleCast<Alarm> for Server {
    async fn cast(&mut self, alarm: Alarm, cx: &mut Cx<Self>) -> Outcome {
        match (alarm, &self.phase) {
            (Alarm::Due(until_ms), _) => {
                let seen = self.journal.len();
                self.change(cx, |mut turn| turn.fire(until_ms));
                self.set_timer(cx);
                self.wake(seen, cx).await;
            }
            (Alarm::Lost, Phase::Active) => self.recover(cx).await,
            (Alarm::Paused, Phase::Paused { reason, until }) => match until {
                Until::OtherThan(process) if *process == definition(cx).process => {
                    return Outcome::fail(reason);
                }
                Until::Time(until_ms) if now_ms(cx) < *until_ms => return Outcome::fail(reason),
                _ => drop(self.retry(cx).await),
            },
            (Alarm::Tick, Phase::Scheduled(input)) => self.tick(input.clone(), cx),
            (Alarm::Expired, Phase::Absent) => return self.expire_early_signals(cx).await,
            (Alarm::Expired, Phase::Ended { .. }) => return Outcome::Stop,
            _ => {}
        }
        Outcome::Continue
    }
}

impl HandleCast<Flush> for Server {
    async fn cast(&mut self, _: Flush, cx: &mut Cx<Self>) -> Outcome {
        self.flush(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Dismiss> for Server {
    async fn cast(&mut self, _: Dismiss, _: &mut Cx<Self>) -> Outcome {
        self.waiters.answer(None);
        Outcome::Continue
    }
}

/// A rolling deploy moves a shard's leader about this often.
const LOSSES_TOLERATED: u32 = 5;
const HOLD_MAX: Duration = Duration::from_secs(3_600);
