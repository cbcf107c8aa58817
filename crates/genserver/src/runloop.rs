//! A server's task: start, one message after another, end.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::context::Cx;
use crate::envelope::{Core, Letter};
use crate::error::StartError;
use crate::exit::Exit;
use crate::message::Outcome;
use crate::pid::Pid;
use crate::process::{AnyProcess, Process};
use crate::resources::Resources;
use crate::scope::{self, Scope};
use crate::server::GenServer;
use crate::taken::{Taken, Urgency};
use crate::trace::{SpanKind, Trace, Traced};

/// Takes how the start of a server went.
pub(crate) type Started = oneshot::Sender<Result<(), StartError>>;

/// Runs a server from its `init`, which is part of a trace, to its end. `started` is told how the start went; if its receiver
/// does not wait for that any more, the server ends at once.
pub(crate) async fn run<S: GenServer>(
    process: Arc<Process<S>>,
    server: S,
    resources: Resources,
    started: Option<Started>,
    traced: Traced,
) {
    let mut core = Box::new(Core { server, cx: Cx::new(Arc::clone(&process), resources) });
    let mut life = Life::new(process);
    if let Err((error, exit)) = Box::pin(life.init(&mut core, traced)).await {
        life.bury(&exit, core);
        life.process.dependents.dropped().await;
        // The name has to be free before the starter knows.
        drop(life);
        let _gone = started.map(|started| started.send(Err(error)));
        return;
    }
    life.has_started = started.is_none_or(|started| started.send(Ok(())).is_ok());
    if life.has_started {
        life.serve(core).await;
    } else {
        life.bury(&Exit::Killed, core);
    }
    life.process.dependents.dropped().await;
}

/// The server's side of its process. However the task ends, even if the runtime drops it, this closes the mailbox
/// and tells those who wait.
struct Life<S: GenServer> {
    process: Arc<Process<S>>,
    taken: Taken<S>,
    scope: Option<Box<Scope>>,
    exit: Exit,
    /// The trace of the handler that ended the server.
    ended_by: Trace,
    /// Its starter knows that `init` has succeeded.
    has_started: bool,
    /// It has ended with accepted messages that it has not handled.
    has_lost_messages: bool,
    /// A handler has been pending since it began.
    suspended: bool,
    /// What the mailbox wakes it by, if it must be ended meanwhile.
    waker: Option<Waker>,
}

/// How far something the server runs has come.
enum Driven<T> {
    Done(T),
    Ended(Exit),
}

/// The state between handlers, or the handler that has it.
struct Hands<S: GenServer> {
    core: Option<Box<Core<S>>>,
    letter: Option<Letter<S>>,
}

/// How one go of the server ended.
enum Turn {
    /// A handler is pending.
    Suspended,
    /// There is nothing to do.
    Asleep,
    /// Other tasks are to have their turn.
    Spent,
    Ended(Exit),
}

impl<S: GenServer> Life<S> {
    fn new(process: Arc<Process<S>>) -> Self {
        let scope = Scope::of(process.pid.clone(), process.system.clone());
        Self {
            process,
            taken: Taken::new(),
            scope,
            exit: Exit::Killed,
            ended_by: Trace::NONE,
            has_started: false,
            has_lost_messages: false,
            suspended: false,
            waker: None,
        }
    }

    async fn init(&mut self, core: &mut Core<S>, mut traced: Traced) -> Result<(), (StartError, Exit)> {
        traced.begin(&self.process.pid, "init", SpanKind::Internal);
        let mut init = pin!(core.server.init(&mut core.cx));
        let driven = self.drive("init", |context| traced.run(|| init.as_mut().poll(context))).await;
        // Its starter waits under the number of its pid.
        self.process.unwatch(self.process.pid.number());
        note_blocked(&mut self.scope, None);
        match driven {
            Driven::Done(Ok(())) => Ok(()),
            Driven::Done(Err(source)) => {
                traced.fail(&source.to_string());
                let exit = Exit::failed(&source.to_string());
                Err((StartError::Init { source }, exit))
            }
            Driven::Ended(exit) => Err((StartError::Exited { exit: exit.clone() }, exit)),
        }
    }

    async fn serve(&mut self, core: Box<Core<S>>) {
        let mut hands = Hands { core: Some(core), letter: None };
        let exit = poll_fn(|context| self.poll_serve(&mut hands, context)).await;
        let Hands { core, letter } = hands;
        if exit != Exit::Killed {
            // A letter is left where its handler ended the server, by its outcome or by a panic.
            self.ended_by = letter.as_ref().map_or_default(|letter| letter.trace());
        }
        match core {
            Some(core) if exit != Exit::Killed => {
                contain(|| drop(letter));
                // Boxed, so that a running server does not carry the room for its end.
                Box::pin(self.finish(exit, core)).await;
            }
            core => self.bury(&exit, (letter, core)),
        }
    }

