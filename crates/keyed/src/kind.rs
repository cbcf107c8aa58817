//! Kinds of keyed servers: how their servers are created, deactivated, moved and merged.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use genserver::signature::{Mismatch, Signature};
use genserver::{Exit, GenServer, LocalAddr, MessageInfo, Resources, ServerInfo, System, Undecoded, Wire};
use netcore::BoxFuture;
use tokio::sync::oneshot;

use crate::keeper::under_lock;
use crate::key::Key;
use crate::proto::State;
use crate::slots::Watch;
use crate::wire::Saved;

/// The factory and the settings of one kind of servers. A closure alone is enough: `|key: &str| Cart::new(key)`.
///
/// ```
/// # use genserver::*;
/// # use serde::{Deserialize, Serialize};
/// use std::time::Duration;
///
/// use keyed::Kind;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Cart {
///     items: Vec<String>,
/// }
/// impl Wire for Cart {
///     const TAG: &'static str = "cart"; // the state is serialised like a message
/// }
/// impl GenServer for Cart {}
///
/// let carts = Kind::new(|_key: &str| Cart::default()).idle(Duration::from_secs(60)).merge(|mut one, other| {
///     one.items.extend(other.items);
///     one
/// });
/// # let _: Kind<Cart> = carts;
/// ```
pub struct Kind<S: GenServer> {
    begin: Box<dyn Fn(&str) -> S + Send + Sync>,
    merge: Option<Merge<S>>,
    snapshot: Option<Snapshot<S>>,
    /// The decoders of states, by tag and version.
    readers: BTreeMap<(&'static str, u16), Reader<S>>,
    idle: Duration,
    delete_after: Duration,
    mailbox: Option<usize>,
    resources: Resources,
    /// Whether any server's state has passed a serialisation round trip.
    is_sound: AtomicBool,
}

type Reader<S> = fn(&System, &[u8], &Signature) -> Result<S, Mismatch>;

enum Merge<S> {
    Sync(Box<dyn Fn(S, S) -> S + Send + Sync>),
    Async(Box<dyn Fn(S, S) -> Fetched<S> + Send + Sync>),
}

type Snapshot<S> = Arc<dyn Fn(&S) -> Fetched<S> + Send + Sync>;
/// A state that another language provides, or why it cannot.
type Fetched<S> = BoxFuture<'static, Result<S, String>>;

impl<S: GenServer + Wire> Kind<S> {
    /// A kind whose servers `begin` creates from their key. It runs for every new key, between other keys' messages, so
    /// slow work belongs in [`GenServer::init`].
    pub fn new(begin: impl Fn(&str) -> S + Send + Sync + 'static) -> Self {
        let read: Reader<S> = System::decode_signed;
        Self {
            begin: Box::new(begin),
            merge: None,
            snapshot: None,
            readers: BTreeMap::from([((S::TAG, S::VERSION), read)]),
            idle: IDLE,
            delete_after: Duration::MAX,
            mailbox: None,
            resources: Resources::default(),
            is_sound: AtomicBool::new(false),
        }
    }

    /// Merges two states, after a partition in which a key had a server on both sides. The default keeps the state that has
    /// handled more messages.
    #[must_use]
    pub fn merge(mut self, merge: impl Fn(S, S) -> S + Send + Sync + 'static) -> Self {
        self.merge = Some(Merge::Sync(Box::new(merge)));
        self
    }

    /// Like [`merge`](Self::merge), for servers in other languages. Only the key's own messages wait for the result. The
    /// future must end, and must not panic.
    #[doc(hidden)]
    #[must_use]
    pub fn merge_async(mut self, merge: impl Fn(S, S) -> Fetched<S> + Send + Sync + 'static) -> Self {
        self.merge = Some(Merge::Async(Box::new(merge)));
        self
    }

    /// For servers in other languages, whose state is not in `S`. The copy that `snapshot` returns is serialised in place of a
    /// running server. The future must end, and must not panic.
    #[doc(hidden)]
    #[must_use]
    pub fn snapshot_async(mut self, snapshot: impl Fn(&S) -> Fetched<S> + Send + Sync + 'static) -> Self {
        self.snapshot = Some(Arc::new(snapshot));
        self
    }

    /// How long an idle server keeps running. After that only its state is kept, until the next message.
    /// Default 5 minutes.
    #[must_use]
    pub fn idle(mut self, idle: Duration) -> Self {
        self.idle = idle;
        self
    }

    /// Deletes the state of a key that has had no message for this long. By default it is kept for ever.
    ///
    /// The next message starts a new server. Messages of the server's own timers count, too. The timer restarts when the key
    /// moves to another node. Keys are checked at intervals, so a key may be deleted late, typically by less than 30 s, but never
    /// early.
    #[must_use]
    pub fn delete_after(mut self, idle: Duration) -> Self {
        self.delete_after = idle;
        self
    }

    /// Gives the servers on this node a value that is not part of their state, such as a connection pool. They get it by its
    /// type, from [`Cx::resource`](genserver::Cx::resource). A server that has moved gets the value of its new node.
    #[must_use]
    pub fn resource<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        self.resources = self.resources.with(resource);
        self
    }

