//! One turn of a server, and the writes that commit it: state, receipts, reminders and sent messages together.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use genserver::{Outcome, Tagged};
use netkernel::Responder;
use shards::{Broken, Rule};

use super::Release;
use super::State;
use super::key::{Active, Waiter};
use super::receipts::{Answer, RequestId, write_receipt};
use crate::effects::{Effect, Publication};
use crate::error::{Error, unanswered};
use crate::rows::{self, Expiring, Scheduled, Write};
use crate::schedule;
use crate::wire::{Message, TURN_BYTES_MAX, encode};

/// Why a server has a turn.
pub(super) enum Cause {
    /// Its `init`, or a message from one of its timers or tasks.
    Own,
    Call(Waiter),
    /// A reminder or a stored message, with its row.
    Due(Bytes, Scheduled),
}

/// What a handler has done.
#[derive(Default)]
struct Changes {
    /// `None` if the server has stopped, which deletes its key.
    state: Option<Tagged>,
    reminders: BTreeMap<String, Option<Scheduled>>,
    messages: Vec<Message>,
    publications: Vec<Publication>,
}

impl Active {
    /// Runs the staged message, and submits the turn or rolls it back.
    pub(super) async fn turn(&mut self, cause: Cause) -> Result<Result<(), Error>, Broken> {
        let server = &mut self.loaded.as_mut().expect("a message is staged on a loaded server").server;
        let outcome = poll_fn(|context| server.poll_turn(context)).await;
        self.leader.node.turns.fetch_add(1, Ordering::Relaxed);
        let changes = outcome.map_err(Error::rolled_back).and_then(|outcome| self.changes(outcome));
        let mut answers = poll_fn(|context| Poll::Ready(self.poll_deferred(context))).await;
        let (mut own, mut waiter, mut due) = (None, None, None);
        match cause {
            Cause::Own => {}
            Cause::Due(row, scheduled) => due = Some((row, scheduled)),
            Cause::Call(mut call) => {
                match poll_fn(|context| Poll::Ready(Pin::new(&mut call.reply).poll(context))).await {
                    Poll::Ready(reply) => {
                        let reply = reply.map_err(unanswered);
                        own = Some(Answer { request: call.request, responder: Some(call.responder), reply });
                    }
                    Poll::Pending => {
                        let request = RequestId { needs_receipt: true, ..call.request.clone() };
                        own = Some(Answer {
                            request: request.clone(),
                            responder: None,
                            reply: Err(Error::NoReply),
                        });
                        waiter = Some(Waiter { request, ..call });
                    }
                }
            }
        }
        let earlier = answers.len();
        answers.extend(own);
        let result = match changes {
            Ok(changes) => self.commit(changes, &mut answers, due.as_ref())?,
            Err(error) => Err(error),
        };
        let Err(error) = result else {
            self.deferred.extend(waiter);
            return Ok(Ok(()));
        };
        let own = answers.split_off(earlier).pop().and_then(|answer| answer.responder);
        self.roll_back(answers, own.or(waiter.map(|waiter| waiter.responder)), &error);
        if let Some((row, scheduled)) = due {
            self.schedule.postpone(&row, scheduled, &error)?;
        }
        Ok(Err(error))
    }

    fn changes(&mut self, outcome: Outcome) -> Result<Changes, Error> {
        let (system, loaded) = (&self.leader.node.system, self.loaded.as_mut().expect("it has had a turn"));
        let state = match outcome {
            Outcome::Continue => Some(loaded.server.encode(system)?),
            Outcome::Stop => None,
            Outcome::Fail(reason) => return Err(Error::rolled_back(reason)),
        };
        if let Some(state) = state.as_ref().filter(|state| **state != loaded.state) {
            loaded.kind.check(system, state)?;
        }
        let mut changes = Changes { state, ..Changes::default() };
        for effect in loaded.server.effects().take()? {
            match effect {
                Effect::Remind(name, reminder) => {
                    reminder.iter().try_for_each(|new| loaded.server.check_cast(&new.message).map(drop))?;
                    changes.reminders.insert(name, reminder);
                }
                Effect::Send(sent) => changes.messages.push(sent),
                Effect::Publish(publication) => changes.publications.push(publication),
            }
        }
        Ok(changes)
    }