    /// Handles messages until there are none, a handler is pending, or the server ends. The scope and the net under
    /// panics are set up once for all that is done in one go.
    fn poll_serve(&mut self, hands: &mut Hands<S>, context: &mut Context<'_>) -> Poll<Exit> {
        let Self { process, taken, scope, suspended, waker, .. } = self;
        if *suspended && process.mailbox.wants_attention() {
            if process.mailbox.is_killed() {
                process.rests();
                return Poll::Ready(Exit::Killed);
            }
            note_blocked(scope, process.blocked());
        }
        let go = || hands.go(process, taken, suspended, context);
        match catch_unwind(AssertUnwindSafe(|| scope::enter(scope, go))) {
            Ok(Turn::Suspended) => {
                if !std::mem::replace(suspended, true) {
                    process.takes_long(Instant::now());
                } else if waker.as_ref().is_some_and(|known| known.will_wake(context.waker())) {
                    // The mailbox has this waker since the handler was first pending.
                    return Poll::Pending;
                }
                *waker = Some(context.waker().clone());
                if process.mailbox.suspend(context.waker(), taken) {
                    Poll::Pending
                } else {
                    process.rests();
                    Poll::Ready(Exit::Killed)
                }
            }
            Ok(Turn::Asleep) => Poll::Pending,
            Ok(Turn::Spent) => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
            Ok(Turn::Ended(exit)) => Poll::Ready(exit),
            Err(payload) => {
                process.rests();
                Poll::Ready(Exit::panicked(&*payload))
            }
        }
    }

    /// Polls in the server's scope until it is done, panics, or the server is to end at once.
    async fn drive<T>(
        &mut self,
        label: &'static str,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Driven<T> {
        let Self { process, taken, scope, .. } = self;
        let mut suspended = false;
        process.runs(label);
        let driven = poll_fn(|context| {
            if suspended && process.mailbox.is_killed() {
                return Poll::Ready(Driven::Ended(Exit::Killed));
            }
            note_blocked(scope, process.blocked());
            match catch_unwind(AssertUnwindSafe(|| scope::enter(scope, || poll(context)))) {
                Ok(Poll::Ready(done)) => Poll::Ready(Driven::Done(done)),
                Ok(Poll::Pending) => {
                    if !suspended {
                        suspended = true;
                        process.takes_long(Instant::now());
                    }
                    if process.mailbox.suspend(context.waker(), taken) {
                        Poll::Pending
                    } else {
                        Poll::Ready(Driven::Ended(Exit::Killed))
                    }
                }
                Err(payload) => Poll::Ready(Driven::Ended(Exit::panicked(&*payload))),
            }
        })
        .await;
        process.rests();
        driven
    }

    /// Ends in good order: refuses what waits, then lets the server terminate.
    async fn finish(&mut self, exit: Exit, core: Box<Core<S>>) {
        self.refuse_all(&exit);
        self.exit = exit.clone();
        let Core { server, cx } = *core;
        if let Some(scope) = &mut self.scope {
            scope.end(&exit);
        }
        if exit == Exit::Shutdown
            && let Some(heir) = self.process.heir()
        {
            self.drop_because(&exit, cx);
            self.process.dependents.dropped().await;
            return contain(|| scope::enter(&mut self.scope, || heir(server)));
        }
        // Made when first polled: a server that does not care is dropped right then, and that has to be in its scope.
        let mut terminate = Box::pin(async move { server.terminate(exit).await });
        if let Driven::Ended(exit) = self.drive("terminate", |context| terminate.as_mut().poll(context)).await
        {
            self.exit = exit;
        }
        let exit = self.exit.clone();
        self.drop_because(&exit, (terminate, cx));
    }

    /// Ends at once: the state, wherever it is, is dropped.
    fn bury(&mut self, exit: &Exit, state: impl Sized) {
        self.exit = exit.clone();
        self.refuse_all(exit);
        self.drop_because(exit, state);
    }

    /// Drops what the server owned, so that calls it had not answered learn why.
    fn drop_because(&mut self, exit: &Exit, belongings: impl Sized) {
        if let Some(scope) = &mut self.scope {
            scope.end(exit);
        }
        contain(|| scope::enter(&mut self.scope, || drop(belongings)));
    }

