//! Commits the rows of an import, each at most once.
//!
//! A new key without rows is [inserted](super::inserting) at once. Any other row goes through its key's mailbox, as a put-back or a
//! call. Each leaves a receipt.

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use genserver::{JsonFailure, JsonRequest, Tagged};
use keyed::Key;
use netkernel::host;
use netkernel::input::quote::shortened;
use shards::encode;

use super::inserting::{Inserted, New};
use super::reading::Imported;
use super::{ImportRow, Outcome, Rejection, Shard, Stop};
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::refusals::Refusals;
use crate::format::rows::{self, turns};
use crate::format::wire::{Call, Identity, PutBack, Reply, tagged};
use crate::leader::mailbox::{self, Job};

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
        read.extend(keys.iter().zip(rows).map(|(key, row)| turns::named_receipt(key, &row.id)));
        if !self.kind.indexes().is_empty() {
            read.extend(keys.iter().map(rows::indexes::of_key));
        }
        self.leader.prefetch(read).await?;
        let mut outcomes = vec![Outcome::Stored; keys.len()];
        let (mut places, mut plain, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (place, state) in states.iter().enumerate() {
            let (key, row) = (&keys[place], &rows[place]);
            match state {
                Err(rejection) => outcomes[place] = Outcome::Rejected(rejection.clone()),
                Ok(state) if replaces || state.has_rows || row.is_partial => {
                    others.push((place, New { key, row, state }));
                }
                Ok(state) => {
                    places.push(place);
                    plain.push(New { key, row, state });
                }
            }
        }
        let inserted = self.insert_all(&plain).await?;
        for ((place, new), inserted) in places.into_iter().zip(plain).zip(inserted) {
            match inserted {
                Inserted::Now => {}
                Inserted::Before => outcomes[place] = Outcome::Repeated,
                Inserted::Exists => outcomes[place] = self.kept(new.key, new.row, new.state).await?,
                Inserted::Busy => others.push((place, new)),
            }
        }
        let mut put_backs = Vec::with_capacity(others.len());
        for (place, new) in others {
            put_backs.push(async move { Ok::<_, Stop>((place, self.put_back(new, replaces).await?)) });
        }
        let mut put_backs = stream::iter(put_backs).buffer_unordered(STATES_AT_ONCE);
        while let Some((place, outcome)) = put_backs.try_next().await? {
            outcomes[place] = outcome;
        }
        Ok(outcomes)
    }

    async fn put_back(&self, New { key, row, state }: New<'_>, replaces: bool) -> Result<Outcome, Stop> {
        let identity = match !row.is_partial && (replaces || !row.id.is_empty()) {
            true if self.was_applied(key, row).await? => return Ok(Outcome::Repeated),
            true => Identity::Named(row.id.clone()),
            false => Identity::Slot { slot: (host::random(), host::random()), number: 1, is_retry: false },
        };
        let step = PutBack {
            staging: row.staging,
            ids: (1..=row.ids.into()).collect(),
            rows: state.elements.iter().map(|one| (one.id, one.key.clone(), one.value.clone())).collect(),
            state: (!row.is_partial).then(|| state.state.clone()),
        };
        let step = tagged(&step);
        let message = Tagged { body: ordered::joined(&step.body, &encode(&!replaces)), ..step };
        Ok(match self.send(Call { key: key.clone(), message, is_cast: false, identity }).await? {
            Ok(reply) if row.is_partial => {
                Outcome::Staged(postcard::from_bytes(&reply).map_err(|_| Error::UnreadableReply)?)
            }
            Ok(_) => Outcome::Stored,
            Err(Error::Conflict { .. }) => self.kept(key, row, state).await?,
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

    pub(super) async fn was_applied(&self, key: &Key, row: &ImportRow) -> Result<bool, Stop> {
        if !(1..=ID_BYTES_MAX).contains(&row.id.len()) {
            return Err(Error::invalid("the id of a row is malformed").into());
        }
        let receipt = turns::named_receipt(key, &row.id);
        Ok(self.leader.read(|cached| Ok(cached.bytes(&receipt)?.is_some())).await?)
    }

    /// Passes a call to its key's task. The inner error is about this call alone.
    pub(super) async fn send(&self, call: Call) -> Result<Result<Bytes, Error>, Stop> {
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

pub(super) fn outcome_of(error: Error) -> Outcome {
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
pub(super) const STATES_AT_ONCE: usize = 256;
/// Few enough that the program's own calls do not wait long behind them.
const CALLS_AT_ONCE: usize = 64;
/// As any idempotency key.
const ID_BYTES_MAX: usize = 255;
