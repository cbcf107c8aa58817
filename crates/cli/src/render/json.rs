//! The JSON documents, in the shapes of the node.js library. Each command declares its own data with [`document`].

use std::fmt::Write as _;
use std::iter;

use clusterluck::control::NodeInfo;
use serde::Serialize;
use serde_json::{Value, json};
use unicode_width::UnicodeWidthStr;

use crate::render::text::is_bidi_control;

/// Declares the structs of a command's JSON output. Their fields and comments are also the source of its schema.
///
/// With arguments after its name, a struct gets a constructor `new` that takes them. A field is then `= expression`, or else
/// a clone of the first argument's field of that name. `as [values]` lists a field's possible values for the schema.
macro_rules! document {
    ($($(#[$meta:meta])* struct $name:ident $(($($arguments:tt)+))? { $($fields:tt)+ })+) => {
        $(document! { @one $(#[$meta])* $name $(($($arguments)+))? { $($fields)+ } })+
    };
    (
        @one $(#[$meta:meta])* $name:ident($source:ident: $of:ty $(, $argument:ident: $kind:ty)*) {
            $($(#[$about:meta])* $field:ident: $type:ty $(as [$($possible:expr),+])? $(= $value:expr)?),+ $(,)?
        }
    ) => {
        document! { @one $(#[$meta])* $name { $($(#[$about])* $field: $type $(as [$($possible),+])?,)+ } }

        impl $name {
            pub(crate) fn new($source: $of $(, $argument: $kind)*) -> Self {
                Self { $($field: document!(@value $($value,)? Clone::clone(&$source.$field))),+ }
            }
        }
    };
    (
        @one $(#[$meta:meta])* $name:ident {
            $($(#[$about:meta])* $field:ident: $type:ty $(as [$($possible:expr),+])?),+ $(,)?
        }
    ) => {
        #[derive(serde::Serialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        $(#[$meta])*
        pub(crate) struct $name {
            $(
                $(#[$about])*
                $(#[cfg_attr(test, schemars(extend("enum" = [$($possible),+])))])?
                pub(crate) $field: $type,
            )+
        }
    };
    (@value $value:expr $(, $unused:expr)?) => { $value };
}

pub(crate) use document;

document! {
    struct Node(node: &NodeInfo) {
        #[cfg_attr(test, schemars(length(min = 1, max = 255)))]
        id: String,
        host: String,
        #[cfg_attr(test, schemars(range(min = 1)))]
        port: u16,
    }

    struct Failure {
        #[cfg_attr(test, schemars(length(min = 1)))]
        message: String,
        _error: bool as [true],
        /// The suggested fix, for messages that keep the node.js library's wording and contain none.
        #[serde(skip_serializing_if = "Option::is_none")]
        #[cfg_attr(test, schemars(length(min = 1)))]
        advice: Option<&'static str>,
    }
}

/// The document of a command that has succeeded.
pub(crate) fn success(data: impl Serialize) -> Value {
    json!({"ok": true, "data": data})
}

/// The document of a command that has failed.
pub(crate) fn failure(message: String, advice: Option<&'static str>) -> Value {
    json!({"ok": false, "error": Failure { message, _error: true, advice }})
}

/// The documents of the items of a list.
pub(crate) fn each<I: IntoIterator, D>(items: I, document: impl FnMut(I::Item) -> D) -> Vec<D> {
    items.into_iter().map(document).collect()
}

/// Like `success`, for data that is already JSON.
pub(crate) fn success_of(data: &str) -> String {
    format!("{{\n  \"ok\": true,\n  \"data\": {}\n}}", laid_out(data, Some(1)))
}

/// JSON on one line if that is no wider than this, else with a line for each element.
pub(crate) fn pretty(json: &str, width: usize) -> String {
    let line = for_terminal(&laid_out(json, None));
    if line.width() <= width { line } else { for_terminal(&laid_out(json, Some(0))) }
}

/// The same JSON value, with escapes for the characters that could control a terminal or reorder its text.
pub(crate) fn for_terminal(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for letter in json.chars() {
        // JSON has no control characters below DEL in its strings, and outside them they are white space.
        if is_bidi_control(letter) || matches!(letter, '\u{7f}'..='\u{9f}') {
            write!(out, "\\u{:04x}", u32::from(letter)).expect("a String takes all");
        } else {
            out.push(letter);
        }
    }
    out
}

/// Formats JSON on one line, or with a line for each element from this depth. It contains no terminal control characters.
fn laid_out(json: &str, mut depth: Option<usize>) -> String {
    let mut out = String::with_capacity(json.len());
    let (mut letters, mut in_text) = (json.chars().peekable(), false);
    while let Some(letter) = letters.next() {
        let next_line = |out: &mut String, depth: Option<usize>| {
            if let Some(depth) = depth {
                out.push('\n');
                out.extend(iter::repeat_n("  ", depth.min(INDENTED_MAX)));
            }
        };
        match letter {
            '\n' | '\r' | '\t' if !in_text => {}
            _ if letter.is_control() => {
                write!(out, "\\u{:04x}", u32::from(letter)).expect("a String takes all");
            }
            '\\' if in_text => out.extend(iter::once(letter).chain(letters.next())),
            '"' => {
                in_text = !in_text;
                out.push(letter);
            }
            _ if in_text => out.push(letter),
            '{' | '[' => {
                out.push(letter);
                if letters.peek().is_some_and(|next| !['}', ']'].contains(next)) {
                    depth = depth.map(|depth| depth + 1);
                    next_line(&mut out, depth);
                }
            }
            '}' | ']' => {
                if !out.ends_with(['{', '[']) {
                    depth = depth.map(|depth| depth.saturating_sub(1));
                    next_line(&mut out, depth);
                }
                out.push(letter);
            }
            ',' if depth.is_some() => {
                out.push(letter);
                next_line(&mut out, depth);
            }
            ',' | ':' => out.extend([letter, ' ']),
            ' ' if out.ends_with([' ', '\n']) => {}
            _ => out.push(letter),
        }
    }
    out
}

/// Deeper levels are indented no further, or else the output would grow with the square of a value's depth.
const INDENTED_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_json_already_is_laid_out_as_other_documents() {
        for data in [
            json!({"a": [1, {"b": "x, {y}: \\ \"z\""}], "c": {}, "d": []}),
            json!([[[]], [1], "", null]),
            json!("é"),
        ] {
            let whole = serde_json::to_string_pretty(&success(&data)).unwrap();
            assert_eq!(success_of(&data.to_string()), whole);
        }
    }

    #[test]
    fn a_deep_value_takes_room_in_proportion_to_its_size() {
        let deep = ["[".repeat(5_000), "]".repeat(5_000)].concat();
        assert!(success_of(&deep).len() < 100 * deep.len());
    }

    #[test]
    fn people_see_one_line_if_it_fits_and_no_control_characters() {
        let json = r#"{"id":340282366920938463463374607431768211455,"name":"a\u001b"}"#;
        let line = r#"{"id": 340282366920938463463374607431768211455, "name": "a\u001b"}"#;
        assert_eq!(pretty(json, 80), line);
        assert_eq!(pretty(json, 20).lines().count(), 4);
        assert_eq!(pretty("\"\u{9b}2J\"", 80), "\"\\u009b2J\"");
        let shape = r#"{"pay": "Cash" | {"Card": u64}, "tags": [string, …]}"#;
        assert_eq!(pretty(shape, 80), shape);
    }
}
