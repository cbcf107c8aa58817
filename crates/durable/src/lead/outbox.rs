//! Messages between shards, which take effect exactly once.
//!
//! A turn writes its messages into the outbox, numbered in the order of the log. After the commit a task sends them to their shard,
//! always beginning with the lowest that is not acknowledged. That shard stores them together with the highest number that it has
//! seen. So duplicates are recognised for ever, with one row for each pair of shards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::Responder;
use tokio::time::Instant;

use super::Lead;
use super::gate::Release;
use crate::disk::{Broken, Layer};
use crate::error::Error;
use crate::rows;
use crate::settings::Rule;
use crate::wire::{Letter, Operation, Page, Reply, ShardId, encode};

/// Forwards what earlier leaders have left.
pub(super) fn resume(lead: &Arc<Lead>) -> Result<(), Broken> {
    for target in 0..lead.seat.store.shards {
        let (from, until) = (rows::outbox(target, 0), rows::outbox(target, u64::MAX));
        if lead.state().gate.first(from, &until)?.is_some() {
            forward(lead, target);
        }
    }
    Ok(())
}

/// Makes sure that a task sends the committed messages for `target`.
pub(super) fn forward(lead: &Arc<Lead>, target: ShardId) {
    if lead.state().forwarding.insert(target, true).is_none() {
        lead.spawn(send_all(Arc::clone(lead), target));
    }
}

async fn send_all(lead: Arc<Lead>, target: ShardId) -> Result<(), Broken> {
    let (mut from, until) = (rows::outbox(target, 0), rows::outbox(target, u64::MAX));
    loop {
        lead.state().forwarding.insert(target, false);
        // Not through the gate: a message must not leave before its turn is committed.
        let Page { rows: found, next } =
            lead.seat.rows.read(|view| view.scan(&Layer::new(), &from, &until, PAGE_ROWS))?;
        if let Some((last, _)) = found.last() {
            from = rows::after(last);
            send(&lead, target, found).await?;
        } else if let Some(next) = next {
            from = next;
        } else {
            let mut state = lead.state();
            if state.forwarding.get(&target) != Some(&true) {
                state.forwarding.remove(&target);
                return Ok(());
            }
        }
    }
}

/// Sends messages until they are acknowledged, and then deletes them.
async fn send(lead: &Lead, target: ShardId, found: Vec<(Bytes, Bytes)>) -> Result<(), Broken> {
    let (seat, mut messages) = (&lead.seat, Vec::new());
    for (row, value) in &found {
        messages
            .push((seat.health.parsed(rows::parse_numbered(row))?.1, seat.health.decode::<Letter>(value)?));
    }
    let deliver = Operation::Deliver { source: seat.shard, generation: seat.generation, messages };
    while let Err(error) =
        seat.shared.router.ask::<()>(seat.store.id, target, &deliver, Instant::now() + SEND_WITHIN).await
    {
        tracing::debug!(shard = seat.shard, target, %error, "messages between durable shards are retried");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let mut state = lead.state();
    // A task that was started before the last one's deletions were committed finds those rows again.
    let mut writes = Vec::new();
    for (row, value) in found {
        if state.gate.get::<()>(&row)?.is_some() {
            state.gate.counters.outbox_bytes =
                state.gate.counters.outbox_bytes.saturating_sub(value.len() as u64);
            writes.push((row, None));
        }
    }
    lead.submit(&mut state, writes, []);
    Ok(())
}

/// Stores the messages that are new. `source` is the row with the highest number from their shard.
pub(super) fn receive(
    lead: &Arc<Lead>,
    source: &Bytes,
    messages: Vec<(u64, Letter)>,
    responder: Responder,
) -> Result<(), Broken> {
    if messages.iter().any(|(_, letter)| lead.seat.store.shard_of(&letter.to) != lead.seat.shard) {
        Reply::Failed(Error::invalid("a message belongs to another shard")).send(responder);
        return Ok(());
    }
    let mut state = lead.state();
    if super::backup::is_paused(&mut state) || state.active.len() >= super::ACTIVE_MAX {
        drop(state);
        Reply::retry("the shard is temporarily not accepting messages").send(responder);
        return Ok(());
    }
    let seen = state.gate.get::<u64>(source)?.filter(|_| lead.seat.rules.keep(Rule::DeliverOnce));
    let (mut writes, mut highest) = (Vec::new(), None);
    for (number, letter) in messages.into_iter().filter(|(number, _)| Some(*number) > seen) {
        state.gate.enqueue(&mut writes, &letter.to, letter.message);
        lead.wake(&mut state, &letter.to, 0);
        highest = highest.max(Some(number));
    }
    writes.extend(highest.map(|highest| (source.clone(), Some(encode(&highest)))));
    lead.submit(&mut state, writes, [Release::Reply(responder, Reply::done(&()))]);
    Ok(())
}

const PAGE_ROWS: usize = 256;
const SEND_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
