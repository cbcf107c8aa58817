//! A server's shared state: its mailbox, its statistics and its monitors.

mod any;
mod calls;
mod dependents;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use netcore::Responder;
use netcore::statistics::Subject;
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::any::{AnyProcess, Encoded, Together};
pub(crate) use self::calls::CAST;
use self::dependents::Dependents;
use crate::chain::Chain;
use crate::deadline::Expire;
use crate::exit::{Ended, Exit, Stop};
use crate::json::JsonRequest;
use crate::lock::Lock;
use crate::mailbox::{Mailbox, Rejected};
use crate::message::Wire;
use crate::monitor::Watcher;
use crate::padded::Padded;
use crate::pid::Pid;
use crate::remote::held::Held;
use crate::remote::refusal;
use crate::rounds::Look;
use crate::routes::{CallLetter, CastLetter, Delivery, ReplyForm, Routes};
use crate::scope;
use crate::server::GenServer;
use crate::system::System;
use crate::taken::{Room, Urgency};

/// A server, seen from outside its task.
pub(crate) struct Process<S: GenServer> {
    pub(crate) pid: Pid,
    pub(crate) system: System,
    pub(crate) routes: Arc<Routes<S>>,
    pub(crate) mailbox: Mailbox<S>,
    pub(crate) options: Options,
    /// What its calls are counted under.
    pub(crate) subject: OnceLock<Arc<Subject>>,
    pub(crate) dependents: Dependents,
    me: Weak<Self>,
    started: Instant,
    activity: Padded<Activity>,
    handling: Mutex<Track>,
    end: Mutex<End>,
    /// Its state goes to `then` when it has shut down.
    reclaimed: AtomicBool,
    then: Mutex<Option<Then<S>>>,
    role: Option<Role>,
}

/// What stands for a server in the log.
pub(crate) type Role = Box<dyn std::fmt::Display + Send + Sync>;

/// Takes what is left of a server.
pub(crate) type Then<S> = Box<dyn FnOnce(Ended<S>) + Send + Sync>;

/// What may be set for each server.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) mailbox_messages: usize,
    /// If it has one, that stops it, and not the system's shutdown.
    pub(crate) supervisor: Option<Pid>,
    /// It is among the system's servers, as those are shown.
    pub(crate) listed: bool,
}

/// The handler that takes long, and when a warning about it is due.
#[derive(Default)]
struct Track {
    /// The message whose handler began last.
    label: &'static str,
    /// The number of a handler that was found running, and since when it is known to. It counts while that one runs.
    found: Option<(u64, Instant)>,
    warn_at: Option<Instant>,
    /// A note about slow handlers lies with the deadlines.
    noted: bool,
    kill_at: Option<Instant>,
}

/// The server's task writes this for each message, and senders never read it.
#[derive(Default)]
struct Activity {
    handled: AtomicU64,
    /// The number of the handler that runs, 0 between two.
    running: AtomicU64,
    /// Where the name of the last handler's message lies: a handler of another takes the lock to name it.
    label: AtomicUsize,
    /// The next round looks at this server.
    watched: AtomicBool,
}

#[derive(Default)]
struct End {
    exit: Option<Exit>,
    /// By the number under which each watches.
    watchers: BTreeMap<u64, Watcher>,
    /// The servers that handle no message until this one has started or stopped, by the number of their wait.
    blocked: BTreeMap<u64, Arc<[Pid]>>,
}

impl End {
    fn blocked(&self) -> Option<Arc<[Pid]>> {
        (!self.blocked.is_empty())
            .then(|| self.blocked.values().flat_map(|chain| chain.iter().cloned()).collect())
    }
}

impl<S: GenServer> Process<S> {
    /// Its name in log lines.
    pub(crate) fn logged_as(&self) -> &dyn std::fmt::Display {
        self.role.as_ref().map_or(&self.pid, |role| role)
    }

    pub(crate) fn new(
        pid: Pid,
        system: System,
        routes: Arc<Routes<S>>,
        options: Options,
        then: Option<Then<S>>,
        role: Option<Role>,
    ) -> Arc<Self> {
        let room = Room { messages: options.mailbox_messages, bytes: system.config().mailbox_bytes };
        Arc::new_cyclic(|me| Self {
            pid,
            system,
            routes,
            mailbox: Mailbox::new(room),
            options,
            role,
            subject: OnceLock::new(),
            dependents: Dependents::default(),
            me: me.clone(),
            started: Instant::now(),
            activity: Padded::default(),
            handling: Mutex::default(),
            end: Mutex::default(),
            reclaimed: AtomicBool::new(false),
            then: Mutex::new(then),
        })
    }

