//! The messages that other nodes may send to a server.

mod letters;

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use netcore::Responder;
use serde::Serialize;
use values::signature::read::{self, Unread};

pub(crate) use self::letters::ReplyForm;
use self::letters::{call, call_letter, cast, cast_letter, casts};
use crate::chain::Chain;
use crate::envelope::Letter;
use crate::error::{CallError, StartError};
use crate::json::{Codec, JsonRequest, Taken};
use crate::mailbox::Rejected;
use crate::message::{Request, Wire};
use crate::process::Process;
use crate::remote::body;
use crate::remote::held::Held;
use crate::server::{GenServer, HandleCall, HandleCast};
use crate::signature::{self, Signature};
use crate::system::System;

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
    routes: BTreeMap<(&'static str, u16), Route<S>>,
    fault: Option<(&'static str, u16)>,
    /// An old message whose handler returns a `Result`, and whose own reply is none.
    hiding_err: Option<(&'static str, u16)>,
}

struct Route<S: GenServer> {
    call: Option<CallRoutes<S>>,
    cast: Option<CastRoutes<S>>,
    json: Codec,
}

/// Gives the responder back if the mailbox does not take the call.
type CallRoute<S> = fn(&Process<S>, Held, Option<Arc<Chain>>, Responder) -> Result<(), (Responder, Rejected)>;
type CastRoute<S> = fn(&Process<S>, Held) -> Result<(), Rejected>;
/// Takes the ends of the bodies, and says how many it took.
type CastsRoute<S> = fn(&Process<S>, &[Bytes], usize) -> Result<usize, Rejected>;

/// Makes the letter of a call for a [`Stepped`](crate::Stepped) server.
type CallLetter<S> = fn(&Process<S>, Held, Option<Arc<Chain>>, Responder, ReplyForm) -> Letter<S>;
type CastLetter<S> = fn(Held) -> Letter<S>;
/// Both take a message and its signature.
type TypeCheck = fn(&[u8], &[u8]) -> Result<(), Unread>;
type Adapter = fn(&System, &Bytes, &[u8]) -> Result<(Bytes, Signature), CallError>;

/// For a call whose reply is encoded, and for one whose reply is to be JSON.
struct CallRoutes<S: GenServer> {
    encoded: CallRoute<S>,
    json: CallRoute<S>,
    letter: CallLetter<S>,
    reply: ReplyType,
}

/// What is known of a call's reply before its handler runs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplyType {
    pub(crate) is_result: bool,
    pub(crate) signature: values::signature::OfType,
}

/// For a cast alone, and for several that came together.
struct CastRoutes<S: GenServer> {
    one: CastRoute<S>,
    many: CastsRoute<S>,
    letter: CastLetter<S>,
    is_readable: fn(&[u8]) -> bool,
    check_type: TypeCheck,
    adapt: Adapter,
    /// Its operation in the statistics.
    name: &'static str,
    transcoder: crate::cbor::Transcoder,
}

impl<S: GenServer> Routes<S> {
    pub(crate) fn of_server() -> Result<Self, StartError> {
        let mut routes = Self { routes: BTreeMap::new(), fault: None, hiding_err: None };
        S::routes(&mut routes);
        match routes.fault {
            Some((tag, version)) => Err(StartError::Route { tag, version }),
            None => Ok(routes),
        }
    }

    /// The tag and version of a message of `S` whose [upgrade](Self::upgrade) converts a `Result` into another type.
    #[doc(hidden)]
    #[must_use]
    pub fn upgrade_hiding_err() -> Option<(&'static str, u16)> {
        Self::of_server().ok()?.hiding_err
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
        let (encoded, json) = (call::<false, S, Old, New>, call::<true, S, Old, New>);
        let letter = call_letter::<S, Old, New>;
        let returns_result = is_result(type_name::<Old::Reply>());
        if !returns_result && is_result(type_name::<New::Reply>()) {
            self.hiding_err = Some((Old::TAG, Old::VERSION));
        }
        let reply = ReplyType { is_result: returns_result, signature: signature::reply::of_reply::<Old>() };
        self.add::<Old>(Some(CallRoutes { encoded, json, letter, reply }), None)
    }

    /// Accepts casts of the older message `Old`. Each is handled as a `New`.
    pub fn upgrade_cast<Old, New>(&mut self) -> &mut Self
    where
        S: HandleCast<New>,
        Old: Wire + Into<New>,
        New: Send + 'static,
    {
        let routes = CastRoutes {
            one: cast::<S, Old, New>,
            many: casts::<S, Old, New>,
            letter: cast_letter::<S, Old, New>,
            is_readable: |body| body::decode_here::<Old>(body).is_ok(),
            check_type: read::check::<Old>,
            adapt: signature::adapt::<Old>,
            name: type_name::<Old>(),
            transcoder: crate::cbor::Transcoder::of::<Old>(),
        };
        self.add::<Old>(None, Some(routes))
    }

    fn add<M: Wire>(&mut self, call: Option<CallRoutes<S>>, cast: Option<CastRoutes<S>>) -> &mut Self {
        let new = Route { call: None, cast: None, json: Codec::of::<M>() };
        let known = self.routes.entry((M::TAG, M::VERSION)).or_insert(new);
        let twice = (known.call.is_some() && call.is_some()) || (known.cast.is_some() && cast.is_some());
        if twice || M::TAG.is_empty() || M::TAG.len() > TAG_BYTES_MAX {
            self.fault = Some((M::TAG, M::VERSION));
        }
        known.call = known.call.take().or(call);
        known.cast = known.cast.take().or(cast);
        self
    }

    pub(crate) fn call_route(&self, tag: &str, version: u16) -> Option<CallRoute<S>> {
        Some(self.routes.get(&(tag, version))?.call.as_ref()?.encoded)
    }

    pub(crate) fn cast_route(&self, tag: &str, version: u16) -> Option<CastRoute<S>> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.one)
    }

    pub(crate) fn casts_route(&self, tag: &str, version: u16) -> Option<CastsRoute<S>> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.many)
    }

    pub(crate) fn call_letter(&self, tag: &str, version: u16) -> Option<(CallLetter<S>, ReplyType)> {
        self.routes.get(&(tag, version))?.call.as_ref().map(|call| (call.letter, call.reply))
    }

    /// Also the message's name in the statistics.
    pub(crate) fn cast_letter(&self, tag: &str, version: u16) -> Option<(CastLetter<S>, &'static str)> {
        self.routes.get(&(tag, version))?.cast.as_ref().map(|cast| (cast.letter, cast.name))
    }

    pub(crate) fn cast_transcoder(&self, tag: &str, version: u16) -> Option<crate::cbor::Transcoder> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.transcoder)
    }

    pub(crate) fn cast_check(&self, tag: &str, version: u16) -> Option<fn(&[u8]) -> bool> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.is_readable)
    }

    pub(crate) fn cast_type_check(&self, tag: &str, version: u16) -> Option<TypeCheck> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.check_type)
    }

    pub(crate) fn cast_adapter(&self, tag: &str, version: u16) -> Option<Adapter> {
        Some(self.routes.get(&(tag, version))?.cast.as_ref()?.adapt)
    }

    /// The route of a call whose reply is to be JSON, which a server that takes JSON writes itself.
    pub(crate) fn json_route(&self, tag: &str, version: u16) -> Option<CallRoute<S>> {
        let call = self.routes.get(&(tag, version))?.call.as_ref()?;
        Some(if tag == JsonRequest::TAG { call.encoded } else { call.json })
    }

    /// What is taken, by tag and version.
    pub(crate) fn taken(&self) -> impl Iterator<Item = Taken> {
        self.routes.iter().map(|(&(tag, version), Route { call, cast, json })| {
            let (call, cast) = (call.is_some(), cast.is_some());
            Taken { tag, version, call, cast, codec: *json }
        })
    }
}

impl<S: GenServer> fmt::Debug for Routes<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.routes.keys()).finish()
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
