//! Finds a field of a JSON text that its type ignores, such as a misspelt one.

use std::borrow::Cow;
use std::collections::BTreeSet;

use netcore::input::quote::shortened;
use serde_json::value::Index;
use serde_json::{Value, json};

use super::reading::Kept;

/// The path of a field in `text` that a type ignores, unless it is null. `rewrite` reads a text as that type, and writes it again.
pub fn unknown_field(text: &str, rewrite: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let written = rewrite(text).filter(|written| !Kept::of(text, written, &[]).fields)?;
    search(text, &written, &[], rewrite)
}

/// Like [`unknown_field`], for a message with these arguments. It is `written` with their names, which `text` may omit.
///
/// serde reports no ignored field of a flattened or tagged part. So each field that is not written again gets a nonsense value.
/// A type notices that if it reads the field under an alias, or has only omitted its default.
pub(super) fn search(
    text: &str,
    written: &str,
    arguments: &[&str],
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let rewritten = |text: &str| serde_json::from_str::<Value>(&rewrite(text)?).ok();
    let mut given: Value = serde_json::from_str(text).ok()?;
    let written: Value = serde_json::from_str(written).ok()?;
    shrink_numbers(&mut given);
    let is_ignored = |path: &Path<'_>| {
        let mut trial = given.clone();
        let pointer: String =
            path.iter().map(|step| format!("/{}", step.replace('~', "~0").replace('/', "~1"))).collect();
        trial.pointer_mut(&pointer).map(|field| *field = json!([{"\0": true}])).is_some()
            && rewritten(&trial.to_string())
                .is_some_and(|again| has_fields_of(&again, &written) && has_fields_of(&written, &again))
    };
    let by_position = Value::from_iter(arguments.iter().map(|name| written[name].clone()));
    let mut forms = vec![&written, &by_position];
    if let [only] = arguments {
        forms.push(&written[only]);
    }
    suspects(&given, &written, &forms).find(is_ignored).map(|path| shortened(&path.join(".")))
}

/// The names of fields and the positions of elements. Copies of a long name for each field below it would take quadratic memory.
type Path<'a> = Vec<Cow<'a, str>>;

/// The given fields that no form of the written value has.
fn suspects<'a>(
    given: &'a Value,
    written: &'a Value,
    forms: &[&Value],
) -> impl Iterator<Item = Path<'a>> + use<'a> {
    let mut names = BTreeSet::new();
    each_missing(written, &[], &mut Path::new(), &mut |path| names.extend(path.last().cloned()));
    // A name that is written elsewhere is more likely the field of an element that has moved.
    let (mut strange, mut moved) = (Vec::new(), Vec::new());
    each_missing(given, forms, &mut Path::new(), &mut |path| {
        let list =
            if path.last().is_some_and(|name| names.contains(name)) { &mut moved } else { &mut strange };
        if list.len() < TRIALS_MAX {
            list.push(path.clone());
        }
    });
    strange.into_iter().chain(moved).take(TRIALS_MAX)
}

fn has_fields_of(value: &Value, other: &Value) -> bool {
    let mut has_all = true;
    each_missing(other, &[value], &mut Path::new(), &mut |_| has_all = false);
    has_all
}

/// Visits each field of `value` that none of the `others` has in the same place. A null counts as no field.
fn each_missing<'a>(
    value: &'a Value,
    others: &[&Value],
    path: &mut Path<'a>,
    visit: &mut dyn FnMut(&Path<'a>),
) {
    let mut enter = |step: Cow<'a, str>, index: &dyn Index, part: &'a Value| {
        let others =
            Vec::from_iter(others.iter().map(|other| &other[index]).filter(|other| !other.is_null()));
        path.push(step);
        if value.is_object() && !part.is_null() && others.is_empty() {
            visit(path);
        }
        each_missing(part, &others, path, visit);
        path.pop();
    };
    match value {
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(at, item)| enter(at.to_string().into(), &at, item));
        }
        Value::Object(fields) => fields.iter().for_each(|(name, field)| enter(name.into(), name, field)),
        _ => {}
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
