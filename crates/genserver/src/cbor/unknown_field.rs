//! Finds a field of a JSON text that its type ignores, such as a misspelt one.

use std::collections::BTreeSet;

use netcore::input::quote::shortened;
use serde_json::{Value, json};

/// The path of a field in `text` that a type ignores, unless it is null. `rewrite` reads a text as that type, and writes it again.
///
/// serde reports no ignored field of a flattened or tagged part. So each field that is not written again gets a nonsense value.
/// A type notices that if it reads the field under an alias, or has only omitted its default.
pub fn unknown_field(text: &str, rewrite: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    unknown_argument(text, &[], rewrite)
}

/// Like [`unknown_field`], for a message with these arguments. It is written with their names, which `text` may omit.
pub(crate) fn unknown_argument(
    text: &str,
    arguments: &[&str],
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let rewritten = |text: &str| serde_json::from_str::<Value>(&rewrite(text)?).ok();
    let (mut given, written) = (serde_json::from_str(text).ok()?, rewritten(text)?);
    shrink_numbers(&mut given);
    let known = paths(&written);
    let is_ignored = |path: &Path| {
        let mut trial = given.clone();
        let pointer: String =
            path.iter().map(|step| format!("/{}", step.replace('~', "~0").replace('/', "~1"))).collect();
        trial.pointer_mut(&pointer).map(|field| *field = json!([{"\0": true}])).is_some()
            && rewritten(&trial.to_string()).is_some_and(|again| paths(&again) == known)
    };
    let is_known = |path: &Path| {
        let is_in =
            |argument: &str, path: &[String]| known.contains(&[&[argument.to_owned()], path].concat());
        let by_position = path[0].parse().ok().and_then(|at: usize| arguments.get(at));
        known.contains(path)
            || matches!(arguments, [only] if is_in(only, path))
            || by_position.is_some_and(|argument| is_in(argument, &path[1..]))
    };
    let mut suspects = Vec::from_iter(paths(&given).into_iter().filter(|path| !is_known(path)));
    // A name that is written elsewhere is more likely the field of an element that has moved.
    let names: BTreeSet<_> = known.iter().filter_map(|path| path.last()).collect();
    suspects.sort_by_key(|path| path.last().is_some_and(|name| names.contains(name)));
    suspects.into_iter().take(TRIALS_MAX).find(is_ignored).map(|path| shortened(&path.join(".")))
}

/// The names of fields and the positions of elements.
type Path = Vec<String>;

/// Those of the fields that are not null.
fn paths(value: &Value) -> BTreeSet<Path> {
    let within = |step: String, part: &Value| {
        paths(part).into_iter().map(move |path| [vec![step.clone()], path].concat())
    };
    match value {
        Value::Array(items) => {
            items.iter().enumerate().flat_map(|(at, item)| within(at.to_string(), item)).collect()
        }
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, field)| !field.is_null());
            fields.flat_map(|(name, field)| within(name.clone(), field).chain([vec![name.clone()]])).collect()
        }
        _ => BTreeSet::new(),
    }
}

/// An integer of more than 64 bits has become a float, for which its type would reject each trial.
fn shrink_numbers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(shrink_numbers),
        Value::Object(fields) => fields.values_mut().for_each(shrink_numbers),
        number if number.is_f64() && number.as_f64().is_some_and(|float| float.abs() > 9e18) => {
            *number = json!(1);
        }
        _ => {}
    }
}

/// Each reads the whole text again.
const TRIALS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(tag = "type")]
    enum Job {
        Purge {
            #[serde(default, alias = "simulate", skip_serializing_if = "std::ops::Not::not")]
            dry_run: bool,
            #[serde(default)]
            notes: Value,
            #[serde(default)]
            then: Vec<Job>,
        },
        Keep {},
    }

    #[test]
    fn only_a_field_that_has_no_effect_is_named() {
        let rewrite = |text: &str| serde_json::to_string(&serde_json::from_str::<Job>(text).ok()?).ok();
        for (fields, unknown) in [
            (r#""dryRun": true"#, Some("dryRun")),
            (r#""then": [{"type": "Purge"}, {"type": "Purge", "dry": 1}]"#, Some("then.1.dry")),
            (
                r#""then": [{"type": "Purge", "dry_run": true}, {"type": "Keep", "dry_run": true}]"#,
                Some("then.1.dry_run"),
            ),
            (r#""notes": {"days": 1}, "days": 1"#, Some("days")),
            (r#""dry_run": false"#, None),
            (r#""simulate": true"#, None),
            (r#""notes": {"dryRun": true}"#, None),
            (r#""dryRun": null"#, None),
        ] {
            assert_eq!(
                unknown_field(&format!(r#"{{"type": "Purge", {fields}}}"#), &rewrite).as_deref(),
                unknown
            );
        }
    }
}
