//! Kinds of durable servers: how their states are created, stored and loaded.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use genserver::{GenServer, JsonError, JsonFailure, JsonRequest, Resources, Stepped, System, Tagged, Wire};
use netkernel::BoxFuture;

use crate::client::TIMEOUT_MAX;
use crate::effects::Effects;
use crate::error::Error;
use crate::reminders::Retry;
use crate::server::{JsonCheck, Server, contain};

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
    begin: Box<dyn Fn(&str) -> S + Send + Sync>,
    /// How states are read, by tag and version.
    readers: BTreeMap<(&'static str, u16), Reader<S>>,
    options: Options,
}

type Reader<S> = fn(&System, &[u8]) -> Option<S>;

type CheckCast = dyn Fn(JsonRequest) -> BoxFuture<'static, Result<(), JsonFailure>> + Send + Sync;

pub(crate) struct Options {
    pub(crate) idle: Duration,
    pub(crate) mailbox: usize,
    pub(crate) delete_after: Option<Duration>,
    pub(crate) inbox: usize,
    pub(crate) turn_timeout: Duration,
    pub(crate) retry: Retry,
    resources: Resources,
    check_cast: Option<Box<CheckCast>>,
}

impl Options {
    /// Begins the check of a cast from outside, if it is for a server in another language.
    pub(crate) fn check_foreign_cast(
        &self,
        message: &Tagged,
    ) -> Option<impl Future<Output = Result<(), JsonError>> + use<>> {
        let check = self.check_cast.as_ref().filter(|_| message.is::<JsonRequest>())?;
        let checked = check(postcard::from_bytes(&message.body).ok()?);
        Some(async { checked.await.map_err(JsonError::Foreign) })
    }
}

impl<S: GenServer + Wire> Kind<S> {
    /// Servers that begin with the state that `begin` returns for their key.
    ///
    /// A key is stored from its first change on, so reading a key does not create it. Until then `begin` may run again: set a
    /// creation time or a random id in a handler.
    pub fn new(begin: impl Fn(&str) -> S + Send + Sync + 'static) -> Self {
        let read: Reader<S> = |system, state| system.decode::<S>(state).ok();
        Self {
            begin: Box::new(begin),
            readers: BTreeMap::from([((S::TAG, S::VERSION), read)]),
            options: Options {
                idle: IDLE,
                mailbox: MAILBOX,
                delete_after: None,
                inbox: INBOX,
                turn_timeout: TIMEOUT_MAX,
                retry: Retry::default(),
                resources: Resources::default(),
                check_cast: None,
            },
        }
    }

    /// Also reads the states of an earlier version. A state is stored in the new version when it next changes.
    #[must_use]
    pub fn upgrade<Old: Wire + Into<S>>(mut self) -> Self {
        let read: Reader<S> = |system, state| system.decode::<Old>(state).ok().map(Into::into);
        self.readers.insert((Old::TAG, Old::VERSION), read);
        self
    }

    /// How long a server without messages stays in memory, with its timers and tasks. Default one minute.
    ///
    /// On a busy shard, a server that has neither timers nor tasks leaves memory sooner.
    #[must_use]
    pub fn idle(mut self, idle: Duration) -> Self {
        self.options.idle = idle;
        self
    }

    /// How many calls, and how many casts from outside, may wait for one key. Further ones fail as [`Error::Overloaded`]. Default 1,024.
    #[must_use]
    pub fn mailbox(mut self, calls: usize) -> Self {
        self.options.mailbox = calls.max(1);
        self
    }

    /// How many stored messages may wait for one key, within 64 MiB. Turns that [send](crate::DurableCx::send) it more are then
    /// rolled back as [`Error::Overloaded`]. Default 16,384.
    ///
    /// Messages that are already on their way still arrive. The turn of a stored message may also send to a full inbox that waits
    /// for its own, because neither would ever drain otherwise.
    #[must_use]
    pub fn inbox(mut self, messages: usize) -> Self {
        self.options.inbox = messages.max(1);
        self
    }

    /// How long one turn may take. Default 30 minutes, the longest that a call can wait.
    ///
    /// The handler is then dropped at its `await`, and the turn is rolled back. A handler that blocks its thread cannot be ended.
    #[must_use]
    pub fn turn_timeout(mut self, limit: Duration) -> Self {
        self.options.turn_timeout = limit;
        self
    }