    /// Forgets the server, so that the next message finds the state from before the turn. Replies of that turn never leave.
    fn roll_back(&mut self, earlier: Vec<Answer>, caller: Option<Responder>, error: &Error) {
        tracing::warn!(
            key = self.key.as_str(),
            error = error.to_string(),
            "a turn of a durable server failed"
        );
        self.leader.node.failed_turns.fetch_add(1, Ordering::Relaxed);
        self.loaded = None;
        let deferred = std::mem::take(&mut self.deferred).into_iter().map(|waiter| waiter.responder);
        for responder in earlier.into_iter().filter_map(|answer| answer.responder).chain(deferred) {
            self.refuse(responder, Err(Error::NoReply));
        }
        if let Some(responder) = caller {
            self.refuse(responder, Err(error.clone()));
        }
    }

    /// Submits a turn, unless it exceeds a limit. Only then does it take the answers.
    fn commit(
        &mut self,
        changes: Changes,
        answers: &mut Vec<Answer>,
        due: Option<&(Bytes, Scheduled)>,
    ) -> Result<Result<(), Error>, Broken> {
        let Changes { state: new_state, reminders, messages, publications } = changes;
        let mut writes = Vec::new();
        let reminders = match self.schedule.plan(reminders, new_state.is_none(), due, &mut writes)? {
            Ok(reminders) => reminders,
            Err(error) => return Ok(Err(error)),
        };
        let leader = std::sync::Arc::clone(&self.leader);
        let mut state = leader.state();
        let stored = self.write_state(&state, new_state.as_ref(), &mut writes);
        let (mut releases, mut outbox_bytes) = (Vec::new(), state.gate.counters.outbox_bytes);
        for sent in &messages {
            let (target, value) = (leader.term.store.shard_of(sent.to.as_str()), encode(sent));
            outbox_bytes += value.len() as u64;
            writes.push((rows::outbox(target, state.gate.next_number()), Some(value)));
            releases.push(Release::Forward(target));
        }
        let has_effect = !writes.is_empty() || !publications.is_empty();
        for answer in answers.iter().filter(|answer| has_effect || answer.request.needs_receipt) {
            write_receipt(&state, answer, &mut writes)?;
        }
        let bytes = rows::size(&writes);
        if bytes > TURN_BYTES_MAX {
            return Ok(Err(Error::TooLarge { bytes, max: TURN_BYTES_MAX }));
        }
        if !messages.is_empty() && outbox_bytes > OUTBOX_BYTES_MAX {
            return Ok(Err(Error::Overloaded));
        }
        let loaded = self.loaded.as_mut().expect("the turn has succeeded");
        let counters = &mut state.gate.counters;
        counters.keys =
            (counters.keys + u64::from(stored.is_some())).saturating_sub(loaded.stored.is_some().into());
        counters.outbox_bytes = outbox_bytes;
        state.failing.forget(&writes);
        releases.extend(publications.into_iter().map(Release::Publish));
        self.submit(&mut state, writes, std::mem::take(answers), releases);
        drop(state);
        match (new_state, &mut self.loaded) {
            (Some(new_state), Some(loaded)) => (loaded.state, loaded.stored) = (new_state, stored),
            _ => self.loaded = None,
        }
        self.schedule.remember(reminders).map(Ok)
    }

