//! `ui`: the page and who may ask for it.

use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::browser::Browser;
use crate::doctor::three;
use crate::schemas::assert_valid;
use crate::support::{Node, Place, eventually, in_time, line_of, running};

/// A page that is served until this is dropped.
pub(crate) struct Page {
    pub(crate) url: String,
    port: String,
    token: String,
    _served: testkit::Process,
}

impl Page {
    async fn of(node: &Node<'_>, place: &Place, more: &[&str]) -> Self {
        Self::at(&node.port, place, more).await
    }

    pub(crate) async fn at(node_port: &str, place: &Place, more: &[&str]) -> Self {
        let mut served = running(place.towards(node_port).args(["--json", "ui"]).args(more));
        let page = line_of(&mut served, "ui").await;
        let text = |name: &str| page[name].as_str().unwrap().to_owned();
        let (url, token) = (text("url"), text("token"));
        let port = url.split([':', '/']).nth(4).unwrap().to_owned();
        Self { url, port, token, _served: served }
    }

    async fn has_state(&self, holds: impl Fn(&Value) -> bool) {
        let state = async || serde_json::from_str(&self.program("GET /state", "").await.1).unwrap();
        eventually("the server has the state", async || holds(&state().await)).await;
    }

    /// The status, the head and the body of what is answered.
    async fn ask(&self, line: &str, headers: &[(&str, &str)], body: &str) -> (u16, String, String) {
        let mut stream = TcpStream::connect(format!("127.0.0.1:{}", self.port)).await.unwrap();
        let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let request = format!("{line} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        in_time(stream.read_to_string(&mut answer)).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{answer:?}"));
        (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
    }

    /// The same, as a program with the token asks.
    pub(crate) async fn program(&self, line: &str, body: &str) -> (u16, String) {
        let bearer = format!("Bearer {}", self.token);
        let (status, _, body) =
            self.ask(line, &[("Host", "localhost"), ("Authorization", &bearer)], body).await;
        (status, body)
    }
}

