//! Finds the 64-bit integers of a JSON text by the schemas of its endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use values::json::{Part, Tape};

use super::formats::{has_type, is_wide};
use super::is_integer;

/// The schemas of one endpoint. Its methods return offsets into a text.
#[derive(Default)]
pub(crate) struct Shapes {
    /// With the formats that schemars has written.
    pub(crate) document: Arc<Value>,
    pub(crate) operation: Value,
}

struct Search<'a> {
    document: &'a Value,
    /// The schemas that the references so far have led to.
    references: BTreeMap<&'a str, Option<&'a Value>>,
    offsets: BTreeSet<usize>,
}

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
        let mut search =
            Search { document: &self.document, references: BTreeMap::new(), offsets: BTreeSet::new() };
        // A type without a schema is any JSON.
        if schema.as_object().is_some_and(|keywords| !keywords.is_empty())
            && let Some(tape) = Tape::of(text)
        {
            search.visit(tape.root(), vec![schema]);
        }
        search.offsets
    }
}

impl<'a> Search<'a> {
    /// Any of the schemas may describe the value.
    fn visit(&mut self, value: Part<'_>, schemas: Vec<&'a Value>) {
        if schemas.is_empty() {
            return;
        }
        let schemas = self.expanded(schemas, value);
        if value.is_object() {
            for field in value.parts().filter(|field| may_have_integer(*field)) {
                let Ok(name) = str::from_utf8(field.name()) else { continue };
                self.visit(field, schemas.iter().filter_map(|schema| of_field(schema, name)).collect());
            }
        } else if value.is_list() {
            for (position, item) in value.parts().enumerate().filter(|(_, item)| may_have_integer(*item)) {
                let of_item =
                    |schema: &&'a Value| schema["prefixItems"].get(position).or(schema.get("items"));
                self.visit(item, schemas.iter().filter_map(of_item).collect());
            }
        } else {
            let stays_string = value.text().starts_with('"') && schemas.iter().copied().any(takes_any_string);
            if !stays_string && schemas.into_iter().any(is_wide) {
                self.offsets.insert(value.at());
            }
        }
    }

    /// The schemas with their references, their parts, and the variants that the value can be if it is an object.
    fn expanded(&mut self, mut unvisited: Vec<&'a Value>, value: Part<'_>) -> Vec<&'a Value> {
        let mut schemas: Vec<&Value> = Vec::new();
        while let Some(schema) = unvisited.pop() {
            let is_known = schemas.iter().any(|known| std::ptr::eq(*known, schema));
            if is_known || (value.is_object() && !fits(schema, value)) {
                continue;
            }
            schemas.push(schema);
            if let Some(reference) = schema["$ref"].as_str().and_then(|reference| reference.strip_prefix('#'))
            {
                let document = self.document;
                let resolve = || document.pointer(&percent_decode_str(reference).decode_utf8_lossy());
                unvisited.extend(*self.references.entry(reference).or_insert_with(resolve));
            }
            for keyword in ["allOf", "anyOf", "oneOf"] {
                unvisited.extend(schema[keyword].as_array().into_iter().flatten());
            }
        }
        schemas
    }
}

fn may_have_integer(value: Part<'_>) -> bool {
    value.is_object() || value.is_list() || is_integer(value.text())
}

/// Whether an object has the required fields of a schema, and its tag.
fn fits(schema: &Value, object: Part<'_>) -> bool {
    let properties = &schema["properties"];
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).all(|name| {
        let Some(field) = object.field(name.as_bytes()) else { return false };
        let tag = properties[name].get("const");
        tag.is_none_or(|tag| serde_json::from_str::<Value>(field.text()).is_ok_and(|given| given == *tag))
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
