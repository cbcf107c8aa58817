//! Files and directories that several users share.

use std::path::Path;

use crate::error::FileError;
use crate::file_system::current;
use crate::files::{create_dir_all, discard, exists, sync_parent, write_and_sync};

/// Like [`write_new`](crate::write_new), for a file that the users who share the directory `model` can read.
///
/// | the mode of `model` | who shares it |
/// |---|---|
/// | lets all users write, as 0777 does | all users |
/// | sets its group apart, as 0770, 0750 and 2755 do | that group |
/// | any other, such as 0755 | nobody |
///
/// Root gives the file to the owner of `model`. Where the system refuses a change, the file stays private.
///
/// # Errors
///
/// As for [`write_new`](crate::write_new).
pub fn write_shared(path: &Path, bytes: &[u8], model: &Path) -> Result<(), FileError> {
    write_and_sync(path, bytes, Some(model))?;
    sync_parent(path).inspect_err(|_| discard(path))
}

/// Opens a directory to the users who [share](write_shared) `model`, as far as the system allows. The change is not synced.
pub fn share_dir(path: &Path, model: &Path) {
    current().share_dir(path, model);
}

/// Like [`create_dir_all`]. The new directories are [shared](write_shared) like the nearest existing one, unless that is
/// sticky, as `/tmp` is.
///
/// # Errors
///
/// As for [`create_dir_all`].
pub fn create_shared_dir_all(path: &Path) -> Result<(), FileError> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !exists(path);
    let missing = Vec::from_iter(path.ancestors().take_while(is_missing));
    let model = Path::new(".").join(path.ancestors().nth(missing.len()).unwrap_or(path));
    create_dir_all(path)?;
    if !current().is_sticky(&model) {
        for directory in missing {
            share_dir(directory, &model);
        }
    }
    Ok(())
}
