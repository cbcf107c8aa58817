//! Every document the tests see is checked against its schema. A unit test generates the schemas from the types.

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
    let path = format!("{}/schemas/{name}.json", env!("CARGO_MANIFEST_DIR"));
    let text = std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}"));
    let schema = serde_json::from_str(&text).unwrap();
    assert!(fits(document, &schema), "`{command}` printed {document}, which breaks schemas/{name}.json");
}

/// Knows only the keywords that are generated. A complete validator takes longer to compile than these tests take to run.
fn fits(value: &Value, schema: &Value) -> bool {
    let Some(keywords) = schema.as_object() else { return *schema == true };
    let fields = || value.as_object().into_iter().flatten();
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
            "$schema" | "title" | "description" => true,
            "type" => has_type(rule) || listed.any(has_type),
            "const" => value == rule,
            "enum" => listed.any(|possible| possible == value),
            "anyOf" => listed.any(|schema| fits(value, schema)),
            "oneOf" => listed.filter(|schema| fits(value, schema)).count() == 1,
            "minimum" => !value.is_number() || value.as_f64() >= rule.as_f64(),
            "maximum" => !value.is_number() || value.as_f64() <= rule.as_f64(),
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

#[test]
fn a_schema_refuses_what_it_should() {
    let schema = serde_json::from_str(include_str!("../../schemas/owner.json")).unwrap();
    let of = |node| json!({"ok": true, "data": [node]});
    assert!(fits(&of(json!({"id": "a", "host": "h", "port": 1, "keyed": ["k"]})), &schema));
    for wrong in [
        json!([]),
        json!({"ok": false, "data": []}),
        of(json!({"id": "a", "host": "h"})),
        of(json!({"id": "a", "host": "h", "port": 1.5})),
        of(json!({"id": "a", "host": "h", "port": -1})),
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
