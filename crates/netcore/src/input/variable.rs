//! The values of environment variables.
//!
//! A shell removes quotes and comments, and expands `~` and `$NAME`. Docker's `--env-file`, systemd, Kubernetes and `cmd.exe`
//! each leave some of them in the value. What has only one meaning is understood, and the rest is rejected.
//!
//! An error never contains the value, which may be a secret.

use std::ffi::OsStr;
use std::path::{Component, Path};

use thiserror::Error;

use super::BYTE_ORDER_MARK;

/// Why a value is rejected. The caller adds the variable's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Mistake {
    #[error("it is not UTF-8")]
    NotText,
    #[error("it has a stray quote: write the value without quotes")]
    StrayQuote,
    #[error(
        "it is in quotes: remove them. If the cluster already has this name with its quotes, unset the variable and give \
         the name as an argument"
    )]
    QuotedName,
    #[error("it has a line break")]
    LineBreak,
    #[error("it has a comment: move that to its own line, or put the value in quotes if `#` is part of it")]
    Comment,
    #[error("it refers to a variable or a template that was not expanded: write the value itself")]
    Unexpanded,
    #[error("it begins with `~`, which only a shell expands: write the full path")]
    Tilde,
    #[error(
        "it is in quotes, and an earlier start took them for part of the path: move the contents of that path, which is \
         in the working directory, to the intended one, and remove the quotes"
    )]
    Misplaced,
    #[error("it looks like a cookie, not a path: a cookie belongs in CLUSTERLUCK_COOKIE")]
    CookieAsPath,
    #[error(
        "it is not a list: separate the items with commas, without brackets. If it is one `key=value`, put the value \
         in quotes"
    )]
    NotList,
    #[error(
        "it is a relative path that does not exist, and its first component has unusual or invisible characters: write \
         the full path, or begin it with `./`"
    )]
    UnusualPath,
}

/// The value of the variable `name`, without surrounding white space and quotes. `None` if that is empty, because a manifest
/// cannot always omit a variable.
///
/// # Errors
///
/// [`Mistake`]
pub fn value<'a>(name: &str, raw: &'a OsStr) -> Result<Option<&'a str>, Mistake> {
    let raw = raw.to_str().ok_or(Mistake::NotText)?;
    let kind = Kind::of(name);
    let (text, is_quoted) = unquoted(raw, kind)?;
    match kind {
        Kind::Path if is_quoted && Path::new(trimmed(raw)).exists() => return Err(Mistake::Misplaced),
        Kind::Path => check_path(name, text, is_quoted)?,
        Kind::Name | Kind::Other => check(text, is_quoted)?,
    }
    Ok(Some(text).filter(|text| !text.is_empty()))
}

/// Like [`value`], for a path that need not be UTF-8.
///
/// # Errors
///
/// [`Mistake`]
pub fn os_value<'a>(name: &str, raw: &'a OsStr) -> Result<Option<&'a OsStr>, Mistake> {
    if raw.to_str().is_some() || Kind::of(name) != Kind::Path {
        return Ok(value(name, raw)?.map(OsStr::new));
    }
    let lossy = raw.to_string_lossy();
    match value(name, OsStr::new(&*lossy)) {
        Ok(text) if text == Some(&*lossy) => Ok(Some(raw)),
        Ok(_) => Err(Mistake::NotText),
        Err(Mistake::UnusualPath) if Path::new(raw).exists() => Ok(Some(raw)),
        Err(mistake) => Err(mistake),
    }
}

/// The items of a list, without the empty ones. Quotes may surround the list, an item, or the value of an item `key=value`.
///
/// # Errors
///
/// [`Mistake`]
pub fn list(name: &str, raw: &OsStr) -> Result<Vec<String>, Mistake> {
    let (raw, kind) = (raw.to_str().ok_or(Mistake::NotText)?, Kind::of(name));
    let (text, is_quoted) = unquoted(raw, kind).unwrap_or((trimmed(raw), false));
    let words: Vec<&str> = text.split([' ', '\t', ';']).filter(|word| !word.is_empty()).collect();
    // `note=two words` and `dsn=host=db port=5432` are one item each, and `a=1 b=2` is not.
    let has_other_separator =
        words.len() > 1 && (!text.contains('=') || words.iter().all(|word| is_plain_pair(word)));
    let item = |item| {
        let (item, is_item_quoted) = unquoted(item, kind)?;
        let pair = item.split_once('=').and_then(|(key, value)| Some((key, between_quotes(value)?)));
        check(item, is_quoted || is_item_quoted || pair.is_some())?;
        Ok(pair.map_or_else(|| item.to_owned(), |(key, value)| format!("{key}={value}")))
    };
    if text.starts_with('[') && text.ends_with(']') {
        return Err(Mistake::NotList);
    }
    let mut items = text.split(',').map(item).collect::<Result<Vec<_>, _>>()?;
    if items.len() == 1 && has_other_separator {
        return Err(Mistake::NotList);
    }
    items.retain(|item| !item.is_empty());
    Ok(items)
}

