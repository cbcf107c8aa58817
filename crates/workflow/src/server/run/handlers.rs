//! The messages of a run's server.

use durable::seams::messaging::Answered;
use durable::{Conclusion, DurableCx};
use genserver::{Cx, GenServer, HandleCall, HandleCast, InitError, Outcome, ReplyTo, Routes};

use super::arrivals::Sender;
use super::waiters::Dismiss;
use crate::format::command::Apply;
use crate::format::error::Error;
use crate::format::links::Link;
use crate::format::payload::{Payload, Recorded};
use crate::format::rewind::{Resume, Resumed};
use crate::format::set_aside::KeepAside;
use crate::format::task::{
    BeginAttempt, BeginTask, FinishTask, ReadTaskValue, UpdateTask, WorkerGone, WorkerSilent,
};
use crate::format::wire::{
    Alarm, Await, CheckFields, CheckStart, ChildEnded, ChildRefused, Control, Describe, IfMatching, Launch,
    LiftHolds, Probe, Probed, ResumeInDetail, ReviewHolds, RunEnded, Signal, Start,
};
use crate::queue::Grant;
use crate::server::resumes;
use crate::server::schedule::{self, overlap};
use crate::server::stopping::{self, CHECK_PAUSE_MAX};
use crate::server::{
    Flush, Phase, Server, TIMER, Until, calls, children, definition, holds, now_ms, permits,
};

impl GenServer for Server {
    async fn init(&mut self, _: &mut Cx<Self>) -> Result<(), InitError> {
        self.read_spill().await;
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Start>().call::<Await>().call::<Signal>().call::<Describe>().call::<CheckFields>();
        routes.call::<Control>().call::<IfMatching>().call::<Apply>().call::<Conclusion>();
        routes.call::<CheckStart>().cast::<KeepAside>();
        routes.call::<Resume>().call::<ResumeInDetail>();
        routes.call::<BeginTask>().call::<UpdateTask>().call::<FinishTask>().cast::<WorkerGone>();
        routes.call::<BeginAttempt>().call::<ReadTaskValue>().cast::<WorkerSilent>();
        routes.cast::<ReviewHolds>().cast::<LiftHolds>();
        routes.cast::<Start>().cast::<Launch>().cast::<Signal>().cast::<Control>().cast::<Alarm>();
        routes
            .cast::<ChildEnded>()
            .cast::<ChildRefused>()
            .cast::<RunEnded>()
            .cast::<Link>()
            .cast::<Probe>()
            .cast::<Probed>()
            .cast::<Grant>()
            .cast::<Answered>();
    }
}

/// A rejection that may not last leaves the caller's idempotency key unused.
fn answer<T: Send + 'static>(
    reply: ReplyTo<Result<T, Error>>,
    result: Result<T, Error>,
    cx: &mut Cx<Server>,
) -> Outcome {
    if matches!(result, Err(Error::NotFound | Error::Backlog | Error::Invalid { .. } | Error::Store(_))) {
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
        if let Err(error) = self.check_not_deleting() {
            return Outcome::fail(error);
        }
        self.start_unchecked(start, None, cx).await;
        Outcome::Continue
    }
}

impl HandleCall<CheckStart> for Server {
    async fn call(
        &mut self,
        CheckStart(input): CheckStart,
        reply: ReplyTo<Result<(), Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        // A start waits for the end of a deletion.
        if self.is_deleting() {
            return reply.send(Ok(()));
        }
        reply.send(self.check_start(&input, cx).await.map(drop))
    }
}

impl HandleCast<Launch> for Server {
    async fn cast(&mut self, launch: Launch, cx: &mut Cx<Self>) -> Outcome {
        if let Err(error) = self.check_not_deleting() {
            return Outcome::fail(error);
        }
        self.launch(launch, cx).await;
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
        let signalled = self.signal_once(signal, cx).await;
        answer(reply, signalled, cx)
    }
}

