//! The reminders and the inbox of one key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use shards::Broken;

use super::Leader;
use crate::error::Error;
use crate::rows::{self, Scheduled, Write};
use crate::schedule;
use crate::wire::encode;

pub(super) struct KeySchedule {
    leader: Arc<Leader>,
    key: Key,
    /// The due time of each reminder, read when first needed.
    reminders: Option<BTreeMap<String, u64>>,
    /// No message of the inbox lies before this row.
    inbox_from: Bytes,
    /// How many casts from outside are accepted before the inbox is counted again.
    room: usize,
    /// The two take turns, so that reminders which are always due do not starve the inbox.
    pub(super) is_inbox_first: bool,
}

impl KeySchedule {
    pub(super) fn new(leader: Arc<Leader>, key: Key) -> Self {
        Self {
            leader,
            inbox_from: rows::message(&key, 0),
            key,
            reminders: None,
            room: 0,
            is_inbox_first: false,
        }
    }

    /// A reminder or message that is due, with its row.
    pub(super) fn next_due(&mut self, until_ms: u64) -> Result<Option<(Bytes, Scheduled)>, Broken> {
        let [first, second] = match self.is_inbox_first {
            true => [Self::due_message, Self::due_reminder],
            false => [Self::due_reminder, Self::due_message],
        };
        first(self, until_ms)?.map_or_else(|| second(self, until_ms), |due| Ok(Some(due)))
    }

    fn due_reminder(&mut self, until_ms: u64) -> Result<Option<(Bytes, Scheduled)>, Broken> {
        let earliest = self.reminders()?.iter().min_by_key(|(_, due_ms)| **due_ms);
        if let Some((name, _)) = earliest.filter(|(_, due_ms)| **due_ms <= until_ms) {
            let name = name.clone();
            let row = rows::reminder(&self.key, &name);
            let reminder = self.leader.state().gate.get(&row)?;
            return Ok(Some((row, self.leader.term.health.parsed(reminder)?)));
        }
        Ok(None)
    }

    /// Only the first of the inbox: a message that has failed holds up the later ones.
    fn due_message(&mut self, until_ms: u64) -> Result<Option<(Bytes, Scheduled)>, Broken> {
        let end = rows::end_of(&rows::scheduled(&self.key));
        let Some((row, value)) = self.leader.state().gate.first(self.inbox_from.clone(), &end)? else {
            return Ok(None);
        };
        self.inbox_from = row.clone();
        let message: Scheduled = self.leader.term.health.decode(&value)?;
        Ok((message.due_ms <= until_ms).then_some((row, message)))
    }

    /// Takes a place in the inbox for a cast from outside. False if `capacity` messages wait.
    pub(super) fn reserve(&mut self, capacity: usize) -> Result<bool, Broken> {
        if self.room == 0 {
            let (end, mut next) = (rows::end_of(&rows::scheduled(&self.key)), Some(self.inbox_from.clone()));
            self.room = capacity;
            while let Some(from) = next.filter(|_| self.room > 0) {
                let page = self.leader.state().gate.scan(&from, &end, self.room)?;
                (self.room, next) = (self.room.saturating_sub(page.rows.len()), page.next);
            }
        }
        let has_room = self.room > 0;
        self.room -= usize::from(has_room);
        Ok(has_room)
    }

    /// Adds the writes that delete the items whose last turn has failed. Returns their number, and the new due times.
    pub(super) fn plan_discard(&mut self, writes: &mut Vec<Write>) -> Result<(u64, DueTimes), Broken> {
        let mut items =
            Vec::from_iter(self.due_message(u64::MAX)?.map(|(row, message)| (None, row, message)));
        for name in self.reminders()?.keys().cloned().collect::<Vec<_>>() {
            let row = rows::reminder(&self.key, &name);
            let reminder = self.leader.state().gate.get(&row)?;
            items.push((Some(name), row, self.leader.term.health.parsed(reminder)?));
        }
        items.retain(|(_, _, item)| item.failures > 0);
        items.iter().for_each(|(_, row, item)| reschedule(writes, row.clone(), Some(item.due_ms), None));
        Ok((items.len() as u64, items.into_iter().filter_map(|(name, ..)| Some((name?, None))).collect()))
    }

    fn reminders(&mut self) -> Result<&mut BTreeMap<String, u64>, Broken> {
        if self.reminders.is_none() {
            let (health, prefix) = (&self.leader.term.health, rows::reminder(&self.key, ""));
            let (mut reminders, end, mut next) = (BTreeMap::new(), rows::end_of(&prefix), Some(prefix));
            while let Some(from) = next {
                let page = self.leader.state().gate.scan(&from, &end, 256)?;
                for (row, value) in page.rows {
                    let name = health.parsed(rows::parse_scheduled(&row).and_then(|(_, name)| name))?;
                    reminders.insert(name.to_owned(), health.decode::<Scheduled>(&value)?.due_ms);
                }
                next = page.next;
            }
            self.reminders = Some(reminders);
        }
        Ok(self.reminders.get_or_insert_default())
    }

