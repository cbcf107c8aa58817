//! Finds the 64-bit integers of a JSON text by the schemas of its endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use serde_json::value::RawValue;

use super::formats::{has_type, is_wide};

/// The schemas of one endpoint. Its methods return offsets into a text.
#[derive(Default)]
pub(crate) struct Shapes {
    /// With the formats that schemars has written.
    pub(crate) document: Arc<Value>,
    pub(crate) operation: Value,
}

struct Search<'a> {
    document: &'a Value,
    text: &'a str,
    offsets: BTreeSet<usize>,
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

impl Shapes {
    pub(super) fn in_request(&self, json: &str) -> BTreeSet<usize> {
        self.find(json, &self.operation["requestBody"]["content"]["application/json"]["schema"])
    }

    pub(super) fn in_response(&self, json: &str, status: &str, media_type: &str) -> BTreeSet<usize> {
        self.find(json, &self.operation["responses"][status]["content"][media_type]["schema"])
    }

    pub(crate) fn in_event(&self, json: &str) -> BTreeSet<usize> {
        self.find(json, &self.operation["responses"]["200"]["content"]["text/event-stream"]["x-data"])
    }

    fn find(&self, text: &str, schema: &Value) -> BTreeSet<usize> {
        let mut search = Search { document: &self.document, text, offsets: BTreeSet::new() };
        search.visit(text.trim_ascii(), vec![schema]);
        search.offsets
    }
}

impl<'a> Search<'a> {
    /// `value` is a slice of the text, and any of the schemas may describe it.
    fn visit(&mut self, value: &'a str, schemas: Vec<&'a Value>) {
        if schemas.is_empty() {
            return;
        }
        let fields =
            value.starts_with('{').then(|| serde_json::from_str::<Fields<'_>>(value).unwrap_or_default());
        let schemas = self.expanded(schemas, fields.as_ref());
        if let Some(fields) = fields {
            for (name, field) in fields {
                self.visit(
                    field.get(),
                    schemas.iter().filter_map(|schema| of_field(schema, &name)).collect(),
                );
            }
        } else if value.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(value).unwrap_or_default();
            for (position, item) in items.into_iter().enumerate() {
                let of_item =
                    |schema: &&'a Value| schema["prefixItems"].get(position).or(schema.get("items"));
                self.visit(item.get(), schemas.iter().filter_map(of_item).collect());
            }
        } else {
            let stays_string = value.starts_with('"') && schemas.iter().copied().any(takes_any_string);
            if !stays_string && schemas.into_iter().any(is_wide) {
                self.offsets.insert(value.as_ptr().addr() - self.text.as_ptr().addr());
            }
        }
    }

    /// The schemas with their references, their parts, and the variants that an object with these fields can be.
    fn expanded(&self, mut unvisited: Vec<&'a Value>, fields: Option<&Fields<'_>>) -> Vec<&'a Value> {
        let mut schemas: Vec<&Value> = Vec::new();
        while let Some(schema) = unvisited.pop() {
            let is_known = schemas.iter().any(|known| std::ptr::eq(*known, schema));
            if is_known || fields.is_some_and(|fields| !fits(schema, fields)) {
                continue;
            }
            schemas.push(schema);
            if let Some(reference) = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'))
            {
                unvisited.extend(self.document.pointer(&percent_decode_str(reference).decode_utf8_lossy()));
            }
            for keyword in ["allOf", "anyOf", "oneOf"] {
                unvisited.extend(schema[keyword].as_array().into_iter().flatten());
            }
        }
        schemas
    }
}

/// Whether an object has the required fields of a schema, and its tag.
fn fits(schema: &Value, fields: &Fields<'_>) -> bool {
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).all(|name| {
        let Some(field) = fields.get(name) else { return false };
        let tag = schema["properties"][name].get("const");
        tag.is_none_or(|tag| serde_json::from_str::<Value>(field.get()).is_ok_and(|given| given == *tag))
    })
}

fn of_field<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    // A map with integers as its keys has one pattern.
    let of_pattern = || schema["patternProperties"].as_object()?.values().next();
    let of_others = || schema.get("additionalProperties").or(schema.get("unevaluatedProperties"));
    schema["properties"].get(name).or_else(of_pattern).or_else(of_others)
}

fn takes_any_string(schema: &Value) -> bool {
    has_type(schema, "string")
        && ["const", "enum", "format"].iter().all(|keyword| schema.get(keyword).is_none())
}