    fn refuse_all(&mut self, exit: &Exit) {
        let mut accepted = self.process.mailbox.close(exit);
        self.has_lost_messages |= self.taken.has_messages() || accepted.has_messages();
        for mut letter in self.taken.drain().into_iter().chain(accepted.drain()) {
            contain(|| letter.as_mut().refuse(exit));
            contain(|| drop(letter));
        }
    }
}

impl<S: GenServer> Hands<S> {
    fn go(
        &mut self,
        process: &Process<S>,
        taken: &mut Taken<S>,
        suspended: &mut bool,
        context: &mut Context<'_>,
    ) -> Turn {
        for _ in 0..YIELD_EVERY {
            if self.letter.is_none() {
                match self.next(process, taken, context) {
                    Ok(letter) => self.letter = letter,
                    Err(turn) => return turn,
                }
            }
            let Some(letter) = &mut self.letter else { continue };
            let Poll::Ready((core, outcome)) = letter.as_mut().poll(context) else { return Turn::Suspended };
            self.core = Some(core);
            *suspended = false;
            process.rests();
            match outcome {
                Outcome::Continue => {}
                Outcome::Stop => return Turn::Ended(Exit::Normal),
                Outcome::Fail(reason) => return Turn::Ended(Exit::failed(&reason)),
            }
            if let Some(letter) = self.letter.take() {
                taken.put_back(letter);
            }
        }
        Turn::Spent
    }

    /// Begins the next message, if it still has to be handled.
    fn next(
        &mut self,
        process: &Process<S>,
        taken: &mut Taken<S>,
        context: &mut Context<'_>,
    ) -> Result<Option<Letter<S>>, Turn> {
        let core = self.core.as_mut().expect("the state is here while no handler has it");
        if taken.is_due(core.cx.is_ready()) || process.mailbox.wants_attention() {
            core.cx.poll_tasks(context);
            // Where several came at once, those that were answered are likely to send more: one turn for them costs less
            // than to be woken by the first of them alone.
            let stays = taken.batch.is_empty() && std::mem::take(&mut taken.crowded);
            let waker = (!stays).then(|| context.waker());
            if process.mailbox.poll_take(waker, taken, core.cx.is_ready()).is_pending() {
                return Err(if stays { Turn::Spent } else { Turn::Asleep });
            }
        }
        let stop = taken.signals.stop;
        match stop {
            None => {}
            Some(Urgency::Graceful) => scope::set_blocked(process.blocked()),
            Some(Urgency::Now) => return Err(Turn::Ended(Exit::Killed)),
        }
        let Some(mut letter) = taken.pop(core.cx.is_ready()) else {
            return if stop.is_some() { Err(Turn::Ended(Exit::Shutdown)) } else { Ok(None) };
        };
        if !letter.as_mut().begin(&mut self.core) {
            taken.put_back(letter);
            return Ok(None);
        }
        process.begun(letter.label());
        Ok(Some(letter))
    }
}

impl<S: GenServer> Drop for Life<S> {
    fn drop(&mut self) {
        if let (Some(part), Exit::Panicked { .. } | Exit::Failed { .. }) = (S::VITAL_TO, &self.exit) {
            self.process.system.panics().fail(part);
        }
        let exit = self.exit.clone();
        self.refuse_all(&exit);
        if exit.is_failure() {
            tracing::warn!(
                server = self.process.logged_as().to_string(),
                exit = exit.to_string(),
                "a server ended"
            );
        } else {
            tracing::debug!(
                server = self.process.logged_as().to_string(),
                exit = exit.to_string(),
                "a server ended"
            );
        }
        let was_cut_short = self.has_started && matches!(exit, Exit::Killed | Exit::Panicked { .. });
        if was_cut_short || self.has_lost_messages {
            self.process.system.note_undrained(&self.process.pid);
        }
        self.ended_by.within(|| self.process.ended(&exit));
        contain(|| self.process.tell_end(exit));
    }
}

fn note_blocked(scope: &mut Option<Box<Scope>>, servers: Option<Arc<[Pid]>>) {
    if let Some(scope) = scope {
        scope.set_blocked(servers);
    }
}

/// Runs the drop code of a user's types, or what takes the state, which may panic.
pub(crate) fn contain(body: impl FnOnce()) {
    if let Err(payload) = catch_unwind(AssertUnwindSafe(body)) {
        let exit = Exit::panicked(&*payload);
        tracing::error!(exit = exit.to_string(), "a destructor or `on_end` callback of a server panicked");
    }
}

/// How many handlers may run in one go before other tasks of the runtime get their turn.
const YIELD_EVERY: u32 = 128;
