//! The sources of the cookie.

use std::env;
use std::ffi::OsString;
use std::fmt;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Once;

use anyhow::{Context, Result, anyhow, bail};
use clusterluck::netkernel::input::{text, variable};
use clusterluck::netkernel::{Cookie, CookieError};
use clusterluck::user_cookie::{self, UserCookieError};
use tokio::io::AsyncReadExt;
use zeroize::Zeroizing;

use crate::args::Options;
use crate::output;
use crate::output_file::OutputFile;

/// A cookie and its source, so that an authentication error can name the source.
pub(crate) struct Found {
    pub(crate) cookie: Cookie,
    pub(crate) source: Source,
}

/// A cookie's source, in order of precedence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    Key,
    File(PathBuf),
    Environment,
    /// The user's own cookie, which the first `start` without a cookie creates.
    Own(PathBuf),
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key => formatter.write_str("the cookie of --key"),
            Self::File(path) | Self::Own(path) => write!(formatter, "the cookie in {}", path.display()),
            Self::Environment => write!(formatter, "the cookie of {VARIABLE}"),
        }
    }
}

/// The cookie to use: the first of `--key`, `--cookie-file`, `CLUSTERLUCK_COOKIE` and the user's own file.
///
/// An invalid cookie is an error. Falling back to the next source would use an unintended cookie.
pub(crate) fn find(options: &Options) -> Result<Found> {
    match given(options)? {
        Some(found) => Ok(found),
        None => {
            let path = own_path()?;
            match Cookie::read_file(&path) {
                Ok(cookie) => Ok(Found { cookie, source: Source::Own(path) }),
                Err(CookieError::Unreadable { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                    bail!(
                        "no cookie: give --cookie-file, set {VARIABLE}, or start a node without one, which creates {}",
                        path.display()
                    )
                }
                Err(error) => Err(explained(&path, &error)),
            }
        }
    }
}

/// The cookie in this file, or on standard input for `-`.
pub(crate) async fn read(path: &Path) -> Result<Cookie> {
    if path != Path::new("-") {
        return Cookie::read_file(path).map_err(|error| explained(path, &error));
    }
    // Reserve the full size, because a growing buffer leaves copies of itself in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(INPUT_BYTES_MAX as usize));
    let read = tokio::io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut bytes).await;
    read.context("cannot read the cookie on standard input")?;
    let text = text::decode(&bytes).context("standard input");
    let cookie =
        text.and_then(|text| text.parse().map_err(|error| anyhow!("standard input: {}", advised(&error))));
    if cookie.is_err() && bytes.len() as u64 == INPUT_BYTES_MAX {
        bail!(
            "standard input has no cookie within the limit of {INPUT_BYTES_MAX} bytes: give only the cookie"
        );
    }
    cookie
}

/// The cookie for starting a node. `None` means the user's own, which the node creates if necessary.
pub(crate) fn for_start(options: &Options) -> Result<Option<Found>> {
    given(options)
}

/// The path of the user's own cookie.
pub(crate) fn own_path() -> Result<PathBuf> {
    user_cookie::path().map_err(|error| own_cookie_error(&error))
}

/// Why the user's own cookie is unavailable.
pub(crate) fn own_cookie_error(error: &UserCookieError) -> anyhow::Error {
    match (error, user_cookie::path()) {
        (UserCookieError::Cookie(CookieError::Unwritable { source, .. }), Ok(path)) => anyhow!(
            "cannot create this user's cookie {} ({}): give --cookie-file or set {VARIABLE}",
            path.display(),
            reason(source)
        ),
        (UserCookieError::Cookie(error), Ok(path)) => explained(&path, error),
        _ => anyhow!(
            "this user has no home directory: give --cookie-file or set {VARIABLE}, or set HOME to a full path"
        ),
    }
}

/// Writes a new cookie to `path`, either random or derived from a passphrase file. It creates the directory, and never
/// overwrites a cookie.
pub(crate) fn write_new(path: &Path, passphrase_file: Option<&Path>) -> Result<()> {
    let cookie = match passphrase_file {
        None => Cookie::generate()?,
        Some(file) => {
            let cookie = Cookie::from_passphrase_file(file).with_context(|| {
                format!("cannot derive a cookie from the passphrase in {}", file.display())
            })?;
            // The file is small, or it would have been rejected.
            let text = fs::read(file).ok().and_then(|bytes| text::decode(&Zeroizing::new(bytes)).ok());
            if text.as_ref().is_some_and(|text| !text.trim().bytes().all(|byte| matches!(byte, b' '..=b'~')))
            {
                output::warn(
                    "the passphrase is not one line of ASCII: another editor may save it differently, which gives another cookie",
                );
            }
            if let Some(format) = text.and_then(|text| format_of(text.as_bytes())) {
                output::warn(&format!(
                    "{} looks like {format}, and all of its text is used as the passphrase: the cookie is only as secret as that file",
                    file.display()
                ));
            }
            cookie
        }
    };
    make_folder_of(path)?;
    let write = || {
        let output = OutputFile::new(path)?;
        writeln!(output.as_file(), "{}", &*cookie.reveal())?;
        output.finish()
    };
    write().map_err(|source| {
        explained(path, &CookieError::Unwritable { path: path.display().to_string(), source })
    })
}

/// The format of a file that is probably not meant as a passphrase.
fn format_of(text: &[u8]) -> Option<&'static str> {
    let is_json = text.trim_ascii_start().first().is_some_and(|first| b"{[\"".contains(first));
    let is_pem =
        text.split(|byte| *byte == b'\n').any(|line| line.trim_ascii_start().starts_with(b"-----BEGIN "));
    is_pem.then_some("PEM").or(is_json.then_some("JSON"))
}

