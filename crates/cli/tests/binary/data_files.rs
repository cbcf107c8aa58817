//! `durable export` and `durable import`, on the kinds of a program.

mod cells;
mod exporting;
mod importing;
mod kinds;
mod meanings;
mod postgres;
mod registers;
mod released;
mod round_trip;
mod varied_types;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::workflow::names::View;
use rust_decimal::Decimal;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::watch;

use self::round_trip::{HOLDERS, Holder};
use crate::schemas::assert_valid;
use crate::support::{Place, Run, finished};

const ACCOUNTS: Server<Account> = Server::named("accounts");
const BY_INITIAL: Index<Account, String> =
    ACCOUNTS.index("initial", |account| vec![account.owner.chars().take(1).collect()]);
const QUOTE: Flow<Decimal, Decimal> = Flow::named("quote");
const PRICE: View<Decimal> = QUOTE.view();
const ACCEPT: Signal<bool> = Signal::named("accept");
const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Debug, Default, Serialize, Deserialize, Wire)]
struct Account {
    owner: String,
    cents: i64,
    #[serde(default)]
    notes: Log<String>,
    #[serde(default)]
    limits: Map<u32, Decimal>,
}

/// A handler waits for it to be `Open`.
#[derive(Clone, Copy, PartialEq)]
enum Gate {
    Closed,
    Reached,
    Open,
}

#[clusterluck::server]
impl Account {
    async fn add(&mut self, cents: i64) -> Result<i64, String> {
        self.cents = self.cents.checked_add(cents).ok_or("too much")?;
        Ok(self.cents)
    }

    async fn note(&mut self, text: String, limit: Decimal) {
        self.limits.insert(7, limit).await;
        self.notes.push(text);
    }

    /// Keeps its key busy.
    async fn wait(&self, cx: &mut Cx<Self>) {
        let gate = cx.resource::<Arc<watch::Sender<Gate>>>().unwrap();
        gate.send_replace(Gate::Reached);
        gate.subscribe().wait_for(|gate| *gate == Gate::Open).await.unwrap();
    }
}

async fn quote(wf: Workflow, price: Decimal) -> Result<Decimal, Failure> {
    wf.set_view(PRICE, &price);
    wf.receive(ACCEPT).await?;
    Ok(price + price)
}

/// A node with several shards, and the folder of its commands.
struct Store {
    node: Node,
    gate: Arc<watch::Sender<Gate>>,
    place: Place,
}

impl Store {
    async fn start() -> Self {
        let app = App::new().server(ACCOUNTS).index(BY_INITIAL).server::<Holder>(HOLDERS);
        Self::of(app.workflow(QUOTE, quote).signal(QUOTE, ACCEPT)).await
    }

    async fn of(app: App) -> Self {
        Self::at(Place::new(), app).await
    }

    /// Restarts it with another build.
    async fn deploy(self, app: App) -> Self {
        self.node.shutdown(PATIENCE).await;
        Self::at(self.place, app).await
    }

    async fn at(place: Place, app: App) -> Self {
        let gate = Arc::new(watch::Sender::new(Gate::Closed));
        let builder = Cluster::builder("a").cookie_file(place.cookie()).data_dir(place.path().join("a"));
        let node = app.founder("a").shards(4).resource(Arc::clone(&gate)).start(builder).await.unwrap();
        node.store().ready(PATIENCE).await.unwrap();
        Self { node, gate, place }
    }

    fn clusterluck(&self) -> Command {
        let address = self.node.address().to_string();
        let mut command = self.place.towards(address.rsplit(':').next().unwrap());
        command.current_dir(self.place.path()).args(["--timeout", "100s"]);
        command
    }

    /// `durable` with these words.
    fn command(&self, words: &str) -> Command {
        let mut command = self.clusterluck();
        command.arg("durable").args(words.split(' '));
        command
    }

    async fn run(&self, words: &str) -> Run {
        finished(&mut self.command(words)).await
    }

    /// The data of a command, and whether it has succeeded.
    async fn answer(&self, words: &str) -> (Value, bool) {
        let run = self.run(words).await;
        let mut document = run.document();
        assert!(document["data"].is_object(), "{words}: {run:?}");
        assert_valid("durable", &document);
        (document["data"].take(), run.success)
    }

    async fn data(&self, words: &str) -> Value {
        let (data, has_succeeded) = self.answer(words).await;
        assert!(has_succeeded, "{words}: {data}");
        data
    }

    /// The line and the column of the first problem of an import, whose reason has these words.
    async fn problem(&self, words: &str, reason: &str) -> Value {
        let (data, has_succeeded) = self.answer(words).await;
        let problem = &data["problems"][0];
        assert!(!has_succeeded && problem["reason"].as_str().unwrap().contains(reason), "{words}: {data}");
        json!([problem["line"], problem["column"]])
    }

    /// The file that an export prints.
    async fn printed(&self, words: &str) -> String {
        let run = self.run(&format!("export {words}")).await;
        assert!(run.success, "{run:?}");
        run.out
    }

    /// The rows that an export prints.
    async fn exported(&self, words: &str) -> Vec<Value> {
        let run = self.run(&format!("export {words}")).await;
        assert!(run.success, "{run:?}");
        run.documents()
    }

    async fn balances(&self) -> Vec<i64> {
        self.exported("accounts").await.iter().map(|row| row["cents"].as_i64().unwrap()).collect()
    }

    async fn add(&self, key: &str, cents: i64) {
        self.node.get(ACCOUNTS).key(key).add(cents).timeout(PATIENCE).await.unwrap().unwrap();
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.place.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.place.path().join(name)).unwrap()
    }
}
