//! Calls that wait in inboxes. Each gets one answer, from whatever takes it out of its inbox.
//!
//! ```text
//!                       ┌── its turn begins ─────────▶ the reply, or an error
//! Ask ──▶ it waits ─────┼── a Withdraw arrives ──────▶ "withdrawn"
//!                       └── the leader changes ──────▶ "withdrawn"
//! ```
//!
//! A withdrawal follows its call through the same outbox, so a call that it does not find has begun. The leader applies it on
//! arrival, without the key's task, which may be locked or slow.
//!
//! Only the leader that has stored a call runs it. So the waiting calls are known from memory, and cost no row. And no call runs
//! after an outage or a restore, ahead of its withdrawal. A sender that still wants the call sends it again.

use std::sync::Arc;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Broken, Rule};

use crate::books::Release;
use crate::books::items::Item;
use crate::error::Error;
use crate::format::rows::reminders::{Scheduled, due, parse_scheduled, reschedule};
use crate::format::rows::{self, Write};
use crate::format::wire::{Answered, Ask, Message, Withdraw, tagged, untagged};
use crate::leader::{Leader, State};

/// Changes of inboxes, and the answers that commit with them. Make and submit them under one lock.
#[derive(Default)]
pub(super) struct InboxChanges {
    pub(super) writes: Vec<Write>,
    answers: Vec<Message>,
}

impl InboxChanges {
    /// Applies a withdrawal, and stores any other message.
    pub(super) fn receive(&mut self, state: &mut State, Message { to, message }: Message) {
        if let Some(withdraw) = untagged(&message) {
            return self.withdraw(state, withdraw);
        }
        let Some(Ask { from, ticket, .. }) = untagged(&message) else {
            state.inboxes.enqueue(&state.gate, &mut self.writes, &to, message);
            return;
        };
        if state.waiting_calls.is_full() {
            return self.reject(from, ticket, Error::Overloaded);
        }
        let bytes = message.body.len();
        let row = state.inboxes.enqueue(&state.gate, &mut self.writes, &to, message);
        state.waiting_calls.add((from, ticket), row, to, bytes);
    }

    fn withdraw(&mut self, state: &mut State, Withdraw { from, ticket, replaces_call }: Withdraw) {
        match state.waiting_calls.withdraw(&from, ticket) {
            Some((row, (key, bytes))) => self.remove(state, &key, row, bytes),
            None if replaces_call => {}
            None => return host::reached("a withdrawal comes too late"),
        }
        host::reached("a call is withdrawn");
        self.reject(from, ticket, Error::withdrawn());
    }

    /// A call is never postponed, so its due time is 0.
    fn remove(&mut self, state: &mut State, key: &Key, row: Bytes, bytes: usize) {
        state.inboxes.remove(key, &row, bytes);
        reschedule(&mut self.writes, row, Some(0), None);
    }

    fn reject(&mut self, sender: Key, ticket: u64, error: Error) {
        self.answers.push(Message { to: sender, message: tagged(&Answered { ticket, reply: Err(error) }) });
    }

    pub(super) fn submit(mut self, leader: &Leader, state: &mut State, mut releases: Vec<Release>) {
        let outgoing = state.outbox.number(leader.view(), &state.gate, &self.answers);
        let (writes, forwards) = state.outbox.send(&mut state.gate, outgoing);
        self.writes.extend(writes);
        releases.extend(forwards);
        leader.submit(state, self.writes, releases);
    }
}

/// Takes a call for its turn, which must then answer it. Returns false if it was withdrawn.
pub(crate) fn begin(leader: &Leader, item: &Item, ask: &Ask) -> bool {
    let waiting = &mut leader.state().waiting_calls;
    if !leader.term.keeps(Rule::WithdrawOnlyWaiting) {
        return waiting.contains(&item.row);
    }
    waiting.begin(ask, &item.row)
}

/// Whether the next item of a key is a call or withdrawal that must get no turn.
pub(crate) fn is_stale(leader: &Leader, item: &Item) -> bool {
    is_call_or_withdrawal(&item.scheduled.message) && !leader.state().waiting_calls.contains(&item.row)
}

/// A withdrawal is in an inbox only after a restore, which puts the messages of the outboxes there.
fn is_call_or_withdrawal(message: &Tagged) -> bool {
    message.is::<Ask>() || message.is::<Withdraw>()
}

/// Withdraws the call in a row, unless that is gone. Any other message stays.
pub(crate) async fn withdraw_stale(leader: &Leader, key: &Key, row: Bytes) -> Result<(), Broken> {
    let (mut state, found) = leader.lock_with(|_, cached| cached.get::<Scheduled>(&row)).await?;
    let Some(message) = found.map(|item| item.message).filter(is_call_or_withdrawal) else { return Ok(()) };
    let mut changes = InboxChanges::default();
    changes.remove(&mut state, key, row, message.body.len());
    if let Some(Ask { from, ticket, .. }) = untagged(&message) {
        host::reached("a new leader withdraws a call");
        changes.reject(from, ticket, Error::withdrawn());
    }
    changes.submit(leader, &mut state, Vec::new());
    Ok(())
}

/// Withdraws the calls that earlier leaders have stored. A key that is locked, or has a failing message, would not reach them.
pub(crate) async fn withdraw_inherited(leader: Arc<Leader>) -> Result<(), Broken> {
    let health = &leader.term.health;
    let mut span = Span::new(due(0, &[]), due(1, &[]));
    while !span.is_empty() {
        let page = leader.read(|cached| cached.scan(&span.from, &span.until, PAGE_ROWS.get())).await?;
        let mut inherited = Vec::new();
        for (index, _) in &page.rows {
            let (_, row) = health.parsed(rows::parse_index(index))?;
            let (key, reminder) = health.parsed(parse_scheduled(&row))?;
            if reminder.is_none() && leader.takeover.has_found(&key, &row) {
                inherited.push((key, row));
            }
        }
        leader.prefetch(inherited.iter().map(|(_, row)| row.clone()).collect()).await?;
        for (key, row) in inherited {
            leader.room().await;
            withdraw_stale(&leader, &key, row).await?;
        }
        span.advance(page.next);
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Replaces a call by its withdrawal, for a shard that was unavailable. The call would run there before a withdrawal could follow.
///
/// The message keeps its number. So if an earlier delivery has stored the call after all, that shard drops this as a duplicate.
pub(super) fn withdraw_undelivered(message: &mut Tagged) {
    if let Some(Ask { from, ticket, .. }) = untagged(message) {
        *message = tagged(&Withdraw { from, ticket, replaces_call: true });
    }
}

const PAGE_ROWS: Limit = Limit::new("rows of a page of inherited messages", 256, 1);
