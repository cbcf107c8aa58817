//! The cookies that a node accepts during a rotation.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use netcore::{KeyName, KeyRingError};
use zeroize::Zeroizing;

use super::Cookie;
use super::secret_file::{self, FileError};

/// The cookies that a node accepts: up to four. It uses the first, the primary key, for outgoing connections.
///
/// An online rotation has three steps: [`add`](Self::add), [`prefer`](Self::prefer) and [`retire`](Self::retire). Complete each
/// on all nodes before the next. [`Kernel::set_keys`](crate::Kernel::set_keys) applies a step.
///
/// ```
/// use netkernel::{Cookie, KeyRing};
///
/// let (old, new) = (Cookie::generate()?, Cookie::generate()?);
/// let mut keys = KeyRing::new(old.clone());
/// keys.add(new.clone())?;
/// keys.prefer(new.name())?;
/// keys.retire(old.name())?;
/// assert!(keys.names().eq([new.name()]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct KeyRing {
    /// The primary first; never empty.
    cookies: Vec<Cookie>,
    /// The last that were retired, the latest last.
    retired: Vec<KeyName>,
}

impl KeyRing {
    /// The maximum number of cookies. Each costs one more decryption attempt for every handshake.
    pub const MAX: usize = netcore::internal::KEYS_MAX;

    /// The ring of a node that knows one cookie.
    #[must_use]
    pub fn new(cookie: Cookie) -> Self {
        Self { cookies: vec![cookie], retired: Vec::new() }
    }

    /// The names of the keys, starting with the primary key.
    pub fn names(&self) -> impl Iterator<Item = KeyName> {
        self.cookies.iter().map(Cookie::name)
    }

    pub(super) fn cookies(&self) -> &[Cookie] {
        &self.cookies
    }

    /// Adds an accepted cookie. Adding it twice has no effect.
    ///
    /// # Errors
    ///
    /// [`KeyRingError::Full`]
    pub fn add(&mut self, cookie: Cookie) -> Result<KeyName, KeyRingError> {
        let name = cookie.name();
        if self.place(name).is_none() {
            if self.cookies.len() == Self::MAX {
                return Err(KeyRingError::Full);
            }
            self.retired.retain(|retired| *retired != name);
            self.cookies.push(cookie);
        }
        Ok(name)
    }

    /// Makes a key the primary one.
    ///
    /// # Errors
    ///
    /// [`KeyRingError::Unknown`]
    pub fn prefer(&mut self, name: KeyName) -> Result<(), KeyRingError> {
        let place = self.place(name).ok_or(KeyRingError::Unknown { name })?;
        self.cookies[..=place].rotate_right(1);
        Ok(())
    }

    /// Stops accepting a key. Retiring an unknown key has no effect.
    ///
    /// # Errors
    ///
    /// [`KeyRingError::Primary`]
    pub fn retire(&mut self, name: KeyName) -> Result<(), KeyRingError> {
        match self.place(name) {
            Some(0) => return Err(KeyRingError::Primary { name }),
            Some(place) => drop(self.cookies.remove(place)),
            None => return Ok(()),
        }
        self.retired.push(name);
        let forgotten = self.retired.len().saturating_sub(RETIRED_MAX);
        self.retired.drain(..forgotten);
        Ok(())
    }

    /// Applies the cookie that a node was started with. A new cookie becomes the primary key, and replaces the last key if the
    /// ring is full. Returns `false` and ignores a retired cookie.
    pub fn start_with(&mut self, cookie: Cookie) -> bool {
        let name = cookie.name();
        if self.retired.contains(&name) {
            return false;
        }
        if self.place(name).is_none() {
            self.cookies.truncate(Self::MAX - 1);
            self.cookies.insert(0, cookie);
        }
        true
    }

    fn place(&self, name: KeyName) -> Option<usize> {
        self.names().position(|held| held == name)
    }

    /// Reads a file from [`write_file`](Self::write_file). Returns `None` if it does not exist.
    ///
    /// On Unix, a file that other users can read is rejected. Group read access is allowed, because container volumes often
    /// have it.
    ///
    /// # Errors
    ///
    /// [`KeyRingError::File`]
    pub fn read_file(path: impl AsRef<Path>) -> Result<Option<Self>, KeyRingError> {
        let path = path.as_ref();
        let unusable = |source| KeyRingError::File { path: path.to_owned(), source };
        let invalid = |reason: String| unusable(io::Error::new(io::ErrorKind::InvalidData, reason));
        match secret_file::read_own(path) {
            Ok(text) => Self::parse(&text).map(Some).ok_or_else(|| invalid("it is damaged".to_owned())),
            Err(FileError::Unreadable(error)) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(FileError::Unreadable(error)) => Err(unusable(error)),
            Err(FileError::NotAFile) => Err(invalid("it is not a regular file".to_owned())),
            Err(FileError::Shared(mode)) => Err(invalid(format!(
                "others can read it (mode {mode:04o}); run: chmod 600 {}",
                path.display()
            ))),
        }
    }

