//! Kinds of durable servers: their first states, indexes and settings.

mod any;
mod declared_keys;
pub(crate) mod index;
mod retry;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use genserver::{
    DefaultOrCreate, GenServer, JsonError, JsonFailure, JsonRequest, Resources, Routes, System, Tagged, Wire,
};
use keyed::Key;
use netkernel::BoxFuture;
use serde::Serialize;
use values::cbor::Ignored;
use values::signature::Structure;

pub(crate) use self::any::{AnyKind, TypedHeaders, Unsound, decode};
use self::any::{Untyped, decode_whole};
use self::index::Function;
pub use self::retry::Retry;
use crate::build_id::build_of_program;
use crate::client::TIMEOUT_MAX;
use crate::collections::row_type::stored_structure;
use crate::error::{Error, SpawnError};
use crate::format::encoding::tag_of;
use crate::format::encoding::trust::Trust;
use crate::format::schema::{Schema, Sort, StoredType};
use crate::format::sort_key::MapKey;

/// Configures a kind of durable servers. A closure is enough: `|key: &str| Account::default()`.
///
/// ```
/// # use genserver::*;
/// # use serde::{Deserialize, Serialize};
/// use std::time::Duration;
///
/// use durable::Kind;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Session {
///     visits: u64,
/// }
/// impl Wire for Session {
///     const TAG: &'static str = "session"; // a stored state has a tag and a version, as messages have
/// }
/// impl GenServer for Session {}
///
/// let sessions = Kind::new(|_key: &str| Session::default()).delete_after(Duration::from_secs(86_400));
/// # let _: Kind<Session> = sessions;
/// ```
pub struct Kind<S: GenServer> {
    /// `None` if it has a constructor.
    begin: Option<Box<Begin<S>>>,
    /// Each has its position in [`Untyped::readers`].
    readers: Vec<Reader<S>>,
    untyped: Untyped,
}

type Begin<S> = dyn Fn(&str) -> S + Send + Sync;
type Reader<S> = fn(&System, &Tagged) -> Result<(S, Ignored), String>;

type OfState = dyn Fn(&dyn Any) -> bool + Send + Sync;
type HashOfBody = dyn Fn(&[u8]) -> Option<u64> + Send + Sync;
type CheckCast = dyn Fn(JsonRequest) -> BoxFuture<'static, Result<(), JsonFailure>> + Send + Sync;

pub(crate) struct Options {
    pub(crate) idle: Duration,
    pub(crate) has_timers_in_memory: bool,
    pub(crate) mailbox: usize,
    pub(crate) delete_after: Option<Duration>,
    pub(crate) idempotency_ttl: Duration,
    pub(crate) inbox: usize,
    pub(crate) turn_timeout: Duration,
    pub(crate) retry: Retry,
    /// The tags of the messages that create a key. With any, a key without a stored state is absent.
    pub(crate) constructors: Vec<String>,
    /// Also outside a transaction.
    pub(crate) rolls_back_on_err: bool,
    /// Its states agree with those of other keys and with messages, so an older one alone would be wrong.
    pub(crate) forbids_put_back: bool,
    pub(crate) flushes_for_lists: bool,
    /// Deleting a key frees its idempotency keys.
    pub(crate) has_receipts_per_life: bool,
    /// By the tag of a message, whether a state lets it run before its commit.
    pub(crate) early: BTreeMap<&'static str, Box<OfState>>,
    pub(crate) shares_turns: bool,
    /// By the tag of a message, the hash that recognises it under an idempotency key although its bytes differ.
    pub(crate) meanings: BTreeMap<&'static str, Box<HashOfBody>>,
    /// In its state and the messages that it sends.
    pub(crate) trust: Trust,
    pub(crate) build: Option<String>,
    pub(crate) resources: Resources,
    pub(crate) check_cast: Option<Box<CheckCast>>,
    /// What the store remembers of it. Set when it is declared, unless it is an engine's own.
    pub(crate) schema: Option<Schema>,
}

