//! The addresses of keyed servers, and the routing of calls and casts to them.

use std::collections::BTreeMap;
use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use genserver::{CallError, Exit, GenServer, HandleCall, HandleCast, Prepared, Request, Stage, System, Wire};
use netcore::{NodeId, ServerName};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::time::Instant;

use crate::key::Key;
use crate::wire::{What, prefix, server_name};

/// Finds the [`Callers`] for an address that is decoded from a message. Register it with [`System::set_host`]: without it, that
/// system cannot decode messages that contain a [`KeyAddr`].
#[derive(Clone)]
pub struct FindCallers(Arc<dyn Fn() -> Option<Arc<Callers>> + Send + Sync>);

impl FindCallers {
    /// Wraps the lookup function `find`, which must not own the system.
    pub fn new(find: impl Fn() -> Option<Arc<Callers>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(find))
    }
}

/// Finds the member that serves a key, by this node's view. A member with a newer view redirects the caller.
pub trait Owners: Send + Sync + 'static {
    /// The key's owner. A higher `nth` selects a fallback member, because the earlier ones did not answer.
    fn owner(&self, name: &str, nth: usize) -> Option<NodeId>;

    /// Ensures that there is, or will be, a session with a member that is about to be called. The default does nothing.
    fn reach(&self, node: &NodeId) {
        let _ = node;
    }

    /// Whether a call to this member is sent immediately. If not, callers try another member first: a call to an unreachable host
    /// would wait until the dial fails. The default is `true`.
    fn is_connected(&self, node: &NodeId) -> bool {
        let _ = node;
        true
    }

    /// Whether other members see a node as up, while this node has had no link to it for a while. It keeps its keys, so a retry
    /// cannot succeed.
    fn is_cut_off(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }
}

/// State shared by all callers of a node or client.
pub struct Callers {
    system: System,
    owners: Arc<dyn Owners>,
    layer: ServerName,
    /// Nodes that did not accept their last call, and until when they are skipped.
    away: Mutex<BTreeMap<NodeId, Instant>>,
    /// The log's rate limit: the start of the current second, and the failed messages in it.
    logged: Mutex<(Instant, u32)>,
}

impl Callers {
    /// Callers that send over this system's network.
    #[must_use]
    pub fn new(system: System, owners: Arc<dyn Owners>) -> Arc<Self> {
        let (away, logged) = (Mutex::default(), Mutex::new((Instant::now(), 0)));
        Arc::new(Self { system, owners, layer: server_name(), away, logged })
    }

    /// Rate-limits the log, because keys may be user input. Each caller still gets its error.
    fn may_log(&self) -> bool {
        let (now, mut logged) = (Instant::now(), self.logged.lock().unwrap_or_else(PoisonError::into_inner));
        if now >= logged.0 + Duration::from_secs(1) {
            *logged = (now, 0);
        }
        logged.1 = logged.1.saturating_add(1);
        logged.1 <= LINES_A_SECOND
    }

    /// The member to call for a key: its owner, or a fallback if the owner is skipped or has no session.
    fn owner(&self, key: &Key, tries: u32) -> Option<NodeId> {
        let owner = |nth| self.owners.owner(key.name(), tries as usize / TRIES_EACH as usize + nth);
        let mut away = self.away.lock().unwrap_or_else(PoisonError::into_inner);
        if !away.is_empty() {
            let now = Instant::now();
            away.retain(|_, until| now < *until);
        }
        let present = || (0..OTHERS_MAX).map_while(owner).filter(|node| !away.contains_key(node));
        let connected = present().find(|node| self.owners.is_connected(node));
        connected.or_else(|| present().next()).or_else(|| owner(0))
    }

    fn passes_over(&self, node: NodeId) {
        let mut away = self.away.lock().unwrap_or_else(PoisonError::into_inner);
        away.insert(node, Instant::now() + PASSED_OVER);
    }

    /// Sends a message to one member after another until a server accepts it or the deadline passes. It is retried only
    /// after errors that guarantee that it was not executed.
    async fn send<R: DeserializeOwned>(&self, key: &Key, message: &Prepared<R>) -> Result<R, CallError> {
        let (mut redirect, mut tries) = (None, 0_u32);
        loop {
            // Members with different placements may redirect a caller in a loop, so it periodically returns to the owner.
            let redirected = redirect.take().filter(|_| tries % TRIES_EACH != TRIES_EACH - 1);
            let node = redirected.or_else(|| self.owner(key, tries));
            let error = match node {
                Some(node) if self.owners.is_cut_off(&node) => return Err(CallError::NotConnected { node }),
                Some(node) => {
                    self.owners.reach(&node);
                    match message.send(&node, &self.layer).await {
                        Ok(reply) => return Ok(reply),
                        Err(error) => {
                            if matches!(error, CallError::Draining | CallError::NotConnected { .. }) {
                                self.passes_over(node);
                            }
                            named(error, key)
                        }
                    }
                }
                None => CallError::NoProc { node: self.system.node().clone(), name: key.to_string() },
            };
            tries += 1;
            match &error {
                CallError::NotOwner { owner } => redirect = Some(owner.clone()),
                error if may_pass(error) => {}
                _ => return Err(error),
            }
            if redirect.is_some() && tries < HOPS_AT_ONCE {
                continue;
            }
            let wait = WAIT_MIN * (1 << tries.min(WAIT_DOUBLINGS));
            if message.remaining() <= wait {
                return Err(error);
            }
            tokio::time::sleep(wait).await;
        }
    }
}

