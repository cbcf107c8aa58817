//! Secret files: short text with restricted permissions.

use std::io;
use std::path::Path;

use zeroize::Zeroizing;

use crate::input::text;

/// Why such a file is not used.
pub(super) enum FileError {
    Unreadable(io::Error),
    /// A folder, a pipe or a device.
    NotAFile,
    /// Too many can read it; its permission bits.
    Shared(u32),
}

/// Reads a user's file, up to a size that fits any secret.
pub(super) fn read(path: &Path) -> Result<Zeroizing<String>, FileError> {
    read_unless(path, is_shared)
}

/// The same of a file that this crate has written. Kubernetes lets the group of a volume read all files in it.
pub(super) fn read_own(path: &Path) -> Result<Zeroizing<String>, FileError> {
    read_unless(path, |_owner, mode| mode & 0o007 != 0)
}

fn read_unless(path: &Path, is_shared: fn(u32, u32) -> bool) -> Result<Zeroizing<String>, FileError> {
    let mut bytes = Zeroizing::new(vec![0; FILE_BYTES_MAX]);
    let read =
        storage::read_regular(path, &mut bytes).map_err(|error| FileError::Unreadable(error.source))?;
    let (len, permissions) = read.ok_or(FileError::NotAFile)?;
    if is_shared(permissions.owner, permissions.mode) {
        return Err(FileError::Shared(permissions.mode));
    }
    text::decode(&bytes[..len])
        .map_err(|error| FileError::Unreadable(io::Error::new(io::ErrorKind::InvalidData, error)))
}

/// Writes a new file that only its owner can read. Half a secret is not left behind.
pub(super) fn write_new(path: &Path, text: &str) -> io::Result<()> {
    storage::write_new(path, text.as_bytes()).map_err(|error| error.source)
}

/// Atomically replaces a file with one that only its owner can read. A crash leaves the old file or the new one.
pub(super) fn replace(path: &Path, text: &str) -> io::Result<()> {
    storage::replace(path, text.as_bytes()).map_err(|error| error.source)
}

/// PostgreSQL's rule for the key of a server. A user's file is for that user alone. The group of a file of root's may read
/// it: systemd and Kubernetes mount a secret so for the service that needs it.
fn is_shared(owner: u32, mode: u32) -> bool {
    let allowed = if owner == 0 { 0o740 } else { 0o700 };
    mode & 0o777 & !allowed != 0
}

/// More than any cookie, passphrase, ring of keys or private key takes.
pub(super) const FILE_BYTES_MAX: usize = 16 * 1_024;

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_a_file_of_roots_may_read_it() {
        for (owner, mode, shared) in [
            (1_000, 0o400, false),
            (1_000, 0o600, false),
            (1_000, 0o440, true),
            (1_000, 0o604, true),
            (0, 0o600, false),
            (0, 0o440, false),
            (0, 0o640, false),
            (0, 0o660, true),
            (0, 0o650, true),
            (0, 0o444, true),
        ] {
            assert_eq!(is_shared(owner, mode), shared, "owner {owner}, mode {mode:04o}");
        }
    }
}
