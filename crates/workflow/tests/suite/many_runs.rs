//! Filters, actions on all runs that match one, and deletion.

use std::time::SystemTime;

use durable::Store;
use netkernel::host;
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Action, Error, Failure, Filter, Resume, Status, Summaries, Warning, Workflow};

use super::builds::{Site, shards};
use super::flows::*;
use super::one_seed::in_a_world;

const COMPLETES: u64 = 0;
const FAILS: u64 = 1;
const WAITS: u64 = 2;

async fn job(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
    if case == WAITS {
        wf.set_label("approval");
        wf.receive(Signal::<()>::named("approved")).await?;
    }
    let step = wf.step("work", async |_| match ran.note(wf.key()) {
        1 if case == FAILS => Err(Failure::permanent("down")),
        _ => Ok(String::new()),
    });
    step.await
}

/// Each tenant has two runs of each case. Returns a time between those of `a` and `b`.
async fn start_all(store: &Store) -> Result<SystemTime, Error> {
    let mut between = SystemTime::UNIX_EPOCH;
    for tenant in ["a", "b"] {
        between = host::time_of_day();
        for nth in 0..6 {
            run(store, &format!("{tenant}/{nth}")).start(&(nth % 3)).await?;
        }
        pass(2).await;
    }
    Ok(between - SECOND)
}

#[test]
fn filters_select_by_status_label_prefix_and_time_in_pages_of_any_size() {
    with_flows(job, defaults, async |store, _| {
        let (between, all) = (start_all(&store).await?, Filter::new);
        for (filter, expected) in [
            (all().prefix("b/"), "b/0 b/1 b/2 b/3 b/4 b/5"),
            (all().status(Status::Failed), "a/1 a/4 b/1 b/4"),
            (all().status(Status::Failed).prefix("b/"), "b/1 b/4"),
            (all().status(Status::Completed).until(between), "a/0 a/3"),
            (all().since(between), "b/0 b/1 b/2 b/3 b/4 b/5"),
            (all().label("approval").since(between), "b/2 b/5"),
            (all().label("approval").status(Status::Failed), ""),
            (all().since(between).until(between - SECOND), ""),
        ] {
            let (mut keys, mut selection) = (Vec::new(), flows(&store).matching(filter.clone()));
            while let Some(page) = selection.next_page(1).await? {
                keys.extend(page);
                let Some(cursor) = selection.cursor() else { break };
                selection = flows(&store).matching(filter.clone()).after(&cursor)?;
            }
            keys.sort();
            assert_eq!(keys.join(" "), expected, "{filter:?}");
            assert_eq!(flows(&store).matching(filter).count().await?, keys.len() as u64);
        }
        assert!(flows(&store).matching(all()).after("99:").is_err());
        Ok(())
    });
}

#[test]
fn a_list_gives_each_ended_run_the_summary_that_it_describes_and_keeps_its_cursors() {
    with_flows(job, defaults, async |store, _| {
        start_all(&store).await?;
        run(&store, "a/2").cancel().await?;
        pass(1).await;
        for (status, count) in
            [(Status::Completed, 4), (Status::Failed, 4), (Status::Cancelled, 1), (Status::Waiting, 3)]
        {
            let mut plain = flows(&store).list(status).rev();
            let mut summaries = Summaries::new(flows(&store).list(status).rev());
            for _ in 0..count {
                let (key, summary) = summaries.take(1).await?.remove(0);
                assert_eq!((&key, summaries.cursor()), (&plain.take(1).await?[0].1, plain.cursor()));
                let mut described = run(&store, &key).describe().await?;
                described.signals.clear();
                assert_eq!(summary, status.has_ended().then_some(described));
            }
            assert_eq!(summaries.take(1).await?, []);
        }
        Ok(())
    });
}

