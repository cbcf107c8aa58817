//! The inputs and outputs of the machine.

use bytes::Bytes;
use netkernel::NodeId;
use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::placement::{Members, PlacementId};

/// The saved state of a server. It is empty if the server has ended, and the key then restarts empty.
pub type State = Bytes;

/// Numbers the placements that a node has seen, over its runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Epoch {
    /// The run of the node. Later runs have higher numbers.
    pub run: u64,
    /// How many placements it has seen in that run.
    pub number: u64,
}

/// Something that happened outside. `M` is a message for a key, `R` what answers a request.
#[derive(Debug)]
pub enum Input<M, R> {
    /// The members or their places changed.
    Members(Members),
    /// A message came for a key.
    Message(Key, M),
    /// Another member asks.
    Request {
        /// Who.
        from: NodeId,
        /// What.
        request: Request,
        /// Receives the answer. If it is dropped, the member retries.
        reply: R,
    },
    /// What came of an [`Action::Request`]. Each ends once.
    Answer {
        /// Who was asked.
        from: NodeId,
        /// What it was asked.
        request: Request,
        /// `None` if no answer came.
        answer: Option<Answer>,
    },
    /// The server of a key has ended: of itself, with an empty state, or because of [`Action::Drain`].
    Ended(Key, State),
    /// Time passed. To be given every [`TICK`](super::TICK) until the machine [is settled](super::Machine::is_settled), and
    /// now and then after that.
    Tick,
}

/// Something to do outside, in the order given.
#[derive(Debug)]
pub enum Action<M, R> {
    /// Ask a member, and give what comes of it as [`Input::Answer`].
    Request {
        /// Whom.
        to: NodeId,
        /// What.
        request: Request,
    },
    /// Answer a member.
    Answer(R, Answer),
    /// The key has arrived: its server resumes from this state.
    Start(Key, State),
    /// Hand a message to the key's server. If there is none, the key is new.
    Deliver(Key, M),
    /// Let the key's server handle what it has accepted, end it, and give its state as [`Input::Ended`].
    Drain(Key),
    /// Another server of the key, which ran beside the one here, has yielded this state: merge the two.
    Merge(Key, State),
    /// Redirect a message's sender to this member. `None` if no member may own keys.
    Redirect(M, Option<NodeId>),
    /// Reject a message, because there is no room for another key.
    Refuse(M),
    /// The key starts here before all members have answered.
    Unagreed(Key),
    /// The key restarts empty, because the member that served it is gone.
    Lost(Key),
    /// A member that owned keys is gone, and their states with it.
    NodeLost(NodeId),
}

/// What one member asks another. Every request may be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// List your keys that this placement assigns to me. It is answered once the receiver has the same placement.
    ListKeys {
        /// The placement of the member that asks.
        placement: PlacementId,
        /// Its epoch.
        epoch: Epoch,
        /// The end of the answer before, which was not the whole list.
        after: Option<Mark>,
    },
    /// Let the key's server end, and give me its state.
    Take(Key),
    /// No member serves this key: send me the backup that you kept when it moved.
    TakeCopy(Key),
    /// I serve this key: drop your backup.
    Received(Key),
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// Keys that belong to the member that asked, in order.
    Keys(Keys),
    /// The key's state. A backup is kept until the receiver [acknowledges](Request::Received) it.
    State(State),
    /// The key was given to this member.
    MovedTo(NodeId),
    /// The key is in transit: retry.
    Busy,
    /// The member has nothing of the key, or has dropped its backup.
    Nothing,
}

/// A list of keys, or a part of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// Those that it serves.
    pub active: Vec<Key>,
    /// The keys of which it has a backup.
    pub copies: Vec<Key>,
    /// Its epoch.
    pub epoch: Epoch,
    /// The latest epoch of each other member that it has heard of.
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
