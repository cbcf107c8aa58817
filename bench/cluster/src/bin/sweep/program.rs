//! The app of the nodes.

use std::io::stdin;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::Builder;
use clusterluck::app::prelude::*;
use clusterluck::http::AnyJson;
use clusterluck::http::axum::extract::Path;
use clusterluck::http::axum::http::StatusCode;
use clusterluck::http::axum::routing::post;
use clusterluck::http::axum::serve::ListenerExt;
use clusterluck::http::axum::{self, Json, Router};
use clusterluck::worker::{Attempt, Task, Worker};
use clusterluck_bench_cluster::{PATIENCE, nodes};
use tokio::net::TcpListener;
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::values::{Document, Recipe, key};

/// The name of a holder that is a plain gen_server. Each node has one.
pub const IN_MEMORY: &str = "holder";
pub const HOLDERS: Server<Holder> = Server::named("holders");
/// The same, but each key leaves memory at once.
pub const COLD: Server<Holder> = Server::named("cold");
pub const LISTED: Server<Holder> = Server::named("listed");
pub const IMPORTED: Server<Holder> = Server::named("imported");
pub const BY_COUNT: Index<Holder, u64> = LISTED.index("by_count", |holder| vec![holder.count]);
pub const BOOKS: Server<Book> = Server::named("books");
pub const PAGES: Field<Map<String, Document>> = field!(BOOKS, pages);
pub const FLAGS: Register<Document> = Register::named("flags");
pub const JOBS: Flow<Job, ()> = Flow::named("jobs");
pub const CHILD: Flow<usize, usize> = Flow::named("child");
pub const PASS: Flow<Document, Document> = Flow::named("pass");
const WORK: Task<Document, Document> = Task::named("work");
const PERMITS: Queue = Queue::named("permits");

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Holder {
    count: u64,
    document: Document,
}

#[clusterluck::server]
impl Holder {
    pub async fn fill(&mut self, recipe: Recipe) {
        self.document = recipe.next();
    }

    pub async fn bump(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    pub async fn count(&self) -> u64 {
        self.count
    }

    pub async fn take(&mut self, document: Document) -> u64 {
        drop(document);
        self.count += 1;
        self.count
    }

    pub async fn give(&self, recipe: Recipe) -> Document {
        recipe.next()
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Book {
    pages: Map<String, Document>,
    lines: Log<Document>,
}

#[clusterluck::server]
impl Book {
    pub async fn insert(&mut self, first: usize, rows: usize, recipe: Recipe) {
        for number in first..first + rows {
            self.pages.insert(key(number), recipe.next()).await;
        }
    }

    /// Returns how many it has found.
    pub async fn look_up(&self, among: usize, rows: usize) -> usize {
        let mut found = 0;
        for _ in 0..rows {
            found += usize::from(self.pages.get(&key(fastrand::usize(..among))).await.is_some());
        }
        found
    }

    pub async fn walk(&self, rows: usize) -> usize {
        self.pages.range(..).take(rows).await.len()
    }

    pub async fn push(&mut self, rows: usize, recipe: Recipe) {
        for _ in 0..rows {
            self.lines.push(recipe.next());
        }
    }
}

/// A run that repeats one operation.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Job {
    pub operation: Operation,
    pub count: usize,
    pub at_once: usize,
    pub recipe: Recipe,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Operation {
    Step,
    Queued,
    Task,
    Child,
}

async fn job(wf: Workflow, Job { operation, count, at_once, recipe }: Job) -> Result<(), Failure> {
    let step = || wf.step("step", move |_| async move { Ok(recipe.next()) });
    let children = wf.get(CHILD);
    let items = 0..count;
    match operation {
        Operation::Step => drop(wf.map("items", items, at_once, |_| step()).await?),
        Operation::Queued => drop(wf.map("items", items, at_once, |_| step().queue(PERMITS)).await?),
        Operation::Task => {
            let input = step().await?;
            wf.map("items", items, at_once, |_| wf.task("task", WORK, &input)).await?;
        }
        Operation::Child => {
            drop(wf.map("items", items, at_once, |_| wf.child("child", &children, &count)).await?)
        }
    }
    Ok(())
}

async fn child(wf: Workflow, number: usize) -> Result<usize, Failure> {
    wf.step("step", move |_| async move { Ok(number) }).await
}

async fn pass(_: Workflow, document: Document) -> Result<Document, Failure> {
    Ok(document)
}

async fn work(document: Document, _: Attempt) -> Result<Document, Failure> {
    Ok(document)
}

fn app() -> App {
    App::new()
        .server(HOLDERS)
        .server_with(COLD, durable::Kind::default().idle(Duration::from_millis(1)))
        .server(LISTED)
        .index(BY_COUNT)
        .server(IMPORTED)
        .server(BOOKS)
        .register(FLAGS)
        .workflow(JOBS, job)
        .workflow(CHILD, child)
        .workflow(PASS, pass)
        .task(WORK, Limits::new())
        .queue(PERMITS, Limits::new().concurrency(64))
}

/// As [`nodes::serve_if_node`]. It also prints the port of its routes. The first node has the worker.
pub async fn node(
    id: &str,
    folder: &str,
    seeds: &[String],
) -> Result<(), clusterluck_bench_cluster::Failure> {
    let builder = seeds.iter().fold(nodes::builder(id, folder.as_ref()), Builder::meet);
    let app = if seeds.is_empty() { app().worker(Worker::new().slots(64).task(WORK, work)) } else { app() };
    let node = app.founder(nodes::VOTERS[0]).shards(2).start(builder).await?;
    node.spawn(IN_MEMORY, Holder::default()).await.map(drop)?;
    println!("{}", node.address());
    while !node.health().await.obstacles.is_empty() {
        sleep(Duration::from_millis(50)).await;
    }
    println!();

    let api =
        node.http().server(HOLDERS).workflow(AnyJson(PASS)).index(BY_COUNT).timeout(PATIENCE).allow_anyone();
    let router = by_hand(&node).nest("/api", api.router()?);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?.port());
    tokio::spawn(axum::serve(listener.tap_io(|stream| drop(stream.set_nodelay(true))), router).into_future());

    block_in_place(|| stdin().read_line(&mut String::new()))?;
    node.shutdown(PATIENCE).await;
    Ok(())
}

/// The body of a call of `take`.
#[derive(Serialize, Deserialize)]
pub struct Argument {
    pub document: Document,
}

/// A typed call in plain axum.
fn by_hand(node: &Node) -> Router {
    let holders = Arc::new(node.get(HOLDERS));
    let take = move |Path(key): Path<String>, Json(Argument { document }): Json<Argument>| async move {
        let call = holders.key(key).take(document).timeout(PATIENCE);
        call.await.map(Json).map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
    };
    Router::new().route("/hand/{key}", post(take))
}
