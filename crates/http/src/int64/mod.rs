//! 64-bit integers as strings, because JavaScript rounds numbers above 2^53 (RFC 7493, section 2.2).
//!
//! Only quotes are added to a text or removed from it, so every other byte stays. `shapes` finds their places, and `formats` describes them.

pub(crate) mod formats;
mod shapes;

use std::collections::BTreeSet;
use std::ops::Range;

use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use values::json::{TokenKind, tokens};

pub(crate) use self::shapes::Shapes;
use crate::endpoint::Answer;
use crate::problem::{Cause, Executed, Problem};
use crate::query;

/// How 64-bit integers are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Int64 {
    /// A string only if JavaScript would round it.
    Safe,
    Number,
    String,
}

/// Returns the offsets of the strings in a body that its type wants as integers, as [`values::json::quoted_integers`] does.
pub(crate) type Search = fn(&str) -> Vec<usize>;

impl Int64 {
    pub(crate) const PARAMETER: &str = "int64";

    pub(crate) fn requested(uri: &Uri) -> Result<Option<Self>, Problem> {
        let Some(name) = query::one(uri, Self::PARAMETER)? else { return Ok(None) };
        let form = [Self::Safe, Self::Number, Self::String].into_iter().find(|form| form.name() == name);
        form.map(Some)
            .ok_or_else(|| Problem::new(Cause::InvalidRequest, "`int64` is `safe`, `string` or `number`"))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Number => "number",
            Self::String => "string",
        }
    }
}

/// Reads a body. Quotes are removed only if its type rejects it, so a valid body keeps its meaning, and costs nothing.
pub(crate) fn read<T>(
    body: &str,
    shapes: &Shapes,
    search: Search,
    read: &dyn Fn(&str) -> Result<T, Problem>,
) -> Result<T, Problem> {
    let as_sent = read(body);
    if as_sent.is_ok() || !integers(body).any(|place| body[place].starts_with('"')) {
        return as_sent;
    }
    // The schema finds them all at once, also in tagged enums.
    let by_schema = unquoted(body, &shapes.in_request(body));
    let differs = by_schema != body;
    match read_by_type(by_schema, search, read) {
        // A field with its own `deserialize_with` may want a string, whatever its schema says.
        Err(problem) if differs => read_by_type(body.to_owned(), search, read)
            .map_err(|other| if other.code == Cause::TooLarge { problem } else { other }),
        result => result,
    }
}

/// Removes the quotes that the type asks for, until it accepts the text.
fn read_by_type<T>(
    mut json: String,
    search: Search,
    read: &dyn Fn(&str) -> Result<T, Problem>,
) -> Result<T, Problem> {
    // The report of a task may be larger than that.
    for _ in 0..(SEARCH_BYTES_MAX / json.len()).max(4) {
        let problem = match read(&json) {
            Ok(value) => return Ok(value),
            Err(problem) => problem,
        };
        let next = unquoted(&json, &search(&json).into_iter().collect());
        if next == json {
            return Err(problem);
        }
        json = next;
    }
    let advice = "too many integers in tagged, untagged or flattened parts are strings: send numbers, or derive `JsonSchema` for their type";
    Err(Problem::new(Cause::TooLarge, advice))
}

/// With spaces in place of the quotes at these offsets, so that errors still name the right column.
fn unquoted(json: &str, offsets: &BTreeSet<usize>) -> String {
    edited(json, |place| offsets.contains(&place.start).then(|| json[place].replace('"', " ")))
}

pub(crate) async fn quote_response(response: Response, int64: Int64, shapes: &Shapes) -> Answer {
    let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if int64 == Int64::Number || !media_type.is_some_and(|name| name.ends_with("json")) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    // It is in memory already.
    let bytes = axum::body::to_bytes(body, usize::MAX).await;
    let bytes = bytes.map_err(|error| Problem::internal(Executed::Maybe).logging(&error))?;
    let json = String::from_utf8(bytes.into()).expect("an endpoint writes its JSON as a `String`");
    let media_type = head.headers[CONTENT_TYPE].to_str().unwrap_or_default();
    let json = in_form(json, int64, |json| shapes.in_response(json, head.status.as_str(), media_type));
    Ok(Response::from_parts(head, json.into()))
}

/// `wide` returns the offsets of the integers that have 64 bits or more by their schema.
pub(crate) fn in_form(json: String, int64: Int64, wide: impl FnOnce(&str) -> BTreeSet<usize>) -> String {
    match int64 {
        Int64::String => quoted(&json, &wide(&json)),
        Int64::Safe if has_long_number(&json) => quoted(&json, &BTreeSet::new()),
        Int64::Safe | Int64::Number => json,
    }
}

/// Whether more than [`SAFE_DIGITS`] digits follow each other. Such a run covers one of the few bytes that are tested first.
fn has_long_number(json: &str) -> bool {
    let is_digit = |byte: &&u8| byte.is_ascii_digit();
    (0..json.len()).step_by(SAFE_DIGITS + 1).any(|at| {
        let (before, after) = json.as_bytes().split_at(at);
        let later = after.iter().take_while(is_digit).count();
        later > 0 && later + before.iter().rev().take_while(is_digit).count() > SAFE_DIGITS
    })
}

/// Quotes the integers at these offsets, and any other that JavaScript would round.
fn quoted(json: &str, described: &BTreeSet<usize>) -> String {
    edited(json, |place| {
        let is_described = described.contains(&place.start);
        let integer = &json[place];
        let is_safe = integer.parse::<i64>().is_ok_and(|number| number.unsigned_abs() <= SAFE_MAX);
        (!integer.starts_with('"') && (is_described || !is_safe)).then(|| format!("\"{integer}\""))
    })
}

/// Replaces some of the [`integers`].
fn edited(json: &str, replacement: impl Fn(Range<usize>) -> Option<String>) -> String {
    let mut edited = String::with_capacity(json.len());
    let mut copied = 0;
    for place in integers(json) {
        if let Some(replacement) = replacement(place.clone()) {
            edited.push_str(&json[copied..place.start]);
            edited.push_str(&replacement);
            copied = place.end;
        }
    }
    edited + &json[copied..]
}

/// The places of the values in well-formed JSON that are integers, with or without quotes.
fn integers(json: &str) -> impl Iterator<Item = Range<usize>> {
    let integers = tokens(json).filter(|token| token.kind != TokenKind::Key && is_integer(token.text));
    integers.map(|token| token.at..token.at + token.text.len())
}

/// With or without quotes.
fn is_integer(value: &str) -> bool {
    let integer = value.trim_matches('"');
    match integer.strip_prefix('-').unwrap_or(integer).as_bytes() {
        [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
        _ => integer == "0",
    }
}

/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const SAFE_MAX: u64 = (1 << 53) - 1;
/// Every integer with this many digits is below that.
const SAFE_DIGITS: usize = 15;
/// Each search reads the whole text. This costs what four of the largest bodies do.
const SEARCH_BYTES_MAX: usize = 4 << 20;
