//! Finds out whether a message is on its way to a key, or to any key with a prefix.

use std::sync::Arc;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::Responder;
use serde::de::DeserializeOwned;
use shards::Broken;
use shards::rows::Span;

use crate::format::encoding::tag_of;
use crate::format::rows::reminders::{Scheduled, message, parse_scheduled, scheduled};
use crate::format::rows::{Row, end_of};
use crate::format::wire::{Message, MessagePlace, Reply};
use crate::leader::Leader;

pub(crate) async fn answer(
    leader: Arc<Leader>,
    prefix: Key,
    place: MessagePlace,
    responder: Responder,
) -> Result<(), Broken> {
    let _permit = leader.running_reads.acquire().await;
    let mut with_reminders = Vec::new();
    let is_found = match place {
        MessagePlace::Outbox => is_in_outbox(&leader, prefix.as_str()).await?,
        MessagePlace::Inbox => is_in_an_inbox(&leader, prefix.as_str(), &mut with_reminders).await?,
    };
    leader.reply(&mut leader.state(), responder, Reply::done(&(is_found, with_reminders)));
    Ok(())
}

pub(crate) async fn answer_for_key(
    leader: Arc<Leader>,
    (key, tags): (Key, Vec<String>),
    place: MessagePlace,
    responder: Responder,
) -> Result<(), Broken> {
    let _permit = leader.running_reads.acquire().await;
    let has_tag = |message: &Tagged| tags.iter().any(|tag| tag == tag_of(message));
    let mut is_found = false;
    match place {
        // No message of such a store is ever handled.
        _ if leader.term.is_read_only => {}
        MessagePlace::Outbox => {
            let queues = leader.state().outbox.queues_for(&key);
            for queue in queues {
                is_found |=
                    has_row(&leader, queue, |sent: Message| sent.to == key && has_tag(&sent.message)).await?;
            }
        }
        MessagePlace::Inbox => {
            let inbox = Span::new(message(&key, 0), end_of(&scheduled(&key)));
            is_found = has_row(&leader, inbox, |item: Scheduled| has_tag(&item.message)).await?;
        }
    }
    leader.reply(&mut leader.state(), responder, Reply::done(&is_found));
    Ok(())
}

async fn is_in_outbox(leader: &Leader, prefix: &str) -> Result<bool, Broken> {
    let outbox = Span::new(Bytes::from_static(Row::Outgoing.prefix()), end_of(Row::Outgoing.prefix()));
    has_row(leader, outbox, |sent: Message| sent.to.as_str().starts_with(prefix)).await
}

async fn has_row<T: DeserializeOwned>(
    leader: &Leader,
    mut span: Span,
    is_wanted: impl Fn(T) -> bool,
) -> Result<bool, Broken> {
    while !span.is_empty() {
        let reading = leader.state().gate.read(span.clone(), PAGE_ROWS);
        let page = reading.page().await?;
        for (_, value) in &page.rows {
            if is_wanted(leader.term.health.decode(value)?) {
                return Ok(true);
            }
        }
        span.advance(page.next);
    }
    Ok(false)
}

/// The rows are sorted by the length of their keys first, so it seeks the prefix once for each length. It notes a page of the keys
/// that it passes because of their reminders.
async fn is_in_an_inbox(
    leader: &Leader,
    prefix: &str,
    with_reminders: &mut Vec<Key>,
) -> Result<bool, Broken> {
    let mut from = Bytes::from_static(Row::Item.prefix());
    while let Some((row, _)) = leader.first(from, &end_of(Row::Item.prefix())).await? {
        let (key, reminder) = leader.term.health.parsed(parse_scheduled(&row))?;
        let same_length = &row[..=size_of::<u16>()];
        let wanted = Bytes::from([same_length, prefix.as_bytes()].concat());
        from = match key.as_str().starts_with(prefix) {
            true if reminder.is_none() => return Ok(true),
            true => {
                with_reminders.extend((with_reminders.len() < PAGE_ROWS).then(|| key.clone()));
                message(&key, 0)
            }
            false if row < wanted => wanted,
            false => end_of(same_length),
        };
        tokio::task::coop::consume_budget().await;
    }
    Ok(false)
}

const PAGE_ROWS: usize = 256;
