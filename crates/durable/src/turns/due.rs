//! The turn of a reminder or a stored message that is due.

use netkernel::host::{self, LogSpan};
use shards::Broken;

use super::key::{Active, Loaded};
use super::turn::Cause;
use crate::books::items::{Failure, Item};
use crate::error::Error;
use crate::format::encoding;
use crate::format::rows::transactions::TurnRecord;
use crate::format::rows::turns::state;
use crate::format::wire::{Ask, Message};
use crate::messages::calls;
use crate::reminders::crashes::Verdict;
use crate::reminders::items::Wanted;
use crate::turns::naming;

impl Active {
    /// Gives one reminder or message its turn. Returns false if none is due.
    pub(super) async fn handle_due(&mut self, woken_ms: u64) -> Result<bool, Broken> {
        if self.leader.term.is_read_only {
            return Ok(false);
        }
        if self.leader.node.client.admission.holds_any() && self.leader.node.kind(self.key.kind()).is_err() {
            Box::pin(self.leader.node.client.admission.emptied()).await;
        }
        let woken_ms = woken_ms.max(self.woken_ms);
        // The clock may have gone back since the key was woken.
        let until_ms = if woken_ms > 0 { woken_ms.min(self.leader.term.clock.now().earliest_ms) } else { 0 };
        if until_ms < woken_ms {
            self.leader.state().timers.expect_due(until_ms);
        }
        self.woken_ms = until_ms;
        let is_early = |item: &Item| self.loaded.as_mut().is_some_and(|loaded| loaded.runs_early(item));
        let Some(item) = self.items.next_due(until_ms, is_early).await? else {
            self.watch.end();
            return Ok(false);
        };
        if calls::is_stale(&self.leader, &item) {
            return Box::pin(calls::withdraw_stale(&self.leader, &self.key, item.row)).await.map(|()| true);
        }
        // A node may lead before its program spawns the kind. That attempt runs no code, and so clears no suspicion.
        let is_stand_in = match self.leader.node.kind(self.key.kind()) {
            Ok(_) => false,
            Err(_) if self.leader.node.stand_in(self.key.kind()).is_some() => true,
            Err(error) => return self.fail(&item, Failure::Turn(error)).await.map(|()| true),
        };
        match self.watch.examine(&mut self.items, &item, until_ms).await? {
            Verdict::Later => return Ok(false),
            Verdict::Hold(item, crashes) => self.fail(&item, Failure::Crashes(crashes)).await?,
            Verdict::Run(alone) => {
                let log = self.log.clone();
                if item.scheduled.failures > 0 {
                    let attempt = item.scheduled.failures.saturating_add(1);
                    self.log = LogSpan::server(self.key.kind(), self.key.name(), Some(attempt));
                }
                self.run_item(&item, until_ms).await?;
                self.log = log;
                alone.into_iter().for_each(|alone| self.watch.finish(alone));
            }
        }
        // The program may spawn the kind at any time.
        if is_stand_in {
            self.unload(Vec::new());
        }
        Ok(true)
    }

    async fn run_item(&mut self, item: &Item, until_ms: u64) -> Result<(), Broken> {
        if encoding::is_droppable(&item.scheduled.message) && !Box::pin(self.has_state()).await? {
            host::reached("a message to a key without a state is dropped");
            return Box::pin(self.end_without_turn(item, Vec::new())).await;
        }
        let mut changed = None;
        if self.loaded.is_none() {
            if let Err(error) = self.load(item.scheduled.failures > 0).await? {
                return self.fail(item, Failure::Turn(error)).await;
            }
            // `init` may have cancelled it, or given it another message.
            changed =
                self.items.read(item.row.clone()).await?.filter(|item| item.scheduled.due_ms <= until_ms);
            if changed.is_none() {
                return Ok(());
            }
        }
        let item = changed.as_ref().unwrap_or(item);
        if let Some(ask) = Ask::of(item) {
            return Box::pin(self.run_ask(item, &ask)).await;
        }
        if self.may_share_turn(item) {
            return Box::pin(self.run_shared(item)).await;
        }
        match self.stage_item(item) {
            Ok(()) => self.turn(Cause::Due(item), None).await.map(drop),
            Err(error) => self.fail(item, Failure::Turn(error)).await,
        }
    }

    async fn has_state(&mut self) -> Result<bool, Broken> {
        let row = state(self.key.as_str());
        Ok(self.leader.read(|cached| cached.bytes(&row)).await?.is_some())
    }

    /// Takes a message out of the inbox, and sends these.
    pub(super) async fn end_without_turn(
        &mut self,
        item: &Item,
        messages: Vec<Message>,
    ) -> Result<(), Broken> {
        let mut record = TurnRecord { messages, ..TurnRecord::default() };
        self.items
            .plan_turn(Wanted::new(), false, Some(item), &mut record.items)
            .await?
            .expect("it sets no reminder");
        self.commit_record(record, None).await
    }

    pub(super) fn stage_item(&mut self, item: &Item) -> Result<(), Error> {
        let Loaded { kind, server, stored } = self.loaded.as_mut().expect("it is loaded");
        let message = naming::readable(&self.leader.node.system, &mut **server, &item.scheduled.message);
        if let Ok(message) = &message {
            kind.options().check_existence(&self.key, stored.row.is_some(), message)?;
        }
        server.effects().due_ms = item.name.as_ref().map(|_| item.scheduled.due_ms);
        message
            .and_then(|message| Ok(server.stage_cast(&message)?))
            .inspect_err(|_| server.effects().due_ms = None)
    }

    /// Postpones an item that gets no turn. The sender of a call decides itself whether to retry it.
    async fn fail(&mut self, item: &Item, failure: Failure) -> Result<(), Broken> {
        self.report(&failure.error());
        match Ask::of(item) {
            Some(ask) => Box::pin(self.reject_ask(item, &ask, failure.error())).await,
            None => Box::pin(self.items.postpone(item, failure)).await,
        }
    }
}
