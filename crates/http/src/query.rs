//! The parameters of a request. axum would replace bytes that are not UTF-8, and so address another key.

use axum::http::Uri;
use netkernel::input::quote::shortened;
use percent_encoding::percent_decode_str;

use crate::problem::{Cause, Problem};

/// Rejects any other parameter. A misspelt filter would otherwise select everything.
pub(crate) fn check_known(uri: &Uri, known: &[&str]) -> Result<(), Problem> {
    let Some((name, _)) = pairs(uri).find(|(given, _)| !known.iter().any(|name| is_named(given, name)))
    else {
        return Ok(());
    };
    let known = if known.is_empty() { "none".to_owned() } else { format!("`{}`", known.join("`, `")) };
    let detail = format!("unknown parameter `{}`: this request takes {known}", shortened(name));
    Err(Problem::new(Cause::InvalidRequest, detail))
}

/// The values of a parameter, in order.
pub(crate) fn all(uri: &Uri, name: &str) -> Result<Vec<String>, Problem> {
    pairs(uri)
        .filter(|(given, _)| is_named(given, name))
        .map(|(_, value)| decode(&value.replace('+', " ")))
        .collect()
}

pub(crate) fn one(uri: &Uri, name: &str) -> Result<Option<String>, Problem> {
    let mut values = all(uri, name)?;
    if values.len() > 1 {
        return Err(Problem::new(Cause::InvalidRequest, format!("`{name}` is given twice")));
    }
    Ok(values.pop())
}

/// A proxy could read a stray `%` in another way, so it is an error.
pub(crate) fn decode(text: &str) -> Result<String, Problem> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match percent_decode_str(text).decode_utf8() {
        Ok(decoded) if text.split('%').skip(1).all(is_escape) => Ok(decoded.into_owned()),
        _ => Err(Problem::new(Cause::InvalidRequest, "the URL is not percent-encoded UTF-8")),
    }
}

/// The names and values, still encoded.
fn pairs(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn is_named(given: &str, name: &str) -> bool {
    percent_decode_str(given).eq(name.bytes())
}
