//! Chat rooms behind axum. `POST /rooms/{room}` posts a line, and a WebSocket at the same path follows the room.

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use clusterluck::groups::Subscription;
use clusterluck::prelude::*;

/// What a room publishes to its group.
#[derive(Serialize, Deserialize, Wire)]
struct Line {
    number: u64,
    text: String,
}

/// One room. It runs on one node at a time, so all listeners get its lines in the same order.
#[derive(Serialize, Deserialize, Wire)]
struct Room {
    name: String,
    lines: u64,
}

#[clusterluck::server]
impl Room {
    /// Publishes a line, and returns the number of listeners that it reached.
    async fn say(&mut self, text: String, cx: &mut Cx<Self>) -> Result<usize, String> {
        let cluster = Cluster::of(cx).ok_or("the node is stopping")?;
        self.lines += 1;
        let (group, line) = (group_of(&self.name), Line { number: self.lines, text });
        let delivery = cluster.groups().abcast(&group, &line).await.map_err(|error| error.to_string())?;
        Ok(delivery.members)
    }
}

fn group_of(room: &str) -> String {
    format!("room:{room}")
}

/// Declares the rooms on a node.
pub fn with_rooms(builder: Builder) -> Builder {
    builder.keyed("rooms", |name: &str| Room { name: name.to_owned(), lines: 0 })
}

/// The HTTP routes of a node.
pub fn routes(cluster: Cluster) -> Router {
    let routes = Router::new().route("/rooms/{room}", get(listen).post(say));
    routes.layer(DefaultBodyLimit::max(LINE_BYTES_MAX)).with_state(cluster)
}

type Rejection = (StatusCode, String);

async fn say(
    State(cluster): State<Cluster>,
    Path(room): Path<String>,
    text: String,
) -> Result<String, Rejection> {
    check_name(&room)?;
    match cluster.keyed::<Room>("rooms").key(room).say(text).await {
        Ok(Ok(listeners)) => Ok(format!("listeners: {listeners}\n")),
        Ok(Err(reason)) => Err((StatusCode::SERVICE_UNAVAILABLE, reason)),
        // A retry is safe only if the line was certainly not posted.
        Err(error) if error.executed() == Executed::No => {
            Err((StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        }
        Err(error) => Err((StatusCode::GATEWAY_TIMEOUT, error.to_string())),
    }
}

async fn listen(
    State(cluster): State<Cluster>,
    Path(room): Path<String>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Rejection> {
    check_name(&room)?;
    let lines = cluster.groups().subscribe(&group_of(&room));
    let lines = lines.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(upgrade.max_message_size(LINE_BYTES_MAX).on_upgrade(|socket| forward(lines, socket)))
}

/// Ends with the socket or the node. A slow socket misses lines, and delays no other.
async fn forward(mut lines: Subscription<Line>, mut socket: WebSocket) {
    loop {
        let text = tokio::select! {
            line = lines.recv() => match line {
                Ok(Some(Line { number, text })) => format!("{number}: {text}"),
                Ok(None) => return,
                Err(_missed) => "(some lines were missed)".to_owned(),
            },
            // Reading answers pings and the closing handshake.
            incoming = socket.recv() => match incoming {
                Some(Ok(_ignored)) => continue,
                Some(Err(_)) | None => return,
            },
        };
        if socket.send(Message::text(text)).await.is_err() {
            return;
        }
    }
}

fn check_name(room: &str) -> Result<(), Rejection> {
    let is_valid = (1..=64).contains(&room.len()) && room.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid
        .then_some(())
        .ok_or_else(|| (StatusCode::BAD_REQUEST, "a room has 1 to 64 letters and digits".into()))
}

const LINE_BYTES_MAX: usize = 4_096;
