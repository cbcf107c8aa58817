//! Waits until the messages that create the keys of a kind have left a shard's outbox, or its inboxes.
//!
//! Later messages are not awaited, so a steady stream of them holds up no reader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use netkernel::Responder;
use shards::Broken;
use shards::rows::Span;

use crate::error::Error;
use crate::format::rows::messages::{outbox, parse_numbered};
use crate::format::rows::reminders::{Scheduled, due, message, parse_scheduled};
use crate::format::rows::{after, parse_index};
use crate::format::wire::{Flush, Message, MessagePlace, Reply};
use crate::leader::Leader;

pub(crate) async fn answer(leader: Arc<Leader>, flush: Flush, responder: Responder) -> Result<(), Broken> {
    // A node may lead before its program has spawned the kind. A read-only store handles no message.
    let is_wanted = leader.node.kind(&flush.kind).ok().is_none_or(|kind| kind.options().flushes_for_lists);
    let mut is_flushed = !is_wanted || leader.term.is_read_only;
    if !is_flushed && let Ok(_permit) = leader.waiting_reads.try_acquire() {
        let flushed = tokio::time::timeout(responder.remaining() / 2, flush.wait(&leader)).await;
        is_flushed = flushed.ok().transpose()?.is_some();
    }
    if is_flushed {
        leader.reply(&mut leader.state(), responder, Reply::done(&()));
    } else {
        let cause = Error::unavailable(format_args!(
            "the list would lack keys of `{}`, because the messages that create them are delayed",
            flush.kind
        ));
        Reply::Retry { leader: None, cause }.send(responder);
    }
    Ok(())
}

impl Flush {
    async fn wait(&self, leader: &Leader) -> Result<(), Broken> {
        let below = leader.state().gate.next_number();
        match self.place {
            MessagePlace::Outbox => self.await_outbox(leader, below).await,
            MessagePlace::Inbox => self.await_inboxes(leader, below).await,
        }
    }

    async fn await_outbox(&self, leader: &Leader, below: u64) -> Result<(), Broken> {
        let health = &leader.term.health;
        let queues = leader.state().outbox.queues();
        for queue in queues {
            let delivered_below = || leader.state().outbox.delivered_below(queue);
            let mut span = Span::new(outbox(queue, delivered_below().min(below)), outbox(queue, below));
            while !span.is_empty() {
                for (row, value) in next_page(leader, &mut span).await? {
                    let Message { to, message } = health.decode(&value)?;
                    let (_, number) = health.parsed(parse_numbered(&row))?;
                    while self.awaits(&to, &message) && number >= delivered_below() {
                        tokio::time::sleep(CHECK_EVERY).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// A message that has not failed is due at the time 0, so the index of due times has them all, and no later reminder.
    async fn await_inboxes(&self, leader: &Leader, below: u64) -> Result<(), Broken> {
        let health = &leader.term.health;
        let mut from = due(0, &[]);
        while let Some((indexed, _)) = leader.first(from, &due(1, &[])).await? {
            let (_, row) = health.parsed(parse_index(&indexed))?;
            let (key, _) = health.parsed(parse_scheduled(&row))?;
            while key.kind() == self.kind && self.is_in_inbox(leader, &key, below).await? {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            from = after(&due(0, &message(&key, u64::MAX)));
            tokio::task::coop::consume_budget().await;
        }
        Ok(())
    }

    async fn is_in_inbox(&self, leader: &Leader, key: &Key, below: u64) -> Result<bool, Broken> {
        let mut span = Span::new(message(key, 0), message(key, below));
        while !span.is_empty() {
            for (_, value) in next_page(leader, &mut span).await? {
                let item: Scheduled = leader.term.health.decode(&value)?;
                // A key whose messages fail is reported, and must not fail the lists of all others.
                if item.due_ms > 0 {
                    return Ok(false);
                }
                if self.awaits(key, &item.message) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

async fn next_page(leader: &Leader, span: &mut Span) -> Result<Vec<(Bytes, Bytes)>, Broken> {
    let reading = leader.state().gate.read(span.clone(), PAGE_ROWS);
    let page = reading.page().await?;
    span.advance(page.next);
    Ok(page.rows)
}

/// About the time of a commit.
const CHECK_EVERY: Duration = Duration::from_millis(2);
const PAGE_ROWS: usize = 256;