impl Options {
    fn new() -> Self {
        Self {
            idle: IDLE,
            has_timers_in_memory: false,
            mailbox: MAILBOX,
            delete_after: None,
            idempotency_ttl: IDEMPOTENCY_TTL,
            inbox: INBOX,
            turn_timeout: TIMEOUT_MAX,
            retry: Retry::default(),
            constructors: Vec::new(),
            rolls_back_on_err: false,
            forbids_put_back: false,
            flushes_for_lists: false,
            has_receipts_per_life: false,
            early: BTreeMap::new(),
            shares_turns: false,
            meanings: BTreeMap::new(),
            trust: Trust::None,
            build: None,
            resources: Resources::default(),
            check_cast: None,
            schema: None,
        }
    }

    /// The build of the kind's code. The file of an interpreter says nothing about a server in another language.
    pub(crate) fn build(&self) -> Option<String> {
        if self.check_cast.is_some() {
            return None;
        }
        self.build.clone().or_else(build_of_program)
    }

    /// Fails unless a key that exists, or one that does not, can take this message.
    pub(crate) fn check_existence(&self, key: &Key, exists: bool, message: &Tagged) -> Result<(), Error> {
        if self.constructors.is_empty() {
            return Ok(());
        }
        let is_known = |tag: &str| self.constructors.iter().any(|known| known == tag);
        let creates = match message.tag.as_str() {
            // Its first field is the tag. Python takes a hyphen or a space in that for an underscore.
            JsonRequest::TAG => postcard::take_from_bytes::<&str>(&message.body)
                .is_ok_and(|(tag, _)| is_known(tag) || is_known(&tag.replace(['-', ' '], "_"))),
            tag => is_known(tag),
        };
        match (exists, creates) {
            (true, true) => Err(Error::AlreadyExists { key: key.to_string() }),
            (false, false) => Err(Error::NotFound { key: key.to_string() }),
            (true, false) | (false, true) => Ok(()),
        }
    }

    /// Begins the check of a cast from outside, if it is for a server in another language.
    pub(crate) fn check_foreign_cast(
        &self,
        message: &Tagged,
    ) -> Option<impl Future<Output = Result<(), JsonError>> + use<>> {
        let check = self.check_cast.as_ref().filter(|_| tag_of(message) == JsonRequest::TAG)?;
        let checked = check(postcard::from_bytes(&message.body).ok()?);
        Some(async { checked.await.map_err(JsonError::Foreign) })
    }
}

impl<S: GenServer + Wire> Kind<S> {
    /// Servers that begin with the state that `begin` returns for their key.
    ///
    /// A key is stored from its first change on, so reading a key does not create it. A state with a random id or the current time is
    /// stored by the key's first message. To find that out, `begin` runs repeatedly.
    pub fn new(begin: impl Fn(&str) -> S + Send + Sync + 'static) -> Self {
        Self::beginning_with(Some(Box::new(begin)))
    }

    fn beginning_with(begin: Option<Box<Begin<S>>>) -> Self {
        let mut untyped = Untyped::new(S::TAG, S::VERSION);
        untyped.options.constructors =
            Routes::<S>::constructor_tags().into_iter().map(str::to_owned).collect();
        untyped.options.rolls_back_on_err = !untyped.options.constructors.is_empty();
        Self { begin, readers: Vec::from([decode::<S> as Reader<S>]), untyped }
    }

