//! Finds the leader of a shard, and retries a request until it has an answer or its deadline has passed.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use netkernel::{CallError, Executed, Net, NodeId, ServerName, host};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::format::{
    Answer, KeyHash, Leader, Lineage, Map, Note, Reply, Request, Route, SHARDS_MAX, ShardId, ShardMap,
    StoreInfo, encode, server_name,
};
use crate::stamps::Stamps;
use crate::sync::locked;

/// The members that a [`Router`] asks for the leaders.
pub trait Members: Send + Sync + 'static {
    /// The member to ask in attempt number `nth`.
    fn member(&self, nth: usize) -> Option<NodeId>;

    /// Whether this process has a session with a member.
    fn is_connected(&self, node: &NodeId) -> bool;

    /// Starts to connect to a member, if this process connects on demand.
    fn reach(&self, node: &NodeId);
}

/// Sends operations to the leaders of shards, from a member or from outside. All callers of one process share it.
pub struct Router {
    net: Arc<dyn Net>,
    members: Box<dyn Members>,
    layer: ServerName,
    /// Only hints. A node that does not lead says so.
    map: Mutex<Option<Known>>,
    /// The store that this node is part of. Its callers never follow a member of another.
    own: OnceLock<u64>,
    /// Why that store rejects calls. It may have no leader that could say so.
    rejection: Mutex<Option<Error>>,
    refresh: tokio::sync::Mutex<Refresh>,
    pub(crate) stamps: Arc<Stamps>,
}

/// An operation that has failed.
#[derive(Debug)]
pub struct Failed<E> {
    /// The error of its last attempt.
    pub error: E,
    /// Whether any attempt got no answer, and so may have been executed.
    pub is_unknown: bool,
}

struct Known {
    lineage: Lineage,
    /// What follows from that.
    shards: ShardMap,
    /// By the number of each possible shard.
    leaders: Vec<Option<Leader>>,
}

/// Where an operation goes.
#[derive(Clone, Copy)]
enum Target {
    Number(ShardId),
    Route(Route),
    Key(KeyHash),
}

#[derive(Default)]
struct Refresh {
    last: Option<Instant>,
    /// Which member is asked next.
    nth: usize,
    /// Why the last one has failed.
    error: Option<Error>,
}

/// How one attempt has ended.
enum Attempt<E> {
    Final(Result<Bytes, E>),
    NotExecuted(E),
    Unknown(String),
    /// The connection ended during the attempt, so its outcome is unknown too.
    Lost,
}

impl Router {
    /// A router that knows no store yet.
    pub fn new(net: Arc<dyn Net>, members: impl Members) -> Self {
        let (map, own, rejection, refresh, stamps) = Default::default();
        Self { net, members: Box::new(members), layer: server_name(), map, own, rejection, refresh, stamps }
    }

    /// From now on it has a map, even if nobody calls: the shards that this node leads must know the others.
    pub(crate) fn belong_to(&self, store: StoreInfo) {
        let mut map = locked(&self.map);
        if map.take_if(|map| map.shards.store().id != store.id).is_some() {
            self.stamps.forget();
        }
        map.get_or_insert_with(|| Known::founding(store));
        self.own.get_or_init(|| store.id);
    }

    pub(crate) fn set_rejection(&self, rejection: Option<Error>) {
        *locked(&self.rejection) = rejection;
    }

    /// The store that the cluster has, as soon as a member knows it.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if none does by the deadline.
    pub async fn store(&self, deadline: std::time::Instant) -> Result<StoreInfo, Error> {
        Ok(self.shards(deadline).await?.store())
    }

    /// Like [`store`](Self::store), with the splits that this process knows of.
    ///
    /// # Errors
    ///
    /// As for `store`.
    pub async fn shards(&self, deadline: std::time::Instant) -> Result<ShardMap, Error> {
        let (deadline, mut cause) = (Instant::from_std(deadline), None);
        loop {
            if let Some(map) = &*locked(&self.map) {
                return Ok(map.shards);
            }
            let error = self.refresh(MAP_AGE_AFTER_FAILURE, deadline).await;
            // A request that the deadline has cut short says less than the answer before it.
            if cause.is_none() || Instant::now() < deadline {
                cause = error;
            }
            if locked(&self.map).is_none() && !pause(PAUSE_MAX, deadline).await {
                return Err(cause.unwrap_or_else(|| Error::unavailable("no member has answered")));
            }
        }
    }

