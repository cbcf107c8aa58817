//! The operations that a shard's leader executes. Later releases may append variants, which this one rejects.

mod messages;
mod transactions;

use bytes::Bytes;
use genserver::signature::Signatures;
use genserver::{Callers, Tagged};
use keyed::Key;
use serde::{Deserialize, Serialize};
use shards::ShardId;
use shards::rows::Span;

pub use self::messages::Answered;
pub(crate) use self::messages::{Ask, AskTrailer, Delete, Discard, PutBack, Withdraw, tagged, untagged};
pub(crate) use self::transactions::{Attempt, Decided, Fate, Part, Ran};
use super::encoding::tag_of;
use crate::error::Error;
use crate::format::import::Batch;
use crate::format::migration::{Convert, Migrate};
use crate::format::refusals::Refusals;
use crate::format::rows::changes::ScanPosition;
use crate::format::rows::streams::StoredEvent;
use crate::format::rows::turns::SlotCall;
use crate::format::schema::SchemaRequest;
use crate::status::Collection;

/// The comments name what a successful [`Reply`] holds.
///
/// No function that classifies operations has a default arm, so the compiler lists all that a new variant must decide.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// The handler's reply. A [`Trailer`] follows the request.
    Call(Call),
    /// Each [`FullInbox`] among their keys. The messages are in the order of their numbers.
    Deliver { source: ShardId, generation: u64, messages: Vec<(u64, Message)> },
    /// A [`Page`](crate::format::rows::Page) of the keys that begin with `prefix` and are not below `from`, with or without their states.
    Scan { prefix: String, from: Bytes, limit: u32, with_states: bool },
    /// [`Changes`] of the registers that begin with `prefix`. Without a cursor it only returns one.
    Changes { prefix: String, cursor: Option<Cursor> },
    /// An [`Inspected`](crate::Inspected), and its [`Details`].
    Inspect(Key),
    /// A step of the backup with this id. All but `Read` return the leader's generation. A trailer has the
    /// newest format that the reader writes.
    Backup(u64, BackupStep),
    /// An `Option` of a [`FullInbox`], and then the shard's version, which callers of 0.1.6 read.
    Inbox(Key),
    /// [`Retried`]: makes a page of the failing items of a kind or of one key due now.
    Retry { kind: String, key: Option<Key>, from: Bytes },
    /// Whether the key was running a turn.
    EndTurn(Key),
    /// A [`Page`](crate::format::rows::Page) of a table, with [ordered](crate::format::encoding::ordered) keys.
    ///
    /// For an index, both have a trailer. The request has an `Option` of the fingerprint of the caller's function, and the
    /// reply an `Option` of the key of any entry.
    Page { table: Table, span: Span, limit: u32 },
    /// [`Entries`] of a log, as soon as it has any. Both are followed by an `Option` of a [term](super::rows::terms).
    Follow { key: Key, field: String, from: Position },
    /// [`Entries`] of a stream, from the oldest if no number is given. It has the trailers of `Follow`.
    Events { stream: String, from: Option<u64>, waits: bool },
    /// Whether the shard had a position of that consumer.
    RemoveConsumer { stream: String, consumer: String },
    /// The shard's [`Catalog`](crate::Catalog).
    Catalog,
    /// [`Decided`]. Its trailer is that of a call.
    Transact { parts: Vec<Part>, identity: Identity },
    /// Whether the turns of these keys are prepared.
    Prepare { attempt: u64, keys: Vec<Key> },
    /// Nothing, when the outcome is committed.
    Finish { attempt: u64, keys: Vec<Key>, commits: bool },
    /// The attempt's [`Fate`].
    Resolve(Attempt),
    /// Whether the key had an orphaned turn.
    Settle { key: Key, commits: bool },
    /// Whether the event with this id was the consumer's next one.
    SkipEvent { stream: String, consumer: String, event: String },
    /// Whether a message waits there for a key that begins with `prefix`. Some such keys that have reminders follow, as a trailer.
    HasMessages { prefix: Key, place: MessagePlace },
    /// Like `Finish`, for several attempts that have committed.
    FinishAll(Vec<(u64, Vec<Key>)>),
    /// An `Option` of the result of [merging](super::value_type::ValueType::merge) an encoded write with an encoded register.
    /// It is `None` if the leader's node lacks the type `writer`.
    MergeRegister { writer: u64, register: Bytes, put: Bytes },
    /// Whether a message with one of these tags waits there for this key.
    HasMessage { to: Key, tags: Vec<String>, place: MessagePlace },
    /// Whether this idempotency key has a receipt.
    HasReceipt { key: Key, name: String },
    /// Answered once the messages that are there now have moved on.
    Flush(Flush),
    /// The JSON of a [`Target`](super::import::Target): the key's kind, or one of its methods. For a register, `method` is
    /// the tag of its value's type.
    DescribeImport { key: Key, method: Option<String> },
    /// The [`Outcome`](super::import::Outcome) of each row.
    Import(Batch),
    /// A [`FeedPage`]. It has the trailers of `Follow`.
    ReadFeed { feed: String, read: FeedRead },
    /// Whether the shard has finished the consumer's scan with at least this floor, which it begins otherwise. Without a floor it
    /// begins another scan.
    ScanFeed { feed: String, consumer: String, floor: Option<u64> },
    /// From version 6 of the store on.
    Schemas(SchemaRequest),
    /// The shard's [`Migration`](crate::Migration). From version 6 of the store on.
    Migrate(Migrate),
    /// Like `Page`, with [`Counted`] in place of the page.
    Count { table: Table, span: Span, limit: u32 },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Counted {
    pub(crate) rows: u64,
    /// As in a page.
    pub(crate) next: Option<Bytes>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum FeedRead {
    /// The `log` of the position is the feed's epoch.
    Events { from: Option<Position>, waits: bool },
    /// Existing keys, each with a version of at least `floor`.
    Scan { floor: u64, from: ScanPosition },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FeedPage {
    /// The shard has no events from that position. The reader continues at this one, and scans all shards with at least this floor.
    Restart {
        position: Position,
        floor: u64,
    },
    /// `backlog` further events follow. `is_last`: the reader has all that is committed.
    Events {
        events: Vec<StoredEvent>,
        backlog: u64,
        is_last: bool,
    },
    Scan {
        events: Vec<StoredEvent>,
        next: Option<ScanPosition>,
    },
}

/// The messages with one of these tags for the keys of a kind.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Flush {
    pub(crate) kind: String,
    pub(crate) tags: Vec<String>,
    pub(crate) place: MessagePlace,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum MessagePlace {
    Outbox,
    Inbox,
}

impl Operation {
    /// Whether it changes the store, whatever a handler does. A read-only store rejects it.
    pub(crate) fn is_change(&self) -> bool {
        match self {
            Self::Call(Call { identity, message, is_cast, .. }) => {
                let is_command = message.is::<Discard>()
                    || message.is::<Delete>()
                    || message.is::<PutBack>()
                    || message.is::<Convert>();
                !matches!(identity, Identity::Part { .. }) && (*is_cast || is_command)
            }
            Self::Import(batch) => !batch.is_dry_run,
            Self::Migrate(migrate) => !migrate.only_counts,
            Self::Retry { .. }
            | Self::RemoveConsumer { .. }
            | Self::SkipEvent { .. }
            | Self::ScanFeed { .. } => true,
            Self::Deliver { .. }
            | Self::Scan { .. }
            | Self::Changes { .. }
            | Self::Inspect(_)
            | Self::Backup(..)
            | Self::Inbox(_)
            | Self::EndTurn(_)
            | Self::Page { .. }
            | Self::Count { .. }
            | Self::Follow { .. }
            | Self::Events { .. }
            | Self::Catalog
            | Self::Transact { .. }
            | Self::Prepare { .. }
            | Self::Finish { .. }
            | Self::Resolve(_)
            | Self::Settle { .. }
            | Self::HasMessages { .. }
            | Self::FinishAll(_)
            | Self::MergeRegister { .. }
            | Self::HasMessage { .. }
            | Self::HasReceipt { .. }
            | Self::Flush(_)
            | Self::DescribeImport { .. }
            | Self::ReadFeed { .. }
            | Self::Schemas(_) => false,
        }
    }

    /// Whether only the leader of another shard may send it.
    pub(crate) fn is_internal(&self) -> bool {
        match self {
            Self::Call(call) => matches!(call.identity, Identity::Part { .. }),
            Self::Deliver { .. }
            | Self::MergeRegister { .. }
            | Self::Prepare { .. }
            | Self::Finish { .. }
            | Self::FinishAll(_)
            | Self::Resolve(_) => true,
            Self::Scan { .. }
            | Self::Changes { .. }
            | Self::Inspect(_)
            | Self::Backup(..)
            | Self::Inbox(_)
            | Self::Retry { .. }
            | Self::EndTurn(_)
            | Self::Page { .. }
            | Self::Count { .. }
            | Self::Follow { .. }
            | Self::Events { .. }
            | Self::RemoveConsumer { .. }
            | Self::Catalog
            | Self::Transact { .. }
            | Self::Settle { .. }
            | Self::SkipEvent { .. }
            | Self::HasMessages { .. }
            | Self::HasMessage { .. }
            | Self::HasReceipt { .. }
            | Self::Flush(_)
            | Self::DescribeImport { .. }
            | Self::Import(_)
            | Self::ReadFeed { .. }
            | Self::ScanFeed { .. }
            | Self::Schemas(_)
            | Self::Migrate(_) => false,
        }
    }

    /// The kind of the rows or registers that its caller decodes.
    pub(crate) fn decoded_kind(&self) -> Option<&str> {
        match self {
            Self::Page { table: Table::Index { .. }, .. } => None,
            Self::Page { table, .. } => Some(table.kind()),
            Self::Follow { key, .. } => Some(key.kind()),
            Self::Scan { prefix, with_states: true, .. } | Self::Changes { prefix, .. } => {
                prefix.split('/').next()
            }
            Self::ReadFeed { feed, .. } => feed.split('/').next(),
            Self::Call(_)
            | Self::Deliver { .. }
            | Self::Scan { .. }
            | Self::Inspect(_)
            | Self::Backup(..)
            | Self::Inbox(_)
            | Self::Retry { .. }
            | Self::EndTurn(_)
            | Self::Count { .. }
            | Self::Events { .. }
            | Self::RemoveConsumer { .. }
            | Self::Catalog
            | Self::Transact { .. }
            | Self::Prepare { .. }
            | Self::Finish { .. }
            | Self::Resolve(_)
            | Self::Settle { .. }
            | Self::SkipEvent { .. }
            | Self::HasMessages { .. }
            | Self::FinishAll(_)
            | Self::MergeRegister { .. }
            | Self::HasMessage { .. }
            | Self::HasReceipt { .. }
            | Self::Flush(_)
            | Self::DescribeImport { .. }
            | Self::Import(_)
            | Self::ScanFeed { .. }
            | Self::Schemas(_)
            | Self::Migrate(_) => None,
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Table {
    Collection {
        key: Key,
        field: String,
    },
    Index {
        kind: String,
        name: String,
    },
    /// The value of each entry is its key's state. Here and below, a value is a [`StoredChange`](super::rows::changes::StoredChange).
    IndexWithStates {
        kind: String,
        name: String,
    },
    /// By the names of their keys, each as an ordered key.
    States {
        kind: String,
    },
    /// Those of one field in all keys. Each has its own key after the name of its owner.
    Rows {
        kind: String,
        field: String,
    },
}

impl Table {
    pub(crate) fn kind(&self) -> &str {
        match self {
            Self::Collection { key, .. } => key.kind(),
            Self::Index { kind, .. }
            | Self::IndexWithStates { kind, .. }
            | Self::States { kind }
            | Self::Rows { kind, .. } => kind,
        }
    }

    /// The key that has all its rows. `None` if each shard has some.
    pub(crate) fn owner(&self) -> Option<&Key> {
        if let Self::Collection { key, .. } = self { Some(key) } else { None }
    }

    /// The name of the index that orders it.
    pub(crate) fn index(&self) -> Option<&str> {
        if let Self::Index { name, .. } | Self::IndexWithStates { name, .. } = self {
            Some(name)
        } else {
            None
        }
    }

    /// An index has the same cursors and counts with its states as without them.
    pub(crate) fn without_states(&self) -> Self {
        match self.clone() {
            Self::IndexWithStates { kind, name } => Self::Index { kind, name },
            table => table,
        }
    }
}

/// A place in a log or a stream.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Position {
    /// Changes when the log is replaced or restored. 0 if it is not known.
    pub(crate) log: u64,
    pub(crate) number: u64,
}

/// Consecutive entries of a log, or stored events.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entries {
    pub(crate) from: Position,
    pub(crate) values: Vec<Bytes>,
}

/// Follows an [`Inspected`](crate::Inspected).
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) collections: Vec<Collection>,
    /// The JSON of each pending item.
    pub(crate) messages: Vec<Option<String>>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Call {
    pub(crate) key: Key,
    pub(crate) message: Tagged,
    /// The message is only stored, and is handled later.
    pub(crate) is_cast: bool,
    pub(crate) identity: Identity,
}

/// How a leader recognises the retries of a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Identity {
    /// A caller makes one call at a time in each of its slots, and numbers them.
    Slot { slot: (u64, u64), number: u64, is_retry: bool },
    /// An idempotency key.
    Named(String),
    /// The turn is part of a transaction, and its reply is [`Ran`]. A retry is rejected, so that an attempt has one turn of each key.
    Part { attempt: Attempt, refusals: Refusals, prepares: bool, is_retry: bool },
}

/// A message from one durable server to another.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) to: Key,
    pub(crate) message: Tagged,
}

