//! Setting a node's damaged files aside. They stay in their folder, with a suffix that no release opens.

use std::path::Path;

use storage::FileError;

use super::open::{LOG, STATE};

/// Records that the files are wrong although they pass their verification, so that no restart opens them. It blocks.
pub(crate) fn condemn(folder: &Path, reason: &str) -> Result<(), FileError> {
    storage::replace(&folder.join(CONDEMNED), reason.as_bytes())
}

/// A new state does not inherit the verdict on one that an operator has removed.
pub(super) fn clear_verdict(folder: &Path) -> Result<(), FileError> {
    let path = folder.join(CONDEMNED);
    if storage::exists(&path) && !storage::exists(&folder.join(STATE)) {
        storage::remove(&path)
    } else {
        Ok(())
    }
}

/// Renames the files of a store that is closed. They replace those of an earlier time. It blocks.
///
/// The state goes first and the log last, so a crash in between leaves a folder that still counts as damaged.
pub(crate) fn set_aside(folder: &Path) -> Result<(), FileError> {
    let mut names = storage::list(folder)?;
    if names.iter().any(|name| name == STATE) {
        // Sorted files have other names each time.
        let earlier = names.iter().filter(|name| name.strip_suffix(SUFFIX).is_some_and(sorted::is_own_file));
        storage::remove_files(&Vec::from_iter(earlier.map(|name| folder.join(name))))?;
    }
    names.retain(|name| {
        name.starts_with("state.") || name.starts_with("journal.") || sorted::is_own_file(name)
    });
    names.retain(|name| !name.ends_with(SUFFIX));
    names.sort_by_key(|name| (name != STATE, name == LOG));
    names
        .iter()
        .try_for_each(|name| storage::rename(&folder.join(name), &folder.join(format!("{name}{SUFFIX}"))))
}

/// Removes the files that were set aside, because their space is needed. It blocks.
pub(super) fn remove(folder: &Path) {
    // A disk that fails here fails its next commit too.
    for name in storage::list(folder).unwrap_or_default().iter().filter(|name| name.ends_with(SUFFIX)) {
        if storage::remove(&folder.join(name)).is_ok() {
            tracing::warn!(file = name.as_str(), "removed a damaged file of the durable store to free space");
        }
    }
}

pub(super) const CONDEMNED: &str = "state.condemned";
const SUFFIX: &str = ".damaged";
