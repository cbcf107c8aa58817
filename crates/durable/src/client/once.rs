//! Calls and transactions, which take effect at most once: a leader recognises their retries by a slot or an idempotency key.

use std::future::pending;
use std::pin::pin;

use bytes::Bytes;
use genserver::signature::Signatures;
use genserver::{Callers, Tagged, trace};
use keyed::Key;
use netkernel::{Executed, host};
use shards::{Failed, KeyHash};
use tokio::time::Instant;

use super::calls::Parts;
use super::transaction::lock_order;
use super::{Client, DeclaredTag, barrier};
use crate::error::Error;
use crate::format::registers::{KIND_PREFIX, without_keep, without_names};
use crate::format::rows::turns::SlotCall;
use crate::format::wire::{Call, Identity, Operation, Part, TURN_BYTES_MAX};
use crate::sync::locked;

/// A message to a key.
pub(crate) struct Request {
    pub(crate) key: Key,
    pub(crate) message: Tagged,
    pub(crate) signatures: Signatures,
    /// As in [`DurableCall`](super::call::DurableCall).
    pub(crate) older: Option<Box<(Tagged, Signatures)>>,
    pub(crate) is_cast: bool,
    pub(crate) idempotency_key: Option<String>,
    pub(crate) callers: Callers,
    pub(crate) declared: DeclaredTag,
    pub(crate) is_read: bool,
}

/// The slot of one call. It is free again when the call ends in any way.
struct Slot<'a> {
    client: &'a Client,
    id: (u64, u64),
    number: u64,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        locked(&self.client.slots).push((self.id, self.number));
    }
}

impl Client {
    /// Sends a message to a key, so that it takes effect at most once.
    pub(crate) async fn call(&self, request: Request, deadline: Instant) -> Result<Bytes, Error> {
        let operation = if request.is_cast { "cast" } else { "call" };
        self.operations.measure(operation, Error::name, pin!(self.call_once(request, deadline))).await
    }

    async fn call_once(&self, request: Request, deadline: Instant) -> Result<Bytes, Error> {
        let Request {
            key,
            mut message,
            mut signatures,
            older,
            is_cast,
            idempotency_key,
            callers,
            declared,
            is_read,
        } = request;
        self.check_registers(&key, deadline).await?;
        let mut older = older.or_else(|| Some(Box::new((without_names(&message)?, signatures.clone()))));
        loop {
            let bytes = without_keep(&message).as_ref().unwrap_or(&message).body.len();
            if bytes > TURN_BYTES_MAX {
                return Err(Error::TooLarge { bytes, max: TURN_BYTES_MAX });
            }
            let operation = |identity| {
                Operation::Call(Call { key: key.clone(), message: message.clone(), is_cast, identity })
            };
            let (identity, declared) = ((idempotency_key.as_deref(), &callers, is_read), [declared]);
            let types = (&declared[..], std::slice::from_ref(&signatures));
            let sent = trace::capture().run(self.send_once(&key, operation, identity, types, deadline)).await;
            match older.take() {
                Some(older) if sent == Err(Error::IdempotencyKeyReused) => (message, signatures) = *older,
                _ => return sent,
            }
        }
    }

    /// Like [`call`](Self::call), for a message of this crate that carries stored values. With their field names they may be over
    /// the limit of a call.
    pub(crate) async fn repair(&self, key: &Key, message: Tagged) -> Result<Bytes, Error> {
        let call = |identity| Call { key: key.clone(), message: message.clone(), is_cast: false, identity };
        let operation = |identity| Operation::Call(call(identity));
        self.send_once(
            key,
            operation,
            (None, &Callers::default(), false),
            (&[None], &[]),
            self.deadline(None),
        )
        .await
    }

    /// Sends a transaction to its home, so that it takes effect at most once.
    pub(crate) async fn transact(
        &self,
        Parts { mut parts, declared, signatures, .. }: Parts,
        idempotency_key: Option<String>,
        callers: Callers,
        deadline: Instant,
    ) -> Result<Bytes, Error> {
        let last = &parts[*lock_order(&parts)?.last().expect("it has a call")].key.clone();
        for part in &parts {
            self.check_registers(&part.key, deadline).await?;
        }
        if parts.iter().any(|part| without_names(&part.message).is_some())
            && parts.iter().map(|part| part.message.body.len()).sum::<usize>() > TURN_BYTES_MAX / 2
        {
            parts = parts.iter().map(Part::with_keep_only).collect();
        }
        let operation = |identity| Operation::Transact { parts: parts.clone(), identity };
        let sent = self.send_once(
            last,
            operation,
            (idempotency_key.as_deref(), &callers, false),
            (&declared, &signatures),
            deadline,
        );
        let sent = async { trace::capture().run(sent).await };
        let sent = pin!(trace::span(trace::capture(), "transaction", last.as_str(), sent));
        self.operations.measure("transaction", Error::name, sent).await
    }

    /// Any leader serves registers, so only their caller can hold back a type that the store has not accepted.
    async fn check_registers(&self, key: &Key, deadline: Instant) -> Result<(), Error> {
        if key.kind().starts_with(KIND_PREFIX) {
            self.admission.check(key.kind(), deadline).await
        } else {
            Ok(())
        }
    }

    /// Sends an operation to the leader of a key, with the identity by which its retries are recognised.
    async fn send_once(
        &self,
        key: &Key,
        operation: impl Fn(Identity) -> Operation + Sync,
        (idempotency_key, callers, is_read): (Option<&str>, &Callers, bool),
        (declared, signatures): (&[DeclaredTag], &[Signatures]),
        deadline: Instant,
    ) -> Result<Bytes, Error> {
        if barrier::holds_back(key) {
            return pending().await;
        }
        self.check_confinement(key)?;
        if let Some(bytes) = idempotency_key.map(str::len).filter(|bytes| !(1..=255).contains(bytes)) {
            return Err(Error::invalid(format_args!(
                "an idempotency key of {bytes} bytes: expected 1 to 255"
            )));
        }
        let slot = self.slot();
        let in_slot = idempotency_key.map(|_| SlotCall { slot: slot.id, number: slot.number });
        let request = |is_retry| {
            let identity = match idempotency_key {
                Some(name) => Identity::Named(name.to_owned()),
                None => Identity::Slot { slot: slot.id, number: slot.number, is_retry },
            };
            operation(identity)
        };
        let sent = loop {
            let store = self.store(deadline).await?;
            let is_read = is_read || barrier::allows_only_reads(store.id);
            if is_read && request(false).is_change() {
                return Err(Error::awaited_change(key));
            }
            let operation = |is_retry| (request(is_retry), callers, declared, in_slot, signatures, is_read);
            match self
                .router
                .send_about(store.id, KeyHash::of(key.as_str()), &operation, deadline.into_std())
                .await
            {
                Err(Failed { is_unknown: false, .. }) if self.router.is_replaced(store.id) => {}
                sent => break sent,
            }
        };
        sent.map_err(|failed| match failed {
            Failed { error: Error::Unavailable { reason }, is_unknown: true } => Error::Unknown { reason },
            Failed { error, is_unknown: true } if error.executed() == Executed::No => {
                Error::Unknown { reason: format!("one attempt got no answer, and the retry failed: {error}") }
            }
            Failed { error, .. } => error,
        })
    }

    fn slot(&self) -> Slot<'_> {
        let (id, last) = locked(&self.slots).pop().unwrap_or_else(|| ((host::random(), host::random()), 0));
        Slot { client: self, id, number: last + 1 }
    }
}
