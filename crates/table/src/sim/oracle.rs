//! Every write that was ever tried, and what must never be read.

use std::collections::BTreeSet;

use crate::key::Key;

/// A value, by the number of the write that made it.
pub(super) type ValueId = u32;

/// Something happened that must not, or did not happen that must.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {what}")]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// What happened.
    pub what: String,
}

/// A write and how far it has come.
#[derive(Debug, Clone)]
pub(super) struct Write {
    pub(super) key: Key,
    /// `None` for a removal.
    pub(super) value: Option<ValueId>,
    /// What it replaced. `None` for all that was acknowledged before it.
    pub(super) replaced: Option<BTreeSet<ValueId>>,
    pub(super) begun_us: u64,
    /// When the value expires at the earliest.
    pub(super) expires_us: Option<u64>,
    pub(super) outcome: Outcome,
    /// The holders of the row that the node knew of which carried it out.
    pub(super) era: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Under way, or it is not known whether it was done.
    Unsure,
    /// A majority has it on disk since then.
    Acknowledged { at_us: u64 },
    /// It was not done.
    Refused,
}

impl Write {
    fn is_acknowledged_before(&self, us: u64) -> bool {
        matches!(self.outcome, Outcome::Acknowledged { at_us } if at_us < us)
    }

    /// Whether it may have replaced the value of another write.
    fn may_replace(&self, other: &Self) -> bool {
        let replaces = |value| self.replaced.as_ref().is_none_or(|replaced| replaced.contains(&value));
        self.outcome != Outcome::Refused && self.value != other.value && other.value.is_some_and(replaces)
    }

    /// Whether it has replaced the value of another write for certain.
    fn has_replaced(&self, other: &Self) -> bool {
        match &self.replaced {
            Some(replaced) => other.value.is_some_and(|value| replaced.contains(&value)),
            None => {
                self.value != other.value
                    && self.era == other.era
                    && other.is_acknowledged_before(self.begun_us)
            }
        }
    }
}

/// Knows everything.
#[derive(Default)]
pub(super) struct Oracle {
    pub(super) writes: Vec<Write>,
    /// Whether reads have to be right also after other nodes have become holders.
    pub(super) is_strict: bool,
    /// Eras of partitions in which a node was no holder, and never heard of it. It cannot know that it has missed their writes.
    pub(super) leapt: BTreeSet<(u16, u64)>,
    /// The first violation.
    pub(super) found: Option<String>,
    /// Reads that lacked a write, or found a value again, while other nodes became holders.
    pub(super) stale: u64,
}

/// A majority read and what it has found.
pub(super) struct Read<'a> {
    pub(super) key: &'a Key,
    pub(super) values: &'a BTreeSet<ValueId>,
    pub(super) begun_us: u64,
    pub(super) now_us: u64,
    /// The holders that the node knew of. `None` for the last reads of all, which have to find everything.
    pub(super) era: Option<u64>,
}

impl Oracle {
    pub(super) fn violated(&mut self, what: String) {
        self.found.get_or_insert(what);
    }

    /// Whether another removal of a write's key may be done at fewer holders than a majority, and nothing was acknowledged since.
    pub(super) fn is_being_removed(&self, number: usize) -> bool {
        let this = &self.writes[number];
        let others = self.writes.iter().enumerate().rev();
        let others =
            others.filter(|(at, other)| *at != number && other.key == this.key).map(|(_, other)| other);
        others
            .take_while(|other| !other.is_acknowledged_before(this.begun_us))
            .any(|other| other.value.is_none() && other.outcome != Outcome::Refused)
    }

    pub(super) fn read(&mut self, read: &Read<'_>) {
        let writes: Vec<&Write> = self.writes.iter().filter(|write| write.key == *read.key).collect();
        let (mut wrong, mut is_stale) = (None, false);
        if let Some(value) =
            read.values.iter().find(|value| writes.iter().all(|write| write.value != Some(**value)))
        {
            wrong = Some(format!("{} has {value}, which nobody wrote", read.key));
        }
        for write in writes.iter().filter(|write| write.value.is_some()) {
            if let Some((what, era)) = read.judge(write, &writes) {
                // What is promised to readers holds while the holders stay. Without other trouble it also holds for a node that
                // has heard of the same change as the writer, or of a later one.
                let is_leapt = era.is_some_and(|era| self.leapt.contains(&(read.key.partition(), era)));
                let is_promised = read.era == era || (self.is_strict && read.era > era && !is_leapt);
                if is_promised || read.era.is_none() || era.is_none() {
                    wrong = Some(what);
                } else {
                    is_stale = true;
                }
            }
        }
        self.stale += u64::from(is_stale);
        if let Some(wrong) = wrong {
            self.violated(wrong);
        }
    }
}

impl Read<'_> {
    /// What is wrong about one written value, and in which era that was settled. `None` if it never may be so.
    fn judge(&self, write: &Write, writes: &[&Write]) -> Option<(String, Option<u64>)> {
        let Self { key, values, begun_us, now_us, .. } = self;
        let is_read = write.value.is_some_and(|value| values.contains(&value));
        let may_be_over = write.expires_us.is_some_and(|at_us| at_us <= *now_us);
        let is_over = write.expires_us.is_some_and(|at_us| at_us + EXPIRES_WITHIN_US < *begun_us);
        if is_read {
            if write.outcome == Outcome::Refused {
                return Some((format!("{key} has a value of a write that was refused: {write:?}"), None));
            }
            if is_over {
                return Some((format!("{key} has a value whose time is over: {write:?}"), None));
            }
            let has_replaced =
                |other: &&&Write| other.is_acknowledged_before(*begun_us) && other.has_replaced(write);
            let other = writes.iter().find(has_replaced)?;
            return Some((
                format!("{key} has the value of {write:?} again, replaced by {other:?}"),
                Some(other.era),
            ));
        }
        let may_be_replaced =
            || writes.iter().any(|other| other.begun_us < *now_us && other.may_replace(write));
        let is_lost = write.is_acknowledged_before(*begun_us) && !may_be_over && !may_be_replaced();
        is_lost.then(|| (format!("{key} has {values:?}, and lacks {write:?}"), Some(write.era)))
    }
}

/// The time that is left travels with a value, and the way takes time as well.
const EXPIRES_WITHIN_US: u64 = 2_000_000;
