//! An operator resumes, limits, schedules and erases runs, from the command line and from the page.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::workflow::Overlap;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::guide::from_runbooks;
use crate::support::{self, Place, Run, eventually};
use crate::terminal::Terminal;
use crate::ui::Page;

const WALLETS: Server<Wallet> = Server::named("wallets");
const DEBITS: EventStream<u64> = EventStream::named("debits");
const JOBS: Flow<u64, String> = Flow::named("jobs");
const BATCHES: Flow<u64, String> = Flow::named("batches");
const MODEL: Queue = Queue::named("model");
const DAY: Duration = Duration::from_secs(86_400);

#[derive(Default, Serialize, Deserialize, Wire)]
struct Wallet(u64);

#[clusterluck::server]
impl Wallet {
    async fn debit(&mut self, cents: u64, cx: &mut Cx<Self>) -> Result<u64, String> {
        self.0 += cents;
        DEBITS.emit(cx, &cents);
        if cents < 100 { Ok(self.0) } else { Err("over the limit".to_owned()) }
    }
}

/// Whether the step `publish` works.
struct IsUp(Arc<AtomicBool>);

async fn job(wf: Workflow, cents: u64) -> Result<String, Failure> {
    let tenant = wf.key().split('/').next().unwrap_or_default();
    let ask = wf.step("ask", async |step| {
        step.emit(&step.attempt()).await?;
        if step.attempt() == 1 { Err(Failure::new("cut").retry_after(Duration::ZERO)) } else { Ok(()) }
    });
    ask.queue(MODEL).tenant(tenant).await?;
    wf.call("debit", wf.get(WALLETS).key(tenant).debit(cents)).await??;
    let is_up = || wf.resource::<IsUp>().0.load(Ordering::Relaxed);
    wf.step("publish", async |_| {
        if is_up() { Ok("published".to_owned()) } else { Err(Failure::permanent("<b>forbidden")) }
    })
    .await
}

async fn batch(wf: Workflow, cents: u64) -> Result<String, Failure> {
    wf.child("job", &wf.get(JOBS), &cents).await
}

struct Operator<'a> {
    place: &'a Place,
    node: support::Node<'a>,
    is_up: Arc<AtomicBool>,
}

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_resumes_limits_schedules_and_erases_runs() {
    let (place, is_up) = (Place::new(), Arc::new(AtomicBool::new(false)));
    let export = async |batch: durable::Batch<u64>| match batch.events.iter().any(|event| event.value == 13) {
        true => Err("unlucky"),
        false => Ok(()),
    };
    let app = App::new()
        .resource(IsUp(Arc::clone(&is_up)))
        .server(WALLETS)
        .stream_with(DEBITS, durable::Stream::new().consumer("export", export))
        .queue(MODEL, Limits::new().concurrency(4))
        .workflow(JOBS, job)
        .workflow_with(
            BATCHES,
            workflow::Kind::new(batch).schedule("nightly", durable::Schedule::every(DAY), &1, Overlap::Skip),
        );
    let builder =
        Cluster::builder("agents").cookie_file(place.cookie()).data_dir(place.path().join("agents"));
    let program = app.shards(2).settings(|settings| settings.copies(1)).start(builder).await.unwrap();
    let node = place.node("entry", &["--weight", "0", "--meet", &program.address().to_string()]).await;
    let operator = Operator { place: &place, node, is_up };
    eventually("the schedule is declared", async || {
        operator.run("workflow show batches nightly").await.success
    })
    .await;

    operator.queue_and_release_runs().await;
    operator.make_mistakes().await;
    operator.type_times().await;
    operator.resume_a_wave_of_failures().await;
    operator.run_a_schedule().await;
    operator.use_the_page().await;
    operator.erase_a_tenant().await;
    operator.skip_an_event().await;
}

