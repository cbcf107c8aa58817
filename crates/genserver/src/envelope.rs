//! The envelope of a message: one allocation, which holds first the message, then the handler that runs on it.
//!
//! The running handler owns the server's state, in its box, and gives it back at the end. So nothing is borrowed
//! across the queue, and the future needs no second allocation. Messages that came together from another node share
//! one envelope, which becomes their handlers one after the other.

use std::any::type_name;
use std::pin::Pin;
use std::task::{Context, Poll};

use netcore::Responder;
use pin_project_lite::pin_project;
use tokio::sync::oneshot;

use crate::context::Cx;
use crate::exit::Exit;
use crate::mailbox::Rejected;
use crate::message::{Outcome, Request};
use crate::monitor::Info;
use crate::reply::ReplyTo;
use crate::runloop::contain;
use crate::scope;
use crate::server::{GenServer, HandleCall, HandleCast};
use crate::trace::{self, SpanKind, Trace, Traced};

/// A server's state and what the crate keeps for it, in one box that goes from handler to handler.
pub(crate) struct Core<S: GenServer> {
    pub(crate) server: S,
    pub(crate) cx: Cx<S>,
}

/// A handler has finished: the state is free again.
pub(crate) type Handled<S> = (Box<Core<S>>, Outcome);

/// A message of any type, as a mailbox holds it.
pub(crate) type Letter<S> = Pin<Box<dyn Envelope<S>>>;

/// A message that becomes its handler, or several that become theirs in turn.
pub(crate) trait Envelope<S: GenServer>: Send {
    /// Starts the handler of the next message, which takes the state. False, with the state still in its place, if the
    /// message need not be handled any more.
    fn begin(self: Pin<&mut Self>, core: &mut Option<Box<Core<S>>>) -> bool;

    /// Runs the handler, which has begun.
    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Handled<S>>;

    /// The server has ended; the handler has not begun.
    fn refuse(self: Pin<&mut Self>, exit: &Exit);

    /// The mailbox has not accepted it. A call from another node gives its responder back.
    fn take_responder(self: Pin<&mut Self>, _rejected: &Rejected) -> Option<Responder> {
        None
    }

    /// The message's type.
    fn label(&self) -> &'static str;

    /// The trace of what follows from its handler.
    fn trace(&self) -> Trace;
}

/// Takes the state for a handler that begins.
fn take<S: GenServer>(core: &mut Option<Box<Core<S>>>) -> Box<Core<S>> {
    core.take().expect("the state is here while no handler has it")
}

#[inline]
fn poll_handler<S: GenServer>(
    handler: Pin<&mut impl Future<Output = Handled<S>>>,
    traced: &Traced,
    context: &mut Context<'_>,
) -> Poll<Handled<S>> {
    let polled = traced.run(|| handler.poll(context));
    if let Poll::Ready((_, Outcome::Fail(reason))) = &polled {
        traced.fail(reason);
    }
    polled
}

/// What is in an envelope, and how it is handled.
pub(crate) trait Content<S: GenServer>: Sized + Send + 'static {
    const SPAN_KIND: SpanKind = SpanKind::Internal;

    /// The handler is about to begin. False if nobody wants it any more.
    fn admit(&self) -> bool {
        true
    }

    fn handle(self, core: Box<Core<S>>) -> impl Future<Output = Handled<S>> + Send + 'static;

    fn refuse(self, _exit: &Exit) {}

    fn into_responder(self, _rejected: &Rejected) -> Option<Responder> {
        None
    }

    fn label() -> &'static str;
}

pin_project! {
    #[project = Project]
    #[project_replace = Replace]
    pub(crate) enum Sealed<C, H, F> {
        Waiting { content: C, handle: H, traced: Traced },
        Handling { #[pin] future: F, traced: Traced },
        Empty,
    }
}

/// Puts a message into its envelope, as part of the current trace.
pub(crate) fn seal<S: GenServer, C: Content<S>>(content: C) -> Pin<Box<impl Envelope<S>>> {
    seal_traced(content, Traced::now())
}

/// Puts a message into its envelope, as part of its sender's trace.
pub(crate) fn seal_traced<S: GenServer, C: Content<S>>(
    content: C,
    traced: Traced,
) -> Pin<Box<impl Envelope<S>>> {
    let handle = |core, content: C| content.handle(core);
    Box::pin(Sealed::Waiting { content, handle, traced })
}

impl<S, C, H, F> Envelope<S> for Sealed<C, H, F>
where
    S: GenServer,
    C: Content<S>,
    H: FnOnce(Box<Core<S>>, C) -> F + Send,
    F: Future<Output = Handled<S>> + Send,
{
    fn begin(mut self: Pin<&mut Self>, core: &mut Option<Box<Core<S>>>) -> bool {
        let Replace::Waiting { content, handle, mut traced } = self.as_mut().project_replace(Self::Empty)
        else {
            unreachable!("a message is begun once")
        };
        let admitted = content.admit();
        if admitted {
            let core = take(core);
            traced.begin(core.cx.pid(), C::label(), C::SPAN_KIND);
            self.set(Self::Handling { future: handle(core, content), traced });
        }
        admitted
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Handled<S>> {
        match self.project() {
            Project::Handling { future, traced } => poll_handler(future, traced, context),
            _ => unreachable!("a handler is begun before it is polled"),
        }
    }

    fn refuse(self: Pin<&mut Self>, exit: &Exit) {
        if let Replace::Waiting { content, .. } = self.project_replace(Self::Empty) {
            content.refuse(exit);
        }
    }

    fn take_responder(self: Pin<&mut Self>, rejected: &Rejected) -> Option<Responder> {
        let Replace::Waiting { content, .. } = self.project_replace(Self::Empty) else { return None };
        content.into_responder(rejected)
    }

    fn label(&self) -> &'static str {
        C::label()
    }

    fn trace(&self) -> Trace {
        match self {
            Self::Handling { traced, .. } => traced.context(),
            _ => Trace::NONE,
        }
    }
}

/// Casts that came together.
pub(crate) trait Series<S: GenServer>: Send + 'static {
    type Message;

    /// The next, which there is; `None` if it cannot be read.
    fn next(&mut self, core: &Core<S>) -> Option<Self::Message>;

    fn label() -> &'static str;
}

