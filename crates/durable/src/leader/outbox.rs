//! Messages between shards, which take effect exactly once.
//!
//! A turn writes its messages into the outbox, numbered in the order of the log. After the commit a task sends them to their shard,
//! always beginning with the lowest that is not acknowledged. That shard stores them together with the highest number that it has
//! seen. So duplicates are recognised for ever, with one row for each pair of shards.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::Responder;
use shards::{Broken, Rule};
use tokio::time::Instant;

use super::Leader;
use super::Release;
use crate::error::Error;
use crate::rows;
use crate::wire::{Message, Operation, Page, Reply, ShardId, encode};

/// Forwards what earlier leaders have left.
pub(super) fn resume(leader: &Arc<Leader>) -> Result<(), Broken> {
    for target in 0..leader.term.store.shards {
        let (from, until) = (rows::outbox(target, 0), rows::outbox(target, u64::MAX));
        if leader.state().gate.first(from, &until)?.is_some() {
            forward(leader, target);
        }
    }
    Ok(())
}

/// Makes sure that a task sends the committed messages for `target`.
pub(super) fn forward(leader: &Arc<Leader>, target: ShardId) {
    if leader.state().forwarding.insert(target, true).is_none() {
        leader.spawn(send_all(Arc::clone(leader), target));
    }
}

async fn send_all(leader: Arc<Leader>, target: ShardId) -> Result<(), Broken> {
    let (mut from, until) = (rows::outbox(target, 0), rows::outbox(target, u64::MAX));
    loop {
        leader.state().forwarding.insert(target, false);
        // Not through the gate: a message must not leave before its turn is committed.
        let Page { rows: found, next } = leader.term.scan_committed(&from, &until, PAGE_ROWS)?;
        if let Some((last, _)) = found.last() {
            from = rows::after(last);
            send(&leader, target, found).await?;
        } else if let Some(next) = next {
            from = next;
        } else {
            let mut state = leader.state();
            if state.forwarding.get(&target) != Some(&true) {
                state.forwarding.remove(&target);
                return Ok(());
            }
        }
    }
}

/// Sends messages until they are acknowledged, and then deletes them.
async fn send(leader: &Leader, target: ShardId, found: Vec<(Bytes, Bytes)>) -> Result<(), Broken> {
    let (term, mut messages) = (&leader.term, Vec::new());
    for (row, value) in &found {
        messages
            .push((term.health.parsed(rows::parse_numbered(row))?.1, term.health.decode::<Message>(value)?));
    }
    let deliver = Operation::Deliver { source: term.shard, generation: term.generation, messages };
    while let Err(error) =
        leader.node.client.ask::<()>(term.store.id, target, &deliver, Instant::now() + SEND_WITHIN).await
    {
        tracing::debug!(
            shard = term.shard,
            target,
            error = error.to_string(),
            "messages between durable shards are retried"
        );
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let mut state = leader.state();
    // A task that was started before the last one's deletions were committed finds those rows again.
    let mut writes = Vec::new();
    for (row, value) in found {
        if state.gate.get::<()>(&row)?.is_some() {
            state.gate.counters.outbox_bytes =
                state.gate.counters.outbox_bytes.saturating_sub(value.len() as u64);
            writes.push((row, None));
        }
    }
    leader.submit(&mut state, writes, []);
    Ok(())
}

/// Stores the messages that are new. `source` is the row with the highest number from their shard.
pub(super) fn receive(
    leader: &Arc<Leader>,
    source: &Bytes,
    messages: Vec<(u64, Message)>,
    responder: Responder,
) -> Result<(), Broken> {
    if messages.iter().any(|(_, sent)| leader.term.store.shard_of(sent.to.as_str()) != leader.term.shard) {
        Reply::Failed(Error::invalid("a message belongs to another shard")).send(responder);
        return Ok(());
    }
    let mut state = leader.state();
    if super::backup::is_paused(&mut state) || state.active.len() >= super::ACTIVE_MAX {
        drop(state);
        Reply::retry("the shard is temporarily not accepting messages").send(responder);
        return Ok(());
    }
    let seen = state.gate.get::<u64>(source)?.filter(|_| leader.term.keeps(Rule::DeliverOnce));
    let (mut writes, mut highest) = (Vec::new(), None);
    for (number, sent) in messages.into_iter().filter(|(number, _)| Some(*number) > seen) {
        state.enqueue(&mut writes, &sent.to, sent.message);
        leader.wake(&mut state, &sent.to, 0);
        highest = highest.max(Some(number));
    }
    writes.extend(highest.map(|highest| (source.clone(), Some(encode(&highest)))));
    leader.submit(&mut state, writes, [Release::Reply(responder, Reply::done(&()))]);
    Ok(())
}

const PAGE_ROWS: usize = 256;
const SEND_WITHIN: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
