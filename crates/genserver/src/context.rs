//! A handler's context.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use netcore::BoxFuture;
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::task::TaskTracker;

use crate::address::LocalAddr;
use crate::attach::{self, Attached, Attachment};
use crate::envelope::{CastOf, seal};
use crate::monitor::{Info, MonitorRef, Subject, Watch, watch_nodes};
use crate::pid::Pid;
use crate::process::{AnyProcess, Process};
use crate::resources::Resources;
use crate::scope;
use crate::server::{GenServer, HandleCast};
use crate::system::System;
use crate::timer::{self, Cancelled, Timer};
use crate::trace;

/// A server's context, which is passed to each of its handlers.
pub struct Cx<S: GenServer> {
    process: Arc<Process<S>>,
    /// Only for a server that uses it: most have neither tasks nor timers.
    background: Option<Box<Background<S>>>,
    monitors: BTreeMap<u64, Subject>,
    /// A handler has started a task, a timer or a monitor since this was last cleared.
    pub(crate) has_started_background: bool,
    /// A handler has started a timer since this was last taken.
    pub(crate) has_started_timer: bool,
    /// The handler of a call has had only `&self` since this was last taken.
    pub(crate) is_read: bool,
    /// Its server only prepares a state for another one, whose tasks are running.
    pub(crate) drops_tasks: bool,
    extension: Option<Box<dyn Any + Send + Sync>>,
    pub(crate) resources: Resources,
}

/// What runs beside a server.
struct Background<S> {
    /// Tasks of the user's, which count.
    tasks: JoinSet<()>,
    tasks_max: usize,
    /// Timers, watches and the helpers of streams.
    helpers: JoinSet<()>,
    streams: BTreeMap<Attachment, Attached<S>>,
    watches_nodes: bool,
}

impl<S: GenServer> Cx<S> {
    pub(crate) fn new(process: Arc<Process<S>>, resources: Resources) -> Self {
        Self {
            process,
            background: None,
            monitors: BTreeMap::new(),
            has_started_background: false,
            has_started_timer: false,
            is_read: false,
            drops_tasks: false,
            extension: None,
            resources,
        }
    }

    /// Whether the handler that has just ended had only `&self`. The owner of a [`Stepped`](crate::Stepped) server asks after each turn.
    #[doc(hidden)]
    pub fn take_is_read(&mut self) -> bool {
        std::mem::take(&mut self.is_read)
    }

    pub(crate) fn set_extension(&mut self, extension: Box<dyn Any + Send + Sync>) {
        self.extension = Some(extension);
    }

    /// The value that the owner of a [`Stepped`](crate::Stepped) server has given it, if that is a `T`.
    #[must_use]
    pub fn extension<T: Any>(&self) -> Option<&T> {
        self.extension.as_ref()?.downcast_ref()
    }

    /// Like [`extension`](Self::extension), to change it.
    pub fn extension_mut<T: Any>(&mut self) -> Option<&mut T> {
        self.extension.as_mut()?.downcast_mut()
    }

    /// This node's value of type `T`, such as a connection pool. Keyed and durable servers get theirs from `Kind::resource`, and
    /// other servers from [`Spawn::resources`](crate::Spawn::resources).
    #[must_use]
    pub fn resource<T: Any>(&self) -> Option<&T> {
        self.resources.get()
    }

    /// Counts what must be gone before this server has ended.
    pub(crate) fn dependents(&self) -> &TaskTracker {
        self.process.dependents.tracker()
    }

    pub(crate) fn has_background(&self) -> bool {
        let is_busy =
            |background: &Background<S>| !background.tasks.is_empty() || !background.helpers.is_empty();
        !self.monitors.is_empty() || self.background.as_deref().is_some_and(is_busy)
    }

    /// This server's address.
    #[must_use]
    pub fn addr(&self) -> LocalAddr<S> {
        LocalAddr::new(Arc::clone(&self.process))
    }

    /// This server's identity.
    #[must_use]
    pub fn pid(&self) -> &Pid {
        &self.process.pid
    }

    /// The system it runs in.
    #[must_use]
    pub fn system(&self) -> &System {
        &self.process.system
    }

