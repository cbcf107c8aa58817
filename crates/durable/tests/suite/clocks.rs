//! Wall clocks that are wrong for a while.

use std::time::Duration;

use durable::Schedule;
use sim::SECOND;

use super::notebook::Step::{Bug, Mark, Remind, Repeat, Sleep};
use super::notebook::{Do, Site, with_kind};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

fn mark(text: &str) -> Do {
    Do(vec![Mark(text.into())])
}

fn correct(site: &Site, node: &str) {
    site.world.set_clock_ahead(node, Duration::ZERO);
}

#[test]
fn schedules_delays_and_retries_go_on_after_a_clock_that_was_ahead_is_corrected() {
    for is_restarted in [false, true] {
        with_kind(
            1,
            |kind| kind,
            move |site, marks| async move {
                site.call("n1", "interval", [Repeat("r".into(), Schedule::every(SECOND), mark("interval"))])
                    .await?;
                site.call(
                    "n1",
                    "cron",
                    [Repeat("r".into(), Schedule::cron("*/2 * * * * *", "UTC")?, mark("cron"))],
                )
                .await?;
                site.world.set_clock_ahead("n1", YEAR);
                site.call("n1", "delay", [Remind("r".into(), 10 * SECOND, mark("delay"))]).await?;
                site.cast("n1", "retry", [Bug, Mark("retry".into())]).await?;
                site.world.run_for(2 * SECOND).await;
                if is_restarted {
                    site.world.kill("n1");
                    site.world.restart("n1");
                }
                correct(&site, "n1");
                site.world.run_for(7 * SECOND).await;
                assert_eq!(marks.count("delay"), 0, "it is not early");
                site.world.run_for(3 * SECOND).await;
                let counts = || ["interval", "cron", "retry"].map(|text| marks.count(text));
                let before = counts();
                site.world.run_for(20 * SECOND).await;
                let runs = [0, 1, 2].map(|at| counts()[at] - before[at]);
                assert!(runs[..2] == [20, 10] && runs[2] > 0, "{runs:?}");
                assert_eq!(marks.count("delay"), 1);
                Ok(())
            },
        );
    }
}

#[test]
fn a_reminder_that_is_overdue_at_one_correction_of_the_clock_fires_after_the_next() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            let beside =
                site.on("n1", |app| async move { app.notes.key_beside("other", &app.key("busy")) }).await?;
            site.world.set_clock_ahead("n1", YEAR);
            site.call("n1", "busy", [Remind("r".into(), SECOND, mark("run"))]).await?;
            site.call("n1", "busy", [Sleep(60 * SECOND)]).await.unwrap_err();
            site.world.set_clock_ahead("n1", 2 * YEAR);
            site.call(
                "n1",
                beside.key().unwrap().name(),
                [Remind("r".into(), 3_600 * SECOND, mark("other"))],
            )
            .await?;
            site.world.set_clock_ahead("n1", YEAR);
            site.world.run_for(6 * SECOND).await;
            assert_eq!(marks.count("run"), 0);
            site.world.kill("n1");
            correct(&site, "n1");
            site.world.restart("n1");
            site.world.run_for(10 * SECOND).await;
            assert_eq!(marks.count("run"), 1);
            Ok(())
        },
    );
}

#[test]
fn a_clock_that_is_behind_for_a_while_fires_nothing_early() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            let reminders = [
                Remind("delay".into(), 40 * SECOND, mark("run")),
                Repeat("interval".into(), Schedule::every(40 * SECOND), mark("run")),
                Repeat("cron".into(), Schedule::cron("0 3 * * *", "UTC")?, mark("run")),
            ];
            site.call("n1", "ada", reminders).await?;
            site.world.set_clock_behind("n1", YEAR);
            site.world.run_for(12 * SECOND).await;
            correct(&site, "n1");
            site.world.run_for(27 * SECOND).await;
            assert_eq!(marks.count("run"), 0);
            site.world.run_for(30 * SECOND).await;
            assert_eq!(marks.count("run"), 2, "each runs once, by the clock and not again by its fallback");
            Ok(())
        },
    );
}
