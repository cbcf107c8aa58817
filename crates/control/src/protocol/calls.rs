//! Commands that send JSON messages to the queried node's gen_servers.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// A message in JSON for a gen_server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct JsonMessage {
    /// The gen_server's name.
    pub server: String,
    /// The message's tag.
    pub tag: String,
    /// Its version. `None` selects the newest that the server accepts.
    pub version: Option<u16>,
    /// The message itself, as serde writes its type.
    pub text: String,
}

/// Calls a gen_server. The answer is its reply in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Call {
    /// The request.
    pub message: JsonMessage,
    /// How long to wait for the reply, in milliseconds.
    pub wait_ms: u64,
}

/// Casts a message to a gen_server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Cast {
    /// The message.
    pub message: JsonMessage,
}

/// Calls the server of a key, or casts to it, wherever it runs. The message names the kind in place of a gen_server.
///
/// The answer is the reply in JSON, and `null` for a cast. It is `None`, and nothing is sent, if the node has no such kind or has a
/// gen_server of that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct CallKey {
    /// The kind, and the message.
    pub message: JsonMessage,
    /// The key.
    pub key: Vec<u8>,
    /// Wait only until the server has accepted the message.
    pub is_cast: bool,
    /// How long to wait, in milliseconds.
    pub wait_ms: u64,
    /// Makes a retry take effect once. Only a durable server accepts it.
    pub idempotency_key: Option<String>,
}

/// The messages a gen_server accepts as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Messages {
    /// The gen_server's name, or else a kind of keyed or durable servers.
    pub server: String,
}

/// A message that a gen_server accepts from other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub struct MessageInfo {
    /// Its tag.
    pub tag: String,
    /// Its version.
    pub version: u16,
    /// Whether it is accepted as a call.
    pub call: bool,
    /// Whether it is accepted as a cast.
    pub cast: bool,
    /// Its shape in JSON, such as `{"name": string, "age": null | u8}`; `None` if the node's program was built
    /// without the feature `json`.
    pub shape: Option<String>,
}

growing!(JsonMessage, Call, Cast, CallKey, Messages, MessageInfo);

impl From<genserver::MessageInfo> for MessageInfo {
    fn from(message: genserver::MessageInfo) -> Self {
        let genserver::MessageInfo { tag, version, call, cast, shape, .. } = message;
        Self { tag: tag.to_owned(), version, call, cast, shape }
    }
}