    /// The time until the current call's deadline, or `None` if it has none. Calls from this handler inherit the
    /// deadline.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        scope::remaining()
    }

    /// Runs `task` in the background, while the server continues with its next message. The task is aborted when the server exits, after
    /// `terminate`. The exit is reported when the task is dropped, so a restarted server finds its resources free.
    ///
    /// Move the [`ReplyTo`](crate::ReplyTo) into the task to reply from there. Calls in the task inherit the deadline
    /// of the handler that starts it. While [`tasks_max`](crate::Config::tasks_max) tasks are running, the server
    /// handles no ordinary messages. A panic in a task is logged, and has no other effect.
    pub fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        if self.drops_tasks {
            return;
        }
        let process = Arc::clone(&self.process);
        let tasks = &mut self.background().tasks;
        while let Some(ended) = tasks.try_join_next() {
            report(&process.pid, ended);
        }
        let task: BoxFuture<'static, ()> = Box::pin(task);
        let task = process.dependents.tracker().track_future(scope::carry(&process.pid, task));
        tasks.spawn_on(task, process.system.runtime());
    }

    /// Runs `future` in the background, like [`spawn`](Self::spawn), and casts its output to the server.
    ///
    /// Use it for slow work whose result needs the state. Include the [`ReplyTo`](crate::ReplyTo) in the output to
    /// reply afterwards.
    pub fn cast_when<M>(&mut self, future: impl Future<Output = M> + Send + 'static)
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        let process = Arc::clone(&self.process);
        self.spawn(async move {
            let message = future.await;
            // Ended meanwhile: then nobody is left to want it.
            let _ended = process.mailbox.push_system(seal::<S, _>(CastOf(message)));
        });
    }

    /// Casts `message` to this server after `delay`, unless the timer is cancelled or the server exits first.
    pub fn cast_after<M>(&mut self, delay: Duration, message: M) -> Timer
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        let process = Arc::clone(&self.process);
        let cancelled = Cancelled::default();
        // A server that sets a timer in `init`, and again whenever it fires, would make a trace without end.
        let trace = if process.has_begun() { trace::capture() } else { trace::Trace::NONE };
        self.has_started_timer = true;
        let task = self.help(timer::after(process, cancelled.clone(), delay, message, trace));
        Timer::new(cancelled, task)
    }

    /// Casts a copy of `message` to this server every `period`, first after one period. A server that is busy for
    /// longer than a period gets one cast, not a backlog.
    ///
    /// # Panics
    ///
    /// If `period` is zero.
    pub fn cast_every<M>(&mut self, period: Duration, message: M) -> Timer
    where
        S: HandleCast<M>,
        M: Clone + Send + 'static,
    {
        assert!(!period.is_zero(), "the period must not be zero");
        let process = Arc::clone(&self.process);
        let cancelled = Cancelled::default();
        self.has_started_timer = true;
        let task = self.help(timer::every(process, cancelled.clone(), period, message));
        Timer::new(cancelled, task)
    }

    /// Casts the items of `stream` to this server, in order. [`Info::StreamEnded`] follows the last one.
    ///
    /// - **Backpressure.** The server takes an item only when it is about to handle it. So a busy or paused server slows the stream
    ///   down, and a stopping server discards no item that it has taken.
    /// - **Fairness.** A stream uses one place in the mailbox at most, and takes turns with other messages and streams.
    /// - **Lifetime.** The stream never delays a stop, and is dropped before the server's exit is reported. Attach it in
    ///   [`init`](GenServer::init), so that a restarted server attaches a new one.
    /// - **Progress.** The stream is not polled during a handler. So a handler must not wait for it, or for a lock that it holds.
    /// - **Panics.** The stream runs on the server's task. Its panic ends the server, as a handler's does.
    pub fn attach_stream<M>(&mut self, stream: impl Stream<Item = M> + Send + 'static) -> Attachment
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        let mut stream = Box::pin(stream);
        self.attach_poll(move |context| stream.as_mut().poll_next(context))
    }

    /// Like [`attach_stream`](Self::attach_stream), for a source that has a poll method, such as tokio's channels, listeners and
    /// signals. `None` ends the stream.
    ///
    /// ```
    /// # use genserver::*;
    /// # fn attach<S: HandleCast<String>>(cx: &mut Cx<S>) {
    /// let (sender, mut lines) = tokio::sync::mpsc::channel::<String>(16);
    /// cx.attach_poll(move |context| lines.poll_recv(context));
    /// # }
    /// ```
    pub fn attach_poll<M>(
        &mut self,
        poll_next: impl FnMut(&mut Context<'_>) -> Poll<Option<M>> + Send + 'static,
    ) -> Attachment
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        let stream = Attachment(self.process.system.number());
        let helper = self.help(attach::queue_turns(Arc::clone(&self.process), stream));
        self.background().streams.insert(stream, Attached::new(poll_next, helper));
        stream
    }

    /// Drops an attached stream. No further item arrives, and no [`Info::StreamEnded`]. It has no effect on a stream that has ended.
    pub fn detach_stream(&mut self, stream: Attachment) {
        if let Some(background) = &mut self.background {
            background.streams.remove(&stream);
        }
    }

    pub(crate) fn attached(&self, stream: Attachment) -> Option<&Attached<S>> {
        self.background.as_ref()?.streams.get(&stream)
    }

    /// Monitors a local or remote server. Its exit is reported exactly once, as [`Info::Down`]. If there is no such
    /// server, that happens immediately.
    pub fn monitor<T: Watch>(&mut self, server: &T) -> MonitorRef {
        let number = self.process.system.number();
        let me: Arc<dyn AnyProcess> = self.process.clone();
        let subject = server.subject();
        self.monitors.insert(number, subject.clone());
        self.has_started_background = true;
        self.process.system.monitor(number, &me, subject);
        MonitorRef(number)
    }

    /// Removes a monitor. Its [`Info::Down`] is not delivered, even if it is already queued.
    pub fn demonitor(&mut self, monitor: MonitorRef) {
        if let Some(subject) = self.monitors.remove(&monitor.0) {
            self.process.system.demonitor(monitor.0, &subject);
        }
    }

    /// Subscribes to [`Info::NodeUp`] and [`Info::NodeDown`], starting with the nodes that are already connected.
    /// Changes of one node are coalesced while the server is busy. Calling it again has no effect.
    pub fn watch_nodes(&mut self) {
        let watches = std::mem::replace(&mut self.background().watches_nodes, true);
        if let Some(net) = self.process.system.net().filter(|_| !watches) {
            let process = Arc::clone(&self.process);
            let watch = watch_nodes(Arc::clone(net), process);
            self.help(watch);
        }
    }

    fn help(&mut self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let process = Arc::clone(&self.process);
        let helpers = &mut self.background().helpers;
        while helpers.try_join_next().is_some() {}
        let task: BoxFuture<'static, ()> = Box::pin(task);
        helpers.spawn_on(process.dependents.tracker().track_future(task), process.system.runtime())
    }

    /// For starting something in it.
    fn background(&mut self) -> &mut Background<S> {
        self.has_started_background = true;
        self.background.get_or_insert_with(|| {
            let tasks_max = self.process.system.config().tasks_max;
            Box::new(Background {
                tasks: JoinSet::new(),
                tasks_max,
                helpers: JoinSet::new(),
                streams: BTreeMap::new(),
                watches_nodes: false,
            })
        })
    }

    /// Forgets tasks that have ended, and wakes when another does.
    pub(crate) fn poll_tasks(&mut self, context: &mut Context<'_>) {
        let Some(background) = &mut self.background else { return };
        while let Poll::Ready(Some(ended)) = background.tasks.poll_join_next(context) {
            report(&self.process.pid, ended);
        }
        while background.helpers.try_join_next().is_some() {}
    }

    /// Whether another task would be allowed, and so another message.
    pub(crate) fn is_ready(&self) -> bool {
        self.background.as_ref().is_none_or(|background| background.tasks.len() < background.tasks_max)
    }

    /// Whether this is still to be told.
    pub(crate) fn admit(&mut self, info: &Info) -> bool {
        match info {
            Info::Down(down) => self.monitors.remove(&down.monitor.0).is_some(),
            _ => true,
        }
    }
}

impl<S: GenServer> Drop for Cx<S> {
    fn drop(&mut self) {
        for (number, subject) in std::mem::take(&mut self.monitors) {
            self.process.system.demonitor(number, &subject);
        }
    }
}

fn report(server: &Pid, ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(
            server = server.to_string(),
            error = error.to_string(),
            "a task of a server panicked"
        );
    }
}

impl<S: GenServer> fmt::Debug for Cx<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cx").field("pid", self.pid()).finish_non_exhaustive()
    }
}
