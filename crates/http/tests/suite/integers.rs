//! Numbers that JavaScript or JSON would change, and the formats of all integers.
#![expect(unreachable_pub, reason = "the types of a `pub` method must be `pub` too")]

use std::collections::BTreeMap;

use clusterluck::app::prelude::*;
use http_api::{AnyJson, Api};
use schemars::JsonSchema;
use serde_json::{Value, json};
use workflow::Retry;
use workflow::names::{Task, View, ViewIndex};

use super::service::*;
use super::streams::Reader;

const LEDGERS: Server<Ledger> = Server::named("ledgers");
const PAID: Field<Log<u64>> = field!(LEDGERS, paid);
const SHARES: Field<Log<Option<f64>>> = field!(LEDGERS, shares);
const PAYOUTS: Flow<u64, u64> = Flow::named("payouts");
const PAY: Task<u64, u64> = Task::named("pay");
const RATIOS: Flow<u32, Option<f64>> = Flow::named("ratios");
const RATIO: View<Option<f64>> = RATIOS.view();
const BY_KEY: ViewIndex<Option<f64>, u64> = RATIO.index("by_key", |_, _| vec![ID]);
const SHOW: Task<Option<f64>, ()> = Task::named("show");
/// The lowest that JavaScript rounds.
const ID: u64 = (1 << 53) + 1;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Ledger {
    paid: Log<u64>,
    shares: Log<Option<f64>>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type")]
pub enum Party {
    Account { id: u64 },
    Guest { id: String },
    Desk { id: u32 },
    Group { members: Vec<Party>, shares: BTreeMap<String, (Option<i64>, String)> },
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Reference {
    Number(u64),
    Text(String),
}

#[derive(Serialize, Deserialize)]
pub struct Undescribed {
    any: Value,
    ids: Vec<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    others: Vec<(u128, Party, Owner)>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Owner {
    Person { passport: String, id: i64 },
}

/// Its schema has two integers, although `legacy` reads only a string.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Mixed {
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
    pub async fn pay(&mut self, id: u64) -> Result<u64, i64> {
        self.paid.push(id);
        if id == 0 { Err(-1) } else { Ok(id) }
    }

    pub async fn echo(&self, party: Party) -> Party {
        party
    }

    pub async fn count(&self, ids: Vec<u64>, reference: Reference) -> (usize, bool) {
        (ids.len(), matches!(reference, Reference::Text(_)))
    }

    pub async fn sum(&self, mixed: Mixed) -> u64 {
        mixed.legacy + mixed.id
    }

    pub async fn reflect(&self, value: Undescribed) -> Undescribed {
        value
    }

    pub async fn divide(&mut self, dividend: f64, divisor: f64) -> Option<f64> {
        self.shares.push(Some(dividend / divisor));
        Some(dividend / divisor)
    }
}

async fn ratio(wf: Workflow, divisor: u32) -> Result<Option<f64>, Failure> {
    let ratio = Some(1.0 / f64::from(divisor));
    wf.set_view(RATIO, &ratio);
    wf.step("report", async |step| step.emit(&ratio).await).await?;
    let shown = wf.task("show", SHOW, &ratio).retry(Retry::default().fail_after(1)).await;
    assert!(shown.unwrap_err().to_string().contains("NaN or infinite"));
    Ok(ratio)
}

async fn payout(wf: Workflow, id: u64) -> Result<u64, Failure> {
    wf.task("pay", PAY, &id).await
}

fn app() -> App {
    let app = App::new().shards(1).server(LEDGERS).workflow(PAYOUTS, payout).task(PAY, Limits::new());
    let ratios = workflow::Kind::new(ratio).initial_view(RATIO, |_, _| None);
    app.workflow_with(RATIOS, ratios).view_index(BY_KEY).task(SHOW, Limits::new())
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
            assert_eq!(
                call(&http, "echo", body.clone()).await.json(),
                group(&json!(7), &json!(i64::MIN.to_string()))
            );
            assert_eq!(call(&http, "echo?int64=number", body.clone()).await.json(), numbers);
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
        call(&always, "pay?int64=safe", json!(7)).await.is(200, "7");
    });
}

