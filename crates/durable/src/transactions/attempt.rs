//! The steps of one attempt before its decision: it runs the turns in order, and has the other shards prepare theirs.

use std::pin::pin;

use bytes::Bytes;
use genserver::signature::Signatures;
use genserver::{Callers, trace};
use keyed::Key;
use netkernel::host;
use shards::{Failed, KeyHash, Route, Rule};
use tokio::time::Instant;

use super::home::{PAUSE_MAX, Transaction};
use crate::books::transactions::Held;
use crate::client::conclusion::Conclusion;
use crate::client::{DeclaredTag, Target};
use crate::error::Error;
use crate::format::rows::turns::SlotCall;
use crate::format::signed;
use crate::format::wire::{Attempt, Call, Identity, Operation, Part, Ran, Reply, TURN_BYTES_MAX};
use crate::leader::mailbox::{self, Job};

/// Why an attempt does not commit.
pub(super) enum Abort {
    /// Another attempt may succeed.
    Again(String),
    /// Like `Again`, but this key's handler may have ended its process.
    Unanswered(Key),
    Refused {
        position: usize,
        reply: Bytes,
    },
    Failed(Error),
}

impl Transaction {
    /// Runs and prepares all turns, and returns their replies in the order of the calls.
    pub(super) async fn run_parts(&self, attempt: Attempt, held: &mut Held) -> Result<Vec<Bytes>, Abort> {
        let (term, mut replies) = (&self.leader.term, vec![Bytes::new(); self.parts.len()]);
        // One map for the whole attempt, so that a key is finished where it was locked.
        let shards = self.leader.view().shards();
        let route_of = |at: &usize| shards.owner(KeyHash::of(self.parts[*at].key.as_str()));
        let shard_of = |at: &usize| route_of(at).shard;
        let others = self.order.iter().filter(|at| shard_of(at) != term.shard).count();
        if others > 0 && self.leader.state().refuses_prepares() {
            return Err(Abort::Again("a backup or a split is beginning".to_owned()));
        }
        // The only key of another shard prepares with its turn, which saves a round trip.
        let prepares = others == 1 && term.keeps(Rule::AwaitPrepares);
        let (mut callers, mut bytes) = (self.callers.clone(), 0);
        for at in &self.order {
            if Some(at) == self.order.last() && !prepares {
                self.prepare(attempt.id, held).await?;
            }
            let completed = Conclusion::complete(&self.parts[*at], &replies[..*at]);
            let part = completed.as_ref().unwrap_or(&self.parts[*at]);
            held.entry(shard_of(at)).or_default().push(part.key.clone());
            let ran = self.run_part(
                (attempt, prepares),
                (part, &self.signatures[*at]),
                route_of(at),
                callers.clone(),
            );
            let ran = pin!(trace::span(trace::capture(), "lock", part.key.as_str(), ran));
            replies[*at] = match self.leader.node.client.operations.measure("lock", Error::name, ran).await {
                Ok(Ran::Locked(reply, server)) => {
                    callers.push(server);
                    reply
                }
                Ok(Ran::Refused(reply)) => return Err(Abort::Refused { position: *at, reply }),
                Ok(Ran::Again) => return Err(Abort::Again(format!("`{}` could not be locked", part.key))),
                Ok(Ran::Unknown) => return Err(Abort::Unanswered(part.key.clone())),
                Err(error) => return Err(Abort::Failed(error)),
            };
            bytes += signed::bare(&replies[*at]).len();
            if bytes > TURN_BYTES_MAX {
                return Err(Abort::Failed(Error::TooLarge { bytes, max: TURN_BYTES_MAX }));
            }
        }
        Ok(replies)
    }

    async fn run_part(
        &self,
        (attempt, prepares): (Attempt, bool),
        (part, signatures): (&Part, &Signatures),
        route: Route,
        callers: Callers,
    ) -> Result<Ran, Error> {
        let (leader, Part { key, message, is_cast, refusals }) = (&self.leader, part);
        let is_local = route.shard == leader.term.shard;
        let call = |is_retry| {
            let identity =
                Identity::Part { attempt, refusals: *refusals, prepares: prepares && !is_local, is_retry };
            Call { key: key.clone(), message: message.clone(), is_cast: *is_cast, identity }
        };
        let reply = if is_local {
            // Not through the router: the lock must be in the memory of this very leader.
            let job = |responder| Job {
                call: call(false),
                signatures: signatures.clone(),
                callers,
                in_slot: None,
                is_read: self.is_read,
                responder,
                trace: trace::capture(),
            };
            let left = self.deadline.saturating_duration_since(Instant::now());
            let reply = host::select! {
                biased;
                reply = netkernel::Call::local(left, |responder| mailbox::admit(leader, job(responder))) => reply.ok(),
                () = self.await_rival(key), if message.is::<Conclusion>() => None,
            };
            match reply.and_then(|reply| postcard::from_bytes(&reply).ok()) {
                Some(Reply::Done(reply)) => Ok(reply),
                Some(Reply::Failed(error)) => Err(error),
                Some(Reply::Retry { cause, .. }) if Instant::now() + PAUSE_MAX >= self.deadline => Err(cause),
                Some(Reply::Retry { .. }) | None => return Ok(Ran::Again),
            }
        } else {
            // The home has checked the declared tags.
            let trailer = (
                &callers,
                Vec::<DeclaredTag>::new(),
                None::<SlotCall>,
                std::slice::from_ref(signatures),
                self.is_read,
            );
            let operation = |is_retry| (Operation::Call(call(is_retry)), &trailer);
            let router = &leader.node.client.router;
            match trace::capture().run(router.send_to(route, &operation, self.deadline.into_std())).await {
                Err(Failed { error: Error::Unknown { .. }, .. }) => return Ok(Ran::Unknown),
                Err(_) if router.is_outdated(route) => return Ok(Ran::Again),
                sent => sent.map_err(|failed| failed.error),
            }
        };
        postcard::from_bytes(&reply?).map_err(Error::unavailable)
    }

    /// A conclusion's key is locked out of order. So it gives way to a transaction that holds the key, and may wait for this one.
    async fn await_rival(&self, key: &Key) {
        loop {
            tokio::time::sleep(PAUSE_MAX).await;
            if self.leader.state().locks.contains(key) {
                return;
            }
        }
    }

    async fn prepare(&self, attempt: u64, held: &Held) -> Result<(), Abort> {
        let (term, client) = (&self.leader.term, &self.leader.node.client);
        let others = held.iter().filter(|(shard, _)| **shard != term.shard);
        let operations = others.map(|(shard, keys)| {
            (Target::Number(term.store.id, *shard), Operation::Prepare { attempt, keys: keys.clone() })
        });
        match client.ask_each::<bool>(operations.collect(), self.deadline).await {
            _ if !term.keeps(Rule::AwaitPrepares) => Ok(()),
            Ok(votes) if !votes.contains(&false) => Ok(()),
            Ok(_) => Err(Abort::Again("a leader has changed, or a backup or a split has begun".to_owned())),
            Err(error) => Err(Abort::Again(error.to_string())),
        }
    }
}
