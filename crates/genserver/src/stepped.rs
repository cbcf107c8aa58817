//! A server without a task, which a higher layer runs one handler at a time.

mod checks;
mod reply;
mod tagged;

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::Instant;

use self::checks::{Checks, unsupported};
pub use self::reply::SteppedReply;
pub use self::tagged::Tagged;
use crate::chain::Callers;
use crate::context::Cx;
use crate::envelope::{Core, Init, Letter, seal};
use crate::error::StartError;
use crate::exit::Exit;
use crate::json::{JsonError, JsonRequest};
use crate::message::{Outcome, Wire};
use crate::pid::Pid;
use crate::process::{Options, Process};
use crate::remote::held::Held;
use crate::resources::Resources;
use crate::routes::{Constructor, Created, Creation, Delivery, ReplyForm, StagedCreation};
use crate::runloop::contain;
use crate::scope::{self, Scope};
use crate::server::GenServer;
use crate::signature::{self, SignReply, Signature, Signatures};
use crate::system::System;
use crate::taken::Taken;

/// A server that its owner runs one *turn* at a time. A turn is one run of a handler.
///
/// Between two turns the owner can read the state, and it decides when to reply. Durable servers use this to commit a turn
/// before its result is visible. The server has no name, other nodes cannot reach it, and `terminate` never runs.
///
/// Stage a message, and then [poll the turn](Self::poll_turn) until it is ready. A new server has its `init` staged.
pub struct Stepped<S: GenServer> {
    process: Arc<Process<S>>,
    taken: Taken<S>,
    scope: Option<Box<Scope>>,
    /// `None` until it is created, while a handler has the state, and after a panic.
    core: Option<Box<Core<S>>>,
    turn: Turn<S>,
}

/// A constructor, and the context of its turn.
type Constructing<S> = (Constructor<S>, Box<Cx<S>>);

enum Turn<S: GenServer> {
    None,
    Staged(Letter<S>),
    Running(Letter<S>),
    /// There is no state, so only a constructor can be staged.
    Absent(Box<Cx<S>>),
    StagedCreation(StagedCreation<S>, Box<Cx<S>>),
    Creating(Creation<S>),
}

impl<S: GenServer> Stepped<S> {
    /// Prepares a server. `role` names it in log lines, and handlers get `extension` from [`Cx::extension`].
    ///
    /// # Errors
    ///
    /// [`StartError::Route`]
    pub fn new(
        system: &System,
        server: S,
        role: impl fmt::Display + Send + Sync + 'static,
        extension: impl Any + Send + Sync,
    ) -> Result<Self, StartError> {
        let mut stepped = Self::absent(system, role, extension)?;
        if let Turn::Absent(cx) = std::mem::replace(&mut stepped.turn, Turn::Staged(seal::<S, _>(Init))) {
            stepped.core = Some(Box::new(Core { server, cx: *cx }));
        }
        Ok(stepped)
    }

    /// Prepares a server without a state. It takes only the message of a [constructor](crate::Routes::create), whose turn includes `init`.
    ///
    /// # Errors
    ///
    /// [`StartError::Route`]
    pub fn absent(
        system: &System,
        role: impl fmt::Display + Send + Sync + 'static,
        extension: impl Any + Send + Sync,
    ) -> Result<Self, StartError> {
        let pid = Pid::new(system.node().clone(), system.incarnation(), system.number(), None);
        let mailbox_messages = system.config().mailbox_messages;
        let options = Options { mailbox_messages, supervisor: None, listed: false };
        let scope = Scope::of(pid.clone(), system.clone());
        let process =
            Process::new(pid, system.clone(), system.routes()?, options, None, Some(Box::new(role)));
        let mut cx = Cx::new(Arc::clone(&process), Resources::default());
        cx.set_extension(Box::new(extension));
        Ok(Self { process, taken: Taken::new(), scope, core: None, turn: Turn::Absent(Box::new(cx)) })
    }

    /// Gives the server the values that [`Cx::resource`] returns. Call it before the first turn.
    #[must_use]
    pub fn resources(mut self, resources: Resources) -> Self {
        if let Some(cx) = self.cx() {
            cx.resources = resources;
        }
        self
    }

