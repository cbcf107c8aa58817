//! Every ordinary type in every place that takes a value, on three nodes and through the command line.

mod samples;

use std::collections::HashMap;
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::durable::ByNumber;
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use uuid::Uuid;

use self::samples::{ID, Sample};
use crate::support::{Place, Run, eventually};

const KEEPERS: Server<Keeper> = Server::named("keepers");
const ROWS: Field<Map<u8, Sample>> = field!(KEEPERS, rows);
const EVENTS: EventStream<Sample> = EventStream::named("events");
const REGISTERS: Register<Held> = Register::named("registers");
const RELAY: Flow<Sample, Vec<Sample>> = Flow::named("relay");
const CHILD: Flow<Sample, Sample> = Flow::named("child");
const AGAIN: Signal<Sample> = Signal::named("again");
const PRODUCTS: Server<Product> = Server::named("products");
const BY_ID: Index<Product, Uuid> = PRODUCTS.index("id", |product| vec![product.id]);
const BY_PRICE: Index<Product, ByNumber<Decimal>> =
    PRODUCTS.index("price", |product| vec![ByNumber(product.price)]);
const PURGE: Flow<Purge, bool> = Flow::named("purge");
const CONFIRM: Signal<Purge> = Signal::named("confirm");
const CHECK: Flow<Result<u8, u8>, Result<u8, u8>> = Flow::named("check");
const QUOTE: Flow<Product, Decimal> = Flow::named("quote");
const OFFER: Signal<Product> = Signal::named("offer");
const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Serialize, Deserialize, Wire)]
struct Held(Sample);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Keeper {
    state: Option<Sample>,
    rows: Map<u8, Sample>,
    received: Vec<Sample>,
}

#[clusterluck::server]
impl Keeper {
    async fn echo(&self, sample: Sample) -> Sample {
        sample
    }

    async fn keep(&mut self, sample: Sample, cx: &mut Cx<Self>) {
        self.rows.insert(0, sample.clone()).await;
        EVENTS.emit(cx, &sample);
        let inbox = format!("{} inbox", cx.key());
        REGISTERS.set(cx, &inbox, &Held(sample.clone()));
        let inbox = cx.get(KEEPERS).key(inbox);
        cx.send(&inbox, KeeperReceive { sample: sample.clone() });
        self.state = Some(sample);
    }

    #[cast]
    async fn receive(&mut self, sample: Sample) {
        self.received.push(sample);
    }

    async fn remember(&mut self, sample: Sample, cx: &mut Cx<Self>) {
        cx.remind("soon", Duration::ZERO, KeeperReceive { sample });
    }

    /// Its turn is rolled back, so the next one reads the stored state.
    async fn refuse(&mut self, sample: Sample) -> Result<(), Sample> {
        self.state = None;
        Err(sample)
    }

    async fn state(&self) -> Option<Sample> {
        self.state.clone()
    }

    async fn received(&self) -> Vec<Sample> {
        self.received.clone()
    }
}

