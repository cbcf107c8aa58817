//! The names of keys and steps in log lines and metrics.

use clusterluck::app::prelude::*;
use clusterluck::host;
use clusterluck::metrics::open_metrics;
use genserver::trace::{self, TraceContext, Tracer};
use tracing::{Span, warn};
use worker::{Attempt, Task, Worker};

use super::site::{WORK, on_site, pass, sleeper};
use super::threads::{FLOWS, LOG, Notes, PATIENCE, start};

const TALKERS: Server<Talker> = Server::named("talkers");
const TALK: Task<(), ()> = Task::named("talk");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Talker(u64);

#[clusterluck::server]
impl Talker {
    async fn talk(&mut self, cx: &mut Cx<Self>) {
        self.0 += 1;
        talk("handler").await;
        cx.spawn(talk("background"));
    }
}

async fn talk(place: &'static str) {
    host::blocking(move || warn!(target: "thread", place)).await.unwrap();
    warn!(target: "async", place);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_warning_has_its_kind_key_step_and_attempt() {
    async fn talking(wf: Workflow, (): ()) -> Result<(), Failure> {
        wf.step("flaky", async |step| {
            talk("step").await;
            if step.attempt() == 1 { Err(Failure::new("down")) } else { Ok(()) }
        })
        .await?;
        warn!(target: "async", place = "function");
        wf.blocking_step("heavy", |_| {
            warn!(target: "thread", place = "blocking");
            Ok(())
        })
        .await?;
        wf.task("remote", TALK, &()).await
    }
    async fn task((): (), _: Attempt) -> Result<(), Failure> {
        talk("task").await;
        Ok(())
    }
    let app = App::new().server(TALKERS).workflow(FLOWS, talking);
    let app = app.task(TALK, Limits::new()).worker(Worker::new().task(TALK, task));
    let (node, _folder) = start(app, &Notes::default()).await;
    node.get(TALKERS).key("a/\"b").talk().timeout(PATIENCE).await.unwrap();

    let expect = |span: &str, target: &str, place: &str| {
        LOG.wait_for(&format!("WARN {span}: {target}: place={place:?}\n"));
    };
    for target in ["thread", "async"] {
        expect(r#"server{kind="talkers" key="a/\"b"}"#, target, "handler");
        expect(r#"server{kind="talkers" key="a/\"b"}"#, target, "background");
        expect(r#"step{kind="flows" key="a" step="flaky" attempt=1}"#, target, "step");
        expect(r#"step{kind="flows" key="a" step="flaky" attempt=2}"#, target, "step");
        expect(r#"step{kind="flows" key="a" step="remote" attempt=1}"#, target, "task");
    }
    expect(r#"workflow{kind="flows" key="a"}"#, "async", "function");
    expect(r#"step{kind="flows" key="a" step="heavy" attempt=1}"#, "thread", "blocking");
}

/// It begins no trace, so the other tests of this program are unaffected.
struct Passive;

impl Tracer for Passive {
    fn current(&self) -> Option<TraceContext> {
        None
    }

    fn adopt(&self, _: &Span, _: TraceContext) {}
}

#[test]
fn a_traced_step_has_its_fields_and_can_fail_its_span() {
    async fn traced(wf: Workflow, _: u32) -> Result<String, Failure> {
        wf.step("pay", async |_| {
            trace::fail_current("declined", "the card has expired");
            warn!("not paid");
            Ok(String::new())
        })
        .await
    }
    trace::set_tracer(Passive).unwrap();
    on_site(traced, async |site| {
        let log = Notes::default();
        let writer = log.clone();
        let _logging = tracing::subscriber::set_default(
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish(),
        );
        let request = TraceContext::new([1; 16], [2; 8], 1);
        site.with("a", move |run| trace::run(request, async move { run.start(&0).await })).await;
        site.result_after(2, "a").await.unwrap();
        let log = log.all();
        let line = log.lines().find(|line| line.ends_with("not paid")).unwrap();
        assert!(
            line.contains(r#"WARN step{kind="flows" key="a" step="pay" attempt=1}:operation{"#),
            "{line}"
        );
        assert!(line.contains(r#"error.type="declined""#), "{line}");
        Ok(())
    });
}

#[test]
fn failed_attempts_are_logged_once_a_second_with_the_number_of_the_others() {
    async fn declined(wf: Workflow, _: u32) -> Result<String, Failure> {
        wf.step("charge", async |_| Err(Failure::permanent("declined"))).await
    }
    on_site(declined, async |site| {
        let log = Notes::default();
        let writer = log.clone();
        let _logging = tracing::subscriber::set_default(
            tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish(),
        );
        for (key, pause) in [("a", 0), ("b", 0), ("c", 2), ("d", 1)] {
            site.begin(key, 0).await;
            site.pass(pause).await;
        }
        let log = log.all();
        let lines =
            Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once("an attempt has failed ")?.1)));
        let line = |key, omitted| {
            format!(r#"kind="flows" key="{key}" step="charge" attempt=1 error="declined" omitted={omitted}"#)
        };
        assert_eq!(lines, [line("a", 0), line("d", 2)]);
        Ok(())
    });
}

#[test]
fn a_histogram_has_the_name_of_its_step_without_the_numbers_of_its_scope() {
    async fn part(wf: &Workflow, seconds: u32) -> Result<String, Failure> {
        wf.step("probe", async |step| {
            pass(2).await;
            if step.attempt() == 1 { Err(Failure::new("down")) } else { Ok(()) }
        })
        .await?;
        wf.task("encode", WORK, &seconds).await
    }
    async fn parts(wf: Workflow, seconds: u32) -> Result<String, Failure> {
        Ok(wf.map("parts", [seconds; 2], 2, |seconds| part(&wf, seconds)).await?.concat())
    }
    on_site(parts, async |site| {
        site.add_worker(|| sleeper().slots(2)).await;
        site.begin("a", 12).await;
        site.result_after(30, "a").await.unwrap();
        let text = site.nodes.on("n1", async |node| open_metrics(&node.metrics())).await.unwrap();
        let probe = r#"kind="flows",operation="step",step="parts/probe""#;
        let encode = r#"kind="flows",operation="task",step="parts/encode""#;
        for line in [
            format!("attempt_duration_seconds_count{{{probe}}} 4.0"),
            format!("attempt_duration_seconds_bucket{{{probe},le=\"1.0\"}} 0.0"),
            format!("attempt_errors_total{{{probe},error=\"failed\"}} 2.0"),
            format!("attempt_duration_seconds_bucket{{{encode},le=\"10.0\"}} 0.0"),
            format!("attempt_duration_seconds_bucket{{{encode},le=\"30.0\"}} 2.0"),
            r#"step_duration_seconds_count{kind="flows",operation="step"} 4.0"#.to_owned(),
        ] {
            assert!(text.contains(&format!("\nclusterluck_workflow_{line}\n")), "no `{line}` in: {text}");
        }
        Ok(())
    });
}
