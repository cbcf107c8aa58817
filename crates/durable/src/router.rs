//! Finds the leader of a shard, and retries a request until it has an answer or its deadline has passed.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use genserver::{System, Tagged};
use keyed::{Key, Owners};
use netkernel::statistics::Subject;
use netkernel::{CallError, Executed, Net, NodeId, ServerName, host};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::sync::locked;
use crate::wire::{
    Call, Identity, Leader, Map, Operation, Reply, Request, ShardId, StoreInfo, TURN_BYTES_MAX, encode,
    server_name,
};

/// What all callers of one node or client share.
pub(crate) struct Router {
    pub(crate) system: System,
    net: Arc<dyn Net>,
    /// The members to ask for a map.
    owners: Arc<dyn Owners>,
    layer: ServerName,
    operations: Arc<Subject>,
    /// Only hints. A node that does not lead says so.
    map: Mutex<Option<Map>>,
    /// The store that this node is part of. Its callers never follow a member of another.
    own: OnceLock<u64>,
    refresh: tokio::sync::Mutex<Refresh>,
    /// The slots that no call is using, each with its last number.
    slots: Mutex<Vec<((u64, u64), u64)>>,
}

#[derive(Default)]
struct Refresh {
    last: Option<Instant>,
    /// Which member is asked next.
    nth: usize,
    /// Why the last one has failed.
    error: Option<Error>,
}

/// The slot of one call. It is free again when the call ends in any way.
struct Slot<'a> {
    router: &'a Router,
    id: (u64, u64),
    number: u64,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        locked(&self.router.slots).push((self.id, self.number));
    }
}

/// How one attempt has ended.
enum Attempt {
    Final(Result<Bytes, Error>),
    NotExecuted(Error),
    Unknown(String),
}

impl Router {
    /// # Panics
    ///
    /// If the system has no network.
    pub(crate) fn new(system: System, owners: Arc<dyn Owners>) -> Arc<Self> {
        let net = Arc::clone(system.net().expect("durable servers need a system with a network"));
        let (map, own, refresh, slots) = Default::default();
        let operations = system.statistics().subject("durable_store", "");
        let router = Arc::new(Self {
            system,
            net,
            owners,
            layer: server_name(),
            operations,
            map,
            own,
            refresh,
            slots,
        });
        // With a second router on one system, addresses in messages belong to the first.
        let _second = router.system.set_host(Arc::downgrade(&router));
        router
    }

    /// The router of the system that is decoding a message.
    pub(crate) fn in_scope() -> Option<Arc<Self>> {
        System::in_scope()?.host::<Weak<Self>>()?.upgrade()
    }

    pub(crate) fn belong_to(&self, store: u64) {
        let mut map = locked(&self.map);
        map.take_if(|map| map.store.id != store);
        self.own.get_or_init(|| store);
    }

    /// When a request that begins now ends.
    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Instant {
        Instant::now() + self.system.time_allowed(timeout).min(TIMEOUT_MAX)
    }

    /// Sends a message to a key, so that it takes effect at most once.
    pub(crate) async fn call(
        &self,
        message: (Key, Tagged),
        is_cast: bool,
        idempotency_key: Option<String>,
        deadline: Instant,
    ) -> Result<Bytes, Error> {
        let call = pin!(self.call_once(message, is_cast, idempotency_key, deadline));
        self.operations.measure(if is_cast { "cast" } else { "call" }, Error::name, call).await
    }

    async fn call_once(
        &self,
        (key, message): (Key, Tagged),
        is_cast: bool,
        idempotency_key: Option<String>,
        deadline: Instant,
    ) -> Result<Bytes, Error> {
        if message.body.len() > TURN_BYTES_MAX {
            return Err(Error::TooLarge { bytes: message.body.len(), max: TURN_BYTES_MAX });
        }
        if let Some(bytes) =
            idempotency_key.as_ref().map(String::len).filter(|bytes| !(1..=255).contains(bytes))
        {
            return Err(Error::invalid(format_args!(
                "an idempotency key of {bytes} bytes: expected 1 to 255"
            )));
        }
        let store = self.store(deadline).await?;
        let (shard, slot) = (store.shard_of(&key), self.slot());
        let operation = |is_retry| {
            let identity = match &idempotency_key {
                Some(name) => Identity::Named(name.clone()),
                None => Identity::Slot { slot: slot.id, number: slot.number, is_retry },
            };
            Operation::Call(Call { key: key.clone(), message: message.clone(), is_cast, identity })
        };
        self.send(store.id, shard, &operation, deadline).await
    }