/// Returns its input, and that after a step, a call, a child and a signal.
async fn relay(wf: Workflow, sample: Sample) -> Result<Vec<Sample>, Failure> {
    let stepped = wf
        .step("copy", async |step| step.emit(&sample).await.map(|()| sample.clone()))
        .input(&sample)
        .await?;
    let called = wf.call("echo", wf.get(KEEPERS).key(wf.key()).echo(sample.clone())).await?;
    let of_child = wf.child("child", &wf.get(CHILD), &sample).await?;
    let signalled = wf.receive(AGAIN).await?;
    Ok(vec![sample, stepped, called, of_child, signalled])
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Product {
    id: Uuid,
    price: Decimal,
    #[serde(default)]
    stock: HashMap<Uuid, u8>,
}

#[derive(Serialize, Deserialize, Wire)]
struct Purge {
    #[serde(default)]
    dry_run: bool,
    #[serde(default)]
    stock: HashMap<Uuid, u8>,
}

#[clusterluck::server]
impl Product {
    async fn set(&mut self, id: Uuid, price: Decimal) {
        *self = Self { id, price, stock: HashMap::new() };
    }

    async fn purge(&self, how: Purge) -> bool {
        how.dry_run
    }
}

async fn quote(wf: Workflow, product: Product) -> Result<Decimal, Failure> {
    let offer = wf.receive(OFFER).await?;
    Ok(product.price + offer.price)
}

async fn start(place: &Place, count: usize) -> Vec<Node> {
    let mut nodes: Vec<Node> = Vec::new();
    for id in &["a", "b", "c"][..count] {
        let mut builder = Cluster::builder(*id).cookie_file(place.cookie()).data_dir(place.path().join(id));
        if let Some(first) = nodes.first() {
            builder = builder.meet(first.address().to_string());
        }
        let app = App::new().founder("a").shards(2).server(KEEPERS).stream(EVENTS).register(REGISTERS);
        let app =
            app.workflow(RELAY, relay).signal(RELAY, AGAIN).workflow(CHILD, async |_, sample| Ok(sample));
        let app = app.server(PRODUCTS).index(BY_ID).index(BY_PRICE);
        let app = app.workflow(PURGE, async |_, purge| Ok(purge.dry_run)).signal(PURGE, CONFIRM);
        let app = app.workflow(CHECK, async |_, verdict| Ok(verdict));
        let app = app.workflow(QUOTE, quote).signal(QUOTE, OFFER);
        nodes.push(app.start(builder).await.unwrap());
    }
    nodes[0].store().ready(PATIENCE).await.unwrap();
    nodes
}

async fn command(place: &Place, node: &Node, words: &[&str]) -> Run {
    let port = node.address().to_string();
    place.run_at(port.rsplit(':').next().unwrap(), &[&["--timeout", "100s"], words].concat()).await
}

/// Reads a part of a command's data, without rounding its numbers.
fn printed<T: DeserializeOwned>(run: &Run, path: &[&str]) -> T {
    assert!(run.success, "{run:?}");
    let mut json: &RawValue = serde_json::from_str(&run.out).unwrap();
    for step in ["data"].iter().chain(path) {
        json = match step.parse::<usize>() {
            Ok(at) => serde_json::from_str::<Vec<&RawValue>>(json.get()).unwrap()[at],
            Err(_) => serde_json::from_str::<std::collections::BTreeMap<&str, &RawValue>>(json.get())
                .unwrap()
                .get(step)
                .unwrap_or_else(|| panic!("no `{step}` in {json}")),
        };
    }
    let compact: clusterluck::table::Json = json.get().parse().unwrap();
    serde_json::from_str(compact.as_str()).unwrap_or_else(|error| panic!("{error} in {compact}"))
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn every_type_works_in_every_place() {
    let place = Place::new();
    let nodes = start(&place, 3).await;
    let (host, node) = (&nodes[0], &nodes[2]);
    eventually("the hosts are connected", async || {
        node.addr::<Keeper>(&host.id(), "plain").state().await.is_err_and(|error| error.name() == "no_proc")
    })
    .await;
    host.spawn("plain", Keeper::default()).await.unwrap();
    let open = async |at: usize| nodes[at].table::<Held>("table").open().await.unwrap();
    let (written, _, table) = tokio::join!(open(0), open(1), open(2));
    let mut events = node.get(EVENTS);
    for (number, sample) in samples::all().into_iter().enumerate() {
        let (key, copy) = (number.to_string(), || sample.clone());
        let assert_in = |place: &str, found: &Sample| assert_eq!(found, &sample, "as {place}");

        let plain = node.addr::<Keeper>(&host.id(), "plain");
        assert_in("a plain call", &plain.echo(copy()).timeout(PATIENCE).await.unwrap());
        plain.receive(copy()).await.unwrap();
        assert_in("a plain cast", &plain.received().timeout(PATIENCE).await.unwrap()[number]);

        let keeper = node.get(KEEPERS).key(&key);
        assert_in("a durable call", &keeper.echo(copy()).timeout(PATIENCE).await.unwrap());
        keeper.keep(copy()).timeout(PATIENCE).await.unwrap();
        assert_in("an error", &keeper.refuse(copy()).timeout(PATIENCE).await.unwrap().unwrap_err());
        let refused = node.atomically(keeper.refuse(copy())).timeout(PATIENCE).await.unwrap().unwrap_err();
        assert_in("the error of a transaction", &refused.reply.unwrap_err());
        assert_in("a state", &keeper.state().timeout(PATIENCE).await.unwrap().unwrap());
        assert_in("a row", &node.get(ROWS).rows(&key).timeout(PATIENCE).take(1).await.unwrap()[0].1);
        assert_in("an event", &events.next().await.unwrap().value);

        let inbox = node.get(KEEPERS).key(format!("{key} inbox"));
        inbox.receive(copy()).timeout(PATIENCE).await.unwrap();
        inbox.remember(copy()).timeout(PATIENCE).await.unwrap();
        eventually("a message, a cast and a reminder arrive", async || {
            inbox.received().await.is_ok_and(|all| all == vec![copy(); 3])
        })
        .await;

        let registers = node.get(REGISTERS);
        registers.set(&key, Held(copy())).timeout(PATIENCE).await.unwrap();
        for key in [key.clone(), format!("{key} inbox")] {
            eventually("the register is set", async || {
                registers.get(&key).await.is_ok_and(|read| read.value().is_some_and(|held| held.0 == sample))
            })
            .await;
        }
        written.set(&key, Held(copy())).timeout(PATIENCE).await.unwrap();
        assert_in("a table's value", &table.get(&key).timeout(PATIENCE).await.unwrap().unwrap().0);

        let run = node.get(RELAY).key(&key);
        run.start(&sample).timeout(PATIENCE).await.unwrap();
        assert!(!run.start(&copy()).timeout(PATIENCE).await.unwrap(), "{sample:?} is the same input");
        run.send(AGAIN, &sample).timeout(PATIENCE).await.unwrap();
        assert_eq!(run.result().await.unwrap(), vec![copy(); 5], "in a workflow");
        let (_, workflow::Progress::Value(_, emitted)) = run.follow(0).next().await.unwrap() else {
            panic!("it has emitted")
        };
        assert_in("a step's progress", &emitted);

        through_commands(&place, node, &key, &sample).await;
        assert_in(
            "table set",
            &table.get(format!("{key} in JSON")).timeout(PATIENCE).await.unwrap().unwrap().0,
        );
    }
}

/// What one command prints, another reads.
async fn through_commands(place: &Place, node: &Node, key: &str, sample: &Sample) {
    let run = async |words: &[&str]| command(place, node, words).await;
    let (json, other) = (serde_json::to_string(sample).unwrap(), format!("{key} in JSON"));
    let assert_in = |place: &str, found: Sample| assert_eq!(&found, sample, "in {place}");
    assert_in("call", printed(&run(&["call", "keepers", "echo", &json, "--key", key]).await, &[]));
    assert_in(
        "durable rows",
        printed(&run(&["durable", "rows", "keepers", key, "rows"]).await, &["rows", "0", "value"]),
    );
    assert_in("durable get", printed(&run(&["durable", "get", "keepers", key]).await, &["state", "state"]));
    for words in [
        &["table", "table", "set", &other, &json][..],
        &["workflow", "start", "relay", &other, &json],
        &["workflow", "signal", "relay", &other, "again", &json],
    ] {
        let changed = run(words).await;
        assert!(changed.success, "{changed:?}");
    }
    let result: Vec<Sample> = printed(&run(&["workflow", "result", "relay", &other]).await, &["result"]);
    assert_eq!(result, vec![sample.clone(); 5], "in workflow result");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_rejects_input_that_its_type_would_change() {
    let place = Place::new();
    let node = &start(&place, 1).await[0];
    let run = async |words: &[&str]| command(&place, node, words).await;
    node.table::<Product>("prices").copies(1).open().await.unwrap();
    let product = |price: &str| format!(r#"{{"id": "{ID}", "price": {price}}}"#);
    for words in [
        &["workflow", "start", "quote", "tea"][..],
        &["workflow", "signal", "quote", "tea", "offer"],
        &["call", "products", "set", "--key", "tea"],
        &["table", "prices", "set", "tea"],
    ] {
        for price in ["1.234567890123456789", "1e-30", r#""1.00000000000000000000000000000001""#] {
            let failure = run(&[words, &[product(price).as_str()]].concat()).await.failure();
            assert!(failure.contains("would be rounded"), "{words:?} {price}: {failure}");
        }
        let quoted = run(&[words, &[product(r#""1.234567890123456789""#).as_str()]].concat()).await;
        assert!(quoted.success, "{quoted:?}");
    }
    let sum: String = printed(&run(&["workflow", "result", "quote", "tea"]).await, &["result"]);
    assert_eq!(sum, "2.469135780246913578");
    let failure = run(&["durable", "index", "products", "price", "--from", "1,50"]).await.failure();
    assert!(failure.contains("expected a number"), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_finds_keys_as_they_are_printed_and_names_an_unknown_field() {
    let place = Place::new();
    let node = &start(&place, 1).await[0];
    let run = async |words: &[&str]| command(&place, node, words).await;
    for (key, id, cents) in [("tea", ID, 999), ("samovar", Uuid::nil(), 100_000), ("pot", Uuid::max(), 2_000)]
    {
        node.get(PRODUCTS).key(key).set(id, Decimal::new(cents, 2)).timeout(PATIENCE).await.unwrap();
    }
    let id: String = printed(&run(&["durable", "get", "products", "tea"]).await, &["state", "id"]);
    let found = run(&["durable", "index", "products", "id", &id]).await.document()["data"].to_string();
    assert!(found.contains("tea") && found.contains(&id) && !found.contains("pot"), "{found}");
    let cheap =
        run(&["durable", "index", "products", "price", "--to", "20.00"]).await.document()["data"].to_string();
    assert!(cheap.contains(r#""9.99""#) && cheap.contains("pot") && !cheap.contains("samovar"), "{cheap}");

    node.table::<Purge>("purges").copies(1).open().await.unwrap();
    for words in [
        &["workflow", "start", "purge", "p"][..],
        &["workflow", "signal", "purge", "p", "confirm"],
        &["call", "products", "purge", "--key", "tea"],
        &["table", "purges", "set", "p"],
    ] {
        let failure = run(&[words, &[r#"{"dryRun": true}"#]].concat()).await.failure();
        assert!(failure.contains("unknown field `dryRun`"), "{words:?}: {failure}");
    }
    assert!(printed::<bool>(
        &run(&["workflow", "start", "purge", "p", r#"{"dry_run": true}"#, "--wait"]).await,
        &["result"]
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_takes_two_spellings_of_a_key_with_different_values() {
    let place = Place::new();
    let node = &start(&place, 1).await[0];
    let run = async |words: &[&str]| command(&place, node, words).await;
    node.table::<Purge>("purges").copies(1).open().await.unwrap();
    node.get(PRODUCTS).key("tea").set(ID, Decimal::ONE).timeout(PATIENCE).await.unwrap();
    let (lower, upper) = (Uuid::max().to_string(), format!("{:X}", Uuid::max()));
    let (rejection, product) =
        (format!("stock.{lower}` different values"), format!(r#""id": "{ID}", "price": 1,"#));
    for (words, fields) in [
        (&["workflow", "start", "quote", "tea"][..], product.as_str()),
        (&["workflow", "signal", "quote", "tea", "offer"], &product),
        (&["call", "products", "purge", "--key", "tea"], ""),
        (&["table", "purges", "set", "p"], ""),
        (&["durable", "patch", "products", "tea"], ""),
    ] {
        let stock = |second: u8| format!(r#"{{{fields} "stock": {{"{lower}": 1, "{upper}": {second}}}}}"#);
        let failure = run(&[words, &[&stock(2)]].concat()).await.failure();
        assert!(failure.contains(&rejection), "{words:?}: {failure}");
        let agreeing = run(&[words, &[&stock(1)]].concat()).await;
        assert!(agreeing.success, "{words:?}: {agreeing:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_that_is_an_err_fails_its_command() {
    let place = Place::new();
    let node = &start(&place, 1).await[0];
    for (key, verdict, success) in [("a", r#"{"Ok": 1}"#, true), ("b", r#"{"Err": 1}"#, false)] {
        for words in [
            &["workflow", "start", "check", key, verdict, "--wait"][..],
            &["workflow", "result", "check", key],
        ] {
            let ended = command(&place, node, words).await;
            assert_eq!(ended.success, success, "{ended:?}");
            assert_eq!(ended.document()["data"]["result"].to_string(), verdict.replace(' ', ""));
        }
    }
}
