//! The page as an operator uses it: with a mouse and a keyboard, while it polls.

use std::time::{Duration, SystemTime};

use clusterluck::app::prelude::*;
use clusterluck::metrics::open_metrics;
use clusterluck::worker::{Attempt, Task, Worker};
use clusterluck::workflow::Status;
use rustix::process::Signal as Kill;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::keyed::Cart;
use crate::support::{Place, eventually, in_time};
use crate::ui::Page;

const ACCOUNTS: Server<Account> = Server::named("accounts");
const TOP_UPS: EventStream<u64> = EventStream::named("top-ups");
const ORDERS: Flow<Plan, ()> = Flow::named("orders");
const PAID: Signal<u64> = Signal::named("paid");
const MAIL: Queue = Queue::named("mail");
const PRINT: Task<bool, ()> = Task::named("print");
const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Account {
    cents: u64,
    topped_up: Option<SystemTime>,
}

#[clusterluck::server]
impl Account {
    async fn top_up(&mut self, cents: u64, cx: &mut Cx<Self>) -> Result<u64, String> {
        self.cents = self.cents.checked_add(cents).ok_or("too much")?;
        self.topped_up = Some(SystemTime::UNIX_EPOCH + 24 * HOUR);
        TOP_UPS.emit(cx, &cents);
        Ok(self.cents)
    }

    async fn balance(&self) -> u64 {
        self.cents
    }

    async fn plan_closing(&mut self, cx: &mut Cx<Self>) {
        cx.remind("closing", 2 * HOUR, AccountClose {});
    }

    #[cast]
    async fn close(&mut self) {
        self.cents = 0;
    }
}

/// What a run does.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Plan {
    Wait,
    Retry,
    Print { works: bool },
}

async fn order(wf: Workflow, plan: Plan) -> Result<(), Failure> {
    match plan {
        Plan::Wait => {
            wf.set_label("unpaid");
            wf.step("greet", async |_| Ok(())).await?;
            wf.receive(PAID).await.map(drop)
        }
        Plan::Retry => wf.step("ship", async |_| Err(Failure::new("no courier").retry_after(HOUR))).await,
        Plan::Print { works } => wf.task("print", PRINT, &works).timeout(HOUR).await,
    }
}

fn app() -> App {
    let export = async |_: durable::Batch<u64>| Err::<(), _>("the warehouse is down");
    App::new()
        .server(ACCOUNTS)
        .stream_with(TOP_UPS, durable::Stream::new().consumer("export", export))
        .queue(MAIL, Limits::new().concurrency(4))
        .task(PRINT, Limits::new())
        .workflow(ORDERS, order)
        .signal(ORDERS, PAID)
        .shards(2)
}

/// One node, its page, and a browser.
struct Shop {
    browser: Browser,
    page: Page,
    node: Node,
    place: Place,
}

impl Shop {
    async fn start(options: &[&str]) -> Option<Self> {
        let place = Place::new();
        let browser = Browser::start(&place).await?;
        let builder =
            Cluster::builder("shop").cookie_file(place.cookie()).data_dir(place.path().join("shop"));
        let builder = builder.keyed("carts", |_: &str| Cart(0));
        let node = app().settings(|settings| settings.copies(1)).start(builder).await.unwrap();
        node.durable_store().ready(HOUR).await.unwrap();
        let options = [options, &["--timeout", "60s"]].concat();
        let page = Page::at(&node.address().port().to_string(), &place, &options).await;
        Some(Self { browser, page, node, place })
    }

    async fn open(&mut self, view: &str) {
        self.browser.open(&format!("{}#/{view}", self.page.url)).await;
    }

    /// Returns when the index lists them under their status.
    async fn start_runs(&self, prefix: &str, count: usize, plan: Plan, status: Status) {
        let orders = self.node.get(ORDERS);
        let keys = Vec::from_iter((0..count).map(|number| format!("{prefix}{number:03}")));
        for some in keys.chunks(50) {
            let starts = some.iter().map(|key| orders.key(key).start(&plan).timeout(HOUR).into_future());
            in_time(futures_util::future::try_join_all(starts)).await.unwrap();
        }
        let filter = workflow::Filter::new().prefix(prefix).status(status);
        eventually("the runs have their status", async || {
            orders.matching(filter.clone()).count().await == Ok(count as u64)
        })
        .await;
    }

