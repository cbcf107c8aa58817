//! Kinds of durable servers: how their states are created, stored and loaded.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};
use std::time::Duration;

use genserver::{
    Exit, GenServer, JsonError, JsonFailure, JsonRequest, Outcome, Resources, Stepped, SteppedReply, System,
    Tagged, Wire,
};

use crate::effects::Effects;
use crate::error::Error;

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

/// The resource that [`Kind::check_json_casts`] sets.
struct JsonCheck(Box<CheckJson>);
type CheckJson = dyn Fn(JsonRequest) -> Result<(), JsonFailure> + Send + Sync;

pub(crate) struct Options {
    pub(crate) idle: Duration,
    pub(crate) mailbox: usize,
    pub(crate) delete_after: Option<Duration>,
    resources: Resources,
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
                resources: Resources::default(),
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

/// A [`Stepped`] server of any type.
pub(crate) trait Server: Send {
    fn stage_call(&mut self, message: &Tagged, timeout: Duration) -> Result<SteppedReply, JsonError>;
    fn stage_cast(&mut self, message: &Tagged) -> Result<(), JsonError>;
    /// Between two turns only.
    fn check_cast(&mut self, message: &Tagged) -> Result<Tagged, JsonError>;
    fn poll_stage_own(&mut self, context: &mut Context<'_>) -> Poll<()>;
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Outcome, Exit>>;
    fn has_background(&self) -> bool;
    /// Between two turns only.
    fn encode(&mut self, system: &System) -> Result<Tagged, Error>;
    /// Between two turns only.
    fn effects(&mut self) -> &mut Effects;
}

impl<S: GenServer + Wire> Server for Stepped<S> {
    fn stage_call(&mut self, message: &Tagged, timeout: Duration) -> Result<SteppedReply, JsonError> {
        self.stage_call(message, timeout)
    }

    fn stage_cast(&mut self, message: &Tagged) -> Result<(), JsonError> {
        self.stage_cast(message)
    }

    fn check_cast(&mut self, message: &Tagged) -> Result<Tagged, JsonError> {
        let message = Self::check_cast(self, message)?;
        if message.is::<JsonRequest>()
            && let Some(JsonCheck(check)) = self.parts().and_then(|(_, cx)| cx.resource())
            && let Ok(request) = postcard::from_bytes(&message.body)
        {
            check(request).map_err(JsonError::Foreign)?;
        }
        Ok(message)
    }

    fn poll_stage_own(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_stage_own(context)
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Outcome, Exit>> {
        self.poll_turn(context)
    }

    fn has_background(&self) -> bool {
        self.has_background()
    }

    fn encode(&mut self, system: &System) -> Result<Tagged, Error> {
        let (state, _) = self.parts().expect("no turn is running");
        contain(|| Tagged::encode(system, state))?.map_err(Error::rolled_back)
    }

    fn effects(&mut self) -> &mut Effects {
        self.parts().and_then(|(_, cx)| cx.extension()).expect("no turn is running")
    }
}

/// Runs the user's code outside a handler. The panic hook has already reported a panic's message.
fn contain<T>(body: impl FnOnce() -> T) -> Result<T, Error> {
    let panicked = |_| Error::rolled_back("creating, encoding or decoding the state panicked");
    catch_unwind(AssertUnwindSafe(body)).map_err(panicked)
}

/// Loading a key again takes microseconds, so this mostly decides how long timers and tasks live.
const IDLE: Duration = Duration::from_secs(60);
/// As the mailbox of any gen_server.
const MAILBOX: usize = 1_024;
