//! The reminders and the inbox of one key, as its task sees them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use shards::{Broken, encode};

use super::standby::ROLLBACK_PAUSE_MS;
use crate::books::items::{self, Failure, Item};
use crate::books::{Cached, Release};
use crate::error::Error;
use crate::format::rows::reminders::{
    NEVER_MS, SET_ASIDE, STANDBY_MS, Scheduled, failing as failing_row, message, parse_scheduled, reminder,
    reschedule, scheduled,
};
use crate::format::rows::transactions::Plan;
use crate::format::rows::{self, Write};
use crate::kind::Retry;
use crate::leader::mailbox::Advance;
use crate::leader::{Leader, State};
use crate::messages::inbox;
use crate::schedule;

pub(crate) struct Items {
    leader: Arc<Leader>,
    key: Key,
    /// The due time of each reminder, read when first needed.
    reminders: Option<BTreeMap<String, u64>>,
    /// No message of the inbox lies before this row.
    inbox_from: Bytes,
    /// The rows of the casts from outside that this task has stored, and that have not had their turn.
    casts: VecDeque<Bytes>,
    /// The two take turns, so that reminders which are always due do not starve the inbox.
    is_inbox_first: bool,
    /// A turn of this task has tried to set a [standby](super::standby) reminder.
    may_stand_by: bool,
}

impl Plan {
    /// Deletes the messages that follow the one whose turn this is.
    pub(crate) fn share_turn(&mut self, messages: Vec<Item>) {
        for Item { row, scheduled, .. } in messages {
            self.shared.push(scheduled.message.body.len());
            self.write(row, None, Some(scheduled.due_ms), None);
        }
    }

    /// Replaces or deletes an item.
    fn change(&mut self, item: &Item, new: Option<&Scheduled>) {
        if item.name.is_none() && new.is_none() {
            self.dequeued = Some(item.scheduled.message.body.len());
        }
        self.write(item.row.clone(), item.name.clone(), Some(item.scheduled.due_ms), new);
    }

    /// A later reminder of its name starts without its history.
    fn clear_trouble(&mut self, item: &Item) {
        self.writes.extend((item.scheduled.failures > 0).then(|| (failing_row(&item.row), None)));
    }

    fn write(&mut self, row: Bytes, name: Option<String>, old_ms: Option<u64>, new: Option<&Scheduled>) {
        let due_ms = new.map(|new| new.due_ms);
        reschedule(&mut self.writes, row, old_ms, new);
        self.due_times.extend(name.map(|name| (name, due_ms)));
        self.earliest_ms = self.earliest_ms.into_iter().chain(due_ms).min();
        self.latest_set_ms = self.latest_set_ms.max(new.and_then(|new| new.set_ms));
    }
}

impl Items {
    pub(crate) fn new(leader: Arc<Leader>, key: Key) -> Self {
        let (inbox_from, casts) = (message(&key, 0), VecDeque::new());
        Self { leader, key, reminders: None, inbox_from, casts, is_inbox_first: false, may_stand_by: false }
    }