    /// Sends an operation to the leader of a shard, and retries it until it has an answer. The argument of `operation` is whether
    /// an earlier attempt may have been executed. If the shard has split, its [`Addressee`](crate::Addressee) decides what happens.
    ///
    /// # Errors
    ///
    /// The leader has rejected the operation, the deadline has passed, the store was replaced, or three leaders went
    /// down during its attempts.
    pub async fn send<O: Serialize, E: From<Error> + DeserializeOwned>(
        &self,
        store: u64,
        shard: ShardId,
        operation: &(dyn Fn(bool) -> O + Sync),
        deadline: std::time::Instant,
    ) -> Result<Bytes, Failed<E>> {
        self.deliver(store, Target::Number(shard), operation, deadline).await
    }

    /// Like [`send`](Self::send), to a shard that owns exactly the keys of `route`.
    ///
    /// # Errors
    ///
    /// Also if the shard has split. The route is then [outdated](Self::is_outdated).
    pub async fn send_to<O: Serialize, E: From<Error> + DeserializeOwned>(
        &self,
        route: Route,
        operation: &(dyn Fn(bool) -> O + Sync),
        deadline: std::time::Instant,
    ) -> Result<Bytes, Failed<E>> {
        self.deliver(route.store, Target::Route(route), operation, deadline).await
    }

    /// Like [`send`](Self::send), to the shard that owns a key. It follows splits.
    ///
    /// # Errors
    ///
    /// As for `send`.
    pub async fn send_about<O: Serialize, E: From<Error> + DeserializeOwned>(
        &self,
        store: u64,
        key: KeyHash,
        operation: &(dyn Fn(bool) -> O + Sync),
        deadline: std::time::Instant,
    ) -> Result<Bytes, Failed<E>> {
        self.deliver(store, Target::Key(key), operation, deadline).await
    }

    async fn deliver<O: Serialize, E: From<Error> + DeserializeOwned>(
        &self,
        store: u64,
        target: Target,
        operation: &(dyn Fn(bool) -> O + Sync),
        deadline: std::time::Instant,
    ) -> Result<Bytes, Failed<E>> {
        let deadline = Instant::from_std(deadline);
        let (mut is_unknown, mut wait, mut lost) = (false, PAUSE_MIN, BTreeSet::new());
        let error = loop {
            let (shard, request, asked) = match self.resolve(store, target) {
                Ok(resolved) => resolved,
                Err(error) => break error.into(),
            };
            let began = Instant::now();
            let attempt = match &asked {
                Some(leader) => {
                    let request = encode(&(request, operation(is_unknown)));
                    self.attempt((store, shard), leader, request, deadline).await
                }
                None => Attempt::NotExecuted(
                    Error::unavailable(format_args!("shard {shard} has no known leader")).into(),
                ),
            };
            let mut error = match attempt {
                Attempt::Final(Ok(reply)) => return Ok(reply),
                Attempt::Final(Err(error)) => break error,
                Attempt::NotExecuted(error) => error,
                Attempt::Unknown(reason) => {
                    is_unknown = true;
                    Error::Unknown { reason }.into()
                }
                Attempt::Lost => {
                    is_unknown = true;
                    if !lost.insert(asked.clone()) {
                        // It may have restarted, and have led a term that is not known here yet.
                        Box::pin(self.refresh(Duration::ZERO, deadline)).await;
                        let node =
                            |leader: &Option<Leader>| leader.as_ref().map(|leader| leader.node.clone());
                        lost.extend(Some(self.leader(store, shard)).filter(|now| node(now) == node(&asked)));
                    }
                    if lost.len() >= LOST_LEADERS_MAX {
                        break Error::Unknown { reason: ENDS_LEADERS.to_owned() }.into();
                    }
                    let reason = format!("the link to the leader of shard {shard} went down during the call");
                    Error::Unknown { reason }.into()
                }
            };
            // An attempt that the deadline cuts short would turn a refusal into an unknown outcome.
            let last_start = deadline - (2 * began.elapsed()).min(ANSWER_WITHIN);
            if self.leader(store, shard) == asked {
                let failure = self.refresh(MAP_AGE_AFTER_FAILURE, deadline).await;
                if let (None, Some(Error::Unavailable { reason })) = (&asked, failure) {
                    error = Error::unavailable(format_args!("shard {shard} has no known leader: {reason}"))
                        .into();
                }
            }
            let is_same = self.leader(store, shard) == asked;
            if !pause(if is_same { wait } else { Duration::ZERO }, last_start).await {
                let rejection = locked(&self.rejection).clone().filter(|_| !is_unknown);
                break rejection.map_or(error, E::from);
            }
            wait = (wait * 2).min(PAUSE_MAX);
        };
        Err(Failed { error, is_unknown })
    }