    /// How reminders and stored messages are retried when their turn fails.
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.options.retry = retry;
        self
    }

    /// Deletes a key that has had no message for this long and has no reminder. Time without a leader does not count.
    ///
    /// A longer duration applies to stored keys at once. A shorter one may apply only when the old one has passed. A key that was
    /// stored without any duration stays until its next message.
    #[must_use]
    pub fn delete_after(mut self, idle: Duration) -> Self {
        self.options.delete_after = Some(idle);
        self
    }

    /// Gives the servers on this node a value that is not part of their state, such as a connection pool. They get it by its
    /// type, from [`Cx::resource`](genserver::Cx::resource).
    #[must_use]
    pub fn resource<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        self.options.resources = self.options.resources.with(resource);
        self
    }

    /// For servers in other languages, which have one route for all messages in JSON. It rejects a cast or a reminder before it is
    /// stored. One that no handler can read would be retried indefinitely.
    #[doc(hidden)]
    #[must_use]
    pub fn check_json_casts(
        self,
        check: impl Fn(JsonRequest) -> Result<(), JsonFailure> + Send + Sync + 'static,
    ) -> Self {
        self.resource(JsonCheck(Box::new(check)))
    }

    /// Like `check_json_casts`, for a check that has to wait. It sees only casts from outside.
    #[doc(hidden)]
    #[must_use]
    pub fn check_json_casts_async<F>(
        mut self,
        check: impl Fn(JsonRequest) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), JsonFailure>> + Send + 'static,
    {
        self.options.check_cast = Some(Box::new(move |request| Box::pin(check(request))));
        self
    }

    fn read(&self, system: &System, stored: &Tagged) -> Result<S, Error> {
        let read = self.readers.get(&(stored.tag.as_str(), stored.version));
        let state = read.and_then(|read| contain(|| read(system, &stored.body)).ok()?);
        state.ok_or_else(|| Error::UnreadableState { tag: stored.tag.clone(), version: stored.version })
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
        formatter.debug_struct("Kind").field("idle", &self.options.idle).finish_non_exhaustive()
    }
}

/// A kind of any type.
pub(crate) trait AnyKind: Send + Sync {
    fn options(&self) -> &Options;

    /// Prepares the server of a key, with its `init` staged.
    fn load(
        &self,
        system: &System,
        effects: Effects,
        stored: Option<&Tagged>,
    ) -> Result<Box<dyn Server>, Error>;

    /// Refuses a state that could be stored and never read again, such as one with a field that serde sometimes leaves out.
    fn check(&self, system: &System, state: &Tagged) -> Result<(), Error>;

    fn to_json(&self, system: &System, stored: &Tagged) -> Option<String>;
}

impl<S: GenServer + Wire> AnyKind for Kind<S> {
    fn options(&self) -> &Options {
        &self.options
    }

    fn load(
        &self,
        system: &System,
        effects: Effects,
        stored: Option<&Tagged>,
    ) -> Result<Box<dyn Server>, Error> {
        let key = effects.key.clone();
        let state = match stored {
            Some(stored) => self.read(system, stored)?,
            None => contain(|| (self.begin)(key.name()))?,
        };
        let server = Stepped::new(system, state, key.clone(), effects).map_err(Error::invalid)?;
        Ok(Box::new(server.counted_as("durable", key.kind()).resources(self.options.resources.clone())))
    }

    fn check(&self, system: &System, state: &Tagged) -> Result<(), Error> {
        let unsound = |_| {
            Error::rolled_back(format_args!("the state `{}` cannot be decoded from its own encoding", S::TAG))
        };
        self.read(system, state).map(drop).map_err(unsound)
    }

    fn to_json(&self, system: &System, stored: &Tagged) -> Option<String> {
        let state = self.read(system, stored).ok()?;
        contain(|| system.encode_json(&state)).ok()?.ok()
    }
}

/// Loading a key again takes microseconds, so this mostly decides how long timers and tasks live.
const IDLE: Duration = Duration::from_secs(60);
/// As the mailbox of any gen_server.
const MAILBOX: usize = 1_024;
/// Far above a burst that a healthy key works off, so that only a blocked or overwhelmed key pushes back.
pub(crate) const INBOX: usize = 16_384;