    /// An item that is due and committed. One that is not committed yet wakes the key again.
    ///
    /// A reminder's side effects must follow its commit. And if an item ended the process before it was stored, its sender would
    /// bring it to every new leader. A cast from outside runs at once, so that its sender's next call sees its effect. So does a
    /// message that [`is_early`](crate::seams::promises::PromisingKind::runs_early).
    pub(crate) async fn next_due(
        &mut self,
        until_ms: u64,
        mut is_early: impl FnMut(&Item) -> bool,
    ) -> Result<Option<Item>, Broken> {
        for is_inbox in [self.is_inbox_first, !self.is_inbox_first] {
            let first = if is_inbox {
                self.next_message(until_ms).await?
            } else {
                self.first_reminder(until_ms).await?
            };
            let Some(item) = first.filter(|item| item.scheduled.due_ms <= until_ms) else { continue };
            let wake = || Release::Wake(self.key.clone(), until_ms);
            let is_cast = self.casts.front() == Some(&item.row) && self.casts.pop_front().is_some();
            if is_cast || is_early(&item) || !self.leader.state().gate.await_row(&item.row, wake) {
                self.is_inbox_first = !is_inbox;
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// Some of the messages that follow the first of the inbox. They may not be committed.
    pub(crate) async fn following(&self, first: &Item, limit: usize) -> Result<Vec<Item>, Broken> {
        let from = rows::after(&first.row);
        // A cast from outside has a turn of its own.
        let until = self.casts.front().cloned().unwrap_or_else(|| rows::end_of(&scheduled(&self.key)));
        let page = self.leader.read(|cached| cached.scan(&from, &until, limit)).await?;
        let item = |(row, value): (Bytes, Bytes)| {
            Ok(Item {
                key: self.key.clone(),
                row,
                name: None,
                scheduled: self.leader.term.health.decode(&value)?,
            })
        };
        page.rows.into_iter().map(item).collect()
    }

    /// A turn has deleted the messages up to this row, so no read needs to pass them.
    pub(crate) fn skip_past(&mut self, row: &[u8]) {
        self.inbox_from = rows::after(row);
    }

    /// Whether the first message or the earliest reminder is due, and passes a test.
    pub(super) async fn any_due(
        &mut self,
        until_ms: u64,
        test: impl Fn(&Item) -> bool,
    ) -> Result<bool, Broken> {
        let first = [self.first_message().await?, self.first_reminder(until_ms).await?];
        Ok(first.iter().flatten().any(|item| item.scheduled.due_ms <= until_ms && test(item)))
    }

    async fn first_reminder(&mut self, until_ms: u64) -> Result<Option<Item>, Broken> {
        let earliest = self.reminders().await?.iter().min_by_key(|(_, due_ms)| **due_ms);
        let name = earliest.filter(|(_, due_ms)| **due_ms <= until_ms).map(|(name, _)| name.clone());
        let Some(name) = name else { return Ok(None) };
        self.leader.term.health.parsed(self.read(reminder(&self.key, &name)).await?).map(Some)
    }

    /// A message that has failed holds up the later ones. Calls pass it, as they do when they are not sent as messages.
    async fn next_message(&mut self, until_ms: u64) -> Result<Option<Item>, Broken> {
        let first = self.first_message().await?;
        let is_held_up = first.as_ref().is_some_and(|first| first.scheduled.due_ms > until_ms);
        if !is_held_up || self.leader.state().waiting_calls.first(&self.key).is_none() {
            return Ok(first);
        }
        Box::pin(self.first_call()).await
    }

    async fn first_call(&self) -> Result<Option<Item>, Broken> {
        inbox::count_all(&self.leader, &self.key).await?;
        let read = |state: &State, cached: &Cached<'_>| {
            let Some(row) = state.waiting_calls.first(&self.key) else { return Ok(None) };
            let item = |scheduled| Item { key: self.key.clone(), row: row.clone(), name: None, scheduled };
            Ok(cached.get(row)?.map(item))
        };
        Ok(self.leader.lock_with(read).await?.1)
    }

    async fn first_message(&mut self) -> Result<Option<Item>, Broken> {
        let end = rows::end_of(&scheduled(&self.key));
        let Some((row, value)) = self.leader.first(self.inbox_from.clone(), &end).await? else {
            return Ok(None);
        };
        self.inbox_from = row.clone();
        Ok(Some(Item {
            key: self.key.clone(),
            row,
            name: None,
            scheduled: self.leader.term.health.decode(&value)?,
        }))
    }

    pub(crate) async fn read(&self, row: Bytes) -> Result<Option<Item>, Broken> {
        let Some(scheduled) = self.leader.get(&row).await? else { return Ok(None) };
        let (key, name) = self.leader.term.health.parsed(parse_scheduled(&row))?;
        Ok(Some(Item { key, name: name.map(str::to_owned), row, scheduled }))
    }

    async fn reminders(&mut self) -> Result<&BTreeMap<String, u64>, Broken> {
        if self.reminders.is_none() {
            let (health, prefix) = (&self.leader.term.health, reminder(&self.key, ""));
            let (mut reminders, end, mut next) = (BTreeMap::new(), rows::end_of(&prefix), Some(prefix));
            while let Some(from) = next {
                let page = self.leader.read(|cached| cached.scan(&from, &end, 256)).await?;
                for (row, value) in page.rows {
                    let name = health.parsed(parse_scheduled(&row).and_then(|(_, name)| name))?;
                    reminders.insert(name.to_owned(), health.decode::<Scheduled>(&value)?.due_ms);
                }
                next = page.next;
            }
            self.reminders = Some(reminders);
        }
        Ok(self.reminders.get_or_insert_default())
    }

    /// Adds the writes that put a cast from outside at the end of the inbox.
    pub(crate) fn store_cast(&mut self, state: &mut State, writes: &mut Vec<Write>, cast: Tagged) {
        self.casts.push_back(state.inboxes.enqueue(&state.gate, writes, &self.key, cast));
    }

    /// Keeps `init` from postponing reminders. It runs whenever the key is loaded, also for a reminder that is due.
    pub(crate) async fn protect_from_init(&self, wanted: &mut Wanted, plan: &mut Plan) -> Result<(), Broken> {
        for (name, new) in wanted.clone() {
            let (Some(new), Some(Item { row, scheduled: old, .. })) =
                (new, self.read(reminder(&self.key, &name)).await?)
            else {
                continue;
            };
            let is_due = old.failures > 0 || old.due_ms <= self.leader.term.clock.now().latest_ms;
            let is_repeating = old.repeat.is_some() || new.repeat.is_some();
            if is_due || (is_repeating && old.repeat == new.repeat) {
                wanted.remove(&name);
                if is_repeating && !new.repeats_as(&old) {
                    plan.writes.push((
                        row,
                        Some(encode(&Scheduled { repeat: new.repeat, message: new.message, ..old })),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Plans the reminders that a turn changes, and the end of the item that it has handled.
    pub(crate) async fn plan_turn(
        &mut self,
        mut wanted: Wanted,
        is_stopped: bool,
        handled: Option<&Item>,
        plan: &mut Plan,
    ) -> Result<Result<(), Error>, Broken> {
        for (name, new) in wanted.clone() {
            let Some(new) = new.filter(|new| new.repeat.is_some()) else { continue };
            let old = self.leader.get::<Scheduled>(&reminder(&self.key, &name)).await?;
            if old.is_some_and(|old| new.repeats_as(&old)) {
                wanted.remove(&name);
            }
        }
        handled.into_iter().for_each(|item| plan.clear_trouble(item));
        match handled {
            Some(item @ Item { name: None, .. }) => plan.change(item, None),
            Some(Item { name: Some(name), scheduled, .. }) if !wanted.contains_key(name) => {
                match self.next_run(scheduled) {
                    Ok(next) => drop(wanted.insert(name.clone(), next)),
                    Err(error) => return Ok(Err(error)),
                }
            }
            _ => {}
        }
        if wanted.is_empty() && !is_stopped {
            return Ok(Ok(()));
        }
        let (key, is_own) = (self.key.clone(), |name: &String| !name.starts_with(SET_ASIDE));
        let current = self.reminders().await?;
        if is_stopped {
            wanted.values_mut().for_each(|new| *new = None);
            wanted.extend(current.keys().filter(|name| is_own(name)).map(|name| (name.clone(), None)));
        }
        let kept = current.keys().filter(|name| is_own(name) && !wanted.contains_key(*name)).count();
        if kept + wanted.values().flatten().count() > REMINDERS_MAX {
            return Ok(Err(Error::rolled_back(format_args!("a key has at most {REMINDERS_MAX} reminders"))));
        }
        for (name, new) in wanted {
            let (row, old_ms) = (reminder(&key, &name), current.get(&name).copied());
            plan.write(row, Some(name), old_ms, new.as_ref());
        }
        self.may_stand_by |= plan.standby_names().next().is_some();
        Ok(Ok(()))
    }

    fn next_run(&self, handled: &Scheduled) -> Result<Option<Scheduled>, Error> {
        let Some(schedule) = &handled.repeat else { return Ok(None) };
        let now_ms = self.leader.term.clock.now().latest_ms;
        let next_ms = schedule.next(handled.due_ms, now_ms).map_err(Error::rolled_back)?;
        Ok(next_ms.map(|due_ms| Scheduled {
            repeat: Some(schedule.clone()),
            // The clock may have gone back during the turn.
            set_ms: Some(now_ms.max(handled.due_ms)),
            ..Scheduled::once(due_ms, handled.message.clone())
        }))
    }

    /// Plans to delete the items whose last turn has failed. Returns their number too.
    pub(crate) async fn plan_discard(&mut self) -> Result<(Plan, u64), Broken> {
        let (mut items, mut plan) = (Vec::from_iter(self.first_message().await?), Plan::default());
        for name in self.reminders().await?.clone().into_keys() {
            items.push(self.leader.term.health.parsed(self.read(reminder(&self.key, &name)).await?)?);
        }
        items.retain(|item| item.scheduled.failures > 0);
        for item in &items {
            plan.change(item, None);
            plan.clear_trouble(item);
        }
        Ok((plan, items.len() as u64))
    }

    pub(crate) async fn has_messages(&mut self) -> Result<bool, Broken> {
        Ok(self.first_message().await?.is_some())
    }

    /// Plans to delete all reminders, and the messages that are set aside.
    pub(crate) async fn plan_deletion(&mut self) -> Result<Plan, Broken> {
        let mut plan = Plan::default();
        for name in self.reminders().await?.clone().into_keys() {
            let item = self.leader.term.health.parsed(self.read(reminder(&self.key, &name)).await?)?;
            plan.change(&item, None);
            plan.clear_trouble(&item);
        }
        Ok(plan)
    }

    /// Updates what the leader derives from the items, and returns the plan's writes. Submit them under the same lock.
    pub(crate) fn apply(&mut self, state: &mut State, plan: Plan) -> Vec<Write> {
        self.remember(&plan);
        plan.apply(state, &self.key)
    }

    /// Updates the due times that this task keeps, for a plan that is being applied.
    pub(crate) fn remember(&mut self, plan: &Plan) {
        let Some(reminders) = &mut self.reminders else { return };
        for (name, due_ms) in &plan.due_times {
            match due_ms {
                Some(due_ms) => reminders.insert(name.clone(), *due_ms),
                None => reminders.remove(name),
            };
        }
    }

    /// A transaction may have changed them.
    pub(crate) fn forget_reminders(&mut self) {
        self.reminders = None;
    }

    /// Has an item that has failed retried later, or sets it aside.
    pub(crate) async fn postpone(&mut self, item: &Item, failure: Failure) -> Result<(), Broken> {
        let (leader, old) = (Arc::clone(&self.leader), &item.scheduled);
        let retry =
            leader.node.kind(self.key.kind()).map_or_else(|_| Retry::default(), |kind| kind.options().retry);
        let (failures, now_ms) = (old.failures.saturating_add(1), leader.term.clock.now().latest_ms);
        let mut new = Scheduled {
            due_ms: now_ms.saturating_add(schedule::milliseconds(failure.pause(retry, failures))),
            set_ms: Some(now_ms),
            failures,
            last_error: Some(failure.text()),
            ..old.clone()
        };
        let is_given_up = failure.awaits_operator() || (retry.sets_aside(failures) && failure.is_own_fault());
        let is_set_aside = is_given_up && self.can_set_aside(item).await?;
        let (mut state, before) =
            leader.lock_with(|_, cached| items::trouble(&leader.term, cached, &item.row)).await?;
        let (mut plan, mut row) = (Plan::default(), item.row.clone());
        if is_set_aside {
            (new.due_ms, new.set_ms) = (NEVER_MS, None);
        }
        if is_set_aside && item.name.is_none() {
            // The number keeps them in order.
            let name = format!("{SET_ASIDE}{:020}", state.gate.next_number());
            row = reminder(&self.key, &name);
            plan.change(item, None);
            plan.write(row.clone(), Some(name), None, Some(&new));
        } else {
            plan.change(item, Some(&new));
        }
        state.failing.forget(&plan.writes);
        state.failing.record(&row, &new);
        let trouble = failure.into_trouble(before);
        let mut writes = self.apply(&mut state, plan);
        writes.push((failing_row(&row), Some(encode(&trouble))));
        leader.submit(&mut state, writes, []);
        Ok(())
    }

    async fn can_set_aside(&mut self, item: &Item) -> Result<bool, Broken> {
        if item.name.is_some() {
            return Ok(item.scheduled.repeat.is_none());
        }
        Ok(self.reminders().await?.keys().filter(|name| name.starts_with(SET_ASIDE)).count() < SET_ASIDE_MAX)
    }

    /// Whether a reminder waits for the loss of the server. If the server is lost, it makes them due instead.
    pub(crate) async fn watch_server(&mut self, is_loaded: bool) -> Result<bool, Broken> {
        if !self.may_stand_by {
            return Ok(false);
        }
        let reminders = self.reminders().await?;
        if is_loaded {
            return Ok(reminders.values().any(|due_ms| *due_ms == STANDBY_MS));
        }
        let mut standing = reminders.clone();
        standing.retain(|_, due_ms| *due_ms == STANDBY_MS);
        for name in standing.into_keys() {
            let to_ms = self.leader.term.clock.now().earliest_ms + ROLLBACK_PAUSE_MS;
            self.advance(reminder(&self.key, &name), Advance { from_ms: STANDBY_MS, to_ms }).await?;
        }
        Ok(false)
    }

    /// Moves an item to an earlier time.
    pub(crate) async fn advance(
        &mut self,
        row: Bytes,
        Advance { from_ms, to_ms }: Advance,
    ) -> Result<(), Broken> {
        let is_current = |item: &Item| item.scheduled.due_ms == from_ms && to_ms < from_ms;
        let Some(item) = self.read(row).await?.filter(is_current) else { return Ok(()) };
        let (leader, mut plan) = (Arc::clone(&self.leader), Plan::default());
        plan.change(&item, Some(&Scheduled { due_ms: to_ms, set_ms: Some(to_ms), ..item.scheduled.clone() }));
        let mut state = leader.state();
        let writes = self.apply(&mut state, plan);
        leader.submit(&mut state, writes, []);
        Ok(())
    }
}

/// By name, the reminders that a turn sets, or cancels with `None`.
pub(crate) type Wanted = BTreeMap<String, Option<Scheduled>>;

const REMINDERS_MAX: usize = 256;
const SET_ASIDE_MAX: usize = 256;
