//! Turns that end their process, as a stack overflow does.

use std::sync::Arc;

use sim::SECOND;

use super::notebook::Step::{Abort, Bug, Mark, Remind, Send, Sleep, Write};
use super::notebook::{ABORTED, App, Do, Site, with_kind, write};

/// Restarts every node that has died, as a supervisor would.
async fn supervise(site: &Site, seconds: u32) {
    for _ in 0..seconds {
        site.world.run_for(SECOND).await;
        site.names().iter().for_each(|node| site.world.restart(node));
    }
}

fn fatal() -> Do {
    Do(vec![Abort, Write("done".into())])
}

#[test]
fn a_fatal_item_is_tried_after_a_minute_and_then_after_an_hour() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            site.call("n1", "ada", [Remind("r".into(), SECOND, fatal())]).await?;
            for (ahead_s, deaths) in [(0, 3), (60, 4), (3_500, 4), (3_700, 5)] {
                site.world.set_clock_ahead("n1", ahead_s * SECOND);
                supervise(&site, 20).await;
                assert_eq!(marks.count(ABORTED), deaths, "after {ahead_s} s");
            }
            Ok(())
        },
    );
}

#[tier::slow]
#[test]
fn a_long_turn_is_not_blamed_for_graceful_restarts() {
    for nodes in [1, 3] {
        with_kind(
            nodes,
            |kind| kind,
            |site, marks| async move {
                site.cast("n1", "ada", [Mark("began".into()), Sleep(20 * SECOND), Write("done".into())])
                    .await?;
                for _ in 0..3 {
                    let (leader, _) = site.leader("n1", "ada").await;
                    site.world.shutdown(&leader).await;
                    site.world.restart(&leader);
                    site.world.run_for(3 * SECOND).await;
                }
                site.world.run_for(20 * SECOND).await;
                assert!(
                    marks.count("began") > 3,
                    "the turn was interrupted {} times",
                    marks.count("began") - 1
                );
                assert_eq!(site.lines("n1", "ada").await, ["done"]);
                Ok(())
            },
        );
    }
}

#[test]
fn a_reminder_that_is_due_at_once_runs_only_after_its_turn_has_committed() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            let (leader, other) = site.leader("n1", "ada").await;
            let remind =
                |name: &str| [Remind("mail".into(), std::time::Duration::ZERO, Do(vec![Mark(name.into())]))];
            site.call(&leader, "ada", remind("committed")).await?;
            site.world.run_for(SECOND / 10).await;
            site.world.partition([&leader]);
            site.call(&leader, "ada", remind("lost")).await.unwrap_err();
            site.call(&other, "ada", write("served").0).await?;
            assert_eq!([marks.count("committed"), marks.count("lost")], [1, 0]);
            Ok(())
        },
    );
}

#[test]
fn setting_a_fatal_reminder_again_does_not_lift_its_hold_and_discarding_it_does() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            for _ in 0..3 {
                site.call("n1", "ada", [Remind("flush".into(), SECOND, fatal())]).await?;
                supervise(&site, 15).await;
            }
            assert_eq!(marks.count(ABORTED), 3);
            assert_eq!(site.on("n1", |app| async move { app.key("ada").discard_failing().await }).await??, 1);
            site.call("n1", "ada", [Remind("flush".into(), SECOND, write("flushed"))]).await?;
            site.world.run_for(2 * SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["flushed"]);
            Ok(())
        },
    );
}

#[tier::slow]
#[test]
fn a_long_turn_is_not_blamed_for_leaders_that_were_only_cut_off() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            site.cast("n1", "ada", [Mark("began".into()), Sleep(20 * SECOND), Write("done".into())]).await?;
            for _ in 0..4 {
                let (leader, _) = site.leader("n1", "ada").await;
                site.world.partition([&leader]);
                site.world.reset_connections(&leader);
                site.world.run_for(5 * SECOND).await;
                site.world.heal();
                site.world.run_for(8 * SECOND).await;
            }
            site.world.run_for(20 * SECOND).await;
            assert!(marks.count("began") > 4, "the turn was interrupted {} times", marks.count("began") - 1);
            assert_eq!(site.lines("n1", "ada").await, ["done"]);
            Ok(())
        },
    );
}

#[test]
fn a_backlog_drains_without_a_commit_for_each_message_after_its_leader_is_killed() {
    with_kind(
        3,
        |kind| kind,
        |site, marks| async move {
            site.cast("n1", "ada", [Bug]).await?;
            let send = |app: Arc<App>| async move {
                app.key("bob").call(Do(vec![Send("ada".into(), Do(vec![Mark("ran".into())])); 500])).await
            };
            site.on("n1", send).await??;
            site.world.run_for(20 * SECOND).await;
            marks.fix();
            site.world.kill(&site.leader("n1", "ada").await.0);
            site.world.run_for(SECOND).await;
            assert_eq!(marks.count("ran"), 500);
            Ok(())
        },
    );
}
