//! The JSON documents, in the shapes of the node.js library.

use std::fmt::Write as _;
use std::iter;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clusterluck::control::{InspectedMember, Inspection, NodeInfo};
use serde_json::{Value, json};
use unicode_width::UnicodeWidthStr;

/// `{"ok": true, "data": …}`, or without data where there is none.
pub(crate) fn success(data: Option<&Value>) -> Value {
    match data {
        Some(data) => json!({"ok": true, "data": data}),
        None => json!({"ok": true}),
    }
}

/// Like `success`, for data that is already JSON.
pub(crate) fn success_of(data: &str) -> String {
    format!("{{\n  \"ok\": true,\n  \"data\": {}\n}}", laid_out(data, Some(1)))
}

/// JSON on one line if that is no wider than this, else with a line for each element.
pub(crate) fn pretty(json: &str, width: usize) -> String {
    let line = laid_out(json, None);
    if line.width() <= width { line } else { laid_out(json, Some(0)) }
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

/// `{"ok": false, "error": {"message": …, "_error": true}}`, with `advice` if the node.js library's wording has none.
pub(crate) fn failure(message: &str, advice: Option<&str>) -> Value {
    let mut error = json!({"message": message, "_error": true});
    if let Some(advice) = advice {
        error["advice"] = json!(advice);
    }
    json!({"ok": false, "error": error})
}

/// `{"id": …, "host": …, "port": …}`
pub(crate) fn node(node: &NodeInfo) -> Value {
    json!({"id": node.id, "host": node.host, "port": node.port})
}

/// The whole ring: `rfactor` is the default weight, `pfactor` the replicas beside the owner, and each key the base64 of
/// a point as eight bytes, the most significant first. The node.js library has only these fields. The remaining fields
/// are those of the text output.
pub(crate) fn inspection(ring: &Inspection) -> Value {
    let tree = ring.points.iter().filter_map(|(point, member)| {
        let member = ring.members.get(usize::try_from(*member).ok()?)?;
        Some(json!({"key": STANDARD.encode(point.to_be_bytes()), "value": node(&member.node)}))
    });
    json!({
        "rfactor": ring.default_weight,
        "pfactor": ring.replicas.saturating_sub(1),
        "tree": tree.collect::<Vec<_>>(),
        "ring": ring.ring,
        "fingerprint": ring.fingerprint,
        "members": ring.members.iter().map(member).collect::<Value>(),
    })
}

fn member(member: &InspectedMember) -> Value {
    json!({
        "id": member.node.id,
        "host": member.node.host,
        "port": member.node.port,
        "weight": member.weight,
        "ownership": member.ownership,
        "status": if member.joining { "joining" } else { "member" },
        "liveness": member.liveness,
        "connected": member.connected,
    })
}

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
            let whole = serde_json::to_string_pretty(&success(Some(&data))).unwrap();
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
