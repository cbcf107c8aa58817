//! Three processes with real sockets and disks.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;

#[tokio::test]
async fn a_browser_that_reconnects_to_another_node_after_a_kill_misses_no_line() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("chat");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).unwrap();
    }
    // The founder starts last, so that every shard has three replicas before it takes a call.
    let three = Node::start("three", &folder, &[]);
    let two = Node::start("two", &folder, &[&three]);
    let mut one = Node::start("one", &folder, &[&two, &three]);
    let story = async {
        let mut browser = Browser::open(&[&one, &two, &three]).await;
        assert_eq!(say(&two, "tea", "hello").await, "0\n");
        assert_eq!(say(&two, "coffee", "elsewhere").await, "0\n");
        assert_eq!(say(&one, "tea", "again").await, "1\n");
        assert_eq!([browser.line().await, browser.line().await], ["0: hello", "1: again"]);

        one.process.kill().unwrap();
        one.process.wait().unwrap();
        assert_eq!(say(&three, "tea", "again").await, "1\n", "a retry on another node stores nothing");
        assert_eq!(say(&three, "tea", "meanwhile").await, "2\n");
        assert_eq!(browser.line().await, "2: meanwhile");
        assert!(browser.reconnections > 0);
        assert_eq!(say(&two, "tea", "live").await, "3\n");
        assert_eq!(browser.line().await, "3: live");

        let mut newcomer = Browser::open(&[&three]).await;
        for line in ["0: hello", "1: again", "2: meanwhile", "3: live"] {
            assert_eq!(newcomer.line().await, line);
        }
        assert!(post(&two, "a%0Ab", "hello").await.starts_with("HTTP/1.1 400"));
    };
    tokio::time::timeout(PATIENCE, story).await.unwrap();
}

struct Node {
    process: Child,
    http: String,
    mesh: String,
}

impl Node {
    fn start(id: &str, folder: &Path, seeds: &[&Self]) -> Self {
        let seeds: Vec<&str> = seeds.iter().map(|seed| seed.mesh.as_str()).collect();
        let mut process = Command::new(env!("CARGO_BIN_EXE_chat"))
            .arg("127.0.0.1:0")
            .env_clear()
            .envs([
                ("CLUSTERLUCK_ID", id),
                ("CLUSTERLUCK_LISTEN", "127.0.0.1:0"),
                ("CLUSTERLUCK_DURABLE", "one"),
            ])
            .envs([("CLUSTERLUCK_MEET", seeds.join(",")), ("CLUSTERLUCK_COOKIE", "5a".repeat(32))])
            .env("CLUSTERLUCK_DATA_DIR", folder.join(id))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let line = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let (mesh, http) = line.split_once(" at ").unwrap().1.split_once(" serves http://").unwrap();
        Self { process, http: http.to_owned(), mesh: mesh.to_owned() }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ended = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Follows the room `tea` as `index.html` does.
struct Browser {
    nodes: Vec<String>,
    socket: Option<WebSocketStream<TcpStream>>,
    next: u64,
    reconnections: usize,
}

impl Browser {
    async fn open(nodes: &[&Node]) -> Self {
        let nodes = nodes.iter().map(|node| node.http.clone()).collect();
        let mut browser = Self { nodes, socket: None, next: 0, reconnections: 0 };
        browser.socket = browser.connect().await;
        browser
    }

    async fn connect(&self) -> Option<WebSocketStream<TcpStream>> {
        let node = &self.nodes[self.reconnections % self.nodes.len()];
        let (url, stream) =
            (format!("ws://{node}/rooms/tea?from={}", self.next), TcpStream::connect(node).await);
        Some(tokio_tungstenite::client_async(url, stream.ok()?).await.ok()?.0)
    }

    async fn line(&mut self) -> String {
        loop {
            if let Some(socket) = &mut self.socket
                && let Some(Ok(message)) = socket.next().await
            {
                let line = message.to_text().unwrap();
                self.next = line.split_once(':').unwrap().0.parse::<u64>().unwrap() + 1;
                return line.to_owned();
            }
            tokio::time::sleep(poll_pause(self.reconnections)).await;
            self.reconnections += 1;
            self.socket = self.connect().await;
        }
    }
}

/// Retries while the room has no leader, and returns the body of the response.
async fn say(node: &Node, room: &str, text: &str) -> String {
    let mut attempts = 0;
    loop {
        let response = post(node, room, text).await;
        if !response.starts_with("HTTP/1.1 5") {
            return response.split_once("\r\n\r\n").unwrap().1.to_owned();
        }
        tokio::time::sleep(poll_pause(attempts)).await;
        attempts += 1;
    }
}

/// Returns the whole response. The text is also the idempotency key.
async fn post(node: &Node, room: &str, text: &str) -> String {
    let (mut socket, mut response) = (TcpStream::connect(&node.http).await.unwrap(), String::new());
    let headers = format!("Connection: close\r\nIdempotency-Key: {text}\r\nContent-Length: {}", text.len());
    let request = format!("POST /rooms/{room} HTTP/1.1\r\nHost: chat\r\n{headers}\r\n\r\n{text}");
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    response
}

fn poll_pause(attempts: usize) -> Duration {
    Duration::from_millis(10 << attempts.min(5))
}

const PATIENCE: Duration = Duration::from_secs(120);
