//! A deploy that would hide stored data, and the migration after its fix, on three real nodes under load.
//!
//! `--nocapture` shows the operator's transcript.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::{Builder, Client};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::cents::PriceMethods as _;
use self::mills::PriceMethods as _;
use self::released::{CUSTOMERS, CustomerMethods};
use crate::runbooks::patiently;
use crate::support::{Node, Place, eventually, finished, in_time, pace};

const TEST: &str = "deploys::a_forgotten_alias_stops_a_deploy_at_its_first_node_and_no_call_fails";

macro_rules! customers {
    ($build:ident, $(#[$alias:meta])? $blocked:ident, $contact:ident) => {
        mod $build {
            use clusterluck::app::prelude::*;

            pub(super) const CUSTOMERS: Server<Customer> = Server::named("customers");

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(super) struct Customer {
                visits: u64,
                $(#[$alias])?
                $blocked: Option<u64>,
                $contact: Option<String>,
            }

            #[clusterluck::server]
            impl Customer {
                pub(super) async fn block(&mut self, day: u64) {
                    self.$blocked = Some(day);
                }

                pub(super) async fn visit(&mut self) -> (u64, Option<u64>) {
                    self.visits += 1;
                    (self.visits, self.$blocked)
                }
            }
        }
    };
}
customers!(released, blocked, fax);
customers!(forgetful, blocked_at, fax);
customers!(
    fixed,
    #[serde(alias = "blocked")]
    blocked_at,
    fax
);
// `email` is a new field, but looks like a new name of `fax`.
customers!(cleaned, blocked_at, email);

macro_rules! prices {
    ($build:ident, $version:literal) => {
        mod $build {
            use clusterluck::app::prelude::*;

            pub(super) const PRICES: Server<Price> = Server::named("prices");

            #[derive(Default, Serialize, Deserialize, Wire)]
            #[wire(version = $version)]
            pub(super) struct Price {
                pub(super) amount: u64,
            }

            #[clusterluck::server]
            impl Price {
                pub(super) async fn add(&mut self, amount: u64) -> u64 {
                    self.amount += amount;
                    self.amount
                }
            }
        }
    };
}
prices!(cents, 1);
prices!(mills, 2);

impl From<cents::Price> for mills::Price {
    fn from(old: cents::Price) -> Self {
        Self { amount: old.amount * 10 }
    }
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_alias_stops_a_deploy_at_its_first_node_and_no_call_fails() {
    if let Ok(build) = std::env::var(BUILD) {
        return serve(&build).await;
    }
    let place = Place::new();
    let mut shop = Shop::open(&place).await;
    shop.refuse_the_forgotten_alias().await;
    for at in 0..IDS.len() {
        shop.restart(at, "fixed").await;
        shop.until_ready(at).await;
    }
    shop.read_old_states_as_the_current_type().await;
    shop.migrate().await;
    shop.patch().await;
    shop.accept_a_change().await;

    shop.is_closed.store(true, Ordering::Relaxed);
    in_time(shop.load.join_next()).await.unwrap().unwrap();
}

/// This program again, as a node that ends with its input or at a signal.
async fn serve(build: &str) {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    let app = App::new().founder(IDS[0]).shards(4);
    let upgrading = durable::Kind::default().upgrade::<cents::Price>();
    let app = match build {
        "released" => app.server(CUSTOMERS).server(cents::PRICES),
        "forgetful" => app.server(forgetful::CUSTOMERS).server_with(mills::PRICES, upgrading),
        "fixed" => app.server(fixed::CUSTOMERS).server_with(mills::PRICES, upgrading),
        _ => app.server(cleaned::CUSTOMERS).server(mills::PRICES),
    };
    let node = app.start(Builder::from_env().unwrap()).await.unwrap();
    let (mut input, mut ignored) = (tokio::io::stdin(), Vec::new());
    tokio::select! {
        stopped = node.run_until_signal() => stopped.unwrap(),
        _ = input.read_to_end(&mut ignored) => {}
    }
    // The runtime would wait for the thread that reads the input.
    std::process::exit(0);
}

struct Shop<'a> {
    place: &'a Place,
    ports: [String; 3],
    nodes: Vec<Node<'a>>,
    client: Client,
    load: JoinSet<()>,
    /// How often the load has visited all customers.
    rounds: watch::Receiver<u64>,
    is_closed: Arc<AtomicBool>,
}

impl<'a> Shop<'a> {
    /// Starts the released build, fills its store, and starts the load.
    async fn open(place: &'a Place) -> Self {
        let ports = IDS.map(|_| place.reserve_port());
        let nodes = (0..IDS.len()).map(|at| start(place, &ports, at, "released")).collect();
        let builder = Client::builder().cookie_file(place.cookie()).within(PATIENCE);
        let builder = ports.iter().fold(builder, |builder, port| builder.seed(format!("127.0.0.1:{port}")));
        let client = builder.connect().await.unwrap();
        client.durable_store().ready(PATIENCE).await.unwrap();
        for key in 0..KEYS {
            client.get(CUSTOMERS).key(key.to_string()).block(key).timeout(PATIENCE).await.unwrap();
        }
        client.get(CUSTOMERS).key(ABSENTEE).block(7).timeout(PATIENCE).await.unwrap();
        for key in ["cocoa", "coffee", "tea"] {
            client.get(cents::PRICES).key(key).add(450).timeout(PATIENCE).await.unwrap();
        }
        let (sender, rounds) = watch::channel(0);
        let (mut load, is_closed) = (JoinSet::new(), Arc::<AtomicBool>::default());
        load.spawn(visit(client.clone(), sender, Arc::clone(&is_closed)));
        let mut shop = Self { place, ports, nodes, client, load, rounds, is_closed };
        for at in 0..IDS.len() {
            shop.until_ready(at).await;
        }
        shop
    }

    async fn refuse_the_forgotten_alias(&mut self) {
        self.restart(0, "forgetful").await;
        self.until_refused(0).await;
        assert!(self.fails(0, &["ping", "--ready"]).await.contains("`blocked`"));
        let report = self.fails(0, &["doctor"]).await;
        for part in ["deploy-refused", "`customers`", "`blocked_at`", r#"#[serde(alias = "blocked")]"#] {
            assert!(report.contains(part), "{part}");
        }
        self.progress().await;
        assert!(!self.nodes[0].run(&["ping", "--ready"]).await.success);
        for at in [1, 2] {
            self.until_ready(at).await;
        }
    }

    async fn read_old_states_as_the_current_type(&self) {
        let shown = self.succeeds(0, &["durable", "get", "prices", "tea"]).await;
        assert!(shown.contains(r#"price@2: {"amount":4500}"#));
        self.succeeds(0, &["durable", "export", "prices", "--prefix", "tea", "--with-rows", "--to", "tea"])
            .await;
        self.succeeds(0, &["durable", "import", "prices", "tea", "--replace"]).await;
        assert_eq!(self.price("tea").await, 4_500);
    }

    async fn migrate(&self) {
        self.succeeds(0, &["durable", "migrate", "prices", "--dry-run"]).await;
        self.fails(0, &["durable", "migrate", "prices"]).await;
        let kinds = self.succeeds(0, &["durable", "kinds"]).await;
        assert!(kinds.contains("version 1: 2, version 2: 1") && kinds.contains("may be stored"));
        for kind in ["prices", "customers"] {
            self.succeeds(0, &["durable", "migrate", kind, "--yes"]).await;
        }
        let kinds = self.succeeds(0, &["durable", "kinds"]).await;
        assert!(kinds.contains("version 2: 3") && !kinds.contains("may be stored"));
        // Their documents must fit the schema.
        self.nodes[1].data(&patiently(&["durable", "kinds"])).await;
        self.nodes[1].data(&patiently(&["durable", "migrate", "prices", "--yes"])).await;
        assert_eq!(self.price("cocoa").await, 4_500);
    }

    async fn patch(&self) {
        let error = self.fails(0, &["durable", "patch", "prices", "tea", r#"{"amount": "free"}"#]).await;
        assert!(error.contains("tea") && error.contains("amount"));
        assert_eq!(self.price("tea").await, 4_500);
        self.succeeds(0, &["durable", "patch", "prices", "tea", r#"{"amount": 4250}"#]).await;
        self.succeeds(0, &["durable", "get", "prices", "tea"]).await;
        let shown = self.nodes[0].data(&patiently(&["durable", "get", "prices", "tea"])).await;
        assert_eq!(shown["state"], json!({"amount": 4_250}));
        // The load would notice a lost visit.
        self.succeeds(0, &["durable", "patch", "customers", "7", r#"{"fax": "555-0100"}"#]).await;
    }

    /// The last build also lacks the upgrade and the alias, which the migration has made unnecessary.
    async fn accept_a_change(&mut self) {
        self.restart(0, "cleaned").await;
        self.until_refused(0).await;
        let refusal = self.fails(0, &["ping", "--ready"]).await;
        assert!(refusal.contains("`fax`") && !refusal.contains("`blocked") && !refusal.contains("prices"));
        let (_, id) = refusal.split_once("durable accept customers ").unwrap();
        self.succeeds(1, &["durable", "accept", "customers", &id[..8]]).await;
        self.until_ready(0).await;
        self.succeeds(0, &["ping", "--ready"]).await;
        for at in [1, 2] {
            self.restart(at, "cleaned").await;
            self.until_ready(at).await;
        }
        assert_eq!(self.price("coffee").await, 4_500);
        assert_eq!(
            self.client.get(CUSTOMERS).key(ABSENTEE).visit().timeout(PATIENCE).await,
            Ok((1, Some(7)))
        );
    }

    async fn restart(&mut self, at: usize, build: &str) {
        self.nodes[(at + 1) % IDS.len()].data(&patiently(&["ok-to-stop", IDS[at], "--wait"])).await;
        println!("# {} restarts with the build `{build}`", IDS[at]);
        self.nodes[at].signal(Signal::TERM);
        assert!(self.nodes[at].process.exited().await.success());
        self.nodes[at] = start(self.place, &self.ports, at, build);
    }

    async fn until_ready(&mut self, at: usize) {
        eventually("the node is ready", async || self.nodes[at].run(&["ping", "--ready"]).await.success)
            .await;
        self.progress().await;
    }

    async fn until_refused(&self, at: usize) {
        eventually("the node is refused", async || {
            let ping = self.nodes[at].run(&["ping", "--ready"]).await;
            assert!(!ping.success, "it is ready");
            ping.out.contains("durable accept")
        })
        .await;
    }

    /// Waits until each customer has been visited once more.
    async fn progress(&mut self) {
        let before = *self.rounds.borrow();
        in_time(self.rounds.wait_for(|rounds| *rounds >= before + 2)).await.expect("the load has not failed");
    }

    async fn price(&self, key: &str) -> u64 {
        self.client.get(mills::PRICES).key(key).add(0).timeout(PATIENCE).await.unwrap()
    }

    async fn succeeds(&self, at: usize, words: &[&str]) -> String {
        self.transcribe(at, words, true).await
    }

    async fn fails(&self, at: usize, words: &[&str]) -> String {
        self.transcribe(at, words, false).await
    }

    /// Runs a command as a person would, and returns all that it has printed.
    async fn transcribe(&self, at: usize, words: &[&str], should_succeed: bool) -> String {
        let mut command = self.place.towards(&self.ports[at]);
        command.current_dir(self.place.path()).args(["--text", "--timeout", "60s"]).args(words);
        let run = finished(&mut command).await;
        let text = run.out + &run.err;
        print!("$ clusterluck {}\n{text}", shlex::try_join(words.iter().copied()).unwrap());
        assert_eq!(run.success, should_succeed, "{words:?}");
        text
    }
}

/// Every call must succeed, take effect once, and find its customer blocked.
async fn visit(client: Client, rounds: watch::Sender<u64>, is_closed: Arc<AtomicBool>) {
    let mut pace = pace(5);
    while !is_closed.load(Ordering::Relaxed) {
        let round = *rounds.borrow() + 1;
        for key in 0..KEYS {
            pace.tick().await;
            let reply = client.get(CUSTOMERS).key(key.to_string()).visit().timeout(PATIENCE).await;
            assert_eq!(reply, Ok((round, Some(key))));
        }
        rounds.send_replace(round);
    }
}

fn start<'a>(place: &'a Place, ports: &[String], at: usize, build: &str) -> Node<'a> {
    let mut addresses = Vec::from_iter(ports.iter().map(|port| format!("127.0.0.1:{port}")));
    let mut command = place.command(&testkit::this_test(TEST));
    command.env(BUILD, build);
    for (name, value) in [
        ("ID", IDS[at].to_owned()),
        ("LISTEN", addresses.remove(at)),
        ("MEET", addresses.join(",")),
        ("EXPECT", IDS.len().to_string()),
        ("COOKIE_FILE", place.cookie().display().to_string()),
        ("DATA_DIR", place.path().join(IDS[at]).display().to_string()),
    ] {
        command.env(format!("CLUSTERLUCK_{name}"), value);
    }
    place.spawn(IDS[at], &ports[at], command)
}

/// Makes this program a node of that build.
const BUILD: &str = "DEPLOYS_BUILD";
const IDS: [&str; 3] = ["ash", "birch", "cedar"];
/// Enough for each shard to have some.
const KEYS: u64 = 24;
/// The load does not visit this customer, so only the migration renames its field.
const ABSENTEE: &str = "ada";
const PATIENCE: Duration = Duration::from_secs(100);
