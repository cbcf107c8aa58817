//! Starts, signals, results and cancellations.

use clusterluck::app::prelude::App;

use super::service::*;

const START: &str = "PUT /workflows/orders/a";
const SHOW: &str = "GET /workflows/orders/a";
const SHIP: &str = "POST /workflows/orders/a/signals/shipped";

#[test]
fn a_run_starts_once_takes_each_signal_once_and_has_its_view() {
    on_node(async |node, http| {
        http.ask(SHOW, "").await.fails(404, "no-run");
        http.ask(SHIP, r#""x""#).await.fails(404, "no-run");
        http.ask(START, r#"{"price": 1, "item": {}}"#).await.fails(400, "invalid-value").says("`item`");
        http.ask(START, r#"{"price": "1"}"#).await.is(201, "");
        http.ask(START, r#"{"items": {}, "price": 1}"#).await.is(204, "");
        http.ask(START, r#"{"price": 2}"#).await.fails(409, "input-differs");
        http.ask("GET /workflows/orders/a/result?wait=1", "").await.is(202, "");
        assert_eq!(http.ask(SHOW, "").await.json()["view"], "paid");

        http.ask(SHIP, "7").await.fails(400, "invalid-value");
        let signals = async {
            for parcel in [r#""x""#, r#""x""#, r#""y""#] {
                http.ask_with(SHIP, &[("idempotency-key", parcel)], parcel).await.is(202, "");
            }
        };
        tokio::join!(http.ask("GET /workflows/orders/a/result", ""), signals).0.is(200, r#""xy""#);
        http.ask("GET /workflows/orders/a/result?wait=0", "").await.is(200, r#""xy""#);
        http.ask(SHIP, r#""z""#).await.fails(409, "run-ended");
        assert_eq!(http.ask(SHOW, "").await.json()["view"], "shipped");
        let mut with_view = http.ask(SHOW, "").await.json();
        with_view.as_object_mut().unwrap().remove("view");
        assert_eq!(Http::open(node.http().workflow(ORDERS)).ask(SHOW, "").await.json(), with_view);
    });
}

#[tokio::test]
async fn a_signal_counts_once_for_days_and_an_expired_key_does_not_start() {
    let test = App::new().workflow(ORDERS, order).signal(ORDERS, SHIPPED).test().start().await.unwrap();
    let http = Http::open(test.http().workflow(ORDERS).signal(ORDERS, SHIPPED));
    let day = 86_400 * clusterluck::sim::SECOND;
    http.ask(START, r#"{"price": 1}"#).await.is(201, "");
    for parcel in [r#""x""#, r#""x""#, r#""y""#] {
        http.ask_with(SHIP, &[("idempotency-key", parcel)], parcel).await.is(202, "");
        test.skip(3 * day).await;
    }
    http.ask("GET /workflows/orders/a/result", "").await.is(200, r#""xy""#);
    test.skip(30 * day).await;
    http.ask(START, r#"{"price": 1}"#).await.fails(409, "run-expired").says("`delete`");
}

#[test]
fn a_run_without_a_result_shows_its_status_and_not_its_failure() {
    on_node(async |_, http| {
        http.ask("PUT /workflows/orders/free", r#"{"price": 0}"#).await.is(201, "");
        http.ask("GET /workflows/orders/free/result", "").await.fails(409, "no-result").says("failed");
        http.ask(START, r#"{"price": 1}"#).await.is(201, "");
        http.ask("POST /workflows/orders/a/cancel", r#"{"dry_run": true}"#).await.fails(400, "invalid-value");
        http.ask("POST /workflows/orders/a/cancel", "").await.is(202, "");
        http.ask("GET /workflows/orders/a/result", "").await.fails(409, "no-result").says("cancelled");
    });
}

#[test]
fn a_long_wait_is_answered_within_a_minute() {
    on_node(async |node, http| {
        http.ask(START, r#"{"price": 1}"#).await.is(201, "");
        assert_eq!(seconds_of_long_wait(&http).await, 45);
        let patient = Http::open(api(&node).longest_wait(300 * clusterluck::sim::SECOND));
        assert_eq!(seconds_of_long_wait(&patient).await, 70);
    });
}

async fn seconds_of_long_wait(http: &Http) -> u64 {
    let began = tokio::time::Instant::now();
    http.ask("GET /workflows/orders/a/result?wait=70", "").await.is(202, "");
    began.elapsed().as_secs()
}

#[test]
fn head_has_the_status_and_the_headers_of_get() {
    on_node(async |_, http| {
        http.ask("HEAD /workflows/orders/a", "").await.is(404, "");
        http.ask(START, r#"{"price": 1}"#).await.is(201, "");
        for (path, media_type) in [
            ("/workflows/orders/a", "application/json"),
            ("/workflows/orders/a/progress", "text/event-stream"),
            ("/openapi.json", "application/json"),
        ] {
            let answer = http.ask_with(&format!("HEAD {path}"), &[("content-type", "")], "").await;
            answer.is(200, "");
            assert_eq!(answer.headers["content-type"], media_type);
        }
        http.ask("HEAD /workflows/orders/a/cancel", "").await.is(405, "");
    });
}
