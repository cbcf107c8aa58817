//! Commits the changes that do not fit into the entry of their turn.
//!
//! They go ahead in entries of their own, and lie behind the end of their feed until the turn commits its head. So a feed has
//! exactly the changes of its turns, at any size.

use bytes::Bytes;
use netkernel::host::{self, Limit};
use shards::{Broken, Gate};

use crate::books::Release;
use crate::format::rows::changes::Subject;
use crate::format::rows::streams::{Head, event, parse_event};
use crate::format::rows::{Row, Write};
use crate::format::wire::TURN_BYTES_MAX;

/// Never stored. The entry that makes staged changes visible deletes it, so a consumer can wait for that entry.
pub(crate) const PUBLISHED: Bytes = Bytes::from_static(Row::Event.prefix());

/// Takes the changes out of a large submission, which must be the next one.
pub(crate) fn stage(gate: &mut Gate<Release>, writes: &mut Vec<Write>) {
    if shards::rows::size(writes) <= ENTRY_BYTES.get() {
        return;
    }
    let is_change = |(row, value): &mut Write| {
        let is_event = value.is_some() && Row::of(row) == Some(Row::Event);
        is_event && parse_event(row).is_some_and(|(stream, _)| Subject::of(stream).is_some())
    };
    let changes = Vec::from_iter(writes.extract_if(.., is_change));
    if !changes.is_empty() {
        host::reached("changes commit ahead of their turn");
        gate.submit_ahead(changes);
        writes.push((PUBLISHED, None));
    }
}

/// Deletes the changes of a turn that an earlier leader has not committed.
pub(crate) fn remove_strays(gate: &mut Gate<Release>, feed: &str, head: &Head) -> Result<(), Broken> {
    let mut next = Some(event(feed, head.end.number));
    while let Some(from) = next {
        // The end keeps the events of the kind's other feeds out, whose names continue with a letter here.
        let page = gate.scan(&from, &event(feed, head.end.number.saturating_add(STRAYS_MAX)), PAGE_ROWS)?;
        gate.submit_ahead(page.rows.into_iter().map(|(row, _)| (row, None)));
        next = page.next;
    }
    Ok(())
}

pub(crate) const ENTRY_BYTES: Limit = Limit::new("bytes of a turn with its changes", TURN_BYTES_MAX, 600);
/// More than an entry has rows.
const STRAYS_MAX: u64 = 1 << 32;
const PAGE_ROWS: usize = 1_024;
