//! One turn of a server: it runs, is judged, commits, and has a sequel.
//!
//! ```text
//!   handler ──▶ Changes ───┐            ┌─ Commit ──▶ the gate ──▶ Then
//!                          ├──▶ judge ──┼─ Undo ────▶ only the refusal commits
//!   its call ─▶ CallReply ─┘            └─ Fail ────▶ the caller gets the error, or the item is postponed
//! ```
//!
//! A turn that does not commit is undone by forgetting its server. The next message loads the state from before it.
//!
//! The turns of [transactions](super::part) and of [calls in an inbox](super::ask) share these stages, and have other tables. If both
//! the handler and its reply fail, they report the handler's error.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use genserver::Outcome;
use keyed::Key;
use netkernel::Responder;
use shards::Broken;
use tokio::time::Instant;

use super::changes::Changes;
use super::key::{Active, Loaded, Waiter};
use crate::books::items::{Failure, Item};
use crate::budget::Budget;
use crate::client::barrier::InTurn;
use crate::error::{Error, unanswered};
use crate::format::refusals::Refusals;
use crate::format::rows::turns::Origin;
use crate::leader::receipts::{Answer, LastCall, write_receipt};

/// Why a server has a turn.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    /// It was loaded. `is_retry`: for an item that has failed.
    Init {
        is_retry: bool,
    },
    /// A message from one of its timers or tasks.
    Own,
    Call,
    Due(&'a Item),
}

impl<'a> Cause<'a> {
    pub(super) fn is_init(self) -> bool {
        matches!(self, Self::Init { .. })
    }

    /// The reminder or stored message that leaves with the turn.
    pub(super) fn item(self) -> Option<&'a Item> {
        if let Self::Due(item) = self { Some(item) } else { None }
    }

    fn is_retry(self) -> bool {
        match self {
            Self::Init { is_retry } => is_retry,
            Self::Due(item) => item.scheduled.failures > 0,
            Self::Own | Self::Call => false,
        }
    }
}

/// A call whose handler is about to run.
pub(super) struct StagedCall {
    pub(super) waiter: Waiter,
    /// The replies that roll its turn back.
    pub(super) refusals: Refusals,
    /// A durable handler awaits it.
    pub(super) is_read: bool,
}

/// How a handler has answered the call of its turn.
enum CallReply {
    /// The turn has no call.
    None,
    Given,
    /// It has kept its `ReplyTo`.
    Later,
    /// An `Err` that undoes the turn.
    Refusal,
    /// The caller cannot get the reply, which may be a refusal.
    Unfit(Error),
}

/// What becomes of a turn whose handler has ended.
#[expect(clippy::large_enum_variant, reason = "most turns commit, and a box would cost each an allocation")]
enum Verdict {
    Commit(Changes, Then),
    /// Only the refusal commits.
    Undo,
    /// Nothing commits, and the caller gets the error.
    Fail(Error),
}

/// What follows the commit of a turn.
#[derive(Clone, Copy)]
enum Then {
    Continue,
    UndoSkippedFields,
    EndLife,
}

/// The replies that leave with a turn.
struct Replies {
    /// Those to earlier calls, and then that to the turn's own call.
    answers: Vec<Answer>,
    /// How many are to earlier calls.
    earlier: usize,
    /// The turn's own call, if its reply comes later. Its answer is then only a receipt.
    deferred: Option<Waiter>,
}

impl Active {
    /// Runs the staged message, and submits the turn or rolls it back.
    pub(super) async fn turn(
        &mut self,
        cause: Cause<'_>,
        call: Option<StagedCall>,
    ) -> Result<Result<(), Error>, Broken> {
        let (verdict, mut replies) = self.run_and_judge(cause, call).await;
        let failure = match verdict {
            Verdict::Commit(changes, then) => {
                match self.commit(changes, cause, &mut replies.answers).await? {
                    Ok(()) => return self.after_commit(then, replies.deferred).await.map(Ok),
                    Err(failure) => failure,
                }
            }
            Verdict::Undo => return self.undo(replies).await.map(Ok),
            Verdict::Fail(error) => Failure::Turn(error),
        };
        let error = failure.error();
        let caller = replies.take_caller();
        self.roll_back(replies.answers, caller, &error);
        if let Cause::Due(item) = cause {
            Box::pin(self.items.postpone(item, failure)).await?;
        }
        Ok(Err(error))
    }

    async fn run_and_judge(&mut self, cause: Cause<'_>, call: Option<StagedCall>) -> (Verdict, Replies) {
        let mut changes = self.run_handler(cause.is_retry(), Duration::MAX).await;
        let mut replies = Replies::new(self.ready_answers().await);
        let reply = match call {
            Some(call) => replies.add_own(call, &mut changes, &self.key).await,
            None => CallReply::None,
        };
        (judge(changes, reply), replies)
    }

