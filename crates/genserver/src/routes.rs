//! The messages that other nodes may send to a server.

mod letters;
mod messages;

use std::any::type_name;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use netcore::Responder;
use serde::Serialize;
use values::signature::read;

pub(crate) use self::letters::{Created, Creation, Delivery, ReplyForm, StagedCreation};
use self::letters::{call_letter, cast_letter, casts, creation};
use self::messages::{CallType, CastType};
pub(crate) use self::messages::{Messages, ReplyType};
use crate::chain::Chain;
use crate::envelope::Letter;
use crate::error::StartError;
use crate::json::Codec;
use crate::mailbox::Rejected;
use crate::message::{Request, Wire};
use crate::process::Process;
use crate::remote::body;
use crate::remote::held::Held;
use crate::server::{GenServer, HandleCall, HandleCast, HandleCreate};
use crate::signature;

/// The messages that a server accepts from other nodes, by tag and version. Filled in [`GenServer::routes`].
///
/// ```
/// # use genserver::*;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)] struct Add(i64);
/// # impl Wire for Add { const TAG: &'static str = "add"; }
/// # #[derive(Serialize, Deserialize)] struct Get;
/// # impl Request for Get { type Reply = i64; }
/// # impl Wire for Get { const TAG: &'static str = "get"; }
/// # struct Counter;
/// # impl HandleCast<Add> for Counter {
/// #     async fn cast(&mut self, _: Add, _: &mut Cx<Self>) -> Outcome { Outcome::Continue }
/// # }
/// # impl HandleCall<Get> for Counter {
/// #     async fn call(&mut self, _: Get, reply: ReplyTo<i64>, _: &mut Cx<Self>) -> Outcome { reply.send(0) }
/// # }
/// # impl GenServer for Counter {
/// fn routes(routes: &mut Routes<Self>) {
///     routes.call::<Get>().cast::<Add>();
/// }
/// # }
/// ```
///
/// A route without its handler does not compile, and the error names the missing handler:
///
/// ```compile_fail,E0277
/// # use genserver::*;
/// # use serde::{Deserialize, Serialize};
/// # #[derive(Serialize, Deserialize)] struct Add(i64);
/// # impl Wire for Add { const TAG: &'static str = "add"; }
/// # struct Counter;
/// # impl GenServer for Counter {
/// fn routes(routes: &mut Routes<Self>) {
///     routes.cast::<Add>(); // error: `Counter` does not handle casts of `Add`
/// }
/// # }
/// ```
pub struct Routes<S: GenServer> {
    pub(crate) messages: Messages,
    calls: Vec<CallLetter<S>>,
    casts: Vec<(CastLetter<S>, CastsRoute<S>)>,
    /// By tag and version.
    constructors: Vec<((&'static str, u16), Constructor<S>)>,
}

/// Both make a letter, which waits in the mailbox or is staged in a [`Stepped`](crate::Stepped) server.
pub(crate) type CallLetter<S> = fn(&Process<S>, Held, Option<Arc<Chain>>, Responder, Delivery) -> Letter<S>;
pub(crate) type CastLetter<S> = fn(Held) -> Letter<S>;
pub(crate) type Constructor<S> =
    fn(&Process<S>, Held, Option<Arc<Chain>>, Responder, ReplyForm) -> StagedCreation<S>;
/// Takes the ends of the bodies, and says how many it took.
type CastsRoute<S> = fn(&Process<S>, &[Bytes], usize) -> Result<usize, Rejected>;

impl<S: GenServer> Routes<S> {
    pub(crate) fn of_server() -> Result<Self, StartError> {
        let mut routes = Self {
            messages: Messages::default(),
            calls: Vec::new(),
            casts: Vec::new(),
            constructors: Vec::new(),
        };
        S::routes(&mut routes);
        routes.messages.check()?;
        Ok(routes)
    }

    /// The tag and version of a message of `S` whose [upgrade](Self::upgrade) converts a `Result` into another type.
    #[doc(hidden)]
    #[must_use]
    pub fn upgrade_hiding_err() -> Option<(&'static str, u16)> {
        Self::of_server().ok()?.messages.hiding_err
    }

    /// The tags of the messages that [create](Self::create) an `S`.
    #[doc(hidden)]
    #[must_use]
    pub fn constructor_tags() -> Vec<&'static str> {
        Self::of_server()
            .map_or_default(|routes| routes.constructors.iter().map(|((tag, _), _)| *tag).collect())
    }

    /// Lets a call of `M` create a durable key, which is absent until then. A cast of `M` does so too, if it has a route.
    pub fn create<M>(&mut self) -> &mut Self
    where
        S: HandleCreate<M> + HandleCall<M>,
        M: Request + Wire,
        M::Reply: Serialize,
    {
        self.constructors.push(((M::TAG, M::VERSION), creation::<S, M>));
        self.call::<M>()
    }

    /// Lets other nodes call with `M`.
    pub fn call<M>(&mut self) -> &mut Self
    where
        S: HandleCall<M>,
        M: Request + Wire,
        M::Reply: Serialize,
    {
        self.upgrade::<M, M>()
    }

    /// Lets other nodes cast `M`.
    pub fn cast<M>(&mut self) -> &mut Self
    where
        S: HandleCast<M>,
        M: Wire,
    {
        self.upgrade_cast::<M, M>()
    }

    /// Accepts calls of the older message `Old`. Each is handled as a `New`, and the reply is converted back.
    pub fn upgrade<Old, New>(&mut self) -> &mut Self
    where
        S: HandleCall<New>,
        Old: Request + Wire + Into<New>,
        Old::Reply: From<New::Reply> + Serialize,
        New: Request,
    {
        let returns_result = is_result(type_name::<Old::Reply>());
        if !returns_result && is_result(type_name::<New::Reply>()) {
            self.messages.hiding_err = Some((Old::TAG, Old::VERSION));
        }
        let reply = ReplyType { is_result: returns_result, signature: signature::reply::of_reply::<Old>() };
        let call = CallType { position: self.calls.len(), reply };
        self.messages.add((Old::TAG, Old::VERSION), Codec::of::<Old>(), Some(call), None);
        self.calls.push(call_letter::<S, Old, New>);
        self
    }

    /// Accepts casts of the older message `Old`. Each is handled as a `New`.
    pub fn upgrade_cast<Old, New>(&mut self) -> &mut Self
    where
        S: HandleCast<New>,
        Old: Wire + Into<New>,
        New: Send + 'static,
    {
        let cast = CastType {
            position: self.casts.len(),
            is_readable: |body| body::decode_here::<Old>(body).is_ok(),
            check_type: read::check::<Old>,
            adapt: signature::adapt::<Old>,
            name: type_name::<Old>(),
            transcoder: crate::cbor::Transcoder::of::<Old>(),
        };
        self.messages.add((Old::TAG, Old::VERSION), Codec::of::<Old>(), None, Some(cast));
        self.casts.push((cast_letter::<S, Old, New>, casts::<S, Old, New>));
        self
    }

    pub(crate) fn call_letter(&self, tag: &str, version: u16) -> Option<(CallLetter<S>, ReplyType)> {
        let call = self.messages.call(tag, version)?;
        Some((self.calls[call.position], call.reply))
    }

    pub(crate) fn constructor(&self, tag: &str, version: u16) -> Option<Constructor<S>> {
        self.constructors
            .iter()
            .find(|(name, _)| *name == (tag, version))
            .map(|(_, constructor)| *constructor)
    }

    pub(crate) fn cast_letter(&self, tag: &str, version: u16) -> Option<CastLetter<S>> {
        Some(self.casts[self.messages.cast(tag, version)?.position].0)
    }

    pub(crate) fn casts_route(&self, tag: &str, version: u16) -> Option<CastsRoute<S>> {
        Some(self.casts[self.messages.cast(tag, version)?.position].1)
    }
}

impl<S: GenServer> fmt::Debug for Routes<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.messages.names()).finish()
    }
}

/// No trait can tell a `Result` from all other types, so this compares the names that the compiler gives them.
///
/// serde writes a pointer as its contents, so a `Box` or an `Arc` of a `Result` counts too.
fn is_result(name: &str) -> bool {
    fn path<T>() -> Option<&'static str> {
        type_name::<T>().split('<').next()
    }
    let is_pointer = |part: &str| [path::<Box<()>>(), path::<Arc<()>>()].contains(&Some(part));
    name.split('<').find(|part| !is_pointer(part)) == path::<Result<(), ()>>()
}

/// Tags travel with every message.
pub(crate) const TAG_BYTES_MAX: usize = 64;