pin_project! {
    struct Packed<C, H, F> {
        series: C,
        handle: H,
        #[pin]
        handling: Option<F>,
        // They share a trace, and each has its part.
        trace: Trace,
        traced: Traced,
    }
}

/// Puts casts that came together into one envelope.
pub(crate) fn pack<S, C>(series: C) -> Letter<S>
where
    S: HandleCast<C::Message>,
    C: Series<S, Message: Send + 'static>,
{
    let handle = |core, message| CastOf(message).handle(core);
    let trace = trace::capture();
    Box::pin(Packed { series, handle, handling: None, trace, traced: Traced::default() })
}

impl<S, C, H, F> Envelope<S> for Packed<C, H, F>
where
    S: GenServer,
    C: Series<S>,
    H: Fn(Box<Core<S>>, C::Message) -> F + Send,
    F: Future<Output = Handled<S>> + Send,
{
    fn begin(self: Pin<&mut Self>, core: &mut Option<Box<Core<S>>>) -> bool {
        let mut packed = self.project();
        let next = core.as_ref().and_then(|core| packed.series.next(core));
        let Some(message) = next else { return false };
        let core = take(core);
        *packed.traced = Traced::of(packed.trace.clone());
        packed.traced.begin(core.cx.pid(), C::label(), SpanKind::Consumer);
        packed.handling.set(Some((packed.handle)(core, message)));
        true
    }

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Handled<S>> {
        let packed = self.project();
        let handling = packed.handling.as_pin_mut().expect("a handler is begun before it is polled");
        poll_handler(handling, packed.traced, context)
    }

    /// Nobody waits for a cast.
    fn refuse(self: Pin<&mut Self>, _exit: &Exit) {}

    fn label(&self) -> &'static str {
        C::label()
    }

    fn trace(&self) -> Trace {
        self.traced.context()
    }
}

/// Reads the state between two messages. It never begins, so it counts as no message.
pub(crate) struct Peek<F>(pub(crate) Option<F>);

/// Its closure is only ever moved.
impl<F> Unpin for Peek<F> {}

impl<S: GenServer, F: FnOnce(&S) + Send> Envelope<S> for Peek<F> {
    fn begin(mut self: Pin<&mut Self>, core: &mut Option<Box<Core<S>>>) -> bool {
        if let Some((read, core)) = self.0.take().zip(core.as_ref()) {
            contain(|| read(&core.server));
        }
        false
    }

    fn poll(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<Handled<S>> {
        unreachable!("a handler is begun before it is polled")
    }

    fn refuse(self: Pin<&mut Self>, _exit: &Exit) {}

    fn label(&self) -> &'static str {
        "peek"
    }

    fn trace(&self) -> Trace {
        Trace::NONE
    }
}

/// A cast.
pub(crate) struct CastOf<M>(pub(crate) M);

impl<S: HandleCast<M>, M: Send + 'static> Content<S> for CastOf<M> {
    const SPAN_KIND: SpanKind = SpanKind::Consumer;

    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        let outcome = core.server.cast(self.0, &mut core.cx).await;
        (core, outcome)
    }

    fn label() -> &'static str {
        type_name::<M>()
    }
}

/// A call.
pub(crate) struct CallOf<M: Request> {
    pub(crate) message: M,
    pub(crate) reply: ReplyTo<M::Reply>,
}

impl<S: HandleCall<M>, M: Request> Content<S> for CallOf<M> {
    fn admit(&self) -> bool {
        self.reply.begin()
    }

    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        core.cx.is_read = <S as HandleCall<M>>::IS_READ;
        let outcome = core.server.call(self.message, self.reply, &mut core.cx).await;
        scope::begin(None, None);
        (core, outcome)
    }

    fn refuse(self, exit: &Exit) {
        self.reply.refuse(exit);
    }

    fn label() -> &'static str {
        type_name::<M>()
    }
}

/// What the system tells a server.
pub(crate) struct InfoOf {
    pub(crate) info: Info,
    /// Dropped when the handler begins.
    pub(crate) waiting: Option<oneshot::Sender<()>>,
}

impl<S: GenServer> Content<S> for InfoOf {
    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        let Self { info, waiting } = self;
        drop(waiting);
        let wanted = core.cx.admit(&info);
        let outcome = if wanted { core.server.info(info, &mut core.cx).await } else { Outcome::Continue };
        (core, outcome)
    }

    fn label() -> &'static str {
        type_name::<Info>()
    }
}

/// The first turn of a [`Stepped`](crate::Stepped) server.
pub(crate) struct Init;

impl<S: GenServer> Content<S> for Init {
    async fn handle(self, mut core: Box<Core<S>>) -> Handled<S> {
        let outcome = core.server.init(&mut core.cx).await.map_or_else(Outcome::fail, |()| Outcome::Continue);
        (core, outcome)
    }

    fn label() -> &'static str {
        "init"
    }
}
