//! The user's own cookie, for nodes that are started without one.
//!
//! It is stored in the user's configuration directory, readable only by its owner. The first node that needs it creates
//! it, and the command line reads it too. One user's nodes and commands on one machine therefore need no configuration,
//! as with Erlang's `~/.erlang.cookie`. Other machines, and services without a home directory, need an explicit cookie.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use etcetera::BaseStrategy;
use netkernel::{Cookie, CookieError};
use thiserror::Error;

/// Why the user's own cookie is unavailable.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum UserCookieError {
    /// The user has no home directory.
    #[error("this user has no home directory for a cookie: configure a cookie, or set HOME to a full path")]
    NoHome,
    /// It cannot be read or created.
    #[error(transparent)]
    Cookie(#[from] CookieError),
}

/// The path of the user's own cookie, whether or not the file exists.
///
/// # Errors
///
/// [`UserCookieError::NoHome`]
pub fn path() -> Result<PathBuf, UserCookieError> {
    let folders = etcetera::choose_base_strategy().map_err(|_| UserCookieError::NoHome)?;
    let folder = folders.config_dir();
    // With quotes or a `~` in HOME, every working directory would get its own cookie.
    if folder.is_relative() && !folders.home_dir().is_dir() {
        return Err(UserCookieError::NoHome);
    }
    Ok(folder.join("clusterluck").join("cookie"))
}

/// Reads the user's own cookie, and creates it if necessary.
///
/// # Errors
///
/// [`UserCookieError`]; an existing cookie is unchanged.
pub fn read_or_make() -> Result<Cookie, UserCookieError> {
    Ok(read_or_make_at(&path()?)?)
}

fn read_or_make_at(path: &Path) -> Result<Cookie, CookieError> {
    if !path.exists() {
        make(path, |draft, path| fs::hard_link(draft, path))?;
    }
    Cookie::read_file(path)
}

/// Writes the cookie to a temporary file, and links it into place. Readers then never see a partial file. If two nodes
/// start at once, one creates the cookie and the other reads it.
///
/// `link` is [`fs::hard_link`]. FAT and many network and container file systems do not support it. There the cookie is
/// written in place. Still only one node writes it, but another may read it half written, and must then be restarted.
fn make(path: &Path, link: impl Fn(&Path, &Path) -> io::Result<()>) -> Result<(), CookieError> {
    let unwritable = |path: &Path| {
        let path = path.display().to_string();
        |source| CookieError::Unwritable { path, source }
    };
    if let Some(folder) = path.parent() {
        storage::create_dir_all(folder).map_err(|error| unwritable(path)(error.source))?;
    }
    // In containers every node is process 1, and a killed node may have left its temporary file.
    let number = getrandom::u64().map_err(|_| CookieError::Randomness)?;
    let draft = path.with_extension(format!("{number:016x}.draft"));
    let cookie = Cookie::generate()?;
    cookie.write_new_file(&draft)?;
    let linked = link(&draft, path);
    fs::remove_file(&draft).map_err(unwritable(&draft))?;
    let made = match linked {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => cookie.write_new_file(path),
        _ => Ok(()),
    };
    match made {
        Err(CookieError::Unwritable { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => {
            Ok(())
        }
        made => made,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_made_once() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep").join("cookie");
        read_or_make_at(&path).unwrap();
        let first = fs::read(&path).unwrap();
        read_or_make_at(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), first);
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "the draft is gone");
    }

    #[test]
    fn it_is_made_once_where_files_cannot_be_linked() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cookie");
        let refused = |_: &Path, _: &Path| Err(io::ErrorKind::PermissionDenied.into());
        make(&path, refused).unwrap();
        let first = fs::read(&path).unwrap();
        make(&path, refused).unwrap();
        assert_eq!((first.len(), fs::read(&path).unwrap()), (65, first));
        Cookie::read_file(&path).unwrap();
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "the drafts are gone");
    }

    #[test]
    fn the_draft_of_a_killed_container_is_in_nobodys_way() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cookie");
        fs::write(path.with_extension(format!("{}.draft", std::process::id())), "half").unwrap();
        read_or_make_at(&path).unwrap();
    }

    #[test]
    fn where_it_cannot_be_made_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().join("cookie");
        let Err(CookieError::Unwritable { path: named, .. }) = read_or_make_at(&path) else { panic!() };
        assert_eq!(named, path.display().to_string());
    }
}
