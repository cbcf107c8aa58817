//! Retrying the reminders and messages that fail, and setting them aside.

use durable::Retry;
use sim::SECOND;

use super::notebook::Step::{Bug, Mark, Write};
use super::notebook::with_kind;

fn buggy(line: &str) -> Vec<super::notebook::Step> {
    vec![Mark(line.into()), Bug, Write(line.into())]
}

#[test]
fn a_new_leader_retries_a_failing_message_at_once() {
    with_kind(
        1,
        |kind| kind,
        |site, marks| async move {
            site.cast("n1", "ada", buggy("first")).await?;
            site.cast("n1", "ada", [Write("second".into())]).await?;
            site.world.run_for(34 * SECOND).await;
            site.world.shutdown("n1").await;
            marks.fix();
            site.world.restart("n1");
            site.world.run_for(2 * SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["first", "second"]);
            Ok(())
        },
    );
}

#[test]
fn a_kind_sets_the_pauses_between_retries() {
    with_kind(
        1,
        |kind| kind.retry(Retry::default().backoff(SECOND / 2, 2 * SECOND)),
        |site, marks| async move {
            site.cast("n1", "ada", buggy("run")).await?;
            site.world.run_for(8 * SECOND).await;
            assert_eq!(marks.count("run"), 6, "after 0, 0.5, 1.5, 3.5, 5.5 and 7.5 s");
            Ok(())
        },
    );
}
