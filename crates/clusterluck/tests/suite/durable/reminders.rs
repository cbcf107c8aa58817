//! Reminders, messages between servers, and publishing.
//!
//! These need a whole node. The crate `durable` has the other tests.

use std::sync::{Arc, Mutex};

use clusterluck::durable::Error;
use clusterluck::genserver::{Cx, GenServer, HandleCast, Outcome, Routes};
use clusterluck::sim::SECOND;

use super::notebook::Step::{Cancel, Panic, Publish, Remind, Sleep, Write};
use super::notebook::{App, Do, Site, on_nodes, write};
use super::one_seed::in_a_world;

#[test]
fn a_reminder_that_always_panics_is_reported_and_holds_up_nothing() {
    on_nodes(1, |site| async move {
        let reminders =
            [Remind("bad".into(), SECOND, Do(vec![Panic])), Remind("good".into(), 2 * SECOND, write("good"))];
        site.call("n1", "ada", reminders).await?;
        site.world.run_for(10 * SECOND).await;
        assert_eq!(site.lines("n1", "ada").await, ["good"]);
        let findings = site.findings("n1").await;
        assert!(
            findings.contains(
                r#"reminder-failing: the durable store retries the reminder "bad" of "notes/ada" after 4"#
            ),
            "{findings}"
        );
        site.call("n1", "ada", [Cancel("bad".into())]).await?;
        assert_eq!(site.findings("n1").await, "");
        Ok(())
    });
}

#[test]
fn a_reminder_that_stays_due_is_reported_until_it_has_run() {
    on_nodes(1, |site| async move {
        site.call("n1", "ada", [Remind("mail".into(), SECOND, write("sent"))]).await?;
        site.cast("n1", "ada", [Sleep(50 * SECOND)]).await?;
        site.world.run_for(45 * SECOND).await;
        let findings = site.findings("n1").await;
        let overdue =
            r#"reminder-overdue: the durable store has not completed the reminder "mail" of "notes/ada""#;
        assert!(findings.contains(overdue), "{findings}");
        site.world.run_for(7 * SECOND).await;
        assert_eq!(site.findings("n1").await, "");
        Ok(())
    });
}

#[test]
fn a_new_leader_retries_a_failing_reminder_once_and_reports_it() {
    on_nodes(1, |site| async move {
        site.call("n1", "ada", [Remind("bad".into(), SECOND, Do(vec![Panic]))]).await?;
        site.world.run_for(17 * SECOND).await;
        site.world.kill("n1");
        site.world.restart("n1");
        site.world.run_for(3 * SECOND).await;
        let findings = site.findings("n1").await;
        assert!(findings.contains(r#"the reminder "bad" of "notes/ada" after 6"#), "{findings}");
        Ok(())
    });
}

#[test]
fn a_message_that_always_fails_fills_only_its_inbox_and_can_be_discarded() {
    in_a_world(|world| async move {
        let nodes = world.start(1, |builder| App::start(builder, |kind| kind.mailbox(3))).await?;
        let site = Site::of(&world, nodes).await?;
        let cast = |message: Do| site.on("n1", |app| async move { app.key("ada").cast(message).await });
        let discard = || site.on("n1", |app| async move { app.key("ada").discard_failing().await });
        let reminders =
            [Remind("bad".into(), SECOND, Do(vec![Panic])), Remind("good".into(), 9 * SECOND, write("c"))];
        site.call("n1", "ada", reminders).await?;
        assert_eq!(discard().await??, 0);
        for message in [Do(vec![Panic]), write("a"), write("b")] {
            cast(message).await??;
        }
        assert_eq!(cast(write("refused")).await?, Err(Error::Overloaded));
        world.run_for(2 * SECOND).await;
        assert_eq!(discard().await??, 2);
        world.run_for(10 * SECOND).await;
        cast(write("d")).await??;
        world.run_for(SECOND).await;
        assert_eq!(site.lines("n1", "ada").await, ["a", "b", "c", "d"]);
        assert_eq!(site.findings("n1").await, "");
        Ok(())
    });
}

struct Reader(Arc<Mutex<Vec<String>>>);

impl GenServer for Reader {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<String>();
    }
}

impl HandleCast<String> for Reader {
    async fn cast(&mut self, line: String, _cx: &mut Cx<Self>) -> Outcome {
        self.0.lock().unwrap().push(line);
        Outcome::Continue
    }
}

#[test]
fn a_group_hears_only_of_turns_that_have_committed() {
    on_nodes(3, |site| async move {
        let ((leader, _), heard) = (site.leader("n1", "ada").await, Arc::<Mutex<Vec<String>>>::default());
        let reader = Reader(Arc::clone(&heard));
        site.on(&leader, |app| async move {
            app.cluster.groups().join("readers", &app.cluster.spawn("reader", reader).await.unwrap())
        })
        .await??;
        site.call(&leader, "ada", [Publish("committed".into())]).await?;
        site.call(&leader, "ada", [Publish("rolled back".into()), Panic]).await.unwrap_err();
        site.world.partition([&leader]);
        site.call(&leader, "ada", [Write("a".into()), Publish("without a quorum".into())]).await.unwrap_err();
        assert_eq!(*heard.lock().unwrap(), ["committed"]);
        Ok(())
    });
}
