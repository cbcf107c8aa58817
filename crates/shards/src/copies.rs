//! Recognises a folder that was copied, such as a cold copy that is put back. A snapshot of its volume looks like the original.
//!
//! Each start creates an empty file whose name has the file's own [identity](storage::identity). In a copy the two differ. The file
//! is new at each start, so that also holds for a copy that overwrites the original in place.

use std::path::Path;

use storage::FileError;

/// Whether the folder is a copy. It stays one until it is [marked](mark), which any other folder is now. It blocks.
pub(crate) fn recognise(folder: &Path) -> bool {
    if storage::identity(folder).is_none() {
        return false;
    }
    let is_copied = |name: &String| {
        storage::identity(&folder.join(name)).is_some_and(|identity| *name != name_of(identity))
    };
    let is_copy = marks(folder).unwrap_or_default().iter().any(is_copied);
    if is_copy {
        tracing::info!("the files of the durable store are a copy of those that last ran here");
    } else {
        mark(folder);
    }
    is_copy
}

/// Makes the folder an original. A full disk must not fail the start, so an error is only logged. It blocks.
pub(crate) fn mark(folder: &Path) {
    let replace = || {
        let (old, draft) = (marks(folder)?, folder.join(DRAFT));
        storage::remove_files(std::slice::from_ref(&draft))?;
        storage::write_new(&draft, &[])?;
        let Some(name) = storage::identity(&draft).map(name_of) else { return storage::remove(&draft) };
        storage::rename(&draft, &folder.join(&name))?;
        storage::remove_files(&Vec::from_iter(
            old.iter().filter(|old| **old != name).map(|old| folder.join(old)),
        ))
    };
    if let Err(error) = replace() {
        tracing::warn!(
            error = error.to_string(),
            "cannot mark the folder of the durable store as the original"
        );
    }
}

fn marks(folder: &Path) -> Result<Vec<String>, FileError> {
    let mut names = storage::list(folder)?;
    names.retain(|name| name.starts_with(PREFIX));
    Ok(names)
}

fn name_of(identity: u128) -> String {
    format!("{PREFIX}{identity:x}")
}

const PREFIX: &str = "identity.";
const DRAFT: &str = "identity-draft";
