//! The messages that other nodes may send to a server.

use std::any::type_name;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use netcore::Responder;
use serde::Serialize;

use crate::chain::Chain;
use crate::envelope::{Content, Core, Handled, Letter, Open, Series, pack, seal};
use crate::error::StartError;
use crate::exit::Exit;
use crate::json::{self, Codec, JsonRequest, Taken};
use crate::mailbox::Rejected;
use crate::message::{Outcome, Request, Wire};
use crate::process::Process;
use crate::remote::body::{self, Held, Parcel};
use crate::reply::{Remote, ReplyTo, ReplyWriter};
use crate::scope;
use crate::server::{GenServer, HandleCall, HandleCast};
use crate::trace::{self, SpanKind};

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

/// Makes the letter of a call for a [`Stepped`](crate::Stepped) server. The flag asks for the reply in JSON.
type CallLetter<S> = fn(&Process<S>, Held, Option<Arc<Chain>>, Responder, bool) -> Letter<S>;
type CastLetter<S> = fn(Held) -> Letter<S>;

/// For a call whose reply is encoded, and for one whose reply is to be JSON.
struct CallRoutes<S: GenServer> {
    encoded: CallRoute<S>,
    json: CallRoute<S>,
    letter: CallLetter<S>,
    returns_result: bool,
}

/// For a cast alone, and for several that came together.
struct CastRoutes<S: GenServer> {
    one: CastRoute<S>,
    many: CastsRoute<S>,
    letter: CastLetter<S>,
    is_readable: fn(&[u8]) -> bool,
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
        self.add::<Old>(Some(CallRoutes { encoded, json, letter, returns_result }), None)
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
            letter: |body| seal::<S, _>(EncodedCast::<Old, New> { body, message: PhantomData }),
            is_readable: |body| body::decode_here::<Old>(body).is_ok(),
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

    /// With whether the reply is a `Result`.
    pub(crate) fn call_letter(&self, tag: &str, version: u16) -> Option<(CallLetter<S>, bool)> {
        self.routes.get(&(tag, version))?.call.as_ref().map(|call| (call.letter, call.returns_result))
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

/// Puts a call from another node into the mailbox, still encoded. `JSON`: the caller is to read the reply in that.
fn call<const JSON: bool, S, Old, New>(
    process: &Process<S>,
    body: Held,
    chain: Option<Arc<Chain>>,
    responder: Responder,
) -> Result<(), (Responder, Rejected)>
where
    S: HandleCall<New>,
    Old: Request + Wire + Into<New>,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    let writer = if JSON { Replies::<Old, New>::JSON_WRITER } else { Replies::<Old, New>::WRITER };
    let timer = process.start_call::<Old>(&body, true);
    let remote = Remote { responder, writer, system: process.system.clone(), timer };
    let held = body.bytes();
    let content =
        EncodedCall::<Old, New> { body, reply: ReplyTo::there(remote, chain), message: PhantomData };
    process.mailbox.push(seal::<S, _>(content), held, false).map_err(|(mut letter, rejected)| {
        let responder = letter.as_mut().open().reply.into_responder(&rejected);
        (responder.expect("a call from another node has one"), rejected)
    })
}

fn call_letter<S, Old, New>(
    process: &Process<S>,
    body: Held,
    chain: Option<Arc<Chain>>,
    responder: Responder,
    is_json: bool,
) -> Letter<S>
where
    S: HandleCall<New>,
    Old: Request + Wire + Into<New>,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    let writer = if is_json { Replies::<Old, New>::JSON_WRITER } else { Replies::<Old, New>::WRITER };
    let timer = process.start_call::<Old>(&body, false);
    let remote = Remote { responder, writer, system: process.system.clone(), timer };
    seal::<S, _>(EncodedCall::<Old, New> { body, reply: ReplyTo::there(remote, chain), message: PhantomData })
}

/// How the replies of a `New`'s handler reach those who sent an `Old`.
struct Replies<Old, New>(PhantomData<(Old, New)>);

impl<Old, New> Replies<Old, New>
where
    Old: Request + Wire,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    const WRITER: &'static ReplyWriter<New::Reply> = &ReplyWriter {
        encode: |reply, system| match (Old::Reply::from(reply), Old::read_back()) {
            (reply, Some(read_back)) => (read_back.encode)(&reply, system),
            (reply, None) => body::encode_reply(&reply),
        },
        too_large: None,
        tag: Old::TAG,
        version: Old::VERSION,
    };

    const JSON_WRITER: &'static ReplyWriter<New::Reply> = &ReplyWriter {
        encode: |reply, _| body::encode_reply(&json::written(&Old::Reply::from(reply))),
        too_large: Some(json::too_large),
        tag: Old::TAG,
        version: Old::VERSION,
    };
}

