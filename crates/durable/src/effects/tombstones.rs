//! A number that a key leaves behind when it is deleted, so that its next life can differ from all earlier ones.
//!
//! Its row has the hash of the key and not its name, which may be personal data. So no list, export or feed shows it. A key has one
//! for each *scope*, which its server chooses.

use std::time::Duration;

use bytes::Bytes;
use genserver::{Cx, GenServer};
use shards::{KeyHash, encode};

use super::{Effect, Effects};
use crate::format::rows::{self, Expiring, Write, turns};
use crate::schedule;

/// A tombstone that the running turn writes.
pub(crate) struct Tombstone {
    row: Bytes,
    number: u64,
    ttl: Option<Duration>,
}

/// The number that an earlier life of this key has left in a scope.
pub async fn read_tombstone<S: GenServer>(cx: &mut Cx<S>, scope: u64) -> Option<u64> {
    Effects::of(cx).link.read_tombstone(scope).await
}

/// Leaves a number in the write of this turn, for at least `ttl` or else for good. The store must be at version 6.
pub fn leave_tombstone<S: GenServer>(cx: &mut Cx<S>, scope: u64, number: u64, ttl: Option<Duration>) {
    let effects = Effects::of(cx);
    let row = turns::tombstone(KeyHash::of(effects.link.key.as_str()), scope);
    effects.push(Ok(Effect::Tombstone(Tombstone { row, number, ttl })));
}

impl Tombstone {
    /// `now_ms` is shard time.
    pub(crate) fn write(self, now_ms: u64, writes: &mut Vec<Write>) {
        let expires_ms = self.ttl.map(|ttl| now_ms.saturating_add(schedule::milliseconds(ttl)));
        writes.extend(expires_ms.map(|expires_ms| (rows::expiry(expires_ms, &self.row), Some(Bytes::new()))));
        writes.push((self.row, Some(encode(&Expiring { expires_ms, value: self.number }))));
    }
}
