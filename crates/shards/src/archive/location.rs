//! The text that names an archive. Almost any text is a valid path, so a near miss would back up to the node's own disk.
//!
//! No error repeats the text, because a mistaken URL may contain a secret.

use std::path::{Component, Path};
use std::str::FromStr;
use std::time::Duration;

use netkernel::input::variable;

use super::{Archive, ArchiveError, KEEP};

impl FromStr for Archive {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self, ArchiveError> {
        let archive = parse(text).map_err(|reason| ArchiveError::Setting { reason })?;
        archive.check()?;
        Ok(archive)
    }
}

fn parse(text: &str) -> Result<Archive, String> {
    let (location, options) = text.split_once('?').map_or((text, None), |(at, rest)| (at, Some(rest)));
    if text.starts_with(QUOTES) {
        return Err(SURROUNDED.to_owned());
    }
    // A node of release 0.1.4 with `keep=6M` must still start. Months are the reading that deletes nothing early.
    let period = |text: &str| netkernel::input::time::period(&text.replace('M', "months"));
    let keep = match options.map(|options| options.strip_prefix("keep=").map(period)) {
        None => KEEP,
        Some(Some(Ok(keep))) if keep >= KEEP_TYPED_MIN => keep,
        Some(_) => return Err("its only option is `keep`, of a minute or more: `?keep=7d`".to_owned()),
    };
    let archive = match location.split_once("://") {
        None => Archive::folder(location),
        Some(("s3", path)) => bucket(location, &bucket_path(path)?)?,
        Some(_) => return Err(FORMS.to_owned()),
    };
    Ok(archive.keep(keep))
}

#[cfg(feature = "s3")]
fn bucket(location: &str, path: &str) -> Result<Archive, String> {
    Ok(Archive::new(location, super::s3::Bucket::new(path, std::env::vars_os())?))
}

#[cfg(not(feature = "s3"))]
fn bucket(_location: &str, _path: &str) -> Result<Archive, String> {
    Err("this program is built without the feature `s3`".to_owned())
}

/// Release 0.1.4 has written to any prefix. One that begins with `./` is meant as it stands, as a folder is.
fn bucket_path(path: &str) -> Result<String, String> {
    if path.contains(['@', ':']) || path.split('/').next().is_some_and(is_endpoint) {
        return Err("credentials and endpoints belong in the `AWS_` variables".to_owned());
    }
    match path.split_once("/./") {
        Some((bucket, prefix)) if !bucket.contains('/') => Ok(format!("{bucket}/{prefix}")),
        _ => check_prefix(path).map(|()| path.to_owned()).map_err(|reason| format!("{reason}. {LITERAL}")),
    }
}

fn check_prefix(path: &str) -> Result<(), String> {
    if has_option(path) {
        return Err(MISPLACED_OPTION.to_owned());
    }
    if path.ends_with(QUOTES) {
        return Err(SURROUNDED.to_owned());
    }
    check_like_variable("PREFIX", path)
}

pub(super) fn check_folder(path: &Path) -> Result<(), String> {
    let text = path.to_string_lossy().replace(char::REPLACEMENT_CHARACTER, "_");
    let first = match path.components().next() {
        Some(Component::Normal(first)) => first.to_string_lossy().to_ascii_lowercase(),
        _ => String::new(),
    };
    if text.contains("://") {
        return Err("a URL is not a folder: parse it, as in `\"s3://bucket/prefix\".parse()`".to_owned());
    }
    if first.starts_with("s3:") {
        return Err(FORMS.to_owned());
    }
    if first.ends_with(':') {
        return Err(REMOTE.to_owned());
    }
    match suspicion(&text, &first) {
        Some(reason) if !storage::exists(path) => Err(reason.to_owned()),
        _ => check_like_variable("DIR", &text),
    }
}

/// Why a path is probably not meant as a new folder. `first` is the first component of a relative one, in lower case.
fn suspicion(text: &str, first: &str) -> Option<&'static str> {
    let server = text.strip_prefix("//").and_then(|rest| rest.split('/').next()).filter(|_| cfg!(unix));
    if has_option(text) {
        Some(MISPLACED_OPTION)
    } else if first == "s3" || is_endpoint(first) || first.starts_with("s3;") {
        Some("expected `s3://bucket/prefix`. For a folder of that name, begin with `./`")
    } else if first.contains(':') || server.is_some_and(|name| !storage::exists(&Path::new("/").join(name))) {
        Some(REMOTE)
    } else if variable::boolean(text).is_ok() || NOTHING.iter().any(|word| text.eq_ignore_ascii_case(word)) {
        Some("expected a folder or `s3://bucket/prefix`. For no archive, omit the setting")
    } else if [",/", ";/", " /"].iter().any(|separator| text.contains(separator)) {
        Some("it looks like a list, and a store has one archive")
    } else {
        None
    }
}

/// Finds what a shell would have removed or expanded. The end of a variable's name says whether it is a path.
fn check_like_variable(name: &str, text: &str) -> Result<(), String> {
    match variable::value(name, text.as_ref()).map_err(|mistake| mistake.to_string())? {
        Some(understood) if understood == text => Ok(()),
        Some(_) => Err(SURROUNDED.to_owned()),
        None => Err(FORMS.to_owned()),
    }
}

fn has_option(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace("%3f", "?");
    text.match_indices("keep=").any(|(at, _)| !text[..at].ends_with(char::is_alphanumeric))
}

fn is_endpoint(name: &str) -> bool {
    name.ends_with(".amazonaws.com") || name.ends_with(".r2.cloudflarestorage.com")
}

/// `keep=7m` may be meant as months, but seconds are surely a mistake.
const KEEP_TYPED_MIN: Duration = Duration::from_secs(60);
const QUOTES: [char; 2] = ['"', '\''];
/// What templates write for a missing value.
const NOTHING: [&str; 5] = ["none", "null", "nil", "undefined", "-"];
const FORMS: &str = "expected a folder or `s3://bucket/prefix`";
const REMOTE: &str =
    "expected a folder or `s3://bucket/prefix`. Mount the folder of another machine, and give its local path";
const LITERAL: &str = "If the archive already has that prefix, write `s3://bucket/./prefix`";
const SURROUNDED: &str = "it has quotes or white space around it: remove them";
const MISPLACED_OPTION: &str = "write `?keep=30d` after the location, or call `keep` after `Archive::folder`";

#[cfg(test)]
mod tests;
