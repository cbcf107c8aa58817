//! Messages from other nodes in a mailbox. They stay encoded until their server handles them.

use std::any::{TypeId, type_name};
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use netcore::Responder;
use serde::Serialize;
use values::body::in_body;
use values::hash::hash;
use values::memo::{self, Memo};
use values::signature::read::{self, Cause, Role, Unread};
use values::signature::reply::Framing;

use crate::chain::Chain;
use crate::context::Cx;
use crate::envelope::{Content, Core, Handled, Init, Letter, Series, pack, seal};
use crate::exit::Exit;
use crate::mailbox::Rejected;
use crate::message::{Outcome, Request, Wire};
use crate::pid::Pid;
use crate::process::Process;
use crate::remote::body::{self, Signed};
use crate::remote::held::{Held, Parcel};
use crate::reply::{Remote, ReplyTo, ReplyWriter};
use crate::server::{GenServer, HandleCall, HandleCast, HandleCreate};
use crate::trace::{self, SpanKind, Traced};
use crate::{json, scope, signature};

/// How a reply is written.
#[derive(Clone, Copy)]
pub(crate) enum ReplyForm {
    Plain,
    Signed,
    Json,
}

/// How a call reaches its handler.
#[derive(Clone, Copy)]
pub(crate) enum Delivery {
    /// It waits in the mailbox.
    Queued(ReplyForm),
    /// The owner of a [`Stepped`](crate::Stepped) server stages it.
    Staged(ReplyForm),
}

pub(super) fn call_letter<S, Old, New>(
    process: &Process<S>,
    body: Held,
    chain: Option<Arc<Chain>>,
    responder: Responder,
    delivery: Delivery,
) -> Letter<S>
where
    S: HandleCall<New>,
    Old: Request + Wire + Into<New>,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    seal::<S, _>(EncodedCall::<Old, New>::new(process, body, chain, responder, delivery))
}

/// The turn of a constructor, and of the new server's `init`.
pub(crate) type Creation<S> = Pin<Box<dyn Future<Output = (Created<S>, Outcome)> + Send>>;
/// It takes the context only when its turn begins, so the owner can prepare that until then.
pub(crate) type StagedCreation<S> = Box<dyn FnOnce(Cx<S>) -> Creation<S> + Send>;

pub(crate) enum Created<S: GenServer> {
    Server(Box<Core<S>>),
    Nothing(Box<Cx<S>>),
}

pub(super) fn creation<S, M>(
    process: &Process<S>,
    body: Held,
    chain: Option<Arc<Chain>>,
    responder: Responder,
    form: ReplyForm,
) -> StagedCreation<S>
where
    S: HandleCreate<M>,
    M: Request + Wire,
    M::Reply: Serialize,
{
    let mut call = EncodedCall::<M, M>::new(process, body, chain, responder, Delivery::Staged(form));
    let mut traced = Traced::now();
    traced.begin(&process.pid, type_name::<M>(), SpanKind::Server);
    let create = |mut cx: Cx<S>| async move {
        // The caller of a cast has left, and its message takes effect regardless.
        let _is_awaited = call.reply.begin();
        let server = match call.read() {
            Ok(message) => {
                S::create(message, call.reply, &mut cx).await.ok_or_else(|| Outcome::fail(NO_STATE))
            }
            Err(error) => {
                warn_of_call(cx.pid(), M::TAG, &error);
                call.reply.refuse_unread(M::TAG, M::VERSION, &error);
                Err(Outcome::Stop)
            }
        };
        scope::begin(None, None);
        match server {
            Ok(server) => {
                let (core, outcome) = Init.handle(Box::new(Core { server, cx })).await;
                (Created::Server(core), outcome)
            }
            Err(outcome) => (Created::Nothing(Box::new(cx)), outcome),
        }
    };
    Box::new(move |cx| {
        let mut turn = Box::pin(create(cx));
        Box::pin(poll_fn(move |context| traced.run(|| turn.as_mut().poll(context))))
    })
}

const NO_STATE: &str = "the constructor has returned no state";

/// How the replies of a `New`'s handler reach those who sent an `Old`.
struct Replies<Old, New>(PhantomData<(Old, New)>);

impl<Old, New> Replies<Old, New>
where
    Old: Request + Wire,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    const WRITER: &'static ReplyWriter<New::Reply> = &ReplyWriter {
        encode: |reply, system| signature::reply::encode::<Old>(&reply.into(), system, Framing::Plain),
        too_large: None,
        tag: Old::TAG,
        version: Old::VERSION,
    };

    const SIGNED_WRITER: &'static ReplyWriter<New::Reply> = &ReplyWriter {
        encode: |reply, system| signature::reply::encode::<Old>(&reply.into(), system, Framing::Signed),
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

pub(super) fn cast_letter<S, Old, New>(body: Held) -> Letter<S>
where
    S: HandleCast<New>,
    Old: Wire + Into<New>,
    New: Send + 'static,
{
    seal::<S, _>(EncodedCast::<Old, New> { body, message: PhantomData })
}

#[inline]
fn read_message<M: Wire>(signed: Signed<'_>) -> Result<M, Unread> {
    read::value(signed.message, signed.signature, Role::Message)
}