fn given(options: &Options) -> Result<Option<Found>> {
    if let Some(key) = &options.key {
        WARNED.call_once(|| {
            output::warn(&format!(
                "other users can see --key in the process list; prefer --cookie-file or {VARIABLE}"
            ));
        });
        let cookie = key.0.parse().map_err(|error| anyhow!("--key: {}", advised(&error)))?;
        return Ok(Some(Found { cookie, source: Source::Key }));
    }
    if let Some(path) = &options.cookie_file {
        let cookie = Cookie::read_file(path).map_err(|error| explained(path, &error))?;
        return Ok(Some(Found { cookie, source: Source::File(path.clone()) }));
    }
    let Some(text) = env::var_os(VARIABLE) else { return Ok(None) };
    let text = OsString::into_string(text).map_err(|_| anyhow!("{VARIABLE}: {}", CookieError::Malformed))?;
    let text = Zeroizing::new(text);
    let text =
        variable::value(VARIABLE, text.as_ref()).map_err(|mistake| anyhow!("{VARIABLE}: {mistake}"))?;
    let cookie =
        text.unwrap_or_default().parse().map_err(|error| anyhow!("{VARIABLE}: {}", advised(&error)))?;
    Ok(Some(Found { cookie, source: Source::Environment }))
}

fn make_folder_of(path: &Path) -> Result<()> {
    let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) else { return Ok(()) };
    fs::create_dir_all(folder).with_context(|| format!("cannot create the directory {}", folder.display()))
}

/// The error, with the suggested fix.
fn explained(path: &Path, error: &CookieError) -> anyhow::Error {
    let shown = path.display();
    match error {
        CookieError::Unreadable { source, .. } if source.kind() == io::ErrorKind::NotFound => anyhow!(
            "there is no cookie file {shown}: check the path, or create one with `clusterluck cookie new {shown}`"
        ),
        CookieError::Unreadable { source, .. } if source.kind() == io::ErrorKind::InvalidData => {
            anyhow!("the cookie file {shown}: {}", CookieError::Malformed)
        }
        CookieError::Unreadable { source, .. } => anyhow!(
            "cannot read the cookie file {shown} ({}): run as its owner, or give another with --cookie-file",
            reason(source)
        ),
        CookieError::NotAFile { .. } => anyhow!("{error}: give the path of a cookie file"),
        CookieError::Unwritable { source, .. } if source.kind() == io::ErrorKind::AlreadyExists => {
            anyhow!(
                "{shown} exists, and a cookie in use is never overwritten: remove it, or give another path"
            )
        }
        CookieError::Unwritable { source, .. } => {
            anyhow!("cannot write the cookie file {shown} ({}): give another path", reason(source))
        }
        CookieError::Empty | CookieError::Malformed => anyhow!("the cookie file {shown}: {}", advised(error)),
        _ => anyhow!(advised(error)),
    }
}

fn advised(error: &CookieError) -> String {
    match error {
        CookieError::Empty => {
            format!("{error}, which would give everyone access; {}", CookieError::Malformed)
        }
        _ => error.to_string(),
    }
}

/// The system's message, without the error number.
pub(crate) fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    let end = text.find(" (os error").unwrap_or(text.len());
    text[..end].to_lowercase()
}

/// Larger than any cookie.
const INPUT_BYTES_MAX: u64 = 4_096;
/// Holds the cookie itself: 64 hexadecimal digits, as in a cookie file.
const VARIABLE: &str = "CLUSTERLUCK_COOKIE";
/// A session loads the cookie for each command, but warns only once.
static WARNED: Once = Once::new();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_or_a_document_is_not_taken_for_a_passphrase_unnoticed() {
        assert_eq!(format_of(b"subject=ash\n-----BEGIN CERTIFICATE-----\nMIIB"), Some("PEM"));
        assert_eq!(format_of(b" {\"passphrase\": \"correct horse battery staple\"}"), Some("JSON"));
        assert_eq!(format_of(b"correct horse battery staple"), None);
    }

    #[test]
    fn a_cookie_is_never_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep").join("cookie");
        write_new(&path, None).unwrap();
        let first = fs::read(&path).unwrap();
        assert!(write_new(&path, None).unwrap_err().to_string().contains("never overwritten"));
        assert_eq!(fs::read(&path).unwrap(), first);
    }

    #[cfg(unix)]
    #[tier::slow]
    #[test]
    fn a_passphrase_makes_one_cookie_everywhere_and_a_bad_one_none() {
        use std::os::unix::fs::PermissionsExt;
        let folder = tempfile::tempdir().unwrap();
        let (passphrase, cookies) =
            (folder.path().join("passphrase"), ["a", "b"].map(|of| folder.path().join(of)));
        let write = |text: &str| {
            fs::write(&passphrase, text).unwrap();
            fs::set_permissions(&passphrase, fs::Permissions::from_mode(0o600)).unwrap();
        };
        write("too short");
        let error = format!("{:#}", write_new(&cookies[0], Some(&passphrase)).unwrap_err());
        assert!(error.contains("a passphrase needs at least 20 characters"), "{error}");
        assert!(!error.contains("too short") && !cookies[0].exists());
        write("violet anchor pepper tundra mosaic velcro\n");
        for cookie in &cookies {
            write_new(cookie, Some(&passphrase)).unwrap();
        }
        let written = cookies.map(|cookie| fs::read(cookie).unwrap());
        assert_eq!((written[0].len(), &written[0]), (65, &written[1]));
    }

    #[test]
    fn an_empty_cookie_file_says_what_a_cookie_is() {
        assert!(advised(&CookieError::Empty).contains("64 hexadecimal digits"));
    }
}
