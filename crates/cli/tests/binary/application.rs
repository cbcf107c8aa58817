//! `top`, the page and the metrics on an application with every layer. Its node runs in this process, beside a real one.

use std::collections::BTreeSet;
use std::time::Duration;

use clusterluck::lock::Lock;
use clusterluck::metrics::open_metrics;
use clusterluck::prelude::*;
use clusterluck::workflow::{Failure, Kind, Workflow};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::browser::Browser;
use crate::keyed::{Add, Cart, Touch};
use crate::kinds::serve;
use crate::support::{Node, Place, eventually, in_time, line_of, pace, running};
use crate::terminal::Terminal;
use crate::ui::Page;
use crate::ui_store;

const KEY: &str = "<img src=x>\x1b[2J";
const PATIENCE: Duration = Duration::from_secs(100);

/// `shop` has everything under [`KEY`], a mailbox that is backed up, and a steady load. `entry` has no data, and is the one to ask.
struct Application<'a> {
    shop: Cluster,
    entry: Node<'a>,
    _lock: Lock,
    _load: JoinSet<()>,
}

impl<'a> Application<'a> {
    async fn start(place: &'a Place) -> Self {
        let shop = Cluster::builder("shop").cookie_file(place.cookie()).data_dir(place.path().join("shop"));
        let shop = shop.keyed("carts", |_: &str| Cart(0)).start().await.unwrap();
        std::fs::create_dir_all(place.path().join("archive")).unwrap();
        let archive = clusterluck::durable::Archive::folder(place.path().join("archive"));
        let store =
            shop.open_store(Some("shop"), |store| store.shards(2).copies(1).archive(archive)).await.unwrap();
        let accounts = serve(&shop, "accounts", |_: &str| Cart(0)).unwrap();
        store.ready(PATIENCE).await.unwrap();
        accounts.key(KEY).call(Add(42)).timeout(PATIENCE).await.unwrap();
        let notes = shop.table::<String>("notes").copies(1).open().await.unwrap();
        notes.set(KEY, "<b>bold</b>".to_owned()).timeout(PATIENCE).await.unwrap();
        let lock = shop.locks(["shop"]).await.unwrap().write("billing").await.unwrap();
        let clerk = shop.spawn("clerk", Cart(0)).await.unwrap();
        shop.groups().join("<i>staff", &clerk).unwrap();
        shop.spawn_names().unwrap().register(KEY, &clerk).await.unwrap();
        clerk.pause();
        for _ in 0..3 {
            clerk.cast(Touch).await.unwrap();
        }
        let cart = shop.keyed::<Cart>("carts").key(KEY);
        cart.call(Add(7)).timeout(PATIENCE).await.unwrap();
        let mut load = JoinSet::new();
        load.spawn(async move {
            let mut ticks = pace(20);
            loop {
                ticks.tick().await;
                drop(cart.call(Add(0)).await);
            }
        });
        let entry = place.node("entry", &["--weight", "0", "--meet", &shop.address().to_string()]).await;
        eventually("entry reaches shop", async || entry.data(&["members"]).await[1]["connected"] == true)
            .await;
        Self { shop, entry, _lock: lock, _load: load }
    }
}

