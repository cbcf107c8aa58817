//! The cluster's shared secret.

use std::fmt;
use std::io;
use std::path::Path;
use std::str::FromStr;

use netcore::KeyName;
use netcore::input::variable::trimmed;
use thiserror::Error;
use zeroize::Zeroizing;

use super::secret::Secret;
use super::secret_file::{self, FileError};

/// The secret all nodes of a cluster share. Its text form is 64 hexadecimal digits.
///
/// It proves that a peer belongs to the cluster, but not which member it is. It is never moved in memory, is zeroed on drop,
/// and never appears in `Debug` output, errors or logs.
///
/// ```
/// use netkernel::Cookie;
///
/// let cookie = Cookie::generate()?;
/// assert_eq!(format!("{cookie:?}"), "Cookie(..)");
/// # Ok::<(), netkernel::CookieError>(())
/// ```
#[derive(Clone)]
pub struct Cookie(Secret);

impl Cookie {
    /// Its length, in bytes.
    pub const BYTES: usize = 32;

    /// A fresh random cookie.
    ///
    /// # Errors
    ///
    /// Returns [`CookieError::Randomness`] if the operating system's random number generator fails.
    pub fn generate() -> Result<Self, CookieError> {
        let mut cookie = Self(Secret::zero());
        getrandom::fill(cookie.0.bytes_mut()).map_err(|_| CookieError::Randomness)?;
        Ok(cookie)
    }

    /// Reads a cookie file: 64 hexadecimal digits, white space around them ignored. It is UTF-8, or UTF-16 with a byte-order mark.
    ///
    /// On Unix, a file that other users can read is rejected. Group read access is allowed only if root owns the file, as with
    /// secrets that systemd and Kubernetes mount. On Windows, permissions are not checked.
    ///
    /// # Errors
    ///
    /// [`CookieError`]
    pub fn read_file(path: impl AsRef<Path>) -> Result<Self, CookieError> {
        let path = path.as_ref();
        let shown = || path.display().to_string();
        let text = secret_file::read(path).map_err(|error| match error {
            FileError::Unreadable(source) => CookieError::Unreadable { path: shown(), source },
            FileError::NotAFile => CookieError::NotAFile { path: shown() },
            FileError::Shared(mode) => CookieError::Shared { path: shown(), mode },
        })?;
        text.parse()
    }

    #[cfg(feature = "passphrase")]
    pub(super) fn from_secret(secret: Secret) -> Self {
        Self(secret)
    }

    /// Writes the cookie to a new file. On Unix, only its owner can read it.
    ///
    /// # Errors
    ///
    /// Returns [`CookieError::Unwritable`], also if the file exists. It never overwrites a cookie, or leaves a partial file.
    pub fn write_new_file(&self, path: impl AsRef<Path>) -> Result<(), CookieError> {
        let path = path.as_ref();
        let mut text = self.reveal().0;
        text.push('\n');
        secret_file::write_new(path, &text)
            .map_err(|source| CookieError::Unwritable { path: path.display().to_string(), source })
    }

    /// Returns the cookie's public name, which does not reveal it.
    #[must_use]
    pub fn name(&self) -> KeyName {
        let [a, b, c, d, ..] = blake3::derive_key("clusterluck netkernel v1 key name", self.0.bytes());
        KeyName::from_fingerprint(u32::from_be_bytes([a, b, c, d]))
    }

    /// Returns the cookie as 64 hexadecimal digits. Anyone with these digits has full access to the cluster.
    #[must_use]
    pub fn reveal(&self) -> Revealed {
        // With room for the end of a line.
        let mut text = Zeroizing::new(String::with_capacity(2 * Self::BYTES + 1));
        for byte in self.0.bytes() {
            for digit in [byte >> 4, byte & 0x0f] {
                text.push(char::from_digit(u32::from(digit), 16).expect("four bits are one digit"));
            }
        }
        Revealed(text)
    }

    pub(super) fn secret(&self) -> &[u8; Self::BYTES] {
        self.0.bytes()
    }
}

impl FromStr for Cookie {
    type Err = CookieError;