#[test]
fn an_action_changes_the_runs_that_match_and_can_be_repeated() {
    with_flows(job, defaults, async |store, _| {
        start_all(&store).await?;
        let apply = async |filter: Filter, action| {
            let tally = flows(&store).matching(filter).apply(&action).await?;
            pass(1).await;
            Ok::<_, Error>((tally.changed, tally.unchanged, tally.refused))
        };
        for action in [Action::Delete, Action::Cancel, Action::Terminate] {
            assert!(matches!(apply(Filter::new().prefix(""), action).await, Err(Error::Invalid { .. })));
        }
        let (a, b) = (Filter::new().prefix("a/"), Filter::new().prefix("b/"));
        assert_eq!(apply(a.clone(), Action::Resume(Resume::new())).await?, (2, 2, 2));
        assert_eq!(listed(&store, Status::Failed).await, ["b/1", "b/4"]);
        assert_eq!(apply(a.clone().label("approval"), Action::Cancel).await?, (2, 0, 0));
        assert_eq!(apply(b, Action::Terminate).await?, (2, 4, 0));
        assert_eq!(apply(a.clone(), Action::Delete).await?, (6, 0, 0));
        assert_eq!(apply(a, Action::Delete).await?, (0, 0, 0));
        assert_eq!(flows(&store).matching(Filter::new()).count().await?, 6);
        Ok(())
    });
}

#[test]
fn a_wave_of_failures_becomes_a_warning_and_a_few_do_not() {
    with_flows(job, defaults, async |store, _| {
        for nth in 0..60 {
            let case = if nth % 4 == 0 || nth >= 40 { FAILS } else { COMPLETES };
            run(&store, &nth.to_string()).execute(&case).await.ok();
            assert!(nth >= 40 || flows(&store).warnings().take(9).await?.is_empty());
        }
        let warnings = flows(&store).warnings().take(9).await?;
        assert!(
            matches!(&warnings[..], [((_, text), _)] if text.starts_with(Warning::WAVE) && text.ends_with("with: down"))
        );
        Ok(())
    });
}

const SECRET: u64 = 0x5EC2_E75E_C2E7;

/// The root has children, restarts, and has further ones. Each of those has a child that waits.
async fn family(wf: Workflow, Outside { flows, .. }: Outside, input: u64) -> Outcome {
    match input {
        0 => {
            wf.map("early", 0..300, 50, |_| wf.child("child", &flows, &SECRET)).await?;
            wf.restart(&1).await
        }
        1 => wf.child("done", &flows, &SECRET).await.and(wf.child("middle", &flows, &2).await),
        2 => wf.child("last", &flows, &3).await,
        3 => wf.receive(Signal::named("never")).await,
        _ => wf.step("talk", async |step| step.emit("a secret").await.map(|()| "a secret".to_owned())).await,
    }
}

async fn has_secret(site: &Site) -> bool {
    site.backup().await.0.windows(8).any(|bytes| bytes == b"a secret")
}

#[test]
fn a_deleted_run_and_its_children_are_not_in_the_next_backup() {
    in_a_world(|world| async move {
        let program = declared(&Ran::default(), family, unchecked);
        let site = Site::start(&world, 1, (program, shards(2)), None).await?;
        let runs =
            async || site.with(async |store| flows(&store).matching(Filter::new()).count().await).await;
        site.begin("root", 0).await;
        site.begin("other", 3).await;
        world.run_for(30 * SECOND).await;
        site.restart().await;
        assert!(runs().await? == 305 && has_secret(&site).await);
        for exists in [true, false] {
            assert_eq!(site.with(async |store| run(&store, "root").delete().await).await?, exists);
            world.run_for(5 * SECOND).await;
        }
        assert!(runs().await? == 1 && !has_secret(&site).await);
        Ok(())
    });
}

/// A store of version 2 has run `root` with the input 1, and `other` with 3.
#[test]
fn a_run_without_a_list_of_its_children_is_deleted_with_them() {
    in_a_world(async |world| {
        let site = super::frozen::Frozen::<()>::read("2-family")
            .restore(&world, declared(&Ran::default(), family, unchecked))
            .await?;
        let runs =
            async || site.with(async |store| flows(&store).matching(Filter::new()).count().await).await;
        assert!(runs().await? == 5 && has_secret(&site).await);
        assert!(site.with(async |store| run(&store, "root").delete().await).await?);
        world.run_for(10 * SECOND).await;
        assert!(runs().await? == 1 && !has_secret(&site).await);
        Ok(())
    });
}