#[tokio::test]
async fn whoever_lacks_the_token_or_comes_from_elsewhere_gets_nothing() {
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let page = Page::of(&node, &place, &[]).await;
    let (host, own) = (format!("127.0.0.1:{}", page.port), format!("http://127.0.0.1:{}", page.port));
    let bearer = format!("Bearer {}", page.token);
    let with_token = format!("GET /?token={}", page.token);
    for (line, headers) in [
        ("GET /?token=0", &[("Host", &*host)][..]),
        ("GET /state", &[("Host", &host)]),
        ("GET /state", &[("Host", &host), ("Authorization", "Bearer x")]),
        ("GET /durable", &[("Host", &host)]),
        ("GET /durable/keys?kind=a", &[("Host", &host)]),
        ("GET /durable/keys?kind=a", &[("Host", "example.org"), ("Authorization", &bearer)]),
        ("GET /", &[("Host", "example.org")]),
        (&with_token, &[("Host", "example.org")]),
        ("GET /state", &[("Host", "example.org"), ("Authorization", &bearer)]),
        (
            "POST /call/echo/say",
            &[("Host", &host), ("Authorization", &bearer), ("Origin", "http://example.org")],
        ),
        ("POST /call/echo/say", &[("Host", &host), ("Authorization", &bearer), ("Origin", "null")]),
    ] {
        let (status, _, body) = page.ask(line, headers, r#"{"text": "x"}"#).await;
        assert_eq!(status, 403, "{line} {headers:?}");
        assert_valid("failure", &serde_json::from_str(&body).unwrap());
    }
    // Without a token it is the page, as after a reload, and knows nothing.
    for line in ["GET /", &with_token] {
        let (status, head, html) = page.ask(line, &[("Host", &host)], "").await;
        assert_eq!((status, html.starts_with("<!doctype html>")), (200, true));
        // Browsers would send a cookie to every other server on this machine.
        assert!(!head.to_lowercase().contains("set-cookie") && !html.contains(&page.token), "{head}");
        assert!(html.len() <= 90_000, "the page has {} bytes", html.len());
        // The one address in it is the name of SVG, which nobody asks for.
        assert_eq!((html.contains("innerHTML"), html.matches("://").count()), (false, 1));
        // What is hidden stays so, whatever else is said of it: the form of a page that is only for reading.
        assert!(html.contains("[hidden] { display: none !important }"));
    }
    let headers = [("Host", &*host), ("Authorization", &bearer), ("Origin", &own)];
    let (status, _, reply) = page.ask("POST /call/echo/say", &headers, r#"{"text": "x"}"#).await;
    assert_eq!((status, &*reply), (200, r#"{"text":"x","node":"n1","nth":1}"#));
}

#[tier::slow]
#[tokio::test]
async fn the_page_goes_on_when_the_asked_node_and_others_hang() {
    let place = Place::new();
    let [one, two, _three] = three(&place).await;
    let page = Page::of(&one, &place, &[]).await;
    let state = async || {
        let (status, state) = page.program("GET /state", "").await;
        assert_eq!(status, 200, "{state}");
        serde_json::from_str::<Value>(&state).unwrap()
    };
    assert_eq!(state().await["asked"], "n1");
    one.signal(Signal::STOP);
    two.signal(Signal::STOP);
    eventually("n3 is asked in place of n1", async || state().await["asked"] == "n3").await;
    let (status, reply) = page.program("POST /call/echo/say?on=n3", r#"{"text": "x"}"#).await;
    assert_eq!((status, &*reply), (200, r#"{"text":"x","node":"n3","nth":1}"#));
    assert_eq!(page.program("GET /owner?key=a", "").await.0, 200);
}

#[tokio::test]
async fn programs_call_gen_servers_unless_it_is_forbidden() {
    let place = Place::new();
    let (one, two) = (place.node("n1", &[]).await, place.node("n2", &[]).await);
    one.change(&["meet", "n2", "127.0.0.1", &two.port, "--wait"]).await;
    let page = Page::of(&one, &place, &[]).await;
    let hello = r#"{"text": "hello"}"#;
    let (status, reply) = page.program("POST /call/echo/say%401?on=n2", hello).await;
    assert_eq!((status, &*reply), (200, r#"{"text":"hello","node":"n2","nth":1}"#));
    let (_, owner) = page.program("GET /owner?key=user%3A42", "").await;
    let owner: Value = serde_json::from_str(&owner).unwrap();
    let (_, reply) = page.program("POST /call/echo/say?key=user:42", hello).await;
    assert_eq!(serde_json::from_str::<Value>(&reply).unwrap()["node"], owner["holders"][0]["id"]);
    for (line, body, status, said) in [
        ("POST /call/echo/say", "hello", 502, "the message is not valid JSON"),
        ("POST /call/echo/say", "5", 502, "cannot be read: invalid type: integer `5`"),
        ("POST /call/nobody/say", hello, 502, "no server `nobody` on node `n1`"),
        ("POST /call/echo/say?on=n3", hello, 502, "'n3' is not defined in this ring"),
        ("POST /call/echo/say?key=a&on=n2", hello, 502, "give `key` or `on`, not both"),
        ("GET /call/echo/say", "", 404, "does not serve this path"),
        ("DELETE /", "", 404, "does not serve this path"),
    ] {
        let (got, answer) = page.program(line, body).await;
        assert!(got == status && answer.contains(said), "{line} {body}: {got} {answer}");
    }
    let page = Page::of(&one, &place, &["--read-only"]).await;
    assert_eq!(page.program("POST /call/echo/say", hello).await.0, 403);
    for path in ["key", "durable/keys", "durable/key", "durable/rows", "durable/index", "/durable//%6Bey"] {
        let (status, answer) = page.program(&format!("GET /{path}?kind=a&key=ada&field=b&index=c"), "").await;
        assert!(status == 403 && answer.contains("--read-only"), "{path}: {status} {answer}");
    }
    let (_, state) = page.program("GET /state", "").await;
    assert_eq!(serde_json::from_str::<Value>(&state).unwrap()["read_only"], json!(true));
}

#[tokio::test]
async fn a_browser_shows_what_is_wrong_and_reads_nothing_of_it_as_html() {
    let place = Place::new();
    let Some(mut browser) = Browser::start(&place).await else { return };
    let zone = "<img src=x onerror=document.title='read'>";
    let one = place.node("n1", &["--zone", zone]).await;
    let seed = format!("127.0.0.1:{}", one.port);
    let (two, three) =
        (place.node("n2", &["--meet", &seed]).await, place.node("n3", &["--meet", &seed]).await);
    let page = Page::of(&two, &place, &["--read-only"]).await;
    // A link that somebody has copied has no token.
    browser.open(&format!("http://127.0.0.1:{}/#/cluster", page.port)).await;
    assert!(!browser.shows(&["the token is missing"]).await.contains("n1"));
    browser.submit("#token", &page.url).await;
    assert!(!browser.shows(&["3 members", zone]).await.contains("Rates and latency"));
    assert_eq!(browser.run("document.images.length + document.title").await, "0Cluster · clusterluck");
    browser.run("location.hash = '#/durable/keys?kind=a'").await;
    browser.shows(&["started with --read-only"]).await;
    browser.click("Overview").await;
    browser.shows(&["checks found nothing"]).await;
    periods_and_ticks_are_distinct(&mut browser).await;
    browser.click("Cluster").await;
    three.signal(Signal::KILL);
    page.has_state(|state| state["findings"].to_string().contains("n3 has been down")).await;
    browser.shows(&[" finding", zone]).await;
    browser.run("history.back()").await;
    assert!(!browser.shows(&["n3 has been down", "no answer from n3"]).await.contains("all members agree"));
    browser.close().await;
}

async fn periods_and_ticks_are_distinct(browser: &mut Browser) {
    let ages = browser.run("[0, 75e3, 119e3, 36e5, 1692e5].map(ms => span(ms))").await;
    assert_eq!(ages, json!(["0 s", "1 m 15 s", "1 m 59 s", "1 h", "1 d 23 h"]));
    let starts = "{
        const at = ms => new Date(ms).toISOString(), run = { started: at(0), pending: [] };
        const entries = [59999, 75e3, 259275e3].map(ms => ({ name: 'go', sort: 'signal', began: at(ms), ended: at(ms) }));
        [...timeline({}, { run, entries }).querySelectorAll('td:nth-child(3)')].map(cell => cell.textContent)
    }";
    assert_eq!(browser.run(starts).await, json!(["59.9 s", "1 m 15 s", "3 d 1 m 15 s"]));
    let axes = "[0.017, 0.1, 0.5, 15].map(per_second => {
        now.application.history = [{ at_ms: 0, layers: { calls: { per_second } } }];
        showRates();
        return [...document.querySelectorAll('#plots text')].slice(0, 3).map(tick => tick.textContent).join(' ');
    })";
    assert_eq!(browser.run(axes).await, json!(["0 0.01 0.02", "0 0.05 0.1", "0 0.3 0.6", "0 10 20"]));
}