    /// Parses 64 hexadecimal digits, ignoring surrounding whitespace and a byte-order mark.
    fn from_str(text: &str) -> Result<Self, CookieError> {
        let digits = trimmed(text).as_bytes();
        if digits.is_empty() {
            return Err(CookieError::Empty);
        }
        let mut cookie = Self(Secret::zero());
        if digits.len() != 2 * Self::BYTES {
            return Err(CookieError::Malformed);
        }
        for (byte, &[high, low]) in cookie.0.bytes_mut().iter_mut().zip(digits.as_chunks().0) {
            let digit = |digit: u8| char::from(digit).to_digit(16).ok_or(CookieError::Malformed);
            *byte = u8::try_from(digit(high)? << 4 | digit(low)?).expect("two digits are one byte");
        }
        Ok(cookie)
    }
}

impl fmt::Debug for Cookie {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Cookie(..)")
    }
}

/// A cookie's digits. They are zeroed on drop, and hidden from `Debug`.
pub struct Revealed(Zeroizing<String>);

impl std::ops::Deref for Revealed {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Revealed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Revealed(..)")
    }
}

/// The reason why a cookie could not be loaded or created. Messages never contain any part of a cookie.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum CookieError {
    /// The cookie is empty.
    #[error("the cookie is empty")]
    Empty,
    /// Not 64 hexadecimal digits.
    #[error("a cookie is 64 hexadecimal digits; create one with `clusterluck cookie new`")]
    Malformed,
    /// The file cannot be read.
    #[error("cannot read the cookie file {path}")]
    Unreadable {
        /// The file.
        path: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The path is a directory, a pipe or a device.
    #[error("{path} is not a regular file, so it cannot hold a cookie")]
    NotAFile {
        /// The path.
        path: String,
    },
    /// Other users can read the file, or its group can and root does not own it.
    #[error(
        "the cookie file {path} can be read by others (mode {mode:04o}); run: chmod 600 {path}, or mount it with mode 0440"
    )]
    Shared {
        /// The file.
        path: String,
        /// Its permission bits.
        mode: u32,
    },
    /// The file cannot be written.
    #[error("cannot write the cookie file {path}")]
    Unwritable {
        /// The file.
        path: String,
        /// The operating system's error.
        source: io::Error,
    },
    /// The operating system's random number generator failed.
    #[error("the system's random number generator failed")]
    Randomness,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_survives_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cookie");
        let cookie = Cookie::generate().unwrap();
        cookie.write_new_file(&path).unwrap();
        assert_eq!(Cookie::read_file(&path).unwrap().secret(), cookie.secret());
        assert!(matches!(cookie.write_new_file(&path), Err(CookieError::Unwritable { .. })));
    }

    #[cfg(unix)]
    #[test]
    fn a_file_that_others_can_read_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cookie");
        Cookie::generate().unwrap().write_new_file(&path).unwrap();
        // The group's allowed access depends on the owner, and tests may run as root.
        for mode in [0o660, 0o604, 0o644, 0o666] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert!(matches!(Cookie::read_file(&path), Err(CookieError::Shared { .. })), "{mode:o}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn folders_and_devices_hold_no_cookie() {
        let folder = tempfile::tempdir().unwrap();
        for path in [folder.path(), Path::new("/dev/zero")] {
            assert!(
                matches!(Cookie::read_file(path), Err(CookieError::NotAFile { .. })),
                "{}",
                path.display()
            );
        }
    }

    #[test]
    fn a_cookie_may_begin_with_a_byte_order_mark() {
        let digits = "5a".repeat(Cookie::BYTES);
        let cookie: Cookie = format!("\u{feff}{digits}\r\n").parse().unwrap();
        assert_eq!(*cookie.reveal(), *digits);
        assert!(matches!("\u{feff}\n".parse::<Cookie>(), Err(CookieError::Empty)));
    }

    #[test]
    fn empty_and_malformed_cookies_are_refused_and_not_repeated() {
        assert!(matches!("".parse::<Cookie>(), Err(CookieError::Empty)));
        assert!(matches!(" \n".parse::<Cookie>(), Err(CookieError::Empty)));
        for text in ["secret", &"0".repeat(63), &"0".repeat(65), &"x".repeat(64), &"é".repeat(32)] {
            let error = text.parse::<Cookie>().unwrap_err();
            assert!(matches!(error, CookieError::Malformed));
            assert!(!format!("{error} {error:?}").contains(text));
        }
    }
}