/// Whether a retry may succeed: a node is stopping or starting, or the server exited normally with the message in its mailbox.
/// None of these messages was executed.
fn may_pass(error: &CallError) -> bool {
    match error {
        CallError::NotConnected { .. }
        | CallError::NodeDown { .. }
        | CallError::NoProc { .. }
        | CallError::Draining => true,
        CallError::Exited { exit, stage } => {
            *stage == Stage::Queued && matches!(exit, Exit::Normal | Exit::Shutdown)
        }
        _ => false,
    }
}

/// The error, with the key in place of this layer's name.
fn named(error: CallError, key: &Key) -> CallError {
    match error {
        CallError::NoProc { node, .. } => CallError::NoProc { node, name: key.to_string() },
        error => error,
    }
}

/// The address of a kind of keyed servers, which has one server for each key. Cloning costs two reference counts.
pub struct Keyed<S> {
    callers: Arc<Callers>,
    kind: Arc<str>,
    server: PhantomData<fn(S)>,
}

impl<S: GenServer> Keyed<S> {
    /// The servers of that kind, for these callers.
    #[must_use]
    pub fn new(callers: Arc<Callers>, kind: &str) -> Self {
        Self { callers, kind: kind.into(), server: PhantomData }
    }

    /// The server of a key of 1 to 255 bytes. This sends nothing and does not validate the key: calls to an invalid key fail with
    /// [`NoProc`](CallError::NoProc).
    pub fn key(&self, name: impl AsRef<str>) -> KeyAddr<S> {
        let name = name.as_ref();
        let key = Key::new(&self.kind, name).map_err(|_| Malformed(Arc::clone(&self.kind), name.to_owned()));
        KeyAddr { callers: Arc::clone(&self.callers), key, server: PhantomData }
    }
}

/// The server of one key, wherever it is now.
///
/// It can be sent in messages: the node or client that reads it calls the same key.
pub struct KeyAddr<S> {
    callers: Arc<Callers>,
    key: Result<Key, Malformed>,
    server: PhantomData<fn(S)>,
}

/// The kind and the key as they were given, if either is malformed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Malformed(Arc<str>, String);

impl<S: GenServer> KeyAddr<S> {
    /// Sends a request and waits for its reply. The key's server starts if it is not running.
    pub fn call<M>(&self, message: M) -> KeyCall<M>
    where
        S: HandleCall<M>,
        M: Request + Wire,
    {
        KeyCall(self.sending(message))
    }

    /// Sends a message. Await it: it completes when the key's server has accepted the message, which takes as long as a call.
    pub fn cast<M>(&self, message: M) -> KeyCast<M>
    where
        S: HandleCast<M>,
        M: Wire,
    {
        KeyCast(self.sending(message))
    }

    fn sending<M>(&self, message: M) -> Sending<M> {
        Sending { callers: Arc::clone(&self.callers), key: self.key.clone(), message, timeout: None }
    }

    /// The node that serves the key, by the local view.
    #[must_use]
    pub fn owner(&self) -> Option<NodeId> {
        self.callers.owners.owner(self.key.as_ref().ok()?.name(), 0)
    }
}

/// Encodes a message after a prefix.
type Prepare<M, R> = fn(&System, &[u8], &M, Option<Duration>) -> Result<Prepared<R>, CallError>;

struct Sending<M> {
    callers: Arc<Callers>,
    key: Result<Key, Malformed>,
    message: M,
    timeout: Option<Duration>,
}

impl<M> Sending<M> {
    async fn run<R: DeserializeOwned>(self, what: What, prepare: Prepare<M, R>) -> Result<R, CallError> {
        let Self { callers, key, message, timeout } = self;
        let key = key.map_err(|malformed| {
            let name = malformed.to_string();
            if callers.may_log() {
                // The key may be user input, so the line is truncated.
                let shown: String = name.chars().take(SHOWN_MAX).collect();
                tracing::warn!(
                    key = shown,
                    "invalid kind or key of a keyed server: a key has 1 to 255 bytes"
                );
            }
            CallError::NoProc { node: callers.system.node().clone(), name }
        })?;
        let prepared = prepare(&callers.system, &prefix(what, Some(&key)), &message, timeout)?;
        drop(message);
        let sent =
            callers.send(&key, &prepared).await.inspect_err(|error| callers.system.count_failed_call(error));
        if let Err(error @ (CallError::NoProc { .. } | CallError::Unsupported { .. })) = &sent
            && callers.may_log()
        {
            tracing::warn!(
                key = key.to_string(),
                error = error.to_string(),
                "no keyed server accepts a message: do all members run this kind?"
            );
        }
        sent
    }
}

