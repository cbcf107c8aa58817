//! Two nodes with real sockets.

use std::net::SocketAddr;
use std::time::Duration;

use clusterluck::prelude::*;
use futures_util::StreamExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

async fn serve(cluster: &Cluster, tasks: &mut JoinSet<std::io::Result<()>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(axum::serve(listener, chat::routes(cluster.clone())).into_future());
    address
}

/// Returns the whole response.
async fn post(address: SocketAddr, room: &str, text: &str) -> String {
    let (mut socket, mut response) = (TcpStream::connect(address).await.unwrap(), String::new());
    let headers = format!("Host: chat\r\nConnection: close\r\nContent-Length: {}", text.len());
    socket
        .write_all(format!("POST /rooms/{room} HTTP/1.1\r\n{headers}\r\n\r\n{text}").as_bytes())
        .await
        .unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    response
}

async fn until_all_know(nodes: [&Cluster; 2], listeners: usize) {
    while nodes.iter().any(|node| node.groups().members_everywhere() != listeners) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_websocket_follows_what_is_said_through_any_node() {
    let story = async {
        let cookie = Cookie::generate().unwrap();
        let node = |id: &str| chat::with_rooms(Cluster::builder(id).cookie(cookie.clone()));
        let one = node("one").start().await.unwrap();
        let two = node("two").meet(one.address().to_string()).start_joined(PATIENCE).await.unwrap();
        let mut tasks = JoinSet::new();
        let (at_one, at_two) = (serve(&one, &mut tasks).await, serve(&two, &mut tasks).await);

        let mut sockets = Vec::new();
        for address in [at_one, at_two] {
            let (url, stream) =
                (format!("ws://{address}/rooms/tea"), TcpStream::connect(address).await.unwrap());
            sockets.push(tokio_tungstenite::client_async(url, stream).await.unwrap().0);
        }
        until_all_know([&one, &two], 2).await;
        assert!(post(at_two, "tea", "hello").await.ends_with("listeners: 2\n"));
        assert!(post(at_two, "coffee", "elsewhere").await.ends_with("listeners: 0\n"));
        assert!(post(at_one, "tea", "again").await.ends_with("listeners: 2\n"));
        for mut socket in sockets {
            for line in ["1: hello", "2: again"] {
                assert_eq!(socket.next().await.unwrap().unwrap().to_text().unwrap(), line);
            }
        }
        until_all_know([&one, &two], 0).await; // the closed sockets have unsubscribed
        assert!(post(at_one, "a%0Ab", "hello").await.starts_with("HTTP/1.1 400"));
    };
    tokio::time::timeout(PATIENCE, story).await.unwrap();
}

const PATIENCE: Duration = Duration::from_secs(120);