/// Parses a boolean.
///
/// # Errors
///
/// The text lists valid words.
pub fn boolean(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" | "y" | "yes" | "on" | "enable" | "enabled" => Ok(true),
        "0" | "f" | "false" | "n" | "no" | "off" | "disable" | "disabled" => Ok(false),
        _ => Err("expected true or false, yes or no, on or off, 1 or 0".to_owned()),
    }
}

/// A text without the white space and byte-order marks around it.
#[must_use]
pub fn trimmed(text: &str) -> &str {
    text.trim_matches(|letter: char| letter.is_whitespace() || letter == BYTE_ORDER_MARK)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Path,
    /// It identifies a node, a ring or a zone. Earlier releases kept its quotes, so removing them would split that during an upgrade.
    Name,
    Other,
}

impl Kind {
    fn of(name: &str) -> Self {
        match name.rsplit('_').next() {
            Some("DIR" | "FILE" | "TLS" | "HTML") => Self::Path,
            Some("ID" | "RING" | "ZONE" | "DURABLE" | "LOCKS") => Self::Name,
            _ => Self::Other,
        }
    }
}

/// The text within any white space and quotes, and whether it had quotes.
fn unquoted(raw: &str, kind: Kind) -> Result<(&str, bool), Mistake> {
    let raw = trimmed(raw);
    let (text, is_quoted) = between_quotes(raw).map_or((raw, false), |text| (trimmed(text), true));
    let is_unpaired = |quote| text.ends_with(quote) && text.matches(quote).count() % 2 == 1;
    if text.trim_start_matches('\\').starts_with(QUOTES.map(|(open, _)| open)) {
        Err(if comment_at(text).is_some() { Mistake::Comment } else { Mistake::StrayQuote })
    } else if kind != Kind::Other && (is_unpaired('"') || is_unpaired('\'')) && !Path::new(text).exists() {
        Err(Mistake::StrayQuote)
    } else if kind == Kind::Name && is_quoted && !text.is_empty() {
        Err(Mistake::QuotedName)
    } else {
        Ok((text, is_quoted))
    }
}

fn between_quotes(text: &str) -> Option<&str> {
    let within =
        |(open, close)| text.strip_prefix(open)?.strip_suffix(close).filter(|text| !text.contains(close));
    QUOTES.into_iter().find_map(within)
}

fn check(text: &str, is_quoted: bool) -> Result<(), Mistake> {
    leftovers(text, is_quoted).next().map_or(Ok(()), |(_, mistake)| Err(mistake))
}

/// A file name may contain any character. So a leftover is accepted in a directory or file that exists, unless the path begins with it.
fn check_path(name: &str, path: &str, is_quoted: bool) -> Result<(), Mistake> {
    if path == "~" || (path.starts_with('~') && path.contains(['/', '\\'])) {
        return Err(Mistake::Tilde);
    }
    let is_cookie = path.len() == 64 && path.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_cookie && name.ends_with("COOKIE_FILE") && !Path::new(path).exists() {
        return Err(Mistake::CookieAsPath);
    }
    let is_meant = |at: usize| {
        let end = path[at..].find(std::path::is_separator).map_or(path.len(), |len| at + len);
        at > 0 && Path::new(&path[..end]).exists()
    };
    if let Some((_, mistake)) = leftovers(path, is_quoted).find(|(at, _)| !is_meant(*at)) {
        return Err(mistake);
    }
    // Whatever precedes an absolute path makes it relative, and no list of such leftovers is complete.
    match Path::new(path).components().next() {
        Some(Component::Normal(first))
            if !is_plain(&first.to_string_lossy()) && !Path::new(path).exists() =>
        {
            Err(Mistake::UnusualPath)
        }
        _ => Ok(()),
    }
}

fn is_plain_pair(word: &str) -> bool {
    word.starts_with(char::is_alphanumeric)
        && word.split_once('=').is_some_and(|(key, value)| is_plain(key) && is_plain(value))
}

