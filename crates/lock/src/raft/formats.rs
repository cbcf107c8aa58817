//! Raft's messages and records as locks send and store them. The formats are older than the crate `consensus`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consensus::{Applied, Entry, Membership, ReplicaId, Request, Response, Term, Vote};
use netcore::NodeId;
use serde::{Deserialize, Serialize};

use crate::proto::Command;
use crate::wire::encode;

/// Requests between voters.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftMessage {
    /// Entries that follow the one at `previous`; none, as a heartbeat.
    Append {
        ballot: Ballot,
        previous: Option<Position>,
        records: Vec<LogRecord>,
        committed: Option<Position>,
    },
    /// Asks for a vote.
    Elect { ballot: Ballot, last: Option<Position> },
    /// A snapshot, for a voter that needs entries which were purged.
    Install { ballot: Ballot, snapshot: Snapshot },
    /// Asks whether a vote would be granted.
    PreVote { ballot: Ballot, last: Option<Position> },
    /// Asks for a vote on behalf of the leader, whose lease therefore does not count.
    Succeed { ballot: Ballot, last: Option<Position> },
    /// The leader names its successor.
    HandOver { ballot: Ballot, to: u64, last: Option<Position> },
}

/// Their replies.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RaftReply {
    /// The entries are stored.
    Appended,
    /// The entries up to this position are stored. No release sends it.
    AppendedTo(Option<Position>),
    /// This voter has a different entry at `previous`.
    Conflict,
    /// This voter knows a later leader or candidate.
    Higher(Ballot),
    /// To a candidate.
    Voted { ballot: Ballot, granted: bool, last: Option<Position> },
    /// To a snapshot.
    Installed(Ballot),
    /// To a hand-over.
    HandedOver,
}

/// A leader or candidate, with its term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ballot {
    term: u64,
    voter: u64,
    won: bool,
}

/// The id of an entry: the leader that wrote it, and its index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    term: u64,
    voter: u64,
    index: u64,
}

/// An entry of the log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LogRecord {
    at: Position,
    payload: Payload,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Payload {
    /// A leader's first entry.
    Blank,
    Commands(Vec<Command>),
    Voters(VoterSets),
}

/// The voters. There are two sets during joint consensus.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct VoterSets {
    sets: Vec<BTreeSet<u64>>,
    names: BTreeMap<u64, NodeId>,
}

/// The committed state up to an entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    last: Option<Position>,
    voters_since: Option<Position>,
    voters: VoterSets,
    state: Vec<u8>,
}

impl RaftMessage {
    /// The request, or else the snapshot that this message carries.
    pub(super) fn into_request(self) -> Result<Request, Box<(Vote, consensus::Snapshot<Bytes>)>> {
        let vote = |ballot: Ballot, last: Option<Position>, hand_over| Request::Vote {
            vote: ballot.into(),
            last: last.map(Into::into),
            hand_over,
        };
        Ok(match self {
            Self::Append { ballot, previous, records, committed } => Request::Append {
                vote: ballot.into(),
                previous: previous.map(Into::into),
                entries: records.into_iter().map(Into::into).collect(),
                committed: committed.map(Into::into),
            },
            Self::Elect { ballot, last } => vote(ballot, last, false),
            Self::Succeed { ballot, last } => vote(ballot, last, true),
            Self::PreVote { ballot, last } => {
                Request::PreVote { vote: ballot.into(), last: last.map(Into::into) }
            }
            Self::HandOver { ballot, to, last } => {
                Request::HandOver { vote: ballot.into(), to: ReplicaId(to), last: last.map(Into::into) }
            }
            Self::Install { ballot, snapshot } => return Err(Box::new((ballot.into(), snapshot.into()))),
        })
    }
}

impl From<&Request> for RaftMessage {
    fn from(request: &Request) -> Self {
        match *request {
            Request::Append { vote, previous, ref entries, committed } => Self::Append {
                ballot: vote.into(),
                previous: previous.map(Into::into),
                records: entries.iter().map(Into::into).collect(),
                committed: committed.map(Into::into),
            },
            Request::Vote { vote, last, hand_over: false } => {
                Self::Elect { ballot: vote.into(), last: last.map(Into::into) }
            }
            Request::Vote { vote, last, hand_over: true } => {
                Self::Succeed { ballot: vote.into(), last: last.map(Into::into) }
            }
            Request::PreVote { vote, last } => {
                Self::PreVote { ballot: vote.into(), last: last.map(Into::into) }
            }
            Request::HandOver { vote, to, last } => {
                Self::HandOver { ballot: vote.into(), to: to.0, last: last.map(Into::into) }
            }
        }
    }
}

