//! JSON messages, for callers without the Rust type, such as a shell or a script.
//!
//! On the server's node, a message is parsed into its type, encoded as usual, and queued. Only the reply is encoded differently.
//! From other nodes, such messages arrive as [`JsonRequest`]s.
//!
//! The per-type code costs compile time, so it is built only with the feature `json`.

#[cfg(feature = "json")]
mod arguments;
#[cfg(feature = "json")]
mod codec;
#[cfg(not(feature = "json"))]
#[path = "no_codec.rs"]
mod codec;
#[cfg(feature = "json")]
mod foreign;
mod outside;

use std::sync::Arc;
use std::time::Duration;

use netcore::input::quote::shortened;
use netcore::{Executed, NodeId, Refusal};
use thiserror::Error;
use values::signature::Structure;

use crate::error::{CallError, Stage};
use crate::message::Wire;
use crate::process::{AnyProcess, Encoded};
use crate::remote::body;
use crate::remote::held::Held;
use crate::remote::refusal;
use crate::server::GenServer;
use crate::system::System;

#[cfg(feature = "json")]
pub use foreign::{Foreign, FromJson, InJson};
pub use outside::{JsonCast, JsonFailure, JsonRequest};

pub(crate) use codec::{Codec, written};
pub(crate) use outside::too_large;

/// A message in JSON, written as serde writes its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonMessage<'a> {
    /// The [tag](crate::Wire::TAG) of its type.
    pub tag: &'a str,
    /// The [version](crate::Wire::VERSION) of its type. `None` selects the newest that the server accepts.
    pub version: Option<u16>,
    /// The message itself.
    pub text: &'a str,
}

/// A message that a server accepts through its [`routes`](crate::GenServer::routes).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageInfo {
    /// Its tag, or `*` for a server in another language, whose messages are unknown here.
    pub tag: &'static str,
    /// Its version.
    pub version: u16,
    /// Whether it is accepted as a call.
    pub call: bool,
    /// Whether it is accepted as a cast.
    pub cast: bool,
    /// Its JSON shape, such as `{"name": string, "age": null | u8}`. `None` without the feature `json`.
    pub shape: Option<String>,
}

/// The failure of a JSON call or cast.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum JsonError {
    /// No server has that name on this node.
    #[error("no server `{name}` on node `{node}`")]
    NoProc {
        /// This node.
        node: NodeId,
        /// The name.
        name: String,
    },
    /// The server has no route for such a message.
    #[error("`{server}` rejects `{message}`; {}", but(taken))]
    Unsupported {
        /// The server's name.
        server: String,
        /// The requested tag, with the version if one was given.
        message: String,
        /// The tags and versions that the server accepts.
        taken: Vec<String>,
    },
    /// The message is accepted only as a cast: use [`cast_json`](System::cast_json).
    #[error("`{tag}` is a cast and has no reply: use `cast`")]
    OnlyCast {
        /// The message's tag.
        tag: &'static str,
    },
    /// The message is accepted only as a call: use [`call_json`](System::call_json).
    #[error("`{tag}` is a call and has a reply: use `call`")]
    OnlyCalled {
        /// The message's tag.
        tag: &'static str,
    },
    /// The text is not JSON, is not of the message's shape, has a field twice, or has a number that its type would round.
    #[error("`{tag}` version {version} cannot be read: {reason}")]
    Unreadable {
        /// The message's tag.
        tag: &'static str,
        /// Its version.
        version: u16,
        /// The parse error and its position.
        reason: String,
    },
    /// The server rejected the message, or did not reply.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The message was executed, but its reply is too large or cannot be encoded as JSON.
    #[error("`{tag}` version {version} was executed, but its reply {reason}")]
    Reply {
        /// The message's tag.
        tag: &'static str,
        /// Its version.
        version: u16,
        /// The encoding error.
        reason: String,
    },
    /// An error from a server written in another language.
    #[error(transparent)]
    Foreign(JsonFailure),
}