/// Puts casts from another node that came together into the mailbox, still encoded, as far as there is room.
pub(super) fn casts<S, Old, New>(
    process: &Process<S>,
    bodies: &[Bytes],
    start: usize,
) -> Result<usize, Rejected>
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

thread_local! {
    /// The signatures of calls whose message and reply both agree with the server's.
    static EQUAL: Memo<()> = const { Memo::new() };
}

/// A call from another node: an `Old`, to be handled as a `New`.
struct EncodedCall<Old, New: Request> {
    body: Held,
    reply: ReplyTo<New::Reply>,
    /// Its owner has errors of its own, so an appended variant is a mismatch like any other.
    is_stepped: bool,
    message: PhantomData<fn() -> (Old, New)>,
}

impl<Old, New> EncodedCall<Old, New>
where
    Old: Request + Wire,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    fn new<S: GenServer>(
        process: &Process<S>,
        body: Held,
        chain: Option<Arc<Chain>>,
        responder: Responder,
        delivery: Delivery,
    ) -> Self {
        let (Delivery::Queued(form) | Delivery::Staged(form)) = delivery;
        let is_stepped = matches!(delivery, Delivery::Staged(_));
        let writer = match form {
            ReplyForm::Plain => Replies::<Old, New>::WRITER,
            ReplyForm::Signed => Replies::<Old, New>::SIGNED_WRITER,
            ReplyForm::Json => Replies::<Old, New>::JSON_WRITER,
        };
        let timer = process.start_call::<Old>(&body, !is_stepped);
        let remote = Remote { responder, writer, system: process.system.clone(), timer };
        Self { body, reply: ReplyTo::there(remote, chain), is_stepped, message: PhantomData }
    }

    /// The message, if its caller can read the reply.
    fn read(&mut self) -> Result<Old, Unread> {
        let (signatures, message) = self.body.parts();
        let key = (TypeId::of::<Old>(), hash(signatures));
        if memo::get(&EQUAL, key).is_some() && in_body(message).is_none() {
            return read::agreed(message, || self.body.signed().signature);
        }
        self.compare_and_read(key)
    }

    #[inline(never)]
    fn compare_and_read(&mut self, key: (TypeId, u64)) -> Result<Old, Unread> {
        let signed = self.body.signed();
        let message = read_message(signed).map_err(|unread| match unread.cause {
            Cause::AppendedVariant if self.is_stepped => Unread { cause: Cause::Type, ..unread },
            _ => unread,
        })?;
        match signature::reply::check_type::<Old>(signed.reply) {
            Ok(Framing::Plain) if read::is_agreed::<Old>(signed.signature) => memo::insert(&EQUAL, key, ()),
            Ok(Framing::Plain) => {}
            Ok(Framing::Signed) => self.reply.write_with(Replies::<Old, New>::SIGNED_WRITER),
            Err(mismatch) => return Err(Unread { mismatch, cause: Cause::Type }),
        }
        Ok(message)
    }
}

impl<S, Old, New> Content<S> for EncodedCall<Old, New>
where
    S: HandleCall<New>,
    Old: Request + Wire + Into<New>,
    Old::Reply: From<New::Reply> + Serialize,
    New: Request,
{
    const SPAN_KIND: SpanKind = SpanKind::Server;

    fn admit(&self) -> bool {
        self.reply.begin()
    }

    async fn handle(mut self, mut core: Box<Core<S>>) -> Handled<S> {
        core.cx.is_read = <S as HandleCall<New>>::IS_READ;
        let decoded = self.read();
        let outcome = match decoded {
            Ok(message) => core.server.call(message.into(), self.reply, &mut core.cx).await,
            Err(error) => {
                warn_of_call(core.cx.pid(), Old::TAG, &error);
                self.reply.refuse_unread(Old::TAG, Old::VERSION, &error);
                Outcome::Continue
            }
        };
        scope::begin(None, None);
        (core, outcome)
    }

    fn refuse(self, exit: &Exit) {
        self.reply.refuse(exit);
    }

    fn into_responder(self, rejected: &Rejected) -> Option<Responder> {
        self.reply.into_responder(rejected)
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
        let decoded = read_message::<Old>(self.body.signed());
        let outcome = match decoded {
            Ok(message) => core.server.cast(message.into(), &mut core.cx).await,
            Err(error) => {
                warn_of_cast(core.cx.pid(), Old::TAG, &error);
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
        let decoded = read_message::<Old>(self.parcel.next()?);
        if let Err(error) = &decoded {
            warn_of_cast(core.cx.pid(), Old::TAG, error);
        }
        decoded.map(Into::into).ok()
    }

    fn label() -> &'static str {
        type_name::<Old>()
    }
}

#[cold]
fn warn_of_call(server: &Pid, tag: &str, unread: &Unread) {
    tracing::warn!(server = server.to_string(), tag, error = unread.text(), "a call cannot be decoded");
}

#[cold]
fn warn_of_cast(server: &Pid, tag: &str, unread: &Unread) {
    tracing::warn!(server = server.to_string(), tag, error = unread.text(), "a cast cannot be decoded");
}
