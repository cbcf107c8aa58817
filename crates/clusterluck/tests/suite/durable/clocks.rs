//! Wall clocks that are wrong for a while.
//!
//! These need a whole node. The crate `durable` has the other tests.

use std::time::Duration;

use clusterluck::durable::Schedule;
use clusterluck::sim::SECOND;

use super::notebook::Step::{Mark, Remind, Repeat};
use super::notebook::{Do, with_kind};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn mark(text: &str) -> Do {
    Do(vec![Mark(text.into())])
}

#[test]
fn a_leader_whose_clock_disagrees_with_its_quorum_fires_on_time_and_is_reported() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            let (leader, other) = site.leader("n1", "ada").await;
            for (round, side) in [(1, "ahead of"), (2, "behind")] {
                site.call(&other, "ada", [Remind("before".into(), 10 * SECOND, mark("run"))]).await?;
                match side {
                    "behind" => site.world.set_clock_behind(&leader, YEAR),
                    _ => site.world.set_clock_ahead(&leader, YEAR),
                }
                site.call(&other, "ada", [Remind("during".into(), 10 * SECOND, mark("run"))]).await?;
                site.world.run_for(9 * SECOND).await;
                assert_eq!(marks.count("run"), 2 * round - 2);
                let findings = site.findings(&leader).await;
                assert!(
                    findings.starts_with("wrong-clock") && findings.contains(&format!(" s {side} the other")),
                    "{findings}"
                );
                assert_eq!(site.findings(&other).await, "");
                site.world.run_for(2 * SECOND).await;
                assert_eq!(marks.count("run"), 2 * round);
                site.world.set_clock_ahead(&leader, Duration::ZERO);
                assert_eq!(site.findings(&leader).await, "");
            }
            Ok(())
        },
    );
}

#[test]
fn two_nodes_whose_clocks_disagree_fire_nothing_early_and_keep_their_schedules() {
    with_kind(
        2,
        |kind| kind,
        |site, marks| async move {
            let (leader, _) = site.leader("n1", "ada").await;
            site.call("n1", "ada", [Remind("far".into(), 3_600 * SECOND, mark("far"))]).await?;
            site.world.set_clock_ahead(&leader, YEAR);
            site.call("n1", "ada", [Repeat("r".into(), Schedule::every(10 * SECOND), mark("interval"))])
                .await?;
            let cron = Schedule::cron("*/10 * * * * *", "UTC")?;
            site.call("n1", "ada", [Repeat("cron".into(), cron, mark("cron"))]).await?;
            site.world.run_for(48 * SECOND).await;
            assert!((2..=5).contains(&marks.count("cron")), "{}", marks.count("cron"));
            assert!(
                marks.count("far") == 0 && (3..=4).contains(&marks.count("interval")),
                "{}",
                marks.count("interval")
            );
            assert!(site.findings(&leader).await.contains("wrong-clock"));
            Ok(())
        },
    );
}
