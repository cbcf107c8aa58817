//! Slow clients, and the drain.

use std::io;

use axum::Router;
use axum::body::Body;
use axum::routing::get;
use clusterluck::sim::SECOND;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http_api::Serving;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::service::*;

struct Pipes(mpsc::Receiver<DuplexStream>);

impl axum::serve::Listener for Pipes {
    type Io = DuplexStream;
    type Addr = ();

    async fn accept(&mut self) -> (DuplexStream, ()) {
        (self.0.recv().await.unwrap(), ())
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

struct Dialer(mpsc::Sender<DuplexStream>);

fn serve(router: Router) -> (Dialer, Serving) {
    let router = router
        .route("/", get("hello"))
        .route("/slow", get(|| pass(20)))
        .route("/large", get(async || "x".repeat(100_000)));
    let (sender, receiver) = mpsc::channel(1);
    (Dialer(sender), Serving::on(Pipes(receiver), router))
}

impl Dialer {
    async fn send(&self, text: &str) -> DuplexStream {
        let (mut client, server) = tokio::io::duplex(1_024);
        self.0.send(server).await.unwrap();
        client.write_all(text.as_bytes()).await.unwrap();
        client
    }

    async fn get(&self, path: &str) -> DuplexStream {
        self.send(&format!("GET {path} HTTP/1.1\r\n\r\n")).await
    }
}

/// All that the server sends, and after how many seconds it closes.
async fn rest(mut client: DuplexStream) -> (String, u64) {
    let began = Instant::now();
    let mut text = String::new();
    client.read_to_string(&mut text).await.unwrap();
    (text, began.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn each_stage_of_a_connection_has_its_own_time() {
    let (dialer, _serving) = serve(Router::new());
    let mut reused = dialer.get("/").await;
    pass(100).await;
    reused.write_all(b"GET / HT").await.unwrap();
    let unfinished = dialer.send("GET / HTTP/1.1\r\nhost").await;
    for (text, seconds) in <[_; 2]>::from(tokio::join!(rest(reused), rest(unfinished))) {
        assert!(text.contains("408") && text.contains("too-slow") && seconds == 10, "{seconds}: {text}");
    }
    let (text, seconds) = rest(dialer.get("/slow").await).await;
    assert_eq!((text.matches("HTTP/1.1 ").count(), text.contains("200 OK"), seconds), (1, true, 680));
    let stalled = dialer.get("/large").await;
    pass(31).await;
    assert_eq!(rest(stalled).await.0.len(), 1_024);
}

#[test]
fn a_drain_ends_streams_at_once_and_answers_all_requests() {
    on_node(async |_, http| {
        let (dialer, serving) = serve(http.0);
        let stream = dialer.get("/servers/accounts/ada/notes").await;
        let slow = dialer.get("/slow").await;
        pass(1).await;
        let clients = async {
            pass(9).await;
            let (late, seconds) = rest(dialer.get("/").await).await;
            assert!(late.contains("connection: close") && late.ends_with("hello") && seconds == 0, "{late}");
            assert!(rest(stream).await.0.ends_with("\r\n0\r\n\r\n"));
            pass(1).await;
            assert!(dialer.0.is_closed());
            assert!(rest(slow).await.0.contains("200 OK"));
        };
        assert_eq!(tokio::join!(serving.drain(30 * SECOND), clients).0, Ok(()));
    });
}

#[tokio::test(start_paused = true)]
async fn a_drain_reports_the_requests_that_it_drops() {
    let (dialer, serving) = serve(Router::new());
    let _idle = dialer.get("/").await;
    let slow = dialer.get("/slow").await;
    assert_eq!(serving.drain(3 * SECOND).await.unwrap_err().connections, 1);
    assert_eq!(rest(slow).await, (String::new(), 0));
}

#[test]
fn unfinished_bodies_share_one_budget_until_they_time_out() {
    on_node(async |_, http| {
        let add = |body: Body| http.ask_with("POST /servers/accounts/ada/add", &[], body);
        let small = || add(r#"{"amount": "1"}"#.into());
        let unfinished = |_| {
            let first = stream::iter([io::Result::Ok(vec![b' '; 1 << 20])]);
            add(Body::from_stream(first.chain(stream::pending())))
        };
        let meanwhile = async {
            pass(1).await;
            small().await
        };
        let (slow, rejected) = tokio::join!(join_all((0..128).map(unfinished)), meanwhile);
        assert!(slow.iter().all(|answer| answer.status == 408));
        assert!(rejected.fails(503, "overloaded").headers.contains_key("retry-after"));
        small().await.is(200, r#""1""#);
    });
}

#[test]
fn an_answer_before_the_end_of_its_request_announces_that_the_connection_closes() {
    on_node(async |_, http| {
        assert_eq!(http.ask("POST /servers/accounts/ada/other", "{}").await.headers["connection"], "close");
        let (dialer, _serving) = serve(http.0);
        let call = "/servers/accounts/ada/forget";
        for (path, ending, closes) in [
            ("/", "content-length: 2\r\n\r\n", true),
            ("/servers/accounts/ada/other", "transfer-encoding: chunked\r\n\r\n", true),
            (call, "content-length: 9999999\r\n\r\n", true),
            (call, "content-length: 1\r\n\r\n{", false),
            (call, "transfer-encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n", false),
            ("/", "\r\n", false),
        ] {
            let request = format!("POST {path} HTTP/1.1\r\ncontent-type: application/json\r\n{ending}");
            let mut client = dialer.send(&request).await;
            let mut bytes = Vec::new();
            let is_closed = tokio::time::timeout(SECOND, client.read_to_end(&mut bytes)).await.is_ok();
            let says_so = String::from_utf8(bytes).unwrap().contains("connection: close");
            assert_eq!((is_closed, says_so), (closes, closes), "{request}");
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_opens_as_the_listener_closes_gets_its_answer() {
    let (dialer, serving) = serve(Router::new());
    let client = async {
        tokio::time::sleep(SECOND * 99 / 100).await;
        let mut late = dialer.send("").await;
        tokio::time::sleep(SECOND / 10).await;
        late.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(rest(late).await.0.ends_with("hello"));
    };
    assert_eq!(tokio::join!(serving.drain(3 * SECOND), client).0, Ok(()));
}

#[test]
fn a_gateway_is_ready_unless_it_drains_or_reaches_no_shard() {
    on_node(async |node, unlisted| {
        unlisted.ask("GET /ready", "").await.is(404, "");
        let http = Http(node.http().ready().authorize(|_, _| false).router().unwrap());
        http.ask("GET /ready", "").await.is(200, "ready\n");
        let (dialer, serving) = serve(http.0.clone());
        let probe = async {
            pass(1).await;
            rest(dialer.get("/ready").await).await.0
        };
        assert!(tokio::join!(serving.drain(6 * SECOND), probe).1.starts_with("HTTP/1.1 503"));
        let _stopped = node.shutdown(SECOND).await;
        http.ask("GET /ready", "").await.fails(503, "unavailable");
    });
}