    async fn top_up(&self, key: &str, cents: u64) {
        self.node.get(ACCOUNTS).key(key).top_up(cents).timeout(HOUR).await.unwrap().unwrap();
    }

    /// The page's questions get this answer from now on.
    async fn answer(&mut self, agrees: bool) {
        let script = format!("window.asked = ''; window.confirm = text => (window.asked += text, {agrees})");
        self.browser.run(&script).await;
    }

    async fn question(&mut self) -> String {
        self.browser.until("window.asked").await.as_str().unwrap().to_owned()
    }
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_double_click_takes_effect_once() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.open("servers?kind=accounts&key=ada").await;
    let browser = &mut shop.browser;
    browser.shows(&["Call a keyed"]).await;
    browser.click("top_up").await;
    browser.type_in("#body", "5").await;
    // The reply arrives between the clicks.
    browser.press("Call", 1).await;
    browser.shows(&[r#""Ok""#]).await;
    browser.press("Call", 2).await;
    browser.type_in("#body", "100").await;
    browser
        .run("{ const call = $('keyed').querySelector('[value=call]'); call.click(); call.click() }")
        .await;
    browser.polls("/state", 2).await;
    browser.shows(&[r#"{"Ok": 105}"#]).await;
    assert_eq!(shop.node.get(ACCOUNTS).key("ada").balance().await.unwrap(), 105);

    // The first click puts the opposite action under the pointer.
    browser.click("Queues").await;
    browser.press("Pause", 1).await;
    browser.press("Resume", 2).await;
    browser.polls("/workflows/queues", 2).await;
    assert!(shop.node.get(MAIL).describe().await.unwrap().is_paused);
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn no_view_shows_the_reply_or_the_input_of_another_key() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.top_up("ada", 4_711).await;
    shop.top_up("bob", 1).await;
    shop.start_runs("", 2, Plan::Wait, Status::Waiting).await;
    shop.open("durable/key?kind=accounts&key=ada").await;
    let browser = &mut shop.browser;
    browser.click("Call this key").await;
    browser.shows(&["Call a keyed"]).await;
    browser.submit("#tag", "balance").await;
    browser.shows(&["Cast 4711"]).await;
    browser.run("location.hash = '#/durable/key?kind=accounts&key=bob'").await;
    browser.click("Call this key").await;
    assert!(!browser.shows(&["Call a keyed"]).await.contains("Cast 4711"));
    browser.submit("#tag", "balance").await;
    browser.shows(&["Cast 1"]).await;
    browser.type_in("#of", "cora").await;
    assert!(!browser.shows(&[]).await.contains("Cast 1"));

    browser.run("location.hash = '#/workflows/run?kind=orders&key=000'").await;
    browser.shows(&["Send signal"]).await;
    browser.type_in("#payload", "450").await;
    browser.run("location.hash = '#/workflows/run?kind=orders&key=001'").await;
    browser.shows(&["› 001", "Send signal"]).await;
    assert_eq!(browser.run("$('payload').value").await, "");
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_action_uses_what_its_form_shows_and_its_question_names_that() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.start_runs("acme/", 2, Plan::Wait, Status::Waiting).await;
    shop.start_runs("bolt/", 3, Plan::Wait, Status::Waiting).await;
    shop.open("workflows?kind=orders&status=waiting").await;
    shop.browser.shows(&["bolt/002"]).await;
    shop.answer(true).await;
    shop.browser.type_in("[name=prefix]", "acme/").await;
    shop.browser.click("Delete").await;
    let question = shop.question().await;
    let expected = r#"Delete 2 runs of orders with the status waiting and the prefix "acme/"?"#;
    assert!(question.starts_with(expected), "{question}");
    shop.browser.shows(&["deleted 2 runs", "no runs"]).await;
    assert_eq!(shop.node.get(ORDERS).matching(workflow::Filter::new()).count().await, Ok(3));

    shop.browser.run("location.hash = '#/workflows/run?kind=orders&key=bolt/001'").await;
    shop.answer(false).await;
    shop.browser.click("Cancel run").await;
    assert!(shop.question().await.starts_with("Cancel the run orders/bolt/001?"));

    shop.node.get(MAIL).set_limits(Limits::new().concurrency(1)).await.unwrap();
    shop.browser.click("Queues").await;
    shop.answer(false).await;
    shop.browser.click("Reset").await;
    let expected = "Reset the queue mail to its declared limits (4 at once)? It now has: 1 at once.";
    assert_eq!(shop.question().await, expected);
    shop.browser.polls("/workflows/queues", 1).await;
    assert_eq!(shop.node.get(MAIL).describe().await.unwrap().limits.concurrency, Some(1));
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn counts_match_their_lists() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.start_runs("acme/a", 297, Plan::Wait, Status::Waiting).await;
    shop.start_runs("acme/z", 15, Plan::Retry, Status::Retrying).await;
    shop.start_runs("bolt/", 2, Plan::Retry, Status::Retrying).await;
    shop.node.get(ORDERS).key("acme/z014").terminate().await.unwrap();
    shop.open("workflows?prefix=acme/").await;
    let browser = &mut shop.browser;
    let text = browser.shows(&["Runs that match"]).await;
    let counts = "paused retrying 14 running waiting 297 scheduled failed cancelled terminated 1 completed";
    assert!(text.contains(counts), "{text}");
    browser.click("retrying").await;
    assert_eq!(browser.shows(&["acme/z013"]).await.matches("acme/z").count(), 14);
    browser.run("location.hash = '#/workflows?label=unpaid&prefix=acme/a1'").await;
    browser.shows(&["paused retrying running waiting 100 scheduled"]).await;
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_reads_of_an_operator_are_no_load() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.top_up("ada", 1).await;
    shop.start_runs("", 20, Plan::Wait, Status::Waiting).await;
    let calls = |node: &Node| {
        let metrics = open_metrics(&node.metrics());
        let is_count = |line: &&str| line.contains("_duration_seconds_count{") && line.contains("\"durable");
        Vec::from_iter(metrics.lines().filter(is_count).map(str::to_owned))
    };
    let before = calls(&shop.node);
    for layer in [r#"layer="durable""#, r#"layer="durable_store""#] {
        assert!(before.iter().any(|line| line.contains(layer)), "{before:?}");
    }
    shop.open("workflows").await;
    for (view, text) in [
        ("workflows", "waiting 20"),
        ("workflows/run?kind=orders&key=007", "Timeline"),
        ("queues", "4 at once"),
        ("durable/keys?kind=accounts", "ada"),
        ("find?key=ada", "cents"),
    ] {
        shop.browser.run(&format!("location.hash = '#/{view}'")).await;
        shop.browser.shows(&[text]).await;
    }
    shop.browser.click("Overview").await;
    shop.browser.polls("/state", 2).await;
    assert_eq!(calls(&shop.node), before);
    shop.browser.shows(&["no hot keys"]).await;
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_poll_keeps_the_focus_the_scroll_position_and_the_selection() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.start_runs("b", 3, Plan::Wait, Status::Waiting).await;
    shop.open("workflows").await;
    shop.browser.shows(&["b002"]).await;
    let prepare = "document.body.style.width = '300px';
        [...document.links].find(link => link.text === 'b001').focus();
        document.querySelector('#view .rows').scrollLeft = 40";
    shop.browser.run(prepare).await;
    // It is listed above the others.
    shop.start_runs("a", 1, Plan::Retry, Status::Retrying).await;
    shop.browser.shows(&["a000"]).await;
    let kept = "[document.activeElement.text, document.querySelector('#view .rows').scrollLeft]";
    assert_eq!(shop.browser.run(kept).await, json!(["b001", 40]));

    for (tab, selector) in [("Workflows", "#view table"), ("Cluster", "#members")] {
        let browser = &mut shop.browser;
        browser.click(tab).await;
        browser.polls("/state", 1).await;
        let select = format!("getSelection().selectAllChildren(document.querySelector('{selector}'))");
        let selected = browser.until(&format!("({select}, `${{getSelection()}}`)")).await;
        browser.polls("/state", 2).await;
        assert_eq!(browser.run("`${getSelection()}`").await, selected);
        assert!(!browser.shows(&["paused while text is selected"]).await.contains("live,"));
        browser.run("getSelection().removeAllRanges()").await;
        browser.shows(&["live, via shop"]).await;
    }
    shop.browser.run("location.hash = '#/durable/keys?kind=accounts'").await;
    assert!(!shop.browser.shows(&["no keys", "read at"]).await.contains("live,"));
    shop.browser.click("Cluster").await;
    shop.browser.shows(&["live, via shop"]).await;
    shop.browser.run("void (window.fetch = () => new Promise(() => {}))").await;
    assert!(!shop.browser.shows(&["waiting for an answer since"]).await.contains("live,"));
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn find_names_the_leader_and_finds_reminders_and_runs() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.top_up("ada", 1).await;
    shop.node.get(ACCOUNTS).key("bob").plan_closing().await.unwrap();
    assert!(shop.node.get(ACCOUNTS).key("bob").inspect().await.unwrap().state.is_none());
    shop.start_runs("run", 1, Plan::Wait, Status::Waiting).await;
    shop.open("find?key=ada").await;
    let browser = &mut shop.browser;
    browser.shows(&["cents"]).await;
    browser.polls("/state", 1).await;
    let text = browser.shows(&[]).await;
    assert!(text.contains("durable accounts led by shop") && !text.contains("owned by"), "{text}");
    let time = "document.querySelector('#states [data-time]').dataset.time";
    assert_eq!(browser.run(time).await, "1970-01-02 00:00:00 UTC");

    browser.submit("#key", "bob").await;
    browser.shows(&["no state, only reminders"]).await;
    browser.click("accounts").await;
    browser.shows(&["closing close", "in 1 h 5"]).await;
    browser.click("Find").await;
    browser.submit("#key", "run000").await;
    browser.click("Open its timeline").await;
    let text = browser.shows(&["✓ greet"]).await;
    assert!(
        text.split_once("started ").unwrap().1.split_once(" UTC").unwrap().0.contains(" ago 2"),
        "{text}"
    );
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test]
async fn a_lost_quorum_is_named_with_its_runbook_in_every_view() {
    let place = Place::new();
    let Some(mut browser) = Browser::start(&place).await else { return };
    let ports = [(); 3].map(|()| place.reserve_port());
    let start = async |id: &str, port: &str| {
        let (folder, meet) = (place.path().join(id).display().to_string(), format!("127.0.0.1:{}", ports[0]));
        let store =
            ["--durable", "ash", "--data-dir", &folder, "--meet", &meet, "--expect", "1", "--demo-accounts"];
        place.node_at(id, port, &store).await
    };
    let ash = start("ash", &ports[0]).await;
    let (birch, cedar) = (start("birch", &ports[1]).await, start("cedar", &ports[2]).await);
    eventually("each shard has three voters", async || {
        let store = ash.run(&["durable"]).await.document();
        let voters = |shard: &Value| shard["replicas"].to_string().matches(r#""voter":true"#).count();
        store["data"]["shards"].as_array().is_some_and(|shards| shards.iter().all(|shard| voters(shard) == 3))
    })
    .await;
    let page = Page::at(&ash.port, &place, &[]).await;
    browser.open(&format!("{}#/durable", page.url)).await;
    cedar.signal(Kill::KILL);
    assert!(!browser.shows(&["no answer from cedar"]).await.contains("quorum"));
    birch.signal(Kill::KILL);
    let banner =
        ["Lost quorum of the durable store: no answer from birch, cedar", "runbooks.md#a-lost-quorum"];
    browser.shows(&banner).await;
    browser.shows(&["the durable store has lost its quorum"]).await;
    browser.click("Cluster").await;
    browser.shows(&[banner[0], "quorum lost"]).await;
    browser.run("location.hash = '#/find?key=ada'").await;
    browser.shows(&["durable accounts", "the durable store has lost its quorum"]).await;
    assert!(include_str!("../../../../docs/pages/runbooks.md").contains("\n## A lost quorum\n"));
    browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_call_form_offers_methods_and_shows_errors_unlike_replies() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    shop.open("servers?kind=carts&key=ada").await;
    let browser = &mut shop.browser;
    browser.shows(&["add", "touch"]).await;
    browser.run("location.hash = '#/servers?kind=accounts&key=ada'").await;
    browser.shows(&["balance close plan_closing top_up"]).await;
    browser.click("top_up").await;
    assert_eq!(browser.run("$('body').placeholder").await, r#"{"cents": u64}"#);
    let mut looks = Vec::new();
    for (json, text, caption) in [
        ("1", r#"{"Ok": 1}"#, "✓ call top_up of accounts/ada"),
        ("18446744073709551615", "too much", "✗ the reply is an Err: call top_up of accounts/ada"),
        ("one", "not valid JSON", "✗ failed: call top_up of accounts/ada"),
    ] {
        browser.submit("#body", json).await;
        browser.shows(&[text]).await;
        assert_eq!(browser.run("$('result').dataset.caption").await, caption);
        looks.push(browser.run("getComputedStyle($('result')).color").await);
    }
    assert!(looks[0] != looks[1] && looks[0] != looks[2], "{looks:?}");
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_page_offers_nothing_that_it_forbids() {
    let Some(mut shop) = Shop::start(&["--read-only"]).await else { return };
    shop.top_up("ada", 1).await;
    shop.open("durable").await;
    let browser = &mut shop.browser;
    let text = browser.shows(&["accounts stored", "read-only"]).await;
    assert!(text.contains("Overview Cluster Servers Durable store Streams Find"), "{text}");
    let offered =
        "[...document.querySelectorAll('main :is(a, button, input)')].filter(one => one.offsetParent).length";
    for (view, text) in [
        ("durable", "accounts stored"),
        ("servers", "Gen_servers"),
        ("workflows?kind=orders&status=waiting", "started with --read-only"),
        ("durable/key?kind=accounts&key=ada", "started with --read-only"),
    ] {
        browser.run(&format!("location.hash = '#/{view}'")).await;
        browser.shows(&[text]).await;
        assert_eq!(browser.run(offered).await, 0, "{view}");
    }
    browser.run("location.hash = '#/find?key=ada'").await;
    assert!(!browser.shows(&["owned by shop"]).await.contains("--read-only"));
    shop.browser.close().await;
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn the_columns_of_workers_and_the_lag_of_a_consumer_follow_the_cluster() {
    let Some(mut shop) = Shop::start(&[]).await else { return };
    let print = async |works: bool, _: Attempt| if works { Ok(()) } else { Err(Failure::permanent("jam")) };
    let client = Client::builder().cookie_file(shop.place.cookie()).seed(shop.node.address().to_string());
    let _worker =
        client.connect_worker(Worker::new().name("printer").slots(5).task(PRINT, print)).await.unwrap();
    shop.start_runs("good", 3, Plan::Print { works: true }, Status::Completed).await;
    shop.start_runs("bad", 1, Plan::Print { works: false }, Status::Failed).await;
    shop.open("queues").await;
    shop.browser
        .shows(&["worker state slots running overdue succeeded failed last seen printer active 5 0 0 3 1"])
        .await;

    shop.top_up("ada", 1).await;
    shop.browser.click("Streams").await;
    shop.browser.shows(&["consumer lag in events lag in bytes dropped unread export 1 "]).await;
    shop.top_up("bob", 1).await;
    let text = shop.browser.shows(&["top-ups stores 2 events", "export 2 "]).await;
    let bytes = text.split_once("2 events, ").unwrap().1.split_once(" B").unwrap().0;
    assert!(text.contains(&format!("export 2 {bytes} B 0")), "{text}");
    shop.browser.close().await;
}
