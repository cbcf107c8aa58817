//! Chat rooms behind axum. `POST /rooms/{room}` posts a line, and a WebSocket at the same path follows the room.

use axum::Router;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{DefaultBodyLimit, Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{Html, Response};
use axum::routing::get;
use clusterluck::app::prelude::*;
use clusterluck::durable::{Error, Follower};

const ROOMS: Server<Room> = Server::named("rooms");
const LINES: Field<Log<String>> = field!(ROOMS, lines);

/// One room. Its log numbers the lines, so all listeners get them in the same order.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Room {
    lines: Log<String>,
}

#[clusterluck::server]
impl Room {
    /// Stores a line, and returns its number.
    async fn say(&mut self, text: String) -> u64 {
        let number = self.lines.push(text);
        self.lines.keep_last(LINES_MAX);
        number
    }
}

/// What every node runs.
pub fn app() -> App {
    App::new().server(ROOMS)
}

/// The HTTP routes of a node.
pub fn routes(node: Node) -> Router {
    Router::new()
        .route("/", get(Html(include_str!("index.html"))))
        .route("/rooms/{room}", get(listen).post(say))
        .layer(DefaultBodyLimit::max(LINE_BYTES_MAX))
        .with_state(node)
}

type Rejection = (StatusCode, String);

/// All posts with one `Idempotency-Key` store one line, whichever nodes they reach.
async fn say(
    State(node): State<Node>,
    Path(room): Path<String>,
    headers: HeaderMap,
    text: String,
) -> Result<String, Rejection> {
    check_name(&room)?;
    let mut call = node.get(ROOMS).key(room).say(text);
    if let Some(key) = headers.get("idempotency-key") {
        call = call.idempotency_key(key.to_str().map_err(|_| bad_request("an idempotency key is ASCII"))?);
    }
    call.await.map(|number| format!("{number}\n")).map_err(|error| {
        let status = match error {
            Error::Invalid { .. } | Error::IdempotencyKeyReused => StatusCode::BAD_REQUEST,
            _ if error.executed() == Executed::No => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::GATEWAY_TIMEOUT,
        };
        (status, error.to_string())
    })
}

/// `?from=7` begins at line 7.
async fn listen(
    State(node): State<Node>,
    Path(room): Path<String>,
    RawQuery(query): RawQuery,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Rejection> {
    check_name(&room)?;
    let from = query.map_or(Some(0), |query| query.strip_prefix("from=")?.parse().ok());
    let lines = node.get(LINES).follow(&room, from.ok_or_else(|| bad_request("expected `?from=<number>`"))?);
    Ok(upgrade.max_message_size(LINE_BYTES_MAX).on_upgrade(|socket| forward(lines, socket)))
}

/// A slow socket falls behind in the log, and delays no other.
async fn forward(mut lines: Follower<String>, mut socket: WebSocket) {
    loop {
        let text = tokio::select! {
            line = lines.next() => match line {
                Ok((number, text)) => format!("{number}: {text}"),
                Err(Error::Gap { first }) => format!("(the lines before {first} are gone)"),
                // This node may be cut off. The browser continues on another.
                Err(_) => return,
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
    is_valid.then_some(()).ok_or_else(|| bad_request("a room has 1 to 64 letters and digits"))
}

fn bad_request(reason: &str) -> Rejection {
    (StatusCode::BAD_REQUEST, reason.to_owned())
}

const LINE_BYTES_MAX: usize = 4_096;
/// A room's history. A browser that is further behind is told so.
const LINES_MAX: u64 = 100_000;