impl Operator<'_> {
    async fn run(&self, command: &str) -> Run {
        self.node.run(&Vec::from_iter(command.split(' ').chain(["--timeout", "60s"]))).await
    }

    async fn data(&self, command: &str) -> Value {
        self.node.data(&Vec::from_iter(command.split(' ').chain(["--timeout", "60s"]))).await
    }

    async fn shows(&self, command: &str, parts: &[&str]) {
        let Run { out, err, .. } = self.run(&format!("{command} --text")).await;
        assert!(parts.iter().all(|part| out.contains(part)), "{command} lacks one of {parts:?}:\n{out}{err}");
    }

    async fn until_count(&self, filter: &str, count: u64) {
        let command = format!("workflow count {filter}");
        eventually(&command, async || self.data(&command).await["count"] == count).await;
    }

    async fn finding(&self, code: &str) -> Value {
        let find = async || {
            let report = self.run("doctor").await.document();
            report["data"]["findings"]
                .as_array()
                .unwrap()
                .iter()
                .find(|finding| finding["code"] == code)
                .cloned()
        };
        eventually(code, async || find().await.is_some()).await;
        find().await.unwrap()
    }

    async fn queue_and_release_runs(&self) {
        assert_eq!(self.data("workflow queue model --pause").await["paused"], true);
        for key in (0..6).flat_map(|id| ["acme", "bolt"].map(|tenant| format!("{tenant}/{id}"))) {
            self.data(&format!("workflow start jobs {key} 1")).await;
        }
        eventually("all wait", async || self.data("workflow queues").await["queues"][0]["waiting"] == 12)
            .await;
        self.shows("workflow list jobs --prefix acme/", &["acme/5", "`ask` in queue `model`"]).await;
        self.shows("workflow show jobs acme/0", &["waits for a permit of `model`"]).await;
        self.data("workflow queue model --rate 500/s --per-tenant 2").await;
        let queue = self.data("workflow queue model --tenant bolt --concurrency 1").await;
        assert_eq!([&queue["limits"]["rate"], &queue["declared"]["rate"]], [&json!("500/1s"), &Value::Null]);
        assert_eq!([0, 1].map(|nth| queue["tenants"][nth]["concurrency"].as_u64()), [Some(2), Some(1)]);
        self.shows(
            "workflow queue model",
            &["paused", "4 at once, 500/1s, 2 at once per tenant", "12 awaited"],
        )
        .await;

        let mut follow =
            Terminal::run(self.place.towards(&self.node.port).args(["workflow", "follow", "jobs", "acme/0"]));
        self.data("workflow queue model --resume").await;
        for part in ["this attempt has failed", "ended", "the run has ended, as failed: <b>forbidden"] {
            follow.until(part).await;
        }
        assert!(follow.ended().await.1);
        self.until_count("jobs --status failed", 12).await;
        self.shows("workflow follow jobs bolt/0", &["0  ask  1", "1  ask  ✗", "2  ask  2", "3  ask  ended"])
            .await;
        assert_eq!(self.data("workflow queue model --reset").await["limits"]["says"], "4 at once");
    }

    async fn make_mistakes(&self) {
        for (command, said) in [
            ("workflow delete jobs --yes", "required arguments"),
            ("workflow delete jobs --prefix= --yes", "a value is required"),
            ("workflow delete jobs acme/0 --status failed", "cannot be used with"),
            ("workflow delete jobs --prefix acme/", "this will delete 6 runs of `jobs`"),
            ("workflow delete jbos --prefix acme/ --yes", "no workflow `jbos`"),
            ("workflow count jobs --since yesterday", "expected an age"),
            ("workflow delete jobs --until 2999-01-01T09:00:00IST --yes", "the time zone is ambiguous"),
            ("workflow delete jobs --since 10M --yes", "minutes or months"),
            ("workflow delete jobs --until 7 --yes", "expected an age"),
            ("workflow list jobs --prefix a --after 7", "cursor"),
            ("workflow rewind jobs acme/0 --to pay", "no operation `pay`, only `ask`, `debit`, `publish`"),
            ("workflow resume jobs acme/0 --undoes refund", "expected two names"),
            ("workflow pause jobs acme/0", "has already ended"),
            ("workflow queue modle --pause", "no queue `modle`; it has `model`"),
            ("workflow queue model --rate 0/s", "expected permits and a period"),
            ("durable delete wallets", "required arguments"),
            ("durable delete wallets --prefix a", "this deletes 1 key of `wallets`"),
            ("durable delete workflow:jobs acme/0", "clusterluck workflow delete"),
            ("durable skip-event debits export wallets/acme#0", "nothing was skipped"),
        ] {
            let Run { out, err, success } = self.run(command).await;
            assert!(!success && (out.contains(said) || err.contains(said)), "{command}: {out}{err}");
        }
        self.until_count("jobs --since 1h --until 2999-01-01", 12).await;
        self.until_count("jobs --since 2001-01-01T09:00:00 --until 0", 12).await;
        self.until_count("jobs --until 1h", 0).await;
    }

    async fn type_times(&self) {
        // Without its offset, this time would be an hour ahead.
        let hour_ago = clusterluck::host::time_of_day() - DAY / 24;
        let read = humantime::format_rfc3339_millis(hour_ago).to_string();
        let typed = humantime::format_rfc3339_millis(hour_ago + DAY / 12).to_string().replace('Z', "+02:00");
        let tally = self.data(&format!("workflow delete jobs --until {typed} --yes")).await;
        assert_eq!((&tally["matched"], &tally["until"]), (&json!(0), &json!(read)));

        let started = format!("started at or after {read}");
        let question = self.run(&format!("workflow delete jobs --since {typed}")).await.failure();
        assert!(question.contains(&started), "{question}");
        self.shows(&format!("workflow delete jobs --since {typed} --dry-run"), &[&started]).await;

        let shown = self.run("workflow show jobs acme/0 --text").await.out;
        let printed = shown.lines().find_map(|line| line.strip_prefix("started")).unwrap();
        for time in printed.split(',') {
            self.node.data(&["workflow", "count", "jobs", "--since", time, "--timeout", "60s"]).await;
        }
    }

    async fn resume_a_wave_of_failures(&self) {
        let wave = self.finding("workflow-failing").await;
        assert!(
            wave["kind"] == "workflow:jobs" && wave["says"].as_str().unwrap().contains("forbidden"),
            "{wave}"
        );
        self.is_up.store(true, Ordering::Relaxed);
        assert_eq!(self.data("workflow resume jobs acme/0 --dry-run").await["repeated"], json!(["publish"]));
        assert_eq!(self.data("workflow resume jobs --prefix acme/ --dry-run").await["changed"], 6);
        self.until_count("jobs --status failed", 12).await;

        let mut command = self.place.towards(&self.node.port);
        let mut resume = Terminal::run(
            command.args("--timeout 60s workflow resume jobs --status failed --prefix acme/".split(' ')),
        );
        resume.until("this will resume 6 runs of `jobs`").await;
        resume.until("type `yes`").await;
        resume.type_in("yes\n");
        resume.until("0 of 6 runs").await;
        resume.until("resumed 6 runs").await;
        self.until_count("jobs --status completed", 6).await;
        assert_eq!(self.data("durable get wallets acme").await["state"], 6);
        self.shows("workflow show jobs acme/0", &["↺ publish", "no longer counts", "✓ publish"]).await;

        let again = self.run("workflow resume jobs --prefix acme/ --yes").await;
        assert!(!again.success && again.document()["data"]["refused"] == 6, "{}", again.out);
        assert_eq!(self.data("workflow rewind jobs acme/0 --to debit").await["renewed"], json!(["publish"]));
        self.data("workflow result jobs acme/0").await;
        assert_eq!(self.data("durable get wallets acme").await["state"], 7);

        let rewind = "workflow rewind jobs --since 2h --prefix acme/0 --to debit --yes";
        let named = " --command-id ticket";
        for (flags, changed, debits) in [("", 1, 8), ("", 1, 9), (named, 1, 10), (named, 0, 10)] {
            let answer = self.run(&format!("{rewind}{flags}")).await;
            assert!(answer.success, "{}", answer.out);
            assert_eq!(answer.document()["data"]["already_changed"], 1 - changed);
            self.data("workflow result jobs acme/0").await;
            assert_eq!(self.data("durable get wallets acme").await["state"], debits);
        }
    }

    async fn run_a_schedule(&self) {
        assert_eq!(self.data("workflow pause batches nightly").await["changed"], true);
        self.data("workflow overlap batches nightly wait").await;
        self.data("workflow run-now batches nightly").await;
        let past =
            async || self.data("workflow show batches nightly").await["run"]["schedule"]["past"][0].clone();
        eventually("its run has ended", async || past().await["status"] == "completed").await;
        self.shows("workflow show batches nightly", &["@every 24h", "paused", "wait", "completed"]).await;
        self.data("workflow resume batches nightly").await;
        self.shows("workflow list --status scheduled", &["@every 24h, next in 23h"]).await;
    }

    /// Only the JSON has the wrapper.
    async fn read_a_reply(&self) {
        let shown = self.data("workflow show jobs bolt/0").await;
        let debit =
            shown["entries"].as_array().unwrap().iter().find(|entry| entry["name"] == "debit").unwrap();
        let balance = debit["value"]["Ok"]["Ok"].as_u64().unwrap();
        self.shows("workflow show jobs bolt/0 --values", &[&format!("= {balance}\n")]).await;
    }

    async fn use_the_page(&self) {
        self.data("workflow start batches cora/1 100").await;
        self.until_count("batches --status failed", 1).await;
        self.read_a_reply().await;
        let page = Page::at(&self.node.port, self.place, &["--timeout", "60s"]).await;
        for (line, said) in [
            ("POST /workflows/all/delete?kind=jobs", "the filter is empty"),
            ("GET /workflows?since=soon", "`since`: expected an age"),
            ("POST /workflows/queue/limit?queue=model&concurrency=many", "`concurrency`: expected a number"),
        ] {
            let (status, answer) = page.program(line, "").await;
            assert!(status == 400 && answer.contains(said), "{line}: {status} {answer}");
        }
        let Some(mut browser) = Browser::start(self.place).await else { return };
        browser.open(&page.url).await;
        browser.click("Workflows").await;
        browser.shows(&["failed 8", "completed 8"]).await;
        browser.run("window.confirm = question => window.asked = question").await;
        browser.submit("[name=prefix]", "cora/").await;
        let text = browser.shows(&["Runs that match", "cora/1"]).await;
        assert!(!text.contains("acme/0"));
        // The batch and its child.
        assert!(text.contains("failed 2") && !text.contains("completed 8"), "{text}");
        browser.click("cora/1").await;
        let child = self.data("workflow show batches cora/1").await["entries"][0]["child"].clone();
        browser.click(child.as_str().unwrap()).await;
        let text = browser.shows(&["✗ debit", "over the limit", "refused, and nothing was committed"]).await;
        assert!(!text.contains(r#""Err""#), "{text}");

        browser.click("Workflows").await;
        browser.click("bolt/0").await;
        browser.click("Dry run").await;
        browser.shows(&["would resume `jobs/bolt/0`; to run again: `publish`"]).await;
        browser.click("Resume").await;
        let text = browser.shows(&["completed", "✓ debit", "↺ publish", "✓ publish"]).await;
        assert!(!text.contains(r#""Ok""#), "{text}");
        browser.click("jobs").await;
        browser.click("failed").await;
        browser.shows(&["bolt/1"]).await;
        browser.run("document.querySelector('[name=since]').value = '2001-01-01T02:00:00.250+02:00'").await;
        browser.submit("[name=prefix]", "bolt/").await;
        browser.shows(&["Runs that match"]).await;
        browser.click("Resume").await;
        browser.shows(&["resumed 5 runs", "no runs"]).await;
        let asked = browser.run("window.asked").await.to_string();
        assert!(asked.contains("a start at or after 2001-01-01 00:00:00 UTC"), "{asked}");

        browser.click("Queues").await;
        browser.click("Pause").await;
        browser.shows(&["changed model, which is paused"]).await;
        browser.run("document.querySelector('[name=rate]').value = '9/m'").await;
        browser.click("Set limits").await;
        browser.shows(&["4 at once, 9/1m"]).await;
        browser.click("Reset").await;
        browser.click("Resume").await;

        browser.click("Workflows").await;
        browser.click("nightly").await;
        browser.shows(&["@every 24h", "Latest runs", "completed"]).await;
        browser.click("Pause").await;
        browser.shows(&["next paused", "End the pause"]).await;
        browser.close().await;
    }

    async fn erase_a_tenant(&self) {
        self.shows("workflow delete jobs --prefix acme/ --dry-run", &["would delete up to 6 runs", "acme/5"])
            .await;
        assert_eq!(self.data("workflow delete jobs --prefix acme/ --yes").await["changed"], 6);
        assert_eq!(self.data("workflow delete jobs --prefix acme/").await["matched"], 0);
        assert_eq!(self.data("workflow delete batches cora/1").await["changed"], true);
        self.until_count("jobs --prefix cora/", 0).await;
        self.until_count("jobs --prefix bolt/", 6).await;
        assert_eq!(
            self.data("durable delete wallets acme --dry-run").await,
            json!({"deleted": 1, "dry_run": true})
        );
        assert_eq!(self.data("durable delete wallets --prefix ac --yes").await["deleted"], 1);
        assert_eq!(self.data("durable keys wallets").await["keys"], json!(["bolt", "nightly"]));
    }

    async fn skip_an_event(&self) {
        self.data("workflow start jobs dora/1 13").await;
        let stalled = self.finding("consumer-stalled").await;
        let (_, rest) = stalled["says"].as_str().unwrap().split_once("the event ").unwrap();
        let values = ["debits", "export", rest.split_once(": ").unwrap().0];
        self.data(&from_runbooks("durable skip-event <stream> <consumer> <event>", &values).join(" ")).await;
        let lag = async || self.data("durable streams").await["streams"][0]["consumers"][0]["lag"] == 0;
        eventually("the consumer has caught up", lag).await;
    }
}
