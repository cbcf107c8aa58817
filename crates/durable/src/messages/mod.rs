//! Messages between durable servers, which take effect exactly once.
//!
//! A turn writes its messages into its shard's outbox, numbered in the order of the log. After the commit a task sends them to their
//! shard, always beginning with the lowest that is not acknowledged. That shard stores them in their keys' inboxes, together with the
//! highest number that it has seen. So duplicates are recognised for ever, with one row for each pair of shards.
//!
//! A shard accepts every message, because one that it rejected would hold up those to other keys. It reports a full inbox instead.
//! The sending shard then rejects the turns that send to that key.
//!
//! A [direct](crate::leader::sending) message within one shard skips the outbox.

pub(crate) mod calls;
pub(crate) mod flush;
pub(crate) mod inbox;
pub(crate) mod outbox;
pub(crate) mod search;
