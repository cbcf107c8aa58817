//! The transactions whose home is this shard, and their decisions.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use keyed::Key;
use shards::{Broken, Gate, Leadership, ShardId};

use super::Release;
use crate::format::rows::transactions::{decision, parse_decision};
use crate::format::rows::{self, Row, Write};

/// The transactions that a leader is running.
#[derive(Default)]
pub(crate) struct Running {
    /// The attempts that may still commit.
    attempts: BTreeSet<u64>,
    /// The row and the number of each one's receipt.
    requests: BTreeSet<(Bytes, u64)>,
    /// The decisions that no shard needs any more.
    finished: Vec<u64>,
    /// The decisions that earlier leaders have left, until they are announced.
    inherited: Vec<(u64, Held)>,
    bytes: usize,
}

impl Running {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut running = Self::default();
        for (row, value) in rows::all(gate, Row::Decision.prefix())? {
            running.inherited.push((term.health.parsed(parse_decision(&row))?, term.health.decode(&value)?));
        }
        Ok(running)
    }

    pub(crate) fn take_inherited(&mut self) -> Vec<(u64, Held)> {
        std::mem::take(&mut self.inherited)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.attempts.is_empty() && self.requests.is_empty()
    }

    pub(crate) fn contains(&self, attempt: u64) -> bool {
        self.attempts.contains(&attempt)
    }

    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.bytes + bytes <= RUNNING_BYTES_MAX
    }

    /// Returns false if a transaction with this receipt is running already.
    pub(crate) fn begin(&mut self, receipt: (Bytes, u64), bytes: usize) -> bool {
        let is_new = self.requests.insert(receipt);
        if is_new {
            self.bytes += bytes;
        }
        is_new
    }

    pub(crate) fn end(&mut self, receipt: &(Bytes, u64), bytes: usize) {
        self.requests.remove(receipt);
        self.bytes -= bytes;
    }

    pub(crate) fn begin_attempt(&mut self, attempt: u64) {
        self.attempts.insert(attempt);
    }

    pub(crate) fn end_attempt(&mut self, attempt: u64) {
        assert!(self.attempts.remove(&attempt), "an attempt is decided once");
    }

    /// No shard needs this decision any more. Returns how many such decisions wait for their deletion.
    pub(crate) fn note_finished(&mut self, attempt: u64) -> usize {
        self.finished.push(attempt);
        self.finished.len()
    }

    /// The writes that delete those decisions. `None` if this one is not among them any more.
    pub(crate) fn delete_finished(&mut self, attempt: u64) -> Option<Vec<Write>> {
        self.finished
            .contains(&attempt)
            .then(|| self.finished.drain(..).map(|attempt| (decision(attempt), None)).collect())
    }
}

/// The keys of an attempt that may be locked, by shard.
pub(crate) type Held = BTreeMap<ShardId, Vec<Key>>;

const RUNNING_BYTES_MAX: usize = 64 << 20;
