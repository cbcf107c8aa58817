//! Servers of this system.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::addr::Addr;
use super::call::Call;
use super::cast::Cast;
use crate::envelope::Peek;
use crate::error::CastError;
use crate::exit::{Exit, Stop};
use crate::introspect::ServerInfo;
use crate::message::Request;
use crate::pid::Pid;
use crate::process::{self, AnyProcess, Process};
use crate::server::{GenServer, HandleCall, HandleCast};

/// The address of one local server instance. After that server exits, messages fail with
/// [`Exited`](crate::CallError::Exited), even if another takes its name. It accepts any message that the server
/// handles, without encoding it.
///
/// Cloning costs one reference count. Holding an address does not keep the server running, nor does dropping
/// the last one end it.
pub struct LocalAddr<S: GenServer>(Arc<Process<S>>);

impl<S: GenServer> LocalAddr<S> {
    pub(crate) fn new(process: Arc<Process<S>>) -> Self {
        Self(process)
    }

    pub(crate) fn process(&self) -> Arc<Process<S>> {
        Arc::clone(&self.0)
    }

    /// Sends a request and waits for its reply.
    ///
    /// ```compile_fail,E0277
    /// # use genserver::*;
    /// # struct Greeter;
    /// # impl GenServer for Greeter {}
    /// # struct Hello;
    /// # impl Request for Hello { type Reply = (); }
    /// # fn f(greeter: &LocalAddr<Greeter>) {
    /// let _ = greeter.call(Hello); // error: `Greeter` does not handle calls of it
    /// # }
    /// ```
    pub fn call<M>(&self, message: M) -> Call<M>
    where
        S: HandleCall<M>,
        M: Request,
    {
        Call::here(self.process(), message)
    }

    /// Sends a message, waiting for capacity in the mailbox.
    pub fn cast<M>(&self, message: M) -> Cast<M>
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        Cast::here(self.process(), message)
    }

    /// Sends a message if the mailbox has capacity.
    ///
    /// # Errors
    ///
    /// [`CastError`], with the message.
    pub fn try_cast<M>(&self, message: M) -> Result<(), CastError<M>>
    where
        S: HandleCast<M>,
        M: Send + 'static,
    {
        self.cast(message).now()
    }

    /// Runs `read` on the state, after the messages that are waiting. It does not count as a message.
    ///
    /// `read` is dropped without running if the mailbox is full or the server ends first. A panic in it does not end the server.
    pub fn peek(&self, read: impl FnOnce(&S) + Send + 'static) {
        drop(self.0.mailbox.push(Box::pin(Peek(Some(read))), 0, false));
    }

    /// The server's identity.
    #[must_use]
    pub fn pid(&self) -> &Pid {
        &self.0.pid
    }

    /// The address of this instance for other nodes. Use [`System::addr`](crate::System::addr) to address a server by
    /// name.
    #[must_use]
    pub fn addr(&self) -> Addr<S> {
        Addr::instance(self.0.system.clone(), self.0.pid.clone())
    }

    /// Stops the server and waits for it to exit. When this returns, it has [ended](Self::ended), and `terminate` has run if the
    /// mode allows it.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the server still stops.
    pub async fn stop(&self, stop: Stop) -> Exit {
        process::stop(&self.0.system, &*self.0, stop).await
    }

    /// Stops the server as [`Stop::Graceful`] does, but passes its state to [`Spawn::on_end`](crate::Spawn::on_end) instead of
    /// running [`terminate`](GenServer::terminate). Use it to restart the server elsewhere. It returns immediately. A server
    /// without `on_end` terminates normally.
    ///
    /// Calls that the server has begun and not answered end with [`NoReply`](crate::CallError::NoReply) when the state is
    /// dropped.
    pub fn reclaim(&self, within: Duration) {
        self.0.reclaim(within);
    }

    /// Waits for the server to exit. Its name is then free, its tasks and streams are dropped, and a supervisor's children have ended.
    pub async fn ended(&self) -> Exit {
        process::when_ended(&self.0.system, &*self.0).await
    }

    /// Suspends message handling until [`resume`](Self::resume). Messages wait in the mailbox. The running handler
    /// finishes, and system messages, including timers, are still handled.
    pub fn pause(&self) {
        self.0.mailbox.pause(true);
    }

    /// Undoes [`pause`](Self::pause).
    pub fn resume(&self) {
        self.0.mailbox.pause(false);
    }

    /// Waits until the server has handled all its messages, or has exited.
    pub async fn idle(&self) {
        // An error means that it ended.
        let _ended = self.0.mailbox.when_idle().await;
    }

    /// Whether the server is running, and has not been asked to stop.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.mailbox.check().is_ok()
    }

    /// The server's current status.
    #[must_use]
    pub fn info(&self) -> ServerInfo {
        self.0.info()
    }
}

impl<S: GenServer> Clone for LocalAddr<S> {
    fn clone(&self) -> Self {
        Self(self.process())
    }
}

/// The same server.
impl<S: GenServer> PartialEq for LocalAddr<S> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<S: GenServer> Eq for LocalAddr<S> {}

impl<S: GenServer> fmt::Debug for LocalAddr<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("LocalAddr").field(self.pid()).finish()
    }
}
