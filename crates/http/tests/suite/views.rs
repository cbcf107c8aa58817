//! Views and their indexes, through ends, restarts and deploys.

use std::cell::Cell;

use clusterluck::app::prelude::*;
use clusterluck::sim::{SECOND, Simulation, World};
use durable::ByNumber;
use rust_decimal::Decimal;
use workflow::Status;
use workflow::names::{View, ViewIndex};

const UPLOADS: Flow<Upload, ()> = Flow::named("uploads");
const MORE: Signal<u32> = Signal::named("more");
const UPLOAD: View<Upload> = UPLOADS.view();
const BY_MINUTES: ViewIndex<Upload, (String, Status, ByNumber<Decimal>)> = UPLOAD
    .index("by_minutes", |upload, run| vec![(upload.tenant.clone(), run.status, ByNumber(upload.minutes))]);
const COUNT: View<u32> = UPLOADS.view();
const BY_COUNT: ViewIndex<u32, u32> = COUNT.index("by_count", |count, _| vec![*count]);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Upload {
    tenant: String,
    minutes: Decimal,
}

thread_local! {
    static BUILD: Cell<&'static str> = const { Cell::new("") };
}

/// 0 further minutes fail it, and 1 restarts it.
async fn upload(wf: Workflow, mut upload: Upload) -> Result<(), Failure> {
    let mut more = None;
    loop {
        match BUILD.get() {
            "another type" => wf.set_view(COUNT, &7),
            "initial" if more.is_none() => {}
            "initial" => wf.set_view(COUNT, &8),
            _ => wf.set_view(UPLOAD, &upload),
        }
        match more {
            _ if BUILD.get() == "pauses early" => wf.set_label(&"x".repeat(200)),
            Some(0) => return Err(Failure::permanent("corrupt")),
            Some(1) => return wf.restart(&upload).await,
            _ => {}
        }
        upload.minutes += Decimal::from(*more.insert(wf.receive(MORE).await?));
    }
}

type Site = crate::simulated::Site<Node>;

fn on_site<F: Future<Output = ()> + Send + 'static>(test: impl Fn(Site) -> F + Copy + Send + Sync + 'static) {
    let simulation = Simulation::new(move |world: World| async move {
        BUILD.set("first");
        let nodes = world.start(1, async |builder: Builder| {
            let kind = workflow::Kind::new(upload);
            let app = App::new().shards(2);
            let app = match BUILD.get() {
                "first" => app.workflow_with(UPLOADS, kind),
                "another type" | "initial" => {
                    app.workflow_with(UPLOADS, kind.initial_view(COUNT, |_, _| 7)).view_index(BY_COUNT)
                }
                _ => app
                    .workflow_with(UPLOADS, kind.initial_view(UPLOAD, |_, upload| upload.clone()))
                    .view_index(BY_MINUTES),
            };
            Ok(app.start(builder).await?)
        });
        let site = Site::new(&world, nodes.await?);
        site.world.run_for(2 * SECOND).await;
        for (key, minutes) in [("a", "10"), ("b", "9.5"), ("c", "100")] {
            site.start(key, "acme".into(), minutes).await;
        }
        test(site).await;
        Ok(())
    });
    simulation.self_check(0).watchdog(300 * SECOND).run(0..1);
}

impl Site {
    async fn with<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(std::sync::Arc<Node>) -> F + Send + 'static,
    ) -> T {
        let result = self.nodes.on("n1", body).await.unwrap();
        self.world.run_for(SECOND).await;
        result
    }

    async fn start(&self, key: &'static str, tenant: String, minutes: &str) {
        let upload = Upload { tenant, minutes: minutes.parse().unwrap() };
        self.with(async move |node| node.get(UPLOADS).key(key).start(&upload).await).await.unwrap();
    }

    async fn add(&self, key: &'static str, minutes: u32) {
        self.with(async move |node| node.get(UPLOADS).key(key).send(MORE, &minutes).await).await.unwrap();
    }

    async fn deploy(&self, build: &'static str) {
        BUILD.set(build);
        self.world.kill("n1");
        self.world.restart("n1");
        self.world.run_for(5 * SECOND).await;
    }

    /// Through a cursor.
    async fn list(&self) -> String {
        let runs = self.with(async |node| {
            let mut first = node.get(BY_MINUTES).prefix("acme");
            let mut runs = first.take(1).await.unwrap();
            runs.extend(
                node.get(BY_MINUTES).prefix("acme").after(&first.cursor().unwrap()).take(9).await.unwrap(),
            );
            runs
        });
        Vec::from_iter(
            runs.await.iter().map(|run| format!("{} {} {}", run.key, run.status, run.view.minutes)),
        )
        .join(", ")
    }
}

