//! More clients than a process has file descriptors. The server is this program again, under a low limit.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use axum::extract::Request;
use axum::http::StatusCode;
use clusterluck::app::prelude::*;
use hyper::upgrade::OnUpgrade;
use testkit::{PATIENCE, Process, this_test};

use super::service::*;

/// For a line of its input, it prints how many further files it can open.
#[tokio::main(flavor = "current_thread")]
async fn serve(folder: &str) {
    let builder = Cluster::builder("one").cookie(Cookie::generate().unwrap()).data_dir(folder);
    let node = App::new().server(ACCOUNTS).shards(1).start(builder).await.unwrap();
    let router =
        node.http().server(ACCOUNTS).follow(NOTES).timeout(PATIENCE).allow_anyone().router().unwrap();
    // It keeps the socket, as a WebSocket does.
    let upgrade = async |mut request: Request| {
        let Some(upgrade) = request.extensions_mut().remove::<OnUpgrade>() else {
            return StatusCode::UPGRADE_REQUIRED;
        };
        std::mem::forget(upgrade);
        StatusCode::SWITCHING_PROTOCOLS
    };
    let router = router.route("/socket", axum::routing::get(upgrade));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    println!("\nport {}", listener.local_addr().unwrap().port());
    let _serving = http_api::Serving::start(listener, router);
    let count_files = || {
        for _ in std::io::stdin().lines() {
            println!("free {}", 256 - std::fs::read_dir("/proc/self/fd").unwrap().count());
        }
    };
    tokio::task::spawn_blocking(count_files).await.unwrap();
}

fn number_after(server: &mut Process, label: &str) -> u16 {
    std::iter::repeat_with(|| server.line().unwrap())
        .find_map(|line| line.strip_prefix(label)?.parse().ok())
        .unwrap()
}

/// Runs this test again as the server, and returns it with its port.
fn start(test: &str, folder: &Path) -> (Process, u16) {
    let mut command = Command::new("sh");
    command.args(["-c", r#"ulimit -Sn 64; ulimit -Hn 256; exec "$0" "$@""#]);
    command.args(this_test(&format!("open_files::{test}")));
    let mut server = Process::spawn(command.env(FOLDER, folder)).unwrap();
    let port = number_after(&mut server, "port ");
    (server, port)
}

/// Returns the connection, and the head of its response.
fn ask(port: u16, request: &str, body: &str) -> (TcpStream, String) {
    let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let headers = if request == SOCKET {
        "connection: upgrade\r\nupgrade: websocket".to_owned()
    } else {
        format!("content-type: application/json\r\ncontent-length: {}", body.len())
    };
    socket.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    (socket, String::from_utf8(head).unwrap())
}

#[test]
fn clients_leave_descriptors_to_the_node_and_idle_ones_go_first() {
    if let Ok(folder) = std::env::var(FOLDER) {
        return serve(&folder);
    }
    let folder = tempfile::tempdir().unwrap();
    let (mut server, port) =
        start("clients_leave_descriptors_to_the_node_and_idle_ones_go_first", folder.path());

    let mut streams = Vec::from_iter((0..160).map(|_| ask(port, "GET /servers/accounts/ada/notes", "")));
    streams.retain(|(_, head)| !head.contains("connection: close"));
    assert_eq!(streams.len(), 144);
    let mut idle = Vec::from_iter((0..120).map(|_| ask(port, "GET /nothing", "").0));
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest is closed");
    server.send("count").unwrap();
    let free = number_after(&mut server, "free ");
    assert!((60..=112).contains(&free), "{free} descriptors are free");

    let (_, head) = ask(port, "POST /servers/accounts/ada/add", r#"{"amount": "1", "note": "paid"}"#);
    assert!(head.contains("200 OK"), "{head}");
    for (stream, _) in &mut streams {
        let mut text = String::new();
        while !text.contains("paid") {
            let mut bytes = [0; 512];
            let count = stream.read(&mut bytes).unwrap();
            assert!(count > 0, "a stream has ended: {text}");
            text += &String::from_utf8_lossy(&bytes[..count]);
        }
    }
}

#[test]
fn upgraded_connections_leave_descriptors_to_the_node_and_to_calls() {
    if let Ok(folder) = std::env::var(FOLDER) {
        return serve(&folder);
    }
    let folder = tempfile::tempdir().unwrap();
    let (mut server, port) =
        start("upgraded_connections_leave_descriptors_to_the_node_and_to_calls", folder.path());

    let attempts = (0..260).map(|_| ask(port, SOCKET, ""));
    let sockets = Vec::from_iter(attempts.filter(|(_, head)| head.contains("101 Switching")));
    assert!((144..192).contains(&sockets.len()), "{} are upgraded", sockets.len());
    server.send("count").unwrap();
    let free = number_after(&mut server, "free ");
    assert!(free >= 52, "{free} descriptors are free");
    assert!(ask(port, "GET /servers/accounts/ada/notes", "").1.contains("connection: close"));
    let (_, head) = ask(port, "POST /servers/accounts/ada/add", r#"{"amount": "1", "note": "paid"}"#);
    assert!(head.contains("200 OK"), "{head}");
}

#[test]
fn requests_that_never_end_their_head_make_room_for_calls() {
    if let Ok(folder) = std::env::var(FOLDER) {
        return serve(&folder);
    }
    let folder = tempfile::tempdir().unwrap();
    let (_server, port) = start("requests_that_never_end_their_head_make_room_for_calls", folder.path());

    let stalled = Vec::from_iter((0..260).map(|_| {
        let mut socket = TcpStream::connect(("127.0.0.1", port)).unwrap();
        socket.write_all(b"GET /nothing HTTP/1.1\r\nhost:").unwrap();
        socket
    }));
    let (_, head) = ask(port, "POST /servers/accounts/ada/add", r#"{"amount": "1", "note": "paid"}"#);
    assert!(head.contains("200 OK"), "{head}");
    let mut answer = String::new();
    (&stalled[0]).read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "", "the oldest is closed before its time is over");
}

const SOCKET: &str = "GET /socket";
const FOLDER: &str = "TEST_SERVER_FOLDER";