impl JsonError {
    /// Whether the server may have executed the request.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Call(error) => error.executed(),
            Self::Reply { .. } => Executed::Yes,
            Self::Foreign(failure) => failure.executed(),
            _ => Executed::No,
        }
    }
}

/// Lists the messages that the server does accept.
fn but(taken: &[String]) -> String {
    if taken.is_empty() {
        "it has no JSON routes".to_owned()
    } else {
        format!("it accepts {}", taken.join(", "))
    }
}

impl JsonRequest {
    /// A text that ends with this is rejected if its type ignores one of its fields, or would round a fraction to an `f32`.
    /// The command line appends it, to catch slips.
    ///
    /// It is whitespace, so that a reader that does not know it, such as a server in another language, skips it.
    pub const STRICT: &str = "\t \t";

    /// The text in one form for all spellings of its value: without spaces, with sorted keys, and with uniform escapes and numbers.
    ///
    /// `None` if the text is not JSON, is nested too deeply, or without the feature `json`.
    #[must_use]
    pub fn canonical_text(&self) -> Option<String> {
        codec::canonical(&self.text)
    }
}

impl System {
    /// Calls a local server with a JSON message, and returns the reply as JSON. Requires the feature `json`.
    ///
    /// # Errors
    ///
    /// [`JsonError`], which reports whether the message may have been executed.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call. The request may or may not be executed.
    pub async fn call_json(
        &self,
        server: &str,
        message: JsonMessage<'_>,
        timeout: Duration,
    ) -> Result<String, JsonError> {
        let process = self.named(server)?;
        let message = self.read_json(&*process, message, false)?;
        let (tag, version) = (message.tag, message.version);
        let call = netcore::Call::local(timeout, |responder| process.take_json_call(message, responder));
        let reply = call.await.map_err(|error| match error {
            netcore::CallError::Refused(refusal) => refusal::error(refusal, self.node(), server),
            // No link carries it: nothing else can happen to it.
            _ => CallError::Timeout { stage: Stage::Sent },
        })?;
        let reply = body::decode_here::<Result<String, JsonFailure>>(&reply);
        reply.expect("this node has written it").map_err(|failure| match failure {
            JsonFailure::Reply { reason } if tag != JsonRequest::TAG => {
                JsonError::Reply { tag, version, reason }
            }
            failure => JsonError::Foreign(failure),
        })
    }

    /// Casts a JSON message to a local server, if its mailbox has capacity. Requires the feature `json`.
    ///
    /// # Errors
    ///
    /// [`JsonError`]; nothing was sent.
    pub fn cast_json(&self, server: &str, message: JsonMessage<'_>) -> Result<(), JsonError> {
        let process = self.named(server)?;
        let message = self.read_json(&*process, message, true)?;
        let refused = |refusal: Refusal| refusal::error(refusal, self.node(), server);
        Ok(process.take_cast(message).map_err(refused)?)
    }

    /// Lists the messages that a local server accepts, by tag and version.
    ///
    /// # Errors
    ///
    /// [`JsonError::NoProc`]
    pub fn messages(&self, server: &str) -> Result<Vec<MessageInfo>, JsonError> {
        Ok(self.described(self.named(server)?.taken()))
    }

    /// Like [`messages`](Self::messages), for a type of server. It is empty if the routes are invalid, since no such server starts.
    #[doc(hidden)]
    #[must_use]
    pub fn messages_of<S: GenServer>(&self) -> Vec<MessageInfo> {
        let Ok(routes) = self.routes::<S>() else { return Vec::new() };
        self.described(routes.messages.taken())
    }

    fn described(&self, taken: Vec<Taken>) -> Vec<MessageInfo> {
        let described = |Taken { tag, version, call, cast, codec }| {
            let (tag, shape) = match tag {
                JsonRequest::TAG => ("*", None),
                tag => (tag, self.scope(codec.shape)),
            };
            MessageInfo { tag, version, call, cast, shape }
        };
        taken.into_iter().map(described).collect()
    }

    /// Encodes a value as JSON for display, where NaN and the infinities are strings. Requires the feature `json`.
    ///
    /// # Errors
    ///
    /// [`JsonFailure::Reply`] if the value cannot be represented in JSON.
    pub fn encode_json<T: serde::Serialize>(&self, value: &T) -> Result<String, JsonFailure> {
        codec::shown(value)
    }

