//! A server of any type, as the registry and the network reach it.

use std::any::{Any, type_name};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use bytes::Bytes;
use netcore::{Refusal, Responder};
use tokio::time::Instant;

use super::Process;
use crate::chain::Chain;
use crate::deadline::FOREVER;
use crate::envelope::{InfoOf, seal};
use crate::exit::{Exit, Stop};
use crate::introspect::{Handling, ServerInfo};
use crate::json::Taken;
use crate::lock::Lock;
use crate::monitor::{Info, Watcher};
use crate::pid::Pid;
use crate::remote::body::Header;
use crate::remote::held::Held;
use crate::remote::refusal;
use crate::server::GenServer;
use crate::taken::Urgency;

/// A server of any type.
pub(crate) trait AnyProcess: Send + Sync {
    fn pid(&self) -> &Pid;
    /// Its name in error messages.
    fn label(&self) -> String;
    fn any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync>;
    fn info(&self) -> ServerInfo;
    fn supervisor(&self) -> Option<&Pid>;
    fn is_listed(&self) -> bool;
    fn stop(&self, stop: Stop);
    /// Registers a watcher, or gives it back with the exit if the server has ended.
    fn watch(&self, number: u64, watcher: Watcher) -> Result<(), (Watcher, Exit)>;
    /// Records the servers that wait for its start or stop, until `unwatch`.
    fn block(&self, number: u64, servers: Option<Arc<[Pid]>>);
    fn unwatch(&self, number: u64);
    /// Frees its name, and notifies its watchers.
    fn ended(&self, exit: &Exit);
    fn tell(&self, info: Info);
    /// Rejects a cast of an unfit type now, for a sender that gets an acknowledgement.
    fn check_cast(&self, message: &Encoded<'_>) -> Result<(), Refusal>;
    fn take_cast(&self, message: Encoded<'_>) -> Result<(), Refusal>;
    /// Says how many it took, from the front, or why it took none.
    fn take_casts(&self, messages: Together<'_>) -> Result<usize, Refusal>;
    fn take_call(&self, message: Encoded<'_>, chain: Option<Arc<Chain>>, responder: Responder);
    /// The same for a message that was read from JSON: so is its reply written.
    fn take_json_call(&self, message: Encoded<'_>, responder: Responder);
    /// What it takes from outside, by tag and version.
    fn taken(&self) -> Vec<Taken>;
    /// Wakes once there is room for a message from another node, or the server accepts none any more.
    fn wake_with_room(&self, waker: &Waker);
}

/// A message from another node, not yet decoded.
pub(crate) struct Encoded<'a> {
    pub(crate) tag: &'a str,
    pub(crate) version: u16,
    pub(crate) body: Held,
}

impl<'a> Encoded<'a> {
    pub(crate) fn of(header: &Header<'a>, body: Held) -> Self {
        Self { tag: header.tag, version: header.version, body }
    }
}

/// Several casts of one kind from another node, which came together.
pub(crate) struct Together<'a> {
    pub(crate) tag: &'a str,
    pub(crate) version: u16,
    pub(crate) bodies: &'a [Bytes],
    /// Where the message begins in each body, with its signatures.
    pub(crate) start: usize,
}

impl<S: GenServer> AnyProcess for Process<S> {
    fn pid(&self) -> &Pid {
        &self.pid
    }

    fn label(&self) -> String {
        self.role.as_ref().map_or_else(|| self.pid.label(), ToString::to_string)
    }

    fn any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync> {
        self
    }

    fn info(&self) -> ServerInfo {
        let current = self.current(&self.handling.locked());
        ServerInfo {
            pid: self.pid.clone(),
            type_name: type_name::<S>(),
            mailbox_messages: self.mailbox.depth(self.options.mailbox_messages),
            mailbox_capacity: self.options.mailbox_messages,
            handled: self.activity.handled.load(Ordering::Relaxed),
            paused: self.mailbox.is_paused(),
            uptime: self.started.elapsed(),
            handling: current.map(|(message, since)| Handling { message, busy: since.elapsed() }),
        }
    }

    fn supervisor(&self) -> Option<&Pid> {
        self.options.supervisor.as_ref()
    }

    fn is_listed(&self) -> bool {
        self.options.listed
    }

    fn stop(&self, stop: Stop) {
        match stop {
            Stop::Now => self.mailbox.stop(Urgency::Now),
            Stop::Graceful { within } => {
                self.mailbox.stop(Urgency::Graceful);
                let at = Instant::now() + within.min(FOREVER);
                let mut track = self.handling.locked();
                let at = track.kill_at.map_or(at, |earlier| earlier.min(at));
                track.kill_at = Some(at);
                drop(track);
                self.note(at);
            }
        }
    }

    fn watch(&self, number: u64, watcher: Watcher) -> Result<(), (Watcher, Exit)> {
        let mut end = self.end.locked();
        if let Some(exit) = &end.exit {
            return Err((watcher, exit.clone()));
        }
        end.watchers.insert(number, watcher);
        Ok(())
    }

    fn block(&self, number: u64, servers: Option<Arc<[Pid]>>) {
        if let Some(servers) = servers {
            self.end.locked().blocked.insert(number, servers);
        }
    }

    fn unwatch(&self, number: u64) {
        let mut end = self.end.locked();
        end.blocked.remove(&number);
        let watcher = end.watchers.remove(&number);
        drop(end);
        drop(watcher);
    }

    fn ended(&self, exit: &Exit) {
        self.system.unregister(&self.pid);
        let watchers = {
            let mut end = self.end.locked();
            end.exit = Some(exit.clone());
            std::mem::take(&mut end.watchers)
        };
        for (number, watcher) in watchers {
            watcher.tell(&self.system, number, &self.pid, exit);
        }
    }

    fn tell(&self, info: Info) {
        // A server that has ended wants to know nothing.
        let _ended = self.mailbox.push_system(seal::<S, _>(InfoOf { info, waiting: None }));
    }

    fn check_cast(&self, message: &Encoded<'_>) -> Result<(), Refusal> {
        let &Encoded { tag, version, .. } = message;
        let Some(cast) = self.routes.messages.cast(tag, version) else { return Ok(()) };
        let signed = message.body.signed();
        let check = || self.system.scope(|| (cast.check_type)(signed.message, signed.signature));
        // A panic happens again in the server, which it belongs to.
        let Ok(Err(unread)) = catch_unwind(AssertUnwindSafe(check)) else { return Ok(()) };
        tracing::warn!(server = self.label(), tag, error = unread.text(), "a cast cannot be decoded");
        Err(refusal::unread(tag, version, &unread))
    }

    fn take_cast(&self, message: Encoded<'_>) -> Result<(), Refusal> {
        let Some(letter) = self.routes.cast_letter(message.tag, message.version) else {
            return self.take_unrouted_cast(&message);
        };
        self.cast(letter, message.body).map_err(|rejected| refusal::rejected(&rejected))
    }

    fn take_casts(&self, messages: Together<'_>) -> Result<usize, Refusal> {
        let Some(route) = self.routes.casts_route(messages.tag, messages.version) else {
            return Err(refusal::unsupported(messages.tag, messages.version));
        };
        route(self, messages.bodies, messages.start).map_err(|rejected| refusal::rejected(&rejected))
    }

    fn take_call(&self, message: Encoded<'_>, chain: Option<Arc<Chain>>, responder: Responder) {
        if let Err((responder, rejected)) = self.call(message, chain, responder) {
            responder.refuse(refusal::rejected(&rejected));
        }
    }

    fn take_json_call(&self, message: Encoded<'_>, responder: Responder) {
        if let Err((responder, rejected)) = self.call_in_json(message, None, responder) {
            responder.refuse(refusal::rejected(&rejected));
        }
    }

    fn taken(&self) -> Vec<Taken> {
        self.routes.messages.taken()
    }

    fn wake_with_room(&self, waker: &Waker) {
        self.mailbox.wake_with_room(waker);
    }
}
