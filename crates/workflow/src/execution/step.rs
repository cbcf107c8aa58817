//! What the code of a step gets.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, OnceLock};

use futures_util::future::select;
use tokio::sync::oneshot;

use crate::execution::Execution;
use crate::execution::activity::Activity;
use crate::execution::handover::{Piece, Record};
use crate::execution::report::Report;
use crate::format::failure::Failure;
use crate::format::journal::{Id, idempotency_key};
use crate::format::payload::Payload;
use crate::format::read_back::ReadBack;

/// One attempt of a [step](crate::Workflow::step).
pub struct Step {
    execution: Arc<Execution>,
    id: Id,
    attempt: u32,
    /// `None` for a transaction, and for an attempt that runs on another node.
    record: Option<Arc<Record>>,
    idempotency_key: OnceLock<String>,
    activity: Arc<Activity>,
}

impl Step {
    pub(crate) fn new(
        execution: &Arc<Execution>,
        id: &Id,
        attempt: u32,
        record: Option<Arc<Record>>,
    ) -> Self {
        Self {
            execution: Arc::clone(execution),
            id: id.clone(),
            attempt,
            activity: record.as_ref().map_or_default(|record| record.activity()),
            record,
            idempotency_key: OnceLock::new(),
        }
    }

    /// 32 hexadecimal digits that are the same for all attempts of this step, and differ for every other step of any run. Give them
    /// to an outside service, so that it can ignore a repetition.
    ///
    /// They stay when the run is restored from a backup. They change when a [resume](crate::Run::resume) repeats the step on purpose.
    #[must_use]
    pub fn idempotency_key(&self) -> &str {
        self.idempotency_key.get_or_init(|| idempotency_key(self.id.nonce(self.execution.nonce)))
    }

    /// Its number, from 1. An attempt that was lost in a crash does not count.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Appends a value to the run's [progress](crate::Run::progress), and waits for its commit. The log keeps the last 100,000.
    ///
    /// # Errors
    ///
    /// A permanent failure if the value is over 256 KiB, cannot be encoded, or would be [read as another variant](ReadBack).
    pub async fn emit<T: ReadBack + Sync + ?Sized>(&self, value: &T) -> Result<(), Failure> {
        self.append(Some(self.encode(value)?)).await
    }

    pub(crate) fn encode<T: ReadBack + ?Sized>(&self, value: &T) -> Result<Payload, Failure> {
        self.execution.definition.encode(value, self.execution.form).map_err(Failure::permanent)
    }

    /// Returns when this run's server or its successor has committed the piece.
    pub(crate) async fn append(&self, piece: Piece) -> Result<(), Failure> {
        let value = piece
            .as_ref()
            .map(|value| durable::Value::copy_of(value.as_bytes()).map(|decoded| (decoded, value.len())));
        let value = value.transpose().map_err(Failure::permanent)?;
        let (sender, turn) = oneshot::channel();
        let number = {
            // Under one lock, so that the pieces are numbered in the order in which they are stored.
            let shared = &mut *self.execution.lock();
            shared.report(&self.id, Report::Progress(value, sender));
            self.execution.flush(shared);
            self.record.as_ref().map(|record| (record, record.add_piece(piece)))
        };
        let stored = async {
            // The server drops the sender if the step has ended.
            if let Ok(committed) = turn.await
                && !committed.await
            {
                std::future::pending::<()>().await;
            }
        };
        match number {
            Some((record, number)) => {
                select(pin!(stored), pin!(record.claimed(number))).await;
                record.forget_pieces(number + 1);
            }
            None => stored.await,
        }
        Ok(())
    }

    pub(crate) fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    pub(crate) fn id(&self) -> &Id {
        &self.id
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Step").field("name", &self.id.name).field("attempt", &self.attempt).finish()
    }
}
