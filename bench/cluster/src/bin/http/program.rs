//! The nodes that are measured.

use std::io::stdin;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::Builder;
use clusterluck::app::prelude::*;
use clusterluck::http::Serving;
use clusterluck::http::axum::extract::Path;
use clusterluck::http::axum::http::StatusCode;
use clusterluck::http::axum::routing::post;
use clusterluck::http::axum::serve::ListenerExt;
use clusterluck::http::axum::{self, Json, Router};
use clusterluck_bench_cluster::counter::{self, Counter, grow_journals};
use clusterluck_bench_cluster::nodes::{self, Layer, Nodes};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::net::TcpListener;
use tokio::task::block_in_place;
use tokio::time::sleep;

const TOTALS: Server<Total> = Server::named("totals");
const ROOMS: Server<Room> = Server::named("rooms");
const LINES: Field<Log<String>> = field!(ROOMS, lines);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Total(u64);

#[clusterluck::server]
impl Total {
    pub async fn add(&mut self, n: u64) -> u64 {
        self.0 += n;
        self.0
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Room {
    lines: Log<String>,
}

#[clusterluck::server]
impl Room {
    pub async fn say(&mut self, text: String) -> u64 {
        self.lines.push(text)
    }
}

/// Of one node. Both serve `POST /servers/totals/{key}/add`.
pub struct Ports {
    pub listed: u16,
    pub by_hand: u16,
}

pub async fn start(program: &std::path::Path) -> Result<(Nodes, Vec<Ports>), Failure> {
    let mut nodes = Nodes::start_program(program.to_owned(), 3, Layer::Custom)?;
    let mut ports = Vec::new();
    for process in &mut nodes.processes {
        let mut port = || Ok::<u16, Failure>(block_in_place(|| process.line())?.parse()?);
        ports.push(Ports { listed: port()?, by_hand: port()? });
    }
    grow_journals(&nodes.client().await?).await?;
    // Replicas and leaders move to their places.
    sleep(Duration::from_secs(3)).await;
    Ok((nodes, ports))
}

/// As [`nodes::serve_if_node`]. It also prints its [`Ports`].
pub async fn node(id: &str, folder: &str, seeds: &[String]) -> Result<(), Failure> {
    let builder = seeds.iter().fold(nodes::builder(id, folder.as_ref()), Builder::meet);
    let app = App::new().server(TOTALS).server(ROOMS).server(Server::<Counter>::named(counter::KIND));
    let node = app.founder(nodes::VOTERS[0]).shards(2).start(builder).await?;
    println!("{}", node.address());
    node.store().ready(PATIENCE).await?;
    while !node.health().await.obstacles.is_empty() {
        sleep(Duration::from_millis(50)).await;
    }
    println!();

    let api = node.http().server(TOTALS).server(ROOMS).follow(LINES).allow_anyone();
    let _serving = Serving::start(listen().await?, api.router()?);
    let listener = listen().await?.tap_io(|stream| drop(stream.set_nodelay(true)));
    tokio::spawn(axum::serve(listener, by_hand(&node)).into_future());

    block_in_place(|| stdin().read_line(&mut String::new()))?;
    node.shutdown(PATIENCE).await;
    Ok(())
}

async fn listen() -> Result<TcpListener, Failure> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    Ok(listener)
}

/// A typed call in plain axum.
fn by_hand(node: &Node) -> Router {
    #[derive(Deserialize)]
    struct Body {
        n: u64,
    }
    let totals = Arc::new(node.get(TOTALS));
    let add = move |Path(key): Path<String>, Json(body): Json<Body>| async move {
        totals.key(key).add(body.n).await.map(Json).map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
    };
    Router::new().route("/servers/totals/{key}/add", post(add))
}
