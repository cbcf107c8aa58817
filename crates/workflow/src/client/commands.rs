//! How a bulk command gets its id, and how it changes one run.

use std::ops::Range;
use std::time::Duration;

use durable::Registers;
use netkernel::host;

use crate::client::{Run, Workflows};
use crate::format::command::{Applied, Apply, CommandId, Unfinished, UnfinishedCommand};
use crate::format::error::Error;
use crate::format::filter::{Action, Filter};
use crate::format::journal::since_1970_ms;
use crate::format::wire::IfMatching;

/// The record of a command that its caller has not named, from its first change until its last page.
///
/// The same command finds it there after an interruption. Its times only have to overlap, because "the last two hours" have moved.
pub(super) struct Registration {
    registers: Registers<Unfinished>,
    key: String,
    times_ms: Range<u64>,
}

impl Registration {
    pub(super) fn of(kind: &Workflows<(), ()>, filter: &Filter, action: &Action) -> Self {
        let key = Unfinished::key(kind.name(), filter, action);
        Self { registers: kind.store.registers(Unfinished::REGISTERS), key, times_ms: filter.times_ms() }
    }

    /// The id of the unfinished command, or else a new one. A dry run records nothing.
    pub(super) async fn begin(&self, is_dry_run: bool) -> Result<u64, Error> {
        loop {
            let read = self.registers.read(&self.key).timeout(PATIENCE).await?;
            let version = read.version();
            let Unfinished(mut commands) = read.into_value().unwrap_or_default();
            if let Some(command) = commands.iter().find(|command| self.continues(command)) {
                return Ok(command.id);
            }
            let id = host::random();
            if is_dry_run {
                return Ok(id);
            }
            if commands.len() >= UNFINISHED_MAX {
                return Err(Error::invalid(
                    "too many such commands were interrupted: repeat those, or give this one an id",
                ));
            }
            commands.push(UnfinishedCommand {
                id,
                since_ms: self.times_ms.start,
                until_ms: self.times_ms.end,
                began_ms: since_1970_ms(host::time_of_day()),
            });
            if self.replace(version, commands).await? {
                return Ok(id);
            }
        }
    }

    /// From now on the same command is a new one. One that has found no run has no id.
    pub(super) async fn finish(&self, id: Option<u64>) -> Result<(), Error> {
        let is_this = |command: &UnfinishedCommand| id.map_or(self.continues(command), |id| command.id == id);
        loop {
            let read = self.registers.read(&self.key).timeout(PATIENCE).await?;
            let version = read.version();
            let Unfinished(mut commands) = read.into_value().unwrap_or_default();
            let place = commands.iter().position(|command| is_this(command) && self.covers(command));
            let Some(place) = place else { return Ok(()) };
            commands.remove(place);
            if self.replace(version, commands).await? {
                return Ok(());
            }
        }
    }

    fn continues(&self, command: &UnfinishedCommand) -> bool {
        command.since_ms < self.times_ms.end && self.times_ms.start < command.until_ms
    }

    /// A narrower command leaves a part of the interrupted one undone. A start that has only moved with the clock is not narrower.
    fn covers(&self, command: &UnfinishedCommand) -> bool {
        let elapsed_ms = since_1970_ms(host::time_of_day()).saturating_sub(command.began_ms);
        let moved_ms = self.times_ms.start.saturating_sub(command.since_ms);
        moved_ms <= elapsed_ms + CONFIRMATION_MS && self.times_ms.end >= command.until_ms
    }

    /// Returns false if another command has changed the register.
    async fn replace(
        &self,
        version: durable::Version,
        commands: Vec<UnfinishedCommand>,
    ) -> Result<bool, Error> {
        let write = match commands.is_empty() {
            true => self.registers.remove(&self.key),
            false => self.registers.set(&self.key, Unfinished(commands)),
        };
        match write.if_version(version).timeout(PATIENCE).await {
            Ok(_) => Ok(true),
            Err(durable::Error::Conflict { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl Run<(), ()> {
    /// Changes the run if it matches, unless this command has changed it before.
    ///
    /// The id is also the call's idempotency key, whose receipt is kept for a day.
    pub(super) async fn apply_once(
        &self,
        filter: &Filter,
        action: &Action,
        command: CommandId,
    ) -> Result<Applied, Error> {
        let apply = Apply { filter: filter.clone(), action: action.clone(), command, nonce: host::random() };
        let call = self.address().call(apply).idempotency_key(command.idempotency_key());
        match call.timeout(PATIENCE).await {
            Err(durable::Error::IdempotencyKeyReused) => Ok(Applied::AlreadyChanged),
            applied => applied?,
        }
    }

    /// Changes the run if it matches. It records no id, so it is only for a deletion.
    pub(super) async fn apply(&self, filter: &Filter, action: &Action) -> Result<Applied, Error> {
        let call = self.address().call(IfMatching { filter: filter.clone(), action: action.clone() });
        Ok(if call.timeout(PATIENCE).await?? == Some(true) { Applied::Changed } else { Applied::Unchanged })
    }
}

/// It outlasts a change of leader.
const PATIENCE: Duration = Duration::from_secs(20);
/// A command begins a while after its times were computed. If it took longer, its record may stay, and its runs are skipped.
const CONFIRMATION_MS: u64 = 60_000;
/// Of commands that differ only in their times.
const UNFINISHED_MAX: usize = 1_000;
