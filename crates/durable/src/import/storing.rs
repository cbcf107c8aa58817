//! Commits the rows of an import, each at most once.
//!
//! A new key without rows is written at once, as an expired one is deleted: it has no task that could know its state. Any other row
//! goes through its key's mailbox, as a put-back or a call. An insertion is repeatable by itself, and the others leave a receipt.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use genserver::{JsonFailure, JsonRequest, Tagged};
use keyed::Key;
use netkernel::input::quote::shortened;
use netkernel::{Responder, host};
use shards::encode;

use super::reading::Imported;
use super::{ImportRow, Outcome, Rejection, Stop};
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::refusals::Refusals;
use crate::format::rows::transactions::{StateFate, TurnRecord};
use crate::format::rows::{self, Expiring, turns};
use crate::format::wire::{Call, Identity, PutBack, Reply, tagged};
use crate::kind::AnyKind;
use crate::leader::mailbox::{self, Job};
use crate::leader::{Cached, Leader, State};
use crate::schedule;

/// Where a batch is executed.
pub(super) struct Shard<'a> {
    pub(super) leader: &'a Arc<Leader>,
    pub(super) kind: &'a dyn AnyKind,
    pub(super) responder: &'a Responder,
}

impl Shard<'_> {
    pub(super) async fn store_all(
        &self,
        keys: &[Key],
        rows: &[ImportRow],
        states: Vec<Result<Imported, Rejection>>,
        replaces: bool,
    ) -> Result<Vec<Outcome>, Stop> {
        if !self.leader.term.health.has_room(self.leader.term.shard) {
            return Err(Error::disk_full().into());
        }
        let mut read = Vec::from_iter(keys.iter().map(|key| turns::state(key.as_str())));
        if !self.kind.indexes().is_empty() {
            read.extend(keys.iter().map(rows::indexes::of_key));
        }
        self.leader.prefetch(read).await?;
        let (mut outcomes, mut put_backs) = (Vec::with_capacity(keys.len()), Vec::new());
        for (place, state) in states.into_iter().enumerate() {
            let (key, row) = (&keys[place], &rows[place]);
            let outcome = match &state {
                Err(rejection) => Some(Outcome::Rejected(rejection.clone())),
                Ok(state) if replaces || state.has_rows || row.is_partial => None,
                Ok(state) => self.insert(key, state).await?,
            };
            if let (None, Ok(state)) = (&outcome, state) {
                put_backs.push(async move {
                    Ok::<_, Stop>((place, self.put_back(key, row, state, replaces).await?))
                });
            }
            outcomes.push(outcome.unwrap_or(Outcome::Stored));
        }
        let mut put_backs = stream::iter(put_backs).buffer_unordered(STATES_AT_ONCE);
        while let Some((place, outcome)) = put_backs.try_next().await? {
            outcomes[place] = outcome;
        }
        Ok(outcomes)
    }

    /// `None` if the key has a task or a prepared turn, which may be creating its state.
    async fn insert(&self, key: &Key, imported: &Imported) -> Result<Option<Outcome>, Stop> {
        let (leader, row) = (self.leader, turns::state(key.as_str()));
        tokio::task::coop::consume_budget().await;
        leader.room().await;
        let mut record = TurnRecord::default();
        let life_ms = self.kind.options().delete_after.map(schedule::milliseconds);
        let expires_ms = life_ms.map(|life_ms| leader.state().gate.time_ms().saturating_add(life_ms / 8));
        if let Some((used_ms, life_ms)) = expires_ms.zip(life_ms) {
            record.writes.push((rows::expiry(used_ms.saturating_add(life_ms), &row), Some(Bytes::new())));
        }
        record.writes.push((row.clone(), Some(encode(&Expiring { expires_ms, value: &imported.state }))));
        record.fate = StateFate::Written {
            is_new: true,
            version: self.kind.version(),
            indexed: imported.indexed.clone(),
        };
        let read = |state: &State, cached: &Cached<'_>| {
            Ok((cached.bytes(&row)?.is_some(), record.read_replaced(state, cached, key)?))
        };
        let (mut state, (exists, replaced)) = leader.lock_with(read).await?;
        let state = &mut *state;
        if state.mailboxes.activity(key).is_some() || state.locks.contains(key) {
            return Ok(None);
        }
        if exists {
            return Ok(Some(Outcome::Kept));
        }
        let (mut writes, mut releases) = (Vec::new(), Vec::new());
        record.plan_admitted(leader, state, (key, &replaced)).apply(
            leader,
            state,
            (&mut writes, &mut releases),
        );
        leader.submit(state, writes, releases);
        Ok(Some(Outcome::Stored))
    }

    async fn put_back(
        &self,
        key: &Key,
        row: &ImportRow,
        state: Imported,
        replaces: bool,
    ) -> Result<Outcome, Stop> {
        let identity = match replaces && !row.is_partial {
            true if self.was_applied(key, row).await? => return Ok(Outcome::Repeated),
            true => Identity::Named(row.id.clone()),
            false => Identity::Slot { slot: (host::random(), host::random()), number: 1, is_retry: false },
        };
        let step = PutBack {
            staging: row.staging,
            ids: (1..=row.ids.into()).collect(),
            rows: state.elements,
            state: (!row.is_partial).then_some(state.state),
        };
        let step = tagged(&step);
        let message = Tagged { body: ordered::joined(&step.body, &encode(&!replaces)), ..step };
        Ok(match self.send(Call { key: key.clone(), message, is_cast: false, identity }).await? {
            Ok(reply) if row.is_partial => {
                Outcome::Staged(postcard::from_bytes(&reply).map_err(|_| Error::UnreadableReply)?)
            }
            Ok(_) => Outcome::Stored,
            Err(Error::Conflict { .. }) => Outcome::Kept,
            Err(error) => outcome_of(error),
        })
    }

    pub(super) async fn call_all(
        &self,
        keys: &[Key],
        rows: &[ImportRow],
        messages: Vec<Result<JsonRequest, Rejection>>,
        is_cast: bool,
    ) -> Result<Vec<Outcome>, Stop> {
        let receipts = keys.iter().zip(rows).map(|(key, row)| turns::named_receipt(key, &row.id));
        self.leader.prefetch(receipts.collect()).await?;
        let (mut of_keys, mut first, messages) = (Vec::new(), 0, &messages);
        for same in keys.chunk_by(|one, next| one == next) {
            let places = first..first + same.len();
            first = places.end;
            of_keys.push(async move {
                let mut outcomes = Vec::new();
                for place in places {
                    outcomes.push(match &messages[place] {
                        Ok(request) => self.call(&keys[place], &rows[place], request, is_cast).await?,
                        Err(rejection) => Outcome::Rejected(rejection.clone()),
                    });
                }
                Ok::<_, Stop>(outcomes)
            });
        }
        stream::iter(of_keys).buffered(CALLS_AT_ONCE).try_concat().await
    }

    async fn call(
        &self,
        key: &Key,
        row: &ImportRow,
        request: &JsonRequest,
        is_cast: bool,
    ) -> Result<Outcome, Stop> {
        // It is sent anyway, because its receipt may have a refusal.
        let applied = if self.was_applied(key, row).await? { Outcome::Repeated } else { Outcome::Stored };
        let identity = Identity::Named(row.id.clone());
        Ok(match self.send(Call { key: key.clone(), message: tagged(request), is_cast, identity }).await? {
            Ok(reply) if !is_cast && Refusals::Json.include(&reply) => {
                match postcard::from_bytes::<Result<String, JsonFailure>>(&reply) {
                    Ok(Ok(json)) => rejected(&format!("`{}` has returned {json}", request.tag)),
                    Ok(Err(JsonFailure::Reply { .. })) | Err(_) => applied,
                    Ok(Err(failure)) => rejected(&failure.to_string()),
                }
            }
            Ok(_) | Err(Error::NoReply | Error::UnreadableReply) => applied,
            Err(error) => outcome_of(error),
        })
    }

    async fn was_applied(&self, key: &Key, row: &ImportRow) -> Result<bool, Stop> {
        if !(1..=ID_BYTES_MAX).contains(&row.id.len()) {
            return Err(Error::invalid("the id of a row is malformed").into());
        }
        let receipt = turns::named_receipt(key, &row.id);
        Ok(self.leader.read(|cached| Ok(cached.bytes(&receipt)?.is_some())).await?)
    }

    /// Passes a call to its key's task. The inner error is about this call alone.
    async fn send(&self, call: Call) -> Result<Result<Bytes, Error>, Stop> {
        let admit = |responder| mailbox::admit(self.leader, Job::new(call, &[], responder));
        let reply = netkernel::Call::local(self.responder.remaining(), admit).await;
        match reply.ok().and_then(|reply| postcard::from_bytes(&reply).ok()) {
            Some(Reply::Done(reply)) => Ok(Ok(reply)),
            Some(Reply::Retry { cause, .. } | Reply::Failed(cause @ Error::Overloaded)) => {
                Err(Stop::Retry(cause))
            }
            Some(Reply::Failed(error @ (Error::Unavailable { .. } | Error::Unknown { .. }))) => {
                Err(error.into())
            }
            Some(Reply::Failed(error)) => Ok(Err(error)),
            None => Err(Stop::Retry(Error::unavailable("a key has not answered in time"))),
        }
    }
}

fn outcome_of(error: Error) -> Outcome {
    match error {
        // An id follows from its row. So this is the same row, with other staged rows or under another build.
        Error::IdempotencyKeyReused => Outcome::Repeated,
        Error::Invalid { reason } => rejected(&reason),
        error => rejected(&error.to_string()),
    }
}

fn rejected(reason: &str) -> Outcome {
    Outcome::Rejected(shortened(reason).into())
}

/// They run no handler, and share the entries of the log.
const STATES_AT_ONCE: usize = 256;
/// Few enough that the program's own calls do not wait long behind them.
const CALLS_AT_ONCE: usize = 64;
/// As any idempotency key.
const ID_BYTES_MAX: usize = 255;
