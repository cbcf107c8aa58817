//! One turn of a server, and the writes that commit it: state, receipts, reminders and sent messages together.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use genserver::{Outcome, Tagged};
use netkernel::Responder;
use shards::{Broken, Rule, encode};

use super::key::{Active, Loaded, Waiter};
use super::receipts::{Answer, RequestId, write_receipt};
use crate::effects::{Effect, Publication};
use crate::error::{Error, unanswered};
use crate::leader::{Release, State};
use crate::messages::{inbox, outbox};
use crate::reminders::failing::Failure;
use crate::reminders::items::{Item, Plan, Wanted};
use crate::rows::{self, Expiring, Write};
use crate::schedule;
use crate::wire::{self, Message, TURN_BYTES_MAX};

/// Why a server has a turn.
pub(super) enum Cause<'a> {
    /// It was loaded. `is_retry`: for an item that has failed.
    Init {
        is_retry: bool,
    },
    /// A message from one of its timers or tasks.
    Own,
    Call(Waiter),
    Due(&'a Item),
}

/// What a handler has done.
#[derive(Default)]
struct Changes {
    /// `None` if the server has stopped, which deletes its key.
    state: Option<Tagged>,
    reminders: Wanted,
    messages: Vec<Message>,
    publications: Vec<Publication>,
}

