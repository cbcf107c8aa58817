//! The messages of a migration and of a patch.

use std::collections::BTreeMap;

use bytes::Bytes;
use genserver::Wire;
use serde::{Deserialize, Serialize};

use crate::status::REPORTED_MAX;

/// How far a [migration](crate::Durable::migrate) or a [count](crate::Durable::versions) has come. A shard counts anew under a new leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Migration {
    /// The keys that it has read.
    pub keys: u64,
    /// The states that it has rewritten.
    pub converted: u64,
    /// The rows that it has rewritten.
    pub rows: u64,
    /// The keys that do not fit the current type.
    pub failed: u64,
    /// A few of them, each with the reason.
    pub failures: Vec<(String, String)>,
    /// The keys by the version in which it has found them.
    pub versions: BTreeMap<u32, u64>,
    /// Whether it has read all keys.
    pub is_done: bool,
    /// Whether the store has only the current type. Upgrades and aliases can then be removed.
    pub is_current: bool,
}

impl Migration {
    /// Adds up those of all shards.
    pub(crate) fn of_shards(shards: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self { is_done: true, is_current: true, ..Self::default() };
        for shard in shards {
            all.is_done &= shard.is_done;
            all.is_current &= shard.is_current;
            all.add(shard);
        }
        all
    }

    /// Adds the counts of further keys.
    pub(crate) fn add(&mut self, more: Self) {
        self.keys = self.keys.saturating_add(more.keys);
        self.converted = self.converted.saturating_add(more.converted);
        self.rows = self.rows.saturating_add(more.rows);
        self.failed = self.failed.saturating_add(more.failed);
        self.failures.extend(more.failures);
        self.failures.truncate(REPORTED_MAX);
        for (version, keys) in more.versions {
            let sum = self.versions.entry(version).or_default();
            *sum = sum.saturating_add(keys);
        }
    }
}

/// Begins or continues a pass over the keys of a kind. The pass pauses when these requests end.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Migrate {
    pub(crate) kind: String,
    /// Random, and the same in all requests of one command. Another command gets no result that is older than itself.
    pub(crate) run: u64,
    pub(crate) only_counts: bool,
}

/// A call that no handler gets. It stores the key in the current type, and returns [`Converted`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Convert {
    /// Its state, and some rows from this one on.
    Rows(Bytes),
    /// Its state, with this JSON merge patch.
    Patch(String),
}

impl Wire for Convert {
    const TAG: &'static str = "clusterluck.durable.convert";
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Converted {
    pub(crate) is_state_changed: bool,
    pub(crate) rows: u64,
    /// The row at which to continue.
    pub(crate) next: Option<Bytes>,
}

/// Has a server in another language put its state into the current type. It must have no other effect.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rewrite {
    /// A JSON merge patch to apply then.
    pub patch: Option<String>,
}

impl Wire for Rewrite {
    const TAG: &'static str = "clusterluck.durable.rewrite";
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const PROTOCOL: u16 = 1;
