//! Logs and progress as server-sent events.

use axum::body::Body;
use clusterluck::app::prelude::*;
use clusterluck::sim::SECOND;
use http_body_util::BodyExt;
use serde_json::json;

use super::service::*;

const NOTES_OF_ADA: &str = "GET /servers/accounts/ada/notes";

pub(super) struct Reader {
    body: Body,
    last_id: String,
}

impl Reader {
    pub(super) async fn open(http: &Http, line: &str, last_id: &str) -> Self {
        let response = http.send(line, &[("last-event-id", last_id)], Body::empty()).await;
        assert_eq!(response.headers()["content-type"], "text/event-stream");
        Self { body: response.into_body(), last_id: String::new() }
    }

    /// The names and data of the events that arrive now.
    pub(super) async fn read(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while let Ok(Some(frame)) = tokio::time::timeout(SECOND, self.body.frame()).await {
            for line in str::from_utf8(frame.unwrap().data_ref().unwrap()).unwrap().split(['\r', '\n']) {
                match line.split_once(": ") {
                    Some(("id", id)) => self.last_id = id.to_owned(),
                    Some(("event" | "data", text)) => lines.push(text.to_owned()),
                    _ => {}
                }
            }
        }
        lines
    }
}

async fn note(http: &Http, text: &str) {
    http.ask("POST /servers/accounts/ada/add", &json!({"amount": 0, "note": text}).to_string())
        .await
        .is(200, r#""0""#);
}

#[test]
fn a_log_resumes_at_its_last_id_and_reports_a_gap() {
    on_node(async |_, http| {
        let _stalled = Reader::open(&http, NOTES_OF_ADA, "").await;
        let mut first = Reader::open(&http, NOTES_OF_ADA, "").await;
        note(&http, "a\n\nevent: gap\rid: 7").await;
        assert_eq!(first.read().await, [r#""a\n\nevent: gap\rid: 7""#]);
        note(&http, "b").await;
        note(&http, "c").await;
        let from_two = format!("{NOTES_OF_ADA}?from=2");
        assert_eq!(Reader::open(&http, &from_two, "").await.read().await, [r#""c""#]);
        assert_eq!(Reader::open(&http, &from_two, &first.last_id).await.read().await, [r#""b""#, r#""c""#]);
        http.ask("POST /servers/accounts/ada/forget", "").await.is(200, "null");
        assert_eq!(
            Reader::open(&http, NOTES_OF_ADA, &first.last_id).await.read().await,
            ["gap", r#"{"first":2}"#, r#""c""#]
        );
        http.ask_with("GET /servers/accounts/bob/notes", &[("last-event-id", &first.last_id)], "")
            .await
            .fails(400, "invalid-request");
    });
}

#[tier::slow]
#[test]
fn streams_and_waits_are_bounded_in_number_and_in_time() {
    on_node(async |node, _| {
        let http = Http::open(api(&node).streams(1));
        http.ask("PUT /workflows/orders/a", r#"{"price": 1}"#).await.is(201, "");
        let only = Reader::open(&http, NOTES_OF_ADA, "").await;
        assert_eq!(Reader::open(&http, NOTES_OF_ADA, "").await.read().await[0], "problem");
        assert_eq!(
            http.ask("GET /workflows/orders/a/result", "").await.fails(503, "overloaded").headers["retry-after"],
            "1"
        );
        tokio::time::timeout(600 * SECOND, only.body.collect()).await.unwrap().unwrap();
        assert!(Reader::open(&http, NOTES_OF_ADA, "").await.read().await.is_empty());
    });
}

#[test]
fn progress_ends_with_its_run() {
    on_node(async |_, http| {
        let progress = "GET /workflows/orders/a/progress";
        http.ask(progress, "").await.fails(404, "no-run");
        http.ask("PUT /workflows/orders/a", r#"{"price": 1, "items": {"7": 18446744073709551615}}"#)
            .await
            .is(201, "");
        let mut reader = Reader::open(&http, progress, "").await;
        assert_eq!(
            reader.read().await,
            [
                r#"{"step":"pack\n","value":{"7":"18446744073709551615"}}"#,
                "step-ended",
                r#"{"step":"pack\n"}"#
            ]
        );
        http.ask("POST /workflows/orders/a/cancel", "").await.is(202, "");
        assert_eq!(reader.read().await, ["end", "{}"]);
        http.ask_with(progress, &[("last-event-id", &reader.last_id)], "").await.is(204, "");
    });
}

#[test]
fn a_quiet_or_refused_stream_repeats_the_id_of_its_client() {
    on_node(async |node, http| {
        note(&http, "a").await;
        let mut first = Reader::open(&http, NOTES_OF_ADA, "").await;
        first.read().await;
        for http in [http, Http::open(api(&node).streams(0))] {
            let mut again = Reader::open(&http, NOTES_OF_ADA, &first.last_id).await;
            again.read().await;
            assert_eq!(again.last_id, first.last_id);
        }
    });
}

#[test]
fn a_stream_from_now_keeps_its_place_before_its_first_entry() {
    on_node(async |_, http| {
        let from_now = format!("{NOTES_OF_ADA}?from=now");
        for text in ["first", "second"] {
            let mut quiet = Reader::open(&http, &from_now, "").await;
            assert!(quiet.read().await.is_empty());
            note(&http, text).await;
            assert_eq!(
                Reader::open(&http, &from_now, &quiet.last_id).await.read().await,
                [json!(text).to_string()]
            );
        }
        http.ask(&format!("{NOTES_OF_ADA}?from=then"), "").await.fails(400, "invalid-request");

        http.ask("PUT /workflows/orders/a", r#"{"price": 1}"#).await.is(201, "");
        pass(1).await;
        let mut progress = Reader::open(&http, "GET /workflows/orders/a/progress?from=now", "").await;
        http.ask("POST /workflows/orders/a/cancel", "").await.is(202, "");
        assert_eq!(progress.read().await, ["end", "{}"]);
    });
}

/// An account in a build that reads only notes of one letter.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Terse {
    notes: Log<char>,
}

#[clusterluck::server]
impl Terse {}

#[test]
fn an_unreadable_entry_is_reported_once_and_passed() {
    on_node(async |node, http| {
        let terse = Http::open(node.http().follow(field!(Server::<Terse>::named("accounts"), notes)));
        note(&http, "a").await;
        note(&http, "long").await;
        let mut reader = Reader::open(&terse, NOTES_OF_ADA, "").await;
        assert_eq!(reader.read().await, [r#""a""#, "unreadable", r#"{"number":1}"#]);
        note(&http, "b").await;
        assert_eq!(Reader::open(&terse, NOTES_OF_ADA, &reader.last_id).await.read().await, [r#""b""#]);
        assert_eq!(reader.read().await, [r#""b""#]);
    });
}
