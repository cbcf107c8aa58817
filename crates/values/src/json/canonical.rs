//! One spelling for each JSON value.

use serde::de::IgnoredAny;

use super::exact::append_normalized;
use super::tape::{Part, Tape};

/// One text for all spellings of a JSON value. `None` if it is malformed, or nested too deeply.
///
/// It does not go through `serde_json::Value`, which would round two large numbers to the same float.
#[must_use]
pub fn canonical(text: &str) -> Option<String> {
    let IgnoredAny = serde_json::from_str(text).ok()?;
    let mut spelled = String::with_capacity(text.len());
    append(Tape::of(text)?.root(), DEPTH_MAX, &mut spelled)?;
    Some(spelled)
}

fn append(value: Part<'_>, depth: usize, spelled: &mut String) -> Option<()> {
    let (text, depth) = (value.text(), depth.checked_sub(1)?);
    match text.as_bytes().first()? {
        b'{' | b'[' => {
            let is_object = value.is_object();
            spelled.push(if is_object { '{' } else { '[' });
            for (nth, part) in value.parts().enumerate() {
                if nth > 0 {
                    spelled.push(',');
                }
                if is_object {
                    append_string(part.key(), spelled)?;
                    spelled.push(':');
                }
                append(part, depth, spelled)?;
            }
            spelled.push(if is_object { '}' } else { ']' });
        }
        b'"' => append_string(text, spelled)?,
        b'-' | b'0'..=b'9' => append_normalized(text, spelled)?,
        _ => spelled.push_str(text),
    }
    Some(())
}

/// serde_json escapes only what every JSON text must escape.
fn append_string(quoted: &str, spelled: &mut String) -> Option<()> {
    if quoted.contains('\\') {
        spelled.push_str(&serde_json::to_string(&serde_json::from_str::<String>(quoted).ok()?).ok()?);
    } else {
        spelled.push_str(quoted);
    }
    Some(())
}

/// It bounds the stack. Stored hashes depend on which texts have a form.
const DEPTH_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_value_have_one_form() {
        for spellings in [
            &[r#"{"a":1,"b":[true,null]}"#, " {\n\"b\" : [ true , null ], \"\\u0061\": 1.0 }\r\n"][..],
            &[r#""é/""#, r#""\u00e9\/""#],
            &["120", "1.2e2", "120.00", "1200E-1", "0.12e+3"],
            &["0", "-0", "0.0e5"],
        ] {
            let first = canonical(spellings[0]).unwrap();
            spellings.iter().for_each(|text| assert_eq!(canonical(text).as_ref(), Some(&first), "{text}"));
        }
    }

    #[test]
    fn different_values_stay_different() {
        let values = ["1", "-1", "10", "0.1", "\"1\"", "[1]", "[1,2]", "[2,1]", "{\"a\":1}", "{\"b\":1}"];
        let large = ["36893488147419103232", "36893488147419103233"];
        let forms: std::collections::BTreeSet<_> =
            values.iter().chain(&large).map(|text| canonical(text).unwrap()).collect();
        assert_eq!(forms.len(), values.len() + large.len());
    }

    #[test]
    fn text_that_is_malformed_or_too_deep_has_no_form() {
        assert_eq!(canonical("{"), None);
        assert_eq!(canonical(&format!("{}{}", "[".repeat(10_000), "]".repeat(10_000))), None);
    }
}
