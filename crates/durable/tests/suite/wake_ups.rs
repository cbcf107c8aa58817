//! An item that becomes due while its key cannot run it gets its turn later.

use std::sync::Arc;

use durable::Schedule;
use sim::SECOND;

use super::notebook::Step::{self, Bug, Cancel, Mark, Remind, RemindAfterLoss, Repeat, Sleep, Write};
use super::notebook::{App, Do, Marks, Site, with_kind, write};

const KEYS: [&str; 4] = ["ada", "bob", "cy", "dee"];

/// After two crashes the keys run their slow reminders one at a time, from the 13th second to about the 30th.
async fn crash_twice(site: &Site, marks: &Marks, also: &[Step]) -> sim::Result {
    for key in KEYS {
        let slow = Remind("slow".into(), 5 * SECOND, Do(vec![Mark("began".into()), Sleep(4 * SECOND)]));
        site.call("n1", key, [&[slow], also].concat()).await?;
    }
    site.world.crash("n1");
    site.world.run_for(10 * SECOND).await;
    site.world.restart("n1");
    site.world.run_for(3 * SECOND).await;
    site.world.crash("n1");
    site.world.restart("n1");
    site.world.run_for(3 * SECOND).await;
    assert_eq!(marks.count("began"), KEYS.len() + 1, "all were interrupted, and one runs alone");
    Ok(())
}

#[test]
fn reminders_and_schedules_that_become_due_while_their_key_waits_to_run_alone_fire() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            let tick = Do(vec![Write("tick".into()), Cancel("tick".into())]);
            let later = [
                Remind("once".into(), 18 * SECOND, write("once")),
                Repeat("tick".into(), Schedule::every(19 * SECOND), tick),
            ];
            crash_twice(&site, &marks, &later).await?;
            site.world.run_for(20 * SECOND).await;
            for key in KEYS {
                assert_eq!(site.lines("n1", key).await, ["once", "tick"], "{key}");
            }
            Ok(())
        },
    );
}

#[test]
fn a_message_whose_retry_becomes_due_while_its_key_waits_to_run_alone_is_retried() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            crash_twice(&site, &marks, &[]).await?;
            for key in KEYS {
                site.cast("n1", key, [Bug, Write("retried".into())]).await?;
            }
            site.world.run_for(SECOND / 10).await;
            marks.fix();
            site.world.run_for(25 * SECOND).await;
            for key in KEYS {
                assert_eq!(site.lines("n1", key).await, ["retried"], "{key}");
            }
            Ok(())
        },
    );
}

#[test]
fn the_loss_of_a_server_is_noticed_although_a_reminder_loads_the_next_at_once() {
    with_kind(
        1,
        |kind| kind,
        |site, _| async move {
            site.call(
                "n1",
                "ada",
                [RemindAfterLoss(write("lost")), Remind("r".into(), SECOND, write("due"))],
            )
            .await?;
            let fail_while_due = |app: Arc<App>| async move {
                let call = |step| app.key("ada").call(Do(vec![step])).into_future();
                let failing = async {
                    tokio::time::sleep(SECOND / 2).await;
                    call(Bug).await
                };
                tokio::join!(call(Sleep(2 * SECOND)), failing)
            };
            assert!(matches!(site.on("n1", fail_while_due).await?, (Ok(_), Err(_))));
            site.world.run_for(2 * SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["due", "lost"]);
            Ok(())
        },
    );
}
