//! Reads the existing keys of a feed as changes, and gives old states the type of this build.

use bytes::Bytes;
use genserver::Tagged;
use shards::rows::{BATCH_BYTES_MAX, Span};
use shards::{Broken, Lookup, encode};
use values::cbor::Form;

use super::rows_of;
use crate::error::Error;
use crate::foreign::{self, Foreign};
use crate::format::encoding::ordered;
use crate::format::rows::changes::{ScanPosition, StoredChange, Subject};
use crate::format::rows::collections::{Header, header_in};
use crate::format::rows::streams::StoredEvent;
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::format::rows::{self, Expiring};
use crate::leader::Leader;

/// The next states or rows, and where to continue. They may not be committed yet.
///
/// `version` is the feed's from before this call. So whatever changes during it also gets an event with a higher one.
/// `until` is the first name of a key that is left out. A query gets no such events, so its page ends before a collection that was
/// replaced while its rows were read.
pub(crate) async fn page(
    leader: &Leader,
    subject: Subject<'_>,
    (from, until): (&ScanPosition, Option<&[u8]>),
    (version, limit): (u64, usize),
    is_query: bool,
) -> Result<(Vec<StoredEvent>, Option<ScanPosition>), Broken> {
    let prefix = state_row(&format!("{}/", subject.kind));
    let until = until.map_or_else(|| rows::end_of(&prefix), |name| ordered::joined(&prefix, name));
    let span = Span::new(ordered::joined(&prefix, &from.name), until);
    let reading = leader.state().gate.read(span, limit);
    let files = reading.files();
    let states = reading.page().await?;
    let position = |state: &Bytes, row| ScanPosition { name: state.slice(prefix.len()..), row };
    let (mut events, mut bytes) = (Vec::new(), 0);
    let later_names = leader.state().schemas.later_names(&leader.node, subject.kind);
    for (state, value) in states.rows {
        let key = leader.term.health.parsed(parse_state(&state))?;
        let Some(field) = subject.field else {
            events.push(StoredChange::State(value).event(&key, version));
            continue;
        };
        if let Some(Err(reason)) = later_names.as_ref().map(|names| names.check_state_row(&value)) {
            events.push(StoredChange::Unreadable(reason).event(&key, version));
            continue;
        }
        let header = header_in(&value, field).or_else(|| renamed_header(leader, subject.kind, &value, field));
        let Some(header) = header.filter(|header| header.len() > 0) else { continue };
        if events.len() >= limit || bytes >= BATCH_BYTES_MAX {
            return Ok((events, Some(position(&state, Bytes::new()))));
        }
        let mut span = ordered::all();
        if key.name().as_bytes() == from.name {
            span.from = from.row.clone();
        }
        let (span, before_keys) = rows_of(&key, header, span);
        if span.is_empty() {
            continue;
        }
        let reading = leader.state().gate.read(span, limit - events.len());
        let page = rows::without_prefix(reading.page().await?, &before_keys);
        if is_query {
            let lookup = leader.state().gate.look_up(state.clone()).found_in(&files, value.clone());
            let now = Lookup::all(vec![lookup], usize::MAX).await?.pop().flatten();
            let is_in_place = |now: Bytes| {
                let header =
                    header_in(&now, field).or_else(|| renamed_header(leader, subject.kind, &now, field));
                header.is_some_and(|header| rows_of(&key, header, ordered::all()).1 == before_keys)
            };
            if !now.is_some_and(is_in_place) {
                let row = if key.name().as_bytes() == from.name { from.row.clone() } else { Bytes::new() };
                return Ok((events, Some(position(&state, row))));
            }
        }
        for (row, value) in page.rows {
            bytes += row.len() + value.len();
            events.push(StoredChange::Set { row, value }.event(&key, version));
        }
        if let Some(row) = page.next {
            return Ok((events, Some(position(&state, row))));
        }
    }
    let next = states.next.filter(|next| next.starts_with(&prefix));
    Ok((events, next.map(|next| position(&next, Bytes::new()))))
}

/// The collection that an alias or an upgrade has moved into a field since this `S` row was written.
fn renamed_header(leader: &Leader, kind: &str, row: &[u8], field: &str) -> Option<Header> {
    let state = postcard::from_bytes::<Expiring<Tagged>>(row).ok()?.value;
    let kind = leader.node.kind(kind).ok().filter(|_| Header::may_be_in(&state.body))?;
    let mut collections = kind.collections(&leader.node.system, &state)?.into_iter();
    collections.find(|(path, _)| path == field).map(|(_, header)| header)
}

/// Converts the states of earlier versions, and those without field names. A reader has only the present type, or none.
pub(crate) fn upgrade(leader: &Leader, subject: Subject<'_>, events: &mut [StoredEvent]) {
    mark_later_names(leader, subject, events);
    let (None, Ok(kind)) = (subject.field, leader.node.kind(subject.kind)) else { return };
    let system = &leader.node.system;
    for event in events {
        let Some(state) = state_of(event).filter(|state| !kind.is_current(state)) else { continue };
        let mut converted = [Form::Readable, Form::Compact]
            .into_iter()
            .filter_map(|form| kind.to_current(system, &state, form));
        // Otherwise the reader reports it.
        if let Some(value) = converted.next() {
            set_state(event, value);
        }
    }
}

/// The same for a kind in another language. A feed's reader scans again after each new version, so only its scan has old states.
pub(crate) async fn upgrade_foreign(
    leader: &Leader,
    kind: &str,
    events: &mut [StoredEvent],
) -> Result<(), Error> {
    let Ok(kind) = leader.node.kind(kind) else { return Ok(()) };
    let Some((class, schema)) = Foreign::of(&*kind).zip(kind.options().schema.as_ref()) else {
        return Ok(());
    };
    let is_old = |state: &Tagged| foreign::version_of(state) < schema.current.version;
    let old = events.iter_mut().filter_map(|event| Some((state_of(event).filter(is_old)?, event)));
    let (states, old): (Vec<_>, Vec<_>) = old.unzip();
    if !states.is_empty() {
        old.into_iter().zip(class.upgrade(states).await?).for_each(|(event, state)| set_state(event, state));
    }
    Ok(())
}

fn state_of(event: &StoredEvent) -> Option<Tagged> {
    postcard::from_bytes::<StoredChange>(&event.value).ok()?.into_state().ok()
}

fn set_state(event: &mut StoredEvent, value: Tagged) {
    event.value = encode(&StoredChange::State(encode(&Expiring { expires_ms: None, value })));
}

/// Makes a change fail if it has a field under a [later name](crate::later_names), which its reader would take for empty.
fn mark_later_names(leader: &Leader, subject: Subject<'_>, events: &mut [StoredEvent]) {
    let Some(names) = leader.state().schemas.later_names(&leader.node, subject.kind) else { return };
    for event in events {
        let checked = match (postcard::from_bytes(&event.value), subject.field) {
            (Ok(StoredChange::State(row)), _) => names.check_state_row(&row),
            (Ok(StoredChange::Set { value, .. }), Some(field)) => names.check_row_of(field, &value),
            _ => Ok(()),
        };
        if let Err(reason) = checked {
            event.value = encode(&StoredChange::Unreadable(reason));
        }
    }
}
