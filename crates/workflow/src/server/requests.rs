//! The handlers of a run's server.

use std::time::Duration;

use durable::{Conclusion, DurableCx, Schedule};
use genserver::{Cx, HandleCall, HandleCast, Outcome, ReplyTo, trace};
use netkernel::host;

use super::{Dismiss, Flush, LOST, Phase, Server, TIMER, Until, definition, now_ms, own_key, tell};
use crate::error::Error;
use crate::failure::{Failure, shortened};
use crate::journal::{Entry, milliseconds};
use crate::payload::{Payload, Recorded};
use crate::replay::UNREAD_BYTES_MAX;
use crate::retry::Retry;
use crate::wire::{Alarm, Await, ChildEnded, Control, Describe, Signal, Start};

impl Server {
    /// Returns whether the run is new.
    async fn start(
        &mut self,
        Start { input, parent, trace }: Start,
        cx: &mut Cx<Self>,
    ) -> Result<bool, Error> {
        input.check()?;
        if matches!(self.phase, Phase::Absent) {
            (self.started_ms, self.parent, self.trace) = (now_ms(cx), parent, trace);
            if self.trace.is_empty() {
                self.trace = trace::encode(&trace::begin("workflow start", cx.key())).into();
            }
            self.begin((vec![Entry::input(input, self.started_ms)], 0), cx);
            return Ok(true);
        }
        if let (Some(parent), Phase::Ended { outcome, .. }) = (&parent, &self.phase) {
            // The parent had dropped its wait, and a deploy has brought that back.
            tell(parent, outcome, cx);
        }
        let is_same =
            self.first_input().await.is_some_and(|first| definition(cx).is_same_input(first, input));
        if is_same { Ok(false) } else { Err(Error::InputDiffers) }
    }

    /// A caller learns that its input does not fit. A message has nobody to tell, so its run starts and is paused.
    async fn start_checked(&mut self, start: Start, cx: &mut Cx<Self>) -> Result<bool, Error> {
        check_input(&start.input, cx)?;
        self.start(start, cx).await
    }

    async fn signal(
        &mut self,
        signal: Signal,
        unread_bytes_max: usize,
        cx: &mut Cx<Self>,
    ) -> Result<(), Error> {
        self.check_open()?;
        if matches!(self.phase, Phase::Scheduled(_)) {
            return Err(Error::invalid("a schedule takes no signals: send it to one of its runs"));
        }
        definition(cx).check_signal(&signal)?;
        self.change(cx, |mut turn| turn.signal(signal, unread_bytes_max))?;
        self.wake(cx).await;
        Ok(())
    }

    async fn control(&mut self, control: Control, cx: &mut Cx<Self>) -> Result<bool, Error> {
        if let Control::Schedule(schedule, input) = control {
            return self.schedule(&schedule, input, cx);
        }
        self.check_open()?;
        match (control, &self.phase) {
            (Control::Cancel, Phase::Scheduled(_)) => self.end(Err(Failure::cancelled()), cx),
            (Control::Cancel, _) if self.is_cancelled => return Ok(false),
            (Control::Cancel, Phase::Paused { .. }) => {
                self.is_cancelled = true;
                self.retry(cx).await;
            }
            (Control::Cancel, _) => {
                self.is_cancelled = true;
                self.change(cx, |_| ());
                self.wake(cx).await;
            }
            (Control::Terminate, _) => self.end(Err(Failure::terminated()), cx),
            _ => return Ok(self.retry(cx).await),
        }
        Ok(true)
    }

    fn schedule(&mut self, schedule: &Schedule, input: Payload, cx: &mut Cx<Self>) -> Result<bool, Error> {
        check_input(&input, cx)?;
        // A run has an input in its journal. A schedule that has ended may begin again.
        if !self.journal.is_empty() {
            return Err(Error::InputDiffers);
        }
        let is_new =
            !matches!(std::mem::replace(&mut self.phase, Phase::Scheduled(input)), Phase::Scheduled(_));
        if is_new {
            self.started_ms = now_ms(cx);
        }
        cx.remind_on(TIMER, schedule, Alarm::Tick);
        Ok(is_new)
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
    let checked = (definition(cx).canonical)(input);
    checked.map(drop).map_err(|error| Error::invalid(format_args!("the input has another type: {error}")))
}

/// A message from another server has no caller who could get the error.
fn log_rejection(message: &'static str, error: &Error, cx: &mut Cx<Server>) {
    tracing::warn!(
        run = own_key(cx),
        error = error.to_string(),
        message,
        "a workflow has rejected a message"
    );
    definition(cx).statistics.series("message").end(None, Some("rejected"));
}

impl HandleCall<Start> for Server {
    async fn call(
        &mut self,
        start: Start,
        reply: ReplyTo<Result<bool, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(self.start_checked(start, cx).await)
    }
}

impl HandleCast<Start> for Server {
    async fn cast(&mut self, start: Start, cx: &mut Cx<Self>) -> Outcome {
        self.start(start, cx).await.err().inspect(|error| log_rejection("start", error, cx));
        Outcome::Continue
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
        reply.send(self.signal(signal, UNREAD_BYTES_MAX, cx).await)
    }
}

impl HandleCast<Signal> for Server {
    async fn cast(&mut self, signal: Signal, cx: &mut Cx<Self>) -> Outcome {
        match self.signal(signal, SENT_BYTES_MAX, cx).await {
            Ok(()) => {}
            // It stays in the inbox, and is retried.
            Err(error @ Error::Backlog) => return Outcome::fail(error),
            Err(error) => log_rejection("signal", &error, cx),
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
        reply.send(self.control(control, cx).await)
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
        reply.send(self.summary().ok_or(Error::NotFound).and_then(|summary| Payload::unlimited(&summary)))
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
        let awaited = self.running.as_ref().and_then(|(execution, _)| execution.lock().conclude(&conclusion));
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
        if self.change(cx, |mut turn| turn.child_ended(ended)) {
            self.wake(cx).await;
        }
        Outcome::Continue
    }
}

impl HandleCast<Alarm> for Server {
    async fn cast(&mut self, alarm: Alarm, cx: &mut Cx<Self>) -> Outcome {
        match (alarm, &self.phase) {
            (Alarm::Due(until_ms), _) => {
                self.change(cx, |mut turn| turn.fire(until_ms));
                self.set_timer(cx);
                self.wake(cx).await;
            }
            (Alarm::Lost, Phase::Active) => self.recover(cx).await,
            (Alarm::Paused, Phase::Paused { reason, until }) => match until {
                Until::OtherThan(process) if *process == definition(cx).process => {
                    return Outcome::fail(reason);
                }
                Until::Time(until_ms) if now_ms(cx) < *until_ms => return Outcome::fail(reason),
                _ => drop(self.retry(cx).await),
            },
            (Alarm::Tick, Phase::Scheduled(input)) => {
                let time =
                    i64::try_from(now_ms(cx)).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
                let run = definition(cx).runs.key(format!(
                    "{}/{:.3}",
                    shortened(cx.key(), 230),
                    time.unwrap_or_default()
                ));
                cx.send(&run, Start::new(input.clone(), None));
            }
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
/// A signal that waits in the inbox holds up the ends of children, so only a run that is far behind lets it wait.
const SENT_BYTES_MAX: usize = 32 << 20;
const HOLD_MAX: Duration = Duration::from_secs(3_600);