    /// The task has begun another message. Only the server's own task counts.
    pub(crate) fn begun(&self, message: &'static str) {
        self.activity.handled.store(self.activity.handled.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        self.runs(message);
    }

    /// Whether it has begun a message: before that it is in its `init`.
    pub(crate) fn has_begun(&self) -> bool {
        self.activity.handled.load(Ordering::Relaxed) > 0
    }

    /// A handler runs from now on.
    pub(crate) fn runs(&self, message: &'static str) {
        if self.activity.label.load(Ordering::Relaxed) != message.as_ptr().addr() {
            self.activity.label.store(message.as_ptr().addr(), Ordering::Relaxed);
            let mut track = self.handling.locked();
            track.label = message;
            track.found = None;
        }
        // `init` runs before the first message, and `terminate`, after the last, has another name than that.
        self.activity.running.store(self.activity.handled.load(Ordering::Relaxed) + 1, Ordering::Release);
        if !self.activity.watched.load(Ordering::Relaxed) {
            self.activity.watched.store(true, Ordering::Relaxed);
            let me: Weak<dyn Look> = self.me.clone();
            self.system.rounds().add(me);
        }
    }

    /// The handler that ran is done.
    pub(crate) fn rests(&self) {
        self.activity.running.store(0, Ordering::Release);
    }

    /// The running handler has suspended for the first time, or was found running.
    pub(crate) fn takes_long(&self, now: Instant) {
        let running = self.activity.running.load(Ordering::Acquire);
        if running == 0 {
            return;
        }
        let warn_at = now.checked_add(self.system.config().slow_handler);
        let mut track = self.handling.locked();
        if track.found.is_some_and(|(number, _)| number == running) {
            return;
        }
        track.found = Some((running, now));
        track.warn_at = warn_at;
        let due = warn_at.filter(|_| !std::mem::replace(&mut track.noted, true));
        drop(track);
        if let Some(due) = due {
            self.note(due);
        }
    }

    /// What runs, if it is known to take long, and since when.
    fn current(&self, track: &Track) -> Option<(&'static str, Instant)> {
        let (number, since) = track.found?;
        (self.activity.running.load(Ordering::Acquire) == number).then_some((track.label, since))
    }

    /// Asks to be told at `due`.
    fn note(&self, due: Instant) {
        let me: Weak<dyn Expire> = self.me.clone();
        self.system.deadlines().add(due, me);
    }

    /// The servers that wait for its start or stop. A call from it to one of them is a cycle.
    #[cold]
    pub(crate) fn blocked(&self) -> Option<Arc<[Pid]>> {
        self.end.locked().blocked()
    }

    /// Puts a call from another node into the mailbox, or gives its responder back.
    pub(crate) fn call(
        &self,
        message: Encoded<'_>,
        chain: Option<Arc<Chain>>,
        responder: Responder,
    ) -> Result<(), (Responder, Rejected)> {
        if let Some(path) = chain.as_ref().and_then(|chain| chain.circle(&self.pid)) {
            responder.refuse(refusal::cycle(&path));
            return Ok(());
        }
        match self.routes.call_letter(message.tag, message.version) {
            Some((letter, _)) => self.queue_call(letter, message.body, chain, responder, ReplyForm::Plain),
            None => self.take_unrouted(&message, chain, responder),
        }
    }

    /// Puts a call that was read from JSON into the mailbox, or gives its responder back.
    pub(crate) fn call_in_json(
        &self,
        message: Encoded<'_>,
        chain: Option<Arc<Chain>>,
        responder: Responder,
    ) -> Result<(), (Responder, Rejected)> {
        let (letter, _) =
            self.routes.call_letter(message.tag, message.version).expect("it was found among the routes");
        // A server that takes JSON writes that itself.
        let form = if message.tag == JsonRequest::TAG { ReplyForm::Plain } else { ReplyForm::Json };
        self.queue_call(letter, message.body, chain, responder, form)
    }

    fn queue_call(
        &self,
        letter: CallLetter<S>,
        body: Held,
        chain: Option<Arc<Chain>>,
        responder: Responder,
        form: ReplyForm,
    ) -> Result<(), (Responder, Rejected)> {
        let held = body.bytes();
        let letter = letter(self, body, chain, responder, Delivery::Queued(form));
        self.mailbox.push(letter, held, false).map_err(|(mut letter, rejected)| {
            let responder = letter.as_mut().take_responder(&rejected);
            (responder.expect("a call from another node has one"), rejected)
        })
    }

    /// Puts a cast from another node into the mailbox, still encoded.
    pub(crate) fn cast(&self, letter: CastLetter<S>, body: Held) -> Result<(), Rejected> {
        let held = body.bytes();
        self.mailbox.push(letter(body), held, false).map_err(|(_letter, rejected)| rejected)
    }

    /// Ends the server, and keeps its state.
    pub(crate) fn reclaim(&self, within: Duration) {
        self.reclaimed.store(true, Ordering::Relaxed);
        self.stop(Stop::graceful(within));
    }

    /// What takes the state of this server, which has shut down; `None` if that is to terminate.
    pub(crate) fn heir(&self) -> Option<impl FnOnce(S) + use<S>> {
        let then = if self.reclaimed.load(Ordering::Relaxed) { self.then.locked().take() } else { None }?;
        let handled = self.activity.handled.load(Ordering::Relaxed);
        Some(move |server| then(Ended { state: Ok(server), handled }))
    }

    /// Tells how the server ended, unless its state was taken.
    pub(crate) fn tell_end(&self, exit: Exit) {
        let then = self.then.locked().take();
        if let Some(then) = then {
            then(Ended { state: Err(exit), handled: self.activity.handled.load(Ordering::Relaxed) });
        }
    }
}

impl<S: GenServer> Expire for Process<S> {
    /// Warns of a slow handler; ends a graceful stop whose time is up.
    fn expire(&self, now: Instant) -> Option<Instant> {
        let mut track = self.handling.locked();
        if track.kill_at.is_some_and(|at| at <= now) {
            track.kill_at = None;
            self.mailbox.stop(Urgency::Now);
        }
        let current = self.current(&track);
        if current.is_none() {
            track.warn_at = None;
        }
        if let Some((message, since)) = current
            && track.warn_at.is_some_and(|at| at <= now)
        {
            let busy = now - since;
            tracing::warn!(
                server = self.logged_as().to_string(),
                message,
                busy_ms = busy.as_millis(),
                "a slow handler blocks its server"
            );
            // Again when it has lasted twice as long: a stuck handler does not flood the log.
            track.warn_at = Some(now + busy);
        }
        track.noted = track.warn_at.is_some();
        // No later than the first warning about the next handler would be due.
        let look_at = track.warn_at.and(now.checked_add(self.system.config().slow_handler));
        [track.warn_at, look_at, track.kill_at].into_iter().flatten().min()
    }
}

impl<S: GenServer> Look for Process<S> {
    fn look(&self, now: Instant) {
        // First, so that the next message asks for another look. One that begins at this very moment may not.
        self.activity.watched.store(false, Ordering::Relaxed);
        self.takes_long(now);
    }
}

/// Waits for the end of a server. Dropped before, nothing is left of the wait.
pub(crate) async fn when_ended(system: &System, server: &dyn AnyProcess) -> Exit {
    Wait(server, system.number()).ended().await
}

/// Stops a server, and waits for its end.
pub(crate) async fn stop(system: &System, server: &dyn AnyProcess, stop: Stop) -> Exit {
    let wait = Wait(server, system.number());
    // First, because `terminate` may begin at once on another thread.
    server.block(wait.1, scope::blocked());
    server.stop(stop);
    wait.ended().await
}

/// A wait for the end of a server, with its number.
struct Wait<'a>(&'a dyn AnyProcess, u64);

impl Wait<'_> {
    async fn ended(self) -> Exit {
        let (sender, receiver) = oneshot::channel();
        match self.0.watch(self.1, Watcher::Waiting(sender)) {
            Ok(()) => receiver.await.unwrap_or(Exit::Killed),
            Err((_, exit)) => exit,
        }
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.unwatch(self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Idle;
    impl GenServer for Idle {}

    #[tokio::test(start_paused = true)]
    async fn those_who_give_up_waiting_for_an_end_are_forgotten() {
        let idle = System::local().spawn("idle", Idle).await.expect("it starts");
        for _ in 0..1_000 {
            let waited = tokio::time::timeout(Duration::from_millis(1), idle.ended()).await;
            assert!(waited.is_err());
        }
        assert_eq!(idle.process().end.locked().watchers.len(), 0);
    }
}
