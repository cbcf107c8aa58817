//! One spelling for each JSON value.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::exact::normalized;

/// One text for all spellings of a JSON value. `None` if it is malformed, or nested too deeply.
///
/// It does not go through `serde_json::Value`, which would round two large numbers to the same float.
#[must_use]
pub fn canonical(text: &str) -> Option<String> {
    spelled(serde_json::from_str(text).ok()?, DEPTH_MAX)
}

fn spelled(value: &RawValue, depth: usize) -> Option<String> {
    let (text, depth) = (value.get(), depth.checked_sub(1)?);
    match text.as_bytes().first()? {
        b'{' => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let field = |(name, value)| {
                Some(format!("{}:{}", serde_json::to_string(&name).ok()?, spelled(value, depth)?))
            };
            Some(format!("{{{}}}", fields.into_iter().map(field).collect::<Option<Vec<_>>>()?.join(",")))
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Option<Vec<_>> = items.into_iter().map(|item| spelled(item, depth)).collect();
            Some(format!("[{}]", items?.join(",")))
        }
        b'"' => serde_json::to_string(&serde_json::from_str::<String>(text).ok()?).ok(),
        b'-' | b'0'..=b'9' => normalized(text),
        _ => Some(text.to_owned()),
    }
}

/// Each level reads its text again, so this bounds the time as well as the stack.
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
