//! The wire format of keyed servers.
//!
//! Every message is the body of a call to the system server `$keyed`:
//!
//! ```text
//! what    u8       0 a call, 1 a cast, 2 a call to the other node's keeper, through its service
//! length  u16      little endian; 0 before a call to the keeper
//! key     UTF-8    as `carts/user:42`
//! body             the message, as genserver encodes it for a server
//! ```

use bytes::Bytes;
use genserver::signature::Signature;
use genserver::{Request as Call, Undecoded, Wire};
use netcore::{NodeId, Responder, ServerName};
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::proto::{Answer, Request, State};

/// The name of this layer on every node.
#[must_use]
pub fn server_name() -> ServerName {
    ServerName::system("keyed").expect("a well-formed name")
}

/// Whether a message belongs to this layer's own protocol, which may repeat it. All other messages are for users' servers.
#[doc(hidden)]
#[must_use]
pub fn is_between_keepers(body: &[u8]) -> bool {
    body.first() == Some(&(What::Ask as u8))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum What {
    Call,
    Cast,
    /// For the keeper itself.
    Ask,
}

/// The prefix of a message.
pub(crate) fn prefix(what: What, key: Option<&Key>) -> Vec<u8> {
    let text = key.map_or("", Key::as_str);
    let length = u16::try_from(text.len()).expect("a key has some hundred bytes at most");
    [&[what as u8][..], &length.to_le_bytes(), text.as_bytes()].concat()
}

/// A received message, with the text of its key.
pub(crate) struct Arrived<'a> {
    pub(crate) what: What,
    pub(crate) key: &'a str,
    rest: usize,
}

impl<'a> Arrived<'a> {
    pub(crate) fn read(body: &'a Bytes) -> Option<Self> {
        let (&[what, low, high], rest) = body.split_first_chunk()?;
        let what = [What::Call, What::Cast, What::Ask].into_iter().find(|known| *known as u8 == what)?;
        let (key, _) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        Some(Self { what, key: str::from_utf8(key).ok()?, rest: 3 + key.len() })
    }

    /// The message itself.
    pub(crate) fn message(&self, body: &Bytes, responder: Responder) -> Undecoded {
        let rest = body.slice(self.rest..);
        match self.what {
            What::Call | What::Ask => Undecoded::call(rest, responder),
            What::Cast => Undecoded::cast(rest, responder),
        }
    }
}

/// A batch of requests from one keeper to another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Ask {
    pub(crate) from: NodeId,
    pub(crate) requests: Vec<Request>,
}

impl Wire for Ask {
    const TAG: &'static str = "ask";
    const VERSION: u16 = 2;
}

impl Call for Ask {
    /// In the order of the requests. `None` asks for a retry.
    type Reply = Vec<Option<Reply>>;
}

/// The answer to one request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The complete answer.
    Whole(Answer),
    /// A state that is too large for the batch, and must be fetched in parts.
    Large { parcel: u64, bytes: u64 },
}

/// Asks a key's owner which members serve it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Find(pub(crate) String);

impl Wire for Find {
    const TAG: &'static str = "find";
}

impl Call for Find {
    /// By kind.
    type Reply = Vec<(String, NodeId)>;
}

/// Requests the part of a large state that begins at this offset.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) parcel: u64,
    pub(crate) at: u64,
}

impl Wire for Fetch {
    const TAG: &'static str = "fetch";
}

impl Call for Fetch {
    /// Empty if the state was dropped.
    type Reply = Bytes;
}

/// The state of a server that is deactivated or in transit. The signature of `state` follows it, if it is known.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Saved {
    /// The tag and version of the state's type.
    pub(crate) tag: String,
    pub(crate) version: u16,
    /// How many messages the key's servers have handled.
    pub(crate) handled: u64,
    pub(crate) state: Bytes,
}

impl Wire for Saved {
    const TAG: &'static str = "state";
}

impl Saved {
    pub(crate) fn write(&self, signature: &Signature) -> State {
        let saved = postcard::to_vec(self).expect("plain data, and a growing buffer");
        [&saved, signature.as_bytes()].concat().into()
    }

    pub(crate) fn read(state: &[u8]) -> Option<(Self, Signature)> {
        let (saved, signature) = postcard::take_from_bytes(state).ok()?;
        Some((saved, Signature::from_bytes(signature)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_read_as_it_was_written() {
        let key = Key::new("carts", "user:42").unwrap();
        for (what, key) in [(What::Call, Some(&key)), (What::Cast, Some(&key)), (What::Ask, None)] {
            let body = Bytes::from([&prefix(what, key)[..], b"rest"].concat());
            let read = Arrived::read(&body).unwrap();
            assert_eq!((read.what, read.key), (what, key.map_or("", Key::as_str)));
            assert_eq!(&body[read.rest..], b"rest");
            assert_eq!(is_between_keepers(&body), what == What::Ask);
        }
        assert_eq!(prefix(What::Cast, Some(&key)), b"\x01\x0d\x00carts/user:42");
    }

    #[test]
    fn nonsense_is_no_message() {
        for body in [&b""[..], b"\x00\x01", b"\x00\x05\x00abcd", b"\x03\x00\x00", b"\x00\x01\x00\xff"] {
            assert!(Arrived::read(&Bytes::copy_from_slice(body)).is_none(), "{body:?}");
        }
    }
}