impl Active {
    /// Runs the staged message, and submits the turn or rolls it back.
    pub(super) async fn turn(&mut self, cause: Cause<'_>) -> Result<Result<(), Error>, Broken> {
        let Loaded { kind, server, .. } =
            self.loaded.as_mut().expect("a message is staged on a loaded server");
        let (is_init, due, is_retry) = match cause {
            Cause::Init { is_retry } => (true, None, is_retry),
            Cause::Due(item) => (false, Some(item), item.scheduled.failures > 0),
            Cause::Own | Cause::Call(_) => (false, None, false),
        };
        let handler = poll_fn(|context| server.poll_turn(context));
        let outcome = self.activity.run(kind.options().turn_timeout, is_retry, handler).await;
        self.leader.node.turns.fetch_add(1, Ordering::Relaxed);
        let changes = outcome.and_then(|outcome| self.changes(outcome.map_err(Error::rolled_back)?));
        let mut answers = poll_fn(|context| Poll::Ready(self.poll_deferred(context))).await;
        let (earlier, mut waiter) = (answers.len(), None);
        if let Cause::Call(mut call) = cause {
            answers.push(
                match poll_fn(|context| Poll::Ready(Pin::new(&mut call.reply).poll(context))).await {
                    Poll::Ready(reply) => Answer {
                        request: call.request,
                        responder: Some(call.responder),
                        reply: reply.map_err(unanswered),
                    },
                    Poll::Pending => {
                        let request = RequestId { needs_receipt: true, ..call.request.clone() };
                        waiter = Some(Waiter { request: request.clone(), ..call });
                        Answer { request, responder: None, reply: Err(Error::NoReply) }
                    }
                },
            );
        }
        let result = match changes {
            Ok(changes) => self.commit(changes, &mut answers, is_init, due)?,
            Err(error) => Err(Failure::Turn(error)),
        };
        let Err(failure) = result else {
            self.deferred.extend(waiter);
            return Ok(Ok(()));
        };
        let (own, error) =
            (answers.split_off(earlier).pop().and_then(|answer| answer.responder), failure.error());
        self.roll_back(answers, own.or(waiter.map(|waiter| waiter.responder)), &error);
        if let Some(item) = due {
            self.items.postpone(item, failure)?;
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
        self.report(error);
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
        is_init: bool,
        due: Option<&Item>,
    ) -> Result<Result<(), Failure>, Broken> {
        let (Changes { state: new_state, mut reminders, messages, publications }, mut plan) =
            (changes, Plan::default());
        let is_scheduling = !is_init && (!messages.is_empty() || reminders.values().any(Option::is_some));
        if self.lacks_room(new_state.as_ref(), is_scheduling) {
            return Ok(Err(Failure::Turn(Error::disk_full())));
        }
        if is_init {
            self.items.protect_from_init(&mut reminders, &mut plan)?;
        }
        if let Err(error) = self.items.plan_turn(reminders, new_state.is_none(), due, &mut plan)? {
            return Ok(Err(Failure::Turn(error)));
        }
        let (leader, mut writes) = (Arc::clone(&self.leader), Vec::new());
        let mut state = leader.state();
        let stored = self.write_state(&state, new_state.as_ref(), &mut writes);
        let is_draining = due.is_some_and(|item| item.name.is_none());
        let outgoing = match outbox::prepare(&leader, &state, (&self.key, is_draining), &messages) {
            Ok(outgoing) => outgoing,
            Err(failure) => return Ok(Err(failure)),
        };
        let has_effect =
            !(writes.is_empty() && plan.writes.is_empty() && messages.is_empty() && publications.is_empty());
        for answer in answers.iter().filter(|answer| has_effect || answer.request.needs_receipt) {
            write_receipt(&state, answer, &mut writes)?;
        }
        let bytes = [&writes, &plan.writes, &outgoing.writes]
            .into_iter()
            .map(|writes| shards::rows::size(writes))
            .sum();
        if bytes > TURN_BYTES_MAX {
            return Ok(Err(Failure::Turn(Error::TooLarge { bytes, max: TURN_BYTES_MAX })));
        }
        let loaded = self.loaded.as_mut().expect("the turn has succeeded");
        let counters = &mut state.gate.counters;
        counters.keys =
            (counters.keys + u64::from(stored.is_some())).saturating_sub(loaded.stored.is_some().into());
        state.failing.forget(&plan.writes);
        let (sent, mut releases) = outbox::send(&mut state, outgoing);
        writes.extend(self.items.apply(&mut state, plan).into_iter().chain(sent));
        releases.extend(publications.into_iter().map(Release::Publish));
        self.submit(&mut state, writes, std::mem::take(answers), releases);
        drop(state);
        match (new_state, &mut self.loaded) {
            (Some(new_state), Some(loaded)) => (loaded.state, loaded.stored) = (new_state, stored),
            _ => self.loaded = None,
        }
        Ok(Ok(()))
    }

    /// Full disks admit only turns that change nothing, or that shrink their state. Every other turn adds at least its receipt.
    fn lacks_room(&self, new: Option<&Tagged>, is_scheduling: bool) -> bool {
        let (term, Some((new, loaded))) = (&self.leader.term, new.zip(self.loaded.as_ref())) else {
            return false;
        };
        let shrinks = || loaded.stored.is_some() && new.body.len() < loaded.state.body.len();
        !term.health.has_room(term.shard) && !shrinks() && (is_scheduling || *new != loaded.state)
    }

    /// Adds the write of the state, if it has changed or would expire too early. Returns what is stored after it.
    fn write_state(
        &self,
        state: &State,
        new: Option<&Tagged>,
        writes: &mut Vec<Write>,
    ) -> Option<Expiring<()>> {
        let (loaded, row) = (self.loaded.as_ref()?, super::rows::state(self.key.as_str()));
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
        let (leader, mut writes) = (Arc::clone(&self.leader), Vec::new());
        let mut state = leader.state();
        if !leader.term.health.has_room(leader.term.shard) {
            leader.reply(&mut state, responder, wire::reply(Err(Error::disk_full())));
            return Ok(());
        }
        if inbox::is_full(&leader, &mut state, &self.key, capacity)? {
            leader.reply(&mut state, responder, wire::reply(Err(Error::Overloaded)));
            return Ok(());
        }
        self.items.store_cast(&mut state, &mut writes, message);
        self.answer_and_wake(
            &mut state,
            writes,
            Answer { request, responder: Some(responder), reply: Ok(Bytes::new()) },
        )
    }

    /// Deletes the items that keep failing, for an operator.
    pub(super) fn discard(&mut self, request: RequestId, responder: Responder) -> Result<(), Broken> {
        let (leader, (plan, count)) = (Arc::clone(&self.leader), self.items.plan_discard()?);
        if count > 0 {
            tracing::warn!(key = self.key.as_str(), count, "failing reminders or messages were discarded");
        }
        let mut state = leader.state();
        state.failing.forget(&plan.writes);
        let writes = self.items.apply(&mut state, plan);
        self.answer_and_wake(
            &mut state,
            writes,
            Answer { request, responder: Some(responder), reply: Ok(encode(&count)) },
        )
    }

    /// Submits a change of the inbox that no handler has made.
    fn answer_and_wake(
        &self,
        state: &mut State,
        mut writes: Vec<Write>,
        answer: Answer,
    ) -> Result<(), Broken> {
        write_receipt(state, &answer, &mut writes)?;
        self.submit(state, writes, vec![answer], Vec::new());
        state.mailboxes.wake(&self.leader, &self.key, 0);
        Ok(())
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
                    releases.push(Release::Reply(responder, wire::reply(reply)));
                }
                Some(responder) => wire::reply(reply).send(responder),
                None => {}
            }
        }
        if !writes.is_empty() || !releases.is_empty() {
            self.leader.submit(state, writes, releases);
        }
    }
}