#[tokio::test]
async fn an_index_without_an_initial_view_fails_the_start() {
    let app = App::new().workflow(UPLOADS, upload).view_index(BY_MINUTES);
    let error = app.test().start().await.map(drop).unwrap_err().to_string();
    assert!(error.contains("the index `by_minutes` would lack the runs of `uploads`"), "{error}");
    assert!(error.contains(".initial_view(VIEW, "), "{error}");
}

#[test]
fn an_index_follows_the_view_and_the_status_beyond_the_end() {
    on_site(async |site| {
        site.deploy("indexed").await;
        assert_eq!(site.list().await, "b waiting 9.5, a waiting 10, c waiting 100");
        site.add("b", 1).await;
        assert_eq!(site.list().await, "a waiting 10, b waiting 10.5, c waiting 100");
        site.add("a", 0).await;
        site.with(async |node| node.get(UPLOADS).key("b").terminate().await).await.unwrap();
        site.with(async |node| node.get(UPLOADS).key("c").delete().await).await.unwrap();
        assert_eq!(site.list().await, "a failed 10, b terminated 10.5");
    });
}

#[test]
fn a_replay_that_pauses_does_not_store_an_earlier_view() {
    on_site(async |site| {
        site.add("a", 5).await;
        site.deploy("pauses early").await;
        site.add("a", 5).await;
        assert_eq!(site.list().await, "a paused 15, b waiting 9.5, c waiting 100");
    });
}

#[test]
fn a_view_over_a_limit_pauses_only_its_own_run() {
    on_site(async |site| {
        site.deploy("indexed").await;
        for (key, bytes, reason) in
            [("long", 5_000, "the index `by_minutes`"), ("large", 20_000, "limit of 16384")]
        {
            site.start(key, "x".repeat(bytes), "1").await;
            let summary =
                site.with(async move |node| node.get(UPLOADS).key(key).describe().await).await.unwrap();
            assert!(summary.reason.as_ref().is_some_and(|text| text.contains(reason)), "{summary:?}");
        }
        assert_eq!(site.list().await, "b waiting 9.5, a waiting 10, c waiting 100");
    });
}

#[test]
fn after_a_change_of_type_a_query_fails_until_each_run_has_its_new_view() {
    on_site(async |site| {
        site.deploy("another type").await;
        let count = || site.with(async |node| node.get(BY_COUNT).take(9).await.map(|runs| runs.len()));
        for key in ["a", "b", "c"] {
            assert!(count().await.unwrap_err().to_string().contains(&format!("lacks the run `{key}`")));
            site.add(key, 2).await;
        }
        assert_eq!(count().await, Ok(3));
    });
}

#[test]
fn a_run_that_wakes_gets_a_new_initial_view_unless_it_has_set_a_later_one() {
    on_site(async |site| {
        site.add("a", 5).await;
        site.deploy("initial").await;
        for key in ["a", "b", "c"] {
            site.with(async move |node| node.get(UPLOADS).key(key).retry().await).await.unwrap();
        }
        let runs = site.with(async |node| node.get(BY_COUNT).take(9).await).await.unwrap();
        let views = Vec::from_iter(runs.iter().map(|run| (run.key.as_str(), run.view)));
        assert_eq!(views, [("b", 7), ("c", 7), ("a", 8)]);
    });
}
