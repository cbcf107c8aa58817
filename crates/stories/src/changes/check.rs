//! A mirror by the guide's two rules, and its comparison with a store.

use std::collections::{BTreeMap, BTreeSet};

/// A state is the only row of its key, with the number 0.
pub type Contents = BTreeMap<(String, u64), u64>;

/// What a batch says, in any feed.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// Each with its key and its version.
    pub changes: Vec<(String, u64, Change)>,
    pub complete: Option<u64>,
    pub has_gap: bool,
}

#[derive(Debug, Clone, Copy)]
pub enum Change {
    /// `None` removes the row.
    Row(u64, Option<u64>),
    /// The rows with lower numbers are gone.
    DroppedBefore(u64),
}

#[derive(Debug, Default)]
pub struct Mirror {
    /// The highest version of each row, with its value.
    rows: BTreeMap<(String, u64), (u64, Option<u64>)>,
    /// By key, each version at which rows were dropped, and the first number that stayed.
    drops: BTreeMap<String, Vec<(u64, u64)>>,
    complete: Option<u64>,
    broken: Option<String>,
    /// Each value that a key has had.
    seen: BTreeSet<(String, u64)>,
    has_gap: bool,
}

impl Mirror {
    /// `constant` has rows that no turn changes after the mirror has begun.
    pub fn apply(&mut self, batch: &Batch, constant: &Contents) {
        for (key, version, change) in &batch.changes {
            match *change {
                Change::Row(number, value) => {
                    if value == Some(ROLLED_BACK) {
                        self.broken = Some(format!("`{key}` has the value of a turn that was rolled back"));
                    }
                    self.seen.extend(value.map(|value| (key.clone(), value)));
                    let row = self.rows.entry((key.clone(), number)).or_insert((*version, value));
                    if *version > row.0 {
                        *row = (*version, value);
                    }
                }
                Change::DroppedBefore(first) => {
                    self.drops.entry(key.clone()).or_default().push((*version, first));
                }
            }
        }
        self.has_gap |= batch.has_gap;
        self.complete = self.complete.max(batch.complete);
        let contents = batch.complete.map(|_| self.contents());
        if let Some(row) =
            contents.and_then(|contents| constant.keys().find(|row| !contents.contains_key(row)))
        {
            self.broken = Some(format!("a scan is called complete without {row:?}"));
        }
    }

    /// A promise that is broken for good.
    pub fn broken(&self) -> Option<&str> {
        self.broken.as_deref()
    }

    /// An acknowledged value that it has not had, unless it has learnt of a gap.
    pub fn missing<'a>(&self, acknowledged: &'a BTreeSet<(String, u64)>) -> Option<&'a (String, u64)> {
        acknowledged.iter().find(|value| !self.has_gap && !self.seen.contains(value))
    }

    /// How it differs from a store, which it may still catch up with.
    pub fn compare(&self, store: &Contents) -> Result<(), String> {
        if self.complete.is_none() {
            return Err("no scan is complete".to_owned());
        }
        let contents = self.contents();
        match store.keys().chain(contents.keys()).find(|row| store.get(row) != contents.get(row)) {
            None => Ok(()),
            Some(row) => Err(format!(
                "{row:?} is {:?} in the store, and the mirror has {:?} with a scan at {:?}",
                store.get(row),
                self.rows.get(row),
                self.complete
            )),
        }
    }

    fn contents(&self) -> Contents {
        let exists = |(key, number): &(String, u64), version: u64| {
            let mut drops = self.drops.get(key).into_iter().flatten();
            Some(version) >= self.complete && !drops.any(|(at, first)| *at > version && number < first)
        };
        let rows = self.rows.iter().filter(|(row, (version, _))| exists(row, *version));
        rows.filter_map(|(row, (_, value))| Some((row.clone(), (*value)?))).collect()
    }
}

/// Whether a feed is within the limit of its shards, apart from the turns that they have yet to make room for.
pub fn check_backlog(bytes: u64, limit_bytes: u64, shards: u64) -> Result<(), String> {
    let allowed = shards * (limit_bytes + BURST_BYTES);
    if bytes > allowed { Err(format!("it has {bytes} bytes, and {allowed} are allowed")) } else { Ok(()) }
}

/// The largest turns of all callers at once.
const BURST_BYTES: u64 = 24 << 10;

/// Only turns that fail write it.
pub const ROLLED_BACK: u64 = u64::MAX;
