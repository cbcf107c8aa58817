//! Every document the tests see is checked against its schema. A unit test generates the schemas from the types.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

use regex_automata::dfa::regex::Regex;
use serde_json::{Value, json};

use crate::support::{Place, Run};

/// Checks what a command has printed. Commands that only make a change share a schema.
pub(crate) fn assert_valid(command: &str, document: &Value) {
    let name = match command {
        "join" | "meet" | "leave" | "insert" | "minsert" | "update" | "remove" | "mremove" | "cast" => {
            "change"
        }
        other => other,
    };
    assert!(
        fits(document, &schema(name)),
        "`{command}` printed {document}, which breaks schemas/{name}.json"
    );
}

fn schema(name: &str) -> Value {
    let path = format!("{FOLDER}/{name}.json");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    serde_json::from_str(&text).unwrap()
}

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/schemas");

/// Knows only the keywords that are generated. A complete validator takes longer to compile than these tests take to run.
fn fits(value: &Value, schema: &Value) -> bool {
    let Some(keywords) = schema.as_object() else { return *schema == true };
    let fields = || value.as_object().into_iter().flatten();
    let length = || value.as_str().map(|text| text.chars().count() as u64);
    let has_type = |name: &Value| match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || name == "integer" && !number.is_f64(),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    };
    keywords.iter().all(|(keyword, rule)| {
        let mut listed = rule.as_array().into_iter().flatten();
        match keyword.as_str() {
            "$schema" | "title" | "description" | "format" => true,
            "type" => has_type(rule) || listed.any(has_type),
            "const" => value == rule,
            "enum" => listed.any(|possible| possible == value),
            "anyOf" => listed.any(|schema| fits(value, schema)),
            "oneOf" => listed.filter(|schema| fits(value, schema)).count() == 1,
            "minimum" => !value.is_number() || value.as_f64() >= rule.as_f64(),
            "maximum" => !value.is_number() || value.as_f64() <= rule.as_f64(),
            "minLength" => !value.is_string() || length() >= rule.as_u64(),
            "maxLength" => !value.is_string() || length() <= rule.as_u64(),
            "pattern" => value.as_str().is_none_or(|text| is_match(rule.as_str().unwrap(), text)),
            "items" => value.as_array().into_iter().flatten().all(|item| fits(item, rule)),
            "uniqueItems" => value
                .as_array()
                .is_none_or(|items| (1..items.len()).all(|at| !items[..at].contains(&items[at]))),
            "required" => !value.is_object() || listed.all(|name| fields().any(|(field, _)| name == field)),
            "properties" => {
                fields().all(|(name, field)| rule.get(name).is_none_or(|schema| fits(field, schema)))
            }
            "additionalProperties" => {
                fields().all(|(name, field)| schema["properties"].get(name).is_some() || fits(field, rule))
            }
            _ => panic!("this test does not know the keyword `{keyword}`"),
        }
    })
}

/// Compiles each pattern once, because a ring has hundreds of points to check.
fn is_match(pattern: &str, text: &str) -> bool {
    static COMPILED: Mutex<BTreeMap<String, Regex>> = Mutex::new(BTreeMap::new());
    let mut compiled = COMPILED.lock().unwrap();
    compiled.entry(pattern.to_owned()).or_insert_with(|| Regex::new(pattern).unwrap()).is_match(text)
}

#[test]
fn every_schema_refuses_what_it_should() {
    for file in fs::read_dir(FOLDER).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let schema = schema(name.strip_suffix(".json").expect("schemas are JSON"));
        for wrong in [
            json!({}),
            json!({"ok": true, "data": {"more": "x"}}),
            json!({"ok": true, "error": {}}),
            json!([]),
        ] {
            // A gen_server may reply anything.
            let may_be = name == "call.json" && wrong.get("data").is_some();
            assert_eq!(fits(&wrong, &schema), may_be, "{name}: {wrong}");
        }
    }
}

#[test]
fn a_schema_refuses_a_value_beyond_its_constraints() {
    let node = |id: &str| json!({"id": id, "host": "h", "port": 1});
    let metric = |name| json!([{"name": name, "kind": "gauge", "help": "", "samples": []}]);
    for (name, right, wrong) in [
        ("ping", json!("pong"), json!("ping")),
        ("weight", json!(65_535), json!(65_536)),
        ("get", node("a"), node("")),
        ("get", node(&"é".repeat(255)), node(&"a".repeat(256))),
        ("metrics", metric("clusterluck_up"), metric("clusterluck_up!")),
    ] {
        let accepts = |data: &Value| fits(&json!({"ok": true, "data": data}), &schema(name));
        assert!(accepts(&right), "{name}: {right}");
        assert!(!accepts(&wrong), "{name}: {wrong}");
    }
}

#[test]
fn a_schema_refuses_wrong_fields() {
    let schema = schema("owner");
    let of = |node| json!({"ok": true, "data": [node]});
    assert!(fits(&of(json!({"id": "a", "host": "h", "port": 1, "keyed": ["k"]})), &schema));
    for wrong in [
        json!([]),
        json!({"ok": false, "data": []}),
        of(json!({"id": "a", "host": "h"})),
        of(json!({"id": "a", "host": "h", "port": 1.5})),
        of(json!({"id": "a", "host": "h", "port": 0})),
        of(json!({"id": "a", "host": "h", "port": 65_536})),
        of(json!({"id": "a", "host": "h", "port": 1, "keyed": null})),
        of(json!({"id": "a", "host": "h", "port": 1, "more": 1})),
    ] {
        assert!(!fits(&wrong, &schema), "{wrong}");
    }
}

#[tokio::test]
async fn every_answer_has_the_shape_that_is_promised() {
    let place = Place::new();
    let (one, two) = (place.node("n1", &[]).await, place.node("n2", &["--zone", "z", "--tag", "k=v"]).await);
    one.change(&["meet", "n2", "127.0.0.1", &two.port, "--wait"]).await;
    one.change(&["insert", "away", "192.0.2.1", "1"]).await;
    for command in [
        &["inspect"][..],
        &["nodes"],
        &["get", "n2"],
        &["has", "n2"],
        &["weight", "n2"],
        &["weights"],
        &["ping"],
        &["members"],
        &["owner", "user:42", "-n", "3"],
        &["servers"],
        &["servers", "echo"],
        &["groups"],
        &["call", "echo", "say", r#"{"text": "hello"}"#],
        &["info"],
        &["metrics"],
    ] {
        // `data` checks.
        assert!(!one.data(command).await.is_null(), "{command:?}");
    }
    let path = place.path().join("new").display().to_string();
    let made: Run = place.run(&["cookie", "new", &path]).await;
    assert_valid("cookie-new", &made.document());
}
