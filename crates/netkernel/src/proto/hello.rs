//! The descriptions that the two ends exchange in the handshake's authenticated messages.
//!
//! Bodies are postcard; a reader ignores bytes after the fields it knows, so later versions may append some.

use std::fmt;

use netcore::{Incarnation, Node, Role};
use serde::de::{DeserializeOwned, Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

/// A session's id, chosen at random by the acceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct SessionId(pub(crate) u64);

/// One end's description of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) node: Node,
    pub(crate) role: Role,
    /// A random number per kernel, which distinguishes a connection to itself from a duplicate id.
    pub(crate) instance: u64,
    /// How many connections the kernel had dialed: of two by one dialer, the higher is the later one.
    pub(crate) connection: u64,
    /// Bits for optional abilities.
    pub(crate) features: u64,
    pub(crate) receives: Receives,
}

/// The node's calls may open byte streams.
pub(crate) const STREAMS: u64 = 1;

/// One end's receive limits. The other end respects them, so that different limits never end a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Receives {
    /// The bytes of one message.
    pub(crate) message_bytes: u64,
    /// The bytes of all messages in pieces that have begun and not ended, each counted whole.
    pub(crate) unfinished_bytes: u64,
    /// The maximum number of unfinished messages.
    pub(crate) unfinished_messages: u64,
}

impl Receives {
    /// The largest message that can be sent: one that comes in pieces has to have room as an unfinished one.
    pub(crate) fn message_bytes_max(&self) -> usize {
        usize::try_from(self.message_bytes.min(self.unfinished_bytes)).unwrap_or(usize::MAX)
    }
}

/// The acceptor's answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) hello: Hello,
    pub(crate) session: SessionId,
}

/// The first sealed record of the acceptor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The session is installed: the dialer may send.
    Ready {
        /// The pair's sessions that broke at the acceptor, which the dialer must close too.
        #[serde(deserialize_with = "few")]
        lost: Vec<SessionId>,
    },
    /// The id already belongs to another live node of this incarnation.
    Duplicate(Incarnation),
    /// The dialer reached itself.
    Myself,
    /// The acceptor is shutting down.
    Unavailable,
    /// The dialer's certificate is not for its id. Under TLS alone.
    Uncertified,
}

/// Why a session's sender stops: the body of a GOAWAY.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Goaway {
    /// Another session of the pair goes on.
    Superseded,
    /// The node has no more use for the link.
    Closing,
}

/// The body of a GOAWAY. With `all_answered`, calls that have no answer before it were not begun.
pub(crate) fn goaway(all_answered: bool) -> Vec<u8> {
    encode(&(Goaway::Closing, all_answered))
}

/// Whether the sender of a GOAWAY has answered all calls that it has begun. `None`: it is malformed.
pub(crate) fn all_answered(goaway: &[u8]) -> Option<bool> {
    let (_, rest) = postcard::take_from_bytes::<Goaway>(goaway).ok()?;
    Some(rest.first() == Some(&1))
}

/// The first sealed record of the dialer: proof that it holds the session's keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finish {
    word: [u8; 6],
    /// The pair's sessions that broke at the dialer, which the acceptor must close too.
    #[serde(deserialize_with = "few")]
    pub(crate) lost: Vec<SessionId>,
}

impl Finish {
    pub(crate) fn new(lost: Vec<SessionId>) -> Self {
        Self { word: *b"FINISH", lost }
    }

    pub(crate) fn is_genuine(&self) -> bool {
        self.word == *b"FINISH"
    }
}

/// At most [`LOST_MAX`] sessions: a longer list is refused before it takes room.
fn few<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SessionId>, D::Error> {
    struct Few;

    impl<'de> Visitor<'de> for Few {
        type Value = Vec<SessionId>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(formatter, "at most {LOST_MAX} sessions")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
            let mut sessions = Vec::new();
            while let Some(session) = list.next_element()? {
                if sessions.len() == LOST_MAX {
                    return Err(A::Error::custom("too many sessions"));
                }
                sessions.push(session);
            }
            Ok(sessions)
        }
    }

    deserializer.deserialize_seq(Few)
}

/// The number of broken sessions reported to the peer. Only the latest may still seem alive there.
pub(crate) const LOST_MAX: usize = 8;

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("plain structs always encode")
}

/// A [`Hello`] or a [`Welcome`], followed by this build's release. That is no field of `Hello`, because `Welcome` goes on after it.
pub(crate) fn with_release<T: Serialize>(message: &T) -> Vec<u8> {
    encode(&(message, env!("CARGO_PKG_VERSION")))
}

/// Reads what [`with_release`] writes. Releases up to 0.1.6 send no release.
pub(crate) fn decode_with_release<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, Option<String>)> {
    let (message, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some((message, decode(rest)))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().map(|(value, _)| value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden;

    #[test]
    fn the_release_follows_a_message_that_earlier_releases_still_read() {
        let (old, new) = (encode(&golden::welcome()), with_release(&golden::welcome()));
        assert!(new.starts_with(&old));
        assert_eq!(decode::<Welcome>(&new).unwrap().session, golden::welcome().session);
        let release = |bytes| decode_with_release::<Welcome>(bytes).unwrap().1;
        assert_eq!(release(&new).as_deref(), Some(env!("CARGO_PKG_VERSION")));
        assert_eq!(release(&old), None);
    }

    #[test]
    fn no_more_broken_sessions_are_taken_in_than_are_told() {
        for count in [0, 1, LOST_MAX] {
            let finish = Finish::new(vec![SessionId(u64::MAX); count]);
            assert_eq!(decode(&encode(&finish)), Some(finish));
            let ready = Answer::Ready { lost: vec![SessionId(7); count] };
            assert_eq!(decode(&encode(&ready)), Some(ready));
        }
        for count in [LOST_MAX + 1, 60_000] {
            assert_eq!(decode::<Finish>(&encode(&Finish::new(vec![SessionId(1); count]))), None);
            assert_eq!(decode::<Answer>(&encode(&Answer::Ready { lost: vec![SessionId(1); count] })), None);
        }
    }
}
