//! Reads that need no server: listing keys, and showing one to an operator.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use genserver::{JsonRequest, Tagged, Wire};
use keyed::Key;
use netkernel::Responder;
use shards::Broken;
use shards::rows::{Page, Span};

use crate::activity::Activity;
use crate::books::Cached;
use crate::foreign::Foreign;
use crate::format::encoding;
use crate::format::rows::reminders::{Scheduled, parse_scheduled, scheduled};
use crate::format::rows::turns::{named_receipt, state};
use crate::format::rows::{self, Expiring};
use crate::format::wire::{Details, Reply};
use crate::leader::reads::{self, Found};
use crate::leader::{Leader, State};
use crate::status::{Inspected, Pending};
use crate::turns::converting::{Converter, convertible};

pub(super) fn scan(
    leader: &Arc<Leader>,
    (prefix, from): (&str, &Bytes),
    limit: u32,
    with_states: bool,
    responder: Responder,
) {
    let (first, limit) = (state(prefix), usize::try_from(limit).unwrap_or(usize::MAX).min(ROWS_MAX));
    let span = Span::new(from.max(&first).clone(), rows::end_of(&first));
    let reply = move |mut page: Page| {
        if !with_states {
            page.rows.iter_mut().for_each(|(_, value)| value.clear());
        }
        Reply::done(&page)
    };
    let kind = prefix.split('/').next().filter(|_| with_states);
    let later_names = kind.and_then(|kind| leader.state().schemas.later_names(&leader.node, kind));
    let find = move |state: &State, _: &Cached<'_>| {
        let found = Found::Later(Box::new(state.gate.read(span.clone(), limit)), usize::MAX, Box::new(reply));
        let Some(names) = later_names.clone() else { return Ok(found) };
        Ok(found.checking(move |row| names.check_state_row(row)))
    };
    reads::answer(leader, find, responder);
}

pub(super) async fn inspect(leader: Arc<Leader>, key: Key, responder: Responder) -> Result<(), Broken> {
    let _place = leader.running_reads.acquire().await;
    leader.room().await;
    if !responder.is_cancelled() {
        let reply = inspected(&leader, &key).await?;
        leader.reply(&mut leader.state(), responder, reply);
    }
    Ok(())
}

async fn inspected(leader: &Arc<Leader>, key: &Key) -> Result<Reply, Broken> {
    let (term, prefix, mut pending) = (&leader.term, scheduled(key), Vec::new());
    let (mut details, mut spare_bytes) = (Details::default(), MESSAGES_BYTES_MAX);
    let mut span = Span::new(prefix.clone(), rows::end_of(&prefix));
    let (lookup, items) = {
        let gate = &leader.state().gate;
        (gate.look_up(state(key.as_str())), gate.snapshot(&span))
    };
    let stored = lookup.get::<Expiring<Tagged>>().await?;
    while !span.is_empty() && pending.len() < PENDING_MAX {
        let page = items.scan(span.from.clone(), span.until.clone(), PENDING_MAX - pending.len()).await?;
        for (row, value) in page.rows {
            let Scheduled { due_ms, message, repeat, failures, last_error, .. } =
                term.health.decode(&value)?;
            let (tag, json) = shown(&message);
            let json = json.filter(|json| json.len() <= spare_bytes);
            spare_bytes -= json.as_ref().map_or(0, String::len);
            details.messages.push(json);
            pending.push(Pending {
                reminder: term.health.parsed(parse_scheduled(&row))?.1.map(str::to_owned),
                message: tag,
                due: (due_ms > 0).then(|| SystemTime::UNIX_EPOCH + Duration::from_millis(due_ms)),
                is_repeating: repeat.is_some(),
                failures,
                last_error,
                is_set_aside: false,
                json: None,
            });
        }
        span.advance(page.next);
    }
    let stored = match stored {
        Some(stored) => Some(upgraded_by_its_class(leader, key, &stored.value).await.unwrap_or(stored.value)),
        None => None,
    };
    let (state, collections) = stored.map(|stored| leader.node.show(key, &stored)).unzip();
    details.collections = collections.unwrap_or_default();
    let (shard, node) = (term.shard, leader.node.system.node().clone());
    let inspected = Inspected { shard, leader: node, state, pending, collections: Vec::new() };
    Ok(Reply::done(&(inspected, details)))
}

/// A state of another language in its current type. An operator must see the key also if that language's threads hang.
async fn upgraded_by_its_class(leader: &Arc<Leader>, key: &Key, stored: &Tagged) -> Option<Tagged> {
    let kind = convertible(leader, key.kind()).ok().filter(|kind| Foreign::of(&**kind).is_some())?;
    let converter = Converter { leader, kind: &*kind, key };
    Some(tokio::time::timeout(UPGRADED_WITHIN, converter.current(stored, None)).await.ok()?.ok()?.value)
}

/// The tag and the JSON of a stored message. A server in another language stores JSON, with its own tag inside.
fn shown(message: &Tagged) -> (String, Option<String>) {
    match (encoding::tag_of(message) == JsonRequest::TAG)
        .then(|| postcard::from_bytes::<JsonRequest>(&message.body).ok())
        .flatten()
    {
        Some(request) => (request.tag, Some(request.text.trim_end().to_owned())),
        None => {
            (encoding::tag_of(message).to_owned(), encoding::tree_of(message).map(|tree| tree.to_string()))
        }
    }
}

/// Ends the running turn of a key, for an operator.
pub(crate) fn end_turn(leader: &Leader, key: &Key, responder: Responder) {
    let mut state = leader.state();
    let is_ended = state.mailboxes.activity(key).is_some_and(Activity::end_turn);
    leader.reply(&mut state, responder, Reply::done(&is_ended));
}

pub(crate) fn answer_whether_used(leader: &Arc<Leader>, key: &Key, name: &str, responder: Responder) {
    let row = named_receipt(key, name);
    reads::answer(
        leader,
        move |_, cached| Ok(Found::Now(Reply::done(&cached.bytes(&row)?.is_some()))),
        responder,
    );
}

const ROWS_MAX: usize = 1_000;
/// More than the reminders of a key, so that the first of its messages show too.
const PENDING_MAX: usize = 300;
const MESSAGES_BYTES_MAX: usize = 256 << 10;
const UPGRADED_WITHIN: Duration = Duration::from_secs(1);
