//! Calls, who may make them, and their description.

use std::convert::Infallible;

use axum::Router;
use axum::body::Body;
use clusterluck::app::prelude::*;
use futures_util::stream;
use http_api::{Access, Action, Scheme};
use serde_json::json;

use super::service::*;

const ADD: &str = "POST /servers/accounts/ada/add";

#[test]
fn an_err_is_a_problem_with_its_value_and_changes_nothing() {
    on_node(async |_, http| {
        http.ask(ADD, r#"{"amount": "1.50"}"#).await.is(200, r#""1.50""#);
        http.ask(ADD, r#"{"amount": -2}"#).await.fails(422, "handler-error").says(r#""error":{"by":"0.50"}"#);
        http.ask(ADD, "\u{feff}{\"amount\": 0}\r\n").await.is(200, r#""1.50""#);
        http.ask("POST /servers/accounts/ada/crash", "")
            .await
            .fails(500, "internal")
            .says(r#""executed":"no""#);
    });
}

#[test]
fn a_repeated_request_takes_effect_once_also_after_an_unknown_outcome() {
    on_node(async |_, http| {
        let key = [("idempotency-key", "one")];
        for body in [r#"{"amount": 5, "note": "a"}"#, r#"{"note":"a","amount":5}"#] {
            http.ask_with(ADD, &key, body).await.is(200, r#""5""#);
        }
        http.ask_with(ADD, &key, r#"{"amount": 6}"#).await.fails(409, "idempotency-key-reused");
        let linger = || http.ask_with("POST /servers/accounts/ada/linger", &[("idempotency-key", "two")], "");
        linger().await.fails(504, "outcome-unknown").says(r#""executed":"maybe""#);
        linger().await.is(200, "null");
        http.ask(ADD, r#"{"amount": 0}"#).await.is(200, r#""6""#);
    });
}

#[test]
fn bad_input_gets_a_problem_that_names_its_cause() {
    on_node(async |_, http| {
        for (body, status, code, cause) in [
            (r#"{"amount": 1"#, 400, "malformed-json", "column 12"),
            (r#"{"amount": 1, "nose": "a"}"#, 400, "invalid-value", "`nose`"),
            (r#"{"amount": 1, "amount": 2}"#, 400, "invalid-value", "`amount`"),
            (r#"{"amount": 1.000000000000000001}"#, 400, "invalid-value", "1.000000000000000001"),
            ("", 400, "invalid-value", "`amount`"),
            (&"[".repeat(100_000), 413, "too-large", "nested"),
            (&" ".repeat(2 << 20), 413, "too-large", "1048576"),
        ] {
            http.ask(ADD, body).await.fails(status, code).says(cause);
        }
        let echo = "POST /servers/accounts/ada/echo";
        http.ask(echo, r#"{"value": {"any": 1, "other": 2}}"#)
            .await
            .fails(400, "invalid-value")
            .says("other");
        http.ask(echo, r#"{"value": {"any": 1, "friend": "accounts/bob"}}"#)
            .await
            .fails(400, "invalid-value");
        let brackets = json!({"any": "\"[".repeat(200), "friend": null}).to_string();
        http.ask(echo, &brackets).await.is(200, &brackets);

        let one = r#"{"amount": 1}"#;
        http.ask_with(ADD, &[("content-type", "text/plain")], one).await.fails(415, "wrong-content-type");
        http.ask_with(ADD, &[("idempotency-key", "")], one).await.fails(400, "invalid-request");
        http.ask_with(ADD, &[], vec![0xff]).await.fails(400, "malformed-json");
        let endless = Body::from_stream(stream::repeat(Ok::<_, Infallible>(" ".repeat(1_000))));
        http.ask_with(ADD, &[], endless).await.fails(413, "too-large");
        let unfinished = Body::from_stream(stream::pending::<Result<String, Infallible>>());
        http.ask_with(ADD, &[], unfinished).await.fails(408, "too-slow");
        http.ask(ADD, one).await.is(200, r#""1""#);
    });
}

#[test]
fn only_what_is_listed_can_be_reached() {
    on_node(async |node, all| {
        for path in [
            "accounts/ada/reset",
            "accounts/ada/pin",
            "accounts/ada/audit",
            "accounts/ada/$json",
            "accounts/ada/add@1",
            "accounts/a/b/add",
            "accounts",
            "workflow:orders/a/workflow.control",
        ] {
            all.ask(&format!("POST /servers/{path}"), "").await.fails(404, "no-route");
        }
        for path in ["terminate", "signals/other"] {
            all.ask(&format!("POST /workflows/orders/a/{path}"), "").await.fails(404, "no-route");
        }
        assert_eq!(
            all.ask("DELETE /workflows/orders/a", "").await.fails(405, "wrong-method").headers["allow"],
            "GET, HEAD, PUT"
        );

        let some = Http::open(node.http().methods(ACCOUNTS, ["reset", "pin"]));
        some.ask("POST /servers/accounts/ada/pin", "").await.is(200, "4711");
        some.ask(ADD, r#"{"amount": 1}"#).await.fails(404, "no-route");
        some.ask("POST /servers/accounts/ada/reset", "{}").await.is(202, "");
        let mistaken = node.http().methods(ACCOUNTS, ["rest"]).allow_anyone().router::<()>();
        assert_eq!(mistaken.unwrap_err().reason, "the server `accounts` has no method `rest`");
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Vault;

#[clusterluck::server]
impl Vault {
    async fn open(&self) {}
}

#[test]
fn a_server_without_a_pub_call_fails_the_start() {
    on_node(async |node, _| {
        let router = node.http().server(Server::<Vault>::named("vaults")).allow_anyone().router::<()>();
        let reason = router.unwrap_err().reason;
        assert!(reason.contains("`vaults` has no `pub` call") && reason.contains("open"), "{reason}");
    });
}

#[test]
fn each_route_rejects_an_unknown_parameter() {
    on_node(async |node, _| {
        let http = Http::open(api(&node).ready());
        let document = http.ask("GET /openapi.json", "").await.json();
        let mut lines = vec!["GET /openapi.json".to_owned(), "GET /ready".to_owned()];
        for (path, methods) in document["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys() {
                lines.push(format!("{} {}", method.to_uppercase(), path.replace("{key}", "a")));
            }
        }
        for line in lines {
            // The second belongs to other routes.
            for name in ["dry_run", "limit"] {
                let answer = http.ask(&format!("{line}?{name}=1"), "{}").await;
                answer.fails(400, "invalid-request").says(&format!("unknown parameter `{name}`"));
            }
        }
    });
}

#[test]
fn authorize_sees_the_key_that_the_store_gets() {
    on_node(async |node, _| {
        let http = Http(api(&node).authorize(|_, target| target.key.starts_with("acme/")).router().unwrap());
        let ask = async |key: &str| http.ask(&format!("POST /servers/accounts/{key}/context"), "").await;
        for (written, key) in [
            ("%61cme%2f..%2Fother", "acme/../other"),
            ("acme%2F%252F+", "acme/%2F+"),
            ("acme%2F%00%0D%0Ae%CC%81", "acme/\0\r\ne\u{301}"),
        ] {
            assert_eq!(ask(written).await.json()[0], key);
        }
        for key in ["other%2Fa", "acme%252Fa", "acme%EF%BC%8Fa", "ACME%2Fa", "..", "%2Facme%2Fa"] {
            ask(key).await.fails(403, "forbidden");
        }
        for key in ["", "acme%C0%AFa", "acme%2F%", "acme%2F%u002f", &"a".repeat(256)] {
            ask(key).await.fails(400, "invalid-request");
        }
        ask("acme%2Fa/../other").await.fails(404, "no-route");

        let document = Http::open(api(&node)).ask("GET /openapi.json", "").await.json();
        for (path, methods) in document["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys() {
                http.ask(&format!("{} {}", method.to_uppercase(), path.replace("{key}", "other")), "")
                    .await
                    .fails(403, "forbidden");
            }
        }
    });
}

#[test]
fn traceparent_continues_a_trace_unless_it_is_malformed() {
    on_node(async |_, http| {
        let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        for (header, seen) in [(parent, Some(parent)), (&parent.to_uppercase(), None), (&parent[..40], None)]
        {
            let answer =
                http.ask_with("POST /servers/accounts/ada/context", &[("traceparent", header)], "").await;
            assert_eq!(answer.json()[1].as_str(), seen);
        }
    });
}

#[test]
fn the_document_has_the_types_and_the_place_of_its_router() {
    on_node(async |_, http| {
        let document = Http(Router::new().nest("/api/{version}", http.0))
            .ask("GET /api/v1/openapi.json", "")
            .await
            .json();
        assert_eq!(document["servers"][0]["url"], "/api/v1");
        let method = |name| &document["paths"][format!("/servers/accounts/{{key}}/{name}")]["post"];
        let body = |name| &method(name)["requestBody"]["content"]["application/json"]["schema"];
        assert_eq!(method("add")["description"], "Returns the balance.");
        assert_eq!(body("add")["required"], json!(["amount"]));
        assert_eq!(body("echo")["properties"]["value"], json!({}));
        assert_eq!(
            method("add")["responses"]["200"]["content"]["application/json"]["schema"]["type"],
            "string"
        );
        assert!(method("add")["responses"]["422"].to_string().contains("/Overdrawn"));
        assert_eq!(document["components"]["schemas"]["Input.Order"]["required"], json!(["price"]));
        for rest in document.to_string().split("\"$ref\":\"#").skip(1) {
            assert!(document.pointer(rest.split('"').next().unwrap()).is_some(), "{rest}");
        }
    });
}

#[test]
fn a_key_in_the_query_is_authorized_and_decoded_once() {
    on_node(async |node, open| {
        let http = Http(api(&node).authorize(|_, target| target.key.starts_with("acme/")).router().unwrap());
        let ask =
            async |query: &str| http.ask(&format!("POST /servers/accounts/-/context?{query}"), "").await;
        for (query, key) in [("key=acme//../a", "acme//../a"), ("&key=acme%2F%252F+%2B=", "acme/%2F +=")] {
            assert_eq!(ask(query).await.json()[0], key);
        }
        ask("key=other/a").await.fails(403, "forbidden");
        for query in ["key=", "key=acme/a&k%65y=other/a", "key=acme/%ff", "key=acme/%"] {
            ask(query).await.fails(400, "invalid-request");
        }
        assert_eq!(open.ask("POST /servers/accounts/-/context?key=-", "").await.json()[0], "-");
        for rest in ["-/context", "%2D/context?", "-/context?id=ada", "ada/context?key=bob"] {
            open.ask(&format!("POST /servers/accounts/{rest}"), "")
                .await
                .fails(400, "invalid-request")
                .says("`key`");
        }
        open.ask("POST /servers/accounts/acme/a/context", "").await.fails(404, "no-route").says("proxy");
        let document = open.ask("GET /openapi.json?keys=query", "").await.json();
        let key = &document["paths"]["/servers/accounts/-/context"]["post"]["parameters"][0];
        assert_eq!((&key["in"], &key["required"]), (&json!("query"), &json!(true)));
    });
}

#[test]
fn the_quotes_are_no_part_of_an_idempotency_key_unless_it_was_stored_with_them() {
    on_node(async |node, http| {
        let one = r#"{"amount": 1}"#;
        for key in [r#""a\"\\b""#, r#"a"\b"#] {
            http.ask_with(ADD, &[("idempotency-key", key)], one).await.is(200, r#""1""#);
        }
        // As release 0.1.5 has passed it on.
        let text = [one, genserver::JsonRequest::STRICT].concat();
        let message = genserver::JsonRequest { tag: "add".to_owned(), version: Some(1), text };
        node.get(ACCOUNTS).key("ada").call_json(message).idempotency_key(r#""old""#).await.unwrap().unwrap();
        http.ask_with(ADD, &[("idempotency-key", r#""old""#)], one).await.is(200, r#""2""#);
    });
}

#[test]
fn a_caller_without_credentials_gets_401_and_the_document_names_their_places() {
    on_node(async |node, _| {
        let api = api(&node).security(Scheme::Bearer).security(Scheme::Cookie("token"));
        let api = api.access(|request, target| match request.headers.get("authorization") {
            _ if target.action == Action::Describe => Access::Allowed,
            Some(user) => (user == target.key).into(),
            None => Access::Unauthenticated,
        });
        let http = Http(api.router().unwrap());
        assert_eq!(
            http.ask(ADD, "").await.fails(401, "unauthenticated").headers["www-authenticate"],
            "Bearer"
        );
        http.ask_with(ADD, &[("authorization", "bob")], "").await.fails(403, "forbidden");
        http.ask_with(ADD, &[("authorization", "ada")], r#"{"amount": 1}"#).await.is(200, r#""1""#);
        let document = http.ask("GET /openapi.json", "").await.json();
        assert_eq!(document["security"], json!([{"bearer": []}, {"cookie_token": []}]));
        assert_eq!(document["components"]["securitySchemes"]["cookie_token"]["in"], "cookie");
    });
}

#[tokio::test]
async fn a_kind_remembers_its_idempotency_keys_for_its_own_time() {
    const METERS: Server<Account> = Server::named("meters");
    let day = 86_400 * clusterluck::sim::SECOND;
    let app =
        App::new().server(ACCOUNTS).server_with(METERS, durable::Kind::default().idempotency_ttl(7 * day));
    let test = app.test().start().await.unwrap();
    let add = |kind: Server<Account>, key: &str| test.get(kind).key(key).add(1.into(), None);
    for (after_a_day, after_a_week) in [(1, 1), (2, 1), (3, 2)] {
        assert_eq!(add(ACCOUNTS, "a").idempotency_key("17").await.unwrap().ok(), Some(after_a_day.into()));
        assert_eq!(add(METERS, "a").idempotency_key("17").await.unwrap().ok(), Some(after_a_week.into()));
        let both = test.store().atomically((add(ACCOUNTS, "b"), add(METERS, "b"))).idempotency_key("17");
        assert!(both.await.unwrap().is_ok());
        let balance = test.get(ACCOUNTS).key("b").add(0.into(), None).await.unwrap();
        assert_eq!(balance.ok(), Some(after_a_week.into()));
        test.skip(5 * day).await;
        pass(20).await;
    }
}