    /// Counts its calls with those of a kind of servers, in [`System::statistics`]. Its role is `kind/key`.
    #[must_use]
    pub fn counted_as(self, layer: &'static str, kind: &str) -> Self {
        self.process.subject.get_or_init(|| self.process.system.statistics().subject(layer, kind));
        self
    }

    /// Its id, as it appears among the [`Callers`] of its own calls.
    #[must_use]
    pub fn pid(&self) -> &Pid {
        &self.process.pid
    }

    /// The state. `None` until it is created, during a turn, and after one has panicked.
    #[must_use]
    pub fn state(&self) -> Option<&S> {
        self.core.as_ref().map(|core| &core.server)
    }

    /// From now on it drops each new task before that has run. It is for a server that only prepares a state for [another](Self::swap_states).
    pub fn drop_new_tasks(&mut self) {
        if let Some(cx) = self.cx() {
            cx.drops_tasks = true;
        }
    }

    /// Exchanges the states of two servers. Each keeps its context, and the fields of its state that hold kept replies, timers or monitors.
    ///
    /// # Panics
    ///
    /// One of them has no [state](Self::state).
    pub fn swap_states(&mut self, other: &mut Self)
    where
        S: Wire,
    {
        let (Some(own), Some(other)) = (&mut self.core, &mut other.core) else {
            panic!("a server has no state to exchange");
        };
        std::mem::swap(&mut own.server, &mut other.server);
        own.server.__swap_handles(&mut other.server);
    }

    /// The context. `None` during a turn, and after one has panicked.
    pub fn cx(&mut self) -> Option<&mut Cx<S>> {
        match &mut self.turn {
            Turn::Absent(cx) | Turn::StagedCreation(_, cx) => Some(cx),
            _ => self.core.as_mut().map(|core| &mut core.cx),
        }
    }

    /// Whether the server has timers, tasks or monitors, which end when it is dropped.
    #[must_use]
    pub fn has_background(&self) -> bool {
        self.core.as_ref().is_some_and(|core| core.cx.has_background())
    }

    /// Whether a message may reach it that its owner does not stage: one waits in its mailbox, or something holds its address.
    #[must_use]
    pub fn expects_own_messages(&self) -> bool {
        // Its context holds the second reference.
        let is_addressed = Arc::strong_count(&self.process) > 2;
        let waiting = self.process.mailbox.depth(self.process.system.config().mailbox_messages);
        self.has_background() || is_addressed || waiting > 0 || self.taken.is_ready(true)
    }

    /// Whether it has started a timer, a task or a monitor since the last call was staged.
    #[must_use]
    pub fn has_started_background(&self) -> bool {
        self.core.as_ref().is_some_and(|core| core.cx.has_started_background)
    }

    /// Whether it has started a timer since this was last asked.
    pub fn take_started_timer(&mut self) -> bool {
        self.core.as_mut().is_some_and(|core| std::mem::take(&mut core.cx.has_started_timer))
    }

    /// Stages a call, which may be a [`JsonRequest`]. The handler's deadline is `timeout` from now.
    ///
    /// # Errors
    ///
    /// The server has no route for the message, or cannot read its JSON.
    pub fn stage_call(&mut self, message: &Tagged, timeout: Duration) -> Result<SteppedReply, JsonError> {
        self.stage_call_from(&Callers::default(), message, timeout)
    }

    /// Like [`stage_call`](Self::stage_call). A call from the handler to one of `callers` is then rejected as a cycle.
    ///
    /// # Errors
    ///
    /// As for `stage_call`.
    pub fn stage_call_from(
        &mut self,
        callers: &Callers,
        message: &Tagged,
        timeout: Duration,
    ) -> Result<SteppedReply, JsonError> {
        self.stage(callers, message, None, timeout)
    }

    /// Like [`stage_call_from`](Self::stage_call_from), for a caller that may have other types. If they do not fit, no handler
    /// runs, and the reply is [`CallError::Mismatch`](crate::CallError::Mismatch).
    ///
    /// # Errors
    ///
    /// As for `stage_call`.
    pub fn stage_signed_call(
        &mut self,
        callers: &Callers,
        message: &Tagged,
        signatures: &Signatures,
        sign_reply: SignReply,
        timeout: Duration,
    ) -> Result<SteppedReply, JsonError> {
        let form = if sign_reply == SignReply::Always { ReplyForm::Signed } else { ReplyForm::Plain };
        self.stage(
            callers,
            message,
            signature::is_signed(&message.tag).then_some((signatures, form)),
            timeout,
        )
    }

