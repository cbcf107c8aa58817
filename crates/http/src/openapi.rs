//! The OpenAPI 3.1 document of the listed endpoints.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::OriginalUri;
use genserver::schema::SchemaOf;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};

use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint, KEY, KEY_BYTES_MAX, KEY_IN_QUERY};
use crate::int64::{Int64, Shapes, formats};
use crate::problem::{self, Cause, Problem};
use crate::query;
use crate::request::Request;
use crate::schemas::schema;

/// The description of one endpoint.
pub(crate) struct Operation<'a> {
    schemas: &'a mut Schemas,
    name: String,
    parameters: Vec<Value>,
    json: Value,
}

/// A type may read more than it writes, such as a missing field, so it has a schema for each direction.
struct Schemas {
    inputs: SchemaGenerator,
    outputs: SchemaGenerator,
}

/// Lists `openapi.json`, and gives each other endpoint its schemas and parameters.
pub(crate) fn add_document(api: &mut Api) {
    let document = Arc::new(document(api));
    for endpoint in api.endpoints.values_mut().flatten() {
        let operation =
            &document["paths"][endpoint.path.to_string()][endpoint.method.as_str().to_lowercase()];
        endpoint.shapes = Arc::new(Shapes { document: Arc::clone(&document), operation: operation.clone() });
        let in_query =
            operation["parameters"].as_array().into_iter().flatten().filter(|one| one["in"] == "query");
        endpoint.parameters = in_query.filter_map(|one| one["name"].as_str()).map(str::to_owned).collect();
    }
    let int64 = api.int64;
    let serve = move |request| std::future::ready(serve(Value::clone(&document), int64, &request));
    let endpoint = Endpoint::new(Action::Describe, &["openapi.json"], |_| (), serve);
    api.add(Endpoint { parameters: vec![KEYS.to_owned()], ..endpoint });
}

/// Describes keys and integers in the forms that the request asks for.
fn serve(mut document: Value, default: Int64, request: &Request) -> Answer {
    let uri = request.head.extensions.get().map_or(&request.head.uri, |OriginalUri(uri)| uri);
    let base = uri.path().rsplit_once('/').map(|(base, _)| base).filter(|base| !base.is_empty());
    document["servers"] = json!([{"url": base.unwrap_or("/")}]);
    match query::one(&request.head.uri, KEYS)?.as_deref() {
        None | Some("path") => {}
        Some("query") => move_keys_to_query(&mut document),
        Some(_) => return Err(Problem::new(Cause::InvalidRequest, "`keys` is `path` or `query`")),
    }
    if request.int64 != default {
        let schema = json!({"type": "string", "enum": [request.int64.name()]});
        for parameters in parameter_lists(&mut document) {
            parameters
                .push(json!({"in": "query", "name": Int64::PARAMETER, "required": true, "schema": schema}));
        }
    }
    formats::apply(&mut document, request.int64);
    Ok(problem::json(document.to_string()))
}

fn move_keys_to_query(document: &mut Value) {
    for key in parameter_lists(document).flatten().filter(|parameter| parameter["in"] == "path") {
        key["in"] = "query".into();
        key["schema"] = key_schema();
    }
    if let Value::Object(paths) = document["paths"].take() {
        document["paths"] =
            paths.into_iter().map(|(path, methods)| (path.replace("{key}", KEY_IN_QUERY), methods)).collect();
    }
}

fn parameter_lists(document: &mut Value) -> impl Iterator<Item = &mut Vec<Value>> {
    fn fields(object: &mut Value) -> impl Iterator<Item = &mut Value> {
        object.as_object_mut().into_iter().flat_map(Map::values_mut)
    }
    fields(&mut document["paths"])
        .flat_map(fields)
        .filter_map(|operation| operation["parameters"].as_array_mut())
}

fn document(api: &Api) -> Value {
    let at = |path: &'static str| {
        SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = path.into())
    };
    let mut schemas = Schemas {
        inputs: at("/inputs").for_deserialize().into_generator(),
        outputs: at("/components/schemas").for_serialize().into_generator(),
    };
    let mut paths = json!({});
    let mut ids = BTreeSet::new();
    for endpoint in api.endpoints.values().flatten() {
        paths[endpoint.path.to_string()][endpoint.method.as_str().to_lowercase()] =
            describe(endpoint, &mut schemas, &mut ids);
    }
    let mut definitions = schemas.outputs.take_definitions(true);
    definitions.extend(
        schemas
            .inputs
            .take_definitions(true)
            .into_iter()
            .map(|(name, schema)| (format!("{INPUT_PREFIX}{name}"), schema)),
    );
    name_variants(&mut definitions);
    let (title, version) = &api.title;
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": title, "version": version},
        "paths": paths,
        "components": {"schemas": definitions},
    });
    if !api.schemes.is_empty() {
        let schemes = Map::from_iter(api.schemes.iter().map(|scheme| scheme.describe()));
        document["security"] = schemes.keys().map(|name| json!({name: []})).collect();
        document["components"]["securitySchemes"] = schemes.into();
    }
    resolve_inputs(&mut document);
    describe_units(&mut document);
    document
}