    /// Fails if it has both a first state and a constructor.
    pub(crate) fn check_first_state(&self) -> Result<(), SpawnError> {
        match self.begin {
            Some(_) if !Routes::<S>::constructor_tags().is_empty() => {
                Err(SpawnError::FirstState { tag: S::TAG.to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Also reads the states of an earlier version. A state is stored in the new version when it next changes.
    ///
    /// Keep it until a [migration](crate::Durable::migrate) has ended. A field that is added with a default, or fields in another order, need no new version.
    ///
    /// `Old` needs the stored tag, and every stored field that is not null. A state with another field stays as it is, and its calls
    /// fail as [`Error::UnreadableState`](crate::Error::UnreadableState).
    #[must_use]
    pub fn upgrade<Old: Wire + Into<S>>(mut self) -> Self {
        let read: Reader<S> =
            |system, state| decode_whole::<Old>(system, state).map(|old| (old.into(), Ignored::default()));
        self.untyped.readers.insert((Old::TAG, Old::VERSION), self.readers.len());
        self.untyped.older.push((Old::VERSION, Structure::of::<Old>));
        self.untyped.upgrades.push(stored_type::<Old>);
        self.readers.push(read);
        self
    }

    /// Orders the kind's keys by a pure function of their states, for [`Durable::index`](crate::Durable::index).
    ///
    /// Prefer [`indexed_by`](Self::indexed_by) or `App::index`, unless the function captures values. They give readers the type of the key.
    ///
    /// The function returns the values under which a key is found: an `Option`, or up to 64. They sort as the keys of a
    /// [`Map`](crate::Map) do. The index changes in the same write as the state. If the function panics, the turn is rolled back.
    ///
    /// A new index is built in the background, and so is one that a build without it has dropped, or whose function has changed.
    /// To find a change, each shard reads the kind's states once after a deploy. Queries wait meanwhile, and fail as
    /// [`Error::IndexIncomplete`](crate::Error::IndexIncomplete) at their timeout. A closure that captures values is checked like that by each process that leads.
    #[must_use]
    pub fn index<I>(self, name: &str, values: impl Fn(&S) -> I + Send + Sync + 'static) -> Self
    where
        I: IntoIterator<Item: MapKey + Serialize>,
    {
        self.with_index(name, Function::new(values, None).with_model(I::Item::__model()))
    }

    pub(crate) fn with_index(mut self, name: &str, function: Function) -> Self {
        self.untyped.indexes.push((name.to_owned(), function));
        self
    }

    pub(crate) fn options_mut(&mut self) -> &mut Options {
        &mut self.untyped.options
    }

    /// How long a server without messages stays in memory, with its timers and tasks. Default one minute.
    ///
    /// On a busy shard, a server that has neither timers nor tasks leaves memory sooner.
    #[must_use]
    pub fn idle(mut self, idle: Duration) -> Self {
        self.untyped.options.idle = idle;
        self
    }

    /// Lets its handlers use `cast_after` and `cast_every`, for work that may be lost, such as refreshing a cache.
    ///
    /// Those timers end when the key [leaves memory](Self::idle), its leader changes or a turn is rolled back. So without this, a turn
    /// that starts one fails, unless it keeps its `ReplyTo`. A [reminder](crate::DurableCx::remind) is stored.
    #[must_use]
    pub fn timers_in_memory(mut self) -> Self {
        self.untyped.options.has_timers_in_memory = true;
        self
    }

    /// How many calls, and how many casts from outside, may wait for one key. Further ones fail as [`Error::Overloaded`](crate::Error::Overloaded). Default 1,024.
    #[must_use]
    pub fn mailbox(mut self, calls: usize) -> Self {
        self.untyped.options.mailbox = calls.max(1);
        self
    }

    /// How many stored messages may wait for one key, within 64 MiB. Turns that [send](crate::DurableCx::send) it more are then
    /// rolled back as [`Error::Overloaded`](crate::Error::Overloaded). Default 16,384.
    ///
    /// Messages that are already on their way still arrive. The turn of a stored message may also send to a full inbox that waits
    /// for its own, because neither would ever drain otherwise.
    #[must_use]
    pub fn inbox(mut self, messages: usize) -> Self {
        self.untyped.options.inbox = messages.max(1);
        self
    }

    /// How long one turn may take. Default 30 minutes, the longest that a call can wait.
    ///
    /// The handler is then dropped at its `await`, and the turn is rolled back. A handler that blocks its thread cannot be ended.
    #[must_use]
    pub fn turn_timeout(mut self, limit: Duration) -> Self {
        self.untyped.options.turn_timeout = limit;
        self
    }

    /// How reminders and stored messages are retried when their turn fails.
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.untyped.options.retry = retry;
        self
    }

    /// Deletes a key that has had no message for this long and has no reminder. Time without a leader does not count.
    ///
    /// A longer duration applies to stored keys at once. A shorter one may apply only when the old one has passed. A key that was
    /// stored without any duration stays until its next message.
    #[must_use]
    pub fn delete_after(mut self, idle: Duration) -> Self {
        self.untyped.options.delete_after = Some(idle);
        self
    }

    /// How long a used [idempotency key](crate::DurableCall::idempotency_key) is remembered, with its reply. Default a day.
    ///
    /// It is at least an hour, which outlasts the retries of one call. A transaction gets the longest time of its kinds. A change
    /// applies to later calls. Time without a leader does not count.
    #[must_use]
    pub fn idempotency_ttl(mut self, time: Duration) -> Self {
        self.untyped.options.idempotency_ttl = time.clamp(2 * TIMEOUT_MAX, IDEMPOTENCY_TTL_MAX);
        self
    }

    /// Gives the servers on this node a value that is not part of their state, such as a connection pool. They get it by its
    /// type, from [`Cx::resource`](genserver::Cx::resource).
    #[must_use]
    pub fn resource<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        self.untyped.options.resources = self.untyped.options.resources.with(resource);
        self
    }

    /// Like [`resource`](Self::resource), for several values. One that the kind already has is kept.
    #[must_use]
    pub fn resources(mut self, resources: &Resources) -> Self {
        self.untyped.options.resources = self.untyped.options.resources.or(resources);
        self
    }

    /// Refuses to [put back](crate::PastKey::put_back) an older state of a key. It is for a kind that would repeat or lose work then.
    #[must_use]
    pub fn forbid_put_back(mut self) -> Self {
        self.untyped.options.forbids_put_back = true;
        self
    }

    /// Describes its types, unless their language has.
    pub(crate) fn with_schema(mut self) -> Self {
        let upgrades = self.untyped.upgrades.iter().map(|of| of()).collect();
        self.untyped.options.schema.get_or_insert_with(|| Schema {
            sort: Sort::Server,
            current: stored_type::<S>(),
            upgrades,
        });
        self
    }

    pub(crate) fn rolling_back_on_err(mut self) -> Self {
        self.untyped.options.rolls_back_on_err = true;
        self
    }
}

fn stored_type<S: Wire>() -> StoredType {
    StoredType { tag: S::TAG.to_owned(), version: S::VERSION.into(), structure: stored_structure::<S>() }
}

impl<S: GenServer + Wire + DefaultOrCreate> Default for Kind<S> {
    /// Servers that are absent until a constructor of their type creates them. Without one they begin with the default state.
    fn default() -> Self {
        match S::DEFAULT {
            Some(default) if Routes::<S>::constructor_tags().is_empty() => Self::new(move |_| default()),
            _ => Self::beginning_with(None),
        }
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
        formatter.debug_struct("Kind").field("idle", &self.untyped.options.idle).finish_non_exhaustive()
    }
}

/// Loading a key again takes microseconds, so this mostly decides how long timers and tasks live.
const IDLE: Duration = Duration::from_secs(60);
/// As the mailbox of any gen_server.
const MAILBOX: usize = 1_024;
/// Far above a burst that a healthy key works off, so that only a blocked or overwhelmed key pushes back.
pub(crate) const INBOX: usize = 16_384;
/// As most payment APIs.
pub(crate) const IDEMPOTENCY_TTL: Duration = Duration::from_secs(86_400);
/// A thousand years, so that no sum of times overflows.
const IDEMPOTENCY_TTL_MAX: Duration = Duration::from_secs(365_000 * 86_400);
