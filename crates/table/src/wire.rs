//! The wire format of a table, besides the [messages](crate::proto::Message) of its machines.
//!
//! Those are [cast](Cast) to the table's server name, and these are the bodies of calls to it. The reply to a `Request` is a
//! `Result<Answer, Failure>`, the reply to `Fingerprints` a list of partitions with a fingerprint each. Each of these
//! casts, calls and replies begins with an [`Envelope`]. A call or reply with values ends with their [signatures](crate::proto::signed).

use bytes::Bytes;
use netcore::ServerName;
use serde::{Deserialize, Serialize};

use crate::catalog::Definitions;
use crate::definition::Definition;
use crate::proto::{Entry, Message, Request, Stage};
use crate::settings::Settings;

/// Where a body is.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Envelope {
    /// The body follows the envelope.
    Whole,
    /// The body was sent ahead, in parts with this id.
    InParts { id: u64 },
}

/// A message from one node's machine to another's.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cast(pub(crate) Message);

/// A call to a node that has replicas of a table.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// A client's request.
    Request(Request),
    /// What are the fingerprints of your replicas?
    Fingerprints,
    /// What has changed since the last poll? Answered after the next change, or after 20 s.
    Watch(Watch),
    /// Buffer this part until a message refers to it. The reply is empty.
    Part(Part),
    /// Which partitions are empty on this node? The reply is [`Empty`].
    Empty,
    /// How many replicas have yet to sync? The reply is [`Progress`].
    Progress,
}

/// Follows a [`Call::Request`] in the same body.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Trailer(pub(crate) Stage);

/// The reply to [`Call::Empty`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Empty {
    /// The ring that the node follows.
    pub(crate) layout: [u8; 32],
    /// The partitions for which it would answer a read with nothing.
    pub(crate) partitions: Vec<u16>,
}

/// The reply to [`Call::Progress`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The revision of the definition that the node has applied.
    pub(crate) revision: u64,
    /// The ring that the node follows.
    pub(crate) layout: [u8; 32],
    /// Its replicas that have yet to sync with their replica set, or to hand off.
    pub(crate) unsynced: u16,
}

/// The body of a call to [`catalog`], without an envelope. The reply is the receiver's catalog, after it has stored the call.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CatalogCall {
    /// Keep the later definition of each table.
    Merge(Definitions),
    /// Keep this definition, unless you have one of the same version or a later one.
    Propose { table: String, definition: Definition },
}

/// Some bytes of a large body.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Part {
    /// The body's id, unique for its sender.
    pub(crate) id: u64,
    /// The length of the body.
    pub(crate) total: u64,
    /// The position of this part in the body.
    pub(crate) offset: u64,
    pub(crate) bytes: Bytes,
}

/// The filter of a watch.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Watch {
    /// A random id that the watcher chooses.
    pub(crate) id: u64,
    /// The prefix of the row's name.
    pub(crate) prefix: Bytes,
    /// The partitions to watch.
    pub(crate) partitions: Vec<u16>,
}

/// The reply to [`Call::Watch`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Changes {
    /// The new states of the keys, in the order of the changes.
    pub(crate) entries: Vec<Entry>,
    /// Changes were lost: the node's buffer overflowed, or it did not know the watcher.
    pub(crate) missed: bool,
}

/// The reply to a call of [`overview`]: a table that the node has open.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) name: String,
    pub(crate) settings: Settings,
}

/// The server that lists a node's open tables. If the body is a table's name, the list is empty, and is followed by whether the
/// node has opened that table or has its file.
pub(crate) fn overview() -> ServerName {
    ServerName::system("tables").expect("a well-formed name")
}

/// The server for catalog syncs.
pub(crate) fn catalog() -> ServerName {
    ServerName::system("table-catalog").expect("a well-formed name")
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_vec(value).expect("plain data, and a growing buffer").into()
}

/// A body that is not sent in parts.
pub(crate) fn enclose(value: &impl Serialize) -> Bytes {
    encode(&(Envelope::Whole, value))
}

/// The version under which `wire.lock` records these types.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