    /// The shard, the request for it, and its leader.
    fn resolve(&self, store: u64, target: Target) -> Result<(ShardId, Request, Option<Leader>), Error> {
        let known = locked(&self.map);
        let known = match (known.as_ref(), target) {
            (Some(known), _) if known.shards.store().id == store => known,
            // Without a leader nothing is sent, and the map is fetched.
            (None, Target::Number(shard) | Target::Route(Route { shard, .. })) => {
                return Ok((shard, Request::Map, None));
            }
            _ => return Err(Error::unavailable("the durable store was replaced by one that was restored")),
        };
        let (shard, depth) = match target {
            Target::Number(shard) => (shard, 0),
            Target::Route(Route { shard, depth, .. }) if known.shards.route(shard).depth > depth => {
                return Err(Error::unavailable(format_args!("shard {shard} has split")));
            }
            Target::Route(Route { shard, depth, .. }) => (shard, depth),
            Target::Key(key) => {
                let Route { shard, depth, .. } = known.shards.owner(key);
                (shard, depth)
            }
        };
        // Only a store that has split or has stamps is sure to know the newer request.
        let request =
            match (Some(depth).filter(|depth| *depth > known.shards.store().depth()), self.stamps.latest()) {
                (None, 0) => Request::Lead { store, shard },
                (depth, stamp) => Request::LeadAt { store, shard, depth, stamp },
            };
        Ok((shard, request, known.leaders.get(usize::from(shard)).cloned().flatten()))
    }

    /// Waits for a leader's answer, or until another leader is known: one that is cut off never answers.
    async fn attempt<E: From<Error> + DeserializeOwned>(
        &self,
        (store, shard): (u64, ShardId),
        leader: &Leader,
        request: Bytes,
        deadline: Instant,
    ) -> Attempt<E> {
        let (node, left) = (&leader.node, deadline.saturating_duration_since(Instant::now()));
        self.members.reach(node);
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
        let decode = |reply: Bytes| {
            let (reply, mut notes) = postcard::take_from_bytes(&reply)?;
            while let Ok((note, rest)) = postcard::take_from_bytes(notes) {
                self.learn_note(store, &note);
                notes = rest;
            }
            Ok::<_, postcard::DeserializerError<_, _>>(reply)
        };
        match reply.map(decode) {
            Ok(Ok(Reply::Done(reply))) => Attempt::Final(Ok(reply)),
            Ok(Ok(Reply::Failed(error))) => Attempt::Final(Err(error)),
            Ok(Ok(Reply::Retry { leader, cause })) => {
                self.learn(store, shard, leader);
                Attempt::NotExecuted(cause)
            }
            Ok(Err(_)) => Attempt::Unknown(format!("the answer of `{node}` cannot be read")),
            Err(error) if error.executed() == Executed::No => {
                Attempt::NotExecuted(unreachable(node, &error).into())
            }
            Err(CallError::LinkDown) => Attempt::Lost,
            Err(error) => Attempt::Unknown(format!("`{node}`, the leader of shard {shard}: {error}")),
        }
    }

    /// Whether the cluster now has another store, which happens to a client when a backup is restored.
    #[must_use]
    pub fn is_replaced(&self, store: u64) -> bool {
        locked(&self.map).as_ref().is_some_and(|map| map.shards.store().id != store)
    }

    /// Whether the shard is known to have split since, or its store [was replaced](Self::is_replaced).
    #[must_use]
    pub fn is_outdated(&self, route: Route) -> bool {
        self.resolve(route.store, Target::Route(route)).is_err()
    }

    /// The [shards](Self::shards) that are known now, without asking a member.
    #[must_use]
    pub fn known_shards(&self) -> Option<ShardMap> {
        locked(&self.map).as_ref().map(|map| map.shards)
    }

    /// Whether a forced recovery is known to have undone the split that made a shard, and no split to have made it again.
    ///
    /// Without the generation that the shard had, it may also be that of a later split whose news is still on its way.
    #[must_use]
    pub fn is_undone(&self, store: u64, shard: ShardId, generation: Option<u64>) -> bool {
        locked(&self.map).as_ref().is_some_and(|Known { lineage, shards, .. }| {
            shards.store().id == store
                && !shards.contains(shard)
                && lineage.is_undone(shards.store(), (shard, generation.unwrap_or(0)))
        })
    }

    pub(crate) fn learn_lineage(&self, store: u64, lineage: &Lineage) {
        if let Some(map) = locked(&self.map).as_mut().filter(|map| map.shards.store().id == store) {
            map.learn_lineage(lineage);
        }
    }

