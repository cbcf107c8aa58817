//! 64-bit integers as strings, for clients that round numbers above 2^53 (RFC 7493, section 2.2).
//!
//! Only quotes are added to a text or removed from it, so every other byte stays. `shapes` finds their places, and `formats` describes them.

pub(crate) mod formats;
mod shapes;

use std::collections::BTreeSet;
use std::ops::Range;

use axum::http::Uri;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;

pub(crate) use self::shapes::Shapes;
use crate::endpoint::Answer;
use crate::problem::{Cause, Executed, Problem};
use crate::query;

/// How 64-bit integers are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Int64 {
    Number,
    String,
}

impl Int64 {
    pub(crate) const PARAMETER: &str = "int64";

    pub(crate) fn requested(uri: &Uri) -> Result<Option<Self>, Problem> {
        let Some(name) = query::one(uri, Self::PARAMETER)? else { return Ok(None) };
        let form = [Self::Number, Self::String].into_iter().find(|form| form.name() == name);
        form.map(Some).ok_or_else(|| Problem::new(Cause::InvalidRequest, "`int64` is `string` or `number`"))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Number => "number",
            Self::String => "string",
        }
    }
}

/// Reads a body. Quotes are removed only if its type rejects it, so a valid body keeps its meaning, and costs nothing.
pub(crate) fn read<T>(
    body: &str,
    shapes: &Shapes,
    read: &dyn Fn(&str) -> Result<T, Problem>,
) -> Result<T, Problem> {
    if let Ok(value) = read(body) {
        return Ok(value);
    }
    let described = shapes.in_request(body);
    // With spaces in their place, errors still name the right column.
    let unquoted =
        edited(body, |place| described.contains(&place.start).then(|| body[place].replace('"', " ")));
    match read_by_trials(unquoted, read) {
        // A field with its own `deserialize_with` may want a string, whatever its schema says.
        Err(problem) if problem.detail.contains("invalid type: integer") => {
            read_by_trials(body.to_owned(), read)
        }
        result => result,
    }
}

/// Where no schema describes a type, its errors name the strings that it wants as integers, one at a time.
fn read_by_trials<T>(mut json: String, read: &dyn Fn(&str) -> Result<T, Problem>) -> Result<T, Problem> {
    // The report of a task may be larger than that.
    let mut bytes_left = TRIAL_BYTES_MAX.max(4 * json.len());
    let mut trial = |json: &str| {
        bytes_left = bytes_left.checked_sub(json.len()).ok_or_else(|| {
            Problem::new(
                Cause::TooLarge,
                "too many integers are strings: send numbers, or derive `JsonSchema` for their type",
            )
        })?;
        Ok::<_, Problem>(read(json))
    };
    'reading: loop {
        let problem = match trial(&json)? {
            Ok(value) => return Ok(value),
            Err(problem) => problem,
        };
        let Some(wanted) = wanted_as_integer(&problem) else { return Err(problem) };
        let places = Vec::from_iter(integers(&json).filter(|place| json[place.clone()] == *wanted));
        for place in &places {
            // Among equal strings it is the one whose replacement the error names.
            let marked = || [&json[..place.start], MARKER, &json[place.end..]].concat();
            if places.len() == 1
                || trial(&marked())?.is_err_and(|other| wanted_as_integer(&other) == Some(MARKER))
            {
                json.replace_range(place.clone(), &wanted.replace('"', " "));
                continue 'reading;
            }
        }
        return Err(problem);
    }
}

/// The string, with its quotes, in serde's error for a 64-bit integer.
fn wanted_as_integer(problem: &Problem) -> Option<&str> {
    let (string, expected) = problem.detail.split_once(UNEXPECTED_STRING)?.1.split_once(", expected ")?;
    let name = expected.trim_start_matches("a nonzero ").split(' ').next()?;
    matches!(name, "u64" | "i64" | "usize" | "isize").then_some(string)
}

pub(crate) async fn quote_response(response: Response, shapes: &Shapes) -> Answer {
    let media_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let Some(media_type) = media_type.filter(|name| name.ends_with("json")).map(str::to_owned) else {
        return Ok(response);
    };
    let (head, body) = response.into_parts();
    // It is in memory already.
    let bytes = axum::body::to_bytes(body, usize::MAX).await;
    let bytes = bytes.map_err(|error| Problem::internal(Executed::Maybe).logging(&error))?;
    let json = String::from_utf8_lossy(&bytes);
    let json = quoted(&json, &shapes.in_response(&json, head.status.as_str(), &media_type));
    Ok(Response::from_parts(head, json.into()))
}

pub(crate) fn quote_event(json: &str, shapes: &Shapes) -> String {
    quoted(json, &shapes.in_event(json))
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
    tokens(json).filter(|place| {
        let integer = json[place.clone()].trim_matches('"');
        let is_integer = match integer.strip_prefix('-').unwrap_or(integer).as_bytes() {
            [b'1'..=b'9', rest @ ..] => rest.iter().all(u8::is_ascii_digit),
            _ => integer == "0",
        };
        is_integer && !json[place.end..].trim_ascii_start().starts_with(':')
    })
}

/// The places of its strings, numbers and words.
fn tokens(json: &str) -> impl Iterator<Item = Range<usize>> {
    let is_separator = |byte: &u8| b",:[]{} \t\r\n".contains(byte);
    let bytes = json.as_bytes();
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + bytes[end..].iter().position(|byte| !is_separator(byte))?;
        end = start + 1;
        if bytes[start] == b'"' {
            while *bytes.get(end)? != b'"' {
                end += if bytes[end] == b'\\' { 2 } else { 1 };
            }
            end += 1;
        } else {
            end += bytes[end..].iter().take_while(|byte| !is_separator(byte)).count();
        }
        Some(start..end)
    })
}

/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const SAFE_MAX: u64 = (1 << 53) - 1;
const UNEXPECTED_STRING: &str = "invalid type: string ";
const MARKER: &str = r#""?""#;
/// Each trial reads the whole text. This allows a list of 400 ids, and costs what four of the largest bodies do.
const TRIAL_BYTES_MAX: usize = 4 << 20;