fn top(place: &Place, node: &Node<'_>) -> Command {
    let mut command = place.towards(&node.port);
    command.args(["--timeout", "60s", "top", "--interval", "200ms"]);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn top_fits_a_terminal_and_shows_a_hostile_key_as_text() {
    let place = Place::new();
    let application = Application::start(&place).await;
    let mut terminal = Terminal::run(&mut top(&place, &application.entry));
    let mut frame = String::new();
    eventually("a frame shows the load", async || {
        terminal.until("\x1b[H").await;
        frame = terminal.until("\x1b[J").await;
        assert!(!frame.contains("\x1b[2J"), "{frame:?}");
        frame.contains("keyed carts")
    })
    .await;
    let frame = anstream::adapter::strip_str(&frame).to_string();
    assert!(frame.lines().count() < 24 && frame.lines().all(|line| line.chars().count() <= 80), "{frame}");
    let words = frame.split_whitespace().collect::<Vec<_>>().join(" ");
    for shown in ["2 members", r"<img src=x>\u{1b}… carts", "clerk 3 1,024 shop"] {
        assert!(words.contains(shown), "no {shown} in {frame}");
    }
    testkit::signal(terminal.child.id().unwrap(), Signal::INT).unwrap();
    assert!(terminal.ended().await.1);

    let update = application.entry.data(&["top", "-n", "1", "--interval", "200ms", "--timeout", "60s"]).await;
    assert_eq!(update["hot_keys"][0]["key"], KEY, "{update}");
    let inspected = place.run_at(application.shop.address().port(), &["--text", "inspect"]).await.out;
    assert!(inspected.contains("tables with 1 replica,"), "{inspected}");
    assert!(!application.entry.run(&["--text", "inspect"]).await.out.contains("replica"));
}

#[tokio::test]
async fn top_goes_on_when_the_asked_node_is_killed_and_restarts() {
    let place = Place::new();
    let port = place.reserve_port();
    let one = place.node_at("n1", &port, &[]).await;
    let two = place.node("n2", &["--meet", &format!("127.0.0.1:{port}")]).await;
    let mut updates = running(&mut top(&place, &one));
    let mut until = async |states: [&str; 2]| {
        loop {
            let update = line_of(&mut updates, "top").await;
            if [0, 1].map(|at| update["members"][at]["state"].clone()) == states {
                break;
            }
        }
    };
    in_time(until(["measured", "measured"])).await;
    one.signal(Signal::KILL);
    one.ended().await;
    in_time(until(["no_answer", "measured"])).await;
    let _one = place.node_at("n1", &port, &["--meet", &format!("127.0.0.1:{}", two.port)]).await;
    in_time(until(["measured", "measured"])).await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_page_shows_every_layer_finds_a_key_and_calls_a_durable_server() {
    let place = Place::new();
    let application = Application::start(&place).await;
    let client = Client::builder().cookie_file(place.cookie());
    let _client = client.seed(application.shop.address().to_string()).connect().await.unwrap();
    let page = Page::at(&application.entry.port, &place, &["--timeout", "60s"]).await;
    let get = async |path: &str| {
        serde_json::from_str::<Value>(&page.program(&format!("GET {path}"), "").await.1).unwrap()
    };
    let mut state = Value::Null;
    eventually("the page has a history and the group", async || {
        state = get("/state").await;
        let application = &state["application"];
        application["history"][0]["layers"]["keyed"].is_object() && application["groups_total"] == 1
    })
    .await;
    let layers = &state["application"];
    assert_eq!(layers["kinds"], json!(["accounts", "carts"]));
    assert_eq!(
        (&layers["shards"][1]["leader"], &layers["locks"]["names"][0]["name"]),
        (&json!("shop"), &json!("billing"))
    );
    assert!(layers["shards"][1]["depth"].is_u64(), "the page shows each shard's share of the keys");
    let events = state["events"].to_string();
    assert!(events.contains("link_up") && !events.contains("client"), "{events}");

    let key = "%3Cimg%20src=x%3E%1B[2J";
    assert_eq!(
        page.program(&format!("POST /call/accounts/add?key={key}"), "1").await,
        (200, "43".to_owned())
    );
    let found = get(&format!("/key?key={key}")).await;
    let state_of = |layer: &str| {
        &found.as_array().unwrap().iter().find(|found| found["layer"] == layer).unwrap()["state"]
    };
    assert_eq!(
        [state_of("keyed"), state_of("durable"), state_of("table")],
        ["7", "43", r#""<b>bold</b>""#],
        "{found}"
    );
    assert!(state_of("name").as_str().unwrap().contains("clerk"), "{found}");
    assert_eq!(get("/key?key=billing").await[0]["state"], "held by shop (write, token 1); 0 waiting");
    assert_eq!(get("/key?key=nobody").await, json!([]));
    assert_eq!(application.shop.keyed_servers().active_keys("carts"), [KEY], "a search starts no server");

    ui_store::fill(&application.shop).await;
    ui_store::routes_reject_bad_input(&page).await;
    let Some(mut browser) = Browser::start(&place).await else { return };
    // This is the address of a search in earlier releases.
    browser.open(&format!("{}#key={key}", page.url)).await;
    every_layer_is_shown(&mut browser).await;
    ui_store::keys_come_in_pages_with_addresses(&mut browser).await;
    ui_store::a_key_keeps_its_digits_and_its_text(&mut browser).await;
    ui_store::indexes_streams_and_mistakes_are_shown(&mut browser).await;
    browser.close().await;
}

async fn every_layer_is_shown(browser: &mut Browser) {
    browser.shows(&[r#"table notes "<b>bold</b>""#, "keyed carts"]).await;
    assert_eq!(browser.run("location.search").await, "", "the token leaves the address");
    browser.click("accounts").await;
    browser.click("Call this key").await;
    browser.shows(&["<i>staff", "Locks: led by shop", "Call a keyed"]).await;
    browser
        .run("document.getElementById('tag').value = 'add'; document.getElementById('body').value = 100")
        .await;
    browser.click("Call").await;
    browser.shows(&["Cast 143"]).await;
    browser.click("Overview").await;
    browser.shows(&[r"<img src=x>\u{1b}[2J carts"]).await;
    assert_eq!(browser.run("document.querySelector('#plots path').getAttribute('d')[0]").await, "M");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_of_the_alerts_and_the_dashboard_exists_and_clients_add_no_series() {
    let place = Place::new();
    let Application { shop, .. } = &Application::start(&place).await;
    // A series of errors begins with its first error.
    shop.keyed::<Cart>("carts").key(KEY).call(Add(0)).timeout(Duration::ZERO).await.unwrap_err();
    shop.servers()
        .whereis::<Cart>("clerk")
        .unwrap()
        .call(Add(0))
        .timeout(Duration::from_millis(1))
        .await
        .unwrap_err();
    shop.locks(["shop"]).await.unwrap().write("billing").at_once().await.unwrap_err();
    let store = shop.open_store(Some("shop"), |store| store.shards(2).copies(1)).await.unwrap();
    let idle = clusterluck::durable::Stream::<u8>::new().consumer("idle", |_| async { Ok::<(), String>(()) });
    clusterluck::durable::names::EventStream::named("idle").declare(shop.durable_service(), idle).unwrap();
    eventually("the consumer has a lag", async || open_metrics(&shop.metrics()).contains("_lag_events{"))
        .await;
    let fail = |wf: Workflow, (): ()| async move {
        wf.step("fail", |_| async { Err::<(), _>(Failure::permanent("no")) }).await
    };
    let failing = clusterluck::workflow::names::Flow::named("failing");
    failing.declare(shop.durable_service(), Kind::new(fail)).unwrap();
    store.get(failing).key("1").execute(&()).await.unwrap_err();
    let client = Client::builder().cookie_file(place.cookie());
    let _client = client.seed(shop.address().to_string()).connect().await.unwrap();

    let text = open_metrics(&shop.metrics());
    let peers: BTreeSet<_> =
        text.split("peer=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!((peers, text.contains("\nclusterluck_clients 1.0\n")), (["entry"].into(), true), "{text}");
    assert!(text.contains("# TYPE clusterluck_fsync_duration_seconds histogram\n"), "{text}");
    for labels in
        [r#"layer="table",name="notes",operation="write""#, r#"layer="lock",name="",operation="acquire""#]
    {
        assert!(
            text.contains(&format!("operation_duration_seconds_bucket{{{labels},le=\"2.5e-06\"}}")),
            "{text}"
        );
    }
    // A healthy node has no sample of its findings.
    assert!(text.contains("# TYPE clusterluck_findings gauge"), "{text}");
    let sampled = text.lines().filter_map(|line| line.split(['{', ' ']).next());
    let exported: BTreeSet<_> = sampled.chain(["clusterluck_findings"]).collect();
    // The module `task_runbooks` checks the metrics of tasks.
    for name in monitored_metrics().iter().filter(|name| !name.contains("_task_")) {
        assert!(exported.contains(name.as_str()), "no node has the metric {name}");
    }
}

/// The metrics that the alerts and the dashboard name.
pub(crate) fn monitored_metrics() -> BTreeSet<String> {
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/deploy");
    let mut all = BTreeSet::new();
    for file in ["alerts.yaml", "grafana.json"] {
        let source = std::fs::read_to_string(format!("{deploy}/{file}")).unwrap();
        let words = source.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let named: BTreeSet<_> = words.filter(|word| word.starts_with("clusterluck_")).collect();
        assert!(named.len() > 10, "{file} names only {named:?}");
        all.extend(named.into_iter().map(str::to_owned));
    }
    all
}
