//! The rows of messages between shards.
//!
//! | key | value |
//! |---|---|
//! | `H` source shard, generation | the highest number of a message that was received from there |
//! | `O` target shard, number | a [`Message`](crate::format::wire::Message) that the target has not acknowledged |

use bytes::Bytes;
use shards::ShardId;

use crate::format::rows::Row;

pub(crate) fn outbox(target: ShardId, number: u64) -> Bytes {
    [Row::Outgoing.prefix(), &target.to_be_bytes(), &number.to_be_bytes()].concat().into()
}

pub(crate) fn received(source: ShardId, generation: u64) -> Bytes {
    [Row::Received.prefix(), &source.to_be_bytes(), &generation.to_be_bytes()].concat().into()
}

/// The shard and the number of an `H` or `O` row.
pub(crate) fn parse_numbered(row: &[u8]) -> Option<(ShardId, u64)> {
    let (shard, number) = row.get(1..)?.split_first_chunk()?;
    Some((ShardId::from_be_bytes(*shard), u64::from_be_bytes(number.try_into().ok()?)))
}
