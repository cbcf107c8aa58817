//! The parameters that decide what a request addresses. axum would replace bytes that are not UTF-8, and so address another key.

use axum::http::Uri;
use percent_encoding::percent_decode_str;

use crate::problem::{Cause, Problem};

/// The values of a parameter, in order. Other parameters may be meant for middleware, and are not checked.
pub(crate) fn all(uri: &Uri, name: &str) -> Result<Vec<String>, Problem> {
    let Some(query) = uri.query() else { return Ok(Vec::new()) };
    query
        .split('&')
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
        .filter(|(given, _)| percent_decode_str(given).eq(name.bytes()))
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
