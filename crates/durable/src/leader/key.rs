//! The task of one key: it decides which message has the next turn, and when the key leaves memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use genserver::{SteppedReply, Tagged};
use keyed::Key;
use netkernel::{Responder, host};
use shards::{Broken, Rule};
use tokio::sync::Notify;

use super::receipts::{Answer, RequestId};
use super::schedule::KeySchedule;
use super::turn::Cause;
use super::{ACTIVE_MAX, Job, Leader};
use crate::client::TIMEOUT_MAX;
use crate::effects::Effects;
use crate::error::{Error, unanswered};
use crate::kind::{AnyKind, Server};
use crate::rows::{self, Expiring, Receipt};
use crate::wire::Discard;

/// A key in memory.
pub(super) struct Active {
    pub(super) leader: Arc<Leader>,
    pub(super) key: Key,
    /// `None` until the first message, and after a turn that has failed or stopped the server.
    pub(super) loaded: Option<Loaded>,
    pub(super) schedule: KeySchedule,
    /// Calls whose handler has kept its `ReplyTo`.
    pub(super) deferred: Vec<Waiter>,
}

pub(super) struct Loaded {
    pub(super) kind: Arc<dyn AnyKind>,
    pub(super) server: Box<dyn Server>,
    /// The state after the last turn.
    pub(super) state: Tagged,
    /// Whether the key has a row, and when that expires.
    pub(super) stored: Option<Expiring<()>>,
}

pub(super) struct Waiter {
    pub(super) request: RequestId,
    pub(super) responder: Responder,
    pub(super) reply: SteppedReply,
}

enum Event {
    Woken,
    /// A timer or a task of the server has staged a message.
    Staged,
    /// A task of the server has answered a call.
    Answered(Vec<Answer>),
    Idle,
}

pub(super) async fn run(leader: Arc<Leader>, key: Key, wake: Arc<Notify>) -> Result<(), Broken> {
    let schedule = KeySchedule::new(Arc::clone(&leader), key.clone());
    let mut active = Active { leader, key, loaded: None, schedule, deferred: Vec::new() };
    let mut due_ms = None;
    loop {
        active.leader.room().await;
        tokio::task::coop::consume_budget().await;
        // Calls, reminders and the server's own messages take turns, so that none starves.
        let (job, is_crowded) = active.take(&mut due_ms);
        let is_busy = job.is_some() || due_ms.is_some();
        if let Some(job) = job {
            active.call(job).await?;
        }
        if let Some(until_ms) = due_ms
            && !active.handle_due(until_ms).await?
        {
            due_ms = None;
        }
        let own = poll_fn(|context| Poll::Ready(active.poll_own(context))).await;
        let event = match active.patience(is_crowded) {
            _ if is_busy || own.is_ready() => own,
            None => Poll::Ready(Event::Idle),
            Some(patience) => Poll::Ready(host::select! {
                biased;
                () = wake.notified() => Event::Woken,
                event = poll_fn(|context| active.poll_own(context)) => event,
                () = tokio::time::sleep(patience) => Event::Idle,
            }),
        };
        match event {
            Poll::Ready(Event::Staged) => drop(active.turn(Cause::Own).await?),
            Poll::Ready(Event::Answered(answers)) => active.answer(answers)?,
            Poll::Ready(Event::Idle) if active.retire() => return Ok(()),
            Poll::Ready(Event::Idle | Event::Woken) | Poll::Pending => {}
        }
    }
}

impl Active {
    /// The next call, and whether the shard has many keys in memory.
    fn take(&self, due_ms: &mut Option<u64>) -> (Option<Job>, bool) {
        let mut state = self.leader.state();
        let resident_max = (RESIDENT_MAX / usize::from(self.leader.term.store.shards)).min(ACTIVE_MAX / 4);
        let (is_crowded, state) = (state.active.len() > resident_max, &mut *state);
        let Some(mailbox) = state.active.get_mut(&self.key) else { return (None, true) };
        *due_ms = mailbox.due_ms.take().max(*due_ms);
        if due_ms.is_none() && std::mem::take(&mut mailbox.is_reminded) {
            state.reminded -= 1;
        }
        let job = mailbox.calls.pop_front();
        state.waiting_bytes -= job.as_ref().map_or(0, Job::bytes);
        (job, is_crowded)
    }

    /// How long the key stays in memory without a message.
    fn patience(&self, is_crowded: bool) -> Option<Duration> {
        if !self.deferred.is_empty() {
            return Some(TIMEOUT_MAX);
        }
        let Loaded { kind, server, .. } = self.loaded.as_ref()?;
        let options = kind.options();
        let idle = options.idle.min(options.delete_after.unwrap_or(Duration::MAX));
        (!is_crowded || server.has_background()).then_some(idle)
    }

    fn retire(&self) -> bool {
        let mut state = self.leader.state();
        let has_work = |mailbox: &super::Mailbox| !mailbox.calls.is_empty() || mailbox.due_ms.is_some();
        let stays = !self.deferred.is_empty() || state.active.get(&self.key).is_some_and(has_work);
        if !stays {
            state.active.remove(&self.key);
        }
        !stays
    }

