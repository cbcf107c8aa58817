//! The traits a server implements.

use std::future::Future;

use crate::context::Cx;
use crate::exit::Exit;
use crate::message::{Outcome, Request};
use crate::monitor::Info;
use crate::reply::ReplyTo;
use crate::routes::Routes;

/// Any error that prevents a server from starting.
pub type InitError = Box<dyn std::error::Error + Send + Sync>;

/// A server: a state, and handlers that run one at a time on it.
///
/// ```text
///            spawn(name, server)
///                 │
///                init ──── Err ──▶ StartError::Init
///                 │ Ok
///                 ▼
///   system ┌───────────┐  Down, timers, results of tasks     first
///   lane ─▶│           │
///          │   next    │──▶ call / cast / info ──┐
///   mail ─▶│           │  one handler at a time   │ Outcome
///   box    └───────────┘◀── Continue ─────────────┤
///                                                 ├── Stop, Fail ──▶ terminate ──▶ Exit
///                                                 └── panic ─────────────────────▶ Exit
/// ```
///
/// All methods are optional, and are written as plain `async fn`. While one handler awaits, no other runs. Move slow work into
/// [`Cx::spawn`] or [`Cx::cast_when`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a server",
    label = "not a `GenServer`",
    note = "write `#[clusterluck::server]` above `impl {Self}`, or implement `GenServer` by hand"
)]
pub trait GenServer: Sized + Send + 'static {
    /// For a layer's own server, which nothing restarts: the part of the node that fails with it.
    #[doc(hidden)]
    const VITAL_TO: Option<&'static str> = None;

    /// Initialises the server. Start timers and monitors here. The name is already registered, and messages wait until this
    /// returns.
    ///
    /// # Errors
    ///
    /// An error aborts the start, and is returned as [`StartError::Init`](crate::StartError::Init). `terminate` does not run.
    fn init(&mut self, cx: &mut Cx<Self>) -> impl Future<Output = Result<(), InitError>> + Send {
        let _ = cx;
        async { Ok(()) }
    }

    /// Lists the messages that other nodes may send. Others are rejected as [`Unsupported`](crate::CallError::Unsupported), even
    /// from a local [`Addr`](crate::Addr).
    fn routes(routes: &mut Routes<Self>) {
        let _ = routes;
    }

    /// Set by `#[server]`.
    #[cfg(feature = "schema")]
    #[doc(hidden)]
    fn __describe(_methods: &mut crate::schema::Descriptions) {}

    /// Handles a system message: a monitored server is down, a node connected or disconnected, or an attached stream ended.
    fn info(&mut self, info: Info, cx: &mut Cx<Self>) -> impl Future<Output = Outcome> + Send {
        let _ = (info, cx);
        async { Outcome::Continue }
    }

    /// Runs when the server stops. It does not run after a panic or [`Stop::Now`](crate::Stop::Now).
    fn terminate(self, why: Exit) -> impl Future<Output = ()> + Send {
        let _ = why;
        async {}
    }
}

/// Answers calls of `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not handle calls of `{M}`",
    label = "no handler for `{M}`",
    note = "write `impl HandleCall<{M}> for {Self}`"
)]
pub trait HandleCall<M: Request>: GenServer {
    /// The handler passes only `&self` on. The macro sets it.
    #[doc(hidden)]
    const IS_READ: bool = false;

    /// Handles one call. Answer with [`ReplyTo::send`], now or later, from here or from anywhere else.
    fn call(
        &mut self,
        message: M,
        reply: ReplyTo<M::Reply>,
        cx: &mut Cx<Self>,
    ) -> impl Future<Output = Outcome> + Send;
}

/// Handles casts of `M`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` does not handle casts of `{M}`",
    label = "no handler for `{M}`",
    note = "write `impl HandleCast<{M}> for {Self}`"
)]
pub trait HandleCast<M: Send + 'static>: GenServer {
    /// Handles one cast.
    fn cast(&mut self, message: M, cx: &mut Cx<Self>) -> impl Future<Output = Outcome> + Send;
}

/// Creates the state of a durable key from a call of `M`. `#[create]` writes it, and [`Routes::create`] lists it.
pub trait HandleCreate<M: Request>: GenServer {
    /// Answers the call, and returns the new state. `None` creates nothing, and undoes the effects on `cx`.
    fn create(
        message: M,
        reply: ReplyTo<M::Reply>,
        cx: &mut Cx<Self>,
    ) -> impl Future<Output = Option<Self>> + Send;
}

/// A state that has a [`Default`], or a [constructor](HandleCreate) in its place.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has neither a first state nor a constructor",
    note = "for records that can be absent, add a constructor to its `#[server]` block: `#[create] async fn create(…) -> Self`",
    note = "otherwise derive `Default`, or give the first state to `server_with`"
)]
pub trait DefaultOrCreate: Sized {
    /// Makes the default, if there is one.
    const DEFAULT: Option<fn() -> Self>;
}

#[diagnostic::do_not_recommend]
impl<S: Default> DefaultOrCreate for S {
    const DEFAULT: Option<fn() -> Self> = Some(S::default);
}