    fn named(&self, server: &str) -> Result<Arc<dyn AnyProcess>, JsonError> {
        let missing = || JsonError::NoProc { node: self.node().clone(), name: server.to_owned() };
        self.find_name(server).ok_or_else(missing)
    }

    /// Reads a message, and encodes it as one of the server's own that came from another node.
    pub(crate) fn read_json(
        &self,
        process: &dyn AnyProcess,
        message: JsonMessage<'_>,
        is_cast: bool,
    ) -> Result<Encoded<'static>, JsonError> {
        self.read_json_among(process.taken(), &|| process.label(), message, is_cast)
    }

    /// The same for a server that takes these messages. `label` returns its name in errors.
    pub(crate) fn read_json_among(
        &self,
        taken: Vec<Taken>,
        label: &dyn Fn() -> String,
        message: JsonMessage<'_>,
        is_cast: bool,
    ) -> Result<Encoded<'static>, JsonError> {
        let JsonMessage { tag, version, text } = message;
        let Taken { tag: found, version: newest, codec, .. } = meant(taken, label, message, is_cast)?;
        let body = if found == JsonRequest::TAG {
            let request = JsonRequest { tag: tag.to_owned(), version, text: text.to_owned() };
            body::encode_reply(&request).expect("texts always encode")
        } else {
            let unreadable = |reason| JsonError::Unreadable { tag: found, version: newest, reason };
            self.scope(|| (codec.read)(text)).map_err(unreadable)?
        };
        Ok(Encoded { tag: found, version: newest, body: Held::of(&body, &body) })
    }

    /// The type of the newest message with a tag among these, and whether it is only a cast.
    pub(crate) fn describe_among(
        &self,
        taken: Vec<Taken>,
        label: &dyn Fn() -> String,
        tag: &str,
    ) -> Result<(Structure, bool), JsonError> {
        let is_cast = !taken.iter().any(|taken| taken.tag == tag && taken.call);
        let Taken { codec, .. } = meant(taken, label, JsonMessage { tag, version: None, text: "" }, is_cast)?;
        Ok((self.scope(codec.structure), is_cast))
    }
}

/// A message that a server takes.
pub(crate) struct Taken {
    pub(crate) tag: &'static str,
    pub(crate) version: u16,
    pub(crate) call: bool,
    pub(crate) cast: bool,
    pub(crate) codec: Codec,
}

/// Selects the route: the given version, or else the newest of the tag for this kind of request. A server that accepts any JSON
/// message receives it as JSON.
fn meant(
    taken: Vec<Taken>,
    label: &dyn Fn() -> String,
    message: JsonMessage<'_>,
    is_cast: bool,
) -> Result<Taken, JsonError> {
    let JsonMessage { tag, version, .. } = message;
    let goes = |taken: &Taken| if is_cast { taken.cast } else { taken.call };
    let fits = |taken: &Taken| taken.tag == tag && version.is_none_or(|version| taken.version == version);
    let (fitting, others): (Vec<Taken>, Vec<Taken>) = taken.into_iter().partition(fits);
    let wrong_way = fitting.last().map(|taken| (taken.tag, taken.cast));
    if let Some(newest) = fitting.into_iter().rfind(goes) {
        return Ok(newest);
    }
    if let Some((tag, is_only_cast)) = wrong_way {
        return Err(if is_only_cast { JsonError::OnlyCast { tag } } else { JsonError::OnlyCalled { tag } });
    }
    let all = others.iter().map(|taken| format!("{}@{}", taken.tag, taken.version)).collect();
    if let Some(any) = others.into_iter().find(|taken| taken.tag == JsonRequest::TAG && goes(taken)) {
        return Ok(any);
    }
    let tag = shortened(tag);
    let message = version.map_or_else(|| tag.clone(), |version| format!("{tag}@{version}"));
    Err(JsonError::Unsupported { server: label(), message, taken: all })
}
