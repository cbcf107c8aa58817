//! An operator finds, draws and repairs the runs of a program, through a real node that has neither the store nor the program's types.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::metrics::open_metrics;
use clusterluck::workflow::names::Signal;
use clusterluck::workflow::names::{Flow, View};
use clusterluck::workflow::{Failure, Kind, Retry, Workflow, Workflows};
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::support::{Node, Place, Run, eventually, line_of, running};
use crate::terminal::Terminal;
use crate::ui::Page;

/// Has markup, and characters that are special in an address and in a shell.
const ADA: &str = "<i>ada's/1?a=b&c#d";
/// The first integer that a float rounds.
const LARGE: u64 = (1 << 53) + 1;
const STAGE: View<(String, u64)> = Flow::<u64, u64>::named("orders").view();
const PATIENCE: Duration = Duration::from_secs(100);
const DAY: Duration = Duration::from_secs(86_400);

async fn order(wf: Workflow, has_courier: Arc<AtomicBool>, cents: u64) -> Result<u64, Failure> {
    wf.step("reserve", |step| async move { step.emit("shelf 4").await }).await?;
    let pay = wf.step("pay", |step| async move {
        if step.attempt() < 3 { Err(Failure::new("status 503")) } else { Ok(cents) }
    });
    let paid = pay.await?;
    let deadline = wf.now("paid at").await + DAY;
    wf.set_label("packing");
    tokio::select! {
        packed = wf.receive(Signal::<u8>::named("packed")) => drop(packed?),
        expired = wf.sleep_until("deadline", deadline) => expired?,
    }
    wf.set_label("shipping");
    wf.set_view(STAGE, &("<b>packed".to_owned(), paid));
    let ship = wf.step("ship", |_| async {
        if has_courier.load(Ordering::Relaxed) { Ok(()) } else { Err(Failure::new("<img src=x> no courier")) }
    });
    ship.await.map(|()| paid)
}

/// Fails ten times at once, and then waits.
async fn mail(wf: Workflow, (): ()) -> Result<(), Failure> {
    let send = wf.step("send", |step| async move {
        Err(Failure::new("mailbox full").retry_after(if step.attempt() < 10 { Duration::ZERO } else { DAY }))
    });
    send.await
}

async fn import(wf: Workflow, pages: u32) -> Result<(), Failure> {
    for page in 0..pages {
        wf.step("page", |_| async move { Ok(page) }).input(&page).await?;
    }
    wf.receive(Signal::named("done")).await
}

