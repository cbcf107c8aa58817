//! The wire format: calls to the system server `$groups`, and their replies.

use bytes::Bytes;
use netcore::{NodeId, ServerName};
use serde::{Deserialize, Serialize};

use crate::proto::News;

/// Returns this layer's server name, which is the same on every node.
#[must_use]
pub fn server_name() -> ServerName {
    ServerName::system("groups").expect("a well-formed name")
}

/// A request. Later versions may append variants, which this version rejects.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// The sender's list of members has changed.
    News(News),
    /// For the members of a group on the receiving node, as genserver encodes it.
    Broadcast { group: ServerName, message: Bytes },
    /// A client asks this node to act for it.
    Client { group: ServerName, request: ClientRequest },
}

/// A client's request about a group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ClientRequest {
    /// For the members on all nodes.
    Publish {
        message: Bytes,
    },
    Members,
    /// The reply opens a stream, with a [`frame`] for each message of this tag and version.
    Subscribe {
        tag: String,
        version: u16,
    },
}

/// The members of a group on one node.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeMembers {
    pub(crate) node: NodeId,
    pub(crate) run: u64,
    pub(crate) servers: Vec<u64>,
}

/// The answer to a request.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// Acknowledges an update, with the number of changes applied from the sender's list.
    Has(u64),
    /// Answers a broadcast, with the numbers of members that accepted and missed it.
    Reached {
        members: u64,
        missed: u64,
    },
    /// Answers a client's `Publish`. Each failed node comes with whether it may have delivered the message.
    Published {
        members: u64,
        missed: u64,
        failed: Vec<(NodeId, bool)>,
    },
    Members(Vec<NodeMembers>),
    Subscribed,
}

/// A message after its length, in big-endian order. An empty frame says that messages were missed.
pub(crate) fn frame(message: &[u8]) -> Bytes {
    let bytes = u32::try_from(message.len()).expect("a subscriber accepts at most 8 MiB");
    [&bytes.to_be_bytes(), message].concat().into()
}

pub(crate) const FRAME_HEADER_BYTES: usize = 4;

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("plain data, and a growing buffer").into()
}

/// The version of these messages in `wire.lock`.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Change, Member, Scope};

    #[test]
    fn messages_have_these_bytes() {
        let group = ServerName::new("room").unwrap();
        let member = Member { group: group.clone(), server: 300 };
        let news = |scope| Message::News(News { run: 5, count: 7, scope });
        let whole = encode(&news(Scope::Whole(vec![member.clone()])));
        assert_eq!(&whole[..], b"\x00\x05\x07\x00\x01\x04room\xac\x02");
        let since = encode(&news(Scope::Since(6, vec![Change { member, joined: true }])));
        assert_eq!(&since[..], b"\x00\x05\x07\x01\x06\x01\x04room\xac\x02\x01");
        let broadcast = encode(&Message::Broadcast { group, message: Bytes::from_static(b"hi") });
        assert_eq!(&broadcast[..], b"\x01\x04room\x02hi");
        assert_eq!(&encode(&Reply::Has(7))[..], b"\x00\x07");
        assert_eq!(&encode(&Reply::Reached { members: 3, missed: 1 })[..], b"\x01\x03\x01");
    }

    #[test]
    fn nonsense_is_no_message() {
        for body in [
            &b""[..],
            b"\x02",
            b"\x00\x05",
            b"\x01\x00\x00",
            b"\x01\x01\n\x00",
            b"\x00\x01\x01\x00\xff\xff\x03",
        ] {
            assert!(postcard::from_bytes::<Message>(body).is_err(), "{body:?}");
        }
    }
}