impl RaftReply {
    /// The response to a request, if it is one.
    pub(super) fn into_response(self) -> Option<Response> {
        Some(match self {
            Self::Appended => Response::Appended,
            Self::Conflict => Response::Conflict,
            Self::Higher(ballot) => Response::Higher(ballot.into()),
            Self::Voted { ballot, granted, last } => {
                Response::Voted { vote: ballot.into(), granted, last: last.map(Into::into) }
            }
            Self::HandedOver => Response::HandedOver,
            Self::AppendedTo(_) | Self::Installed(_) => return None,
        })
    }
}

impl From<Response> for RaftReply {
    fn from(response: Response) -> Self {
        match response {
            Response::Appended => Self::Appended,
            Response::Conflict => Self::Conflict,
            Response::Higher(vote) => Self::Higher(vote.into()),
            Response::Voted { vote, granted, last } => {
                Self::Voted { ballot: vote.into(), granted, last: last.map(Into::into) }
            }
            Response::HandedOver => Self::HandedOver,
        }
    }
}

impl From<Vote> for Ballot {
    fn from(Vote { term, committed }: Vote) -> Self {
        Self { term: term.number, voter: term.leader.0, won: committed }
    }
}

impl From<Ballot> for Vote {
    fn from(Ballot { term, voter, won }: Ballot) -> Self {
        Self { term: Term { number: term, leader: ReplicaId(voter) }, committed: won }
    }
}

impl From<consensus::Position> for Position {
    fn from(consensus::Position { term, index }: consensus::Position) -> Self {
        Self { term: term.number, voter: term.leader.0, index }
    }
}

impl From<Position> for consensus::Position {
    fn from(Position { term, voter, index }: Position) -> Self {
        Self { term: Term { number: term, leader: ReplicaId(voter) }, index }
    }
}

impl From<&Membership> for VoterSets {
    fn from(membership: &Membership) -> Self {
        Self {
            sets: membership.voters.iter().map(|set| set.iter().map(|id| id.0).collect()).collect(),
            names: membership.nodes.iter().map(|(id, node)| (id.0, node.clone())).collect(),
        }
    }
}

impl From<VoterSets> for Membership {
    fn from(voters: VoterSets) -> Self {
        Self {
            voters: voters.sets.into_iter().map(|set| set.into_iter().map(ReplicaId).collect()).collect(),
            nodes: voters.names.into_iter().map(|(id, node)| (ReplicaId(id), node)).collect(),
        }
    }
}

impl From<&Entry> for LogRecord {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            consensus::Payload::Blank => Payload::Blank,
            consensus::Payload::Command(commands) => Payload::Commands(decode_commands(commands)),
            consensus::Payload::Membership(membership) => Payload::Voters(membership.into()),
        };
        Self { at: entry.position.into(), payload }
    }
}

impl From<LogRecord> for Entry {
    fn from(record: LogRecord) -> Self {
        let payload = match record.payload {
            Payload::Blank => consensus::Payload::Blank,
            Payload::Commands(commands) => consensus::Payload::Command(encode(&commands)),
            Payload::Voters(voters) => consensus::Payload::Membership(voters.into()),
        };
        Self { position: record.at.into(), payload }
    }
}

impl From<consensus::Snapshot<Bytes>> for Snapshot {
    fn from(consensus::Snapshot { applied, data }: consensus::Snapshot<Bytes>) -> Self {
        Self {
            last: applied.position.map(Into::into),
            voters_since: applied.membership_at.map(Into::into),
            voters: (&applied.membership).into(),
            state: data.into(),
        }
    }
}

impl From<Snapshot> for consensus::Snapshot<Bytes> {
    fn from(snapshot: Snapshot) -> Self {
        let applied = Applied {
            position: snapshot.last.map(Into::into),
            membership: snapshot.voters.into(),
            membership_at: snapshot.voters_since.map(Into::into),
        };
        Self { applied, data: snapshot.state.into() }
    }
}

/// The commands in the payload of an entry.
pub(super) fn decode_commands(payload: &[u8]) -> Vec<Command> {
    postcard::from_bytes(payload).expect("every payload was encoded by this process, from decoded commands")
}

/// The version under which `wire.lock` records the format of stored records and snapshots.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u16 = 1;