async fn open(place: &Place) -> Cluster {
    let node = Cluster::builder("shop").cookie_file(place.cookie()).data_dir(place.path().join("shop"));
    let shop = node.start().await.unwrap();
    let store = shop.open_store(Some("shop"), |store| store.shards(2).copies(1)).await.unwrap();
    store.ready(PATIENCE).await.unwrap();
    shop
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_finds_draws_and_retries_runs_without_their_types() {
    let (place, has_courier) = (Place::new(), Arc::new(AtomicBool::new(false)));
    let first = open(&place).await;
    let imports = declare(&first, "imports", Kind::new(import));
    imports.key("2025").start(&45).timeout(PATIENCE).await.unwrap();
    let is_waiting =
        async || imports.key("2025").describe().await.is_ok_and(|run| run.status.name() == "waiting");
    eventually("the import waits", is_waiting).await;
    first.shutdown(PATIENCE).await;

    // The second build has no imports.
    let (shop, courier) = (open(&place).await, Arc::clone(&has_courier));
    let retry = Retry::default().backoff(Duration::from_millis(40), DAY).pause_after(3);
    let orders = Kind::new(move |wf, cents| order(wf, Arc::clone(&courier), cents));
    let orders = orders
        .retry(retry)
        .accepting(Signal::<u8>::named("packed"))
        .accepting(Signal::<String>::named("note"));
    shop.durable_service().retire("imports");
    declare(&shop, "orders", orders);
    declare(&shop, "mail", Kind::new(mail));
    let entry = place.node("entry", &["--weight", "0", "--meet", &shop.address().to_string()]).await;
    eventually("entry reaches the store", async || run(&entry, "list").await.success).await;

    runs_get_stuck(&entry).await;
    lists_have_the_most_urgent_first_and_every_run_once(&entry).await;
    mistakes_are_errors(&entry).await;
    journals_are_drawn_and_paged(&place, &entry).await;
    views_and_declared_signals_are_shown(&entry).await;
    a_wait_for_a_paused_run_says_why(&place, &entry).await;
    doctor_and_metrics_report_workflows_and_no_reminder(&entry, &shop).await;
    has_courier.store(true, Ordering::Relaxed);
    the_page_leads_to_a_stuck_run_and_retries_it(&place, &entry).await;

    assert!(data(&entry, "retry orders").await["retried"].as_u64() >= Some(1));
    assert_eq!(data(&entry, &format!("result orders {ADA}")).await, json!({"result": LARGE}));
    assert_eq!(data(&entry, "start orders b 2 --wait").await, json!({"result": 2}));
    assert!(run(&entry, "retry orders").await.failure().contains("no paused or retrying run"));
    data(&entry, "start orders e 5").await;
    eventually("it waits", async || data(&entry, "show orders e").await["run"]["status"] == "waiting").await;
    let retry = crate::guide::from_runbooks("workflow retry <kind> --waiting", &["orders"]);
    assert!(data(&entry, &retry[1..].join(" ")).await["retried"].as_u64() >= Some(1));
    assert_eq!(data(&entry, "terminate mail welcome").await["changed"], true);
    assert!(run(&entry, "result mail welcome").await.failure().contains("terminated"));
    let (metrics, health) = (open_metrics(&shop.metrics()), shop.health().await);
    assert!(metrics.contains("workflow_runs_total{kind=\"orders\",outcome=\"completed\"} 2.0"), "{metrics}");
    assert_eq!(health.findings, []);
    a_step_that_hangs_is_shown(&entry, &shop).await;
    a_divergence_is_shown_and_accepted(&place, &entry, &shop).await;
}

async fn a_rejected_signal_is_reported_until_it_is_discarded(node: &Node<'_>, shop: &Cluster) {
    let late = async |wf: Workflow, (): ()| {
        let payroll = wf.get(Flow::<(), ()>::named("payrolls")).key("may");
        wf.send_to(&payroll, Signal::named("bonus"), &4_711).await
    };
    declare(shop, "bonuses", Kind::new(late));
    data(node, "start bonuses ada --wait").await;
    let doctor =
        async || node.run(&["doctor", "--timeout", "60s"]).await.document()["data"]["findings"].to_string();
    eventually("doctor reports the signal", async || doctor().await.contains("workflow-set-aside")).await;
    let rows =
        node.run(&["durable", "rows", "--", "workflow:payrolls", "may", "set_aside.messages"]).await.out;
    assert!(rows.contains("4711") && rows.contains("already ended"), "{rows}");
    assert_eq!(data(node, "discard payrolls --yes").await["changed"], 1);
    let findings = doctor().await;
    assert!(!findings.contains("workflow-set-aside"), "{findings}");
}

async fn a_divergence_is_shown_and_accepted(place: &Place, node: &Node<'_>, shop: &Cluster) {
    static IS_FLIPPED: AtomicBool = AtomicBool::new(false);
    let payroll = async |wf: Workflow, (): ()| {
        let person = if IS_FLIPPED.load(Ordering::Relaxed) { "bob" } else { "<b>ada" };
        wf.step("pay", async |_| Ok(())).input(person).await?;
        wf.receive(Signal::<()>::named("go")).await
    };
    declare(shop, "payrolls", Kind::new(payroll).build_id("v1.2"));
    let has = async |key, field: &str, text: &str| {
        let shown = data(node, &format!("show payrolls {key}")).await;
        shown["run"]["status"] != "running"
            && shown["run"][field].as_str().is_some_and(|shown| shown.contains(text))
    };
    for key in ["may", "june"] {
        data(node, &format!("start payrolls {key}")).await;
        data(node, &format!("signal payrolls {key} go 7")).await;
        eventually("the signal is set aside", async || has(key, "warning", "was set aside").await).await;
    }
    let is_reported =
        async || node.run(&["doctor", "--timeout", "60s"]).await.out.contains("workflow-warning");
    eventually("doctor reports the warning", is_reported).await;
    assert!(run(node, "accept payrolls may").await.failure().contains("nothing was accepted"));

    IS_FLIPPED.store(true, Ordering::Relaxed);
    for key in ["may", "june"] {
        data(node, &format!("signal payrolls {key} go")).await;
        eventually("the run pauses", async || has(key, "reason", "in a replay").await).await;
    }
    let drawn = run(node, "show payrolls may --text").await.out;
    for part in ["v1.2, strict rules", r#"→ "<b>ada""#, "✗ set aside go", "`workflow accept`"] {
        assert!(drawn.contains(part), "no {part} in {drawn}");
    }
    assert_eq!(data(node, "count payrolls --status open").await, json!({"count": 2}));
    assert_eq!(data(node, "list payrolls --status open").await["runs"].as_array().unwrap().len(), 2);
    assert_eq!(data(node, "accept payrolls --status paused --prefix m --yes").await["changed"], 0);
    data(node, "accept payrolls may").await;
    assert_eq!(data(node, "result payrolls may").await, json!({"result": null}));
    a_rejected_signal_is_reported_until_it_is_discarded(node, shop).await;

    let page = Page::at(&node.port, place, &["--timeout", "60s"]).await;
    let Some(mut browser) = Browser::start(place).await else { return };
    browser.open(&page.url).await;
    browser.click("Workflows").await;
    browser.click("paused").await;
    browser.click("june").await;
    let text = browser.shows(&["v1.2, strict rules", r#"→ "<b>ada""#, "was set aside"]).await;
    assert!(!text.contains("↳ →"), "{text}");
    browser.run("window.confirm = () => true").await;
    browser.click("Accept and go on").await;
    browser.shows(&["completed", "✓ accepted"]).await;
    browser.close().await;
}

async fn a_step_that_hangs_is_shown(node: &Node<'_>, shop: &Cluster) {
    let hang = |wf: Workflow, (): ()| async move {
        wf.step("hang", |_| std::future::pending::<Result<(), Failure>>()).timeout(DAY).await
    };
    declare(shop, "calls", Kind::new(hang)).key("1").start(&()).timeout(PATIENCE).await.unwrap();
    eventually("top has the step", async || {
        let update = node.data(&["top", "-n", "1", "--interval", "200ms", "--timeout", "60s"]).await;
        let is_it =
            |one: &Value| one["layer"] == "workflow" && one["name"] == "calls" && one["rate"]["pending"] == 1;
        update["series"].as_array().unwrap().iter().any(is_it)
    })
    .await;
    assert_eq!(data(node, "list --status running").await["runs"][0]["why"], "step `hang`");
    let stored = node.run(&["durable", "get", "workflow:calls", "1", "--text", "--timeout", "60s"]).await.out;
    assert!(stored.contains("if its server is lost"), "{stored}");
}

async fn run(node: &Node<'_>, command: &str) -> Run {
    node.run(&Vec::from_iter(["workflow", "--timeout", "60s"].into_iter().chain(command.split(' ')))).await
}

async fn data(node: &Node<'_>, command: &str) -> Value {
    node.data(&Vec::from_iter(["workflow", "--timeout", "60s"].into_iter().chain(command.split(' ')))).await
}

fn keys(page: &Value) -> Vec<String> {
    let runs = page["runs"].as_array().unwrap().iter();
    runs.map(|run| ["status", "key"].map(|field| run[field].as_str().unwrap()).join(" ")).collect()
}

async fn runs_get_stuck(node: &Node<'_>) {
    for (key, cents) in [(ADA, LARGE), ("b", 2), ("c", 3), ("d", 4)] {
        assert_eq!(data(node, &format!("start orders {key} {cents}")).await["changed"], true);
    }
    assert_eq!(data(node, "start orders b 2").await["changed"], false);
    data(node, "start mail welcome").await;
    data(node, &format!("signal orders {ADA} packed 1")).await;
    data(node, "signal orders b packed 1").await;
    data(node, "cancel orders d").await;
    let stuck = [
        &format!("paused {ADA}"),
        "paused b",
        "retrying welcome",
        "waiting 2025",
        "waiting c",
        "cancelled d",
    ];
    eventually("the runs are at rest", async || {
        let page = data(node, "list").await;
        keys(&page) == stuck && page["runs"][2]["pending"][0]["failures"] == 10
    })
    .await;
}

async fn lists_have_the_most_urgent_first_and_every_run_once(node: &Node<'_>) {
    let (all, mut paged, mut after) = (data(node, "list").await, Vec::new(), String::new());
    assert_eq!(all["kinds"], json!(["imports", "mail", "orders"]));
    for page_number in 1..=6 {
        let page = data(node, &format!("list -n 1{after}")).await;
        assert_eq!(page["next"].is_null(), page_number == 6, "{page}");
        paged.extend(keys(&page));
        after = format!(" --after {}", page["next"].as_str().unwrap_or_default());
    }
    assert_eq!(paged, keys(&all));
    assert_eq!(keys(&data(node, "list orders --status waiting").await), ["waiting c"]);
    assert_eq!(keys(&data(node, "list --label packing").await), ["waiting c"]);
    let text = run(node, "list --text").await.out;
    for why in
        ["no courier", "`send` failed 10 times, next in", "no node spawns `imports`", "signal `packed`"]
    {
        assert!(text.contains(why), "no {why} in {text}");
    }
}

async fn mistakes_are_errors(node: &Node<'_>) {
    for (command, said) in [
        ("list ordres", "no workflow `ordres`; it has `imports`, `mail`, `orders`"),
        ("show ordres b", "no workflow `ordres`"),
        ("start ordres b 2", "no workflow `ordres`"),
        ("follow ordres b", "no workflow `ordres`"),
        ("list --after paused/orders/x", "cursor"),
        ("show orders x", "`orders` has no run `x`"),
        ("show imports x", "`imports` has no run `x`"),
        ("start orders b 3", "already started with another input"),
        ("start orders x true", "the input has another type"),
        ("signal orders c packed yes", "not valid JSON"),
        ("signal orders c pakced 1", "expected `note` or `packed`"),
        ("signal orders d packed 1", "already ended, as cancelled"),
        ("retry orders d", "nothing was retried"),
        ("cancel imports 2025", "no node spawns `imports`"),
    ] {
        let failure = run(node, command).await.failure();
        assert!(failure.contains(said), "{command}: {failure}");
    }
}

async fn journals_are_drawn_and_paged(place: &Place, node: &Node<'_>) {
    let mut command = place.towards(&node.port);
    let (drawn, _) =
        Terminal::run(command.args(["--timeout", "60s", "workflow", "show", "orders", ADA])).ended().await;
    let drawn = anstream::adapter::strip_str(&drawn).to_string();
    assert!(drawn.lines().all(|line| line.chars().count() <= 80), "{drawn}");
    for part in
        ["paused", "9007199254740993", "✓ pay", "last error: status 503", "◆", "! ship", "░", "no courier"]
    {
        assert!(drawn.contains(part), "no {part} in {drawn}");
    }
    let last = data(node, "show imports 2025").await;
    assert!(last["run"]["obstacle"].as_str().unwrap().contains("no node spawns"), "{last}");
    assert_eq!([&last["input"], &last["earlier"], &last["entries"][39]["value"]], [45, 5, 44]);
    let first = data(node, &format!("show imports 2025 --before {}", last["entries"][0]["number"])).await;
    assert_eq!([&first["earlier"], &first["entries"][0]["value"], &first["entries"][4]["value"]], [0, 0, 4]);
    let mut follow = running(place.towards(&node.port).args(["workflow", "follow", "orders", "c"]));
    assert_eq!(line_of(&mut follow, "workflow").await["value"], json!({"value": ["reserve", "shelf 4"]}));
}

async fn views_and_declared_signals_are_shown(node: &Node<'_>) {
    let shown = data(node, &format!("show orders {ADA}")).await;
    assert_eq!(shown["view"], json!(["<b>packed", LARGE]));
    assert_eq!(shown["signals"], json!(["note", "packed"]));
    let drawn = run(node, "show orders b --text").await.out;
    for part in [r#"view      ["<b>packed",2]"#, "signals   note, packed"] {
        assert!(drawn.contains(part), "no {part} in {drawn}");
    }
    let plain = data(node, "show mail welcome").await;
    assert_eq!(plain.get("view"), None);
    assert_eq!(plain["signals"], json!([]));
}

async fn a_wait_for_a_paused_run_says_why(place: &Place, node: &Node<'_>) {
    let mut command = place.towards(&node.port);
    let mut waiting = Terminal::run(command.args(["--timeout", "60s", "workflow", "result", "orders", "b"]));
    waiting.until("the run is paused: ").await;
    waiting.until("no courier").await;
    waiting.child.kill().await.unwrap();
}

async fn doctor_and_metrics_report_workflows_and_no_reminder(node: &Node<'_>, shop: &Cluster) {
    let report = node.run(&["doctor", "--timeout", "60s"]).await.document();
    let findings = report["data"]["findings"].as_array().unwrap();
    for (code, says, advice) in [
        ("workflow-paused", "no courier", r"`clusterluck workflow show orders '<i>ada'\''s/1?a=b&c#d'`"),
        ("workflow-retrying", "mailbox full", "`clusterluck workflow retry mail`"),
        ("workflow-abandoned", "2025", "`clusterluck workflow list imports`"),
    ] {
        let has = |finding: &Value, field: &str, part| finding[field].as_str().unwrap().contains(part);
        let is_it =
            |one: &&Value| one["code"] == code && has(one, "says", says) && has(one, "advice", advice);
        assert_eq!(findings.iter().filter(is_it).count(), 1, "{code} in {report}");
    }
    assert!(findings.iter().all(|finding| finding["code"] != "reminder-failing"), "{report}");
    assert!(shop.health().await.is_ready());
    let metrics = open_metrics(&shop.metrics());
    for sample in [
        "durable_failing 0.0",
        r#"workflow_runs_paused{kind="orders"} 2.0"#,
        r#"workflow_runs_paused{kind="mail"} 0.0"#,
        r#"workflow_pauses_total{kind="orders"} 2.0"#,
        r#"workflow_runs_total{kind="orders",outcome="cancelled"} 1.0"#,
        r#"workflow_step_errors_total{kind="mail",operation="step",error="failed"} 10.0"#,
        r#"workflow_step_duration_seconds_count{kind="mail",operation="step"} 10.0"#,
    ] {
        assert!(metrics.contains(&format!("\nclusterluck_{sample}")), "no {sample} in {metrics}");
    }
}

async fn the_page_leads_to_a_stuck_run_and_retries_it(place: &Place, node: &Node<'_>) {
    let page = Page::at(&node.port, place, &["--timeout", "60s"]).await;
    for (line, body, status, said) in [
        ("GET /workflows?kind=ordres", "", 400, "orders"),
        ("GET /workflows?status=stuck", "", 400, "paused"),
        ("GET /workflows/run?kind=orders", "", 400, "give `key`"),
        ("GET /workflows/retry?kind=orders&key=b", "", 404, "does not serve"),
        ("POST /workflows/signal?kind=orders&key=c&name=packed", "{", 400, "not valid JSON"),
        (
            "POST /workflows/signal?kind=orders&key=b&name=packed&idempotency_key=7",
            "2",
            200,
            "sent the signal",
        ),
        (
            "POST /workflows/signal?kind=orders&key=b&name=packed&idempotency_key=7",
            "3",
            502,
            "idempotency key",
        ),
    ] {
        let (got, answer) = page.program(line, body).await;
        assert!(got == status && answer.contains(said), "{line}: {got} {answer}");
    }
    let reader = Page::at(&node.port, place, &["--timeout", "60s", "--read-only"]).await;
    for line in ["GET /workflows", "POST /workflows/retry?kind=orders&key=b"] {
        assert_eq!(reader.program(line, "").await.0, 403, "{line}");
    }
    let Some(mut browser) = Browser::start(place).await else { return };
    browser.open(&page.url).await;
    // From the front page it takes two clicks.
    browser.click(ADA).await;
    browser
        .shows(&["paused", "input 9007199254740993", "! ship", "last error: <img src=x> no courier"])
        .await;
    browser.shows(&[r#"view ["<b>packed", 9007199254740993]"#]).await;
    browser.click("Retry now").await;
    assert!(!browser.shows(&["completed", "result 9007199254740993", "✓ ship"]).await.contains("Retry now"));

    browser.click("Workflows").await;
    browser.click("waiting").await;
    browser.reload().await;
    assert!(!browser.shows(&["2025", "signal `packed`"]).await.contains("welcome"));
    browser.run("document.getElementById('flow').value = 'orders'").await;
    browser.submit("#run", "c").await;
    browser.shows(&["… deadline", "Send signal"]).await;
    let choice = "[$('signal').hidden, $('declared').hidden, $('declared').length, $('declared').value]";
    assert_eq!(browser.run(choice).await, json!([true, false, 2, "packed"]));
    browser.run("$('declared').value = 'note'; runView(visit.query).then(() => true)").await;
    browser.submit("#payload", "7").await;
    browser.shows(&["the signal `note` has another type"]).await;
    browser.submit("#payload", r#""fragile""#).await;
    browser.shows(&["sent the signal `note`"]).await;
    browser.run("window.confirm = () => true").await;
    browser.click("Cancel run").await;
    browser.shows(&["the run was cancelled", "ended"]).await;

    // This kind declares no signals.
    browser.click("Workflows").await;
    browser.click("welcome").await;
    browser.shows(&["mailbox full", "Send signal"]).await;
    assert_eq!(browser.run(choice).await, json!([false, true, 0, ""]));
    browser.submit("#signal", "hurry").await;
    browser.shows(&["sent the signal `hurry`"]).await;
    browser.close().await;
}

fn declare<I, O>(shop: &Cluster, name: &'static str, kind: Kind<I, O>) -> Workflows<I, O>
where
    I: serde::Serialize + serde::de::DeserializeOwned + 'static,
    O: serde::Serialize + serde::de::DeserializeOwned + 'static,
{
    let flow = Flow::named(name);
    flow.declare(shop.durable_service(), kind).unwrap();
    shop.durable_store().get(flow)
}