fn is_plain(text: &str) -> bool {
    text.chars().all(|letter| letter.is_alphanumeric() || " ._-+@".contains(letter))
}

/// What a shell would have removed or replaced, and where.
fn leftovers(text: &str, is_quoted: bool) -> impl Iterator<Item = (usize, Mistake)> {
    let line_break = text.find(['\n', '\r']).map(|at| (at, Mistake::LineBreak));
    let comment = comment_at(text).filter(|_| !is_quoted).map(|at| (at, Mistake::Comment));
    let references =
        text.match_indices(['$', '%', '{']).filter(|(at, _)| is_reference(&text[..*at], &text[*at..]));
    line_break.into_iter().chain(comment).chain(references.map(|(at, _)| (at, Mistake::Unexpanded)))
}

/// `a#b` and `rack #2` have no comment.
fn comment_at(text: &str) -> Option<usize> {
    text.match_indices('#').map(|(at, _)| at).find(|at| {
        let begins_word = *at == 0 || text[..*at].ends_with(char::is_whitespace);
        begins_word && !text[at + 1..].starts_with(|next: char| next.is_ascii_digit())
    })
}

/// Whether `rest` begins with `$NAME`, `${NAME}`, `$(NAME)`, `%NAME%` or `{{ name }}`. `$5`, `a$b` and `%C3%A9` are ordinary text.
fn is_reference(before: &str, rest: &str) -> bool {
    match rest.as_bytes() {
        [b'$', b'{' | b'(' | b'_' | b'A'..=b'Z', ..] => true,
        [b'$', b'a'..=b'z', ..] => !before.ends_with(char::is_alphanumeric),
        [b'{', b'{', ..] => rest.contains("}}"),
        [b'%', ..] => rest[1..].split_once('%').is_some_and(|(name, _)| {
            let is_escape = name.bytes().take(2).all(|byte| byte.is_ascii_hexdigit())
                && name.bytes().skip(2).all(|byte| !byte.is_ascii_uppercase());
            !is_escape
                && name.starts_with(|first: char| first.is_ascii_alphabetic())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        }),
        _ => false,
    }
}

