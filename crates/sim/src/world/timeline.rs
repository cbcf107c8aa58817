//! The two records of a run: a timeline for people, and a trace for comparing two runs.

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Faults, notes, log lines and operations, in the order of execution.
#[derive(Debug, Default, Clone)]
pub(super) struct Timeline {
    pub(super) entries: Vec<Entry>,
    log_lines: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) at_ms: u64,
    /// When the fault or operation ended, if it has.
    pub(super) until_ms: Option<u64>,
    pub(super) machine: usize,
    pub(super) kind: Kind,
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    /// A fault. It lasts until it is closed.
    Fault,
    /// A start, a repair, or a change of members.
    Event,
    Note,
    Log,
    Operation {
        key: String,
        status: Status,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Status {
    Pending,
    Done,
    Failed,
}

/// The position of an entry in its timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryId(pub(super) usize);

impl Timeline {
    pub(super) fn push(&mut self, at_ms: u64, machine: usize, kind: Kind, text: String) -> EntryId {
        self.entries.push(Entry { at_ms, until_ms: None, machine, kind, text });
        EntryId(self.entries.len() - 1)
    }

    pub(super) fn log(&mut self, at_ms: u64, machine: usize, line: String) {
        self.log_lines += 1;
        if self.log_lines <= LOG_LINES_MAX {
            self.push(at_ms, machine, Kind::Log, line);
        } else if self.log_lines == LOG_LINES_MAX + 1 {
            self.push(at_ms, machine, Kind::Note, format!("log lines beyond {LOG_LINES_MAX} are not kept"));
        }
    }

    /// Ends a fault or an operation.
    pub(super) fn close(&mut self, id: EntryId, at_ms: u64) -> &mut Entry {
        let entry = &mut self.entries[id.0];
        entry.until_ms = Some(at_ms);
        entry
    }
}

/// Every send, disk write, note and operation, each with a digest of the whole run up to it.
///
/// Log lines are left out: they may show addresses in memory, or the real time.
#[derive(Debug, Default, Clone)]
pub(super) struct Trace {
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) at_ms: u64,
    pub(super) machine: usize,
    pub(super) action: &'static str,
    pub(super) digest: u64,
}

impl Trace {
    pub(super) fn push(&mut self, at_ms: u64, machine: usize, action: &'static str, content: impl Hash) {
        let digest = digest(self.digest(), (at_ms, machine, content));
        self.steps.push(Step { at_ms, machine, action, digest });
    }

    pub(super) fn digest(&self) -> u64 {
        self.steps.last().map_or(0, |step| step.digest)
    }

    /// The steps at which two traces part. A trace that has ended by then has none.
    pub(super) fn first_difference(&self, other: &Self) -> Option<[Option<Step>; 2]> {
        let same = self.steps.iter().zip(&other.steps).take_while(|(one, other)| one == other).count();
        let steps = [self, other].map(|trace| trace.steps.get(same).copied());
        steps.iter().any(Option::is_some).then_some(steps)
    }
}

/// Hashes `content` onto `seed`. Unlike the standard hasher, it is fast without optimisation.
pub(super) fn digest(seed: u64, content: impl Hash) -> u64 {
    struct Chain(u64);

    impl Hasher for Chain {
        fn write(&mut self, bytes: &[u8]) {
            self.0 = xxh3_64_with_seed(bytes, self.0);
        }

        fn finish(&self) -> u64 {
            self.0
        }
    }

    let mut chain = Chain(seed);
    content.hash(&mut chain);
    chain.finish()
}

const LOG_LINES_MAX: usize = 100_000;