    /// Sends an operation that may be executed twice. The outcome of one that fails does not matter.
    pub(crate) async fn ask<R: DeserializeOwned>(
        &self,
        store: u64,
        shard: ShardId,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<R, Error> {
        let again = |_| operation.clone();
        let sent = pin!(self.send(store, shard, &again, deadline));
        let outcome = match operation {
            Operation::Scan { .. } => self.operations.measure("scan", Error::name, sent).await,
            Operation::Deliver { .. } => self.operations.measure("deliver", Error::name, sent).await,
            // A watch waits for changes, and the rest is an operator's.
            _ => sent.await,
        };
        match outcome {
            Ok(reply) => postcard::from_bytes(&reply).map_err(|_| Error::UnreadableReply),
            Err(Error::Unknown { reason }) => Err(Error::Unavailable { reason }),
            Err(error) => Err(error),
        }
    }

    /// The store that the cluster has, as soon as a member knows it.
    pub(crate) async fn store(&self, deadline: Instant) -> Result<StoreInfo, Error> {
        loop {
            if let Some(map) = &*locked(&self.map) {
                return Ok(map.store);
            }
            let error = self.refresh(MAP_AGE_AFTER_FAILURE, deadline).await;
            if locked(&self.map).is_none() && !pause(PAUSE_MAX, deadline).await {
                return Err(error.unwrap_or_else(|| Error::unavailable("no member has answered")));
            }
        }
    }

    /// The argument of `operation` is whether an earlier attempt may have been executed.
    async fn send(
        &self,
        store: u64,
        shard: ShardId,
        operation: &(dyn Fn(bool) -> Operation + Sync),
        deadline: Instant,
    ) -> Result<Bytes, Error> {
        let (mut is_unknown, mut wait) = (false, PAUSE_MIN);
        let error = loop {
            let asked = self.leader(store, shard);
            let attempt = match &asked {
                Some(leader) => {
                    let request = encode(&Request::Lead { store, shard, operation: operation(is_unknown) });
                    self.attempt((store, shard), leader, request, deadline).await
                }
                None => Attempt::NotExecuted(Error::unavailable(format_args!(
                    "shard {shard} has no known leader"
                ))),
            };
            let error = match attempt {
                Attempt::Final(Ok(reply)) => return Ok(reply),
                Attempt::Final(Err(error)) => break error,
                Attempt::NotExecuted(error) => error,
                Attempt::Unknown(reason) => {
                    is_unknown = true;
                    Error::Unknown { reason }
                }
            };
            if self.leader(store, shard) == asked {
                self.refresh(MAP_AGE_AFTER_FAILURE, deadline).await;
            }
            if !pause(if self.leader(store, shard) == asked { wait } else { Duration::ZERO }, deadline).await
            {
                break error;
            }
            wait = (wait * 2).min(PAUSE_MAX);
        };
        Err(match error {
            Error::Unavailable { reason } if is_unknown => Error::Unknown { reason },
            error if is_unknown && error.executed() == Executed::No => {
                let reason = error.to_string();
                Error::Unknown {
                    reason: format!("one attempt got no answer, and the retry failed: {reason}"),
                }
            }
            error => error,
        })
    }

    /// Waits for a leader's answer, or until another leader is known: one that is cut off never answers.
    async fn attempt(
        &self,
        (store, shard): (u64, ShardId),
        leader: &Leader,
        request: Bytes,
        deadline: Instant,
    ) -> Attempt {
        let (node, left) = (&leader.node, deadline.saturating_duration_since(Instant::now()));
        self.owners.reach(node);
        let call = pin!(self.net.call(node, &self.layer, request, left));
        let replaced = async {
            let mut wait = MAP_AGE_WHILE_WAITING;
            while self.leader(store, shard).as_ref() == Some(leader) {
                tokio::time::sleep(wait).await;
                // Boxed, because few calls come this far, and every call carries the room for it.
                Box::pin(self.refresh(MAP_AGE_WHILE_WAITING, deadline)).await;
                wait = (wait + wait / 8).min(Duration::from_secs(1));
            }
        };
        let reply = host::select! {
            biased;
            reply = call => reply,
            () = replaced => return Attempt::Unknown(format!("`{node}` was replaced as leader before it answered")),
        };
        match reply.map(|reply| postcard::from_bytes(&reply)) {
            Ok(Ok(Reply::Done(reply))) => Attempt::Final(Ok(reply)),
            Ok(Ok(Reply::Failed(error))) => Attempt::Final(Err(error)),
            Ok(Ok(Reply::Retry { leader, cause })) => {
                self.learn(store, shard, leader);
                Attempt::NotExecuted(cause)
            }
            Ok(Err(_)) => Attempt::Unknown(format!("the answer of `{node}` cannot be read")),
            Err(error) if error.executed() == Executed::No => Attempt::NotExecuted(unreachable(node, &error)),
            Err(error) => Attempt::Unknown(format!("`{node}`, the leader of shard {shard}: {error}")),
        }
    }

    fn leader(&self, store: u64, shard: ShardId) -> Option<Leader> {
        let map = locked(&self.map);
        map.as_ref().filter(|map| map.store.id == store)?.leaders.get(usize::from(shard))?.clone()
    }

    fn learn(&self, store: u64, shard: ShardId, leader: Option<Leader>) {
        let mut map = locked(&self.map);
        let map = map.as_mut().filter(|map| map.store.id == store);
        if let Some(known) = map.and_then(|map| map.leaders.get_mut(usize::from(shard))) {
            *known = leader.max(known.take());
        }
    }

    /// Asks the next member for its map, unless one was asked within `age`. Returns why the last one has failed.
    async fn refresh(&self, age: Duration, deadline: Instant) -> Option<Error> {
        let mut refresh = timeout_at(deadline, self.refresh.lock()).await.ok()?;
        if refresh.last.is_none_or(|last| last.elapsed() >= age) {
            let members =
                (refresh.nth..refresh.nth + CANDIDATES).filter_map(|nth| self.owners.owner("", nth));
            let node = members
                .inspect(|node| self.owners.reach(node))
                .min_by_key(|node| !self.owners.is_connected(node));
            refresh.nth += 1;
            refresh.error = match node {
                Some(node) => self.fetch_map(&node, deadline).await.err(),
                None => Some(Error::unavailable("no member is known")),
            };
            refresh.last = Some(Instant::now());
        }
        refresh.error.clone()
    }

    async fn fetch_map(&self, node: &NodeId, deadline: Instant) -> Result<(), Error> {
        let within = deadline.saturating_duration_since(Instant::now()).min(MAP_WITHIN);
        let reply = self.net.call(node, &self.layer, encode(&Request::Map), within).await;
        let new: Map = Reply::decode(&reply.map_err(|error| unreachable(node, &error))?)?;
        let mut map = locked(&self.map);
        if self.own.get().is_some_and(|own| *own != new.store.id) {
            return Err(Error::unavailable(format_args!("`{node}` has a different durable store")));
        }
        match &mut *map {
            Some(map) if map.store == new.store => {
                map.leaders
                    .iter_mut()
                    .zip(new.leaders)
                    .for_each(|(known, new)| *known = new.max(known.take()));
            }
            _ => *map = Some(new),
        }
        Ok(())
    }

    fn slot(&self) -> Slot<'_> {
        let (id, last) = locked(&self.slots).pop().unwrap_or_else(|| ((host::random(), host::random()), 0));
        Slot { router: self, id, number: last + 1 }
    }
}

pub(crate) fn unreachable(node: &NodeId, error: &CallError) -> Error {
    match error {
        CallError::Refused(netkernel::Refusal::NoProc) => {
            Error::unavailable(format_args!("`{node}` was built without durable servers"))
        }
        error => Error::unavailable(format_args!("`{node}`: {error}")),
    }
}

/// Sleeps, unless the deadline would pass meanwhile. Returns whether there is time for another attempt.
async fn pause(wait: Duration, deadline: Instant) -> bool {
    let has_time = Instant::now() + wait < deadline;
    if has_time && !wait.is_zero() {
        tokio::time::sleep(wait).await;
    }
    has_time
}

impl fmt::Debug for Router {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Router").finish_non_exhaustive()
    }
}

/// The longest that a call is retried. Its receipt is kept longer.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 60);
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(50);
const MAP_AGE_AFTER_FAILURE: Duration = Duration::from_millis(10);
const MAP_AGE_WHILE_WAITING: Duration = Duration::from_millis(100);
/// Longer than a round trip between continents.
const MAP_WITHIN: Duration = Duration::from_millis(600);
/// How many members are considered, so that one without a session is passed over.
const CANDIDATES: usize = 3;