/// Word processors and chat programs replace the straight ones.
const QUOTES: [(char, char); 4] =
    [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

#[cfg(test)]
mod tests {
    use super::*;

    fn read<'a>(name: &str, raw: &'a str) -> Result<Option<&'a str>, Mistake> {
        value(name, OsStr::new(raw))
    }

    #[test]
    fn white_space_and_quotes_around_a_value_are_removed() {
        for name in ["CLUSTERLUCK_DATA_DIR", "CLUSTERLUCK_HOSTNAME"] {
            for raw in
                [" /a b\r", "\u{feff}/a b\r\n", "\"/a b\"\r", "'/a b'", "\u{201c}/a b\u{201d}", "\" /a b \""]
            {
                assert_eq!(read(name, raw), Ok(Some("/a b")), "{raw:?}");
            }
            assert_eq!(read(name, "\"/a # b\""), Ok(Some("/a # b")));
        }
        for raw in ["", " \r", "\"\"", "' '"] {
            assert_eq!(read("CLUSTERLUCK_RING", raw), Ok(None), "{raw:?}");
        }
    }

    #[test]
    fn unusual_values_are_kept() {
        for raw in [
            "/a#b",
            "rack #2",
            "a$b",
            "$5",
            "share$",
            "o'brien",
            "a~b",
            "~a",
            "50%",
            "%C3%A9t%C3%A9",
            "C:\\a",
            "{a}",
        ] {
            for name in ["CLUSTERLUCK_ID", "CLUSTERLUCK_ZONE"] {
                assert_eq!(read(name, raw), Ok(Some(raw)), "{name}");
            }
            let path = format!("./{raw}");
            assert_eq!(read("CLUSTERLUCK_DATA_DIR", &path), Ok(Some(&*path)));
        }
    }

    #[test]
    fn a_new_relative_path_must_begin_with_a_plain_name() {
        for raw in [
            "`pwd`/data",
            "<no value>",
            "file:///vol",
            "=/vol",
            "\u{201e}/vol\u{201c}",
            "\u{200b}/vol",
            "~nobody",
        ] {
            assert_eq!(read("CLUSTERLUCK_DATA_DIR", raw), Err(Mistake::UnusualPath), "{raw:?}");
        }
        for raw in ["data", "../=", "donn\u{e9}es 2/a=b", ".a_b-c+d@e", "/=", "./<no value>"] {
            assert_eq!(read("CLUSTERLUCK_DATA_DIR", raw), Ok(Some(raw)));
        }
    }

    #[test]
    fn what_a_shell_would_have_changed_is_rejected() {
        use Mistake::*;
        for (mistake, values) in [
            (
                StrayQuote,
                &["\"/a", "/a\"", "'/a\"", "\"\"/a\"\"", "'\"/a\"'", "\\\"/a\\\"", "\"/a\"/b", "\""][..],
            ),
            (Comment, &["/a # b", "/a\t#b", "# set it", "\"/a\" # b"]),
            (
                Unexpanded,
                &[
                    "$HOME/a",
                    "/a/${B}",
                    "/a-$(B)",
                    "a$B",
                    "/$b",
                    "'$A'",
                    "%APPDATA%\\a",
                    "%Temp%",
                    "{{ .a }}",
                ],
            ),
            (LineBreak, &["/a\nB=c"]),
        ] {
            for raw in values {
                assert_eq!(read("CLUSTERLUCK_DATA_DIR", raw), Err(mistake), "{raw:?}");
                assert_eq!(read("CLUSTERLUCK_ID", raw).map_err(drop), Err(()), "{raw:?}");
            }
        }
        for raw in ["~", "~/a", "\"~/a\"", "~ada/a"] {
            assert_eq!(read("CLUSTERLUCK_TLS", raw), Err(Tilde), "{raw:?}");
        }
        for name in ["CLUSTERLUCK_RING", "CLUSTERLUCK_ZONE"] {
            assert_eq!(read(name, "\"a\""), Err(QuotedName), "{name}");
        }
        assert_eq!(read("CLUSTERLUCK_COOKIE_FILE", &"a".repeat(64)), Err(CookieAsPath));
    }

    #[test]
    fn a_directory_that_exists_may_have_any_name() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["$RECYCLE", "disk # two"] {
            let path = folder.path().join(name).join("data");
            assert!(value("CLUSTERLUCK_DATA_DIR", path.as_os_str()).is_err());
            std::fs::create_dir(folder.path().join(name)).unwrap();
            assert_eq!(value("CLUSTERLUCK_DATA_DIR", path.as_os_str()), Ok(path.to_str()));
        }
    }

    #[cfg(unix)]
    #[test]
    fn only_a_plain_path_need_not_be_text() {
        use std::os::unix::ffi::OsStrExt;
        let [plain, quoted] = [&b"/caf\xe9"[..], b"\"/caf\xe9\""].map(OsStr::from_bytes);
        assert_eq!(os_value("CLUSTERLUCK_DATA_DIR", plain), Ok(Some(plain)));
        assert_eq!(os_value("CLUSTERLUCK_DATA_DIR", quoted), Err(Mistake::NotText));
        assert_eq!(os_value("CLUSTERLUCK_ZONE", plain), Err(Mistake::NotText));
    }

    #[test]
    fn quotes_may_surround_a_list_or_its_parts() {
        let tags = |raw| list("CLUSTERLUCK_TAGS", OsStr::new(raw));
        for raw in
            ["a=1,b=x y", " a=1,\n b=x y,\r", "\"a=1, b=x y\"", "\"a=1\", \"b=x y\"", "a='1',b=\"x y\""]
        {
            assert_eq!(tags(raw).unwrap(), ["a=1", "b=x y"], "{raw:?}");
        }
        assert_eq!(tags("a='1 b=2'").unwrap(), ["a=1 b=2"]);
        for raw in [
            "dsn=host=db port=5432",
            "type=text/html;charset=utf-8",
            "run=make --jobs=2",
            "note=two words",
            "json={\"a\":\"b\"}",
            "size=27\"",
            "[::1]:7022",
        ] {
            assert_eq!(tags(raw).unwrap(), [raw]);
        }
        for raw in ["a=1 b=2", "a;b", "[a,b]", "[\"a\"]", "\"a,b", "a=1 # b, c", "a=$B"] {
            assert!(tags(raw).is_err(), "{raw:?}");
        }
        for raw in ["\"a,b,c\"", "\"a\",\"b\",\"c\"", "a b c"] {
            assert!(list("CLUSTERLUCK_LOCKS", OsStr::new(raw)).is_err(), "{raw:?}");
        }
    }

    #[test]
    fn no_unknown_word_is_a_boolean() {
        assert_eq!(
            ["True", "ON", "1", "No", "disabled"].map(boolean),
            [true, true, true, false, false].map(Ok)
        );
        for word in ["flase", "never", "none", "null", "2"] {
            assert!(boolean(word).is_err(), "{word}");
        }
    }
}
