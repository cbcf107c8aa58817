//! The server of one key, whatever its type.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use genserver::__private::SkippedData;
use genserver::cbor::Transcoder;
use genserver::signature::{SignReply, Signature, Signatures};
use genserver::{
    Callers, Cx, Exit, GenServer, JsonError, JsonFailure, JsonRequest, Outcome, Pid, Stepped, SteppedReply,
    System, Tagged, Wire,
};
use values::cbor::Form;
use values::signature::Structure;

use crate::collections::{Handle, in_state};
use crate::effects::Effects;
use crate::error::Error;
use crate::format::encoding;
use crate::format::signed::is_signed;
use crate::link::Link;
use crate::state::State;

/// The resource that [`Kind::check_json_casts`](crate::seams::foreign::ForeignKind::check_json_casts) sets.
pub(crate) struct JsonCheck(pub(crate) Box<CheckJson>);
type CheckJson = dyn Fn(JsonRequest) -> Result<(), JsonFailure> + Send + Sync;

/// A [`Stepped`] server of any type.
pub(crate) trait Server: Any + Send {
    fn stage_call(
        &mut self,
        callers: &Callers,
        message: &Tagged,
        signatures: &Signatures,
        sign_reply: SignReply,
        timeout: Duration,
    ) -> Result<SteppedReply, JsonError>;
    fn stage_cast(&mut self, message: &Tagged) -> Result<(), JsonError>;
    /// Stages a cast that may come from a build with another type.
    fn stage_signed_cast(&mut self, message: &Tagged, signature: &Signature) -> Result<(), JsonError>;
    fn pid(&self) -> &Pid;
    /// What the server reads from a message in JSON. `None` if it is not JSON, or cannot be read.
    fn translate(&self, message: &Tagged, is_cast: bool) -> Option<Tagged>;
    /// Like `translate`, with the reason why it cannot be read.
    fn check_json(&self, message: &Tagged, is_cast: bool) -> Result<(), JsonError>;
    /// The type of the message with a tag, and whether that is a cast.
    fn describe(&self, tag: &str) -> Result<(Structure, bool), JsonError>;
    /// A cast in the server's own type, with its signature in that type. Between two turns only.
    fn check_cast(
        &mut self,
        message: &Tagged,
        signature: &Signature,
    ) -> Result<(Tagged, Signature), JsonError>;
    fn poll_stage_own(&mut self, context: &mut Context<'_>) -> Poll<()>;
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Outcome, Exit>>;
    /// Whether the handler of the last turn had only `&self`. Ask after each turn.
    fn take_is_read(&mut self) -> bool;
    fn has_background(&self) -> bool;
    /// In the turn of the last call.
    fn has_started_background(&self) -> bool;
    fn take_started_timer(&mut self) -> bool;
    fn expects_own_messages(&self) -> bool;
    /// Converts a message that the server handles as a cast.
    fn transcoder(&self, message: &Tagged) -> Option<Transcoder>;
    /// Between two turns only.
    fn effects(&mut self) -> &mut Effects;
    /// Whether it waits for its constructor. Between two turns only.
    fn is_absent(&self) -> bool;
    /// Between two turns only, unless it is absent.
    fn state(&self) -> &dyn State;
    fn drop_new_tasks(&mut self);
    /// `other` is of the same kind. Between two turns only, unless one is absent.
    fn swap_states(&mut self, other: &mut dyn Any);
}

/// How a server loses the changes that its encoding does not show.
pub(crate) enum Undo {
    /// Its type has no place for such a change.
    Nothing,
    /// It gets a state that was loaded anew, and its timers, tasks and kept replies go on.
    Renew,
    Reload,
}

impl<S: GenServer + Wire> Server for Stepped<S> {
    fn stage_call(
        &mut self,
        callers: &Callers,
        message: &Tagged,
        signatures: &Signatures,
        sign_reply: SignReply,
        timeout: Duration,
    ) -> Result<SteppedReply, JsonError> {
        if is_signed(signatures) {
            self.stage_signed_call(callers, message, signatures, sign_reply, timeout)
        } else {
            self.stage_call_from(callers, message, timeout)
        }
    }

    fn stage_cast(&mut self, message: &Tagged) -> Result<(), JsonError> {
        self.stage_cast(message)
    }

    fn stage_signed_cast(&mut self, message: &Tagged, signature: &Signature) -> Result<(), JsonError> {
        let (message, _) = self.check_signed_cast(message, signature)?;
        self.stage_cast(&message)
    }

    fn pid(&self) -> &Pid {
        self.pid()
    }

    fn translate(&self, message: &Tagged, is_cast: bool) -> Option<Tagged> {
        self.translate(message, is_cast).ok()?
    }

    fn check_json(&self, message: &Tagged, is_cast: bool) -> Result<(), JsonError> {
        self.translate(message, is_cast).map(drop)
    }

    fn describe(&self, tag: &str) -> Result<(Structure, bool), JsonError> {
        self.describe(tag)
    }

    fn check_cast(
        &mut self,
        message: &Tagged,
        signature: &Signature,
    ) -> Result<(Tagged, Signature), JsonError> {
        let (message, signature) = self.check_signed_cast(message, signature)?;
        if message.is::<JsonRequest>()
            && let Some(JsonCheck(check)) = self.cx().and_then(|cx| cx.resource())
            && let Ok(request) = postcard::from_bytes(&message.body)
        {
            check(request).map_err(JsonError::Foreign)?;
        }
        Ok((message, signature))
    }

