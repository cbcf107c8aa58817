//! The context that a call inherits from the running handler: its deadline and its chain of callers.
//!
//! The scope is installed around each poll of a handler and removed after it, so a future that a handler hands to
//! another task inherits nothing.

use std::cell::RefCell;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::time::Instant;

use crate::chain::{Chain, LINKS_MAX, Path, circle};
use crate::exit::Exit;
use crate::pid::Pid;
use crate::system::System;
use crate::trace::{LogSpan, SpanKind, Traced};

/// The circumstances of the handler, or task of a server, that is being polled.
#[derive(Default)]
pub(crate) struct Scope {
    /// The server, if one of its handlers is running: it waits for what it calls.
    here: Option<Pid>,
    /// Its system, which the addresses it reads belong to.
    system: Option<System>,
    /// The latest time at which anybody waits for the handler.
    deadline: Option<Instant>,
    /// The servers that wait for the start or the stop of `here`. They do not wait for its tasks.
    blocked: Option<Arc<[Pid]>>,
    /// `blocked` and `here`, as a call takes them along when no caller waits.
    alone: Option<Arc<[Pid]>>,
    /// Who waits for the call that is being handled.
    caller: Option<Arc<Chain>>,
    /// Set while what a server owned is dropped.
    exit: Option<Exit>,
    /// Set while an aborted task of this server is dropped.
    aborted: Option<Pid>,
    /// Calls whose `ReplyTo` a panic dropped: they are told once its message is known.
    orphans: Vec<Box<dyn Orphan>>,
}

/// A call that a panic left without an answer.
pub(crate) trait Orphan: Send {
    fn fail(self: Box<Self>, exit: &Exit);
}

/// What a call takes along.
#[derive(Default)]
pub(crate) struct Inherited {
    pub(crate) deadline: Option<Instant>,
    /// The servers that will wait for the call, oldest first.
    pub(crate) waiting: Option<Arc<[Pid]>>,
}

type Place = Option<Box<Scope>>;

thread_local! {
    static CURRENT: RefCell<Place> = const { RefCell::new(None) };
}

impl Scope {
    /// The scope of a server's handlers.
    pub(crate) fn of(here: Pid, system: System) -> Place {
        Some(Box::new(Self { here: Some(here), system: Some(system), ..Self::default() }))
    }

    /// Who will wait for a call that is made now.
    fn waiting(&mut self) -> Option<Arc<[Pid]>> {
        let before = self.caller.as_ref().map_or(&[][..], |caller| caller.waiting());
        if before.is_empty() {
            let here = Some(self.here.as_ref()?);
            return Some(Arc::clone(
                self.alone.get_or_insert_with(|| chain(self.blocked.as_deref(), &[], here)),
            ));
        }
        Some(chain(self.blocked.as_deref(), before, self.here.as_ref()))
    }

    /// From now on these servers wait for the start or the stop of this one.
    pub(crate) fn set_blocked(&mut self, servers: Option<Arc<[Pid]>>) {
        self.blocked = servers;
        self.alone = None;
    }

    /// From now on everything is dropped because of `exit`.
    pub(crate) fn end(&mut self, exit: &Exit) {
        for orphan in self.orphans.drain(..) {
            orphan.fail(exit);
        }
        self.exit = Some(exit.clone());
    }
}

/// The links of a chain, oldest first. At the limit the oldest are left out.
fn chain(blocked: Option<&[Pid]>, callers: &[Pid], here: Option<&Pid>) -> Arc<[Pid]> {
    let callers = &callers[(callers.len() + 1).saturating_sub(LINKS_MAX)..];
    let Some(blocked) = blocked else { return callers.iter().chain(here).cloned().collect() };
    let blocked = &blocked[(blocked.len() + callers.len() + 1).saturating_sub(LINKS_MAX)..];
    blocked.iter().chain(callers).chain(here).cloned().collect()
}

/// Runs `body` in a scope.
pub(crate) fn enter<T>(scope: &mut Place, body: impl FnOnce() -> T) -> T {
    struct Entered<'a>(&'a mut Place);
    impl Drop for Entered<'_> {
        fn drop(&mut self) {
            CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
        }
    }
    CURRENT.with_borrow_mut(|current| std::mem::swap(current, scope));
    let _entered = Entered(scope);
    body()
}

/// A call's handler begins: until it ends, these are the deadline and the callers.
pub(crate) fn begin(deadline: Option<Instant>, caller: Option<Arc<Chain>>) {
    CURRENT.with_borrow_mut(|current| {
        if let Some(scope) = current {
            scope.deadline = deadline;
            scope.caller = caller;
        }
    });
}

/// What a call made now takes along.
pub(crate) fn inherited() -> Inherited {
    CURRENT.with_borrow_mut(|current| match current {
        Some(scope) => Inherited { deadline: scope.deadline, waiting: scope.waiting() },
        None => Inherited::default(),
    })
}

