//! 64-bit integers as strings, and the formats of all integers.

use std::collections::BTreeMap;

use clusterluck::app::prelude::*;
use http_api::{AnyJson, Api};
use schemars::JsonSchema;
use serde_json::{Value, json};
use workflow::names::Task;

use super::service::*;
use super::streams::Reader;

const LEDGERS: Server<Ledger> = Server::named("ledgers");
const PAID: Field<Log<u64>> = field!(LEDGERS, paid);
const PAYOUTS: Flow<u64, u64> = Flow::named("payouts");
const PAY: Task<u64, u64> = Task::named("pay");
/// The lowest that JavaScript rounds.
const ID: u64 = (1 << 53) + 1;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Ledger {
    paid: Log<u64>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type")]
enum Party {
    Account { id: u64 },
    Guest { id: String },
    Desk { id: u32 },
    Group { members: Vec<Party>, shares: BTreeMap<String, (Option<i64>, String)> },
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
enum Reference {
    Number(u64),
    Text(String),
}

#[derive(Serialize, Deserialize)]
struct Undescribed {
    any: Value,
    ids: Vec<u64>,
}

/// Its schema has two integers, although `legacy` reads only a string.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Mixed {
    #[serde(deserialize_with = "from_text", serialize_with = "to_text")]
    legacy: u64,
    id: u64,
}

fn from_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

fn to_text<S: serde::Serializer>(number: &impl std::fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(number)
}

#[clusterluck::server]
impl Ledger {
    async fn pay(&mut self, id: u64) -> Result<u64, i64> {
        self.paid.push(id);
        if id == 0 { Err(-1) } else { Ok(id) }
    }

    async fn echo(&self, party: Party) -> Party {
        party
    }

    async fn count(&self, ids: Vec<u64>, reference: Reference) -> (usize, bool) {
        (ids.len(), matches!(reference, Reference::Text(_)))
    }

    async fn sum(&self, mixed: Mixed) -> u64 {
        mixed.legacy + mixed.id
    }

    async fn reflect(&self, value: Undescribed) -> Undescribed {
        value
    }
}

async fn payout(wf: Workflow, id: u64) -> Result<u64, Failure> {
    wf.task("pay", PAY, &id).await
}

fn app() -> App {
    App::new().shards(1).server(LEDGERS).workflow(PAYOUTS, payout).task(PAY, Limits::new())
}

fn api(node: &Node) -> Api {
    node.http().server(LEDGERS).follow(PAID).workflow(PAYOUTS).tasks(PAY)
}

async fn call(http: &Http, method: &str, body: Value) -> Answer {
    http.ask(&format!("POST /servers/ledgers/a/{method}"), &body.to_string()).await
}

fn group(id: &Value, share: &Value) -> Value {
    let members =
        json!([{"type": "Account", "id": id}, {"type": "Guest", "id": "7"}, {"type": "Desk", "id": 7}]);
    json!({"type": "Group", "members": members, "shares": {"7": [share, "7"], "8": [null, "\"7"]}})
}

#[test]
fn a_64_bit_integer_is_read_from_a_string_and_written_as_one_on_request() {
    on_app(app, async |node| {
        let http = Http::open(api(&node));
        let numbers = group(&json!(7), &json!(i64::MIN));
        let strings = group(&json!("7"), &json!(i64::MIN.to_string()));
        for body in [json!({"party": numbers}), json!({"party": strings}), strings.clone()] {
            assert_eq!(call(&http, "echo", body.clone()).await.json(), numbers);
            assert_eq!(call(&http, "echo?int64=string", body).await.json(), strings);
        }
        let many = json!({"ids": vec![ID.to_string(); 5_000], "reference": "7"});
        call(&http, "count", many).await.is(200, "[5000,true]");
        call(&http, "sum", json!({"mixed": {"legacy": "7", "id": "7"}})).await.is(200, "14");

        call(&http, "pay", json!("7")).await.is(200, "7");
        call(&http, "pay?int64=string", json!(0)).await.fails(422, "handler-error").says(r#""error":"-1""#);
        let mut paid = Reader::open(&http, "GET /servers/ledgers/a/paid?int64=string", "").await;
        assert_eq!(paid.read().await, [r#""7""#]);
        for id in ["", "-1", "07", "1.0", "1e3", " 1", "18446744073709551616"] {
            call(&http, "pay", json!({"id": id})).await.fails(400, "invalid-value");
        }
        call(&http, "pay?int64=text", json!(1)).await.fails(400, "invalid-request");

        let always = Http::open(api(&node).int64_as_strings());
        call(&always, "pay", json!(7)).await.is(200, r#""7""#);
        call(&always, "pay?int64=number", json!(7)).await.is(200, "7");
    });
}

#[test]
fn a_type_without_a_schema_is_not_rounded_either() {
    on_app(app, async |node| {
        let http = Http::open(api(&node));
        let text = ID.to_string();
        let value = json!({"any": text, "ids": [text, 7, text]});
        assert_eq!(
            call(&http, "reflect", value.clone()).await.json(),
            json!({"any": text, "ids": [ID, 7, ID]})
        );
        assert_eq!(call(&http, "reflect?int64=string", value.clone()).await.json(), value);
        let many = json!({"any": 0, "ids": vec![text; 40_000]});
        call(&http, "reflect", many).await.fails(413, "too-large").says("JsonSchema");
    });
}

#[test]
fn an_id_keeps_its_digits_through_a_run_and_its_task() {
    on_app(app, async |node| {
        let undescribed = node.http().workflow(AnyJson(PAYOUTS)).tasks(AnyJson(PAY));
        let id = json!(ID.to_string());
        let mut poll = json!({"name": "a", "slots": 2, "running": []});
        for (key, http) in [("a", Http::open(api(&node))), ("b", Http::open(undescribed))] {
            http.ask(&format!("PUT /workflows/payouts/{key}"), &id.to_string()).await.is(201, "");
            let task = loop {
                let polled = http.ask("POST /tasks/pay/poll?int64=string", &poll.to_string()).await.json();
                poll["session"] = polled["session"].clone();
                if let Some(task) = polled["tasks"].get(0) {
                    break task.clone();
                }
            };
            assert!(task["input"] == id && task["timeout_ms"].is_number(), "{task}");
            let finish = json!({"token": task["token"], "result": id});
            http.ask("POST /tasks/pay/finish", &finish.to_string()).await.is(204, "");
            assert_eq!(node.get(PAYOUTS).key(key).result().await, Ok(ID));
            assert_eq!(
                http.ask(&format!("GET /workflows/payouts/{key}/result?int64=string"), "").await.json(),
                id
            );
        }
    });
}

fn assert_formats(json: &Value) {
    if json["type"] == "integer" || json["type"][0] == "integer" {
        assert!(json["format"] == "int32" || json["format"] == "int64", "{json}");
    }
    match json {
        Value::Array(items) => items.iter().for_each(assert_formats),
        Value::Object(fields) => fields.values().for_each(assert_formats),
        _ => {}
    }
}

#[test]
fn each_integer_in_the_document_has_a_format_that_generators_know() {
    on_app(app, async |node| {
        let http = Http::open(api(&node));
        for (query, id_type) in [("", "integer"), ("?int64=string", "string")] {
            let document = http.ask(&format!("GET /openapi.json{query}"), "").await.json();
            assert_formats(&document);
            let id = |name: &str| &document["components"]["schemas"][name]["properties"]["id"];
            assert_eq!(id("Party.Desk")["format"], "int64");
            assert_eq!(id("Party.Account")["type"], id_type);
            assert_eq!(id("Input.Party.Account")["type"], id_type);
            let show = &document["paths"]["/workflows/payouts/{key}"]["get"];
            let run = &show["responses"]["200"]["content"]["application/json"]["schema"];
            assert_eq!(run["properties"]["started_ms"], json!({"type": "integer", "format": "int64"}));
            assert_eq!(show["parameters"][1]["name"] == "int64", !query.is_empty());
        }
    });
}
