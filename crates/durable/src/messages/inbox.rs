//! The receiving side: it stores each message once, and reports the inboxes that are full.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::Responder;
use netkernel::host::Limit;
use shards::{Broken, Gate, Rule, ShardId, encode};

use crate::error::Error;
use crate::format::rows::messages::received;
use crate::format::rows::reminders::{Scheduled, message, reschedule, scheduled};
use crate::format::rows::{self, Write};
use crate::format::wire::{FullInbox, Message, Reply};
use crate::kind;
use crate::leader::{Leader, Release, State};
use crate::reminders::failing;

/// The sizes of the inboxes that are in use or long. Any other is cheap to count.
#[derive(Default)]
pub(crate) struct Inboxes(BTreeMap<Key, Size>);

#[derive(Clone, Copy, Default)]
struct Size {
    messages: usize,
    bytes: usize,
    /// The count stopped at a limit, so there are more.
    is_partial: bool,
}

impl Size {
    fn reaches(self, messages: usize) -> bool {
        self.messages >= messages || self.bytes >= INBOX_BYTES_MAX
    }
}

impl Inboxes {
    /// Adds the writes that put a message at the end of a key's inbox, and returns its row.
    pub(crate) fn enqueue(
        &mut self,
        gate: &Gate<Release>,
        writes: &mut Vec<Write>,
        key: &Key,
        sent: Tagged,
    ) -> Bytes {
        if let Some(size) = self.0.get_mut(key) {
            (size.messages, size.bytes) = (size.messages + 1, size.bytes + sent.body.len());
        }
        let row = message(key, gate.next_number());
        reschedule(writes, row.clone(), None, Some(&Scheduled::once(0, sent)));
        row
    }

    /// A message of this size has left a key's inbox.
    pub(crate) fn dequeue(&mut self, key: &Key, bytes: usize) {
        if let Some(size) = self.0.get_mut(key) {
            assert!(size.is_partial || size.messages > 0, "a message leaves the inbox that has counted it");
            (size.messages, size.bytes) = (size.messages.saturating_sub(1), size.bytes.saturating_sub(bytes));
        }
    }

    /// The key is not in memory.
    pub(crate) fn forget_if_short(&mut self, key: &Key) {
        if self.0.get(key).is_some_and(|size| size.messages < LONG_MESSAGES && size.bytes < LONG_BYTES) {
            self.0.remove(key);
        }
    }
}

/// Whether at least `limit` messages wait for a key, or the most bytes that an inbox takes.
pub(crate) fn is_full(leader: &Leader, state: &mut State, key: &Key, limit: usize) -> Result<bool, Broken> {
    if let Some(size) = state.inboxes.0.get(key).filter(|size| !size.is_partial || size.reaches(limit)) {
        return Ok(size.reaches(limit));
    }
    let (mut size, end, mut next) = (Size::default(), rows::end_of(&scheduled(key)), Some(message(key, 0)));
    // It counts beyond the limit, so that an inbox which is far too long is not counted again for each message.
    let is_enough = |size: Size| size.messages / 2 >= limit || size.bytes / 2 >= INBOX_BYTES_MAX;
    while let Some(from) = next.take_if(|_| !is_enough(size)) {
        let page = state.gate.scan(&from, &end, PAGE_ROWS.get())?;
        for (_, value) in &page.rows {
            size.bytes += leader.term.health.decode::<Scheduled>(value)?.message.body.len();
        }
        (size.messages, next) = (size.messages + page.rows.len(), page.next);
    }
    state.inboxes.0.insert(key.clone(), Size { is_partial: next.is_some(), ..size });
    Ok(size.reaches(limit))
}

/// Stores the messages of a shard and generation that are new.
pub(crate) fn receive(
    leader: &Arc<Leader>,
    (source, generation): (ShardId, u64),
    messages: Vec<(u64, Message)>,
    responder: Responder,
) {
    if messages.iter().any(|(_, sent)| !leader.owns(&sent.to)) {
        Reply::Failed(Error::invalid("a message belongs to another shard")).send(responder);
        return;
    }
    // It takes no place among the running reads: those wait during the pause of a split, which in turn waits for these messages.
    let prefetch = {
        let state = leader.state();
        let keys = messages.iter().map(|(_, sent)| &sent.to);
        let uncounted = keys.filter(|key| !state.inboxes.0.contains_key(*key));
        state.gate.prefetch(uncounted.map(|key| message(key, 0)).collect())
    };
    let receiving = Arc::clone(leader);
    leader.spawn(async move {
        prefetch.await?;
        store(&receiving, received(source, generation), messages, responder)
    });
}

/// `source` is the row with the highest number that their sender has delivered.
fn store(
    leader: &Arc<Leader>,
    source: Bytes,
    messages: Vec<(u64, Message)>,
    responder: Responder,
) -> Result<(), Broken> {
    let mut state = leader.state();
    if state.refuses_messages() || state.mailboxes.is_full() {
        drop(state);
        Reply::retry("the shard is temporarily not accepting messages").send(responder);
        return Ok(());
    }
    let state = &mut *state;
    let seen = state.gate.get::<u64>(&source)?.filter(|_| leader.term.keeps(Rule::DeliverOnce));
    let keys: BTreeSet<_> = messages.iter().map(|(_, sent)| sent.to.clone()).collect();
    let (mut writes, mut highest) = (Vec::new(), None);
    for (number, sent) in messages.into_iter().filter(|(number, _)| Some(*number) > seen) {
        state.inboxes.enqueue(&state.gate, &mut writes, &sent.to, sent.message);
        highest = highest.max(Some(number));
    }
    writes.extend(highest.map(|highest| (source, Some(encode(&highest)))));
    leader.submit(state, writes, keys.iter().map(|key| Release::Wake(key.clone(), 0)));
    let full = keys
        .iter()
        .filter_map(|key| report(leader, state, key).transpose())
        .collect::<Result<Vec<_>, _>>()?;
    leader.reply(state, responder, Reply::done(&full));
    Ok(())
}

/// Answers a shard that waits for room in an inbox, or a caller that needs the version.
pub(crate) fn check(leader: &Leader, key: &Key, responder: Responder) -> Result<(), Broken> {
    if leader.is_version_imminent()? {
        Reply::retry("the version of a new store is rising").send(responder);
        return Ok(());
    }
    let version = leader.term.version()?;
    let mut state = leader.state();
    let full = report(leader, &mut state, key)?;
    if state.mailboxes.activity(key).is_none() {
        state.inboxes.forget_if_short(key);
    }
    leader.reply(&mut state, responder, Reply::done(&(full, version)));
    Ok(())
}

fn report(leader: &Leader, state: &mut State, key: &Key) -> Result<Option<FullInbox>, Broken> {
    let limit = leader.node.kind(key.kind()).map_or(kind::INBOX, |kind| kind.options().inbox);
    if !is_full(leader, state, key, limit)? {
        return Ok(None);
    }
    let mut waits_for = Vec::new();
    if let Some((row, _)) = state.gate.first(message(key, 0), &rows::end_of(&scheduled(key)))? {
        waits_for = failing::trouble(leader, state, &row)?.waits_for;
    }
    Ok(Some(FullInbox { key: key.clone(), waits_for }))
}

const INBOX_BYTES_MAX: usize = 64 << 20;
const LONG_MESSAGES: usize = 256;
const LONG_BYTES: usize = 1 << 20;
const PAGE_ROWS: Limit = Limit::new("rows of a page of an inbox", 1_024, 1);
