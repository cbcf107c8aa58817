//! The inputs and outputs of the machine.

use bytes::Bytes;
use netcore::NodeId;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::placement::{Members, PlacementId};

/// The saved state of a server. It is empty if the server has ended, and the key then restarts empty.
pub type State = Bytes;

/// Numbers the placements that a node has seen, across restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Epoch {
    /// The run of the node. Later runs have higher numbers.
    pub run: u64,
    /// How many placements it has seen in that run.
    pub number: u64,
}

/// An input of the machine. `M` is a message for a key, and `R` answers a request.
#[derive(Debug)]
pub enum Input<M, R> {
    /// The members or the placement changed.
    Members(Members),
    /// A message arrived for a key.
    Message(Key, M),
    /// A request from another member.
    Request {
        /// The sender.
        from: NodeId,
        /// The request.
        request: Request,
        /// Receives the answer. If it is dropped, the member retries.
        reply: R,
    },
    /// The outcome of an [`Action::Request`]. Each request has exactly one.
    Answer {
        /// The member that the request was sent to.
        from: NodeId,
        /// The request.
        request: Request,
        /// `None` if no answer arrived.
        answer: Option<Answer>,
    },
    /// The server of a key has ended: by itself, with an empty state, or because of [`Action::Drain`].
    Ended(Key, State),
    /// Time has passed. Send it every [`TICK`](super::TICK) until the machine [is settled](super::Machine::is_settled), and
    /// occasionally after that.
    Tick,
}

/// An output of the machine. Execute actions in order.
#[derive(Debug)]
pub enum Action<M, R> {
    /// Send a request to a member, and report the outcome as [`Input::Answer`].
    Request {
        /// The receiver.
        to: NodeId,
        /// The request.
        request: Request,
    },
    /// Answer a member.
    Answer(R, Answer),
    /// The key has arrived: its server resumes from this state.
    Start(Key, State),
    /// Deliver a message to the key's server. If there is none, the key is new.
    Deliver(Key, M),
    /// Drain the mailbox of the key's server, stop it, and report its state as [`Input::Ended`].
    Drain(Key),
    /// A second server of the key ran concurrently, and had this state. Merge it into the local one.
    Merge(Key, State),
    /// Redirect a message's sender to this member. `None` if no member may own keys.
    Redirect(M, Option<NodeId>),
    /// Reject a message, because the node has reached its limit of keys.
    Refuse(M),
    /// The key starts here before all members have answered.
    Unagreed(Key),
    /// The key restarts empty, because the member that served it is gone.
    Lost(Key),
    /// A member that owned keys is gone, and their states with it.
    NodeLost(NodeId),
}

/// A request between members. Every request is idempotent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// List your keys that this placement assigns to me. It is answered once the receiver has the same placement.
    ListKeys {
        /// The sender's placement.
        placement: PlacementId,
        /// The sender's epoch.
        epoch: Epoch,
        /// Where the previous page ended, if the list was incomplete.
        after: Option<Mark>,
    },
    /// Stop the key's server, and send me its state.
    Take(Key),
    /// No member serves this key: send me the backup that you kept when it moved.
    TakeCopy(Key),
    /// I serve this key: drop your backup.
    Received(Key),
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The keys that belong to the requesting member, in order.
    Keys(Keys),
    /// The key's state. A backup is kept until the receiver [acknowledges](Request::Received) it.
    State(State),
    /// The key was handed off to this member.
    MovedTo(NodeId),
    /// The key is in transit: retry.
    Busy,
    /// The member does not have the key, or has dropped its backup.
    Nothing,
}

/// A list of keys, or one page of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// The keys that the answering member serves.
    pub active: Vec<Key>,
    /// The keys of which it has a backup.
    pub copies: Vec<Key>,
    /// Its epoch.
    pub epoch: Epoch,
    /// The latest epoch that it knows of each other member.
    pub epochs: Vec<(NodeId, Epoch)>,
    /// Where the list continues, if there is more.
    pub next: Option<Mark>,
}

/// A position in a list. If the list's member is in another epoch, the list starts again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The last key that was read.
    pub key: Key,
    /// The epoch of the member whose list it is.
    pub epoch: Epoch,
}
