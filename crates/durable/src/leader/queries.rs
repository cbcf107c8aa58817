//! Reads that need no server: listing keys, and showing one to an operator.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use genserver::{JsonRequest, Tagged};
use keyed::Key;
use netkernel::Responder;
use shards::Broken;

use super::Leader;
use crate::reminders::rows::{Scheduled, parse_scheduled, scheduled};
use crate::rows::{self, Expiring};
use crate::status::{Inspected, Pending, StoredState};
use crate::turns::rows::state;
use crate::wire::Reply;

pub(super) fn scan(
    leader: &Leader,
    (prefix, from): (&str, &Bytes),
    limit: u32,
    with_states: bool,
    responder: Responder,
) -> Result<(), Broken> {
    let first = state(prefix);
    let mut state = leader.state();
    let limit = usize::try_from(limit).unwrap_or(usize::MAX).min(ROWS_MAX);
    let mut page = state.gate.scan(from.max(&first), &rows::end_of(&first), limit)?;
    if !with_states {
        page.rows.iter_mut().for_each(|(_, value)| value.clear());
    }
    leader.reply(&mut state, responder, Reply::done(&page));
    Ok(())
}

pub(super) fn inspect(leader: &Leader, key: &Key, responder: Responder) -> Result<(), Broken> {
    let (term, prefix, mut pending) = (&leader.term, scheduled(key), Vec::new());
    let stored = leader.state().gate.get::<Expiring<Tagged>>(&state(key.as_str()))?;
    let (end, mut next) = (rows::end_of(&prefix), Some(prefix));
    while let Some(from) = next.filter(|_| pending.len() < PENDING_MAX) {
        let page = leader.state().gate.scan(&from, &end, PENDING_MAX - pending.len())?;
        for (row, value) in page.rows {
            let Scheduled { due_ms, message, repeat, failures, last_error, .. } =
                term.health.decode(&value)?;
            pending.push(Pending {
                reminder: term.health.parsed(parse_scheduled(&row))?.1.map(str::to_owned),
                message: tag_of(message),
                due: (due_ms > 0).then(|| SystemTime::UNIX_EPOCH + Duration::from_millis(due_ms)),
                is_repeating: repeat.is_some(),
                failures,
                last_error,
                is_set_aside: false,
            });
        }
        next = page.next;
    }
    let state = stored.map(|Expiring { value, .. }| StoredState {
        json: leader.node.kind(key.kind()).ok().and_then(|kind| kind.to_json(&leader.node.system, &value)),
        bytes: value.body.len(),
        tag: value.tag,
        version: value.version,
    });
    let state = state
        .map(|state| StoredState { json: state.json.filter(|json| json.len() <= JSON_BYTES_MAX), ..state });
    let inspected =
        Inspected { shard: term.shard, leader: leader.node.system.node().clone(), state, pending };
    leader.reply(&mut leader.state(), responder, Reply::done(&inspected));
    Ok(())
}

/// A server in another language stores its messages in JSON, with their own tags inside.
fn tag_of(message: Tagged) -> String {
    let request =
        message.is::<JsonRequest>().then(|| postcard::from_bytes::<JsonRequest>(&message.body).ok());
    request.flatten().map_or(message.tag, |request| request.tag)
}

const ROWS_MAX: usize = 1_000;
/// More than the reminders of a key, so that the first of its messages show too.
const PENDING_MAX: usize = 300;
/// The reply has to fit into one message of the mesh.
const JSON_BYTES_MAX: usize = 3 << 20;