    fn stage(
        &mut self,
        callers: &Callers,
        message: &Tagged,
        signatures: Option<(&Signatures, ReplyForm)>,
        timeout: Duration,
    ) -> Result<SteppedReply, JsonError> {
        let translated = self.translate(message, false)?;
        let Tagged { tag, version, body } = translated.as_ref().unwrap_or(message);
        let Some((letter, reply_type)) = self.process.routes.call_letter(tag, *version) else {
            return Err(unsupported(message));
        };
        if let Some(core) = &mut self.core {
            core.cx.has_started_background = false;
        }
        let absent = self.take_absent(tag, *version).transpose().map_err(|()| unsupported(message))?;
        let is_json = translated.is_some() && tag != JsonRequest::TAG;
        let call = netcore::Call::local(timeout, |responder| {
            let (body, form) = match signatures {
                Some((signatures, form)) => (Held::with(signatures, body), form),
                None => (Held::of(body, body), if is_json { ReplyForm::Json } else { ReplyForm::Plain }),
            };
            let (process, chain) = (&self.process, callers.chain());
            self.turn = match absent {
                Some((create, cx)) => Turn::StagedCreation(create(process, body, chain, responder, form), cx),
                None => Turn::Staged(letter(process, body, chain, responder, Delivery::Staged(form))),
            };
        });
        Ok(SteppedReply {
            call,
            node: self.process.system.node().clone(),
            reply_type,
            signature: Signature::default(),
            translated: translated.map(Box::new),
        })
    }

    /// `None` if the server has a state. Otherwise it fails unless this message is that of a constructor.
    fn take_absent(&mut self, tag: &str, version: u16) -> Option<Result<Constructing<S>, ()>> {
        let Turn::Absent(_) = self.turn else { return None };
        let Some(constructor) = self.process.routes.constructor(tag, version) else { return Some(Err(())) };
        let Turn::Absent(cx) = std::mem::replace(&mut self.turn, Turn::None) else { return None };
        Some(Ok((constructor, cx)))
    }

    /// Checks that the server can handle a cast, and returns it in the server's own type. It may be a [`JsonRequest`].
    ///
    /// # Errors
    ///
    /// The server has no route for the message, or cannot read it.
    pub fn check_cast(&self, message: &Tagged) -> Result<Tagged, JsonError> {
        self.checks().check_cast(message)
    }

    /// Like [`check_cast`](Self::check_cast), for a sender that may have another type. Also returns the signature in the server's.
    ///
    /// # Errors
    ///
    /// As for `check_cast`, and [`CallError::Mismatch`](crate::CallError::Mismatch).
    pub fn check_signed_cast(
        &self,
        message: &Tagged,
        signature: &Signature,
    ) -> Result<(Tagged, Signature), JsonError> {
        self.checks().check_signed_cast(message, signature)
    }

    /// Stages a cast.
    ///
    /// # Errors
    ///
    /// As for [`check_cast`](Self::check_cast).
    pub fn stage_cast(&mut self, message: &Tagged) -> Result<(), JsonError> {
        let message = self.check_cast(message)?;
        if let Turn::Absent(_) = self.turn {
            return self.stage_call(&message, CREATED_WITHIN).map(drop);
        }
        let (routes, Tagged { tag, version, .. }) = (&self.process.routes, &message);
        let (Some(letter), Some(cast)) =
            (routes.cast_letter(tag, *version), routes.messages.cast(tag, *version))
        else {
            return Err(unsupported(&message));
        };
        self.process.start_message((tag, cast.name), &message.body, false).end(None);
        self.turn = Turn::Staged(letter(Held::of(&message.body, &message.body)));
        Ok(())
    }

    /// The transcoder of a message that the server handles as a cast.
    #[must_use]
    pub fn cast_transcoder(&self, tag: &str, version: u16) -> Option<crate::cbor::Transcoder> {
        Some(self.process.routes.messages.cast(tag, version)?.transcoder)
    }

