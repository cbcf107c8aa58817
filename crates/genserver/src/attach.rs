//! Streams whose items a server handles as casts: see [`Cx::attach_stream`].
//!
//! The server's own task polls a stream, immediately before the item's handler. So no item is ever buffered, and none can be lost.
//! A helper task only queues the stream's next turn in the mailbox, whenever the stream may have an item.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

pub use futures_core::Stream;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;

use crate::address::Waiting;
use crate::context::Cx;
use crate::envelope::{CastOf, Core, Envelope, Handled, InfoOf, Letter, seal};
use crate::exit::Exit;
use crate::lock::Lock;
use crate::monitor::Info;
use crate::process::Process;
use crate::scope;
use crate::server::{GenServer, HandleCast};
use crate::trace::Trace;

/// Identifies a stream that is [attached](Cx::attach_stream) to a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Attachment(pub(crate) u64);

/// An attached stream, as its server's context owns it.
pub(crate) struct Attached<S> {
    /// The mutex only keeps `Cx` `Sync`.
    poll_next: Mutex<Box<PollNext<S>>>,
    helper: AbortHandle,
}

type PollNext<S> = dyn FnMut(&mut Context<'_>) -> Poll<Option<Letter<S>>> + Send;

impl<S: GenServer> Attached<S> {
    pub(crate) fn new<M: Send + 'static>(
        mut poll_next: impl FnMut(&mut Context<'_>) -> Poll<Option<M>> + Send + 'static,
        helper: AbortHandle,
    ) -> Self
    where
        S: HandleCast<M>,
    {
        let letter = |item| -> Letter<S> { seal::<S, _>(CastOf(item)) };
        let poll_next = move |context: &mut Context<'_>| poll_next(context).map(|item| item.map(letter));
        Self { poll_next: Mutex::new(Box::new(poll_next)), helper }
    }
}

impl<S> Drop for Attached<S> {
    fn drop(&mut self) {
        self.helper.abort();
    }
}

/// Queues a turn whenever the stream may have an item, but never two. It ends when the server stops accepting messages.
pub(crate) async fn queue_turns<S: GenServer>(process: Arc<Process<S>>, stream: Attachment) {
    let readiness = Arc::new(Readiness::default());
    while let Ok(mut waiting) = Waiting::new(Arc::clone(&process), None) {
        let admitted = poll_fn(|context| waiting.poll(context)).await;
        let (queued, begun) = oneshot::channel();
        let waker = Waker::from(Arc::clone(&readiness));
        let turn = Box::pin(Turn { stream, waker, queued: Some(queued), letter: None });
        if waiting.finish(admitted, |process, reserved| process.mailbox.push(turn, 0, reserved)).is_err() {
            return;
        }
        // Ends, with an error since nothing is ever sent, when the turn begins.
        let _begun = begun.await;
        readiness.0.notified().await;
    }
}

/// The waker of a stream.
#[derive(Default)]
struct Readiness(Notify);

impl Wake for Readiness {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// A stream's place in the mailbox. It becomes the letter of the next item. Without an item it counts as no message.
struct Turn<S> {
    stream: Attachment,
    waker: Waker,
    /// Dropped when the turn begins.
    queued: Option<oneshot::Sender<()>>,
    letter: Option<Letter<S>>,
}

impl<S: GenServer> Turn<S> {
    /// The stream's next item or its end. `None` if it is pending or detached.
    fn next_letter(&self, cx: &mut Cx<S>) -> Option<Letter<S>> {
        let attached = cx.attached(self.stream)?;
        let poll_next = || attached.poll_next.locked()(&mut Context::from_waker(&self.waker));
        // The server does not wait for the stream, so a call from the stream to the server is no cycle.
        match scope::enter(&mut None, poll_next) {
            Poll::Pending => None,
            Poll::Ready(Some(letter)) => {
                self.waker.wake_by_ref();
                Some(letter)
            }
            Poll::Ready(None) => {
                cx.detach_stream(self.stream);
                Some(seal::<S, _>(InfoOf { info: Info::StreamEnded(self.stream), waiting: None }))
            }
        }
    }
}

impl<S: GenServer> Envelope<S> for Turn<S> {
    fn begin(mut self: Pin<&mut Self>, core: &mut Option<Box<Core<S>>>) -> bool {
        self.queued = None;
        // Taken out, so that the stream's panic destroys the state, as a handler's does.
        let mut taken = core.take().expect("the state is here while no handler has it");
        self.letter = self.next_letter(&mut taken.cx);
        *core = Some(taken);
        self.letter.as_mut().is_some_and(|letter| letter.as_mut().begin(core))
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Handled<S>> {
        self.letter.as_mut().expect("a handler is begun before it is polled").as_mut().poll(context)
    }

    /// It has taken nothing from the stream.
    fn refuse(self: Pin<&mut Self>, _exit: &Exit) {}

    fn label(&self) -> &'static str {
        self.letter.as_ref().map_or("stream", |letter| letter.label())
    }

    fn trace(&self) -> Trace {
        self.letter.as_ref().map_or(Trace::NONE, |letter| letter.trace())
    }
}