    async fn after_commit(&mut self, then: Then, deferred: Option<Waiter>) -> Result<(), Broken> {
        self.deferred.extend(deferred);
        match then {
            Then::Continue => {}
            Then::UndoSkippedFields => self.undo_skipped_fields().await,
            Then::EndLife => Box::pin(self.remove_void_receipts()).await?,
        }
        Ok(())
    }

    /// Forgets the turn, and answers with its handler's `Err` as after a turn that has changed nothing.
    async fn undo(&mut self, mut replies: Replies) -> Result<(), Broken> {
        let answer = replies.take_own().expect("only a call is refused");
        self.unload(replies.answers);
        let row = &answer.request.row;
        let (mut state, last) = self.leader.lock_with(|_, cached| LastCall::read(cached, row)).await?;
        let mut writes = Vec::new();
        if answer.request.needs_receipt {
            write_receipt(&state, &answer, last, &mut writes);
        }
        self.submit(&mut state, writes, vec![answer], Vec::new());
        Ok(())
    }

    /// Runs the staged message within its kind's time limit and `limit`.
    pub(super) async fn run_handler(&mut self, is_retry: bool, limit: Duration) -> Result<Changes, Error> {
        let outcome = self.poll_handler(is_retry, limit).await;
        self.leader.node.turns.fetch_add(1, Ordering::Relaxed);
        self.changes(outcome?)
    }

    pub(super) async fn poll_handler(&mut self, is_retry: bool, limit: Duration) -> Result<Outcome, Error> {
        let Loaded { kind, server, stored } =
            self.loaded.as_mut().expect("a message is staged on a loaded server");
        let turn = InTurn { store: self.leader.term.store.id };
        let mut budget = Budget::default();
        let handler = poll_fn(|context| {
            let poll = || self.log.scope(|| turn.scope(|| server.poll_turn(context)));
            match report_blocking(&self.key, || budget.scope(poll)) {
                Ok(polled) => polled.map_err(Error::rolled_back),
                Err(too_large) => Poll::Ready(Err(too_large)),
            }
        });
        let outcome = self.activity.run(kind.options().turn_timeout.min(limit), is_retry, handler).await;
        stored.was_lent_mutably |= !server.take_is_read();
        outcome?
    }

    /// Takes the earlier calls that the handler has answered.
    pub(super) async fn ready_answers(&mut self) -> Vec<Answer> {
        poll_fn(|context| Poll::Ready(self.poll_deferred(context))).await
    }

    pub(super) fn roll_back(&mut self, earlier: Vec<Answer>, caller: Option<Responder>, error: &Error) {
        self.report(error);
        self.unload(earlier);
        if let Some(responder) = caller {
            self.refuse(responder, Err(error.clone()));
        }
    }

    /// Forgets the server, so that the next message finds the state from before the turn. Replies of that turn never leave.
    pub(super) fn unload(&mut self, earlier: Vec<Answer>) {
        (self.loaded, self.found) = (None, None);
        let deferred = std::mem::take(&mut self.deferred).into_iter().map(|waiter| waiter.responder);
        for responder in earlier.into_iter().filter_map(|answer| answer.responder).chain(deferred) {
            self.refuse(responder, Err(Error::NoReply));
        }
    }
}

/// The first row that matches decides.
#[expect(clippy::match_same_arms, reason = "the order of the rows matters")]
fn judge(changes: Result<Changes, Error>, reply: CallReply) -> Verdict {
    match (changes, reply) {
        (_, CallReply::Unfit(error)) => Verdict::Fail(error),
        // With nothing to undo, the server keeps its timers, its tasks and its deferred replies.
        (Ok(changes), CallReply::Refusal) if changes.has_no_effect() => {
            Verdict::Commit(changes, Then::UndoSkippedFields)
        }
        (_, CallReply::Refusal) => Verdict::Undo,
        (Err(error), _) => Verdict::Fail(error),
        (Ok(changes), _) if changes.ends_life => Verdict::Commit(changes, Then::EndLife),
        (Ok(changes), CallReply::None | CallReply::Given | CallReply::Later) => {
            Verdict::Commit(changes, Then::Continue)
        }
    }
}

impl Replies {
    fn new(earlier: Vec<Answer>) -> Self {
        Self { earlier: earlier.len(), answers: earlier, deferred: None }
    }

