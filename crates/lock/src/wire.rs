//! The wire format: calls to the system server `$locks`, and their replies.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use netcore::{NodeId, ServerName};
use serde::{Deserialize, Serialize};

use crate::proto::{Ask, Command, Grant, Outcome, RequestId, SessionId, Token};
use crate::raft::{RaftMessage, RaftReply, Survey};
use crate::status::Status;

/// The name of this layer on every node.
#[must_use]
pub fn server_name() -> ServerName {
    ServerName::system("locks").expect("a well-formed name")
}

/// A request. Later versions append variants, which this one rejects.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// A message to the voter with this id.
    Raft { to: u64, message: RaftMessage },
    /// Asks the receiver for its [`Standing`], if it is a voter.
    Who,
    /// Like `Who`, but the receiver starts a voter if it has none.
    Vote,
    /// The sender has a new disk, and is this voter from now on.
    Join { voter: u64 },
    /// Begins a session of the sender.
    Open { session: SessionId, lease_ms: u64, voters: BTreeSet<NodeId> },
    /// Asks for a lock. The answer may take as long as the call.
    Ask(Ask),
    /// Releases a lock.
    Release { name: ServerName, token: Token },
    /// Withdraws a request.
    Withdraw { session: SessionId, request: RequestId },
    /// Ends a session.
    Close { session: SessionId },
    /// Renews a session.
    Renew { session: SessionId },
    /// Requests the status of all names, or one.
    Status { name: Option<ServerName> },
    /// Replaces one voter.
    Replace { old: NodeId, new: NodeId },
    /// From the leader: this voter lacks entries that it had acknowledged.
    Forgot { voter: u64 },
    /// Makes exactly these nodes the voters.
    SetVoters { voters: BTreeSet<NodeId> },
    /// Asks any node for its [`Survey`].
    Survey,
}

impl Message {
    /// The command in a request that goes straight into the log. Such requests are small, so this is cheap.
    pub(crate) fn command(body: &[u8]) -> Option<Command> {
        if body.len() > COMMAND_BYTES_MAX {
            return None;
        }
        Some(match postcard::from_bytes(body).ok()? {
            Self::Ask(ask) => Command::Ask(ask),
            Self::Release { name, token } => Command::Release { name, token },
            Self::Withdraw { session, request } => Command::Withdraw { session, request },
            Self::Close { session } => Command::Close { session },
            _ => return None,
        })
    }
}

/// The answer to a request.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// To another voter.
    Raft(RaftReply),
    /// To another voter that looks for a group.
    Standing(Standing),
    /// To requests that change something.
    Outcome(Outcome),
    /// To a renewal: the session's grants, and the current voters.
    Renewed { grants: Vec<Grant>, voters: BTreeSet<NodeId> },
    /// To a status request.
    Status(Status),
    /// This voter is not the leader. Another may be.
    Elsewhere { leader: Option<NodeId>, voters: BTreeSet<NodeId> },
    /// This voter is in no group yet.
    Forming(Obstacle),
    /// The group has these voters, and the caller named others.
    OtherVoters(BTreeSet<NodeId>),
    /// The request cannot be executed now.
    Failed(String),
    /// A change to these voters is in progress.
    Changing(BTreeSet<NodeId>),
    /// One of the new voters is not ready, so nothing was changed.
    CannotVote { node: NodeId, why: String },
    /// To a survey.
    Survey(Box<Survey>),
}

/// A voter's bootstrap state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// Its number.
    pub(crate) voter: u64,
    /// Whether it is in a group, or was.
    pub(crate) is_formed: bool,
    /// The voters that it was started with.
    pub(crate) voters: BTreeSet<NodeId>,
}

/// Why there is no group yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    /// These voters have not answered.
    Absent(BTreeSet<NodeId>),
    /// These two were started with different voters.
    Differ(BTreeMap<NodeId, BTreeSet<NodeId>>),
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("plain data, and a growing buffer").into()
}

/// A name has 255 bytes at most.
const COMMAND_BYTES_MAX: usize = 320;

/// The version under which `wire.lock` records these messages.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_these_bytes() {
        let name = ServerName::new("billing").unwrap();
        let release = encode(&Message::Release { name, token: Token(300) });
        assert_eq!(&release[..], b"\x06\x07billing\xac\x02");
        assert_eq!(&encode(&Message::Renew { session: SessionId(5) })[..], b"\x09\x05");
        assert_eq!(&encode(&Reply::Outcome(Outcome::Granted(Token(7))))[..], b"\x02\x01\x07");
    }

    #[test]
    fn nonsense_is_no_message() {
        for body in [&b""[..], b"\x0f", b"\x06\x00\x01", b"\x00\x01\x00", b"\x09"] {
            assert!(postcard::from_bytes::<Message>(body).is_err(), "{body:?}");
        }
    }
}