    /// The capacity of a server's mailbox. It overrides the system's configuration.
    #[must_use]
    pub fn mailbox(mut self, messages: usize) -> Self {
        self.mailbox = Some(messages);
        self
    }

    /// Converts states of an earlier version, which come from nodes that are not upgraded yet.
    #[must_use]
    pub fn upgrade<Old: Wire + Into<S>>(mut self) -> Self {
        let read: Reader<S> =
            |system, state, signature| system.decode_signed::<Old>(state, signature).map(Into::into);
        self.readers.insert((Old::TAG, Old::VERSION), read);
        self
    }

    fn read(&self, system: &System, state: &State) -> Result<(S, u64), Exit> {
        let (saved, signature) = Saved::read(state).ok_or_else(|| failed("its state is malformed"))?;
        let Some(read) = self.readers.get(&(saved.tag.as_str(), saved.version)) else {
            let Saved { tag, version, .. } = saved;
            return Err(failed(format_args!(
                "its state is a `{tag}` version {version}, which this node cannot read"
            )));
        };
        let server =
            contain(|| under_lock(|| read(system, &saved.state, &signature)))?.map_err(|mismatch| {
                failed(format_args!(
                    "its state, a `{}` version {}, cannot be decoded: {mismatch}",
                    saved.tag, saved.version
                ))
            })?;
        Ok((server, saved.handled))
    }

    /// Rejects the first server if its state fails a serialisation round trip. Otherwise a faulty type, such as one with a field
    /// that serde omits, would lose each key's state when its server is deactivated.
    fn check(&self, system: &System, server: &S) -> Result<(), Exit> {
        if self.is_sound.load(Ordering::Relaxed) {
            return Ok(());
        }
        let state = under_lock(|| save(system, server, 0));
        if let Err(exit) = state.and_then(|state| self.read(system, &state)) {
            return Err(failed(format_args!("its state could not be kept: {exit}")));
        }
        self.is_sound.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl<S, F> From<F> for Kind<S>
where
    S: GenServer + Wire,
    F: Fn(&str) -> S + Send + Sync + 'static,
{
    fn from(begin: F) -> Self {
        Self::new(begin)
    }
}

impl<S: GenServer> fmt::Debug for Kind<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Kind").field("idle", &self.idle).finish_non_exhaustive()
    }
}

/// A type-erased kind.
pub(crate) trait AnyKind: Send + Sync {
    fn idle(&self) -> Duration;

    fn delete_after(&self) -> Duration;

    /// Starts the server of a key, from its state if it has one. `watch` is notified of its end.
    fn start(&self, system: &System, watch: Watch, state: Option<&State>)
    -> Result<Arc<dyn AnyServer>, Exit>;

    /// Merges two states.
    fn merge(&self, system: &System, key: &Key, one: State, other: State) -> Merged;

    /// A saved state in JSON, or why it has no such form.
    fn in_json(&self, system: &System, state: &State) -> Json;

    fn messages(&self, system: &System) -> Vec<MessageInfo>;
}

impl<S: GenServer + Wire> AnyKind for Kind<S> {
    fn idle(&self) -> Duration {
        self.idle.min(self.delete_after)
    }

    fn delete_after(&self) -> Duration {
        self.delete_after
    }

    fn messages(&self, system: &System) -> Vec<MessageInfo> {
        system.messages_of::<S>()
    }

    fn in_json(&self, system: &System, state: &State) -> Json {
        let (server, _) = self.read(system, state).map_err(|exit| exit.to_string())?;
        contain(|| in_json(system, &server)).map_err(|exit| exit.to_string())?
    }

    fn start(
        &self,
        system: &System,
        watch: Watch,
        state: Option<&State>,
    ) -> Result<Arc<dyn AnyServer>, Exit> {
        let (server, before) = match state.map(|state| (state, self.read(system, state))) {
            Some((_, Ok(read))) => read,
            Some((state, Err(exit))) if handled(state) != Some(0) => return Err(exit),
            // A state that has handled no message can be discarded. It may be of another type, which accepted none.
            _ => {
                let server = contain(|| under_lock(|| (self.begin)(watch.key().name())))?;
                self.check(system, &server)?;
                (server, 0)
            }
        };
        let (saving, snapshot) = (system.clone(), self.snapshot.clone());
        let spawn = system.spawn_unnamed(server).unlisted().counted_as("keyed", watch.key().kind());
        let spawn = spawn.logged_as(watch.key().clone()).on_end(move |ended| {
            let total = before + ended.handled;
            match (ended.state, snapshot) {
                (Ok(server), Some(snapshot)) => {
                    let copy = snapshot(&server);
                    let state = async move { save(&saving, &copy.await.map_err(failed)?, total) };
                    watch.ends_after(Box::pin(state), ended.handled);
                }
                (state, _) => {
                    watch.ended(state.and_then(|server| save(&saving, &server, total)), ended.handled);
                }
            }
        });
        let spawn = spawn.resources(self.resources.clone());
        let spawn = match self.mailbox {
            Some(messages) => spawn.mailbox(messages),
            None => spawn,
        };
        Ok(Arc::new(Started { addr: spawn.begin().map_err(failed)?, snapshot: self.snapshot.clone() }))
    }