impl HandleCast<Signal> for Server {
    async fn cast(&mut self, signal: Signal, cx: &mut Cx<Self>) -> Outcome {
        let (name, value) = (signal.name.clone(), signal.value.clone());
        match self.signal(signal, Sender::Turn, cx).await {
            Ok(()) => {}
            // It stays in the inbox, and is retried. Before the start that would hold up the start itself.
            Err(error @ Error::Backlog) if self.status().is_some() => return Outcome::fail(error),
            Err(error) => self.reject(Some(&name), &value, &error, cx),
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
        let (changed, outcome) = self.handle_control(control, cx).await;
        let _goes_on = answer(reply, changed, cx);
        outcome
    }
}

impl HandleCast<Control> for Server {
    async fn cast(&mut self, control: Control, cx: &mut Cx<Self>) -> Outcome {
        let (_the_child_may_have_ended, outcome) = self.handle_control(control, cx).await;
        outcome
    }
}

impl HandleCall<Resume> for Server {
    async fn call(
        &mut self,
        _: Resume,
        reply: ReplyTo<Result<Resumed, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        answer(reply, Err(Error::old_client()), cx)
    }
}

impl HandleCall<ResumeInDetail> for Server {
    async fn call(
        &mut self,
        ResumeInDetail { choices, is_from_parent }: ResumeInDetail,
        reply: ReplyTo<Result<Payload, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if is_from_parent {
            let plan = resumes::resume_as_child(self, &choices.dry_run(), cx).await;
            return reply.send(plan.and_then(|resumed| resumed.to_payload()));
        }
        resumes::resume_or_hold(self, choices, reply, cx).await
    }
}

impl HandleCast<Grant> for Server {
    async fn cast(&mut self, grant: Grant, cx: &mut Cx<Self>) -> Outcome {
        permits::grant(self, grant, cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Answered> for Server {
    async fn cast(&mut self, answer: Answered, cx: &mut Cx<Self>) -> Outcome {
        if self.change(cx, |turn| calls::store_answer(turn, &answer)) {
            self.wake(self.journal.len(), cx).await;
        }
        Outcome::Continue
    }
}

impl HandleCast<RunEnded> for Server {
    async fn cast(&mut self, ended: RunEnded, cx: &mut Cx<Self>) -> Outcome {
        overlap::run_ended(self, ended, cx).await;
        overlap::finish_removal(self)
    }
}

impl HandleCall<Describe> for Server {
    async fn call(
        &mut self,
        _: Describe,
        reply: ReplyTo<Result<Payload, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(self.describe(definition(cx).signals.keys().cloned().collect()))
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
        let awaited = match self.execution() {
            Some(execution) => execution.conclude(&conclusion).await,
            None => None,
        };
        reply.send(match awaited {
            Some((id, Ok(replies))) => {
                self.change(cx, |turn| turn.conclude(&id, replies));
                Ok(())
            }
            Some((_, Err(error))) => Err(format!("its replies cannot be recorded: {error}")),
            None => Err("the run does not wait for this transaction".to_owned()),
        })
    }
}

impl HandleCast<ChildEnded> for Server {
    async fn cast(&mut self, ended: ChildEnded, cx: &mut Cx<Self>) -> Outcome {
        children::ended(self, ended, cx).await;
        Outcome::Continue
    }
}

impl HandleCast<ChildRefused> for Server {
    async fn cast(&mut self, refused: ChildRefused, cx: &mut Cx<Self>) -> Outcome {
        resumes::child_refused(self, refused, cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Alarm> for Server {
    async fn cast(&mut self, alarm: Alarm, cx: &mut Cx<Self>) -> Outcome {
        match (alarm, &self.phase) {
            (Alarm::Due(until_ms), _) => {
                let seen = self.journal.len();
                self.change(cx, |turn| turn.fire(until_ms));
                self.set_timer(cx);
                self.wake(seen, cx).await;
            }
            (Alarm::Lost, Phase::Active) => self.recover(cx).await,
            (Alarm::Paused, Phase::Paused { reason, until }) => match until {
                Until::OtherThan(process)
                    if *process == definition(cx).process
                        || holds::reason(self, cx).as_ref() == Some(reason) =>
                {
                    return Outcome::fail(reason);
                }
                Until::Time(until_ms) if now_ms(cx) < *until_ms => return Outcome::fail(reason),
                _ => drop(self.retry(cx).await),
            },
            (Alarm::Tick, Phase::Scheduled(_)) => schedule::tick(self, cx).await,
            (Alarm::Deleting, _) => return self.delete(cx).await,
            (Alarm::Stopping, _) => stopping::check_threads(self, cx).await,
            (Alarm::Expired, Phase::Ended { .. }) if self.extras.stopping.keeps_permit_of_thread() => {
                cx.remind(TIMER, CHECK_PAUSE_MAX, Alarm::Expired);
            }
            (Alarm::Expired, Phase::Absent) => return self.expire_early_signals(cx).await,
            (Alarm::Expired, Phase::Ended { .. }) => return self.expire(cx).await,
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