    fn poll_stage_own(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_stage_own(context)
    }

    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<Result<Outcome, Exit>> {
        self.poll_turn(context)
    }

    fn take_is_read(&mut self) -> bool {
        self.cx().is_some_and(Cx::take_is_read)
    }

    fn has_background(&self) -> bool {
        self.has_background()
    }

    fn has_started_background(&self) -> bool {
        self.has_started_background()
    }

    fn take_started_timer(&mut self) -> bool {
        self.take_started_timer()
    }

    fn expects_own_messages(&self) -> bool {
        self.expects_own_messages()
    }

    fn transcoder(&self, message: &Tagged) -> Option<Transcoder> {
        self.cast_transcoder(&message.tag, message.version)
    }

    fn is_absent(&self) -> bool {
        self.state().is_none()
    }

    fn state(&self) -> &dyn State {
        self.state().expect("it has a state, and no turn is running")
    }

    fn drop_new_tasks(&mut self) {
        self.drop_new_tasks();
    }

    fn swap_states(&mut self, other: &mut dyn Any) {
        self.swap_states(other.downcast_mut().expect("a kind has one type"));
    }

    fn effects(&mut self) -> &mut Effects {
        self.cx().and_then(Cx::extension_mut).expect("no turn is running")
    }
}

/// Call these between two turns only.
impl dyn Server + '_ {
    /// What follows a refused turn without a visible effect. `is_awaited`: something of its key's would end with it.
    pub(crate) fn undo(&mut self, system: &System, is_awaited: bool) -> Undo {
        match self.state().skipped_data() {
            SkippedData::None => Undo::Nothing,
            SkippedData::Some => Undo::Reload,
            // Loading it again loses nothing, so that needs no evidence.
            _ if !is_awaited && !self.expects_own_messages() => Undo::Reload,
            declared => {
                let state = self.state();
                let skips = || {
                    let encoded = state.to_cbor(Form::Readable).ok()?;
                    let is_larger =
                        state.outline(&encoded)?.shows_skipped_field(declared == SkippedData::Unknown);
                    Some(is_larger || state.differs_from(&encoded)?)
                };
                // A skipped field may keep track of a task, so the two end together where it shows.
                match contain(|| system.scope(|| in_state(None, true, skips).0)) {
                    Ok(Some(false)) => Undo::Renew,
                    _ => Undo::Reload,
                }
            }
        }
    }

    /// The state, in postcard if no form is given, and its collections.
    pub(crate) fn encode(
        &mut self,
        system: &System,
        link: &Arc<Link>,
        form: Option<Form>,
    ) -> Result<(Tagged, Vec<Handle>), Error> {
        let state = self.state();
        let (tag, version) = state.wire_name();
        let encode = || state.to_cbor(form.unwrap_or_default());
        let (encoded, handles) = contain(|| in_state(Some(link), form.is_some(), encode))?;
        let named = encoded.map_err(Error::rolled_back)?;
        if form.is_some() {
            return Ok((encoding::named(tag, version, named.into()), handles));
        }
        // The first encoding has found its collections, and has checked its depth.
        let body =
            contain(|| in_state(None, false, || state.to_body(system)).0)?.map_err(Error::rolled_back)?;
        if values::body::in_body(&body).is_some() {
            return Err(Error::rolled_back(format_args!("the state `{tag}` needs field names")));
        }
        Ok((Tagged { tag: tag.to_owned(), version, body }, handles))
    }

    /// The state with a mark on each kind of id, time or decimal in an untagged enum.
    pub(crate) fn encode_marked(&mut self, link: &Arc<Link>, form: Form) -> Option<Vec<u8>> {
        let state = self.state();
        contain(|| in_state(Some(link), true, || state.to_marked_cbor(form)).0).ok()?.ok()
    }

    /// Fails if this encoding of the state would be read with another variant.
    pub(crate) fn check_variants(&mut self, system: &System, body: &[u8]) -> Result<(), String> {
        let state = self.state();
        let check = || system.scope(|| state.check_variants(body));
        let checked = contain(|| in_state(None, true, check).0).map_err(|_| "decoding it panicked")?;
        checked.map_err(|error| error.to_string())
    }

    /// That of the state in postcard.
    pub(crate) fn signature(&mut self, system: &System) -> Result<Signature, Error> {
        let state = self.state();
        contain(|| in_state(None, false, || state.signature(system)).0)?.map_err(Error::rolled_back)
    }

    /// The size of the state without field names, if it has such a form.
    pub(crate) fn compact_bytes(&mut self, link: &Arc<Link>) -> Result<Option<usize>, Error> {
        let state = self.state();
        contain(|| in_state(Some(link), false, || state.compact_bytes()).0)
    }
}

/// Runs the user's code outside a handler. The panic hook has already reported a panic's message.
pub(crate) fn contain<T>(body: impl FnOnce() -> T) -> Result<T, Error> {
    let panicked = |_| Error::rolled_back("creating, encoding or decoding the state panicked");
    catch_unwind(AssertUnwindSafe(body)).map_err(panicked)
}