    /// Adds the write of the state, if it has changed or would expire too early. Returns what is stored after it.
    fn write_state(
        &self,
        state: &State,
        new: Option<&Tagged>,
        writes: &mut Vec<Write>,
    ) -> Option<Expiring<()>> {
        let (loaded, row) = (self.loaded.as_ref()?, rows::state(self.key.as_str()));
        let old_expiry = loaded.stored.as_ref().map(|stored| stored.expires_ms);
        let Some(new) = new else {
            writes.extend(old_expiry.map(|_| (row, None)));
            return None;
        };
        let (now_ms, life_ms) =
            (state.gate.time_ms(), loaded.kind.options().delete_after.map(schedule::milliseconds));
        // The row records until when the key counts as used: an eighth of its life ahead, so that most reads write nothing.
        let expires_ms = life_ms.map(|life_ms| match old_expiry.flatten() {
            Some(old_ms) if old_ms >= now_ms => old_ms,
            _ => now_ms.saturating_add(life_ms / 8),
        });
        if *new == loaded.state && old_expiry.is_none_or(|old| old == expires_ms) {
            return old_expiry.map(|expires_ms| Expiring { expires_ms, value: () });
        }
        if let (Some(used_ms), Some(life_ms), None) = (expires_ms, life_ms, old_expiry.flatten()) {
            writes.push((rows::expiry(used_ms.saturating_add(life_ms), &row), Some(Bytes::new())));
        }
        writes.push((row, Some(encode(&Expiring { expires_ms, value: new }))));
        Some(Expiring { expires_ms, value: () })
    }

    /// Submits replies that a task of the server has sent between two turns.
    pub(super) fn answer(&self, answers: Vec<Answer>) -> Result<(), Broken> {
        let mut state = self.leader.state();
        for mut answer in answers {
            if answer.reply.as_ref().is_ok_and(|reply| reply.len() > TURN_BYTES_MAX) {
                answer.reply = Err(Error::UnreadableReply);
            }
            let mut writes = Vec::new();
            write_receipt(&state, &answer, &mut writes)?;
            self.submit(&mut state, writes, vec![answer], Vec::new());
        }
        Ok(())
    }

    /// Puts a cast from outside into the inbox, and acknowledges it.
    pub(super) fn store_cast(
        &mut self,
        request: RequestId,
        responder: Responder,
        message: Tagged,
    ) -> Result<(), Broken> {
        let capacity = self.loaded.as_ref().expect("its server has checked the cast").kind.options().mailbox;
        if !self.schedule.reserve(capacity)? {
            self.refuse(responder, Err(Error::Overloaded));
            return Ok(());
        }
        let (mut state, mut writes) = (self.leader.state(), Vec::new());
        let answer = Answer { request, responder: Some(responder), reply: Ok(Bytes::new()) };
        state.enqueue(&mut writes, &self.key, message);
        write_receipt(&state, &answer, &mut writes)?;
        self.submit(&mut state, writes, vec![answer], Vec::new());
        self.leader.wake(&mut state, &self.key, 0);
        Ok(())
    }

    /// Deletes the items that keep failing, for an operator.
    pub(super) fn discard(&mut self, request: RequestId, responder: Responder) -> Result<(), Broken> {
        let mut writes = Vec::new();
        let (count, reminders) = self.schedule.plan_discard(&mut writes)?;
        if count > 0 {
            tracing::warn!(key = self.key.as_str(), count, "failing reminders or messages were discarded");
        }
        let answer = Answer { request, responder: Some(responder), reply: Ok(encode(&count)) };
        let mut state = self.leader.state();
        state.failing.forget(&writes);
        write_receipt(&state, &answer, &mut writes)?;
        self.submit(&mut state, writes, vec![answer], Vec::new());
        self.leader.wake(&mut state, &self.key, 0);
        drop(state);
        self.schedule.remember(reminders)
    }

    fn submit(
        &self,
        state: &mut State,
        writes: Vec<Write>,
        answers: Vec<Answer>,
        mut releases: Vec<Release>,
    ) {
        for Answer { responder, reply, .. } in answers {
            match responder {
                Some(responder) if self.leader.term.keeps(Rule::ReplyAfterCommit) => {
                    releases.push(Release::Reply(responder, crate::wire::reply(reply)));
                }
                Some(responder) => crate::wire::reply(reply).send(responder),
                None => {}
            }
        }
        if !writes.is_empty() || !releases.is_empty() {
            self.leader.submit(state, writes, releases);
        }
    }
}

const OUTBOX_BYTES_MAX: u64 = 64 << 20;