/// A call to the server of a key, from [`KeyAddr::call`]. Await it for the reply.
///
/// It ends exactly once, as any [`Call`](genserver::Call) does. It may be sent to several nodes, because the key
/// moves or a node stops, but only one server ever handles it.
///
/// # Cancel safety
///
/// If it is dropped before it completes, the call is cancelled, and may or may not be executed.
#[must_use = "a call is not sent unless it is awaited"]
pub struct KeyCall<M>(Sending<M>);

impl<M> KeyCall<M> {
    /// How long to wait for the reply. It overrides the system's configuration.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(timeout);
        self
    }
}

impl<M> IntoFuture for KeyCall<M>
where
    M: Request + Wire,
    M::Reply: Serialize + DeserializeOwned,
{
    type Output = Result<M::Reply, CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.0.run(What::Call, Prepared::call))
    }
}

/// A cast to the server of a key, from [`KeyAddr::cast`]. Await it: it completes when the server has accepted the message.
///
/// # Cancel safety
///
/// If it is dropped before it completes, the message may or may not have been accepted.
#[must_use = "a cast is not sent unless it is awaited"]
pub struct KeyCast<M>(Sending<M>);

impl<M> KeyCast<M> {
    /// How long to wait for a server to accept it. It overrides the system's configuration.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.0.timeout = Some(timeout);
        self
    }
}

impl<M: Wire> IntoFuture for KeyCast<M> {
    type Output = Result<(), CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.0.run(What::Cast, Prepared::cast))
    }
}

impl<S> Clone for Keyed<S> {
    fn clone(&self) -> Self {
        Self { callers: Arc::clone(&self.callers), kind: Arc::clone(&self.kind), server: PhantomData }
    }
}

impl<S> Clone for KeyAddr<S> {
    fn clone(&self) -> Self {
        Self { callers: Arc::clone(&self.callers), key: self.key.clone(), server: PhantomData }
    }
}

/// The same key of the same kind.
impl<S> PartialEq for KeyAddr<S> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl<S> Eq for KeyAddr<S> {}

/// Serialises only the kind and the key.
impl<S> Serialize for KeyAddr<S> {
    fn serialize<T: Serializer>(&self, serializer: T) -> Result<T::Ok, T::Error> {
        let parts = match &self.key {
            Ok(key) => (key.kind(), key.name()),
            Err(Malformed(kind, name)) => (&**kind, name.as_str()),
        };
        parts.serialize(serializer)
    }
}

impl<'de, S: GenServer> Deserialize<'de> for KeyAddr<S> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (kind, name) = <(String, String)>::deserialize(deserializer)?;
        let find = System::in_scope().and_then(|system| system.host::<FindCallers>());
        let callers = find.and_then(|find| (find.0)()).ok_or_else(|| D::Error::custom(NO_CALLERS))?;
        Ok(Keyed::new(callers, &kind).key(name))
    }
}

impl fmt::Debug for FindCallers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FindCallers").finish_non_exhaustive()
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.0, self.1)
    }
}

impl<S> fmt::Debug for Keyed<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Keyed").field(&self.kind).finish()
    }
}

/// `carts/user:42`
impl<S> fmt::Display for KeyAddr<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Ok(key) => fmt::Display::fmt(key, formatter),
            Err(malformed) => fmt::Display::fmt(malformed, formatter),
        }
    }
}

impl<S> fmt::Debug for KeyAddr<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "KeyAddr({self})")
    }
}

impl<M> fmt::Debug for KeyCall<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyCall").field("key", &self.0.key).finish_non_exhaustive()
    }
}

impl<M> fmt::Debug for KeyCast<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("KeyCast").field("key", &self.0.key).finish_non_exhaustive()
    }
}

impl fmt::Debug for Callers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Callers").field("system", &self.system).finish_non_exhaustive()
    }
}

const NO_CALLERS: &str =
    "the address of a key is read from a message, by a node or client that can call keyed servers";
/// Characters of a malformed key in the log: more than the longest kind and key have.
const SHOWN_MAX: usize = 400;
/// Enough to identify the kinds and keys that fail.
const LINES_A_SECOND: u32 = 10;
/// The attempts at one node before the next is tried.
const TRIES_EACH: u32 = 4;
/// How many nodes may be skipped at once, before callers wait for one of them.
const OTHERS_MAX: usize = 8;
/// A stopping node has exited or restarted by then.
const PASSED_OVER: Duration = Duration::from_secs(1);
/// How often a caller follows `NotOwner` without a pause: to the key's server, and once more if the key has just moved.
const HOPS_AT_ONCE: u32 = 3;
/// The initial backoff, which doubles with each retry.
const WAIT_MIN: Duration = Duration::from_millis(1);
/// So that a caller notices within 64 ms that its key is served again.
const WAIT_DOUBLINGS: u32 = 6;