    fn merge(&self, system: &System, key: &Key, one: State, other: State) -> Merged {
        let both = || Ok((self.read(system, &one)?, self.read(system, &other)?));
        match &self.merge {
            None => Merged::Now(busier(one, other)),
            Some(Merge::Sync(merge)) => {
                let merged = both().and_then(|(one, other)| {
                    let state = contain(|| under_lock(|| merge(one.0, other.0)))?;
                    save(system, &state, one.1 + other.1)
                });
                Merged::Now(merged.unwrap_or_else(|exit| unmerged(key, &exit, one, other)))
            }
            Some(Merge::Async(merge)) => {
                let merging = both().map(|(one, other)| (merge(one.0, other.0), one.1 + other.1));
                let (system, key) = (system.clone(), key.clone());
                Merged::Later(Box::pin(async move {
                    let merged = async {
                        let (state, handled) = merging?;
                        save(&system, &state.await.map_err(failed)?, handled)
                    };
                    Ok(merged.await.unwrap_or_else(|exit| unmerged(&key, &exit, one, other)))
                }))
            }
        }
    }
}

pub(crate) enum Merged {
    Now(State),
    Later(PendingState),
}

pub(crate) type PendingState = BoxFuture<'static, Result<State, Exit>>;

fn unmerged(key: &Key, exit: &Exit, one: State, other: State) -> State {
    tracing::error!(
        key = key.to_string(),
        exit = exit.to_string(),
        "two states cannot be merged: the one that has handled more messages stays"
    );
    busier(one, other)
}

/// Of two states, the one whose servers have handled more messages.
pub(crate) fn busier(one: State, other: State) -> State {
    if handled(&other) > handled(&one) { other } else { one }
}

/// How many messages the servers of a state have handled.
fn handled(state: &State) -> Option<u64> {
    Saved::read(state).map(|(saved, _)| saved.handled)
}

/// The type-erased running server of a key.
pub(crate) trait AnyServer: Send + Sync {
    /// Returns the message if the server has ended or is about to.
    fn deliver(&self, message: Undecoded) -> Result<(), Undecoded>;
    fn info(&self) -> ServerInfo;
    /// Lets the server finish its mailbox and end. Its `Watch` gets the state.
    fn reclaim(&self);
    /// Sends its state, after the queued messages.
    fn in_json(&self, system: System, to: oneshot::Sender<BoxFuture<'static, Json>>);
}

pub(crate) type Json = Result<String, String>;

fn in_json<S: Wire>(system: &System, server: &S) -> Json {
    system.encode_json(server).map_err(|failure| match failure {
        genserver::JsonFailure::Reply { reason } => format!("its state {reason}"),
        failure => failure.to_string(),
    })
}

struct Started<S: GenServer> {
    addr: LocalAddr<S>,
    snapshot: Option<Snapshot<S>>,
}

impl<S: GenServer + Wire> AnyServer for Started<S> {
    fn in_json(&self, system: System, to: oneshot::Sender<BoxFuture<'static, Json>>) {
        let snapshot = self.snapshot.clone();
        self.addr.peek(move |server| {
            drop(to.send(match snapshot.map(|snapshot| snapshot(server)) {
                Some(copy) => Box::pin(async move { in_json(&system, &copy.await?) }),
                None => Box::pin(std::future::ready(in_json(&system, server))),
            }));
        });
    }

    fn deliver(&self, message: Undecoded) -> Result<(), Undecoded> {
        message.deliver(&self.addr)
    }

    fn info(&self) -> ServerInfo {
        self.addr.info()
    }

    fn reclaim(&self) {
        self.addr.reclaim(RECLAIM_WITHIN);
    }
}

fn save<S: Wire>(system: &System, server: &S, handled: u64) -> Result<State, Exit> {
    let (state, signature) = contain(|| system.encode_stored_signed(server))?.map_err(|error| {
        failed(format_args!("`{}` version {} cannot be encoded: {error}", S::TAG, S::VERSION))
    })?;
    let saved = Saved { tag: S::TAG.to_owned(), version: S::VERSION, handled, state };
    Ok(saved.write(&signature))
}

fn failed(error: impl fmt::Display) -> Exit {
    Exit::Failed { reason: error.to_string() }
}

/// Runs user code, and catches its panics.
fn contain<T>(body: impl FnOnce() -> T) -> Result<T, Exit> {
    catch_unwind(AssertUnwindSafe(body)).map_err(|payload| {
        let text = payload.downcast_ref::<&str>().copied();
        let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
        Exit::Panicked { message: text.unwrap_or("a panic without a message").to_owned() }
    })
}

/// Longer than a typical pause in a user's session, and short enough that abandoned sessions do not fill the memory.
const IDLE: Duration = Duration::from_secs(5 * 60);
/// Six times a caller's timeout. A server that takes longer would delay its node's departure.
const RECLAIM_WITHIN: Duration = Duration::from_secs(30);