/// Puts a cast from another node into the mailbox, still encoded.
fn cast<S, Old, New>(process: &Process<S>, body: Held) -> Result<(), Rejected>
where
    S: HandleCast<New>,
    Old: Wire + Into<New>,
    New: Send + 'static,
{
    let held = body.bytes();
    let content = EncodedCast::<Old, New> { body, message: PhantomData };
    process.mailbox.push(seal::<S, _>(content), held, false).map_err(|(_letter, rejected)| rejected)
}

/// Puts casts from another node that came together into the mailbox, still encoded, as far as there is room.
fn casts<S, Old, New>(process: &Process<S>, bodies: &[Bytes], start: usize) -> Result<usize, Rejected>
where
    S: HandleCast<New>,
    Old: Wire + Into<New>,
    New: Send + 'static,
{
    let size = |body: &Bytes| i64::try_from(body.len() - start).unwrap_or(i64::MAX);
    let room = process.mailbox.reserve(bodies.iter().map(size))?;
    let taken = &bodies[..room.messages];
    let parcel = Parcel::of(taken, start, usize::try_from(room.bytes).unwrap_or_default());
    let series = EncodedCasts::<Old, New> { parcel, message: PhantomData };
    process.mailbox.push_many(pack(series), room)?;
    Ok(taken.len())
}

/// A call from another node: an `Old`, to be handled as a `New`.
struct EncodedCall<Old, New: Request> {
    body: Held,
    reply: ReplyTo<New::Reply>,
    message: PhantomData<fn() -> (Old, New)>,
}

impl<S, Old, New> Content<S> for EncodedCall<Old, New>
where
    S: HandleCall<New>,
    Old: Wire + Into<New>,
    New: Request,
{
    const SPAN_KIND: SpanKind = SpanKind::Server;

    fn admit(&self) -> bool {
        self.reply.begin()
    }

    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        let decoded = body::decode_here::<Old>(&self.body);
        let outcome = match decoded {
            Ok(message) => core.server.call(message.into(), self.reply, &mut core.cx).await,
            Err(error) => {
                tracing::warn!(
                    server = core.cx.pid().to_string(),
                    tag = Old::TAG,
                    error = error.to_string(),
                    "a call cannot be decoded"
                );
                self.reply.refuse_undecodable(Old::TAG, Old::VERSION);
                Outcome::Continue
            }
        };
        scope::begin(None, None);
        (core, outcome)
    }

    fn refuse(self, exit: &Exit) {
        self.reply.refuse(exit);
    }

    fn label() -> &'static str {
        type_name::<Old>()
    }
}

/// A cast from another node: an `Old`, to be handled as a `New`.
struct EncodedCast<Old, New> {
    body: Held,
    message: PhantomData<fn() -> (Old, New)>,
}

impl<S, Old, New> Content<S> for EncodedCast<Old, New>
where
    S: HandleCast<New>,
    Old: Wire + Into<New>,
    New: Send + 'static,
{
    const SPAN_KIND: SpanKind = SpanKind::Consumer;

    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        let decoded = body::decode_here::<Old>(&self.body);
        let outcome = match decoded {
            Ok(message) => core.server.cast(message.into(), &mut core.cx).await,
            Err(error) => {
                tracing::warn!(
                    server = core.cx.pid().to_string(),
                    tag = Old::TAG,
                    error = error.to_string(),
                    "a cast cannot be decoded"
                );
                trace::fail_current("decode", "the message cannot be decoded");
                Outcome::Continue
            }
        };
        (core, outcome)
    }

    fn label() -> &'static str {
        type_name::<Old>()
    }
}

/// Casts from another node that came together: `Old`s, to be handled as `New`s.
struct EncodedCasts<Old, New> {
    parcel: Parcel,
    message: PhantomData<fn() -> (Old, New)>,
}

impl<S, Old, New> Series<S> for EncodedCasts<Old, New>
where
    S: HandleCast<New>,
    Old: Wire + Into<New>,
    New: Send + 'static,
{
    type Message = New;

    fn next(&mut self, core: &Core<S>) -> Option<New> {
        let decoded = body::decode_here::<Old>(self.parcel.next()?);
        if let Err(error) = &decoded {
            let (server, error) = (core.cx.pid().to_string(), error.to_string());
            tracing::warn!(server, tag = Old::TAG, error, "a cast cannot be decoded");
        }
        decoded.map(Into::into).ok()
    }

    fn label() -> &'static str {
        type_name::<Old>()
    }
}

/// Tags travel with every message.
pub(crate) const TAG_BYTES_MAX: usize = 64;