    fn poll_own(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        let answers = self.poll_deferred(context);
        if !answers.is_empty() {
            return Poll::Ready(Event::Answered(answers));
        }
        let Some(loaded) = &mut self.loaded else { return Poll::Pending };
        loaded.server.poll_stage_own(context).map(|()| Event::Staged)
    }

    /// Takes the calls that have been answered since their turn.
    pub(super) fn poll_deferred(&mut self, context: &mut Context<'_>) -> Vec<Answer> {
        let mut answers = Vec::new();
        for mut waiter in std::mem::take(&mut self.deferred) {
            match Pin::new(&mut waiter.reply).poll(context) {
                Poll::Ready(reply) => {
                    // Its turn is committed, so no error may say that it was not executed.
                    let reply = reply.map_err(|error| match unanswered(error) {
                        Error::UnreadableReply => Error::UnreadableReply,
                        _ => Error::NoReply,
                    });
                    answers.push(Answer {
                        request: waiter.request,
                        responder: Some(waiter.responder),
                        reply,
                    });
                }
                Poll::Pending => self.deferred.push(waiter),
            }
        }
        answers
    }

    async fn call(&mut self, Job { call, responder, trace }: Job) -> Result<(), Broken> {
        if responder.is_cancelled() {
            return Ok(());
        }
        let request = RequestId::of(&call);
        let receipt = self.leader.state().gate.get::<Expiring<Receipt>>(&request.row)?;
        let receipt = receipt.filter(|_| self.leader.term.keeps(Rule::Receipts));
        if let Some(reply) = receipt.and_then(|receipt| request.replay(receipt.value)) {
            match self.deferred.iter_mut().find(|waiter| waiter.request.is_same(&request)) {
                Some(waiter) => waiter.responder = responder,
                None => self.refuse(responder, reply),
            }
            return Ok(());
        }
        if call.message.is::<Discard>() {
            return self.discard(request, responder);
        }
        let (server, timeout) = (self.load().await?, responder.remaining());
        let error = match server {
            Err(error) => error,
            Ok(server) if call.is_cast => match server.check_cast(&call.message) {
                Ok(message) => return self.store_cast(request, responder, message),
                Err(error) => error.into(),
            },
            Ok(_) if timeout.is_zero() => Error::unavailable("the call timed out while waiting for its key"),
            Ok(server) => match trace.within(|| server.stage_call(&call.message, timeout)) {
                Ok(reply) => {
                    return self.turn(Cause::Call(Waiter { request, responder, reply })).await.map(drop);
                }
                Err(error) => error.into(),
            },
        };
        self.refuse(responder, Err(error));
        Ok(())
    }

    /// Answers a call that has no turn. The answer still waits at the gate, because it may rest on uncommitted rows.
    pub(super) fn refuse(&self, responder: Responder, reply: Result<Bytes, Error>) {
        self.leader.reply(&mut self.leader.state(), responder, crate::wire::reply(reply));
    }

    /// Gives one reminder or message its turn. Returns false if none is due.
    async fn handle_due(&mut self, until_ms: u64) -> Result<bool, Broken> {
        if self.schedule.next_due(until_ms)?.is_none() {
            return Ok(false);
        }
        // `init` may change the reminders, so the choice comes after it.
        let loaded = self.load().await?.map(drop);
        let Some((row, scheduled)) = self.schedule.next_due(until_ms)? else { return Ok(false) };
        self.schedule.is_inbox_first ^= true;
        let staged = loaded.and_then(|()| {
            let server = &mut self.loaded.as_mut().expect("it was just loaded").server;
            Ok(server.stage_cast(&scheduled.message)?)
        });
        match staged {
            Ok(()) => drop(self.turn(Cause::Due(row, scheduled)).await?),
            Err(error) => {
                self.leader.node.failed_turns.fetch_add(1, Ordering::Relaxed);
                self.schedule.postpone(&row, scheduled, &error)?;
            }
        }
        Ok(true)
    }

    /// The key's server. If it is not in memory, it is read and its `init` has a turn.
    async fn load(&mut self) -> Result<Result<&mut dyn Server, Error>, Broken> {
        if self.loaded.is_none() {
            let (stored, numbers) = {
                let gate = &self.leader.state().gate;
                (gate.get::<Expiring<Tagged>>(&rows::state(self.key.as_str()))?, gate.numbers())
            };
            let shared = &self.leader.node;
            let loaded = shared.kind(self.key.kind()).and_then(|kind| {
                let effects = Effects::new(self.key.clone(), numbers);
                let mut server = kind.load(&shared.system, effects, stored.as_ref().map(|row| &row.value))?;
                let state = server.encode(&shared.system)?;
                let stored = stored.map(|Expiring { expires_ms, .. }| Expiring { expires_ms, value: () });
                Ok(Loaded { kind, server, state, stored })
            });
            match loaded {
                Ok(loaded) => self.loaded = Some(loaded),
                Err(error) => return Ok(Err(error)),
            }
            if let Err(error) = self.turn(Cause::Own).await? {
                return Ok(Err(error));
            }
        }
        Ok(Ok(&mut *self.loaded.as_mut().expect("`init` has succeeded").server))
    }
}

/// How many keys of a store stay in memory while they are idle, over all shards. Memory then does not grow with the number of keys.
const RESIDENT_MAX: usize = 8_192;