#[test]
fn by_default_only_an_integer_that_javascript_would_round_is_a_string() {
    on_app(app, async |node| {
        let http = Http::open(api(&node));
        let mut paid = Reader::open(&http, "GET /servers/ledgers/a/paid", "").await;
        for (id, written) in [
            (ID - 2, "9007199254740991"),
            (ID - 1, r#""9007199254740992""#),
            (u64::MAX, r#""18446744073709551615""#),
        ] {
            call(&http, "pay", json!(id)).await.is(200, written);
            assert_eq!(paid.read().await, [written]);
        }
        for offset in 0..20 {
            let value = json!({"any": "x".repeat(offset), "ids": [ID]});
            assert_eq!(call(&http, "reflect", value).await.json()["ids"][0], ID.to_string());
        }
        call(&http, "pay", json!(0)).await.says(r#""error":-1"#);
        call(&http, "divide", json!([1e19, 1])).await.is(200, &json!(1e19).to_string());
    });
}

#[test]
fn a_float_that_json_lacks_fails_and_is_never_null() {
    on_app(app, async |node| {
        let http =
            Http::open(api(&node).follow(SHARES).workflow(RATIOS).view(RATIO).view_index(BY_KEY).tasks(SHOW));
        for dividend in [0, 1, -1] {
            call(&http, "divide", json!([dividend, 0]))
                .await
                .fails(500, "internal")
                .says(r#""executed":"yes""#);
        }
        let mut shares = Reader::open(&http, "GET /servers/ledgers/a/shares?from=2", "").await;
        assert_eq!(shares.read().await, ["unreadable", r#"{"number":2}"#]);

        http.ask("PUT /workflows/ratios/a", "0").await.is(201, "");
        let mut poll = json!({"name": "a", "slots": 1, "running": []});
        while !node.get(RATIOS).key("a").describe().await.unwrap().status.has_ended() {
            let polled = http.ask("POST /tasks/show/poll", &poll.to_string()).await.json();
            assert_eq!(polled["tasks"], json!([]));
            poll["session"] = polled["session"].clone();
        }
        for path in ["workflows/ratios/a", "workflows/ratios/a/result", "views/ratios/by_key"] {
            http.ask(&format!("GET /{path}"), "").await.fails(500, "internal");
        }
        let events = Reader::open(&http, "GET /workflows/ratios/a/progress", "").await.read().await;
        assert!(events.contains(&"unreadable".to_owned()) && !events.concat().contains("null"), "{events:?}");
    });
}

#[test]
fn a_type_without_a_schema_is_not_rounded_either() {
    on_app(app, async |node| {
        let http = Http::open(api(&node));
        let text = ID.to_string();
        let value = json!({"any": text, "ids": [text, 7, text]});
        assert_eq!(
            call(&http, "reflect?int64=number", value.clone()).await.json(),
            json!({"any": text, "ids": [ID, 7, ID]})
        );
        let other =
            json!([u128::MAX.to_string(), {"type": "Account", "id": text}, {"passport": text, "id": text}]);
        for value in [value, json!({"any": 0, "ids": vec![&text; 40_000], "others": [other, other]})] {
            assert_eq!(call(&http, "reflect", value.clone()).await.json(), value);
        }
        let many = json!({"any": 0, "ids": [], "others": vec![other; 3_000]});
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
                let polled = http.ask("POST /tasks/pay/poll", &poll.to_string()).await.json();
                poll["session"] = polled["session"].clone();
                if let Some(task) = polled["tasks"].get(0) {
                    break task.clone();
                }
            };
            assert!(task["input"] == id && task["timeout_ms"].is_number(), "{task}");
            let finish = json!({"token": task["token"], "result": id});
            http.ask("POST /tasks/pay/finish", &finish.to_string()).await.is(204, "");
            assert_eq!(node.get(PAYOUTS).key(key).result().await, Ok(ID));
            assert_eq!(http.ask(&format!("GET /workflows/payouts/{key}/result"), "").await.json(), id);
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
        for (query, id_types) in [
            ("", &["integer", "string"][..]),
            ("?int64=number", &["integer"]),
            ("?int64=string", &["string"]),
        ] {
            let document = http.ask(&format!("GET /openapi.json{query}"), "").await.json();
            assert_formats(&document);
            let id = |name: &str| &document["components"]["schemas"][name]["properties"]["id"];
            assert_eq!(id("Party.Desk")["format"], "int64");
            for id in [id("Party.Account"), id("Input.Party.Account")] {
                let forms = id["anyOf"].as_array().map_or(std::slice::from_ref(id), Vec::as_slice);
                assert_eq!(Vec::from_iter(forms.iter().map(|form| form["type"].as_str().unwrap())), id_types);
            }
            let show = &document["paths"]["/workflows/payouts/{key}"]["get"];
            let run = &show["responses"]["200"]["content"]["application/json"]["schema"];
            assert_eq!(run["properties"]["started_ms"], json!({"type": "integer", "format": "int64"}));
            assert_eq!(show["parameters"][1]["name"] == "int64", !query.is_empty());
        }
    });
}
