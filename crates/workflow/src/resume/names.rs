//! The names that an operator types, and those that a question shows.

use std::collections::BTreeSet;

use crate::format::journal::Entry;
use crate::format::rewind::Resume;
use crate::replay::History;

impl Resume {
    /// Writes each `charge#3` with its scopes, unless that is the full name of an operation.
    pub(super) fn in_full(&self, history: &History) -> Self {
        let entries = || history.recorded().map(|(_, entry)| entry);
        let in_full = |typed: &String| {
            let short = numbered(typed).filter(|(name, _)| entries().all(|entry| entry.name != *name));
            let scoped =
                entries().filter(|entry| short.is_some_and(|short| short == (own_name(entry), entry.nth)));
            BTreeSet::from_iter(scoped.map(exact).chain([typed.clone()]))
        };
        let undone = self.undone.iter().flat_map(|(typed, reversed)| {
            in_full(typed).into_iter().map(move |compensation| (compensation, reversed.clone()))
        });
        Self {
            undone: undone.collect(),
            kept: self.kept.iter().flat_map(in_full).collect(),
            repeated: self.repeated.iter().flat_map(in_full).collect(),
            ..self.clone()
        }
    }

    pub(super) fn keeps(&self, entry: &Entry) -> bool {
        self.kept.iter().any(|typed| matches(entry, typed))
    }

    pub(super) fn repeats(&self, entry: &Entry) -> bool {
        self.repeated.iter().any(|typed| matches(entry, typed))
    }

    /// Whether the operator says that the function has not handled this failure.
    pub(super) fn blames(&self, entry: &Entry) -> bool {
        self.repeated.iter().filter_map(|typed| typed.strip_prefix(FAILED)).any(|typed| matches(entry, typed))
    }

    /// What the operator says that it has undone.
    pub(super) fn reversed_by(&self, entry: &Entry) -> impl Iterator<Item = &str> {
        self.undone.iter().filter(|(typed, _)| matches(entry, typed)).map(|(_, reversed)| reversed.as_str())
    }

    pub(super) fn is_compensation(&self, entry: &Entry) -> bool {
        self.reversed_by(entry).next().is_some()
    }
}

/// Whether `charge` or `charge#3` means this operation. The first matches in all scopes, and the second is [in full](Resume::in_full).
fn matches(entry: &Entry, typed: &str) -> bool {
    entry.name == typed
        || (entry.name.ends_with(typed) && own_name(entry) == typed)
        || numbered(typed) == Some((&entry.name, entry.nth))
}

/// `ask` and 2 for `ask#3`.
pub(super) fn numbered(typed: &str) -> Option<(&str, u64)> {
    let (name, number) = typed.rsplit_once('#')?;
    Some((name, number.parse::<u64>().ok()?.checked_sub(1)?))
}

/// What an operator types for this operation, and for no other.
pub(super) fn exact(entry: &Entry) -> String {
    format!("{}#{}", entry.name, entry.nth + 1)
}

/// Its name without its scopes. In a journal without paths, the end of the name is an abbreviation for the operator.
pub(super) fn own_name(entry: &Entry) -> &str {
    match entry.path() {
        Some(path) => path.name,
        None => entry.name.rsplit('/').next().unwrap_or_default(),
    }
}

pub(super) fn listed(names: &BTreeSet<&str>) -> String {
    let shown = Vec::from_iter(names.iter().take(LISTED_MAX).map(|name| format!("`{name}`"))).join(", ");
    match names.len() {
        0 => "its input".to_owned(),
        count if count > LISTED_MAX => format!("{shown} and {} more", count - LISTED_MAX),
        _ => shown,
    }
}

/// Before a name, it selects only the uses that have failed.
pub(super) const FAILED: &str = "failed:";
/// Before a name, it selects the signal and not the operation.
pub(super) const SIGNAL: &str = "signal:";
const LISTED_MAX: usize = 6;