    /// Adds the writes for the reminders that a turn changes, and for the item that it has handled. Returns the new due times.
    pub(super) fn plan(
        &mut self,
        mut wanted: BTreeMap<String, Option<Scheduled>>,
        is_stopped: bool,
        due: Option<&(Bytes, Scheduled)>,
        writes: &mut Vec<Write>,
    ) -> Result<Result<DueTimes, Error>, Broken> {
        for (name, new) in wanted.clone() {
            let Some(new) = new.filter(|new| new.repeat.is_some()) else { continue };
            let old = self.leader.state().gate.get::<Scheduled>(&rows::reminder(&self.key, &name))?;
            if old.is_some_and(|old| old.repeat == new.repeat && old.message == new.message) {
                wanted.remove(&name);
            }
        }
        match due.map(|(row, handled)| (row, rows::parse_scheduled(row), handled)) {
            Some((_, Some((_, Some(name))), handled)) if !wanted.contains_key(name) => {
                match next_run(handled) {
                    Ok(next) => drop(wanted.insert(name.to_owned(), next)),
                    Err(error) => return Ok(Err(error)),
                }
            }
            Some((row, Some((_, None)), handled)) => {
                reschedule(writes, row.clone(), Some(handled.due_ms), None);
            }
            _ => {}
        }
        if wanted.is_empty() && !is_stopped {
            return Ok(Ok(Vec::new()));
        }
        let key = self.key.clone();
        let current = self.reminders()?;
        if is_stopped {
            wanted = current.keys().map(|name| (name.clone(), None)).collect();
        }
        let mut count = current.len();
        for (name, new) in &wanted {
            let old_ms = current.get(name).copied();
            count = count + usize::from(new.is_some()) - usize::from(old_ms.is_some());
            reschedule(writes, rows::reminder(&key, name), old_ms, new.as_ref());
        }
        if count > REMINDERS_MAX {
            return Ok(Err(Error::rolled_back(format_args!("a key has at most {REMINDERS_MAX} reminders"))));
        }
        Ok(Ok(wanted.into_iter().map(|(name, new)| (name, new.map(|new| new.due_ms))).collect()))
    }

    /// Takes note of due times that were just submitted.
    pub(super) fn remember(&mut self, due_times: DueTimes) -> Result<(), Broken> {
        if let Some(earliest_ms) = due_times.iter().filter_map(|(_, due_ms)| *due_ms).min() {
            self.leader.expect_due(earliest_ms);
        }
        for (name, due_ms) in due_times {
            match due_ms {
                Some(due_ms) => self.reminders()?.insert(name, due_ms),
                None => self.reminders()?.remove(&name),
            };
        }
        Ok(())
    }

    /// Has a reminder or message that has failed retried later, without end.
    pub(super) fn postpone(&mut self, row: &Bytes, failed: Scheduled, error: &Error) -> Result<(), Broken> {
        let backoff = RETRY_MIN.saturating_mul(1 << failed.failures.min(16)).min(RETRY_MAX);
        let (old_ms, failures) = (failed.due_ms, failed.failures.saturating_add(1));
        let due_ms = schedule::now_ms().max(old_ms) + schedule::milliseconds(backoff);
        let last_error: String = error.to_string().chars().take(ERROR_CHARACTERS_MAX).collect();
        let name = rows::parse_scheduled(row).and_then(|(_, name)| name).map(str::to_owned);
        let retry = Scheduled { due_ms, failures, last_error: Some(last_error), ..failed };
        let mut writes = vec![(rows::failing(row), Some(Bytes::new()))];
        reschedule(&mut writes, row.clone(), Some(old_ms), Some(&retry));
        let mut state = self.leader.state();
        state.failing.record(row, &retry);
        self.leader.submit(&mut state, writes, []);
        drop(state);
        self.leader.expect_due(due_ms);
        self.remember(name.map(|name| (name, Some(due_ms))).into_iter().collect())
    }
}

/// By the name of a reminder; `None` if it was deleted.
type DueTimes = Vec<(String, Option<u64>)>;

fn next_run(handled: &Scheduled) -> Result<Option<Scheduled>, Error> {
    let Some(schedule) = &handled.repeat else { return Ok(None) };
    let next_ms = schedule.next(handled.due_ms, schedule::now_ms()).map_err(Error::rolled_back)?;
    let again = |due_ms| Scheduled {
        repeat: Some(schedule.clone()),
        ..Scheduled::once(due_ms, handled.message.clone())
    };
    Ok(next_ms.map(again))
}

/// Adds the writes that replace a reminder or message, and its place in the index.
fn reschedule(writes: &mut Vec<Write>, row: Bytes, old_ms: Option<u64>, new: Option<&Scheduled>) {
    writes.extend(old_ms.map(|old_ms| (rows::due(old_ms, &row), None)));
    writes.extend(new.map(|new| (rows::due(new.due_ms, &row), Some(Bytes::new()))));
    if old_ms.is_some() || new.is_some() {
        writes.push((row, new.map(encode)));
    }
}

const REMINDERS_MAX: usize = 256;
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(3_600);
const ERROR_CHARACTERS_MAX: usize = 300;
