//! Which differences between two inputs or arguments a replay notices.

use std::collections::{HashMap, HashSet};

use durable::macros::Wire;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Status, Workflow};

use super::builds::on_build;
use super::flows::*;
use super::versions::from_version;

/// Its values change when the test notes `flipped`. They keep their bytes.
async fn flipping(wf: Workflow, Outside { ran, counters, flows }: Outside, case: u64) -> Outcome {
    let (one, other) = if ran.count("flipped") == 0 { (1, 2) } else { (2, 1) };
    let pay = || ran.step(&wf, "pay");
    for _ in 0..2 {
        match case {
            0 => drop(wf.call("pay", counters.key("a").add((1 << 14) + (one << 7) + other)).await?),
            1 => drop(pay().input(&json!([{"to": "ada", "sum": one}, {"to": "bob", "sum": other}])).await?),
            2 => drop(pay().input(&("route", (one, other))).await?),
            3 => drop(pay().input(&vec![one, other]).await?),
            4 => wf.start("pay", &flows.key("other"), &(100 + one)).await?,
            5 => wf.send_to(&flows.key("other"), Signal::named("pay"), &one).await?,
            _ => {}
        }
        wf.sleep("pace", 10 * SECOND).await?;
    }
    Ok(String::new())
}

#[test]
fn values_that_have_changed_places_pause_a_loop() {
    on_strict(flipping, unchecked, async |site, ran| {
        let keys = ["call", "elements", "tuple", "list", "start", "send"];
        for (case, key) in (0..).zip(keys) {
            site.begin(key, case).await;
        }
        site.world.run_for(SECOND).await;
        ran.note("flipped");
        let mut statuses = Vec::new();
        for key in keys {
            statuses.push(site.after(30, key).await.status);
        }
        assert_eq!(statuses, [Status::Paused; 6]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_marks_of_version_3_fit_after_an_upgrade() {
    let program = || declared(&Ran::default(), flipping, |kind| kind.build_id("one"));
    let keys = ["call", "elements", "tuple", "list", "start", "send"];
    // Each run has just started, with its position as its input.
    from_version(
        (3, "marks"),
        |_| program(),
        move |site, _| async move {
            for key in keys {
                let summary = site.after(30, key).await;
                assert_eq!((summary.status, summary.warning), (Status::Completed, None));
            }
            Ok(())
        },
    );
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Shelf(usize);

type Tags = HashMap<String, HashSet<u8>>;

#[derive(Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    tags: Tags,
}

#[durable::macros::server]
impl Shelf {
    async fn put(&mut self, tags: Tags) {
        self.0 += tags.len();
    }

    async fn put_flattened(&mut self, item: Flattened) {
        self.0 += item.tags.len();
    }
}

#[test]
fn hash_maps_and_hash_sets_cause_no_alarm() {
    async fn stock(wf: Workflow, shelves: durable::Durable<Shelf>) -> Outcome {
        let tags = || Tags::from_iter((0..20).map(|tag| (tag.to_string(), HashSet::from_iter(0..tag))));
        for _ in 0..3 {
            wf.call("put", shelves.key("a").put(tags())).await?;
            wf.call("flattened", shelves.key("a").put_flattened(Flattened { tags: tags() })).await?;
            wf.step("list", async |_| Ok([1, 2])).input(&(tags(), Flattened { tags: tags() })).await?;
            wf.sleep("pace", SECOND).await?;
        }
        Ok(String::new())
    }
    let program: super::builds::Build = std::sync::Arc::new(|app| {
        let shelves = app.serve("shelves", durable::Kind::new(|_| Shelf::default()))?;
        let kind = Flow::new(move |wf, _| stock(wf, shelves.clone()));
        Ok(workflow::names::Flow::named("flows").declare(&app.member, kind)?)
    });
    on_build(1, program, async |site| {
        site.begin("a", 0).await;
        let summary = site.after(10, "a").await;
        assert_eq!((summary.status, summary.warning), (Status::Completed, None));
        Ok(())
    });
}

#[test]
fn a_deploy_that_adds_fields_to_a_wide_input_may_not_change_one() {
    async fn wide(wf: Workflow, Outside { ran, .. }: Outside, changed: u64) -> Outcome {
        let is_new = ran.count("deployed") > 0;
        let fields = 0..if is_new { 22 } else { 20 };
        let input = Value::from_iter(fields.map(|field| (field.to_string(), is_new && field == changed)));
        ran.step(&wf, "pay").input(&input).await?;
        wf.sleep("pace", 20 * SECOND).await.map(|()| String::new())
    }
    on_strict(wide, unchecked, async |site, ran| {
        for changed in 0..=20 {
            site.with(async move |store| run(&store, &changed.to_string()).start(&changed).await).await?;
        }
        site.world.run_for(SECOND).await;
        ran.note("deployed");
        site.switch_to(declared(&ran, wide, |kind| kind.build_id("new"))).await;
        assert_eq!(site.after(30, "20").await.warning, None);
        assert_eq!(site.with(async |store| listed(&store, Status::Completed).await).await, ["20"]);
        Ok(())
    });
}

#[test]
fn a_kept_call_whose_arguments_follow_from_a_new_result_pauses_under_another_build() {
    async fn order(wf: Workflow, Outside { ran, counters, .. }: Outside, _: u64) -> Outcome {
        let builds = ran.count("deployed") as u64;
        wf.call("count", counters.key("orders").add(builds)).await?;
        let price = wf.step("quote", async |_| Ok(ran.note("quote") as u64)).await?;
        wf.call("book", counters.key("ledger").add(price)).await?;
        let ship = async |_| if builds == 0 { Err(Failure::permanent("closed")) } else { Ok(String::new()) };
        wf.step("ship", ship).await
    }
    on_strict(order, unchecked, async |site, ran| {
        site.begin("a", 0).await;
        site.result("a").await.unwrap_err();
        ran.note("deployed");
        site.switch_to(declared(&ran, order, |kind| unchecked(kind).build_id("new"))).await;
        let choices = workflow::Resume::default().repeat("quote").keep("book");
        site.with(async move |store| run(&store, "a").resume_with(choices).await).await?;
        assert_paused(&site.after(5, "a").await, "`book` has other arguments than before the resume");
        Ok(())
    });
}