/// The servers that a wait of the running handler blocks. `None` in a task, whose callers may get their reply meanwhile.
pub(crate) fn blocked() -> Option<Arc<[Pid]>> {
    CURRENT.with_borrow_mut(|current| current.as_mut().filter(|scope| scope.here.is_some())?.waiting())
}

/// [`Scope::set_blocked`] for the running server.
pub(crate) fn set_blocked(servers: Option<Arc<[Pid]>>) {
    CURRENT.with_borrow_mut(|current| {
        if let Some(scope) = current {
            scope.set_blocked(servers);
        }
    });
}

/// The cycle that a pending call to `target` is part of, if `target` has since begun to wait for the stop of the running server.
pub(crate) fn late_cycle(target: &Pid) -> Option<Path> {
    CURRENT.with_borrow_mut(|current| {
        circle(&current.as_mut().filter(|scope| scope.blocked.is_some())?.waiting()?, target)
    })
}

/// Reports that a handler waited for another server in vain. Two that call each other from their handlers block each other
/// until then, and nothing else tells who they were.
pub(crate) fn waited_in_vain(called: &dyn fmt::Display) {
    let server = CURRENT.with_borrow(|current| current.as_ref().and_then(|scope| scope.here.clone()));
    if let Some(server) = server {
        tracing::warn!(
            server = server.to_string(),
            called = called.to_string(),
            "a handler's call timed out; check whether the two servers call each other"
        );
    }
}

/// The system of the server that is running.
pub(crate) fn system() -> Option<System> {
    CURRENT.with_borrow(|current| current.as_ref().and_then(|scope| scope.system.clone()))
}

/// The latest time at which anybody waits for what is done now.
pub(crate) fn deadline() -> Option<Instant> {
    CURRENT.with_borrow(|current| current.as_ref().and_then(|scope| scope.deadline))
}

/// The time until the running handler's deadline. `None` outside a handler and its tasks, or if there is no deadline.
///
/// This is [`Cx::remaining`](crate::Cx::remaining) for code that has no `Cx`.
#[must_use]
pub fn remaining() -> Option<Duration> {
    deadline().map(|deadline| deadline.saturating_duration_since(Instant::now()))
}

/// How the server ends whose belongings are being dropped now.
pub(crate) fn exit() -> Option<Exit> {
    CURRENT.with_borrow(|current| current.as_ref().and_then(|scope| scope.exit.clone()))
}

/// A call is dropped while its caller waits. If an aborted task has held it, the server has not drained.
pub(crate) fn note_unanswered() {
    CURRENT.with_borrow(|current| {
        if let Some(Scope { aborted: Some(server), system: Some(system), .. }) = current.as_deref() {
            system.note_undrained(server);
        }
    });
}

/// Leaves a call to be told of the panic that is unwinding, if it unwinds a handler.
pub(crate) fn adopt(orphan: Box<dyn Orphan>) -> Result<(), Box<dyn Orphan>> {
    CURRENT.with_borrow_mut(|current| match current {
        Some(scope) => {
            scope.orphans.push(orphan);
            Ok(())
        }
        None => Err(orphan),
    })
}

/// A task that inherits the deadline, the callers, the trace and the log's span of the handler that starts it. The server itself does not
/// wait for it.
pub(crate) fn carry<F>(here: &Pid, future: F) -> Carried<F> {
    let scope = CURRENT.with_borrow(|current| {
        let scope = current.as_ref()?;
        let Scope { deadline, caller, system, .. } = &**scope;
        let scope =
            Scope { deadline: *deadline, caller: caller.clone(), system: system.clone(), ..Scope::default() };
        Some(Box::new(scope))
    });
    let mut traced = Traced::now();
    traced.begin(here, "task", SpanKind::Internal);
    Carried { future: Some(future), server: here.clone(), scope, traced, log: LogSpan::current() }
}

pin_project! {
    /// A future polled in a scope of its own.
    pub(crate) struct Carried<F> {
        // `None` once it has completed.
        #[pin]
        future: Option<F>,
        server: Pid,
        scope: Place,
        traced: Traced,
        log: LogSpan,
    }

    impl<F> PinnedDrop for Carried<F> {
        fn drop(this: Pin<&mut Self>) {
            let mut carried = this.project();
            if let (Some(scope), true) = (carried.scope.as_mut(), carried.future.is_some()) {
                scope.aborted = Some(carried.server.clone());
                enter(carried.scope, || carried.future.set(None));
            }
        }
    }
}

impl<F: Future> Future for Carried<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let mut carried = self.project();
        let future = carried.future.as_mut().as_pin_mut().expect("a completed task is not polled");
        let polled =
            carried.log.scope(|| carried.traced.run(|| enter(carried.scope, || future.poll(context))));
        if polled.is_ready() {
            carried.future.set(None);
        }
        polled
    }
}