    /// Stages the next message that the server has sent to itself, such as that of a timer or a task.
    pub fn poll_stage_own(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(core) = &mut self.core else { return Poll::Pending };
        core.cx.poll_tasks(context);
        let is_ready = core.cx.is_ready();
        ready!(self.process.mailbox.poll_take(Some(context.waker()), &mut self.taken, is_ready));
        let Some(letter) = self.taken.pop(is_ready) else { return Poll::Pending };
        self.turn = Turn::Staged(letter);
        Poll::Ready(())
    }

    /// Runs the staged message. An error is a panic of the handler, which has destroyed the state.
    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Outcome, Exit>> {
        let Self { process, scope, core, turn, .. } = self;
        let poll = || {
            let mut letter = match std::mem::replace(turn, Turn::None) {
                Turn::Running(letter) => letter,
                Turn::Staged(mut letter) => {
                    if core.is_none() || !letter.as_mut().begin(core) {
                        return Poll::Ready(Outcome::Continue);
                    }
                    process.begun(letter.label());
                    letter
                }
                Turn::StagedCreation(begin, cx) => return poll_creation(begin(*cx), turn, core, context),
                Turn::Creating(creation) => return poll_creation(creation, turn, core, context),
                unstaged @ (Turn::None | Turn::Absent(_)) => {
                    *turn = unstaged;
                    return Poll::Ready(Outcome::Continue);
                }
            };
            let Poll::Ready((state, outcome)) = letter.as_mut().poll(context) else {
                *turn = Turn::Running(letter);
                process.takes_long(Instant::now());
                return Poll::Pending;
            };
            *core = Some(state);
            Poll::Ready(outcome)
        };
        let ended = match catch_unwind(AssertUnwindSafe(|| scope::enter(scope, poll))) {
            Ok(polled) => Ok(ready!(polled)),
            Err(payload) => Err(Exit::panicked(&*payload)),
        };
        if let (Err(exit), Some(scope)) = (&ended, &mut self.scope) {
            scope.end(exit);
        }
        self.process.rests();
        Poll::Ready(ended)
    }

    /// The message that a [`JsonRequest`] stands for, in the server's own type. `None` if it is no such request.
    ///
    /// # Errors
    ///
    /// The server has no route for the message, or cannot read its JSON.
    pub fn translate(&self, message: &Tagged, is_cast: bool) -> Result<Option<Tagged>, JsonError> {
        self.checks().translate(message, is_cast)
    }

    /// The type of the message with a tag, and whether the server takes it only as a cast.
    #[doc(hidden)]
    pub fn describe(&self, tag: &str) -> Result<(values::signature::Structure, bool), JsonError> {
        self.checks().describe(tag)
    }

    fn checks(&self) -> Checks<'_> {
        let process = &self.process;
        Checks { system: &process.system, messages: &process.routes.messages, role: process.logged_as() }
    }
}

impl<S: GenServer> Drop for Stepped<S> {
    fn drop(&mut self) {
        let accepted = self.process.mailbox.close(&Exit::Shutdown).drain();
        let waiting = (self.taken.drain(), accepted);
        let owned = (self.core.take(), std::mem::replace(&mut self.turn, Turn::None), waiting);
        contain(|| scope::enter(&mut self.scope, || drop(owned)));
        self.process.dependents.end_when_dropped(&self.process.system, self.process.clone());
    }
}

impl<S: GenServer> fmt::Debug for Stepped<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Stepped").field("pid", &self.process.pid).finish_non_exhaustive()
    }
}

fn poll_creation<S: GenServer>(
    mut creation: Creation<S>,
    turn: &mut Turn<S>,
    core: &mut Option<Box<Core<S>>>,
    context: &mut Context<'_>,
) -> Poll<Outcome> {
    let Poll::Ready((created, outcome)) = creation.as_mut().poll(context) else {
        *turn = Turn::Creating(creation);
        return Poll::Pending;
    };
    match created {
        Created::Server(server) => *core = Some(server),
        Created::Nothing(cx) => *turn = Turn::Absent(cx),
    }
    Poll::Ready(outcome)
}

/// The deadline that a constructor sees for a cast, which has none. Its owner limits the turn.
const CREATED_WITHIN: Duration = Duration::from_secs(86_400);