/// A key whose inbox takes no further messages.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FullInbox {
    pub(crate) key: Key,
    /// The key whose full inbox blocks its first message, the key that blocks that one, and so on.
    pub(crate) waits_for: Vec<Key>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Retried {
    pub(crate) items: u64,
    /// Where to continue.
    pub(crate) next: Option<Bytes>,
}

/// A place in the changes that one leader has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    pub(crate) feed: u64,
    pub(crate) next: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Changes {
    pub(crate) cursor: Cursor,
    /// Changes between the request's cursor and these are not known.
    pub(crate) has_gap: bool,
    pub(crate) rows: Vec<(Bytes, Option<Bytes>)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum BackupStep {
    /// Refuse the messages of other shards.
    Pause,
    /// How a client of 0.1.6 says `OpenAndHold`.
    Open,
    /// Accept messages again. It fails if the pause was interrupted.
    Resume,
    /// A [`Page`](crate::format::rows::Page) of the snapshot, from the first key up to the second. An empty range renews the snapshot.
    Read(Bytes, Bytes),
    Close,
    /// Take a snapshot, and hold all replies back until `Resume`.
    OpenAndHold,
}

pub(crate) type Reply = shards::Reply<Error>;

/// For each key of a call or transaction, the tag of the type that its sender has declared.
pub(crate) fn declared_tags(trailer: &[u8]) -> Vec<Option<&str>> {
    postcard::from_bytes::<(Callers, _)>(trailer).map_or_default(|(_, tags)| tags)
}

/// What follows a call or a transaction. A missing part has its default.
pub(crate) struct Trailer {
    pub(crate) callers: Callers,
    /// Tells the retries of a call with an idempotency key from other calls with that key.
    pub(crate) in_slot: Option<SlotCall>,
    /// Those of each call. A write of a register has the signature of its value.
    pub(crate) signatures: Vec<Signatures>,
    /// A durable handler awaits it, so a turn that would change anything fails.
    pub(crate) is_read: bool,
}

impl Trailer {
    pub(crate) fn parse(bytes: &[u8]) -> Self {
        let (callers, rest) = postcard::take_from_bytes(bytes).unwrap_or_default();
        let (_declared_tags, rest) = postcard::take_from_bytes::<Vec<Option<&str>>>(rest).unwrap_or_default();
        let (in_slot, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        let (signatures, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        Self { callers, in_slot, signatures, is_read: postcard::from_bytes(rest).unwrap_or_default() }
    }
}

pub(crate) fn reply(result: Result<Bytes, Error>) -> Reply {
    match result {
        Ok(reply) => Reply::Done(reply),
        // A node may lead a shard a moment before its program spawns the kind.
        Err(cause @ Error::UnknownKind { .. }) => Reply::Retry { leader: None, cause },
        Err(error) => Reply::Failed(error),
    }
}

impl Flush {
    pub(crate) fn awaits(&self, to: &Key, message: &Tagged) -> bool {
        to.kind() == self.kind && self.tags.iter().any(|tag| tag == tag_of(message))
    }
}

/// The most that one turn writes.
pub(crate) const TURN_BYTES_MAX: usize = shards::rows::BATCH_BYTES_MAX;

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