fn describe(endpoint: &Endpoint, schemas: &mut Schemas, ids: &mut BTreeSet<String>) -> Value {
    let kind = endpoint.path.kind();
    let mut operation =
        Operation { schemas, name: String::new(), parameters: Vec::new(), json: json!({"tags": [kind]}) };
    if endpoint.path.has_key() {
        let mut key = key_schema();
        key["not"] = json!({"const": KEY_IN_QUERY});
        operation.parameter("path", KEY, &key);
    }
    (endpoint.describe)(&mut operation);
    let problem = operation.output(schema::<Problem>());
    operation.response("default", "The request has failed.", problem::MEDIA_TYPE, &problem);
    let mut id = format!("{kind}_{}", operation.name).replace(|letter: char| !letter.is_alphanumeric(), "_");
    while !ids.insert(id.clone()) {
        id.push('2');
    }
    operation.json["operationId"] = id.into();
    operation.json["parameters"] = operation.parameters.into();
    operation.json
}

/// Gives each variant with data a schema of its own, such as `Verdict.Published`. Some generators of clients cannot name it otherwise.
fn name_variants(definitions: &mut Map<String, Value>) {
    let mut named = Map::new();
    for (name, schema) in definitions.iter_mut() {
        for variant in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(fields) = variant["properties"].as_object() else { continue };
            let tag = fields
                .values()
                .find_map(|field| field["const"].as_str())
                .or(fields.keys().next().map(String::as_str));
            let mut name = format!("{name}.{}", tag.unwrap_or_default())
                .replace(|letter: char| !letter.is_ascii_alphanumeric() && letter != '.', "_");
            while named.contains_key(&name) {
                name.push('2');
            }
            let reference = json!({"$ref": format!("#/components/schemas/{name}")});
            named.insert(name, std::mem::replace(variant, reference));
        }
    }
    definitions.extend(named);
}

fn resolve_inputs(json: &mut Value) {
    if let Some(name) = json.get("$ref").and_then(|target| target.as_str()?.strip_prefix("#/inputs/")) {
        json["$ref"] = format!("#/components/schemas/{INPUT_PREFIX}{name}").into();
    }
    match json {
        Value::Array(items) => items.iter_mut().for_each(resolve_inputs),
        Value::Object(fields) => fields.values_mut().for_each(resolve_inputs),
        _ => {}
    }
}

/// Makes `()` a constant. The type `null` gives Go code that does not compile, except as one of several alternatives.
fn describe_units(json: &mut Value) {
    match json {
        Value::Array(items) => {
            items.iter_mut().filter(|item| item["type"] != "null").for_each(describe_units);
        }
        Value::Object(fields) if fields.get("type").is_some_and(|name| name == "null") => {
            fields.remove("type");
            fields.insert("const".to_owned(), Value::Null);
        }
        Value::Object(fields) => fields.values_mut().for_each(describe_units),
        _ => {}
    }
}

fn key_schema() -> Value {
    json!({"type": "string", "minLength": 1, "maxLength": KEY_BYTES_MAX})
}

impl Operation<'_> {
    /// Generated clients name their functions by the kind and this name.
    pub(crate) fn named(&mut self, name: &str, description: &str) {
        self.name = name.to_owned();
        self.json["description"] = description.into();
    }

    pub(crate) fn input(&mut self, schema: SchemaOf) -> Value {
        as_object(schema(&mut self.schemas.inputs))
    }

    pub(crate) fn output(&mut self, schema: SchemaOf) -> Value {
        as_object(schema(&mut self.schemas.outputs))
    }

    pub(crate) fn parameter(&mut self, place: &str, name: &str, schema: &Value) {
        self.parameters
            .push(json!({"in": place, "name": name, "required": place == "path", "schema": schema}));
    }

    /// A parameter of the query that is an argument of a method. Unless it is plain, its value is JSON.
    pub(crate) fn argument(&mut self, name: &str, schema: &Value, is_required: bool, is_plain: bool) {
        let mut parameter = json!({"in": "query", "name": name, "required": is_required});
        if is_plain {
            parameter["schema"] = schema.clone();
        } else {
            parameter["content"] = json!({"application/json": {"schema": schema}});
        }
        self.parameters.push(parameter);
    }

    pub(crate) fn takes_idempotency_key(&mut self) {
        self.parameter("header", "Idempotency-Key", &key_schema());
    }

    pub(crate) fn body(&mut self, schema: &Value) {
        self.json["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }

    pub(crate) fn returns(&mut self, description: &str, schema: &Value) {
        self.response("200", description, "application/json", schema);
    }

    /// The schema that [`returns`](Self::returns) has set.
    pub(crate) fn returned(&mut self) -> &mut Value {
        &mut self.json["responses"]["200"]["content"]["application/json"]["schema"]
    }

    pub(crate) fn returns_nothing(&mut self, status: &str, description: &str) {
        self.json["responses"][status] = json!({"description": description});
    }

    /// OpenAPI 3.1 has no place for the schema of an event, so that is an extension.
    pub(crate) fn streams(&mut self, data: &Value) {
        // Generated clients cannot send a parameter with two types.
        let from = "The number of the first entry. The word `now` skips all present entries.";
        self.parameter("query", "from", &json!({"type": "integer", "minimum": 0, "description": from}));
        self.parameter("header", "Last-Event-ID", &json!({"type": "string"}));
        self.json["responses"]["200"] =
            json!({"description": "Server-sent events.", "content": {"text/event-stream": {"x-data": data}}});
    }

    pub(crate) fn response(&mut self, status: &str, description: &str, media_type: &str, schema: &Value) {
        self.json["responses"][status] =
            json!({"description": description, "content": {media_type: {"schema": schema}}});
    }
}

/// Some generators of clients reject the schema `true`.
fn as_object(mut schema: schemars::Schema) -> Value {
    schema.ensure_object();
    schema.into()
}

const KEYS: &str = "keys";
/// No name of a Rust type has a dot.
const INPUT_PREFIX: &str = "Input.";