    /// Adds the reply to the turn's own call. The call also decides what the turn may change.
    async fn add_own(
        &mut self,
        call: StagedCall,
        changes: &mut Result<Changes, Error>,
        key: &Key,
    ) -> CallReply {
        let StagedCall { mut waiter, refusals, is_read } = call;
        let is_named = waiter.request.is_named;
        if is_named && changes.as_ref().is_ok_and(|changes| changes.ends_life) {
            waiter.request.origin = Origin::Deletion;
        }
        let polled = poll_fn(|context| Poll::Ready(Pin::new(&mut waiter.reply).poll(context))).await;
        let reply = if let Poll::Ready(reply) = polled {
            if is_named && changes.as_ref().is_ok_and(|changes| changes.keeps_key_unused) {
                waiter.request.needs_receipt = false;
            }
            self.add_ready(waiter, reply.map_err(unanswered), refusals)
        } else {
            // The key stays in memory until it replies, and the caller notices a loss.
            if let Ok(changes) = changes {
                changes.has_undeclared_timer = false;
            }
            self.defer(waiter)
        };
        if is_read && changes.as_ref().is_ok_and(Changes::is_more_than_a_read) {
            *changes = Err(Error::awaited_change(key));
        }
        reply
    }

    fn add_ready(&mut self, waiter: Waiter, reply: Result<Bytes, Error>, refusals: Refusals) -> CallReply {
        let checked = reply.as_ref().map_or(Ok(()), |reply| waiter.reply.check(reply, &waiter.expected));
        let is_refusal = checked.map_err(Error::rolled_back).and_then(|()| refusals.judge(&reply));
        let reply = reply.map(|reply| waiter.sign(reply));
        self.answers.push(Answer { request: waiter.request, responder: Some(waiter.responder), reply });
        match is_refusal {
            Ok(false) => CallReply::Given,
            Ok(true) => CallReply::Refusal,
            Err(error) => CallReply::Unfit(error),
        }
    }

    fn defer(&mut self, mut waiter: Waiter) -> CallReply {
        waiter.request.needs_receipt = true;
        self.answers.push(Answer {
            request: waiter.request.clone(),
            responder: None,
            reply: Err(Error::NoReply),
        });
        self.deferred = Some(waiter);
        CallReply::Later
    }

    /// Leaves only the answers to earlier calls.
    fn take_own(&mut self) -> Option<Answer> {
        self.answers.drain(self.earlier..).next()
    }

    fn take_caller(&mut self) -> Option<Responder> {
        let own = self.take_own().and_then(|answer| answer.responder);
        own.or(self.deferred.take().map(|waiter| waiter.responder))
    }
}

/// Polls a handler, and names its key if that has kept a thread from the other keys.
fn report_blocking<T>(key: &Key, poll: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let polled = poll();
    let time = began.elapsed();
    if time >= BLOCKING {
        tracing::warn!(
            key = key.as_str(),
            ?time,
            "a handler has blocked a thread of the store: move that work into `host::blocking`"
        );
    }
    polled
}

/// A busy machine rarely suspends a thread for this long.
const BLOCKING: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use genserver::Tagged;

    use super::*;
    use crate::turns::stored::After;

    fn unchanged() -> Changes {
        let encoded = Tagged { tag: "s".to_owned(), version: 1, body: Bytes::new() };
        Changes { state: Some(After { encoded, handles: Vec::new(), change: None }), ..Changes::default() }
    }

    /// The verdicts on no call, a reply, a later reply, a refusal and an unfit reply.
    fn verdicts(changes: impl Fn() -> Result<Changes, Error>) -> [&'static str; 5] {
        let replies = [
            CallReply::None,
            CallReply::Given,
            CallReply::Later,
            CallReply::Refusal,
            CallReply::Unfit(Error::UnreadableReply),
        ];
        replies.map(|reply| match judge(changes(), reply) {
            Verdict::Commit(_, Then::Continue) => "commit",
            Verdict::Commit(_, Then::UndoSkippedFields) => "keep",
            Verdict::Commit(_, Then::EndLife) => "end",
            Verdict::Undo => "undo",
            Verdict::Fail(Error::UnreadableReply) => "unfit",
            Verdict::Fail(_) => "fail",
        })
    }

    #[test]
    fn the_verdict_follows_from_the_changes_and_the_reply() {
        let reminds = || Changes { reminders: [("r".to_owned(), None)].into(), ..unchanged() };
        let spawns = || Changes { has_started_background: true, ..unchanged() };
        let stops = || Changes { state: None, ..unchanged() };
        let ends_life = || Changes { ends_life: true, ..stops() };

        assert_eq!(verdicts(|| Ok(unchanged())), ["commit", "commit", "commit", "keep", "unfit"]);
        assert_eq!(verdicts(|| Ok(reminds())), ["commit", "commit", "commit", "undo", "unfit"]);
        assert_eq!(verdicts(|| Ok(spawns())), ["commit", "commit", "commit", "undo", "unfit"]);
        assert_eq!(verdicts(|| Ok(stops())), ["commit", "commit", "commit", "undo", "unfit"]);
        assert_eq!(verdicts(|| Ok(ends_life())), ["end", "end", "end", "undo", "unfit"]);
        assert_eq!(verdicts(|| Err(Error::Overloaded)), ["fail", "fail", "fail", "undo", "unfit"]);
    }
}
