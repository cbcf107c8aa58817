//! The integers of the OpenAPI document.
//!
//! The routes' own times and counts are described without a format. They are below 2^53, and so are always numbers.

use serde_json::{Value, json};

use super::Int64;

/// Describes each integer in this form, with a format of OpenAPI. Generators of clients take 32 bits for any other, such as `uint64`.
pub(crate) fn apply(json: &mut Value, int64: Int64) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(|item| apply(item, int64)),
        Value::Object(fields) => fields.values_mut().for_each(|field| apply(field, int64)),
        _ => {}
    }
    match int64 {
        Int64::Safe if is_wide(json) => describe_as_either(json),
        Int64::String if is_wide(json) => describe_as_string(json),
        _ if has_type(json, "integer") => describe_as_number(json),
        _ => {}
    }
}

/// Whether schemars has written this schema for an integer of 64 bits or more.
pub(super) fn is_wide(schema: &Value) -> bool {
    let format = schema["format"].as_str().map(|format| format.trim_start_matches('u'));
    matches!(format, Some("int" | "int64" | "int128")) && has_type(schema, "integer")
}

pub(super) fn has_type(schema: &Value, name: &str) -> bool {
    match &schema["type"] {
        Value::Array(types) => types.iter().any(|one| one == name),
        only => only == name,
    }
}

fn describe_as_number(schema: &mut Value) {
    match schema["format"].as_str() {
        Some("int8" | "int16" | "uint8" | "uint16") => schema["format"] = "int32".into(),
        None | Some("uint32" | "int" | "uint" | "uint64") => schema["format"] = "int64".into(),
        Some(_) => {}
    }
}

fn describe_as_either(schema: &mut Value) {
    let Value::Object(keywords) = schema else { return };
    let annotations = ["title", "description", "default", "examples", "deprecated", "readOnly", "writeOnly"];
    let mut either = Value::from_iter(annotations.into_iter().filter_map(|name| keywords.remove_entry(name)));
    let mut string = schema.clone();
    describe_as_string(&mut string);
    string["type"] = "string".into();
    schema["format"] = "int64".into();
    either["anyOf"] = json!([schema, string]);
    *schema = either;
}

fn describe_as_string(schema: &mut Value) {
    let is_unsigned = schema["format"].as_str().is_some_and(|format| format.starts_with('u'));
    schema["pattern"] = if is_unsigned { "^(0|[1-9][0-9]*)$" } else { "^(0|-?[1-9][0-9]*)$" }.into();
    let Value::Object(keywords) = schema else { return };
    keywords.retain(|keyword, _| !matches!(keyword.as_str(), "format" | "minimum" | "maximum"));
    for keyword in ["type", "default", "const", "enum", "examples"] {
        if let Some(value) = keywords.get_mut(keyword) {
            to_strings(value);
        }
    }
}

fn to_strings(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(to_strings),
        Value::Number(number) => *value = number.to_string().into(),
        Value::String(name) if name == "integer" => *value = "string".into(),
        _ => {}
    }
}