    fn learn_note(&self, store: u64, note: &Note) {
        if let Some(map) = locked(&self.map).as_mut().filter(|map| map.shards.store().id == store) {
            match note {
                Note::Lineage(lineage) => map.learn_lineage(lineage),
                Note::Stamp(stamp) => self.stamps.hear(*stamp),
            }
        }
    }

    /// The Raft term of a shard's leader, as far as this caller knows.
    #[must_use]
    pub fn term(&self, store: u64, shard: ShardId) -> Option<u64> {
        self.leader(store, shard).map(|leader| leader.term.number)
    }

    fn leader(&self, store: u64, shard: ShardId) -> Option<Leader> {
        let map = locked(&self.map);
        map.as_ref().filter(|map| map.shards.store().id == store)?.leaders.get(usize::from(shard))?.clone()
    }

    fn learn(&self, store: u64, shard: ShardId, leader: Option<Leader>) {
        let mut map = locked(&self.map);
        if let Some(map) = map.as_mut().filter(|map| map.shards.store().id == store) {
            map.learn_leader(shard, leader);
        }
    }

    /// Asks the next member for its map, unless one was asked within `age`. Returns why the last one has failed.
    async fn refresh(&self, age: Duration, deadline: Instant) -> Option<Error> {
        let mut refresh = timeout_at(deadline, self.refresh.lock()).await.ok()?;
        if refresh.last.is_none_or(|last| last.elapsed() >= age) {
            let members = (refresh.nth..refresh.nth + CANDIDATES).filter_map(|nth| self.members.member(nth));
            let node = members
                .inspect(|node| self.members.reach(node))
                .min_by_key(|node| !self.members.is_connected(node));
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
        let (new, lineage): (Map, Lineage) =
            Answer::decode(&reply.map_err(|error| unreachable(node, &error))?)?;
        let mut map = locked(&self.map);
        if self.own.get().is_some_and(|own| *own != new.store.id) {
            return Err(Error::unavailable(format_args!("`{node}` has a different durable store")));
        }
        if !new.store.is_valid() {
            return Err(Error::unavailable(format_args!("`{node}` has sent a malformed map")));
        }
        if map.take_if(|map| map.shards.store() != new.store).is_some() {
            self.stamps.forget();
        }
        let map = map.get_or_insert_with(|| Known::founding(new.store));
        for (shard, leader) in (0..SHARDS_MAX).zip(new.leaders) {
            map.learn_leader(shard, leader);
        }
        map.learn_lineage(&lineage);
        Ok(())
    }
}

impl Known {
    fn founding(store: StoreInfo) -> Self {
        Self {
            lineage: Lineage::default(),
            shards: ShardMap::founding(store),
            leaders: vec![None; SHARDS_MAX.into()],
        }
    }

    fn learn_lineage(&mut self, lineage: &Lineage) {
        if self.lineage.merge(self.shards.store(), lineage) {
            self.shards = self.lineage.map(self.shards.store());
        }
    }

    fn learn_leader(&mut self, shard: ShardId, leader: Option<Leader>) {
        if let Some(known) = self.leaders.get_mut(usize::from(shard)) {
            *known = known.take().max(leader);
        }
    }
}

pub(crate) fn unreachable(node: &NodeId, error: &CallError) -> Error {
    match error {
        CallError::Refused(netkernel::Refusal::NoProc) => Error::unavailable(format_args!(
            "`{node}` was built without durable servers, or its release lacks this request"
        )),
        CallError::ShuttingDown => Error::unavailable(
            "the node or `Client` of this handle has shut down, or was dropped: keep it while you call",
        ),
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

/// The most time that is kept free for the answer to a retry.
const ANSWER_WITHIN: Duration = Duration::from_millis(50);
/// An operation that ends the process would otherwise be retried at every new leader.
const LOST_LEADERS_MAX: usize = 3;
const ENDS_LEADERS: &str =
    "three leaders went down during this call, so it is not retried: its handler may end the process";
const PAUSE_MIN: Duration = Duration::from_millis(4);
const PAUSE_MAX: Duration = Duration::from_millis(50);
const MAP_AGE_AFTER_FAILURE: Duration = Duration::from_millis(10);
const MAP_AGE_WHILE_WAITING: Duration = Duration::from_millis(100);
/// Longer than a round trip between continents.
const MAP_WITHIN: Duration = Duration::from_millis(600);
/// How many members are considered, so that one without a session is passed over.
const CANDIDATES: usize = 3;
