//! Messages in JSON from other nodes, and servers that take nothing else.

use std::sync::Arc;

use bytes::Bytes;
use netcore::{Executed, Refusal, Responder};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{JsonError, JsonMessage};
use crate::chain::Chain;
use crate::mailbox::Rejected;
use crate::message::{Request, Wire};
use crate::process::{Encoded, Process};
use crate::remote::body;
use crate::remote::refusal;
use crate::server::GenServer;

/// A call in JSON, which every server accepts from other nodes. It is decoded as the message that its tag names.
///
/// A server that is written in another language has a [route](crate::Routes::call) for it, and receives all its calls in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JsonRequest {
    /// The [tag](Wire::TAG) of the message.
    pub tag: String,
    /// The [version](Wire::VERSION) of the message. `None` selects the newest that the server accepts.
    pub version: Option<u16>,
    /// The message itself, as serde writes its type.
    pub text: String,
}

impl Wire for JsonRequest {
    const TAG: &'static str = "$json";
}

impl Request for JsonRequest {
    /// The reply in JSON.
    type Reply = Result<String, JsonFailure>;
}

/// A cast in JSON, which is acknowledged once the server has accepted it. Every server accepts it from other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JsonCast(pub JsonRequest);

impl Wire for JsonCast {
    const TAG: &'static str = "$json cast";
}

impl Request for JsonCast {
    type Reply = Result<(), JsonFailure>;
}

/// Why a message in JSON got no reply from a server that was reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum JsonFailure {
    /// The server has no such message, or cannot decode this one. It was not executed.
    #[error("{reason}")]
    Refused {
        /// The reason.
        reason: String,
    },
    /// Its handler failed, for example with an exception. The server keeps running.
    #[error("its handler failed: {reason}")]
    Failed {
        /// The handler's error message.
        reason: String,
    },
    /// The message was executed, but its reply is too large or cannot be encoded as JSON.
    #[error("it was executed, but its reply {reason}")]
    Reply {
        /// The encoding error.
        reason: String,
    },
}

impl JsonFailure {
    /// Whether the server may have executed the request.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Refused { .. } => Executed::No,
            Self::Failed { .. } => Executed::Maybe,
            Self::Reply { .. } => Executed::Yes,
        }
    }
}

impl From<JsonError> for JsonFailure {
    fn from(error: JsonError) -> Self {
        Self::Refused { reason: error.to_string() }
    }
}

impl JsonRequest {
    pub(crate) fn borrowed(&self) -> JsonMessage<'_> {
        JsonMessage { tag: &self.tag, version: self.version, text: &self.text }
    }
}

impl<S: GenServer> Process<S> {
    /// Takes a message that the server has no route for, if it is one in JSON: as the message that it stands for.
    pub(crate) fn take_unrouted(
        &self,
        message: &Encoded<'_>,
        chain: Option<Arc<Chain>>,
        responder: Responder,
    ) -> Result<(), (Responder, Rejected)> {
        let refused = |responder: Responder, refusal| {
            responder.refuse(refusal);
            Ok(())
        };
        let is_cast = match (message.tag, message.version) {
            (JsonRequest::TAG, JsonRequest::VERSION) => false,
            (JsonCast::TAG, JsonCast::VERSION) => true,
            (tag, version) => return refused(responder, refusal::unsupported(tag, version)),
        };
        let Ok(request) = body::decode_here::<JsonRequest>(&message.body) else {
            return refused(responder, refusal::undecodable(message.tag, message.version));
        };
        let read = self.system.read_json(self, request.borrowed(), is_cast);
        match read {
            Ok(message) if is_cast => match self.accept(message) {
                Ok(()) => answer(responder, &Ok(())),
                Err(rejected) => return Err((responder, rejected)),
            },
            Ok(message) => return self.call_in_json(message, chain, responder),
            Err(error) => answer(responder, &Err::<(), _>(error.into())),
        }
        Ok(())
    }

    /// The same for a cast that nobody acknowledges, such as one that another language publishes to a group.
    pub(crate) fn take_unrouted_cast(&self, message: &Encoded<'_>) -> Result<(), Refusal> {
        let (tag, version) = (message.tag, message.version);
        if (tag, version) != (JsonRequest::TAG, JsonRequest::VERSION) {
            return Err(refusal::unsupported(tag, version));
        }
        let request = body::decode_here::<JsonRequest>(&message.body).ok();
        let read = request.and_then(|request| self.system.read_json(self, request.borrowed(), true).ok());
        let message = read.ok_or_else(|| refusal::undecodable(tag, version))?;
        self.accept(message).map_err(|rejected| refusal::rejected(&rejected))
    }

    fn accept(&self, Encoded { tag, version, body }: Encoded<'_>) -> Result<(), Rejected> {
        self.cast(self.routes.cast_letter(tag, version).expect("it was found among the routes"), body)
    }
}

fn answer<R: Serialize>(responder: Responder, answer: &Result<R, JsonFailure>) {
    responder.reply(encoded(answer));
}

/// The answer in place of a reply that is over the limit of `max` bytes.
pub(crate) fn too_large(bytes: usize, max: usize) -> Bytes {
    let reason = format!("takes {bytes} bytes, over the limit of {max}: request less data");
    encoded(&Err::<String, _>(JsonFailure::Reply { reason }))
}

fn encoded<R: Serialize>(answer: &Result<R, JsonFailure>) -> Bytes {
    body::encode_reply(answer).expect("texts always encode")
}