    /// Atomically replaces the file with this key ring. On Unix, only its owner can read it.
    ///
    /// # Errors
    ///
    /// [`KeyRingError::File`]; the file has the old key ring or the new one.
    pub fn write_file(&self, path: impl AsRef<Path>) -> Result<(), KeyRingError> {
        let path = path.as_ref();
        // Preallocate, because reallocation would leave copies of the secret.
        let mut text = Zeroizing::new(String::with_capacity(secret_file::FILE_BYTES_MAX));
        text.push_str(HEAD);
        for cookie in &self.cookies {
            text.extend(["\nkey ", &cookie.reveal()]);
        }
        for name in &self.retired {
            write!(text, "\nretired {name}").expect("a String takes all");
        }
        text.push('\n');
        secret_file::replace(path, &text)
            .map_err(|source| KeyRingError::File { path: path.to_owned(), source })
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        if lines.next() != Some(HEAD) {
            return None;
        }
        let mut ring = Self { cookies: Vec::with_capacity(Self::MAX), retired: Vec::new() };
        for line in lines {
            match line.split_once(' ')? {
                ("key", digits) => ring.cookies.push(digits.parse().ok()?),
                ("retired", name) => ring.retired.push(name.parse().ok()?),
                _ => return None,
            }
        }
        let is_ring = (1..=Self::MAX).contains(&ring.cookies.len()) && ring.retired.len() <= RETIRED_MAX;
        is_ring.then_some(ring)
    }
}

/// The first line of a file of keys, with the version of its format.
const HEAD: &str = "clusterluck keys 1";
/// The number of retired keys remembered: more than are rotated while a node is down.
const RETIRED_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn cookie(digit: u32) -> Cookie {
        format!("{digit:064x}").parse().unwrap()
    }

    fn ring(digits: &[u32]) -> KeyRing {
        let mut ring = KeyRing::new(cookie(digits[0]));
        for digit in &digits[1..] {
            ring.add(cookie(*digit)).unwrap();
        }
        ring
    }

    fn holds(ring: &KeyRing, digits: &[u32]) -> bool {
        ring.names().eq(digits.iter().map(|digit| cookie(*digit).name()))
    }

    #[test]
    fn a_name_is_eight_digits_that_are_no_part_of_the_cookie() {
        let cookie: Cookie = "5a".repeat(32).parse().unwrap();
        assert_eq!(cookie.name().to_string(), "15b834dc");
        assert_eq!(cookie.name().to_string().parse::<KeyName>().unwrap(), cookie.name());
        for text in ["", "5a5a5a5", "5a5a5a5a5", "+a5a5a5a", "zzzzzzzz", "é5a5a5a"] {
            assert!(text.parse::<KeyName>().is_err(), "{text}");
        }
    }

    #[test]
    fn each_step_may_be_repeated() {
        let mut ring = ring(&[1]);
        for _ in 0..2 {
            ring.add(cookie(2)).unwrap();
            assert!(holds(&ring, &[1, 2]));
        }
        for _ in 0..2 {
            ring.prefer(cookie(2).name()).unwrap();
            assert!(holds(&ring, &[2, 1]));
        }
        for _ in 0..2 {
            ring.retire(cookie(1).name()).unwrap();
            assert!(holds(&ring, &[2]));
        }
        assert!(matches!(ring.prefer(cookie(1).name()), Err(KeyRingError::Unknown { .. })));
        assert!(matches!(ring.retire(cookie(2).name()), Err(KeyRingError::Primary { .. })));
    }

    #[test]
    fn the_order_of_the_others_stays() {
        let mut ring = ring(&[1, 2, 3, 4]);
        assert!(matches!(ring.add(cookie(5)), Err(KeyRingError::Full)));
        ring.prefer(cookie(3).name()).unwrap();
        assert!(holds(&ring, &[3, 1, 2, 4]));
    }

    #[test]
    fn a_node_starts_under_a_new_cookie_and_not_under_a_retired_one() {
        let mut ring = ring(&[1, 2]);
        assert!(ring.start_with(cookie(2)) && holds(&ring, &[1, 2]), "the stored order holds");
        ring.retire(cookie(2).name()).unwrap();
        assert!(!ring.start_with(cookie(2)) && holds(&ring, &[1]));
        assert!(ring.start_with(cookie(3)) && holds(&ring, &[3, 1]));
        ring.add(cookie(2)).unwrap();
        assert!(ring.start_with(cookie(2)), "it was added again");
        ring.add(cookie(4)).unwrap();
        assert!(ring.start_with(cookie(5)) && holds(&ring, &[5, 3, 1, 2]));
    }

    #[test]
    fn a_ring_survives_its_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys");
        assert!(KeyRing::read_file(&path).unwrap().is_none());
        let mut ring = ring(&[1, 2, 3, 4]);
        ring.write_file(&path).unwrap();
        (0..20).for_each(|digit| {
            ring.retire(cookie(4).name()).unwrap();
            ring.retire(cookie(100 + digit).name()).unwrap();
            ring.add(cookie(101 + digit)).unwrap();
        });
        ring.write_file(&path).unwrap();
        let read = KeyRing::read_file(&path).unwrap().unwrap();
        assert!(read.names().eq(ring.names()));
        assert_eq!((read.retired.len(), &read.retired), (RETIRED_MAX, &ring.retired));
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "no draft is left");
    }

    #[test]
    fn a_damaged_file_is_refused_and_not_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys");
        ring(&[0x5a5a]).write_file(&path).unwrap();
        let whole = std::fs::read_to_string(&path).unwrap();
        let five = whole.clone() + &format!("{}\n", whole.lines().nth(1).unwrap()).repeat(4);
        for damaged in ["", HEAD, &whole[..whole.len() - 9], &whole[1..], &whole.replace("key", "kay"), &five]
        {
            std::fs::write(&path, damaged).unwrap();
            let error = KeyRing::read_file(&path).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("5a5a"), "{error}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn the_group_may_read_the_file_and_others_may_not() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys");
        ring(&[1]).write_file(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        for (mode, is_refused) in [(0o660, false), (0o604, true)] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(KeyRing::read_file(&path).is_err(), is_refused, "{mode:o}");
        }
    }
}
